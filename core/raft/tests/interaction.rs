//! Transcripts of small clusters, in `testdata`.
//!
//! A stanza has a comment, commands, `----` and the events that followed. Messages and flushes wait
//! until a command moves them, and the time changes only by commands. `UPDATE_GOLDEN=1` writes the
//! events into the files; a review compares them with the comments.

#![allow(clippy::unwrap_used)] // The whole file is a test.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;

use bytes::Bytes;
use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::{Duration, Instant};
use tribune_raft::{
    Appended, Change, Config, Configuration, Entry, HardState, Message, Node, Output, Payload,
    Persist, ProbeId, ProbeResult, ReadId, Restored, Role, SnapshotMeta,
};

#[test]
fn transcripts() {
    tribune_golden::check_scripts("tests/testdata", Cluster::run);
}

#[test]
fn long_entries_leave_room_for_short_ones() {
    let config = Config { uncommitted_bytes_max: 800_000, ..Config::lan(1) };
    let mut cluster = Cluster { config: Some(config), ..Cluster::default() };
    for command in ["cluster 3", "timeout 1", "settle"] {
        cluster.run(command);
    }
    let (now, leader) = (cluster.now, &mut cluster.servers.get_mut(&id("1")).unwrap().node);
    let fill =
        |len| (0..99).take_while(|_| leader.propose(now, vec![0; len].into()).is_ok()).count();
    assert_eq!([100_000, 8_000].map(fill), [7, 13]);
}

/// The servers, with the messages between them.
#[derive(Default)]
struct Cluster {
    now: Instant,
    config: Option<Config>,
    servers: BTreeMap<ServerId, Server>,
    inboxes: BTreeMap<ServerId, VecDeque<(ServerId, Message)>>,
    /// Earlier copies of disks.
    copies: BTreeMap<ServerId, Restored>,
    /// The server whose disk is stalled.
    stalled: Option<ServerId>,
    /// Whether the transcript shows heartbeats.
    heartbeats: bool,
    out: String,
}

/// A node with its disk, and the batches that it has not written yet.
struct Server {
    node: Node,
    writes: VecDeque<Persist>,
    disk: Restored,
}

