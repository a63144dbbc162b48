//! The keys that issuers publish, with a cache. Logins need no token, so they must not cause many requests.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use tribune_api::login::{Keys, Site};

use super::fetch;
use super::signature::{Jwt, PublicKey};

#[derive(Clone, Debug, Default)]
pub(super) struct KeySets(Arc<Mutex<BTreeMap<Keys, Cached>>>);

/// The keys of an issuer, or why it has not sent them.
type Loaded = Result<Arc<[PublicKey]>, String>;

#[derive(Debug)]
struct Cached {
    keys: Loaded,
    expires: Instant,
    /// From then on, a login may cause a request although the keys have not expired.
    refresh_from: Instant,
    /// The result of the request in progress.
    loading: Option<watch::Receiver<Option<Loaded>>>,
}

impl KeySets {
    /// Returns the keys for verifying `jwt`. A JWT whose key is in the cache never waits for the issuer.
    pub(super) async fn keys(&self, source: &Keys, jwt: &Jwt<'_>) -> Loaded {
        let mut loading = {
            let (mut sets, now) = (self.lock(), Instant::now());
            // This also removes the keys of deleted auth methods.
            sets.retain(|_, it| it.loading.is_some() || now < it.expires);
            let empty =
                || Cached { keys: Ok([].into()), expires: now, refresh_from: now, loading: None };
            let cached = sets.entry(source.clone()).or_insert_with(empty);
            let is_valid = now < cached.expires;
            let keys = if is_valid { cached.keys.clone()? } else { [].into() };
            let fits = keys.iter().any(|it| jwt.fits(it));
            let is_wanted = !fits || cached.expires < now + REFRESH_INTERVAL;
            if cached.loading.is_none() && is_wanted && cached.refresh_from <= now {
                if is_valid {
                    cached.refresh_from = now + REFRESH_INTERVAL;
                }
                cached.loading = Some(self.start_loading(source.clone()));
            }
            match &cached.loading {
                Some(loading) if !fits => loading.clone(),
                Some(_) | None => return Ok(keys),
            }
        };
        let loaded = loading.wait_for(Option::is_some).await.map_err(|error| error.to_string())?;
        loaded.clone().expect("the wait ends with a result")
    }

    /// Asks the issuer in a task of its own, which continues if the client disconnects.
    fn start_loading(&self, source: Keys) -> watch::Receiver<Option<Loaded>> {
        let (this, (result, loading)) = (self.clone(), watch::channel(None));
        tokio::spawn(async move {
            let (keys, now) = (load(&source).await, Instant::now());
            let mut sets = this.lock();
            let cached = sets.get_mut(&source).expect("an entry stays during its request");
            if keys.is_ok() || cached.expires <= now {
                cached.expires = now + if keys.is_ok() { AGE_MAX } else { ERROR_AGE_MAX };
                cached.keys.clone_from(&keys);
            }
            cached.loading = None;
            result.send_replace(Some(keys));
        });
        loading
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Keys, Cached>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
