//! A client agent's part in the [saved cache](crate::saved_cache).

use std::iter;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::time::{Duration, Instant};

use super::Agent;
use crate::client::saved_cache::{
    self, CacheChange, CacheFile, CacheFileError, CacheJob, CacheScope, Head, PATH, Reader,
    SavedAnswer, SavedToken, Schedule,
};
use crate::event::Event;
use crate::shell::{CacheSource, RestoredAnswers};

/// The state of the file.
#[derive(Debug, Default)]
pub(super) struct SavedCacheState {
    scope: CacheScope,
    schedule: Schedule,
    /// The tokens of the restored answers, until they expire or the servers have described them.
    tokens: Vec<SavedToken>,
    /// Whether the servers have described the token for DNS. Until then, its answers are not saved.
    knows_dns_token: bool,
    /// Why the last save has failed.
    error: Option<String>,
}

impl SavedCacheState {
    pub(super) fn on_answers_changed(&mut self, change: CacheChange) {
        self.schedule.on_change(Some(change));
    }

    pub(super) fn on_saved(&mut self, now: Instant, result: Result<usize, String>) {
        self.schedule.end(now, result.as_ref().ok().copied());
        self.error = result.err();
    }
}

impl Agent {
    /// Makes this client agent save its cache, and restores what its file has.
    pub(crate) fn enable_cache(&mut self, source: CacheSource<'_>) -> RestoredAnswers {
        let CacheSource { scope, age_max, file } = source;
        self.saving.scope = scope;
        let Some(file) = file.filter(|_| scope != CacheScope::Off) else {
            return RestoredAnswers { all: Vec::new(), age_max };
        };
        // The new file lacks what this agent may no longer use.
        self.saving.schedule.on_change(Some(CacheChange::Names));
        let all = self.read_cache(age_max, file).unwrap_or_else(|reason| {
            let problem =
                format!("The file {PATH} in the data directory {reason}, and is ignored.");
            let advice = "The agent fills its cache again from its servers.";
            let finding = Severity::Warning.finding("file_damaged", PATH, problem, advice);
            self.cx.event(Event::Found(Box::new(finding)));
            Vec::new()
        });
        RestoredAnswers { all, age_max }
    }

    fn read_cache(
        &mut self,
        age_max: Duration,
        file: &mut dyn CacheFile,
    ) -> Result<Vec<SavedAnswer>, CacheFileError> {
        let (Head { confirmation, .. }, mut reader) = Reader::open(&self.cx, file)?;
        let (scope, nearby) = (self.saving.scope, (&self.membership, self.local.services()));
        let age = saved_cache::age(confirmation.at, self.cx.wall());
        let until = self.cx.now() + age_max.saturating_sub(age);
        let subjects = iter::from_fn(|| reader.next_subject());
        let mut subjects = subjects.filter(|it| scope.covers(&it.subject)).peekable();
        let has_subjects = subjects.peek().is_some();
        if has_subjects {
            if age_max <= age {
                return Err(CacheFileError::Expired);
            }
            self.lookups.restore(&mut self.cx, nearby, confirmation, until, &mut subjects);
        }
        drop(subjects);
        let (answers, tokens) = reader.finish()?;
        if !has_subjects && !answers.is_empty() {
            self.lookups.restore(&mut self.cx, nearby, confirmation, until, &mut iter::empty());
        }
        for saved in &tokens {
            self.tokens.add_to_watch(saved.token);
        }
        self.saving.tokens = tokens;
        self.review_restored_tokens();
        Ok(answers)
    }

    pub(super) fn due_cache_job(&mut self) -> Option<CacheJob> {
        let change = self.lookups.take_change(self.saving.scope);
        self.saving.schedule.on_change(change);
        if self.saving.schedule.is_in_use() {
            let token = self.cx.acl().dns_token().map(|it| it.digest);
            let is_known = self.tokens.version_of(token).is_some();
            if std::mem::replace(&mut self.saving.knows_dns_token, is_known) != is_known {
                self.saving.schedule.on_change(Some(CacheChange::Names));
            }
        }
        (self.next_save() <= self.cx.now()).then(|| self.cache_job())
    }

    /// The cache to save after the agent has stopped, and after any save in progress has ended.
    pub fn last_cache_job(&mut self) -> Option<CacheJob> {
        let is_in_use = self.saving.scope != CacheScope::Off && self.saving.schedule.is_in_use();
        is_in_use.then(|| self.cache_job())
    }

    /// That the last save has failed.
    pub(super) fn cache_finding(&self) -> Option<Finding> {
        let (node, error) = (&self.cx.config().name, self.saving.error.as_ref()?);
        let problem =
            format!("{node} cannot write the file {PATH} in its data directory: {error}.");
        let advice =
            "Check the disk. After a restart without servers, the agent will not know its names.";
        Some(Severity::Warning.finding("cache_unsaved", node, problem, advice))
    }

    /// Drops the restored answers of a token that has expired, or has other permissions than before the restart.
    pub(super) fn review_restored_tokens(&mut self) {
        let Self { cx, tokens, saving, .. } = self;
        saving.tokens.retain(|saved| {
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
    pub(super) fn poll_cache_timeout(&self) -> Instant {
        let expiry = self.saving.tokens.iter().filter_map(|it| it.expires).min();
        let expiry = expiry
            .map(|it| self.cx.now() + Duration::from_millis(it.0.saturating_sub(self.cx.wall().0)));
        self.next_save().min(expiry.unwrap_or(Instant::NEVER))
    }

    fn next_save(&self) -> Instant {
        if self.saving.scope == CacheScope::Off || !self.is_acting() {
            return Instant::NEVER;
        }
        self.saving.schedule.due(self.lookups.is_cut_off())
    }

    fn cache_job(&mut self) -> CacheJob {
        let Self { cx, tokens, lookups, saving, local, .. } = self;
        saving.schedule.on_change(lookups.take_change(saving.scope));
        let tokens = tokens.to_saved().chain(saving.tokens.iter().copied()).collect();
        CacheJob {
            head: Head::new(cx, lookups.confirmation(cx)),
            subjects: lookups.to_saved(saving.scope, local.services()),
            tokens,
            has_revocation: saving.schedule.begin() == CacheChange::Revocation,
        }
    }
}
