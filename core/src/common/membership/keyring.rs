//! The encryption keys of the gossip pools: lists and changes them on all members.
//!
//! ```text
//!   operator ──> query_keyring ──┬── LAN, WAN: query `keys` to all members ──────────> their shells
//!                                └── WAN: query `remote-keys` to one server of each other datacenter
//!                                           └─> its LAN: query `keys` to all members ─> their shells
//! ```
//!
//! Without TLS, keys travel in encrypted messages of a pool, also to other datacenters, and any member can
//! send them. With TLS, a member gets the operation from the sender of the query, with a call that only a
//! server can answer. So client agents cannot change or list keys, and evicted ones do not learn a new key.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::keyring::{KeyringCall, KeyringOperation, KeyringResult, PoolKeys, Pools};
use tribune_base::time::{Duration, Instant};
use tribune_base::{cbor, json};
use tribune_gossip::{Pool, Query, QueryId, QueryOptions, Status};
use tribune_state::Snapshot;

use super::Membership;
use crate::contract::config::Encryption;
use crate::cx::Cx;
use crate::view::TlsStatus;
use crate::view::render::RequestId;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Reply, RpcError};

/// The keyring queries in progress in one pool.
#[derive(Debug, Default)]
pub(super) struct KeyringQueries {
    /// Incoming queries that are being confirmed or executed, by operation id. Invariant: at most
    /// [`QUERIES_MAX`].
    executing: BTreeMap<u64, Query>,
    last_id: u64,
    /// The queries that this agent has sent and that still accept answers.
    pending: BTreeMap<QueryId, PendingKeyringQuery>,
    tls: TlsStatus,
}

#[derive(Debug)]
struct PendingKeyringQuery {
    request: RequestId,
    operation: KeyringOperation,
    /// The answers so far.
    keys: PoolKeys,
    /// Whether one server answers for its whole datacenter.
    remote: bool,
    /// The members that were alive when the query was sent, and have not answered.
    awaited: BTreeSet<Arc<str>>,
}

/// A keyring query from another member, by its scope.
#[derive(Debug)]
pub(super) enum IncomingQuery {
    /// An operation on this agent's keyring, with the id under which the shell executes it.
    Agent(u64, KeyringOperation),
    /// An operation on the keys of all agents in this datacenter.
    Datacenter(Query, KeyringOperation),
    /// The sender has to return the operation. It gets this id.
    Unconfirmed(u64, Query),
}

/// The result of a request in one pool.
pub(crate) type Outcome = (RequestId, PoolKeys);

impl KeyringQueries {
    pub(super) const fn set_tls(&mut self, tls: TlsStatus) {
        self.tls = tls;
    }

    /// The payload of a query. It is empty if all members have to call this server over TLS.
    fn payload(&self, call: &KeyringCall) -> Bytes {
        if self.tls.verify_incoming { Bytes::new() } else { cbor::encode(&call.operation) }
    }

    /// The operation of a query that this agent has sent, while it waits for answers.
    pub(super) fn operation(&self, query: u64) -> Option<KeyringOperation> {
        self.pending.iter().find(|(it, _)| it.id == query).map(|(_, it)| it.operation.clone())
    }

    /// Sends a request to all members, and waits for the `awaited` ones. Returns the result if the request cannot be sent.
    pub(super) fn start(
        &mut self,
        now: Instant,
        pool: &mut Pool,
        mut keys: PoolKeys,
        (request, call): (RequestId, &KeyringCall),
        encryption: Encryption,
        awaited: BTreeSet<Arc<str>>,
    ) -> Option<Outcome> {
        let own = pool.local().name.clone();
        if let Some(reason) = refusal(&call.operation, encryption) {
            return Some((request, keys.unsent(&own, reason)));
        }
        keys.members = awaited.len();
        let options = QueryOptions { relays: call.relays, timeout: Duration::ZERO, to: Vec::new() };
        match pool.query(now, KEYS, self.payload(call), options) {
            Ok(query) => {
                let operation = call.operation.clone();
                self.pending.insert(
                    query,
                    PendingKeyringQuery { request, operation, keys, remote: false, awaited },
                );
                None
            }
            Err(error) => Some((request, keys.unsent(&own, error.to_string()))),
        }
    }

