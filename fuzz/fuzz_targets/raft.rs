//! A Raft group of three servers. The input selects the events: the first byte of each pair is the kind of
//! event, and the second one its target. After any events, each term has at most one leader, logs with a
//! common entry have the same entries before it, and all servers apply the same entries.
#![cfg_attr(fuzzing, no_main)]

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::time::{Duration, Instant};
use tribune_fuzz::fuzz_target;
use tribune_raft::{
    Change, Config, Configuration, Entry, Message, Node, Output, Persist, Restored, Role,
};

fuzz_target!(|bytes: &[u8]| {
    tribune_sim::fuzz::with_planted_bug(|| run(bytes)).expect("the bug can be planted");
});

fn run(bytes: &[u8]) {
    let mut cluster = Cluster::new();
    for event in bytes.as_chunks::<2>().0.iter().take(EVENTS_MAX) {
        cluster.execute(event[0], event[1]);
    }
}

struct Cluster {
    now: Instant,
    servers: Vec<Server>,
    /// The messages in transit, with their senders and receivers.
    messages: VecDeque<(ServerId, ServerId, Message)>,
    /// The number of events so far.
    event_count: u64,
    /// The leader of each term. Invariant: there is only one.
    leaders: BTreeMap<Term, ServerId>,
    /// All entries that a server has applied. Invariant: all servers apply the same.
    history: Vec<Entry>,
}

struct Server {
    id: ServerId,
    node: Node,
    /// The data that survives a crash.
    disk: Restored,
    writes: VecDeque<Persist>,
    /// The log after all writes in progress.
    log: Vec<Entry>,
    applied: usize,
}

impl Cluster {
    fn new() -> Self {
        let start = |id| Server::start(ServerId(id), Restored::default(), 0, Instant::START);
        let mut this = Self {
            now: Instant::START,
            servers: (1..=3).map(start).collect(),
            messages: VecDeque::new(),
            event_count: 0,
            leaders: BTreeMap::new(),
            history: Vec::new(),
        };
        let members = (1..=3).map(|it| (ServerId(it), String::new()));
        let configuration = Configuration::of_voters(members);
        for at in 0..3 {
            let node = &mut this.servers[at].node;
            node.bootstrap(this.now, configuration.clone()).expect("the server has no log yet");
            this.drain(at);
        }
        this
    }

    /// Executes the event of this kind. `selector` selects the server or message, and details of the event.
    fn execute(&mut self, kind: u8, selector: u8) {
        self.event_count += 1;
        let (at, choice) = (usize::from(selector % 3), selector / 3);
        match kind % 12 {
            0 | 1 => self.deliver(usize::from(selector)),
            2 => _ = self.take(usize::from(selector)),
            3 => {
                let message = self.take(usize::from(selector));
                self.messages.extend(message.into_iter().flat_map(|it| [it.clone(), it]));
            }
            4 | 5 => self.persist(at),
            6 => self.now = self.now + Duration::from_millis(10) * u32::from(choice),
            7 => self.timeout(at),
            8 => self.crash(at, choice),
            9 => self.settle(),
            10 => {
                let payload = Bytes::from(self.event_count.to_string());
                _ = self.servers[at].node.propose(self.now, payload);
                self.drain(at);
            }
            _ => self.administer(at, choice),
        }
    }

    /// Removes a message from those in transit.
    fn take(&mut self, nth: usize) -> Option<(ServerId, ServerId, Message)> {
        let nth = nth % self.messages.len().max(1);
        self.messages.remove(nth)
    }

    fn deliver(&mut self, nth: usize) {
        let Some((from, to, message)) = self.take(nth) else { return };
        let Some(at) = self.servers.iter().position(|it| it.id == to) else { return };
        self.servers[at].node.step(self.now, from, message);
        self.drain(at);
    }

    fn persist(&mut self, at: usize) {
        let server = &mut self.servers[at];
        let Some(persist) = server.writes.pop_front() else { return };
        let seq = persist.seq;
        write(&mut server.disk, persist);
        server.node.persisted(self.now, seq);
        self.drain(at);
    }

    fn timeout(&mut self, at: usize) {
        let deadline = self.servers[at].node.poll_timeout();
        if deadline != Instant::NEVER {
            self.now = self.now.max(deadline);
        }
        self.servers[at].node.handle_timeout(self.now);
        self.drain(at);
    }

    /// Restarts a server. Its disk keeps the first `kept % 4` of the unconfirmed writes.
    fn crash(&mut self, at: usize, kept: u8) {
        let server = &mut self.servers[at];
        for persist in server.writes.drain(..).take(usize::from(kept % 4)) {
            write(&mut server.disk, persist);
        }
        let disk = std::mem::take(&mut server.disk);
        *server = Server::start(server.id, disk, self.event_count, self.now);
        // The server has never written anything, so no other server has received a message that depends on
        // its disk.
        if server.disk == Restored::default() {
            let members = (1..=3).map(|it| (ServerId(it), String::new()));
            let started = server.node.bootstrap(self.now, Configuration::of_voters(members));
            started.expect("the disk is empty");
        }
        self.drain(at);
    }

