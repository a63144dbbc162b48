//! The leader's part in health checking: it runs the checks of external nodes, and reports mass failures.

use std::collections::BTreeSet;

use tribune_base::id::Term;
use tribune_base::time::Instant;
use tribune_local::external::ExternalChecks;
use tribune_local::{CheckOutcome, RunId};
use tribune_state::mass_failure::Watch;

use super::LeaderContext;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::cx::Cx;

#[derive(Debug)]
pub(super) struct Health {
    /// `None`: the configuration does not enable them.
    external: Option<ExternalChecks>,
    /// The services whose mass failure this leader has reported.
    reported: BTreeSet<String>,
    watch: Watch,
}

impl Health {
    pub(super) fn new(cx: &Cx, term: Term) -> Self {
        let config = &cx.config().agent;
        let external =
            config.external_checks.then(|| ExternalChecks::new(config.clone(), term.0, cx.now()));
        Self { external, reported: BTreeSet::new(), watch: Watch::default() }
    }

    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        let Some(external) = &mut self.external else { return };
        while let Some((run, spec, timeout)) =
            external.poll_run(leader.cx.now(), leader.replica.view())
        {
            leader.cx.push(Output::RunCheck { run, spec, timeout });
        }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.external.as_ref().map_or(Instant::NEVER, ExternalChecks::poll_timeout)
    }

    pub(super) fn checked(
        &mut self,
        leader: &mut LeaderContext<'_>,
        run: RunId,
        outcome: &CheckOutcome,
    ) {
        if let Some(external) = &mut self.external
            && let Some(command) =
                external.checked(leader.cx.now(), run, outcome, leader.replica.view())
            && !leader.consensus.is_disk_full()
        {
            // If this fails, the next run has a new result.
            _ = leader.propose(command);
        }
    }

    /// Reports the mass failures that have begun or ended.
    pub(super) fn on_applied(&mut self, leader: &mut LeaderContext<'_>) {
        let state = leader.replica.view();
        for service in self.watch.changed(state) {
            match state.all().mass_failure(&service) {
                Some(it) if self.reported.insert(service.clone()) => {
                    leader.cx.event(Event::MassFailure { service, keeps: it.keeps });
                }
                None if self.reported.remove(&service) => {
                    leader.cx.event(Event::MassFailureEnded { service });
                }
                Some(_) | None => {}
            }
        }
    }
}