    /// Sends a request to a server of another datacenter, which executes it on all members there. Returns
    /// the result if the request cannot be sent.
    pub(super) fn start_remote(
        &mut self,
        now: Instant,
        pool: &mut Pool,
        (server, mut keys): (Arc<str>, PoolKeys),
        (request, call): (RequestId, &KeyringCall),
        encryption: Encryption,
    ) -> Option<Outcome> {
        if let Some(reason) = refusal(&call.operation, encryption) {
            return Some((request, keys.unsent(&pool.local().name, reason)));
        }
        let (to, timeout) = (vec![Arc::clone(&server)], REMOTE_MAX);
        let options = QueryOptions { relays: call.relays, timeout, to };
        match pool.query(now, REMOTE_KEYS, self.payload(call), options) {
            Ok(query) => {
                // Without an answer, the server counts as one member that has not responded.
                keys.members = 1;
                let operation = call.operation.clone();
                self.pending.insert(
                    query,
                    PendingKeyringQuery {
                        request,
                        operation,
                        keys,
                        remote: true,
                        awaited: BTreeSet::from([server]),
                    },
                );
                None
            }
            Err(error) => Some((request, keys.unsent(&server, error.to_string()))),
        }
    }

    /// Processes a query of another member. `None`: it is no valid keyring query, or too many are in progress.
    pub(super) fn on_query(
        &mut self,
        now: Instant,
        (kind, own): (PoolKind, SocketAddr),
        query: Query,
    ) -> Option<IncomingQuery> {
        let is_known = *query.name == *KEYS || *query.name == *REMOTE_KEYS && kind == PoolKind::Wan;
        self.executing.retain(|_, it| now < it.deadline);
        if !is_known || QUERIES_MAX <= self.executing.len() {
            return None;
        }
        self.last_id += 1;
        self.executing.insert(self.last_id, query.clone());
        let operation = if query.addr == own {
            self.operation(query.id.id)
        } else if self.tls.verify_outgoing || query.payload.is_empty() {
            return Some(IncomingQuery::Unconfirmed(self.last_id, query));
        } else {
            cbor::decode(&query.payload).ok()
        };
        self.confirmed(self.last_id, operation)
    }

    /// Continues a query whose operation is known now. Drops it if there is none.
    pub(super) fn confirmed(
        &mut self,
        id: u64,
        operation: Option<KeyringOperation>,
    ) -> Option<IncomingQuery> {
        let (query, operation) = self.executing.remove(&id).zip(operation)?;
        if *query.name == *REMOTE_KEYS {
            return Some(IncomingQuery::Datacenter(query, operation));
        }
        self.executing.insert(id, query);
        Some(IncomingQuery::Agent(id, operation))
    }

    /// Answers the query of another datacenter with the result of this one.
    pub(super) fn answer_remote(
        now: Instant,
        pool: &mut Pool,
        query: &Query,
        keys: &PoolKeys,
        encryption: Encryption,
    ) {
        let failure = |reason: &str| {
            PoolKeys { members: keys.members, ..PoolKeys::default() }.unsent("keys", reason)
        };
        let answer = if encryption != Encryption::On && !keys.installed.is_empty() {
            failure(NOT_ENCRYPTED)
        } else {
            let failures = keys.failures.iter().take(FAILURES_MAX);
            let failures = failures.map(|(name, reason)| (name.clone(), reason.clone())).collect();
            PoolKeys { failures, ..keys.clone() }
        };
        if pool.answer(now, query, cbor::encode(&answer)).is_err() {
            // The answer is too long, so report that. If the query has ended, this attempt fails too.
            _ = pool.answer(now, query, cbor::encode(&failure(TOO_LONG)));
        }
    }

    /// Answers a query that the shell has executed.
    pub(super) fn executed(
        &mut self,
        now: Instant,
        pool: &mut Pool,
        id: u64,
        outcome: KeyringResult,
        encryption: Encryption,
    ) {
        let Some(query) = self.executing.remove(&id) else { return };
        let outcome = match outcome {
            Ok(keys) if encryption != Encryption::On && !keys.is_empty() => {
                Err(NOT_ENCRYPTED.to_owned())
            }
            Ok(_) | Err(_) => outcome,
        };
        if pool.answer(now, &query, cbor::encode(&outcome)).is_err() {
            // The answer is too long, so report that. If the query has ended, this attempt fails too.
            let failure: KeyringResult = Err(TOO_LONG.to_owned());
            _ = pool.answer(now, &query, cbor::encode(&failure));
        }
    }

    /// Processes the answer of a member. Returns the result after the last one.
    pub(super) fn on_answer(
        &mut self,
        query: QueryId,
        from: &str,
        payload: &Bytes,
    ) -> Option<Outcome> {
        let pending = self.pending.get_mut(&query)?;
        if pending.remote {
            let answer: PoolKeys = cbor::decode(payload).ok()?;
            let datacenter = std::mem::take(&mut pending.keys.datacenter);
            pending.keys = PoolKeys { datacenter, ..answer };
            pending.awaited.clear();
        } else {
            pending.keys.add_response(from, cbor::decode(payload).ok()?);
            // The answer of a member that has just joined or returned does not replace a missing one.
            pending.keys.members += usize::from(!pending.awaited.remove(from));
            if pending.keys.answered < pending.keys.members {
                return None;
            }
        }
        self.end(query)
    }

