//! Keeps the data of the versions between which the [`Rollout`](crate::rollout::Rollout) chooses, and tells it how their
//! delivery goes.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::{Delivery, Links};
use crate::data::Data;
use crate::log::Level;
use crate::progress::State;
use crate::report::Report;
use crate::rollout::{Offer, Version};
use crate::snapshot::Snapshot;

#[derive(Default)]
pub(super) struct Versions {
    /// The keys of the last offer.
    pub(super) newest: Snapshot,
    running: Snapshot,
    good: Option<Snapshot>,
    /// Whether the outputs come from the good keys instead of the newest.
    pub(super) uses_good: bool,
    /// Whether the data of `running` were delivered as they are, and are not yet in the last good copy.
    is_storable: bool,
    /// The index and the version of the keys that were last applied.
    applied: (u64, String),
}

/// How long new keys wait for the report that announces them.
const ANNOUNCE_MAX: Duration = Duration::from_secs(2);

impl Versions {
    pub(super) fn new(good: Option<Snapshot>) -> Self {
        Self { good, ..Self::default() }
    }
}

impl Delivery {
    pub(crate) fn good_version(&self) -> Option<Version> {
        self.versions.good.as_ref().map(|it| it.version.clone())
    }

    /// Puts the good keys into `data` if the newest are rejected, and returns whether it has.
    pub(super) fn select(&mut self, data: &mut Data, links: &Links<'_>) -> bool {
        let Versions { newest, good, uses_good, .. } = &mut self.versions;
        let selects_good = links.rollout.change(|it| it.selects_good(|| newest.at(data).version));
        let is_new = std::mem::replace(uses_good, selects_good) != selects_good;
        self.has_new_sources |= is_new;
        if let Some(good) = good.as_ref().filter(|_| selects_good) {
            good.overlay(data);
            match links.rollout.machine.borrow().rejected() {
                Some((_, State::Failed(why) | State::Waiting(why))) if is_new => {
                    Level::Warn.log(format!("using the last good keys: {why}"));
                }
                Some(_) => {}
                // Newer keys are already waiting.
                None => links.rollout.has_news.notify_one(),
            }
        }
        selects_good
    }

    /// Returns whether the outputs that are due may be installed.
    pub(super) fn admit(&mut self, data: &Data, now: Instant, links: &Links<'_>) -> bool {
        if let Some(good) = self.versions.good.as_ref().filter(|_| self.versions.uses_good) {
            if self.versions.running.version != good.version {
                self.progress.hurry(now);
            }
            (self.versions.running, self.versions.is_storable) = (good.clone(), false);
            return true;
        }
        let newest = Snapshot::new(data, &mut self.sources());
        let differs = |n: usize| {
            self.rendered[n].content.as_ref() != self.installed.get(&self.settings.outputs[n].name)
        };
        let offer = Offer {
            version: &newest.version,
            differs: self.progress.installs(now).into_iter().any(differs),
            is_complete: self.progress.is_complete(now),
            error: self.rendered.iter().find_map(|it| it.error.as_deref()),
        };
        let was_rejected = links.rollout.machine.borrow().rejected().is_some();
        let installs = links.rollout.change(|it| it.on_offer(&offer, now));
        let rollout = links.rollout.machine.borrow();
        if !was_rejected && rollout.rejected().is_some() {
            links.rollout.has_news.notify_one();
        }
        if rollout.running() == Some(&newest.version) {
            (self.versions.running, self.versions.is_storable) = (newest.clone(), false);
        }
        self.versions.newest = newest;
        installs
    }

    /// Whether a check or a command has failed, and the program is to get the good keys instead.
    pub(super) fn falls_back(&self, links: &Links<'_>) -> bool {
        matches!(self.progress.state(), State::Failed(error)
            if self.runs_newest() && links.rollout.change(|it| it.on_delivery_error(&error)))
    }

    /// Begins the trial, if all is delivered.
    pub(super) fn conclude(&mut self, links: &Links<'_>) {
        if self.runs_newest()
            && self.progress.state() == State::Applied
            && !links.orders.is_closed()
        {
            self.versions.is_storable =
                !self.uses_copy && self.rendered.iter().all(|it| it.deleted.is_empty());
            links.rollout.change(|it| it.on_delivered(Instant::now()));
        }
    }

    fn runs_newest(&self) -> bool {
        let Versions { newest, running, uses_good, .. } = &self.versions;
        !uses_good && running.version == newest.version
    }

    /// Keeps the running keys as the good ones, if they have passed their trial.
    pub(super) async fn promote(&mut self, links: &Links<'_>) {
        if !links.rollout.machine.borrow().runs_good() {
            return;
        }
        let Versions { running, good, is_storable, .. } = &mut self.versions;
        *good = Some(running.clone());
        if let Some(file) = self.copy_file.as_mut().filter(|_| std::mem::take(is_storable)) {
            file.store(&running.data).await.unwrap_or_else(|it| Level::Warn.log(it));
        }
    }

    /// Brings the last good copy and the report up to date.
    pub(super) async fn settle(&mut self, links: &Links<'_>) {
        self.promote(links).await;
        if self.settings.report.is_some() {
            self.send_report(links);
        }
    }

    /// Reports that new keys are about to be used, and waits until that is stored. They may kill this process at once, and
    /// a deployment must be able to tell that from an earlier death.
    pub(super) async fn announce(&mut self, now: Instant, links: &Links<'_>) {
        let is_stored = |it: &Option<Report>, seen: &str| {
            it.as_ref().is_none_or(|it| it.seen == seen && it.has_started)
        };
        if links.stored.borrow().is_none()
            || !self.runs_newest()
            || self.progress.installs(now).is_empty()
        {
            return;
        }
        let seen = self.versions.newest.at_home().2;
        if !is_stored(&links.stored.borrow(), &seen) {
            self.send_report(links);
            let mut stored = links.stored.clone();
            _ = timeout(ANNOUNCE_MAX, stored.wait_for(|it| is_stored(it, &seen))).await;
        }
    }

    fn send_report(&mut self, links: &Links<'_>) {
        let report = self.report(links);
        links.outbox.send_if_modified(|outbox| {
            outbox.replace((self.api.clone(), report.clone())).is_none_or(|it| it.1 != report)
        });
    }

    fn report(&mut self, links: &Links<'_>) -> Report {
        let (rollout, runs_newest) = (links.rollout.machine.borrow(), self.runs_newest());
        let Versions { newest, running, good, applied, .. } = &mut self.versions;
        let (newest, running) = (&*newest, &*running);
        if let Some((_, index, version)) =
            good.as_ref().map(Snapshot::at_home).filter(|it| it.2 != applied.1)
        {
            *applied = (index, version);
        }
        let (subject, state) = match (rollout.rejected(), self.progress.state()) {
            (Some((version, state)), _) => {
                (if *version == running.version { running } else { newest }, state.clone())
            }
            (None, State::Applied) if runs_newest && rollout.runs_good() => {
                let deleted = self.rendered.iter().flat_map(|it| &it.deleted).next();
                let lack = deleted
                    .map(|it| format!("{it} is deleted, and a new instance could not start"));
                (newest, lack.map_or(State::Applied, State::Waiting))
            }
            (None, State::Applied | State::Pending) => (
                newest,
                links.rollout.obstacle.borrow().clone().map_or(State::Pending, State::Waiting),
            ),
            (None, state) => (newest, state),
        };
        let ((reads, _, seen), (index, version)) = (subject.at_home(), applied.clone());
        let has_started = subject.version == running.version;
        Report { index, version, state, seen, has_started, crashes: 0, has_stopped: false, reads }
    }
}