impl Cluster {
    /// Runs one command. `quiet COMMAND` hides its events.
    ///
    /// Servers:
    /// * `config NAME=N..`: sets the configuration of servers that start later.
    /// * `cluster N`: creates a cluster of N voters.
    /// * `add ID`: starts a new server without a log.
    /// * `restore ID term=T TERM..`: starts one of seven servers with entries of these terms.
    /// * `crash ID`: restarts a server with what was persisted.
    /// * `damage ID COUNT`: the same, but the last entries are lost, and the server knows that some may be.
    /// * `damage-known ID COUNT`: the same, and the server knows the last of them.
    /// * `copy ID`, `revert ID`: copies a disk, and restarts the server with that copy.
    /// * `recover ID MEMBER..`: recovers the group with these members, after a crash.
    ///
    /// Disk and network:
    /// * `persist ID`: completes the oldest write. `stall ID` and `unstall`: stops the disk for a while.
    /// * `deliver ID [COUNT]`, `lose ID`, `duplicate ID`: the next message. `drop ID`: all messages.
    /// * `settle [ID..]`: persists and delivers everything, at all servers or at these.
    /// * `forge TO FROM RequestVote TERM`: delivers a message that no server has sent.
    /// * `probed ID N refused|timed-out|inconclusive`: ends a probe.
    /// * `heartbeats on|off`: shows heartbeats or hides them.
    ///
    /// Time:
    /// * `pass MS`: changes the time.
    /// * `timeout ID`: advances to the next deadline of the server and handles it.
    /// * `elect ID [VOTER..]`: makes the server win an election. Its voters get no other messages.
    /// * `run MS ID..`: runs these servers, isolated from the others.
    ///
    /// Requests:
    /// * `propose ID TEXT..`, `read ID N`, `read-leased ID N`, `announce ID`, `transfer ID [TO]`
    /// * `change ID add-non-voter|add-voter|promote|demote|remove MEMBER`
    ///
    /// Snapshots: `saved ID TERM/INDEX [LEN]`, `piece ID TO OFFSET TEXT [done]`, `gone ID TO`,
    /// `written ID TERM/INDEX END`, `installed ID TERM/INDEX`, `restart-snapshot ID`.
    ///
    /// Inspection: `state`, `repairing`, `peers ID`, `lease ID`, `timer ID` (the time until the next deadline),
    /// `freshness ID`, `log ID` (on disk), `members ID`.
    fn run(&mut self, command: &str) -> String {
        let words: Vec<_> = command.split_whitespace().collect();
        match words[0] {
            "quiet" => {
                self.run(command.strip_prefix("quiet ").unwrap());
            }
            "config" => self.configure(&words[1..]),
            "cluster" => self.create(words[1].parse().unwrap()),
            "add" => self.add(id(words[1]), Restored::default()),
            "persist" => {
                if !self.persist(id(words[1])) {
                    self.out += "nothing to persist\n";
                }
            }
            "deliver" => {
                for _ in 0..words.get(2).map_or(1, |it| it.parse().unwrap()) {
                    if !self.deliver(id(words[1])) {
                        self.out += "nothing to deliver\n";
                    }
                }
            }
            "drop" => self.inboxes.get_mut(&id(words[1])).unwrap().clear(),
            "duplicate" => {
                let inbox = self.inboxes.get_mut(&id(words[1])).unwrap();
                inbox.push_back(inbox[0].clone());
            }
            "settle" => self.settle(&words[1..]),
            "pass" => self.now = self.now + Duration::from_millis(words[1].parse().unwrap()),
            "timeout" => self.timeout(id(words[1])),
            "elect" => self.elect(id(words[1]), &words[2..]),
            "stall" => self.stalled = Some(id(words[1])),
            "unstall" => self.stalled = None,
            "run" => self.run_for(words[1].parse().unwrap(), &words[2..]),
            "lose" => _ = self.inboxes.get_mut(&id(words[1])).unwrap().pop_front(),
            "restore" => self.restore(&words[1..]),
            "forge" => self.forge(&words[1..]),
            "heartbeats" => self.heartbeats = words[1] == "on",
            "crash" => self.crash(id(words[1])),
            "copy" => {
                let at = id(words[1]);
                self.copies.insert(at, self.servers[&at].disk.clone());
            }
            "revert" => self.add(id(words[1]), self.copies[&id(words[1])].clone()),
            "damage" | "damage-known" => {
                let at = id(words[1]);
                let mut disk = self.servers[&at].disk.clone();
                let known =
                    disk.entries.last().filter(|_| words[0] == "damage-known").map(|it| it.id);
                disk.entries.truncate(disk.entries.len() - words[2].parse::<usize>().unwrap());
                self.add(at, disk);
                self.servers.get_mut(&at).unwrap().node.begin_repair(known.unwrap_or_default());
            }
            "repairing" => {
                let servers = self.servers.iter().filter(|(_, it)| it.node.is_repairing());
                servers.for_each(|(id, _)| writeln!(self.out, "{id}: repairing").unwrap());
            }
            "state" => self.state(),
            "peers" | "lease" | "timer" | "freshness" | "log" | "members" => {
                self.inspect(words[0], id(words[1]));
            }
            _ => self.request(&words),
        }
        std::mem::take(&mut self.out)
    }

