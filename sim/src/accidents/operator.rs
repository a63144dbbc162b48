//! A datacenter as its operator sees it: faults, writes, and the steps of the manual.

use tribune_api::operator::UNSETTLED_VOTE_TAG;
use tribune_api::plan::{Caller, Write, WriteAnswer};
use tribune_base::id::Uuid;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::{Agent, Call};
use tribune_raft as raft;
use tribune_state::Snapshot;
use tribune_state::restore::{Command, Part};

use super::machine::{Machine, server_address};
use super::network::Network;
use super::requests::key_name;
use crate::oracle::Violation;

/// The result of a step that checks an invariant.
pub(super) type Checked<T = ()> = Result<T, Violation>;

/// The machines in service, among all that have ever run.
pub(super) struct Datacenter {
    pub(super) network: Network,
    pub(super) rng: Rng,
    /// The numbers of the machines in service.
    pub(super) servers: Vec<usize>,
    pub(super) clients: Vec<usize>,
    /// The machines at which clients write.
    pub(super) writers: Vec<usize>,
    /// The machines that an accident has given a reason to halt or to stop.
    pub(super) affected: Vec<usize>,
    /// Whether this run has crashes and partitions beside its accidents.
    is_rough: bool,
    /// Whether the last accident has ended.
    pub(super) is_settled: bool,
    last_key: u64,
}

impl Datacenter {
    /// Starts three servers and two client agents.
    pub(super) fn new(seed: u64, keep: bool) -> Self {
        let mut rng = Rng::stream(seed, "operator");
        let mut raft = raft::Config::lan(1);
        if rng.chance(1, 2) {
            (raft.snapshot_entries_min, raft.trailing_entries_max) =
                (8 + rng.below(24), rng.below(8));
        }
        let mut this = Self {
            network: Network::new(seed, raft, keep),
            is_rough: rng.chance(2, 3),
            is_settled: true,
            rng,
            servers: Vec::new(),
            clients: Vec::new(),
            writers: Vec::new(),
            affected: Vec::new(),
            last_key: 0,
        };
        this.servers = (0..3).map(|_| this.new_server(None)).collect();
        this.clients = ["c1", "c2"].map(|it| this.add(it.to_owned(), None)).into();
        this
    }

    fn add(&mut self, name: String, expect: Option<u64>) -> usize {
        let n = self.network.machines.len();
        self.network.machines.push(Machine::new(name, n as u64 + 1, expect));
        n
    }

    /// Adds an empty server, with a new name or with that of another machine. It does not run yet.
    pub(super) fn new_server(&mut self, name_of: Option<usize>) -> usize {
        let new = format!("n{}", self.network.machines.len() + 1);
        self.add(name_of.map_or(new, |it| self.machine(it).name.clone()), Some(3))
    }

    /// Adds a machine with a copy of the disk of another one. It does not run yet.
    pub(super) fn copy(&mut self, n: usize) -> usize {
        let copy = self.machine(n).copy();
        self.network.machines.push(copy);
        self.network.machines.len() - 1
    }

    /// Puts the machine `new` into service in place of `old`.
    pub(super) fn exchange(&mut self, old: usize, new: usize) {
        for all in
            [&mut self.servers, &mut self.clients, &mut self.writers, &mut self.network.lookup]
        {
            for n in all.iter_mut().filter(|it| **it == old) {
                *n = new;
            }
        }
    }

    /// Stops a server for good, and starts an empty one in its place. Returns that one.
    pub(super) fn replace(&mut self, old: usize) -> usize {
        self.network.crash(old);
        let new = self.new_server(Some(old));
        self.exchange(old, new);
        self.network.start(new);
        new
    }

    /// Restarts a server with a `peers.json` that lists only itself.
    pub(super) fn recover_from(&mut self, n: usize) {
        self.network.set_cut_off(n, false);
        self.restart_with_peers(n, &[n]);
    }

