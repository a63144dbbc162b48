//! Verifies the credential of a login. [`tribune_api::login`] decides everything else.

mod key_set;
mod kubernetes;
mod signature;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tracing::warn;
use tribune_api::acl::Server;
use tribune_api::error::Error;
use tribune_api::login::{Claims, Config, Login, Site};
use tribune_base::id::Index;
use tribune_base::secret::Secret;
use tribune_core::{Call, Reply, Tracking};

use crate::clock;
use crate::fetch::Request;
use crate::handle::AgentHandle;
use crate::throttle::LogThrottle;
use crate::tls::Connector;
use key_set::KeySets;
pub use signature::{Jwt, PublicKey};

/// The state that the logins of a server share.
#[derive(Debug, Default)]
pub(crate) struct Verifier {
    key_sets: KeySets,
    /// Counts the connections to each Kubernetes API, so that a silent one does not hold up the others.
    reviews: Mutex<BTreeMap<Site, Arc<Semaphore>>>,
    throttle: LogThrottle,
}

#[derive(Debug, Eq, PartialEq)]
enum VerifyError {
    /// The credential is invalid. The client may learn why.
    Invalid(String),
    /// The issuer has not answered. The reason is for the operator.
    Issuer(String),
}

/// Verifies a login and commits its token. Records the outcome in the audit log.
pub(crate) async fn answer(
    agent: &AgentHandle,
    login: &Login,
    tracking: Option<Tracking>,
) -> Result<Reply, Error> {
    let (verifier, method) = (&agent.shared().edge.logins, login.request.method.as_str());
    let claims = verifier.verify(&login.config, &login.request.bearer.0).await;
    let fields = claims.as_ref().map(Claims::to_string).unwrap_or_default();
    let prepared = match claims {
        Ok(claims) => {
            let view = agent.view();
            let (state, context, now) = (&view.snapshot, &*view.context, view.wall(agent.now()));
            let mut draw = || agent.new_id();
            let new_id: &mut dyn FnMut() -> _ = match tracking {
                Some(it) => &mut it.ids(draw),
                None => &mut draw,
            };
            Server { state, context, now, reset: Index(0), new_id }.finish_login(login, &claims)
        }
        Err(VerifyError::Invalid(reason)) => Err(Error::Denied(reason)),
        Err(VerifyError::Issuer(reason)) => {
            if verifier.throttle.is_due(&method.to_ascii_lowercase()) {
                warn!(method, reason, "logins fail, because the issuer has no usable answer");
            }
            Err(Error::Refused(
                "The issuer has no usable answer; the server's log says why".to_owned(),
            ))
        }
    };
    let (decision, accessor) = match &prepared {
        Ok((_, accessor)) => ("allowed".to_owned(), accessor.to_string()),
        Err(error) => (error.to_string(), String::new()),
    };
    let details = [
        ("auth_method", method),
        ("remote_addr", &login.address.map(|it| it.to_string()).unwrap_or_default()),
        ("claims", &fields),
        ("accessor_id", &accessor),
        ("decision", &decision),
    ];
    agent.protection().audit.event("LoginEvent", &details);
    let call = Call::Write(prepared?.0);
    agent.submit(if let Some(it) = tracking { it.attach(call) } else { call }).await
}

impl Verifier {
    async fn verify(&self, config: &Config, bearer: &str) -> Result<Claims, VerifyError> {
        match config {
            Config::Jwt(source, rules) => {
                let jwt = Jwt::parse(bearer, rules)?;
                let payload =
                    self.key_sets.verify(source, &jwt).await.map_err(VerifyError::Issuer)?;
                let payload =
                    payload.ok_or("no known key successfully validated the token signature")?;
                rules.check(&payload, clock::wall()).map_err(VerifyError::Invalid)
            }
            Config::Kubernetes(api, reviewer) => {
                let permit = timeout(FETCH_MAX, self.reviews_at(api).acquire_owned()).await;
                let _permit = permit
                    .map_err(|_| VerifyError::Issuer("too many reviews at once".to_owned()))?;
                kubernetes::review(api, reviewer, bearer).await
            }
        }
    }

    fn reviews_at(&self, api: &Site) -> Arc<Semaphore> {
        let mut all = self.reviews.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, it| 1 < Arc::strong_count(it));
        Arc::clone(all.entry(api.clone()).or_insert_with(|| Semaphore::new(REVIEWS_MAX).into()))
    }
}

impl From<&str> for VerifyError {
    fn from(reason: &str) -> Self {
        Self::Invalid(reason.to_owned())
    }
}

/// Requests a JSON document, with POST if there is a body. `reviewer` is the token for a Kubernetes API, which is reached
/// without a proxy.
async fn fetch(
    site: &Site,
    reviewer: Option<&Secret>,
    body: Option<Value>,
) -> Result<Value, String> {
    let headers = [("Accept", "application/json, */*"), ("Content-Type", "application/json")];
    let mut headers = headers.map(|(name, it)| (name.to_owned(), it.to_owned())).to_vec();
    headers.extend(reviewer.map(|it| ("Authorization".to_owned(), format!("Bearer {}", it.0))));
    let request = Request {
        url: site.url.clone(),
        method: if body.is_some() { "POST" } else { "GET" }.to_owned(),
        headers,
        body: body.map(|it| it.to_string()).unwrap_or_default().into(),
        body_max: DOCUMENT_LEN_MAX,
        ..Request::default()
    };
    let (connector, url) = (Connector::trusting(&site.authorities), &site.url);
    let connector = if reviewer.is_some() { connector } else { connector.with_proxy() };
    let response = request.send(&connector, FETCH_MAX).await;
    let response = response.map_err(|error| format!("{url}: {}", error.reason))?;
    if !response.status.is_success() {
        return Err(format!("{url}: status {}", response.status));
    }
    response
        .body
        .parse()
        .map_err(|_| format!("{url}: expected JSON of at most {DOCUMENT_LEN_MAX} bytes"))
}

const DOCUMENT_LEN_MAX: usize = 64 << 10;

const FETCH_MAX: Duration = Duration::from_secs(4);

/// The maximum number of connections to one Kubernetes API.
const REVIEWS_MAX: usize = 32;

#[cfg(test)]
mod tests;