    /// Runs a command that calls a node.
    fn request(&mut self, words: &[&str]) {
        let (now, at) = (self.now, id(words[1]));
        let node = &mut self.servers.get_mut(&at).unwrap().node;
        let failed = match words[0] {
            "propose" => words[2..].iter().find_map(|it| {
                let payload = Bytes::copy_from_slice(it.as_bytes());
                node.propose(now, payload).err().map(|it| it.to_string())
            }),
            "read" => {
                node.read_index(now, ReadId(words[2].parse().unwrap()));
                None
            }
            "read-leased" => {
                node.read_leased(now, ReadId(words[2].parse().unwrap()));
                None
            }
            "announce" => {
                node.announce_commit();
                None
            }
            "transfer" => {
                let to = words.get(2).map(|it| id(it));
                node.transfer(now, to).err().map(|it| it.to_string())
            }
            "probed" => {
                let result = match words[3] {
                    "refused" => ProbeResult::Refused,
                    "timed-out" => ProbeResult::TimedOut,
                    _ => ProbeResult::Inconclusive,
                };
                node.probed(now, ProbeId(words[2].parse().unwrap()), result);
                None
            }
            "recover" => {
                let members = words[2..].iter().map(|it| (id(it), format!("server-{it}")));
                let configuration = Configuration::of_voters(members);
                node.recover(now, configuration).err().map(|it| it.to_string())
            }
            "change" => {
                let change = change(words[2], id(words[3]));
                node.propose_configuration(now, change).err().map(|it| it.to_string())
            }
            _ => {
                self.snapshot(words);
                None
            }
        };
        if let Some(failed) = failed {
            writeln!(self.out, "{at}: refused: {failed}").unwrap();
        }
        self.drain(at);
    }

    fn snapshot(&mut self, words: &[&str]) {
        let (now, at) = (self.now, id(words[1]));
        let server = self.servers.get_mut(&at).unwrap();
        match words[0] {
            "restart-snapshot" => server.node.restart_snapshot(),
            "saved" | "installed" => {
                let last = log_id(words[2]);
                let configuration = server.node.configuration().clone();
                let meta = SnapshotMeta { last, configuration };
                server.disk.snapshot = Some(meta.clone());
                if words[0] == "saved" {
                    let len = words.get(3).map_or(0, |it| it.parse().unwrap());
                    server.node.snapshot_saved(now, meta, len);
                } else {
                    server.node.snapshot_installed(now, last);
                }
            }
            "piece" => {
                let (to, offset) = (id(words[2]), words[3].parse().unwrap());
                let data = Bytes::copy_from_slice(words[4].as_bytes());
                let last = server.node.snapshot().last;
                let piece = Some((data, words.get(5) == Some(&"done")));
                server.node.snapshot_read(now, to, last, offset, piece);
            }
            "gone" => {
                let last = server.node.snapshot().last;
                server.node.snapshot_read(now, id(words[2]), last, 0, None);
            }
            "written" => {
                let end = words[3].parse().unwrap();
                server.node.snapshot_written(now, log_id(words[2]), end);
            }
            other => panic!("unknown command: {other}"),
        }
    }

    fn configure(&mut self, settings: &[&str]) {
        let mut config = Config::lan(1);
        for setting in settings {
            let (name, value) = setting.split_once('=').unwrap();
            let value: u64 = value.parse().unwrap();
            match name {
                "fast_failover" => config = config.with_fast_failover(),
                "append_entries_max" => config.append_entries_max = value as usize,
                "window_messages_max" => config.window_messages_max = value as usize,
                "uncommitted_entries_max" => config.uncommitted_entries_max = value,
                "snapshot_interval" => config.snapshot_interval = Duration::from_millis(value),
                "snapshot_bytes_max" => config.snapshot_bytes_max = value,
                "small_snapshot_len_max" => config.small_snapshot_len_max = value,
                "log_memory_max" => config.log_memory_max = value,
                "trailing_bytes_max" => config.trailing_bytes_max = value,
                "snapshot_entries_min" => config.snapshot_entries_min = value,
                "trailing_entries_max" => config.trailing_entries_max = value,
                "chunk_len_max" => config.chunk_len_max = value,
                "chunk_window_max" => config.chunk_window_max = value,
                other => panic!("unknown setting: {other}"),
            }
        }
        self.config = Some(config);
    }