    /// Restarts a server with a `peers.json` that lists these servers.
    pub(super) fn restart_with_peers(&mut self, n: usize, peers: &[usize]) {
        let row = |it: &usize| {
            format!(r#"{{"id":"{}","address":"{}"}}"#, self.machine(*it).id, server_address(*it))
        };
        let rows: Vec<_> = peers.iter().map(row).collect();
        self.network.crash(n);
        self.network.machines[n].disk.peers = Some(format!("[{}]", rows.join(",")));
        self.network.start(n);
    }

    /// Waits until `tribune ready -voter` succeeds at a server.
    pub(super) fn await_vote(&mut self, n: usize) -> Checked {
        self.within(90, "ID-13", |this| {
            let machine = this.machine(n);
            let is_ready = machine.agent().map(Agent::view).is_some_and(|it| {
                it.leader_addr.is_some() && it.peers.contains(&server_address(n))
            });
            (!is_ready || machine.tag(UNSETTLED_VOTE_TAG).is_some())
                .then(|| format!("{} does not become ready", machine.name))
        })
    }

    pub(super) fn await_leader(&mut self) -> Checked<usize> {
        self.within(30, "ID-12", |this| {
            this.leader().is_none().then(|| "there is no leader".to_owned())
        })?;
        Ok(self.leader().expect("there is a leader"))
    }

    /// Waits until an agent has a finding of this kind, whose advice names the remedy.
    pub(super) fn expect_advice(&mut self, n: usize, kind: &str, remedy: &str) -> Checked {
        for _ in 0..SETTLE_MAX {
            if self
                .network
                .diagnose(n)
                .iter()
                .any(|it| it.kind == kind && it.advice.contains(remedy))
            {
                return Ok(());
            }
            self.pass(1)?;
        }
        let text = format!("{} has no finding {kind} with {remedy:?}", self.machine(n).name);
        Err(self.violation("ID-12", text))
    }

    /// Waits until no agent in service has a finding of this kind. Agents remember another cluster for 90 seconds.
    pub(super) fn expect_end_of(&mut self, kind: &str) -> Checked {
        for _ in 0..100 {
            let mut agents = self.in_service().into_iter();
            if agents.all(|n| self.network.diagnose(n).iter().all(|it| it.kind != kind)) {
                return Ok(());
            }
            self.pass(1)?;
        }
        Err(self.violation("ID-12", format!("the remedy has not ended {kind}")))
    }

    /// Waits for the success of the operator's last request.
    pub(super) fn expect_success(&mut self, what: &str) -> Checked {
        self.within(10, "ID-12", |this| match &this.network.operator_result {
            Some(it) if it.status == 200 => None,
            Some(it) => Some(format!("{what} fails: {:?}", it.body)),
            None => Some(format!("{what} gets no response")),
        })
    }

    /// Restores parts of a backup at a server.
    pub(super) fn restore_at(&mut self, n: usize, backup: &Snapshot, parts: &[Part]) -> Checked {
        let id = Uuid(self.rng.draw().into());
        let chunks = (0..).zip(backup.to_chunks()).map(|(number, bytes)| Command::Chunk {
            id,
            number,
            bytes,
        });
        for step in chunks.chain([Command::Commit { id, parts: parts.to_vec(), guard: None }]) {
            let (caller, answer) = (Caller::UNRESTRICTED, WriteAnswer::Bool);
            let write = Write { entry: step.into(), caller, answer, pretty: false };
            self.network.operate(n, Call::Write(write));
            self.expect_success("the restore")?;
        }
        Ok(())
    }

    pub(super) fn machine(&self, n: usize) -> &Machine {
        &self.network.machines[n]
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.rng.below(all.len() as u64) as usize]
    }

    /// The servers in service, in a random order.
    pub(super) fn shuffled_servers(&mut self) -> [usize; 3] {
        let mut all = <[usize; 3]>::try_from(&self.servers[..]).expect("there are three servers");
        self.rng.shuffle(&mut all);
        all
    }

