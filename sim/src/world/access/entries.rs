//! The committed log of each datacenter, and the oracles for its entries and states.

use std::collections::BTreeMap;

use tribune_base::id::{Index, LogId};
use tribune_base::time::{Duration, WallTime};
use tribune_core::Output;
use tribune_state::acl::{self, Kind, Row};
use tribune_state::{Command, Entry, Snapshot, catalog, trust};

use super::request::{AGENT_SERVICES, Action, NODES, PREFIXES, Request, Token, Verdict, user_at};
use super::{Access, DELAY_MAX, TICK};
use crate::oracle::{After, Before, CommittedEntry, Content, Truth};
use crate::plan::BEGIN;
use crate::time::SimTime;

/// The committed states of a datacenter, by the indexes that clients see.
pub(super) struct Log {
    /// For each position in the log: the index, when the entry was committed, and the state after it.
    states: Vec<(Index, SimTime, Snapshot)>,
    proposals: BTreeMap<LogId, Proposal>,
}

/// The step in which a leader has appended an entry.
#[derive(Clone, Copy)]
struct Proposal {
    /// The reading of the leader's wall clock.
    wall: WallTime,
    /// The positions of the last applied entry before and after the step.
    applied: [Index; 2],
}

impl Default for Log {
    fn default() -> Self {
        Self { states: vec![Default::default()], proposals: BTreeMap::new() }
    }
}

impl Log {
    pub(super) fn state(&self, index: Index) -> &Snapshot {
        &self.states[self.states.partition_point(|it| it.0 <= index) - 1].2
    }

    /// The committed indexes from `first` on.
    pub(super) fn since(&self, first: Index) -> impl Iterator<Item = Index> {
        self.states[self.states.partition_point(|it| it.0 < first)..].iter().map(|it| it.0)
    }

    /// The index of the state `delay` before `time`. An entry without commands leaves it as it is.
    pub(super) fn index_before(&self, time: SimTime, delay: Duration) -> Index {
        self.states[self.states.partition_point(|it| it.1 + delay <= time).saturating_sub(1)]
            .2
            .index()
    }
}

