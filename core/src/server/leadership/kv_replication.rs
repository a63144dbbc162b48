//! Replicates keys from another datacenter. The source wins.
//!
//! For each prefix, the leader lists all keys at the source, and then follows their changes. It proposes the
//! differences to the keys here, some at a time. It [refuses](crate::server::copies) the changes of clients below
//! the prefix. Those of a restore are such differences, and are undone.
//!
//! Changes do not show that the source was restored, or that the token may read other keys now. Therefore the
//! leader lists the keys again after a failed request, after a wait that has ended early without a change, and from
//! time to time. [`Source`] decides about a new cluster at the source.
//!
//! A key that the token may not read is unknown, and not missing. So a list that may hide keys counts only between two
//! equal answers about the rules of the token.
//!
//! The next leader starts with nothing but the keys. It lists all of them again and writes only what differs,
//! so it misses no change and writes none twice.

mod mirror;

use bytes::Bytes;
use tribune_acl::{Access, Permissions, Resource};
use tribune_api::acl::internal::TokenRules;
use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::replication::{self, Listing, PrefixStatus, Status};
use tribune_base::backoff::Backoff;
use tribune_base::id::Index;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_state::{Command, Entry, Snapshot, kv};

use self::mirror::Mirror;
use super::LeaderContext;
use super::source::{Effect, Failure, FormerSources, Source};
use crate::contract::config;
use crate::cx::Cx;
use crate::cx::calls::Origin;
use crate::wire::rpc::Request;

/// The replication of all prefixes.
#[derive(Debug, Default)]
pub(super) struct KvReplication {
    /// The other datacenter.
    source: String,
    streams: Vec<Stream>,
    former: FormerSources,
}

/// The replication of one prefix.
#[derive(Debug)]
struct Stream {
    prefix: Bytes,
    source: Source,
    /// The keys at the source, by its last response.
    mirror: Option<Mirror>,
    /// A list that may hide keys, until the source has said what the token may read.
    partial: Option<Listing>,
    /// What it has said last.
    permissions: Option<Permissions>,
    /// Of the writes here.
    refusal: Failure,
    /// From then on, the next request lists all keys. `None`: it does in any case.
    list_due: Option<Instant>,
    /// The index at the source up to which the keys here are equal.
    replicated: Index,
    /// The entry with the last changes. The next comparison follows after it was applied.
    proposed: Option<Index>,
    /// The request that has no response yet.
    pending: Option<Pending>,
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

/// A request to the source.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Pending {
    List,
    Rules,
    /// The source waits at least until this time for a change.
    Changes(Instant),
}

/// The next step of the replication of a prefix.
#[derive(Debug, Eq, PartialEq)]
enum Action {
    /// Send a request to the source. [`Stream::on_response`] follows.
    Request(OwnedRequest),
    /// Propose an entry. [`Stream::on_proposed`] follows.
    Propose(Entry),
}

impl KvReplication {
    pub(super) fn new(config: Option<&config::KvReplication>, now: Instant) -> Self {
        let Some(config) = config else { return Self::default() };
        let streams =
            config.prefixes.iter().map(|it| Stream::new(&config.source, it, now)).collect();
        Self { source: config.source.clone(), streams, former: FormerSources::default() }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.streams.iter().map(Stream::poll_timeout).min().unwrap_or(Instant::NEVER)
    }