    /// Creates a cluster of `count` voters.
    fn create(&mut self, count: u128) {
        let members = (1..=count).map(|it| (ServerId(it), format!("server-{it}")));
        let configuration = Configuration::of_voters(members);
        for id in (1..=count).map(ServerId) {
            self.add(id, Restored::default());
            let node = &mut self.servers.get_mut(&id).unwrap().node;
            node.bootstrap(self.now, configuration.clone()).unwrap();
            self.drain(id);
        }
        if 1 < count {
            self.settle(&[]);
            self.out.clear();
        }
    }

    fn add(&mut self, id: ServerId, disk: Restored) {
        let config = self.config.clone().unwrap_or_else(|| Config::lan(1));
        let node = Node::new(id, config, disk.clone(), id.0 as u64, self.now);
        self.servers.insert(id, Server { node, writes: VecDeque::new(), disk });
        self.inboxes.entry(id).or_default().clear();
        self.drain(id);
    }

    /// Starts one of seven servers, whose log has entries of these terms.
    fn restore(&mut self, words: &[&str]) {
        let members = (1..=7).map(|it| (ServerId(it), format!("server-{it}")));
        let configuration = Configuration::of_voters(members);
        let snapshot = Some(SnapshotMeta { last: LogId::default(), configuration });
        let term = Term(words[1].strip_prefix("term=").unwrap().parse().unwrap());
        let hard_state = HardState { term, vote: None };
        let entry = |(n, term): (usize, &&str)| Entry {
            id: LogId::new(Term(term.parse().unwrap()), Index(n as u64 + 1)),
            payload: Payload::Empty,
        };
        let entries = words[2..].iter().enumerate().map(entry).collect();
        self.add(id(words[0]), Restored { hard_state, snapshot, snapshot_len: 0, entries });
    }

    /// Delivers a message that no server has sent: `forge TO FROM RequestVote TERM`.
    fn forge(&mut self, words: &[&str]) {
        assert_eq!(words[2], "RequestVote", "only RequestVote can be forged");
        let (to, term) = (id(words[0]), Term(words[3].parse().unwrap()));
        let last_log = LogId::new(term, Index(99));
        let message = Message::RequestVote { term, last_log, transfer: None };
        self.servers.get_mut(&to).unwrap().node.step(self.now, id(words[1]), message);
        self.drain(to);
    }

    /// Makes a server win an election. Its voters receive only its requests for votes.
    fn elect(&mut self, id: ServerId, voters: &[&str]) {
        for _ in 0..20 {
            match self.servers[&id].node.role() {
                Role::Leader => break,
                Role::Follower => self.timeout(id),
                Role::Candidate => {}
            }
            for it in self.named(voters).into_iter().filter(|it| *it != id) {
                self.deliver(it);
                self.persist(it);
            }
            self.persist(id);
            self.deliver(id);
        }
        assert!(self.servers[&id].node.is_leader(), "server {id} has not won the election");
        self.inboxes.get_mut(&id).unwrap().clear();
    }

    /// Runs these servers for a while, isolated from the others.
    fn run_for(&mut self, ms: u64, names: &[&str]) {
        let end = self.now + Duration::from_millis(ms);
        while self.now < end {
            self.now = self.now + Duration::from_millis(10);
            for id in self.named(names) {
                self.servers.get_mut(&id).unwrap().node.handle_timeout(self.now);
                self.drain(id);
            }
            self.settle(names);
        }
        let others: Vec<_> =
            self.servers.keys().filter(|it| !self.named(names).contains(it)).collect();
        for id in others {
            self.inboxes.get_mut(id).unwrap().clear();
        }
    }

    /// The servers with these names, or all servers if there are no names.
    fn named(&self, names: &[&str]) -> Vec<ServerId> {
        let named = |it: &ServerId| names.is_empty() || names.contains(&it.to_string().as_str());
        self.servers.keys().copied().filter(named).collect()
    }

