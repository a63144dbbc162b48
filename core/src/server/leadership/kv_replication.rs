//! Replicates keys from another datacenter. The source wins.
//!
//! For each prefix, the leader lists all keys at the source, and then waits there for newer ones again and
//! again. It compares each list with the keys here, and proposes the differences, some at a time. A change
//! that a client makes here below the prefix is such a difference, and is undone.
//!
//! The next leader starts with nothing but the keys. It lists all of them again and writes only what differs,
//! so it misses no change and writes none twice.

use bytes::Bytes;
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::replication::{Listing, PrefixStatus, Status, listing, request};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_state::{Command, Entry, Snapshot, kv};

use super::LeaderContext;
use crate::config;
use crate::rpc::Request;
use crate::rpc::calls::Origin;

/// The replication of all prefixes.
#[derive(Debug, Default)]
pub(super) struct KvReplication {
    /// The other datacenter.
    source: String,
    streams: Vec<Stream>,
}

/// The replication of one prefix.
#[derive(Debug)]
struct Stream {
    prefix: Bytes,
    /// The keys at the source, by its last response.
    source: Option<Listing>,
    /// The index at the source up to which the keys here are equal.
    replicated: Index,
    /// The index of the keys here at the last comparison without a difference. Zero: compare again.
    compared: Index,
    /// The entry with the last changes. The next comparison follows after it was applied.
    proposed: Option<Index>,
    /// Whether the source has a request without a response.
    is_requesting: bool,
    /// When to send the next request.
    next: Instant,
    /// When to propose changes again that the log did not take.
    retry_at: Option<Instant>,
    /// Since when the keys here have differed from those at the source. `None`: they are equal.
    behind_since: Option<Instant>,
    /// When the source last responded.
    contact: Option<Instant>,
    /// The number of requests that have failed since the last response.
    failures: u32,
    written: u64,
    removed: u64,
    resyncs: u64,
    errors: u64,
    last_error: String,
}

/// The next step of the replication of a prefix.
#[derive(Debug, Eq, PartialEq)]
enum Action {
    /// Send a request to the source. [`KvReplication::on_listing`] follows.
    Request(OwnedRequest),
    /// Propose an entry. [`Stream::on_proposed`] follows.
    Propose(Entry),
}

impl KvReplication {
    pub(super) fn new(config: Option<&config::KvReplication>, now: Instant) -> Self {
        let Some(config) = config else { return Self::default() };
        let streams = config.prefixes.iter().map(|it| Stream::new(it, now)).collect();
        Self { source: config.source.clone(), streams }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.streams.iter().map(Stream::poll_timeout).min().unwrap_or(Instant::NEVER)
    }

    /// Takes the next steps for all prefixes.
    pub(super) fn advance(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        while let Some((stream, action)) =
            self.poll(now, leader.replica.applied(), leader.replica.view())
        {
            match action {
                Action::Request(mut request) => {
                    request.token =
                        leader.cx.config().kv_replication.as_ref().and_then(|it| it.token.clone());
                    let term = leader.consensus.raft().term();
                    let (origin, wait) = (Origin::KvReplication { stream, term }, WAIT + WAIT / 8);
                    leader.cx.call_datacenter(&self.source, Request::Http(request), wait, origin);
                }
                Action::Propose(mut entry) => {
                    let room = leader.writes.admit(
                        leader.cx,
                        leader.consensus,
                        leader.replica,
                        &mut entry,
                    );
                    if let Err(refusal) = room {
                        self.streams[stream].last_error = refusal.text;
                        entry
                            .commands
                            .retain(|it| matches!(it, Command::Kv(kv::Command::Delete { .. })));
                    }
                    let counts = count(&entry);
                    let is_full = entry.commands.is_empty() || leader.consensus.is_disk_full();
                    let proposed = if is_full { None } else { leader.propose(entry).ok() };
                    self.streams[stream].on_proposed(now, proposed, counts);
                }
            }
        }
    }

    /// The next step, and for which prefix. `local` is the state here, up to the entry `applied`.
    fn poll(&mut self, now: Instant, applied: Index, local: &Snapshot) -> Option<(usize, Action)> {
        let mut streams = self.streams.iter_mut().enumerate();
        streams.find_map(|(n, it)| Some((n, it.poll(now, applied, local)?)))
    }

    /// The source has responded to the request for a prefix, or the call has failed.
    pub(super) fn on_response(
        &mut self,
        leader: &mut LeaderContext<'_>,
        stream: usize,
        response: Result<&Response, String>,
    ) {
        self.on_listing(leader.cx.now(), stream, response.and_then(listing), &mut leader.cx.rng);
        self.advance(leader);
    }

    fn on_listing(
        &mut self,
        now: Instant,
        stream: usize,
        listing: Result<Listing, String>,
        rng: &mut Rng,
    ) {
        if let Some(stream) = self.streams.get_mut(stream) {
            stream.on_listing(now, listing, rng);
        }
    }

    /// The progress, for operators.
    pub(super) fn status(&self, now: Instant) -> Status {
        let prefixes = self.streams.iter().map(|it| it.status(now)).collect();
        Status { source: self.source.clone(), prefixes }
    }
}

impl Stream {
    fn new(prefix: &str, now: Instant) -> Self {
        Self {
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            source: None,
            replicated: Index(0),
            compared: Index(0),
            proposed: None,
            is_requesting: false,
            next: now,
            retry_at: None,
            behind_since: Some(now),
            contact: None,
            failures: 0,
            written: 0,
            removed: 0,
            resyncs: 0,
            errors: 0,
            last_error: String::new(),
        }
    }

    fn poll_timeout(&self) -> Instant {
        let next = if self.is_requesting { Instant::NEVER } else { self.next };
        self.retry_at.map_or(next, |it| it.min(next))
    }