    /// Ends a query. Returns the answers so far, and the names of some members that have not answered.
    pub(super) fn end(&mut self, query: QueryId) -> Option<Outcome> {
        let PendingKeyringQuery { request, mut keys, awaited, .. } = self.pending.remove(&query)?;
        let silent = awaited.iter().take(SILENT_MAX);
        keys.failures.extend(silent.map(|it| (it.to_string(), "did not answer".to_owned())));
        Some((request, keys))
    }
}

/// Why a pool cannot execute a request, if that is known before it is sent.
fn refusal(operation: &KeyringOperation, encryption: Encryption) -> Option<&'static str> {
    operation.key()?;
    match encryption {
        Encryption::On => None,
        Encryption::Incoming => Some(NOT_ENCRYPTED),
        Encryption::Off => Some("No keyring to modify (encryption not enabled)"),
    }
}

/// The keyring requests in progress. Each may need queries in several pools.
#[derive(Debug, Default)]
pub(super) struct KeyringRequests {
    requests: BTreeMap<RequestId, KeyringRequest>,
    last_id: u64,
}

#[derive(Debug)]
enum KeyringRequest {
    /// A client's request, the number of its pools, and their results so far.
    Client { call: KeyringCall, pools: usize, done: Vec<PoolKeys> },
    /// A request of another datacenter for the pool of this one.
    Remote(Query),
}

/// A request with the results of all its pools.
enum Finished {
    Client(RequestId, Response),
    Remote(Query, PoolKeys),
}

impl KeyringRequests {
    /// Returns an id for a request of another datacenter. These ids count down, and those of clients count up.
    fn next_id(&mut self) -> RequestId {
        self.last_id += 1;
        RequestId(u64::MAX - self.last_id)
    }

    /// Stores the result of one pool. Returns the response after the last one.
    fn on_outcome(&mut self, (id, keys): Outcome, own: &str) -> Option<Finished> {
        if let KeyringRequest::Client { pools, done, .. } = self.requests.get_mut(&id)? {
            done.push(keys.clone());
            if done.len() < *pools {
                return None;
            }
        }
        Some(match self.requests.remove(&id)? {
            KeyringRequest::Client { call, mut done, .. } => {
                done.sort_by_key(|it| (!it.wan, it.datacenter != own, it.datacenter.clone()));
                Finished::Client(id, call.answer(&done))
            }
            KeyringRequest::Remote(query) => Finished::Remote(query, keys),
        })
    }

    /// Forgets a client that has closed its connection. The members may still execute its request.
    pub(super) fn cancel(&mut self, id: RequestId) {
        self.requests.remove(&id);
    }

    /// The number of requests without a response.
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }
}

impl Membership {
    /// Executes a request about the keys of all members, in this datacenter and all others.
    pub(crate) fn query_keyring(
        &mut self,
        cx: &mut Cx,
        state: &Snapshot,
        id: RequestId,
        call: KeyringCall,
    ) {
        let own = cx.config().datacenter.clone();
        let others =
            if call.pools == Pools::All { self.other_datacenters(&own) } else { Vec::new() };
        let wan = self.wan.as_mut().filter(|_| call.pools != Pools::Lan);
        let lan = (call.pools != Pools::Wan).then_some(&mut self.lan);
        let mut pools: Vec<_> = wan.into_iter().chain(lan).collect();
        if pools.is_empty() {
            return cx.reply(id, call.answer(&[]));
        }
        let keys_of = |datacenter: &str| PoolKeys {
            datacenter: datacenter.to_owned(),
            ..PoolKeys::default()
        };
        if let Some(reason) = invalid_key(&call.operation) {
            let pools = pools.iter().map(|it| it.no_keys(&own));
            let pools: Vec<_> = pools.chain(others.iter().map(|it| keys_of(&it.0))).collect();
            return cx.reply(id, call.refuse(&pools, &reason));
        }
        for pool in &mut pools {
            pool.query_keyring(cx.now(), state, id, &call, &own);
        }
        let pools = pools.len() + others.len();
        let request = KeyringRequest::Client { call: call.clone(), pools, done: Vec::new() };
        self.keyring_requests.requests.insert(id, request);
        for (datacenter, servers) in others {
            let keys = keys_of(&datacenter);
            let nth = cx.rng.below(servers.len().max(1) as u64) as usize;
            match (servers.into_iter().nth(nth), &mut self.wan) {
                (Some(server), Some(wan)) => {
                    wan.query_remote_keyring(cx.now(), id, &call, (server, keys));
                }
                _ => {
                    let reason = Error::DatacenterUnreachable.to_string();
                    self.on_keyring_outcome(cx, (id, keys.unsent(&datacenter, reason)));
                }
            }
        }
    }