    /// Restarts the server with what it had persisted.
    fn crash(&mut self, id: ServerId) {
        let disk = self.servers[&id].disk.clone();
        self.add(id, disk);
    }

    fn persist(&mut self, id: ServerId) -> bool {
        if self.stalled == Some(id) {
            return false;
        }
        let server = self.servers.get_mut(&id).unwrap();
        let Some(persist) = server.writes.pop_front() else { return false };
        let seq = persist.seq;
        write(&mut server.disk, persist);
        server.node.persisted(self.now, seq);
        self.drain(id);
        true
    }

    /// Delivers the next visible message, and all hidden ones before it.
    fn deliver(&mut self, id: ServerId) -> bool {
        while let Some((from, message)) = self.inboxes.get_mut(&id).unwrap().pop_front() {
            let quiet = !self.heartbeats && is_heartbeat(&message);
            self.servers.get_mut(&id).unwrap().node.step(self.now, from, message);
            self.drain(id);
            if !quiet {
                return true;
            }
        }
        false
    }

    /// Persists and delivers until nothing is left, at these servers or at all.
    fn settle(&mut self, names: &[&str]) {
        let ids = self.named(names);
        while ids.iter().fold(false, |moved, &id| self.persist(id) | self.deliver(id) | moved)
            || ids.iter().any(|it| !self.inboxes[it].is_empty())
        {}
    }

    fn timeout(&mut self, id: ServerId) {
        let node = &mut self.servers.get_mut(&id).unwrap().node;
        self.now = self.now.max(node.poll_timeout());
        assert!(self.now < Instant::NEVER, "server {id} has no deadline");
        node.handle_timeout(self.now);
        self.drain(id);
    }

    fn drain(&mut self, id: ServerId) {
        while let Some(output) = self.servers.get_mut(&id).unwrap().node.poll_output() {
            let quiet = if let Output::Send { message, .. } = &output {
                !self.heartbeats && is_heartbeat(message)
            } else {
                false
            };
            if !quiet {
                writeln!(self.out, "{id}: {}", describe(&output)).unwrap();
            }
            match output {
                Output::Persist(it) => self.servers.get_mut(&id).unwrap().writes.push_back(it),
                Output::Send { to, message } => {
                    // Messages to a server that does not exist are lost.
                    if let Some(inbox) = self.inboxes.get_mut(&to) {
                        inbox.push_back((id, message));
                    }
                }
                Output::Commit(_)
                | Output::ReadReady { .. }
                | Output::ReadFailed { .. }
                | Output::RoleChanged { .. }
                | Output::TakeSnapshot(_)
                | Output::Probe { .. }
                | Output::ForgetLog { .. }
                | Output::ReadSnapshot { .. }
                | Output::WriteSnapshot { .. }
                | Output::InstallSnapshot(_) => {}
            }
        }
    }

    fn state(&mut self) {
        for (id, Server { node, .. }) in &self.servers {
            let role = match node.divergence() {
                Some(committed) => format!("halted at {committed}"),
                None => role(node.role(), node.leader(), *id),
            };
            let (term, last, commit) = (node.term(), node.last(), node.commit());
            writeln!(self.out, "{id}: {role} term={term} last={last} commit={commit}").unwrap();
        }
    }