    /// Completes writes and delivers messages for a while.
    fn settle(&mut self) {
        for _ in 0..SETTLE_MAX {
            (0..3).for_each(|at| self.persist(at));
            self.deliver(0);
        }
    }

    /// Transfers the leadership or changes the members of the group.
    fn administer(&mut self, at: usize, choice: u8) {
        let (now, target) = (self.now, ServerId(u128::from(choice % 3) + 1));
        let node = &mut self.servers[at].node;
        match choice / 3 % 6 {
            0 => _ = node.transfer(now, None),
            1 => _ = node.transfer(now, Some(target)),
            2 => _ = node.propose_configuration(now, Change::Demote(target)),
            3 => _ = node.propose_configuration(now, Change::Promote(target)),
            4 => _ = node.propose_configuration(now, Change::Remove(target)),
            _ => {
                let change = Change::AddVoter { id: target, address: String::new() };
                _ = node.propose_configuration(now, change);
            }
        }
        self.drain(at);
    }

    /// Executes the outputs of a server.
    fn drain(&mut self, at: usize) {
        while let Some(output) = self.servers[at].node.poll_output() {
            let id = self.servers[at].id;
            match output {
                Output::Persist(persist) => {
                    let server = &mut self.servers[at];
                    append(&mut server.log, &persist);
                    server.writes.push_back(persist);
                    self.check_log(at);
                }
                Output::Send { to, message } => {
                    if self.messages.len() < MESSAGES_MAX {
                        self.messages.push_back((id, to, message));
                    }
                }
                Output::Commit(entries) => {
                    for entry in entries {
                        self.apply(at, entry);
                    }
                }
                Output::RoleChanged { role: Role::Leader, term, .. } => {
                    let other = self.leaders.insert(term, id);
                    assert!(other.is_none_or(|it| it == id), "two leaders in term {term}");
                    let complete = self.servers[at].log.starts_with(&self.history);
                    assert!(complete, "the leader {id} lacks committed entries");
                }
                Output::RoleChanged { role: Role::Follower | Role::Candidate, .. } => {}
                Output::ReadReady { .. } | Output::ReadFailed { .. } => {
                    unreachable!("there are no reads")
                }
                Output::TakeSnapshot(_)
                | Output::Probe { .. }
                | Output::ForgetLog { .. }
                | Output::ReadSnapshot { .. }
                | Output::WriteSnapshot { .. }
                | Output::InstallSnapshot(_) => unreachable!("the log is short"),
            }
        }
    }

    /// Checks that a server applies the same entries as the others.
    fn apply(&mut self, at: usize, entry: Entry) {
        let server = &mut self.servers[at];
        server.applied += 1;
        assert_eq!(entry.id.index, Index(server.applied as u64), "applied out of order");
        match self.history.get(server.applied - 1) {
            Some(agreed) => assert_eq!(*agreed, entry, "{} applied another entry", server.id),
            None => self.history.push(entry),
        }
    }

    /// Checks that logs with a common entry have the same entries before it.
    fn check_log(&self, at: usize) {
        let own = &self.servers[at].log;
        for other in self.servers.iter().map(|it| &it.log) {
            let common = own.iter().zip(other).rposition(|(a, b)| a.id == b.id);
            let len = common.map_or(0, |it| it + 1);
            assert!(own[..len] == other[..len], "logs with a common entry differ before it");
        }
    }
}

impl Server {
    fn start(id: ServerId, disk: Restored, seed: u64, now: Instant) -> Self {
        let config = Config {
            append_entries_max: 2,
            window_messages_max: 2,
            snapshot_entries_min: 1 << 40,
            snapshot_bytes_max: 1 << 40,
            ..Config::lan(1)
        };
        let node = Node::new(id, config, disk.clone(), seed, now);
        let log = disk.entries.clone();
        Self { id, node, disk, writes: VecDeque::new(), log, applied: 0 }
    }
}

/// Writes a batch as the write-ahead log does.
fn write(disk: &mut Restored, persist: Persist) {
    append(&mut disk.entries, &persist);
    disk.hard_state = persist.hard_state.unwrap_or(disk.hard_state);
}

fn append(log: &mut Vec<Entry>, persist: &Persist) {
    if let Some(from) = persist.truncate_from {
        log.retain(|it| it.id.index < from);
    }
    log.extend(persist.entries.iter().cloned());
}

/// The maximum number of events in a run. This is enough for complex cases, and keeps a run short.
const EVENTS_MAX: usize = 2_000;
const MESSAGES_MAX: usize = 256;
const SETTLE_MAX: usize = 24;
