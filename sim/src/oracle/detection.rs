//! CH-5, failure detection: the `serfHealth` check of an agent in the catalog matches the state of the
//! member in the gossip pool. Only a leader writes it, as it sees the member itself, and once for each
//! change. A new leader does not write it again. After all faults are healed, it is correct.
//!
//! ID-3: a leader that gets no gossip from the other voters marks no node as failed.

use std::collections::BTreeMap;

use tribune_base::time::Duration;
use tribune_gossip::Status as MemberStatus;
use tribune_raft::{Payload, Persist};
use tribune_state::catalog::{self, SERF_HEALTH};
use tribune_state::{Command, Entry, Registration, Snapshot, Status};

use super::{After, Before, Report, Truth};
use crate::time::SimTime;

/// When each server last learnt of a change of each member.
#[derive(Debug, Default)]
pub(crate) struct Detection {
    changed: BTreeMap<(usize, String), SimTime>,
    /// The server that exchanges no gossip, and since when.
    pub(crate) muted: Option<(usize, SimTime)>,
}

impl Detection {
    /// Records that a server learnt of a change of a member.
    pub(crate) fn on_member(&mut self, server: usize, name: &str, now: SimTime) {
        self.changed.insert((server, name.to_owned()), now);
    }

    /// Checks the health registrations among the entries that a leader appends.
    pub(crate) fn on_persist(
        &self,
        report: &mut Report,
        truth: &Truth,
        it: &After<'_>,
        before: &Before,
        batch: &Persist,
    ) {
        let raft = it.agent.raft();
        if !raft.is_leader() {
            return;
        }
        for entry in batch.entries.iter().filter(|it| it.id.term == raft.term()) {
            let Payload::Command(bytes) = &entry.payload else { continue };
            // Decoding is slow, and most commands do not contain the check.
            if !bytes.windows(NEEDLE.len()).any(|it| it == NEEDLE) {
                continue;
            }
            let Ok(entry) = Entry::decode(bytes) else { continue };
            if let [Command::Catalog(catalog::Command::Register(registration))] = &*entry.commands {
                self.on_registration(report, truth, it, before, registration);
            }
        }
    }

    fn on_registration(
        &self,
        report: &mut Report,
        truth: &Truth,
        it: &After<'_>,
        before: &Before,
        registration: &Registration,
    ) {
        let name = registration.node.as_str();
        let Some(check) = registration.checks.iter().find(|it| it.id == SERF_HEALTH) else {
            return;
        };
        // A new leader always registers itself.
        if registration.id.is_some_and(|id| tribune_base::id::ServerId::from(id) == it.id()) {
            return;
        }
        let is_deaf = self
            .muted
            .is_some_and(|muted| muted.0 == it.server && muted.1 + NOTICE_MAX < report.now);
        let is_listed =
            it.agent.members().any(|it| *it.name == *name && it.status == MemberStatus::Alive);
        let is_guess = is_deaf && !is_listed && 1 < it.agent.raft().configuration().voters.len();
        report.require(!is_guess || check.status == Status::Passing, "ID-3", || {
            format!("{} is cut off from gossip, but marks {name} as failed", it.id())
        });
        // The member may have changed twice at the same instant.
        if self.changed.get(&(it.server, name.to_owned())) == Some(&report.now) {
            return;
        }
        let member = it.agent.members().find(|it| *it.name == *name);
        let alive = member.map(|it| {
            matches!(it.status, MemberStatus::Alive | MemberStatus::Leaving)
                && !it.tags.contains_key("halted")
        });
        let alive = alive.map(|alive| alive && !it.agent.is_unreachable(name));
        let status = check.status;
        let matches = match alive {
            Some(alive) => alive == (status == Status::Passing),
            None => status == Status::Critical,
        };
        report.require(matches, "CH-5", || {
            format!("{} registers {name} as {status}, but sees the member as {member:?}", it.id())
        });
        let unchanged = |state: &Snapshot| adds_nothing(state, registration);
        let repeated = truth.get(before.applied).is_some_and(|it| unchanged(&it.state))
            && unchanged(it.agent.store().view());
        report.require(!repeated, "CH-5", || {
            format!("{} registers {name} as {status}, which is already in the catalog", it.id())
        });
    }
}

/// Whether `registration` would change nothing in `state`.
fn adds_nothing(state: &Snapshot, registration: &Registration) -> bool {
    let checks = state.all().node_checks(&registration.node).1;
    let same_checks = registration
        .checks
        .iter()
        .all(|new| checks.iter().any(|it| it.id == new.id && it.status == new.status));
    same_checks && registration.skip_node_update && registration.services.is_empty()
}

/// Returns the status of a node's `serfHealth` check, if it has one.
fn serf_health(state: &Snapshot, name: &str) -> Option<Status> {
    let checks = state.all().node_checks(name).1;
    checks.into_iter().find(|it| it.id == SERF_HEALTH).map(|it| it.status)
}

/// Compares a node's `serfHealth` check with whether the agent runs. Returns a description of the
/// difference, if there is one.
pub(crate) fn problem(state: &Snapshot, name: &str, runs: bool) -> Option<String> {
    let status = serf_health(state, name);
    let correct = if runs {
        status == Some(Status::Passing)
    } else {
        // A node without the check was deregistered, which is also correct.
        status.is_none_or(|it| it == Status::Critical)
    };
    let is = if runs { "runs" } else { "is down" };
    (!correct).then(|| format!("{name} {is}, but its status in the catalog is {status:?}"))
}

/// How long a server with the slowest clock takes to notice that it gets no gossip.
const NOTICE_MAX: Duration = Duration::from_millis(6_100);

const NEEDLE: &[u8] = SERF_HEALTH.as_bytes();

#[test]
fn a_registration_that_changes_nothing_is_recognized() {
    use tribune_state::Check;

    let register = |status| {
        let check = Check { id: SERF_HEALTH.into(), status, ..Check::default() };
        Registration {
            node: "a1".into(),
            checks: vec![check],
            skip_node_update: true,
            ..Registration::default()
        }
    };
    let mut truth = Truth::default();
    truth.append(Command::from(register(Status::Passing)));
    let state = &truth.last().state;
    assert!(adds_nothing(state, &register(Status::Passing)));
    assert!(!adds_nothing(state, &register(Status::Critical)));
    assert_eq!(problem(state, "a1", true), None);
    assert!(problem(state, "a1", false).is_some());
    assert_eq!(
        problem(state, "a2", false),
        None,
        "a node that was never registered may be missing"
    );
    assert!(problem(state, "a2", true).is_some());
}