    fn inspect(&mut self, what: &str, at: ServerId) {
        let Server { node, disk, .. } = &self.servers[&at];
        match what {
            "peers" => {
                for it in node.peers() {
                    let voter = if it.voter { "" } else { " non-voter" };
                    let (state, matched, count) = (it.state, it.matched, it.in_flight_count);
                    let id = it.id;
                    writeln!(
                        self.out,
                        "{id}: {state:?}{voter} matched={matched} in-flight={count}"
                    )
                    .unwrap();
                }
            }
            "lease" => {
                let text = match node.lease_until() {
                    None => "none".to_owned(),
                    Some(Instant::NEVER) => "without end".to_owned(),
                    Some(until) if until <= self.now => "over".to_owned(),
                    Some(until) => format!("{} ms", until.since(self.now).as_millis()),
                };
                writeln!(self.out, "{text}").unwrap();
            }
            "timer" => {
                let text = match node.poll_timeout() {
                    Instant::NEVER => "never".to_owned(),
                    at => format!("{} ms", at.since(self.now).as_millis()),
                };
                writeln!(self.out, "{text}").unwrap();
            }
            "freshness" => {
                let text = match node.current_as_of() {
                    None => "never".to_owned(),
                    Some(at) => format!("as of {} ms ago", self.now.since(at).as_millis()),
                };
                writeln!(self.out, "{text}").unwrap();
            }
            "members" => {
                let members = node.configuration();
                writeln!(self.out, "{}", group(members)).unwrap();
            }
            _ => writeln!(self.out, "{}", list(&disk.entries)).unwrap(),
        }
    }
}

/// Applies a batch, as a write-ahead log does.
fn write(disk: &mut Restored, persist: Persist) {
    let Persist { hard_state, truncate_from, entries, .. } = persist;
    disk.hard_state = hard_state.unwrap_or(disk.hard_state);
    if let Some(from) = truncate_from {
        disk.entries.retain(|it| it.id.index < from);
    }
    disk.entries.extend(entries);
}

fn id(word: &str) -> ServerId {
    ServerId(word.parse().unwrap())
}

fn log_id(word: &str) -> LogId {
    let (term, index) = word.split_once('/').unwrap();
    LogId::new(Term(term.parse().unwrap()), Index(index.parse().unwrap()))
}

fn change(kind: &str, id: ServerId) -> Change {
    let address = format!("server-{id}");
    match kind {
        "add-non-voter" => Change::AddNonVoter { id, address },
        "add-voter" => Change::AddVoter { id, address },
        "promote" => Change::Promote(id),
        "demote" => Change::Demote(id),
        "remove" => Change::Remove(id),
        other => panic!("unknown change: {other}"),
    }
}

/// Whether a message is a heartbeat, its response, or a part of the round trip that measures its delay.
fn is_heartbeat(message: &Message) -> bool {
    matches!(message, Message::Heartbeat { .. } | Message::HeartbeatResponse { .. })
        || matches!(message, Message::ReadIndex { batch, .. } | Message::ReadIndexResponse { batch, .. }
            if batch >> 62 == 0b11)
}

fn describe(output: &Output) -> String {
    match output {
        Output::Persist(Persist { seq, hard_state, truncate_from, entries }) => {
            let hard_state = hard_state.map_or_else(String::new, |HardState { term, vote }| {
                let vote = vote.map_or_else(|| "-".to_owned(), |it| it.to_string());
                format!(" term={term} vote={vote}")
            });
            let truncate = truncate_from.map_or_else(String::new, |it| format!(" cut={it}"));
            format!("persist #{}{hard_state}{truncate} {}", seq.0, list(entries))
        }
        Output::Send { to, message } => format!("-> {to} {}", describe_message(message)),
        Output::Probe { to, id, .. } => format!("probe #{} of {to}", id.0),
        Output::Commit(entries) => format!("commit {}", list(entries)),
        Output::ReadReady { id, index } => format!("read {} sees {index}", id.0),
        Output::ReadFailed { id } => format!("read {} failed", id.0),
        Output::RoleChanged { role: new, term, leader } => {
            format!("{} term={term}", role(*new, *leader, ServerId(0)))
        }
        Output::TakeSnapshot(meta) => format!("take snapshot {}", meta.last),
        Output::ForgetLog { through } => format!("forget through {through}"),
        Output::ReadSnapshot { to, last, offset, len } => {
            format!("read snapshot {last} for {to} from {offset}, {len} bytes")
        }
        Output::WriteSnapshot { last, offset, data } => {
            format!("write snapshot {last} at {offset}: {}", text(data))
        }
        Output::InstallSnapshot(meta) => format!("install snapshot {}", meta.last),
    }
}

