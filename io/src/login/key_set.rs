//! The keys that issuers publish, with a cache. Logins need no token, so they must not cause many requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;
use tribune_api::login::{Keys, Site};

use super::fetch;
use super::signature::{Jwt, PublicKey};

#[derive(Debug, Default)]
pub(super) struct KeySets(Mutex<BTreeMap<Keys, Arc<Mutex<Cached>>>>);

#[derive(Debug)]
struct Cached {
    keys: Result<Arc<[PublicKey]>, String>,
    expires: Instant,
    /// From then on, a JWT with an unknown key causes a request.
    refresh_from: Instant,
}

impl KeySets {
    /// Returns the keys for verifying `jwt`, or why the issuer has not sent them.
    pub(super) async fn keys(
        &self,
        source: &Keys,
        jwt: &Jwt<'_>,
    ) -> Result<Arc<[PublicKey]>, String> {
        let mut cached = self.entry(source).await.lock_owned().await;
        let now = Instant::now();
        if now < cached.expires {
            let keys = cached.keys.clone()?;
            if now < cached.refresh_from || keys.iter().any(|it| jwt.fits(it)) {
                return Ok(keys);
            }
            cached.refresh_from = now + REFRESH_INTERVAL;
        }
        let source = source.clone();
        // Other logins wait for this result, so the task continues if this client disconnects.
        let loading = tokio::spawn(async move {
            let keys = load(&source).await;
            if keys.is_ok() || cached.expires <= now {
                cached.expires =
                    Instant::now() + if keys.is_ok() { AGE_MAX } else { ERROR_AGE_MAX };
                cached.keys.clone_from(&keys);
            }
            keys
        });
        loading.await.map_err(|error| error.to_string())?
    }

    async fn entry(&self, source: &Keys) -> Arc<Mutex<Cached>> {
        let (mut sets, now) = (self.0.lock().await, Instant::now());
        // This also removes the keys of deleted auth methods.
        sets.retain(|_, it| {
            1 < Arc::strong_count(it) || it.try_lock().is_ok_and(|it| now < it.expires)
        });
        let empty =
            || Mutex::new(Cached { keys: Ok([].into()), expires: now, refresh_from: now }).into();
        Arc::clone(sets.entry(source.clone()).or_insert_with(empty))
    }
}

async fn load(source: &Keys) -> Result<Arc<[PublicKey]>, String> {
    let site = match source {
        Keys::Static(all) => {
            return Ok(all.iter().filter_map(|it| PublicKey::from_der(it)).collect());
        }
        Keys::Set(site) => site,
        Keys::Discovery(issuer) => &discover(issuer).await?,
    };
    let set = fetch(site, None, None).await?;
    let keys = set["keys"].as_array().ok_or_else(|| format!("{} is not a key set", site.url))?;
    Ok(keys.iter().filter_map(PublicKey::from_jwk).collect())
}

async fn discover(issuer: &Site) -> Result<Site, String> {
    let document = fetch(&issuer.join(".well-known/openid-configuration"), None, None).await?;
    if document["issuer"] != issuer.url {
        return Err(format!(
            "{} calls itself {}; OIDCDiscoveryURL must be equal",
            issuer.url, document["issuer"]
        ));
    }
    let site = Site {
        url: document["jwks_uri"].as_str().unwrap_or_default().to_owned(),
        ..issuer.clone()
    };
    let is_downgrade = issuer.url.starts_with("https:") && !site.url.starts_with("https:");
    if is_downgrade || !site.is_protected() {
        return Err(format!("the jwks_uri {:?} is not an https URL", site.url));
    }
    Ok(site)
}

const AGE_MAX: Duration = Duration::from_mins(5);
const ERROR_AGE_MAX: Duration = Duration::from_secs(2);
const REFRESH_INTERVAL: Duration = Duration::from_mins(1);
