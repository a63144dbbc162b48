//! A client agent's part in the [saved cache](crate::saved_cache).

use std::collections::BTreeSet;
use std::{iter, mem};

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_local::LocalServices;

use super::Client;
use super::lookups::Nearby;
use crate::client::save_schedule::Schedule;
use crate::contract::event::Event;
use crate::contract::saved_cache::{
    self, CacheChange, CacheFile, CacheFileError, CacheJob, CacheScope, Head, PATH, Reader,
    SavedAnswer, SavedToken,
};
use crate::contract::start::{CacheSource, RestoredAnswers};
use crate::cx::Cx;

/// The state of the file.
#[derive(Debug, Default)]
pub(crate) struct SavedCacheState {
    scope: CacheScope,
    schedule: Schedule,
    /// The tokens of the restored answers, until they expire or the servers have described them.
    tokens: Vec<SavedToken>,
    /// Whether the servers have described the token for DNS. Until then, its answers are not saved.
    knows_dns_token: bool,
    /// Why the last save has failed.
    error: Option<String>,
    /// Whether the file of an earlier run stays as it is, because no server has answered yet.
    keeps_file: bool,
    /// The tokens that may get answers from the file, and from the one that is being written.
    in_file: BTreeSet<Option<Digest>>,
    in_next_file: BTreeSet<Option<Digest>>,
}

impl SavedCacheState {
    pub(crate) fn on_answers_changed(&mut self, change: CacheChange) {
        self.schedule.on_change(Some(change));
    }

    /// The dates in the file are those of the former clock.
    pub(super) fn on_clock_set(&mut self) {
        self.schedule.on_change(self.schedule.is_in_use().then_some(CacheChange::Names));
    }

    /// The agent has learnt something that the file of an earlier run may contradict.
    pub(crate) const fn allow_saves(&mut self) {
        self.keeps_file = false;
    }
}

impl Client {
    /// Makes this client agent save its cache, and restores what its file has.
    pub(crate) fn enable_cache(
        &mut self,
        cx: &mut Cx,
        nearby: Nearby<'_>,
        source: CacheSource<'_>,
    ) -> RestoredAnswers {
        let CacheSource { scope, age_max, file } = source;
        self.saved_cache.scope = scope;
        let Some(file) = file.filter(|_| scope != CacheScope::Off) else {
            return RestoredAnswers { all: Vec::new(), age_max };
        };
        // The new file lacks what this agent may no longer use.
        self.saved_cache.schedule.on_change(Some(CacheChange::Names));
        self.saved_cache.keeps_file = true;
        let all = self.read_cache(cx, nearby, age_max, file).unwrap_or_else(|reason| {
            // The clock may be ahead.
            self.saved_cache.keeps_file &= matches!(reason, CacheFileError::Expired);
            let advice = "The agent fills its cache again from its servers.";
            warn_of_cache(cx, &format!("{reason}, and is ignored"), advice);
            Vec::new()
        });
        RestoredAnswers { all, age_max }
    }

    fn read_cache(
        &mut self,
        cx: &mut Cx,
        nearby: Nearby<'_>,
        age_max: Duration,
        file: &mut dyn CacheFile,
    ) -> Result<Vec<SavedAnswer>, CacheFileError> {
        let (Head { confirmation, .. }, mut reader) = Reader::open(cx.config(), cx.origin, file)?;
        let is_clock_behind = cx.wall() + CLOCK_TOLERANCE < confirmation.at;
        if is_clock_behind {
            let advice =
                "Set the clock. Until then, tokens that expire get no answers from this file.";
            warn_of_cache(cx, "has a date in the future, so its age is unknown", advice);
        }
        let saved_cache = &mut self.saved_cache;
        let subjects = iter::from_fn(|| reader.next_subject()).filter_map(|mut it| {
            saved_cache.in_file.extend(it.views.iter().map(|it| it.token));
            it.views.retain(|it| !is_clock_behind || it.grant.expires.is_none());
            let is_covered = saved_cache.scope.covers(&it.subject);
            // Keys that are no longer to be saved leave the disk at once.
            saved_cache.keeps_file &= is_covered;
            is_covered.then_some(it)
        });
        let mut subjects = subjects.peekable();
        let has_subjects = subjects.peek().is_some();
        if has_subjects {
            if age_max <= saved_cache::age(confirmation.at, cx.wall()) {
                return Err(CacheFileError::Expired);
            }
            self.lookups.restore(cx, nearby, confirmation, age_max, &mut subjects);
        }
        drop(subjects);
        let (mut answers, tokens) = reader.finish()?;
        if !has_subjects && !answers.is_empty() {
            self.lookups.restore(cx, nearby, confirmation, age_max, &mut iter::empty());
        }
        for saved in &tokens {
            self.tokens.add_to_watch(saved.token);
            self.saved_cache.in_file.insert(saved.token);
            if is_clock_behind && saved.expires.is_some() {
                answers.retain(|it| it.key.token() != saved.token);
            }
        }
        self.saved_cache.tokens = tokens;
        self.review_restored_tokens(cx);
        Ok(answers)
    }

