//! The fallback for HTTP requests with `?cached`.

use std::sync::Arc;

use tribune_api::cached::{Key as ReadKey, Policy, Retraction, ViewTerms};
use tribune_api::error::{Error, Outcome};
use tribune_api::http::{Request, Response};
use tribune_api::plan::Context;
use tribune_base::bug;
use tribune_base::time::Duration;

use super::{Earlier, Key, Store, Terms, Verdict};
use crate::view::View;

/// A request that may have the parameter `cached`.
#[derive(Debug)]
pub struct CachedRead<'a> {
    request: &'a Request<'a>,
    pub(crate) cache_control: &'a str,
    /// The parameters with which a view can answer it.
    of_view: Option<String>,
    pub(crate) context: Arc<Context>,
    pub(crate) is_server: bool,
    /// Whether this client agent has lost its servers.
    is_cut_off: bool,
}

impl<'a> CachedRead<'a> {
    /// A request with this header `Cache-Control`.
    ///
    /// # Errors
    ///
    /// The header is invalid.
    pub fn new(
        request: &'a Request<'a>,
        cache_control: &'a str,
        view: &View,
    ) -> Result<Self, Error> {
        let (context, views) = (Arc::clone(&view.context), view.local_views.as_ref());
        let of_view =
            views.map_or(Ok(None), |_| ViewTerms::parameters(request, cache_control, &context))?;
        let is_cut_off = views.is_some_and(|it| it.is_cut_off());
        Ok(Self { request, cache_control, of_view, context, is_server: view.is_server, is_cut_off })
    }

    /// The request that is executed.
    pub fn request(&self) -> Request<'_> {
        Request {
            query: self.of_view.as_deref().unwrap_or(self.request.query),
            ..self.request.clone()
        }
    }

    /// Whether a view usually answers it, so that it seldom needs its [terms](Self::terms).
    pub const fn has_view(&self) -> bool {
        self.of_view.is_some()
    }

    /// Its key and its terms. `None`: the request does not concern the cache.
    ///
    /// # Errors
    ///
    /// The header is invalid.
    pub fn terms(&self) -> Result<Option<(ReadKey, Terms)>, Error> {
        let policy = Policy::of(self.request, self.cache_control, &self.context, self.is_server)?;
        Ok(policy.map(|Policy { key, fresh, fallback }| {
            // The answers that a view could give are only for an outage.
            let fresh = if self.has_view() { Duration::ZERO } else { fresh };
            // Servers that are only busy still decide about a token.
            let is_guarded = self.request.token.is_some() || self.context.acl.is_on();
            let terms = Terms {
                fresh,
                stale: if bug!(V15) { Duration::ZERO } else { fallback },
                timeout: if is_guarded && !self.is_cut_off { GUARDED_TIMEOUT } else { TIMEOUT },
                outage_timeout: TIMEOUT,
                // A program sees its own writes as soon as the servers take them again.
                always_asks: fresh.is_zero(),
                repeats_if_declined: !is_guarded,
            };
            (key, terms)
        }))
    }

    /// Whether a view has given a new response.
    pub fn is_from_view(response: &Response) -> bool {
        response.headers.iter().any(|it| it.0 == CACHE)
    }

    /// Marks a new response.
    pub fn mark_miss(response: &mut Response) {
        if !Self::is_from_view(response) {
            response.headers.push((CACHE, "MISS".to_owned()));
        }
    }

    /// The response with an earlier answer.
    pub fn hit(Earlier { mut response, age, is_stale }: Earlier) -> Response {
        response.meta.iter_mut().for_each(|it| it.known_leader &= !is_stale);
        response.headers.extend([(CACHE, "HIT".to_owned()), ("Age", age.as_secs().to_string())]);
        response
    }
}

impl Terms {
    /// Whether the lookup accepts any earlier answer. Otherwise its own answer is not recorded either.
    pub fn uses_store(&self) -> bool {
        !self.fresh.max(self.stale).is_zero()
    }
}

impl Verdict {
    /// The meaning of a response, which servers of all releases send in the form of HTTP. It `is_whole` unless its body
    /// was too long to be collected.
    pub fn of_http(key: &ReadKey, response: &Response, is_whole: bool) -> Self {
        match response.outcome() {
            Outcome::Failed => Self::Failed,
            Outcome::Declined => Self::Declined,
            Outcome::Answered if is_whole && !CachedRead::is_from_view(response) => {
                if key.lists_nothing(response) { Self::Empty } else { Self::Found }
            }
            Outcome::Answered | Outcome::Denied | Outcome::NotFound | Outcome::Other => Self::Gone,
        }
    }
}

impl Key for ReadKey {
    const STORE_LEN_MAX: usize = 32 << 20;

    fn entry_len(&self) -> usize {
        1_024
    }
}

impl Store<ReadKey> {
    /// Drops answers that are wrong. An empty answer stays right, unless its token is gone.
    pub fn retract(&mut self, retraction: &Retraction) {
        for key in Vec::from_iter(retraction.among(&self.entries).map(|it| it.0.clone())) {
            self.remove(&key..=&key, |_, it| !it.is_empty || retraction.token().is_some());
        }
    }
}

const CACHE: &str = "X-Cache";

const TIMEOUT: Duration = Duration::from_millis(500);

/// With access control, the agent waits long enough to ask another server.
const GUARDED_TIMEOUT: Duration = Duration::from_secs(3);
