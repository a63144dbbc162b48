//! The committed log, as the first server to apply each entry had it, and the state after each entry.

use tribune_base::id::{Index, LogId, Term, Uuid};
use tribune_raft::{Configuration, Payload};
use tribune_state::entry::Envelope;
use tribune_state::receipt::Fate;
use tribune_state::{Applied, ChangedTopic, Command, Entry, Snapshot, Store, has_failed, restore};

/// The committed log that all servers must agree with.
#[derive(Debug)]
pub(crate) struct Truth {
    /// The committed entries by index. The first one stands for the empty state before the log.
    entries: Vec<CommittedEntry>,
    store: Store,
}

/// A committed entry.
#[derive(Debug)]
pub(crate) struct CommittedEntry {
    pub(crate) id: LogId,
    /// The index that clients see. It is that of the log until a restore skips indexes.
    pub(crate) index: Index,
    /// The upload that this entry has restored.
    pub(crate) restores: Option<Uuid>,
    /// The term of the first server that knew that the entry is committed.
    pub(crate) known_in: Term,
    /// A hash of this entry and all entries before it.
    pub(crate) chain: u64,
    /// The decoded payload.
    pub(crate) content: Content,
    /// The state after it.
    pub(crate) state: Snapshot,
    /// Whether each command succeeded.
    pub(crate) succeeded: Vec<bool>,
    /// The topics and keys whose blocking queries this entry wakes.
    pub(crate) touched: Vec<ChangedTopic>,
}

impl CommittedEntry {
    /// Whether the entry may change the catalog.
    pub(crate) fn is_about_catalog(&self) -> bool {
        let Content::Commands(entry) = &self.content else { return false };
        self.restores.is_some() || entry.commands.iter().any(|it| matches!(it, Command::Catalog(_)))
    }
}

/// The decoded payload of a committed entry.
#[derive(Debug)]
pub(crate) enum Content {
    Empty,
    Commands(Entry),
    Configuration(Configuration),
}

impl Default for Truth {
    fn default() -> Self {
        let store = Store::default();
        let beginning = CommittedEntry {
            id: LogId::default(),
            index: Index(0),
            restores: None,
            known_in: Term(0),
            chain: 0,
            content: Content::Empty,
            state: store.snapshot(),
            succeeded: Vec::new(),
            touched: Vec::new(),
        };
        Self { entries: vec![beginning], store }
    }
}

impl Truth {
    /// Returns the last committed index plus one.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the state after all committed entries, with its receipts.
    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the last committed entry.
    pub(crate) fn last(&self) -> &CommittedEntry {
        self.entries.last().expect("the first entry always exists")
    }

    pub(crate) fn get(&self, index: Index) -> Option<&CommittedEntry> {
        self.entries.get(usize::try_from(index.0).ok()?)
    }

    /// Returns the entry with an index that clients see.
    pub(crate) fn find(&self, index: Index) -> Option<&CommittedEntry> {
        self.entries.binary_search_by_key(&index, |it| it.index).ok().map(|it| &self.entries[it])
    }

    /// Returns the entries from position `from` on.
    pub(crate) fn since(&self, from: usize) -> &[CommittedEntry] {
        &self.entries[from..]
    }

    /// Returns the last entry that some server knew to be committed before `term`.
    pub(crate) fn last_before(&self, term: Term) -> &CommittedEntry {
        let known = self.entries.iter().rev().find(|it| it.known_in < term);
        known.unwrap_or_else(|| &self.entries[0])
    }

    /// Appends the next committed entry. `term` is the term of the server that applied it first.
    pub(crate) fn commit(&mut self, term: Term, entry: &tribune_raft::Entry, chain: u64) {
        assert_eq!(entry.id.index.0, self.entries.len() as u64, "committed out of order");
        let mut applied = Applied::default();
        let content = match &entry.payload {
            Payload::Empty => Content::Empty,
            Payload::Configuration(it) => Content::Configuration((**it).clone()),
            Payload::Command(bytes) => {
                let (envelope, mut commands) =
                    Envelope::decode(bytes).expect("a committed command can be decoded");
                let fate;
                (fate, applied) =
                    self.store.apply_logged(entry.id.index, (envelope, &commands), None);
                // KV-2 notices if the wrong entries are skipped.
                if fate == Fate::Late {
                    (commands.commands, commands.author) = Default::default();
                }
                applied.outcomes.truncate(commands.commands.len());
                Content::Commands(commands)
            }
        };
        let state = self.store.snapshot();
        let has_restored = state.restored_at() != self.last().state.restored_at();
        let restores = match &content {
            Content::Commands(it) if has_restored => it.commands.iter().find_map(upload),
            Content::Commands(_) | Content::Empty | Content::Configuration(_) => None,
        };
        self.entries.push(CommittedEntry {
            id: entry.id,
            index: if has_restored { state.index() } else { self.last().index.next() },
            restores,
            known_in: term,
            chain,
            content,
            state,
            succeeded: applied.outcomes.iter().map(|it| !has_failed(it)).collect(),
            touched: applied.touched,
        });
    }

    /// Appends an entry with this command.
    #[cfg(test)]
    pub(crate) fn append(&mut self, command: Command) {
        let payload = Payload::Command(Entry::from(command).encode());
        let id = LogId::new(Term(1), Index(self.entries.len() as u64));
        self.commit(Term(1), &tribune_raft::Entry { id, payload }, 0);
    }
}

/// Returns the upload that a command commits.
const fn upload(command: &Command) -> Option<Uuid> {
    if let Command::Restore(restore::Command::Commit { id, .. }) = command {
        Some(*id)
    } else {
        None
    }
}
