//! Verifies a credential with the keys or the API of its issuer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tribune_api::login::{ClaimRules, Claims, Config, Keys, Site};

use super::key_set::KeySets;
use super::kubernetes;
use super::request::{FETCH_MAX, VerifyError};
use super::signature::Jwt;
use crate::clock;
use crate::throttle::LogThrottle;

/// The state that the logins of a server share.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    pub(super) key_sets: KeySets,
    /// Counts the connections to each issuer, so that a silent one does not hold up the others.
    connections: Mutex<BTreeMap<Site, Arc<Semaphore>>>,
    pub(super) throttle: LogThrottle,
}

impl Verifier {
    pub(super) async fn verify(
        &self,
        config: &Config,
        bearer: &str,
    ) -> Result<Claims, VerifyError> {
        match config {
            Config::Jwt(source, rules) => {
                let payload = self.signed_payload(source, rules, bearer).await?;
                rules.check(&payload, clock::wall()).map_err(VerifyError::Invalid)
            }
            Config::Kubernetes(api, reviewer) => {
                let _turn = self.turn_at(api).await?;
                kubernetes::review(api, reviewer, bearer).await
            }
        }
    }

    pub(super) async fn signed_payload(
        &self,
        source: &Keys,
        rules: &ClaimRules,
        jwt: &str,
    ) -> Result<Value, VerifyError> {
        let payload = self
            .key_sets
            .verify(source, &Jwt::parse(jwt, rules)?)
            .await
            .map_err(VerifyError::Issuer)?;
        Ok(payload.ok_or("no known key successfully validated the token signature")?)
    }

    pub(super) async fn turn_at(&self, site: &Site) -> Result<OwnedSemaphorePermit, VerifyError> {
        let permit = timeout(FETCH_MAX, self.connections_to(site).acquire_owned()).await;
        permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| VerifyError::Issuer("too many logins at once".to_owned()))
    }

    pub(super) fn connections_to(&self, site: &Site) -> Arc<Semaphore> {
        let mut all = self.connections.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, it| 1 < Arc::strong_count(it));
        Arc::clone(
            all.entry(site.clone()).or_insert_with(|| Semaphore::new(CONNECTIONS_MAX).into()),
        )
    }
}

/// The maximum number of connections to one Kubernetes API or OIDC provider.
pub(super) const CONNECTIONS_MAX: usize = 32;