    /// Crashes a machine, freezes it, or cuts it off.
    pub(super) fn silence(&mut self, n: usize) {
        match self.rng.below(3) {
            0 => self.network.crash(n),
            1 => self.network.freeze(n),
            _ => self.network.set_cut_off(n, true),
        }
    }

    /// In a rough run, silences one of these machines after the other for a moment.
    pub(super) fn disturb(&mut self, machines: &[usize]) -> Checked {
        for _ in 0..if self.is_rough { self.rng.below(4) } else { 0 } {
            let n = self.pick(machines);
            if self.machine(n).is_awake() {
                if self.is_whole() && self.rng.chance(1, 4) {
                    self.network.tear(n);
                } else {
                    self.silence(n);
                }
                self.pass_up_to(4)?;
                self.network.revive(n);
                self.pass_up_to(2)?;
            }
        }
        Ok(())
    }

    /// Whether no accident is in progress. Until a log is repaired, an election may need all servers.
    fn is_whole(&self) -> bool {
        self.is_settled && self.servers.iter().all(|it| !self.machine(*it).disk.is_incomplete)
    }

    pub(super) fn in_service(&self) -> Vec<usize> {
        [&self.servers[..], &self.clients].concat()
    }

    /// Lets this many seconds pass, while clients write.
    pub(super) fn pass(&mut self, seconds: u32) -> Checked {
        (0..seconds * TICKS_PER_SECOND).try_for_each(|_| self.tick())
    }

    pub(super) fn pass_up_to(&mut self, seconds: u32) -> Checked {
        (0..self.rng.below((seconds * TICKS_PER_SECOND + 1).into())).try_for_each(|_| self.tick())
    }

    /// Waits until `problem` finds none. After `seconds`, that violates the invariant `id`.
    pub(super) fn within(
        &mut self,
        seconds: u32,
        id: &str,
        problem: impl Fn(&Self) -> Option<String>,
    ) -> Checked {
        for _ in 0..seconds * TICKS_PER_SECOND {
            if problem(self).is_none() {
                return Ok(());
            }
            self.tick()?;
        }
        self.require(id, problem(self))
    }

    pub(super) fn require(&self, id: &str, problem: Option<String>) -> Checked {
        problem.map_or(Ok(()), |it| Err(self.violation(id, it)))
    }

    pub(super) fn violation(&self, id: &str, text: String) -> Violation {
        Violation { id: id.to_owned(), at: self.network.now, text }
    }

    fn tick(&mut self) -> Checked {
        if !self.writers.is_empty() {
            let n = self.writers[self.rng.below(self.writers.len() as u64) as usize];
            if self.machine(n).is_awake() {
                self.last_key += 1;
                self.network.write(n, self.last_key);
            }
        }
        let tick = Duration::from_secs(1) / TICKS_PER_SECOND;
        self.network.run_until(self.network.now + self.rng.jitter(tick / 8) + tick * 7 / 8);
        for (n, machine) in self.network.machines.iter().enumerate() {
            if !self.affected.contains(&n) {
                self.require(
                    "ID-1",
                    machine.refusal.as_ref().map(|it| format!("{}: {it}", machine.name)),
                )?;
                self.require(
                    "ID-7",
                    machine.is_halted().then(|| format!("{} has halted", machine.name)),
                )?;
            }
        }
        Ok(())
    }

