//! Converts between the types of `tribune_raft` and the records of the log.
//!
//! A record holds the term and the index of an entry, and its payload in the format that
//! [`tribune_raft::Payload`] derives. The version at the start of each segment covers both.

use bytes::Bytes;
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::LogId;
use tribune_raft::{Entry, HardState, Payload, Persist, SnapshotMeta};
use tribune_wal::{Record, Recovered};

use crate::disk::wal::Batch;

/// Returns the log records of `persist`.
pub fn batch(persist: &Persist) -> Batch {
    let mut records = Vec::with_capacity(persist.entries.len() + 2);
    if let Some(HardState { term, vote }) = persist.hard_state {
        records.push(Record::HardState(tribune_wal::HardState { term, vote }));
    }
    if let Some(from) = persist.truncate_from {
        records.push(Record::Truncate { from });
    }
    // Short entries share a buffer, because the writer's thread takes long to free memory of this one.
    for entries in persist.entries.chunk_by(|a, b| len_max(a).max(len_max(b)) <= SHORT_LEN_MAX) {
        entries.chunks(SHARING_MAX).for_each(|it| encode(it, &mut records));
    }
    Batch { seq: persist.seq.0, records }
}

/// Returns the state of Raft after a restart, from the log and the newest snapshot, which has
/// `snapshot_len` bytes.
///
/// # Errors
///
/// An entry is malformed. Its checksum is valid, so another release wrote it.
pub fn restored(
    recovered: &Recovered,
    snapshot: Option<SnapshotMeta>,
    snapshot_len: u64,
) -> Result<tribune_raft::Restored, Malformed> {
    let tribune_wal::HardState { term, vote } = recovered.hard_state;
    let mut entries = Vec::with_capacity(recovered.entries.len());
    for it in &recovered.entries {
        entries.push(Entry { id: LogId::new(it.term, it.index), payload: decode(&it.payload)? });
    }
    Ok(tribune_raft::Restored {
        hard_state: HardState { term, vote },
        snapshot,
        snapshot_len,
        entries,
    })
}

/// Appends the records of `entries`, with all their payloads in one allocation.
fn encode(entries: &[Entry], records: &mut Vec<Record>) {
    let mut buffer = Vec::with_capacity(entries.iter().map(len_max).sum());
    let mut lens = [0; SHARING_MAX];
    for (entry, len) in entries.iter().zip(&mut lens) {
        let start = buffer.len();
        cbor::encode_to(&mut buffer, &entry.payload);
        *len = buffer.len() - start;
    }
    let mut buffer = Bytes::from(buffer);
    records.extend(entries.iter().zip(lens).map(|(Entry { id, .. }, len)| {
        let payload = buffer.split_to(len);
        Record::Entry(tribune_wal::Entry { index: id.index, term: id.term, payload })
    }));
}

/// The longest encoding of an entry's payload, unless that is a configuration.
fn len_max(entry: &Entry) -> usize {
    PREFIX_LEN_MAX + if let Payload::Command(command) = &entry.payload { command.len() } else { 0 }
}

/// Decodes a payload. A command shares the memory of `bytes`, so that a restart holds the log only once.
fn decode(bytes: &Bytes) -> Result<Payload, Malformed> {
    let mut payload = cbor::decode(bytes)?;
    if let Payload::Command(command) = &mut payload
        && bytes.ends_with(command)
    {
        *command = bytes.slice(bytes.len() - command.len()..);
    }
    Ok(payload)
}

/// The maximum number of bytes before the command in a payload.
const PREFIX_LEN_MAX: usize = 16;

/// So many entries of at most this length share a buffer.
const SHARING_MAX: usize = 16;
const SHORT_LEN_MAX: usize = 2 << 10;

#[cfg(test)]
mod tests {
    use tribune_base::id::{Index, ServerId, Term};
    use tribune_base::time::Instant;
    use tribune_raft::{Appended, Config, Configuration, Message, Node, Output, Restored};
    use tribune_wal::{SegmentId, Tail};

    use super::*;

    const LAST: LogId = LogId { term: Term(5), index: Index(100) };
    const LEADER: ServerId = ServerId(1);

    /// A log in memory, with the same bytes as on a disk.
    struct Log {
        tail: Tail,
        bytes: Vec<u8>,
    }

    impl Log {
        /// A log with the entries `1..=count` of `term`.
        fn new(term: u64, count: u64) -> Self {
            let mut this = Self { tail: Tail::default(), bytes: Vec::new() };
            this.tail.begin(SegmentId(1), &mut this.bytes);
            let entries = (1..=count).map(|it| entry(term, it)).collect();
            let hard_state = Some(HardState { term: Term(term), vote: None });
            let seq = tribune_raft::PersistSeq(1);
            this.write(&Persist { seq, hard_state, truncate_from: None, entries });
            this
        }

        fn write(&mut self, persist: &Persist) {
            let mut records = batch(persist).records;
            self.tail.bridge(&mut records);
            self.tail.append(&records, &mut self.bytes);
        }