    /// Takes the next steps for all prefixes.
    pub(super) fn advance(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        self.former.record(leader);
        self.streams.iter_mut().for_each(|it| it.source.record(leader));
        while let Some((stream, action)) =
            self.poll(now, leader.replica.applied(), leader.replica.view())
        {
            match action {
                Action::Request(request) => {
                    let mut request =
                        self.streams[stream].source.address(&request, leader.replica.view());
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
                    self.streams[stream]
                        .refusal
                        .update(now, room.as_ref().err().map(|it| &it.text));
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
        if let Some(stream) = self.streams.get_mut(stream) {
            stream.on_response(
                leader.cx.now(),
                response,
                leader.replica.view(),
                &mut leader.cx.rng,
            );
            let (readable, prefix) = (&mut leader.writes.copies.readable, stream.prefix.clone());
            match stream.mirror.as_ref().and_then(Mirror::permissions) {
                Some(permissions) => readable.insert(prefix, permissions.clone()),
                None => readable.remove(&prefix),
            };
        }
        self.advance(leader);
    }

    /// The prefixes that are not copied, or only in part.
    pub(super) fn findings(&self, cx: &Cx) -> impl Iterator<Item = Finding> {
        self.streams.iter().filter_map(|it| it.source.finding(cx).or_else(|| it.finding(cx)))
    }

    /// The progress, for operators.
    pub(super) fn status(&self, now: Instant) -> Status {
        let prefixes = self.streams.iter().map(|it| it.status(now)).collect();
        Status { source: self.source.clone(), prefixes }
    }
}

impl Stream {
    fn new(datacenter: &str, prefix: &str, now: Instant) -> Self {
        Self {
            prefix: Bytes::copy_from_slice(prefix.as_bytes()),
            source: Source::new(datacenter, Some(prefix)),
            mirror: None,
            partial: None,
            permissions: None,
            refusal: Failure::default(),
            list_due: None,
            replicated: Index(0),
            proposed: None,
            pending: None,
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
        let next = if self.pending.is_some() { Instant::NEVER } else { self.next };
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
        if self.pending.is_some() || now < self.next {
            return None;
        }
        if self.partial.is_some() {
            self.pending = Some(Pending::Rules);
            return Some(Action::Request(TokenRules::request("replication", None)));
        }
        let followed = self.mirror.as_ref().filter(|_| self.list_due.is_some_and(|it| now < it));
        self.pending = Some(followed.map_or(Pending::List, |_| Pending::Changes(now + WAIT)));
        Some(Action::Request(match followed {
            Some(mirror) => replication::changes_request(&self.prefix, mirror.cursor(), WAIT),
            None => replication::request(&self.prefix, Index(0), WAIT),
        }))
    }

    /// Returns the changes that make the keys here equal to those at the source, if any are necessary.
    fn compare(&mut self, now: Instant, local: &Snapshot) -> Option<Entry> {
        let mirror = self.mirror.as_mut()?;
        let commands = mirror.differences(&self.prefix, local);
        if commands.is_empty() {
            self.replicated = mirror.source().index;
            self.refusal.update(now, None);
            if mirror.forbidden_count() == 0 {
                self.behind_since.take_if(|_| self.failures == 0);
            } else {
                self.behind_since.get_or_insert(now);
                self.last_error = "the token may not read all keys".to_owned();
            }
            return None;
        }
        self.behind_since.get_or_insert(now);
        Some(commands.into_iter().map(Command::Kv).collect::<Vec<_>>().into())
    }

    fn on_response(
        &mut self,
        now: Instant,
        response: Result<&Response, String>,
        local: &Snapshot,
        rng: &mut Rng,
    ) {
        let partial = self.partial.take();
        let pause = match self.pending.take() {
            Some(_) if response.as_ref().is_ok_and(|it| self.source.has_changed(it)) => {
                return self.list_due = None;
            }
            Some(Pending::List) => response.and_then(|it| self.on_listing(now, it, local)),
            Some(Pending::Rules) => response.and_then(|it| self.on_rules(now, it, partial)),
            Some(Pending::Changes(until)) => {
                response.and_then(|it| self.on_changes(now < until, it))
            }
            None => return,
        };
        if self.partial.is_some() {
            return;
        }
        self.source.failure.update(now, pause.as_ref().err());
        match pause {
            Ok(pause) => {
                self.contact = Some(now);
                self.failures = 0;
                self.next = now + pause;
            }
            Err(error) => {
                self.list_due = None;
                self.failures += 1;
                self.errors += 1;
                self.last_error = error;
                self.behind_since.get_or_insert(now);
                self.next = now + rng.jitter(BACKOFF.pause(self.failures));
            }
        }
    }

    /// Returns the pause before the next request.
    fn on_listing(
        &mut self,
        now: Instant,
        response: &Response,
        local: &Snapshot,
    ) -> Result<Duration, String> {
        let listing = replication::listing(response)?;
        self.source.admit(local, || Effect::of_keys(&self.prefix, local, &listing))?;
        if replication::may_hide_keys(response) {
            self.partial = Some(listing);
        } else {
            self.adopt(now, listing, None);
        }
        Ok(PAUSE)
    }

    /// Returns the pause before the next request.
    fn on_rules(
        &mut self,
        now: Instant,
        response: &Response,
        partial: Option<Listing>,
    ) -> Result<Duration, String> {
        let before = self.permissions.replace(replication::permissions(response)?);
        if let Some(listing) = partial.filter(|_| before == self.permissions) {
            self.adopt(now, listing, before);
        }
        Ok(PAUSE)
    }

    fn adopt(&mut self, now: Instant, listing: Listing, permissions: Option<Permissions>) {
        // The source was restored from a backup, or has a new cluster. The list is complete in any case.
        self.resyncs += u64::from(listing.index < self.known());
        let count = u32::try_from(listing.entries.len()).unwrap_or(u32::MAX);
        self.list_due = Some(now + WAIT.max(LIST_INTERVAL_PER_KEY * count));
        self.mirror = Some(Mirror::new(listing, permissions));
    }

    /// Returns the pause before the next request. `is_early`: the wait has not ended.
    fn on_changes(&mut self, is_early: bool, response: &Response) -> Result<Duration, String> {
        let changes = replication::changes(response)?.filter(|it| !is_early || !it.rows.is_empty());
        let (Some(changes), Some(mirror)) = (changes, &mut self.mirror) else {
            self.list_due = None;
            return Ok(Duration::ZERO);
        };
        let pause = if changes.is_full { Duration::ZERO } else { PAUSE };
        if mirror.permissions().is_none() && replication::may_hide_keys(response) {
            self.list_due = None;
        }
        mirror.follow(changes);
        Ok(pause)
    }

    /// The index of the last known change under the prefix at the source.
    fn known(&self) -> Index {
        self.mirror.as_ref().map_or(Index(0), |it| it.source().index)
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

    /// That keys are not copied, although the source answers.
    fn finding(&self, cx: &Cx) -> Option<Finding> {
        if let Some(reason) = self.refusal.lasting(cx.now()) {
            return Some(self.source.failed(cx, reason, "Delete data here, or raise the quota."));
        }
        let mirror = self.mirror.as_ref()?;
        let permissions = mirror
            .permissions()
            .filter(|it| it.least(Resource::Key, &self.prefix) < Access::Read)?;
        let advice = "Give kv_replication.token key:read on the prefix. If it should not have that, delete these copies.";
        Some(match mirror.forbidden_count() {
            0 if permissions.most(Resource::Key, &self.prefix) < Access::Read => {
                self.source.failed(
                    cx,
                    "the token may read none of them",
                    "Give kv_replication.token key:read on the prefix.",
                )
            }
            0 => {
                let advice = "Unless that is intended, give kv_replication.token key:read on the whole prefix.";
                let finding = self.source.failed(
                    cx,
                    "the token may read only some, and only those are copied",
                    advice,
                );
                Finding {
                    severity: Severity::Notice,
                    kind: "kv_replication_partial".to_owned(),
                    ..finding
                }
            }
            count => self.source.failed(
                cx,
                &format!(
                    "the token may not read {count} of the copies here, which keep their values"
                ),
                advice,
            ),
        })
    }

    fn status(&self, now: Instant) -> PrefixStatus {
        PrefixStatus {
            prefix: String::from_utf8_lossy(&self.prefix).into_owned(),
            replicated: self.replicated,
            known: self.known(),
            lag: self.behind_since.map_or(Duration::ZERO, |it| now.since(it)),
            last_contact: self.contact.map(|it| now.since(it)),
            keys: self.mirror.as_ref().map_or(0, |it| it.source().entries.len()),
            written: self.written,
            removed: self.removed,
            resyncs: self.resyncs,
            errors: self.errors,
            last_error: self.last_error.clone(),
        }
    }
}

/// The number of keys that an entry writes, and of those that it removes.
fn count(Entry { commands, .. }: &Entry) -> (u64, u64) {
    let is_write = |it: &&Command| matches!(it, Command::Kv(kv::Command::Set { .. }));
    let written = commands.iter().filter(is_write).count() as u64;
    let is_deletion = |it: &&Command| matches!(it, Command::Kv(kv::Command::Delete { .. }));
    (written, commands.iter().filter(is_deletion).count() as u64)
}

/// How long the source may wait for a change before it responds without one.
const WAIT: Duration = Duration::from_secs(60);

/// The pause after a response. Changes that follow each other quickly then come together.
const PAUSE: Duration = Duration::from_millis(100);

/// The pause after changes that the log did not take.
const RETRY: Duration = Duration::from_millis(500);

/// The pauses after failed requests. Jitter makes them up to twice as long.
const BACKOFF: Backoff = Backoff { first: RETRY, max: Duration::from_secs(5) };

/// The time between two lists grows with their length, so that they take a tiny share of the leader's time.
const LIST_INTERVAL_PER_KEY: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests;