    /// The server in service that leads in the newest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = |n: usize| {
            let machine = self.machine(n);
            let agent = machine.agent().filter(|it| machine.is_awake() && it.version().leads)?;
            Some((agent.raft().term(), n))
        };
        self.servers.iter().filter_map(|it| term(*it)).max().map(|it| it.1)
    }

    pub(super) fn state(&self, n: usize) -> Option<&Snapshot> {
        self.machine(n).agent().map(|it| it.store().view())
    }

    /// The acknowledged keys that a state lacks.
    pub(super) fn missing_keys(&self, state: &Snapshot) -> Vec<u64> {
        let keys = self.network.acknowledged.keys().copied();
        keys.filter(|it| state.all().kv_get(key_name(*it).as_bytes()).1.is_none()).collect()
    }

    /// The operator has chosen the data of this state, and gives up the other writes.
    pub(super) fn give_up_all_but(&mut self, state: &Snapshot) {
        for key in self.missing_keys(state) {
            self.network.acknowledged.remove(&key);
        }
    }

    /// Stops the writes. The clients of those that are still in progress after this time give up.
    pub(super) fn end_writes(&mut self, seconds: u32) -> Checked {
        self.writers.clear();
        self.pass(seconds)?;
        self.network.give_up_writes();
        Ok(())
    }

    /// Stops the writes, ends all faults of the machines in service, and checks that they are one cluster.
    pub(super) fn converge(&mut self) -> Checked {
        self.network.lookup.clone_from(&self.servers);
        for n in self.in_service() {
            self.network.machines[n].gossip_lost_until = self.network.now;
            self.network.revive(n);
        }
        self.affected.retain(|it| !self.servers.contains(it) && !self.clients.contains(it));
        self.writers.clear();
        self.within(SETTLE_MAX, "ID-12", Self::group_problem)
    }

    /// Also checks that this cluster has all writes, and accepts new ones.
    pub(super) fn settle(&mut self) -> Checked {
        self.converge()?;
        for client in self.clients.clone() {
            self.expect_write_at(client, "ID-12")?;
        }
        self.end_writes(1)?;
        self.within(SETTLE_MAX, "ID-12", Self::group_problem)?;
        let leader = self.leader().and_then(|it| self.state(it)).expect("there is a leader");
        let lost = self.missing_keys(leader);
        self.require(
            "ID-8",
            (!lost.is_empty()).then(|| format!("the leader lacks the keys {lost:?}")),
        )?;
        self.writers = self.in_service();
        Ok(())
    }

    /// Waits until a client agent acknowledges a new write that the leader has.
    pub(super) fn expect_write_at(&mut self, client: usize, id: &str) -> Checked {
        let (writers, first) =
            (std::mem::replace(&mut self.writers, vec![client]), self.last_key + 1);
        self.within(SETTLE_MAX, id, |this| {
            let state = this.leader().and_then(|it| this.state(it));
            let is_stored = |key: &u64| {
                state.is_some_and(|it| it.all().kv_get(key_name(*key).as_bytes()).1.is_some())
            };
            let has_written = this.network.acknowledged.range(first..).any(|it| is_stored(it.0));
            (!has_written)
                .then(|| format!("no write at {} reaches the leader", this.machine(client).name))
        })?;
        self.writers = writers;
        Ok(())
    }

    /// Why the servers in service are not the voters of one cluster with one state.
    fn group_problem(&self) -> Option<String> {
        let Some(leader) = self.leader().and_then(|it| self.machine(it).agent()) else {
            return Some("there is no leader".to_owned());
        };
        let group = leader.raft().configuration();
        if group.members().count() != self.servers.len()
            || !leader.raft().is_configuration_settled()
        {
            return Some(format!("the leader has {group:?}"));
        }
        for &n in &self.servers {
            let machine = self.machine(n);
            if group.voters.get(&machine.id.into()) != Some(&server_address(n)) {
                return Some(format!("{} has no vote at its address in {group:?}", machine.name));
            }
            let is_equal = |it: &Agent| {
                it.version().applied == leader.raft().last().index && it.store() == leader.store()
            };
            if !machine.agent().is_some_and(is_equal) || machine.disk.is_incomplete {
                return Some(format!("{} lacks the state of the leader", machine.name));
            }
        }
        None
    }
}

const TICKS_PER_SECOND: u32 = 4;

/// The seconds in which a datacenter without faults has to work again.
const SETTLE_MAX: u32 = 60;