    /// Executes the request of another datacenter on all members of this one.
    pub(crate) fn on_remote_keyring(
        &mut self,
        cx: &Cx,
        state: &Snapshot,
        query: Query,
        operation: KeyringOperation,
    ) {
        if QUERIES_MAX <= self.keyring_requests.len() {
            return;
        }
        let id = self.keyring_requests.next_id();
        let call = KeyringCall { operation, relays: 0, pools: Pools::Lan, pretty: false };
        self.lan.query_keyring(cx.now(), state, id, &call, &cx.config().datacenter);
        self.keyring_requests.requests.insert(id, KeyringRequest::Remote(query));
    }

    /// Returns the operation of a query of this server to a member.
    pub(crate) fn keyring_operation(&self, pool: PoolKind, query: u64) -> Result<Reply, RpcError> {
        let operation = self.pool(pool).ok().and_then(|it| it.keyring_operation(query));
        operation.map(Reply::Keyring).ok_or(RpcError::Denied)
    }

    /// The call to the sender of a query has ended.
    pub(crate) fn on_keyring_confirmed(
        &mut self,
        cx: &mut Cx,
        pool: PoolKind,
        id: u64,
        result: Result<Reply, RpcError>,
    ) {
        let operation = if let Ok(Reply::Keyring(it)) = result { Some(it) } else { None };
        if let Some(pool) = self.pool_mut(pool) {
            pool.on_keyring_confirmed(cx, id, operation);
        }
    }

    /// One of the pools has finished a request.
    pub(crate) fn on_keyring_outcome(&mut self, cx: &mut Cx, outcome: Outcome) {
        match self.keyring_requests.on_outcome(outcome, &cx.config().datacenter) {
            Some(Finished::Client(id, response)) => cx.reply(id, response),
            Some(Finished::Remote(query, keys)) => {
                if let Some(wan) = &mut self.wan {
                    wan.answer_remote_keyring(cx.now(), &query, &keys);
                }
            }
            None => {}
        }
    }

    /// The other datacenters, and the names of their servers that are alive.
    fn other_datacenters(&self, own: &str) -> Vec<(String, Vec<Arc<str>>)> {
        let mut all = BTreeMap::<String, Vec<Arc<str>>>::new();
        for member in self.wan.iter().flat_map(|it| it.members()) {
            let Some(datacenter) = member.tags.get("dc") else { continue };
            if **datacenter == *own || member.status == Status::Left {
                continue;
            }
            let servers = all.entry(datacenter.to_string()).or_default();
            servers.extend((member.status == Status::Alive).then(|| member.name.clone()));
        }
        all.into_iter().collect()
    }
}

/// Why the text of a key is invalid.
fn invalid_key(operation: &KeyringOperation) -> Option<String> {
    json::base64_decode(operation.key()?).err().map(|it| it.to_string())
}

/// The name of a query for the keys of each member.
const KEYS: &str = "keys";
/// The name of a query for the keys of a whole datacenter.
const REMOTE_KEYS: &str = "remote-keys";

/// How long a datacenter may take. This is more than the timeout of a query in a large pool.
const REMOTE_MAX: Duration = Duration::from_secs(20);

/// How many failures the answer to another datacenter describes.
const FAILURES_MAX: usize = 4;

/// How many of the members that have not answered an error names, for each pool.
const SILENT_MAX: usize = 20;

/// How many queries of other members this agent executes at the same time.
const QUERIES_MAX: usize = 64;

const TOO_LONG: &str = "there are too many keys for an answer";

const NOT_ENCRYPTED: &str =
    "encrypt_verify_outgoing is off: keys are not sent over unencrypted gossip";

#[test]
fn with_tls_a_member_executes_only_the_operation_that_a_server_confirms() {
    let (own, other) = (([10, 0, 0, 1], 8_301).into(), ([10, 0, 0, 2], 8_301).into());
    let mut queries = KeyringQueries::default();
    queries.set_tls(TlsStatus { verify_outgoing: true, ..TlsStatus::default() });
    let mut forge = |addr| {
        let payload = cbor::encode(&KeyringOperation::Install("forged".to_owned()));
        let (id, from, name) = (QueryId::default(), "n1".into(), KEYS.into());
        let query = Query { id, from, addr, name, payload, deadline: Instant::NEVER, relays: 0 };
        queries.on_query(Instant::START, (PoolKind::Lan, own), query)
    };
    assert!(matches!(forge(other), Some(IncomingQuery::Unconfirmed(1, _))));
    assert!(matches!(forge(other), Some(IncomingQuery::Unconfirmed(2, _))));
    assert!(forge(own).is_none());
    assert!(queries.confirmed(1, None).is_none());
    let confirmed = queries.confirmed(2, Some(KeyringOperation::List));
    assert!(matches!(confirmed, Some(IncomingQuery::Agent(2, KeyringOperation::List))));
}
