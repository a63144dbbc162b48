//! Equal blocking queries at a client agent share calls to the servers.
//!
//! A query must not join a call that was sent before it, because the answer may lack a write from between the two.
//! But while such a call waits, nothing has changed. So later queries gather, and go together when that call
//! returns or after a short time.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::endpoint::Listing;
use tribune_api::http::Method;
use tribune_base::bug;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};

use crate::cx::Cx;
use crate::cx::pending::Pending;
use crate::view::render::RequestId;
use crate::wire::rpc::{Forward, Recipient, Request};

/// The blocking queries that a client agent forwards.
#[derive(Debug, Default)]
pub(crate) struct SharedQueries {
    /// By the first request, in whose name the call is made.
    batches: BTreeMap<RequestId, Batch>,
    /// Invariant: the batch of each request in `batches`.
    members: BTreeMap<RequestId, RequestId>,
    /// Invariant: the batches that are sent, by their key.
    sent: BTreeSet<(Key, RequestId)>,
    /// Invariant: the other batches, by their key and by their deadline.
    gathering: BTreeMap<Key, RequestId>,
    deadlines: BTreeSet<(Instant, RequestId)>,
}

/// The path, the parameters and the token.
type Key = (String, String, Option<Digest>);

/// Requests that share one call.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) members: BTreeSet<RequestId>,
    forward: Forward,
    wait: Duration,
    key: Key,
    since: Instant,
}

impl Batch {
    /// Sends the query in the name of `id`, for the rest of its time.
    pub(crate) fn send(&self, cx: &mut Cx, id: RequestId) {
        let waited = cx.now().since(self.since);
        let rest = self.wait.saturating_sub(waited).max(Duration::from_millis(1));
        let forward =
            if waited.is_zero() { self.forward.clone() } else { self.forward.waiting_for(rest) };
        cx.call_server(id, forward, rest);
    }
}

impl SharedQueries {
    /// Forwards a request, at once or with equal ones. Returns it if it cannot share a call.
    pub(crate) fn forward(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        forward: Forward,
        wait: Duration,
    ) -> Option<Forward> {
        let Some(key) = (!wait.is_zero() && cx.directory.knows_own_server())
            .then(|| key_of(&forward))
            .flatten()
        else {
            return Some(forward);
        };
        let (now, sent) = (cx.now(), self.sent_with(&key));
        cx.pending.wait(id, Pending::Forwarded, Instant::NEVER);
        let first = self.gathering.get(&key).copied().or_else(|| sent.filter(|_| bug!(V07)));
        self.members.insert(id, first.unwrap_or(id));
        if let Some(batch) = first.and_then(|it| self.batches.get_mut(&it)) {
            batch.members.insert(id);
            return None;
        }
        self.gathering.insert(key.clone(), id);
        self.deadlines.insert((deadline(now, wait), id));
        self.batches.insert(id, Batch { members: [id].into(), forward, wait, key, since: now });
        if sent.is_none() {
            self.send(cx, id);
        }
        None
    }

    /// A batch with this key that is sent.
    fn sent_with(&self, key: &Key) -> Option<RequestId> {
        let next = self.sent.range((key.clone(), RequestId(0))..).next();
        next.filter(|it| it.0 == *key).map(|it| it.1)
    }

    fn send(&mut self, cx: &mut Cx, first: RequestId) {
        let Some(batch) = self.batches.get(&first) else { return };
        self.gathering.remove(&batch.key);
        self.deadlines.remove(&(deadline(batch.since, batch.wait), first));
        self.sent.insert((batch.key.clone(), first));
        batch.send(cx, first);
        debug_assert_eq!(
            self.gathering.len(),
            self.deadlines.len(),
            "a batch has not one deadline"
        );
        debug_assert_eq!(
            self.sent.len() + self.gathering.len(),
            self.batches.len(),
            "a batch is not either sent or gathering"
        );
    }

    /// The call in the name of `first` has ended. Returns its batch, if it has one.
    pub(crate) fn on_result(&mut self, cx: &mut Cx, first: RequestId) -> Option<Batch> {
        let batch = self.batches.remove(&first)?;
        batch.members.iter().for_each(|it| _ = self.members.remove(it));
        self.sent.remove(&(batch.key.clone(), first));
        if self.deadlines.remove(&(deadline(batch.since, batch.wait), first)) {
            self.gathering.remove(&batch.key);
        } else if let Some(next) = self.gathering.get(&batch.key) {
            self.send(cx, *next);
        }
        Some(batch)
    }

    /// Forgets a client that has closed its connection. Its call ends with the last client.
    pub(crate) fn cancel(&mut self, cx: &mut Cx, id: RequestId) {
        let first = self.members.remove(&id).unwrap_or(id);
        if let Some(batch) = self.batches.get_mut(&first) {
            batch.members.remove(&id);
            if !batch.members.is_empty() {
                return;
            }
            self.on_result(cx, first);
        }
        cx.cancel_call(first);
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx) {
        while let Some((_, first)) = self.deadlines.first().copied().filter(|it| it.0 <= cx.now()) {
            self.send(cx, first);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.deadlines.first().map_or(Instant::NEVER, |it| it.0)
    }
}

/// `None`: the answer may depend on the client, or the request is no query.
fn key_of(Forward { request, recipient }: &Forward) -> Option<Key> {
    let (Request::Http(it), Recipient::AnyServer) = (request, recipient) else { return None };
    let is_query =
        it.method == Method::Get && it.route().cached.is_some_and(|it| it != Listing::Execution);
    is_query.then(|| (it.path.clone(), it.query.clone(), it.token.as_ref().map(Secret::digest)))
}

/// When a batch is sent although the earlier call still waits. That call may be at a server that has lost its leader.
fn deadline(since: Instant, wait: Duration) -> Instant {
    since + (wait / 16).min(Duration::from_secs(1))
}