    fn poll(&mut self, now: Instant, applied: Index, local: &Snapshot) -> Option<Action> {
        if self.proposed.is_some_and(|it| it <= applied) {
            self.proposed = None;
        }
        if self.retry_at.is_some_and(|it| it <= now) {
            self.retry_at = None;
        }
        if self.proposed.is_none()
            && self.retry_at.is_none()
            && let Some(entry) = self.compare(now, local)
        {
            return Some(Action::Propose(entry));
        }
        if self.is_requesting || now < self.next {
            return None;
        }
        self.is_requesting = true;
        let index = self.source.as_ref().map_or(Index(0), |it| it.index);
        Some(Action::Request(request(&self.prefix, index, WAIT)))
    }

    /// Returns the changes that make the keys here equal to those at the source, if any are necessary.
    fn compare(&mut self, now: Instant, local: &Snapshot) -> Option<Entry> {
        let source = self.source.as_ref()?;
        let here = local.index_of(&kv::Topic::Prefix(self.prefix.clone()).into());
        if here == self.compared || bug!(D09) && self.compared != Index(0) {
            return None;
        }
        let commands = differences(source, &self.prefix, local);
        if commands.is_empty() {
            self.compared = here;
            self.replicated = source.index;
            self.behind_since = None;
            return None;
        }
        self.behind_since.get_or_insert(now);
        Some(commands.into_iter().map(Command::Kv).collect::<Vec<_>>().into())
    }

    fn on_listing(&mut self, now: Instant, listing: Result<Listing, String>, rng: &mut Rng) {
        self.is_requesting = false;
        match listing {
            Ok(listing) => {
                let before = self.source.as_ref().map_or(Index(0), |it| it.index);
                // The source was restored from a backup, or has a new cluster. The list is complete in any case.
                self.resyncs += u64::from(listing.index < before);
                self.source = Some(listing);
                self.compared = Index(0);
                self.contact = Some(now);
                self.failures = 0;
                self.next = now + PAUSE;
            }
            Err(error) => {
                self.failures += 1;
                self.errors += 1;
                self.last_error = error;
                self.behind_since.get_or_insert(now);
                let pause = RETRY * 2_u32.pow(self.failures.min(6) - 1);
                self.next = now + rng.jitter(pause.min(RETRY_MAX / 2));
            }
        }
    }

    /// The changes are in the log, in the entry `at`. `None`: the log does not take them now.
    fn on_proposed(&mut self, now: Instant, at: Option<Index>, (written, removed): (u64, u64)) {
        if at.is_some() {
            self.proposed = at;
            self.written += written;
            self.removed += removed;
        } else {
            self.retry_at = Some(now + RETRY);
        }
    }

    fn status(&self, now: Instant) -> PrefixStatus {
        PrefixStatus {
            prefix: String::from_utf8_lossy(&self.prefix).into_owned(),
            replicated: self.replicated,
            known: self.source.as_ref().map_or(Index(0), |it| it.index),
            lag: self.behind_since.map_or(Duration::ZERO, |it| now.since(it)),
            last_contact: self.contact.map(|it| now.since(it)),
            keys: self.source.as_ref().map_or(0, |it| it.entries.len()),
            written: self.written,
            removed: self.removed,
            resyncs: self.resyncs,
            errors: self.errors,
            last_error: self.last_error.clone(),
        }
    }
}

/// The first changes that make the keys below `prefix` here equal to those at the source.
fn differences(source: &Listing, prefix: &[u8], local: &Snapshot) -> Vec<kv::Command> {
    let (mut deletions, mut writes, mut len) = (Vec::new(), Vec::new(), 0);
    // Both lists are in the order of their keys, so one pass compares them.
    let mut local = local.all().kv_list(prefix).1.peekable();
    let mut source = source.entries.iter().peekable();
    while deletions.len() < BATCH_MAX {
        if let Some((key, _)) = local.next_if(|(key, _)| source.peek().is_none_or(|it| key < it.0))
        {
            deletions.push(kv::Command::Delete { key: Bytes::copy_from_slice(key) });
            continue;
        }
        let Some((key, (value, flags))) = source.next() else { break };
        let here = local.next_if(|it| it.0 == key);
        let has_room = writes.len() < BATCH_MAX && len < BATCH_LEN_MAX;
        if has_room && here.is_none_or(|(_, it)| it.value() != value || it.flags() != *flags) {
            len += key.len() + value.len();
            writes.push(kv::Command::Set { key: key.clone(), value: value.clone(), flags: *flags });
        }
    }
    deletions.into_iter().chain(writes).take(BATCH_MAX).collect()
}

/// The number of keys that an entry writes, and of those that it removes.
fn count(Entry { commands, .. }: &Entry) -> (u64, u64) {
    let is_write = |it: &&Command| matches!(it, Command::Kv(kv::Command::Set { .. }));
    let written = commands.iter().filter(is_write).count() as u64;
    (written, commands.len() as u64 - written)
}

/// How long the source may wait for a change before it responds without one.
const WAIT: Duration = Duration::from_secs(60);

/// The pause after a response. Changes that follow each other quickly are then listed together.
const PAUSE: Duration = Duration::from_millis(100);

/// The pause after a failed request. It doubles with each failure.
const RETRY: Duration = Duration::from_millis(500);

/// The longest pause after a failed request.
const RETRY_MAX: Duration = Duration::from_secs(10);

/// The maximum number of keys that one entry changes.
const BATCH_MAX: usize = 128;

/// An entry that has reached this length gets no further key.
const BATCH_LEN_MAX: usize = 256 << 10;

#[cfg(test)]
mod tests;
