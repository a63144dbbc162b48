//! Items of earlier releases that this one no longer uses.

#![allow(deprecated, missing_docs)] // Each note names the item that has the documentation.

mod agent;

use tribune_api::dns::{Config, Rcode};
use tribune_api::endpoint::Route;
use tribune_api::http::{Content, Method, Request, Response};
use tribune_api::memory::Rank;
use tribune_api::repeated::OwnRows;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};

use crate::admission::{Allowance, Claim, CostKey};
use crate::fallback::{CachedRead, Key as _, Plan, Store, Verdict};
use crate::request::Step;
use crate::request::dns::AnswerKey;
use crate::view::View;

#[doc(hidden)]
impl Claim {
    #[deprecated(since = "0.3.0", note = "use `Claim::for_body`")]
    pub fn of_body(path: &str, len: usize) -> Option<Self> {
        Self::for_body(Route::of(Method::Put, path).body, len)
    }

    #[deprecated(since = "0.3.0", note = "use `Exchange`")]
    pub fn of_forwarded_body(request: &Request<'_>) -> Option<Self> {
        Self::of_body(request.path, request.body.len()).map(|it| Self::urgent(it.purpose, it.len))
    }

    #[deprecated(since = "0.3.0", note = "use `Exchange`")]
    pub fn of_parsing(request: &Request<'_>) -> Option<Self> {
        Self::for_parsing(request.route().body, request)
    }
}

#[doc(hidden)]
impl CostKey {
    #[deprecated(since = "0.3.0", note = "use `Exchange`")]
    pub fn of_path(path: &str, view: &View) -> Self {
        Self::of_request(&Route::of(Method::Get, path), path, view)
    }
}

#[doc(hidden)]
impl Allowance {
    #[deprecated(since = "0.3.0", note = "use `Exchange`")]
    pub fn before_step(&mut self, step: &Step, request: &Request<'_>, view: &View) {
        self.on_step(step, &request.route(), view);
    }

    #[deprecated(since = "0.3.0", note = "use `Exchange`")]
    pub fn rank_of(&self, request: &Request<'_>, response: &Response, len: usize) -> Option<Rank> {
        let is_read = !request.changes() || response.meta.is_some();
        let may_repeat = is_read && response.content != Content::Archive && !self.has_waited();
        may_repeat.then(|| request.route().priority.rank(len))
    }
}

#[doc(hidden)]
impl CachedRead<'_> {
    #[deprecated(since = "0.3.0", note = "use `Exchange::on_served`")]
    pub fn own_rows(&self, response: &Response) -> Option<OwnRows> {
        let is_unconfirmed = response.meta.is_some_and(|it| !it.known_leader) && !self.is_server;
        is_unconfirmed.then(|| OwnRows::of(&self.request(), &response.body, &self.context))?
    }
}

#[deprecated(since = "0.3.0", note = "use `fallback::Store`")]
#[derive(Debug, Default)]
pub struct LastAnswers(pub(crate) Store<AnswerKey>);

impl LastAnswers {
    pub fn patience(
        &mut self,
        key: &AnswerKey,
        (view, now): (&View, Instant),
        config: &Config,
    ) -> Option<Duration> {
        let plan = self.0.plan(now, key, &key.terms(view, config), false);
        if let Plan::Ask(timeout) = plan { timeout } else { Some(Duration::ZERO) }
    }

    pub fn repeat(
        &mut self,
        key: &AnswerKey,
        (view, now): (&View, Instant),
        config: &Config,
    ) -> Option<Response> {
        Some(self.0.repeat(now, key, &key.terms(view, config))?.response)
    }

    pub fn record(&mut self, key: AnswerKey, asked: Instant, rcode: Rcode, response: &Response) {
        self.0.record(&key, asked, Verdict::of_dns(rcode as u8, false), response, usize::MAX);
    }

    pub fn replace_formats(&mut self, key: &AnswerKey, asked: Instant) {
        self.0.remove(key.formats(), |_, it| it.asked < asked);
    }

    pub fn forget(&mut self, token: Option<Digest>) {
        self.0.forget(token);
    }
}
