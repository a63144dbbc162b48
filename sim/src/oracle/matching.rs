//! RI-3, log matching: if two logs have an entry with the same index and term, they are identical up to
//! that entry. Each entry gets a hash that includes all entries before it, so comparing two hashes
//! compares two logs.

use std::collections::VecDeque;

use tribune_base::cbor;
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::{Index, Term};
use tribune_raft::{Entry, Payload, Persist};
use tribune_shell::Disk;

use super::{Report, Truth};
use crate::choice::mix;

#[derive(Debug)]
pub(crate) struct Matching {
    /// All entries of the run: for each index, the terms and hashes.
    entries: Vec<Vec<(Term, u64)>>,
    logs: Vec<Chain>,
}

/// The hashes of a server's log, including entries that are not durable yet.
#[derive(Clone, Debug, Default)]
struct Chain {
    /// The index of the first hash.
    first: u64,
    hashes: VecDeque<u64>,
}

impl Matching {
    pub(crate) fn new(servers: usize) -> Self {
        Self { entries: Vec::new(), logs: vec![Chain::default(); servers] }
    }

    /// Forgets the entries of the terms after `term`, which only lost servers had.
    pub(crate) fn forget_after(&mut self, term: Term) {
        self.entries.iter_mut().for_each(|it| it.retain(|it| it.0 <= term));
    }

    /// Returns the hash of a server's log up to `index`.
    pub(crate) fn chain(&self, server: usize, index: Index) -> Option<u64> {
        let log = &self.logs[server];
        log.hashes.get(usize::try_from(index.0.checked_sub(log.first)?).ok()?).copied()
    }

    pub(crate) fn on_start(
        &mut self,
        report: &mut Report,
        truth: &Truth,
        server: usize,
        disk: &Disk,
    ) {
        self.logs[server] = Chain::default();
        // A server discards the log that a crash has left beside an installed snapshot, if the two disagree.
        let end = truth.get(disk.covered()).map(|it| it.id);
        if disk.entries().iter().any(|it| it.id.index == disk.covered() && Some(it.id) != end) {
            return;
        }
        for entry in disk.entries() {
            self.append(report, truth, server, entry);
        }
    }

    pub(crate) fn on_persist(
        &mut self,
        report: &mut Report,
        truth: &Truth,
        server: usize,
        batch: &Persist,
    ) {
        if let Some(from) = batch.truncate_from {
            let log = &mut self.logs[server];
            log.hashes.truncate(from.0.saturating_sub(log.first) as usize);
        }
        for entry in &batch.entries {
            self.append(report, truth, server, entry);
        }
    }

    fn append(&mut self, report: &mut Report, truth: &Truth, server: usize, entry: &Entry) {
        let (index, term) = (entry.id.index, entry.id.term);
        let before = self.chain(server, index.prev());
        let log = &mut self.logs[server];
        let before = before.or_else(|| truth.get(index.prev()).map(|it| it.chain));
        let Some(before) = before else {
            return report.require(false, "RI-3", || {
                format!(
                    "server {} has {}, but the entry before it is unknown",
                    server + 1,
                    entry.id
                )
            });
        };
        if log.first + log.hashes.len() as u64 != index.0 {
            *log = Chain { first: index.0, hashes: VecDeque::new() };
        }
        let hash = hash(before, entry);
        log.hashes.push_back(hash);

        let at = index.0 as usize;
        if self.entries.len() <= at {
            self.entries.resize_with(at + 1, Vec::new);
        }
        match self.entries[at].iter().find(|(it, _)| *it == term) {
            Some((_, known)) => report.require(*known == hash, "RI-3", || {
                format!(
                    "server {}: entry {} differs from that of another server",
                    server + 1,
                    entry.id
                )
            }),
            None => self.entries[at].push((term, hash)),
        }
    }
}

fn hash(before: u64, entry: &Entry) -> u64 {
    let payload = match &entry.payload {
        Payload::Empty => 1,
        Payload::Command(bytes) => words(bytes),
        Payload::Configuration(it) => fnv1a_from(FNV1A_START ^ 3, &cbor::encode(it)),
    };
    mix(mix(before ^ entry.id.term.0).wrapping_add(payload))
}

/// Hashes bytes, eight at a time.
pub(crate) fn words(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let hash = words.iter().fold(bytes.len() as u64, |hash, word| {
        (hash ^ u64::from_le_bytes(*word)).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    });
    fnv1a_from(hash, rest)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tribune_base::id::LogId;
    use tribune_raft::PersistSeq;

    use super::*;

    fn batch(entries: &[(u64, u64, &'static [u8])]) -> Persist {
        let entry = |&(term, index, text): &(u64, u64, &'static [u8])| Entry {
            id: LogId::new(Term(term), Index(index)),
            payload: Payload::Command(Bytes::from_static(text)),
        };
        Persist {
            seq: PersistSeq(1),
            hard_state: None,
            truncate_from: None,
            entries: entries.iter().map(entry).collect(),
        }
    }

    fn after(logs: &[&[(u64, u64, &'static [u8])]]) -> Option<String> {
        let (mut report, truth) = (Report::default(), Truth::default());
        let mut matching = Matching::new(logs.len());
        for (server, entries) in logs.iter().enumerate() {
            matching.on_persist(&mut report, &truth, server, &batch(entries));
        }
        report.first.map(|it| it.id)
    }

    #[test]
    fn different_entries_with_the_same_index_and_term_are_detected() {
        assert_eq!(after(&[&[(1, 1, b"a")], &[(1, 1, b"a")]]), None);
        assert_eq!(after(&[&[(1, 1, b"a")], &[(2, 1, b"b")]]), None);
        assert_eq!(after(&[&[(1, 1, b"a")], &[(1, 1, b"b")]]), Some("RI-3".into()));
    }

    #[test]
    fn a_difference_in_an_earlier_entry_is_detected() {
        let found = after(&[&[(1, 1, b"a"), (2, 2, b"x")], &[(2, 1, b"b"), (2, 2, b"x")]]);
        assert_eq!(found, Some("RI-3".into()));
    }
}
