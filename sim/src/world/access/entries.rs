//! The committed log of each datacenter, and the oracles for its entries and states.

use std::collections::BTreeMap;

use tribune_base::id::{Index, LogId};
use tribune_base::time::Duration;
use tribune_core::Output;
use tribune_state::acl::{self, Kind, Row};
use tribune_state::{Command, Entry, Snapshot, catalog};

use super::request::{Action, NODES, Request, Token, Verdict};
use super::setup::{BEGIN, END, PRIMARY_SERVERS};
use super::{DELAY_MAX, Run};
use crate::oracle::{After, Before, Content, Truth};
use crate::time::SimTime;

/// The committed log of a datacenter.
#[derive(Default)]
pub(super) struct Log {
    pub(super) truth: Truth,
    /// When each entry was committed.
    times: Vec<SimTime>,
    proposals: BTreeMap<LogId, Proposal>,
}

/// The step in which a leader has appended an entry.
#[derive(Clone, Copy)]
struct Proposal {
    leader: usize,
    at: SimTime,
    /// The last applied entry before and after the step.
    applied: [Index; 2],
}

impl Log {
    pub(super) fn state(&self, index: Index) -> &Snapshot {
        &self.truth.get(index).expect("the entry is committed").state
    }

    /// The committed indexes from `first` on.
    pub(super) fn since(&self, first: Index) -> impl Iterator<Item = Index> + use<> {
        (first.0..self.truth.len() as u64).map(Index)
    }

    /// The last index that was committed `delay` before `time`.
    pub(super) fn index_before(&self, time: SimTime, delay: Duration) -> Index {
        Index(self.times.partition_point(|it| *it + delay <= time) as u64)
    }
}

impl Run {
    /// Records the entries that a server has proposed in a step, and checks those that it is the first to apply.
    pub(in crate::world) fn on_step(
        &mut self,
        it: &After<'_>,
        before: &Before,
        outputs: &[Output],
    ) {
        let (datacenter, at, raft) =
            (self.setup.datacenter(it.server), self.now(), it.agent.raft());
        let proposal =
            Proposal { leader: it.server, at, applied: [before.applied, it.version.applied] };
        for output in outputs {
            let Output::Persist(batch) = output else { continue };
            for entry in &batch.entries {
                self.logs[datacenter].proposals.entry(entry.id).or_insert(proposal);
            }
        }
        for index in self.logs[datacenter].truth.len() as u64..=it.version.applied.0 {
            let (log, committed) = (
                &mut self.logs[datacenter],
                raft.entry(Index(index)).expect("a new entry is in the log"),
            );
            log.truth.commit(committed.id.term, committed, 0);
            log.times.push(at);
            if let (Content::Commands(entry), Some(&proposal)) =
                (&log.truth.last().content, log.proposals.get(&committed.id))
            {
                let entry = entry.clone();
                // A leader must know all entries of earlier terms.
                let inherited = log.truth.last_before(committed.id.term).id.index;
                let applied = proposal.applied.map(|it| it.max(inherited));
                self.check_entry(datacenter, &entry, Proposal { applied, ..proposal });
            }
        }
    }

    fn check_entry(&mut self, datacenter: usize, entry: &Entry, proposal: Proposal) {
        if let Some(client) = entry.author.as_ref().and_then(|it| it.address) {
            let serial = Request::serial_of(client);
            self.requests[serial].is_committed = true;
            let holds = self.is_permitted(&self.requests[serial], proposal);
            return self.checks.require(holds, ("AC-2", "entries of clients"), || {
                format!(
                    "{} is committed, but forbidden in the states {:?}",
                    self.requests[serial], proposal.applied
                )
            });
        }
        if let Some(prefix) = self.setup.replicated_prefix.filter(|_| datacenter == 1)
            && entry.commands.iter().any(|it| matches!(it, Command::Kv(_)))
        {
            return self.check_replicated(prefix, entry);
        }
        self.check_foreign_rows(datacenter, entry);
        for command in &entry.commands {
            if let Command::Catalog(catalog::Command::Register(it)) = command
                && self.setup.is_closed()
            {
                for service in it.services.iter().filter(|it| it.name != "consul") {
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
            } else if let Command::Acl(command) = command
                && self.secure.is_none()
            {
                self.check_tokens(datacenter, command, proposal);
            }
        }
    }

    fn is_permitted(
        &self,
        request: &Request,
        Proposal { applied: [first, last], .. }: Proposal,
    ) -> bool {
        let mut cases = (first.0..=last.0).flat_map(|it| self.cases(request, Index(it)));
        cases.any(|it| matches!(self.expected(&request.action, it), Verdict::Permitted(_)))
    }

    /// The states before and after the last entry.
    fn last_states(&self, datacenter: usize) -> [&Snapshot; 2] {
        let log = &self.logs[datacenter];
        [2, 1].map(|it| log.state(Index(log.truth.len() as u64 - it)))
    }

    /// Checks that an entry without a client changes no key, and no node that has no agent.
    fn check_foreign_rows(&mut self, datacenter: usize, entry: &Entry) {
        let [before, after] = self.last_states(datacenter).map(|state| {
            let nodes =
                NODES.map(|it| state.all().node_services(it).1.map(|it| (it.node, it.services)));
            (state.all().kv_list(b"").0, nodes)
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
            let wall = self.setup.wall(proposal.leader, proposal.at);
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
    pub(super) fn check_expiry(&mut self) {
        let (now, log) = (self.now(), &self.logs[0]);
        if !self.is_calm() || log.index_before(now, DELAY_MAX) == Index(0) {
            return;
        }
        let from = SimTime(now.0.saturating_sub(DELAY_MAX.as_nanos() as u64));
        let walls = (0..PRIMARY_SERVERS).map(|it| self.setup.wall_min(it, from, now));
        let wall = walls.min().unwrap_or_default();
        for expires in log.truth.last().state.all().acl_rows().filter_map(|it| it.token()?.expires)
        {
            self.checks.require(wall < expires, ("AC-3", "tokens with an expiry"), || {
                format!("one has expired at {expires:?}")
            });
        }
    }

    /// Checks that the secondary datacenter follows the primary one, and catches up at the end.
    pub(super) fn check_copy(&mut self) {
        let (now, primary) = (self.now(), &self.logs[0]);
        let is_copy_of =
            |index| !self.setup.has_secondary() || is_copy(self.newest(1), primary.state(index));
        let is_complete = END + DRAIN <= now && is_copy_of(self.newest(0).index());
        // The first copy waits for the elections in both datacenters.
        let has_begun =
            self.newest(1).acl_status().copied.0 != Index(0) && BEGIN + DELAY_MAX <= now;
        if self.is_calm() && has_begun {
            let holds = primary.since(primary.index_before(now, DELAY_MAX)).any(is_copy_of);
            self.checks
                .require(holds, ("AC-8", "copies within a second"), || "the copy is older".into());
        }
        self.is_copied = is_complete || END + RECOVERY_MAX <= now;
        if self.is_copied && self.setup.has_secondary() {
            self.checks.require(is_complete, ("AC-8", "copies after the faults"), || {
                "the copy differs".into()
            });
        }
    }
}

/// Whether two states have the same global rows. Each leader removes expired tokens by its own clock.
fn is_copy(secondary: &Snapshot, primary: &Snapshot) -> bool {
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

/// How long the last requests have for their responses.
const DRAIN: Duration = Duration::from_millis(700);

/// How long the secondary datacenter may take to catch up after the faults.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