    pub(crate) fn end_cache_save(&mut self, cx: &Cx, result: Result<usize, String>) {
        let Self { saved_cache, tokens, .. } = self;
        saved_cache.schedule.end(cx.now(), result.as_ref().ok().copied());
        saved_cache.error = result.err();
        if saved_cache.error.is_none() {
            saved_cache.in_file = mem::take(&mut saved_cache.in_next_file);
        } else if cx.acl().is_on() {
            // The file may outlast the views whose server would report the end of their token.
            for token in &saved_cache.in_file {
                tokens.add_to_watch(*token);
            }
        }
    }

    pub(crate) fn due_cache_job(
        &mut self,
        cx: &Cx,
        local: &LocalServices,
        is_acting: bool,
    ) -> Option<CacheJob> {
        let change = self.lookups.take_change(self.saved_cache.scope);
        self.saved_cache.schedule.on_change(change);
        let changed = self.tokens.take_changed();
        if self.saved_cache.error.is_some() && !changed.is_disjoint(&self.saved_cache.in_file) {
            self.saved_cache.schedule.on_change(Some(CacheChange::Revocation));
        }
        if self.saved_cache.schedule.is_in_use() {
            let token = cx.acl().dns_token().map(|it| it.digest);
            let is_known = self.tokens.version_of(token).is_some();
            if mem::replace(&mut self.saved_cache.knows_dns_token, is_known) != is_known {
                self.saved_cache.schedule.on_change(Some(CacheChange::Names));
            }
        }
        (is_acting && self.next_save() <= cx.now()).then(|| self.cache_job(cx, local))
    }

    /// The cache to save after the agent has stopped, and after any save in progress has ended.
    pub(crate) fn last_cache_job(&mut self, cx: &Cx, local: &LocalServices) -> Option<CacheJob> {
        (self.may_save() && self.saved_cache.schedule.is_in_use())
            .then(|| self.cache_job(cx, local))
    }

    /// That the last save has failed.
    pub(crate) fn cache_finding(&self, cx: &Cx) -> Option<Finding> {
        let (node, error) = (&cx.config().name, self.saved_cache.error.as_ref()?);
        let problem =
            format!("{node} cannot write the file {PATH} in its data directory: {error}.");
        let advice = "Check the disk. After a restart without servers, the agent will lack the changes since its last save.";
        Some(Severity::Warning.finding("cache_unsaved", node, problem, advice))
    }

    /// Drops the restored answers of a token that has expired, or has other permissions than before the restart.
    pub(super) fn review_restored_tokens(&mut self, cx: &mut Cx) {
        let Self { tokens, saved_cache, .. } = self;
        saved_cache.tokens.retain(|saved| {
            let current = tokens.version_of(saved.token);
            let has_ended = saved.expires.is_some_and(|it| it <= cx.wall())
                || current.is_some_and(|it| it != saved.version);
            if has_ended {
                cx.event(Event::TokenChanged(saved.token));
            }
            !has_ended && current.is_none()
        });
    }

    /// When a save is due, or a token of the restored answers expires.
    pub(super) fn poll_cache_timeout(&self, cx: &Cx) -> Instant {
        let expiry = self.saved_cache.tokens.iter().filter_map(|it| it.expires).min();
        let expiry =
            expiry.map(|it| cx.now() + Duration::from_millis(it.0.saturating_sub(cx.wall().0)));
        self.next_save().min(expiry.unwrap_or(Instant::NEVER))
    }

    fn may_save(&self) -> bool {
        self.saved_cache.scope != CacheScope::Off && !self.saved_cache.keeps_file
    }

    fn next_save(&self) -> Instant {
        if !self.may_save() {
            return Instant::NEVER;
        }
        self.saved_cache.schedule.due(self.lookups.is_cut_off())
    }

    fn cache_job(&mut self, cx: &Cx, local: &LocalServices) -> CacheJob {
        let Self { tokens, lookups, saved_cache, .. } = self;
        saved_cache.schedule.on_change(lookups.take_change(saved_cache.scope));
        let tokens: Vec<_> = tokens.to_saved().chain(saved_cache.tokens.iter().copied()).collect();
        let subjects = lookups.to_saved(saved_cache.scope, local);
        let of_views = subjects.iter().flat_map(|it| &it.1).map(|it| it.token);
        let dns_token = cx.acl().dns_token().map(|it| it.digest);
        saved_cache.in_next_file = of_views.chain([dns_token]).collect();
        let head = Head::new(cx.config(), cx.origin, lookups.confirmation(cx));
        CacheJob { head, subjects, tokens, has_revocation: saved_cache.schedule.begin() }
    }
}

fn warn_of_cache(cx: &mut Cx, problem: &str, advice: &str) {
    let problem = format!("The file {PATH} in the data directory {problem}.");
    let finding = Severity::Warning.finding("file_damaged", PATH, problem, advice);
    cx.event(Event::Found(Box::new(finding)));
}

/// A time service may set a clock back by this much without its having been wrong.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);