impl Access {
    /// Records the entries that a server has proposed in a step, and checks those that it is the first to apply.
    pub(in crate::world) fn on_step(
        &mut self,
        truth: &Truth,
        (it, wall): (&After<'_>, WallTime),
        before: &Before,
        outputs: &[Output],
    ) {
        let datacenter = self.agents[it.server].datacenter;
        let proposal = Proposal { wall, applied: [before.applied, it.version.applied] };
        for output in outputs {
            let Output::Persist(batch) = output else { continue };
            for entry in &batch.entries {
                self.logs[datacenter].proposals.entry(entry.id).or_insert(proposal);
            }
        }
        for committed in truth.since(self.logs[datacenter].states.len()) {
            let (now, log) = (self.now(), &mut self.logs[datacenter]);
            log.states.push((committed.index, now, committed.state.clone()));
            if let (Content::Commands(entry), Some(&proposal)) =
                (&committed.content, log.proposals.get(&committed.id))
            {
                // A leader must know all entries of earlier terms.
                let inherited = truth.last_before(committed.id.term).id.index;
                let applied = proposal.applied.map(|it| it.max(inherited));
                self.check_entry(datacenter, (committed, entry), Proposal { applied, ..proposal });
            }
        }
    }

    /// Forgets the proposals of lost servers, whose terms may be used again after a recovery.
    pub(in crate::world) fn on_recovery(&mut self, last: LogId) {
        self.logs[0].proposals.retain(|it, _| it.term <= last.term);
    }

    fn check_entry(
        &mut self,
        datacenter: usize,
        (committed, entry): (&CommittedEntry, &Entry),
        proposal: Proposal,
    ) {
        let client = entry.author.as_ref().and_then(|it| it.address);
        if let Some(serial) = user_at(client) {
            let request = &mut self.requests[serial];
            let kind = ["writes of users", "writes of users in the secondary"][datacenter];
            self.checks.require(!request.is_committed, ("KV-2", kind), || {
                format!("{request} is committed a second time at {}", committed.id)
            });
            request.is_committed = true;
            let holds = self.is_permitted(&self.requests[serial], proposal);
            return self.checks.require(holds, ("AC-2", "entries of clients"), || {
                format!(
                    "{} is committed, but forbidden in the states {:?}",
                    self.requests[serial], proposal.applied
                )
            });
        }
        // The other clients have the management token.
        if client.is_some() || committed.restores.is_some() || !self.has_authors {
            return;
        }
        if let Some(prefix) = self.setup.replicated_prefix.filter(|_| datacenter == 1)
            && entry.commands.iter().any(|it| matches!(it, Command::Kv(_)))
        {
            return self.check_replicated(prefix, entry);
        }
        self.check_foreign_rows(datacenter, entry);
        for command in &entry.commands {
            self.count_if_late(datacenter, command);
            if let Command::Catalog(catalog::Command::Register(it)) = command
                && self.is_closed()
                // The token of an agent without a certificate may register any service.
                && !self.setup.lacks_certificates
            {
                for service in it.services.iter().filter(|it| AGENT_SERVICES.contains(&&*it.name)) {
                    let is_about = |it: &&Request| matches!(it.action, Action::RegisterAtAgent(name) if name == service.name);
                    let request = self
                        .requests
                        .iter()
                        .filter(is_about)
                        .find(|it| it.number() as i64 == service.port);
                    let holds = request.is_some_and(|it| self.is_permitted(it, proposal));
                    self.checks.require(holds, ("AC-2", "services of agents"), || {
                        format!("no token permits {command:?}")
                    });
                }
            } else if let Command::Acl(command) = command {
                self.check_tokens(datacenter, command, proposal);
            }
        }
    }

    /// Counts the commands that a rotation of the cluster key has overtaken.
    fn count_if_late(&mut self, datacenter: usize, command: &Command) {
        let before = self.last_states(datacenter)[0].all();
        let Some(keys) = before.cluster_keys() else { return };
        let is_rotating = keys.stage != trust::Stage::Stable;
        if let Command::Trust(trust::Command::Confirm(late)) = command
            && is_rotating
            && !late.is_server
            && late.version < keys.version
            && before.holder(late.id).is_some_and(|it| it.holder.version == keys.version)
        {
            self.checks.count(("SE-5", "confirmations after a newer one"));
        } else if matches!(command, Command::Acl(acl::Command::Reseal(_))) && !is_rotating {
            self.checks.count(("SE-5", "secrets for a former key"));
        }
    }

    fn is_permitted(
        &self,
        request: &Request,
        Proposal { applied: [first, last], .. }: Proposal,
    ) -> bool {
        let states = &self.logs[request.datacenter].states[first.0 as usize..=last.0 as usize];
        let mut cases = states.iter().flat_map(|it| self.cases(request, it.0));
        cases.any(|it| matches!(self.expected(&request.action, it), Verdict::Permitted(_)))
    }

    /// The states before and after the last entry.
    fn last_states(&self, datacenter: usize) -> [&Snapshot; 2] {
        let log = &self.logs[datacenter];
        [2, 1].map(|it| &log.states[log.states.len() - it].2)
    }

    /// Checks that an entry without a client changes no key of users, and none of their nodes.
    fn check_foreign_rows(&mut self, datacenter: usize, entry: &Entry) {
        let [before, after] = self.last_states(datacenter).map(|state| {
            let nodes =
                NODES.map(|it| state.all().node_services(it).1.map(|it| (it.node, it.services)));
            (
                state.all().kv_list(PREFIXES[0].as_bytes()).1.map(|it| it.1).collect::<Vec<_>>(),
                nodes,
            )
        });
        let holds = before == after;
        self.checks.require(holds, ("AC-7", "entries without a client"), || {
            format!("{entry:?} changes foreign rows")
        });
    }

    /// Checks that no token has expired early or left its datacenter.
    fn check_tokens(&mut self, datacenter: usize, command: &acl::Command, proposal: Proposal) {
        let [before, after] = self.last_states(datacenter).map(Snapshot::all);
        if let acl::Command::Expire = command {
            let wall = proposal.wall;
            let removed = before.acl_rows().filter(|it| after.acl_row(it.key()).is_none());
            let early = removed
                .filter(|it| it.token().and_then(|it| it.expires).is_none_or(|it| wall < it))
                .count();
            self.checks.require(early == 0, ("AC-4", "expiries"), || {
                format!("{early} tokens expire early")
            });
        } else if let acl::Command::Copy(..) = command {
            let mut foreign =
                (0..self.homes.len()).filter(|it| self.homes[*it] == Some(1 - datacenter));
            let copied =
                foreign.find(|it| after.acl_row((Kind::Token, Token(*it).accessor())).is_some());
            self.checks.require(copied.is_none(), ("AC-8", "copies without local tokens"), || {
                format!("the token {copied:?} is copied")
            });
        }
    }

    /// Checks that no token outlives its expiry by the slowest clock, while there is a leader.
    pub(super) fn check_expiry(&mut self, wall: WallTime) {
        self.walls.push_front(wall);
        self.walls.truncate((DELAY_MAX.as_millis() / TICK.as_millis()) as usize + 1);
        let (now, log) = (self.now(), &self.logs[0]);
        if !self.is_calm || now < BEGIN + DELAY_MAX || log.index_before(now, DELAY_MAX) == Index(0)
        {
            return;
        }
        let wall = self.walls.iter().fold(wall, |a, b| a.min(*b));
        for expires in
            log.state(Index(u64::MAX)).all().acl_rows().filter_map(|it| it.token()?.expires)
        {
            self.checks.require(wall < expires, ("AC-3", "tokens with an expiry"), || {
                format!("one has expired at {expires:?}")
            });
        }
    }

    /// Checks that the secondary datacenter follows the primary one.
    pub(super) fn check_copy(&mut self) {
        let (now, primary) = (self.now(), &self.logs[0]);
        // The first copy waits for the elections in both datacenters.
        let has_begun =
            self.newest(1).acl_status().copied.0 != Index(0) && BEGIN + DELAY_MAX <= now;
        if self.is_calm && has_begun {
            let mut recent = primary.since(primary.index_before(now, DELAY_MAX));
            let holds = recent.any(|it| is_copy(self.newest(1), primary.state(it)));
            self.checks
                .require(holds, ("AC-8", "copies within a second"), || "the copy is older".into());
        }
    }

    /// Returns what the secondary datacenter still lacks, with the violated invariant. In a gentle plan, whose faults
    /// are short, it must catch up soon after the primary one has `served` writes again.
    pub(in crate::world) fn copy_problem(
        &mut self,
        served: Option<SimTime>,
    ) -> Option<(&'static str, String)> {
        let differs = self.has_secondary() && !is_copy(self.newest(1), self.newest(0));
        let (id, text, max) = match self.replica_problem() {
            _ if differs => ("AC-8", "the copy of the global rows differs".into(), COPY_MAX),
            problem => ("KR-2", problem?, REPLICA_MAX),
        };
        let is_late = self.setup.is_gentle && served.is_some_and(|it| it + max < self.now());
        self.checks.report.require(!is_late, id, || text.clone());
        Some((id, text))
    }
}

/// Whether two states have the same global rows. Each leader removes expired tokens by its own clock.
pub(super) fn is_copy(secondary: &Snapshot, primary: &Snapshot) -> bool {
    let is_equal = |a: &Row, b: &Row| match (a.token(), b.token()) {
        (Some(a), Some(b)) => {
            (a.secret.digest, &a.grants, a.expires) == (b.secret.digest, &b.grants, b.expires)
        }
        _ => a.same(b),
    };
    let (secondary, primary) = (secondary.all(), primary.all());
    let mut lasting = primary
        .acl_rows()
        .filter(|it| it.is_global() && it.token().is_none_or(|it| it.expires.is_none()));
    let mut copied = secondary.acl_rows().filter(|it| it.is_global());
    lasting.all(|it| secondary.acl_row(it.key()).is_some())
        && copied.all(|copy| primary.acl_row(copy.key()).is_some_and(|it| is_equal(it, copy)))
}

/// How long the secondary datacenter may take to copy the global rows after short faults.
const COPY_MAX: Duration = Duration::from_secs(10);

/// The time for a broken call of the replication to fail, and for the longest pause before the next one.
const REPLICA_MAX: Duration = Duration::from_secs(20);

/// DN-1 once asked for an answer at the index of a new leader's first entry.
#[test]
fn an_entry_without_commands_has_the_index_of_the_state_before_it() {
    let mut store = tribune_state::Store::default();
    let delete = tribune_state::kv::Command::Delete { key: "a".into() };
    store.apply(Index(2), &Command::Kv(delete).into());
    let mut log = Log::default();
    log.states.extend([2, 3].map(|it| (Index(it), SimTime(it), store.snapshot())));
    assert_eq!(log.index_before(SimTime(9), Duration::ZERO), Index(2));
}