        fn recover(&self) -> Recovered {
            let recovered =
                tribune_wal::recover(&[(SegmentId(1), Bytes::from(self.bytes.clone()))]);
            assert_eq!(recovered.damage, None);
            recovered
        }
    }

    fn entry(term: u64, index: u64) -> Entry {
        Entry { id: LogId::new(Term(term), Index(index)), payload: Payload::Empty }
    }

    fn meta() -> SnapshotMeta {
        let voters = [LEADER, ServerId(2)].map(|it| (it, String::new()));
        SnapshotMeta { last: LAST, configuration: Configuration::of_voters(voters) }
    }

    /// Takes all outputs of `node`: writes its batches, and returns its messages.
    fn drain(node: &mut Node, log: &mut Log) -> Vec<Message> {
        let mut messages = Vec::new();
        while let Some(output) = node.poll_output() {
            match output {
                Output::Persist(persist) => {
                    log.write(&persist);
                    node.persisted(Instant::START, persist.seq);
                }
                Output::Send { message, .. } => messages.push(message),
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
        messages
    }

    /// A follower installs a snapshot and crashes before its log records that. The log then
    /// continues after the snapshot, regardless of its earlier entries.
    #[test]
    fn the_log_continues_after_an_installed_snapshot() {
        let cases = [
            ("no log", 0, 0),
            ("a log that ends before the snapshot", 3, 60),
            ("a log of another history that ends with the snapshot", 3, 100),
            ("a log of another history that ends after the snapshot", 3, 150),
            ("a log that has the whole snapshot", 5, 120),
        ];
        for (name, term, count) in cases {
            let mut log = Log::new(term.max(5), 0);
            let history = (1..=count).map(|it| entry(term, it)).collect();
            let seq = tribune_raft::PersistSeq(1);
            log.write(&Persist { seq, hard_state: None, truncate_from: None, entries: history });

            let restored = restored(&log.recover(), Some(meta()), 0).unwrap();
            let mut node = Node::new(ServerId(2), Config::lan(1), restored, 7, Instant::START);
            let at = node.last();
            let next = Entry { id: LogId::new(Term(6), at.index.next()), ..entry(0, 1) };
            let message = Message::AppendEntries {
                term: Term(6),
                prev_log: at,
                entries: vec![next.clone()],
                leader_commit: LAST.index,
            };
            drain(&mut node, &mut log);
            node.step(Instant::START, LEADER, message);
            let messages = drain(&mut node, &mut log);
            let matched = Appended::Matched(next.id.index);
            let answer = Message::AppendEntriesResponse { term: Term(6), result: matched };
            assert!(messages.contains(&answer), "{name}: {messages:?}");

            let restarted = self::restored(&log.recover(), Some(meta()), 0).unwrap();
            assert_eq!(restarted.entries.last(), Some(&next), "{name}");
            let node = Node::new(ServerId(2), Config::lan(1), restarted, 7, Instant::START);
            assert_eq!(node.last(), next.id, "{name}");
        }
    }

    /// A snapshot replaces the log. The old entries must not return after a restart.
    #[test]
    fn a_replaced_log_does_not_return_after_a_restart() {
        let mut log = Log::new(3, 150);
        let restored = restored(&log.recover(), None, 0).unwrap();
        let mut node = Node::new(ServerId(2), Config::lan(1), restored, 7, Instant::START);
        drain(&mut node, &mut log);
        let data = Bytes::from_static(b"state");
        let message =
            Message::InstallSnapshot { term: Term(6), meta: meta(), offset: 0, data, done: true };
        node.step(Instant::START, LEADER, message);
        drain(&mut node, &mut log);
        node.snapshot_written(Instant::START, LAST, 5);
        node.snapshot_installed(Instant::START, LAST);
        drain(&mut node, &mut log);

        let recovered = log.recover();
        assert_eq!(recovered.entries, []);
        let restarted = self::restored(&recovered, Some(meta()), 0).unwrap();
        let node = Node::new(ServerId(2), Config::lan(1), restarted, 7, Instant::START);
        assert_eq!(node.last(), LAST);
    }

    #[test]
    fn short_and_long_entries_of_one_batch_keep_their_payloads() {
        let lens = [0, 1, 3_000, 3_000, 2, SHORT_LEN_MAX].into_iter().chain(0..40);
        let command = |(index, len)| {
            let payload = Payload::Command(vec![index as u8; len].into());
            Entry { payload, ..entry(1, index) }
        };
        let (mut log, entries) = (Log::new(1, 0), Vec::from_iter((1..).zip(lens).map(command)));
        let seq = tribune_raft::PersistSeq(2);
        log.write(&Persist {
            seq,
            hard_state: None,
            truncate_from: None,
            entries: entries.clone(),
        });
        assert_eq!(restored(&log.recover(), None, 0).unwrap().entries, entries);
    }

    #[test]
    fn an_empty_log_restores_the_default_state() {
        let nothing = Log { tail: Tail::default(), bytes: Vec::new() };
        let restored = restored(&nothing.recover(), None, 0).unwrap();
        assert_eq!(restored, Restored::default());
    }
}