fn describe_message(message: &Message) -> String {
    let term = message.term();
    match message {
        Message::RequestPreVote { last_log, .. } => {
            format!("RequestPreVote {term} last={last_log}")
        }
        Message::RequestPreVoteResponse { granted, .. } => {
            format!("PreVote {term} granted={granted}")
        }
        Message::RequestVote { last_log, transfer, .. } => {
            let transfer = if transfer.is_some() { " transfer" } else { "" };
            format!("RequestVote {term} last={last_log}{transfer}")
        }
        Message::RequestVoteResponse { granted, .. } => format!("Vote {term} granted={granted}"),
        Message::AppendEntries { prev_log, entries, leader_commit, .. } => {
            let entries = list(entries);
            format!("AppendEntries {term} prev={prev_log} {entries} commit={leader_commit}")
        }
        Message::AppendEntriesResponse { result: Appended::Matched(index), .. } => {
            format!("Appended {term} matched={index}")
        }
        Message::AppendEntriesResponse { result: Appended::Conflict { prev, hint }, .. } => {
            format!("Appended {term} conflict={prev} hint={hint}")
        }
        Message::Heartbeat { round, commit, .. } => {
            format!("Heartbeat {term} round={} commit={commit}", round.serial)
        }
        Message::HeartbeatResponse { round, matched, agreed, .. } => {
            format!(
                "HeartbeatResponse {term} round={} matched={matched} agreed={agreed}",
                round.serial
            )
        }
        Message::TimeoutNow { .. } => format!("TimeoutNow {term}"),
        Message::ReadIndex { leased: true, .. } => format!("ReadIndex {term} leased"),
        Message::ReadIndex { .. } => format!("ReadIndex {term}"),
        Message::ReadIndexResponse { index, .. } => {
            let index = index.map_or_else(|| "-".to_owned(), |it| it.to_string());
            format!("ReadIndexResponse {term} index={index}")
        }
        Message::InstallSnapshot { meta, offset, data, done, .. } => {
            let done = if *done { " done" } else { "" };
            format!("InstallSnapshot {term} {} at {offset}: {}{done}", meta.last, text(data))
        }
        Message::InstallSnapshotResponse { last, offset, .. } => {
            format!("SnapshotReceived {term} {last} offset={offset}")
        }
    }
}

fn role(role: Role, leader: Option<ServerId>, own: ServerId) -> String {
    match (role, leader) {
        (Role::Leader, _) => "leader".to_owned(),
        (Role::Candidate, _) => "candidate".to_owned(),
        (Role::Follower, Some(leader)) if leader != own => format!("follower of {leader}"),
        (Role::Follower, _) => "follower".to_owned(),
    }
}

/// The terms and indexes of entries, with their content.
fn list(entries: &[Entry]) -> String {
    let entry = |it: &Entry| match &it.payload {
        Payload::Empty => it.id.to_string(),
        Payload::Command(bytes) => format!("{} {}", it.id, text(bytes)),
        Payload::Configuration(members) => format!("{} {}", it.id, group(members)),
    };
    format!("[{}]", entries.iter().map(entry).collect::<Vec<_>>().join(", "))
}

fn group(configuration: &Configuration) -> String {
    let Configuration { voters, non_voters, outgoing, .. } = configuration;
    let groups = [("voters", voters), ("non-voters", non_voters), ("outgoing", outgoing)];
    let group = |(name, group): (&str, &BTreeMap<ServerId, String>)| {
        let ids: Vec<_> = group.keys().map(ServerId::to_string).collect();
        format!("{name}={}", ids.join(","))
    };
    let groups = groups.into_iter().filter(|(_, it)| !it.is_empty());
    groups.map(group).collect::<Vec<_>>().join(" ")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
