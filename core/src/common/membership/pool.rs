//! One gossip pool, as an agent uses it.
//!
//! Packets of the pool leave as [`Output::Packet`]. A message that is too long for a packet is a
//! [`Call::Exchange`](crate::wire::rpc::Call::Exchange).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::agent::{Counter, Member as ShownMember, MemberStatus, PoolStats};
use tribune_api::coordinate::NodeCoordinate;
use tribune_api::diagnosis::{self, Finding};
use tribune_api::error::Error;
use tribune_api::keyring::{KeyringCall, KeyringOperation, KeyringResult, PoolKeys};
use tribune_base::coordinate::Coordinate;
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{
    EventError, ExchangeId, Identity, JoinError, Member, MemberEvent, Output as PoolOutput, Pool,
    Query, Sighting, Status, message,
};
use tribune_state::Snapshot;

use super::keyring::{IncomingQuery, KeyringQueries, Outcome};
use crate::contract::config::Encryption;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::contract::security::{KEY_VERSION_TAG, Security};
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::outage::are_most_silent_in_gossip;
use crate::view::render::RequestId;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Call, Reply};
use crate::wire::server_tags::ServerTags;

/// This agent's membership in one pool.
#[derive(Debug)]
pub(crate) struct Gossip {
    kind: PoolKind,
    pool: Pool,
    /// The address at which other members reach this one.
    addr: SocketAddr,
    /// When a message of another member has last arrived.
    heard_at: Instant,
    /// The count of refutations at the last [`PoolEvent::Refuted`].
    refuted: u64,
    joins: Vec<Join>,
    queries: KeyringQueries,
    encryption: Encryption,
    events: VecDeque<PoolEvent>,
    /// The member tags about keys and certificates, which all other changes of the tags keep.
    security_tags: BTreeMap<String, String>,
    /// The same for the tags that follow from the state of a server.
    state_tags: BTreeMap<String, String>,
    /// The datacenters whose servers count for nothing, although they may still gossip. Empty in the LAN pool.
    retired: BTreeSet<String>,
}

/// An event in a pool that other components of the agent handle.
#[derive(Debug)]
pub(crate) enum PoolEvent {
    /// The state or the tags of a member have changed.
    Member(MemberEvent),
    /// The pool has refused the agent at this address, which claims the name of a member.
    Namesake(Arc<str>, SocketAddr),
    /// A member has sent a user event.
    User(message::Event),
    /// All addresses of a client's request to join have been tried.
    Joined(RequestId, JoinOutcome),
    /// The members have answered a request about the keyring.
    Keyring(Outcome),
    /// A server of another datacenter has a request about the keyring of this one.
    RemoteKeyring(Query, KeyringOperation),
    /// A message for a member that is too long for a packet.
    Exchange { id: ExchangeId, to: SocketAddr, call: Call, timeout: Duration },
    /// Other members have suspected this agent, or have listed it as failed or left.
    Refuted,
    /// This agent has left the pool, and the other members know it.
    Left,
}

/// A client's request to join some members.
#[derive(Debug)]
struct Join {
    id: RequestId,
    /// The addresses without a result.
    waiting: Vec<SocketAddr>,
    joined: Vec<SocketAddr>,
    silent: Vec<SocketAddr>,
    errors: Vec<String>,
}

/// The end of such a request.
#[derive(Debug)]
pub(crate) struct JoinOutcome {
    pub(crate) result: Result<(), Error>,
    /// The addresses that were joined.
    pub(crate) joined: Vec<SocketAddr>,
    /// Those that gave no answer, not even a refusal.
    pub(crate) silent: Vec<SocketAddr>,
}

impl Gossip {
    /// Creates the LAN pool, with this agent as its only member.
    pub(super) fn lan(cx: &Cx, seed: u64) -> Self {
        let config = cx.config();
        let addr = config.lan_address();
        let settings = (config.gossip.clone(), config.encryption);
        Self::new(PoolKind::Lan, settings, (&config.name, cx), addr, seed)
    }

    /// Creates the WAN pool, if this agent belongs to it.
    pub(super) fn wan(cx: &Cx, seed: u64) -> Option<Self> {
        let config = cx.config();
        let wan = config.wan.as_ref()?;
        let addr = SocketAddr::new(wan.address, wan.port);
        let name = config.wan_name(&config.name);
        let settings = (wan.gossip.clone(), wan.encryption);
        Some(Self::new(PoolKind::Wan, settings, (&name, cx), addr, seed))
    }

    fn new(
        kind: PoolKind,
        (settings, encryption): (tribune_gossip::Config, Encryption),
        (name, cx): (&str, &Cx),
        addr: SocketAddr,
        seed: u64,
    ) -> Self {
        let (config, now) = (cx.config(), cx.now());
        let settings = tribune_gossip::Config { started: config.started, ..settings };
        let own = Identity::new(name, config.id, addr, shared(&cx.tags()));
        Self {
            kind,
            pool: Pool::new(settings, own, seed, now),
            addr,
            heard_at: now,
            refuted: 0,
            joins: Vec::new(),
            queries: KeyringQueries::default(),
            encryption,
            events: VecDeque::new(),
            security_tags: BTreeMap::new(),
            state_tags: BTreeMap::new(),
            retired: BTreeSet::new(),
        }
    }

    pub(super) fn on_packet(&mut self, now: Instant, from: SocketAddr, packet: Bytes) {
        self.heard_at = now;
        self.pool.handle_packet(now, from, packet);
    }

    /// Processes a message of a member that was too long for a packet. Returns the answer.
    ///
    /// A server of the Raft configuration gets its name also from a namesake that runs: an election may need its vote.
    pub(super) fn on_exchange(
        &mut self,
        cx: &Cx,
        from: SocketAddr,
        payload: Bytes,
    ) -> Option<Reply> {
        let is_in_raft = |id: NodeId| cx.directory.member_address(id.into()).is_some();
        let payload = self.pool.handle_exchange(cx.now(), from, payload, is_in_raft)?;
        self.heard_at = cx.now();
        Some(Reply::Exchange { pool: self.kind, payload })
    }

    /// Processes the answer to such a message. `None`: the call has failed.
    pub(super) fn exchanged(&mut self, now: Instant, id: ExchangeId, reply: Option<Reply>) {
        let answer = match reply {
            Some(Reply::Exchange { payload, .. }) => Some(payload),
            Some(_) | None => None,
        };
        if answer.is_some() {
            self.heard_at = now;
        }
        self.pool.exchanged(now, id, answer);
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        self.pool.handle_timeout(now);
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.pool.poll_timeout().unwrap_or(Instant::NEVER)
    }

    /// Joins the members at some addresses for a client. [`PoolEvent::Joined`] follows.
    pub(super) fn join(&mut self, now: Instant, id: RequestId, addrs: Vec<SocketAddr>) {
        if addrs.is_empty() {
            let result = Err(Error::bad("no address to join"));
            let outcome = JoinOutcome { result, joined: Vec::new(), silent: Vec::new() };
            return self.events.push_back(PoolEvent::Joined(id, outcome));
        }
        // All agents may have the same list of addresses, so joining the agent's own address succeeds.
        let (own, waiting): (Vec<_>, Vec<_>) = addrs.into_iter().partition(|it| *it == self.addr);
        self.pool.join(now, waiting.iter().copied());
        self.joins.push(Join { id, waiting, joined: own, silent: Vec::new(), errors: Vec::new() });
        self.finish_joins();
    }

    /// Joins the members at some addresses.
    pub(super) fn join_members(&mut self, now: Instant, addrs: Vec<SocketAddr>) {
        if !addrs.is_empty() {
            self.pool.join(now, addrs);
        }
    }

    /// Whether the member with this name is suspected, or no message at all has arrived during several probes. That
    /// takes less time than to probe each member, or to declare one dead.
    pub(crate) fn doubts(&self, now: Instant, name: &str) -> bool {
        self.heard_at + self.pool.config().probe_interval * 3 < now || self.pool.is_suspect(name)
    }

    /// Whether the other members may not understand this one.
    pub(crate) const fn misses_responses(&self) -> bool {
        self.pool.misses_responses()
    }

    /// Whether the member with this name is suspected.
    pub(crate) fn is_suspect(&self, name: &str) -> bool {
        self.pool.is_suspect(name)
    }

    /// Whether the member with this name has not itself answered the last probe.
    pub(crate) fn is_silent(&self, name: &str) -> bool {
        self.pool.is_silent(name)
    }

    /// Whether the member with this name has itself answered this agent since its start.
    pub(crate) fn has_answered(&self, name: &str) -> bool {
        self.pool.has_answered(name)
    }

    /// Whether this server gets no answer from the client agent with this name, which others have as alive.
    pub(crate) fn is_unreachable(&self, name: &str) -> bool {
        self.pool.is_unreachable(name)
    }

    /// That the network separates client agents, as far as this agent knows.
    pub(crate) fn blocked_finding(&self) -> Option<Finding> {
        let own = self.pool.is_blocked().then(|| self.local());
        let blocked = own.into_iter().chain(self.pool.blocked_clients());
        let mut names: Vec<_> = blocked.map(|it| &it.name).collect();
        names.sort_unstable();
        (!names.is_empty()).then(|| diagnosis::gossip_blocked(&names))
    }

    pub(crate) fn has_keys(&self) -> bool {
        self.encryption != Encryption::Off
    }

    /// Whether news of the member with this id waits for the rule of identity.
    pub(crate) fn is_disputed(&self, id: NodeId) -> bool {
        self.pool.is_disputed(id)
    }

    pub(super) fn set_servers(&mut self, servers: BTreeMap<NodeId, SocketAddr>) {
        self.pool.set_servers(servers);
    }

    pub(super) fn set_retired(&mut self, datacenters: BTreeSet<String>) {
        self.retired = datacenters;
    }

    /// Whether the member with this name is a server of a retired datacenter.
    fn is_retired(&self, name: &str) -> bool {
        !self.retired.is_empty()
            && name.rsplit_once('.').is_some_and(|it| self.retired.contains(it.1))
    }

    pub(super) fn set_join_addresses(&mut self, addrs: &[SocketAddr]) {
        self.pool.set_join_addresses(addrs);
    }

    pub(super) fn poll_sighting(&mut self) -> Option<Sighting> {
        self.pool.poll_sighting()
    }

    /// Whether no other member is alive.
    pub(crate) const fn is_alone(&self) -> bool {
        self.pool.live() <= 1
    }

    /// Changes the tags of this agent.
    pub(super) fn set_tags(&mut self, now: Instant, tags: &BTreeMap<String, String>) {
        let mut tags = shared(tags);
        tags.extend(shared(&self.security_tags));
        tags.extend(shared(&self.state_tags));
        self.pool.set_tags(now, tags);
    }

    /// The keys or the certificates of this agent have changed.
    pub(super) fn set_security(&mut self, now: Instant, security: &Security) {
        self.queries.set_tls(security.tls);
        let before = std::mem::replace(&mut self.security_tags, security.tags());
        self.replace_tags(now, &before);
    }

    /// Changes the tags that follow from the state of this server.
    pub(super) fn set_state_tags(&mut self, now: Instant, tags: BTreeMap<String, String>) {
        let before = std::mem::replace(&mut self.state_tags, tags);
        if before != self.state_tags {
            self.replace_tags(now, &before);
        }
    }

    /// Announces the current tags in place of those from `before`.
    fn replace_tags(&mut self, now: Instant, before: &BTreeMap<String, String>) {
        let tags = self.pool.local().tags.iter().map(|it| (it.0.to_string(), it.1.to_string()));
        let others = tags.filter(|(name, _)| !before.contains_key(name)).collect();
        self.set_tags(now, &others);
    }

    /// The address of each server that is alive, and the version of its cluster keys. The list is empty if most of
    /// them are silent.
    pub(crate) fn answering_servers(&self) -> Vec<(SocketAddr, u64)> {
        let version = |it: &Member| it.tags.get(KEY_VERSION_TAG)?.parse().ok();
        let alive = self.members().filter(|it| it.status == Status::Alive);
        let servers: Vec<_> = alive.filter(|it| ServerTags::is_server(it)).collect();
        let silent = servers.iter().filter(|it| self.pool.is_silent(&it.name)).count();
        if are_most_silent_in_gossip(servers.len(), silent) {
            return Vec::new();
        }
        servers.iter().map(|it| (it.addr, version(it).unwrap_or(0))).collect()
    }

    /// Leaves the pool. [`PoolEvent::Left`] follows.
    pub(super) fn leave(&mut self, now: Instant) {
        self.pool.leave(now);
    }

    pub(super) fn add_failed(&mut self, identity: Identity) {
        self.pool.add_failed(identity);
    }

    /// Declares that a failed member has left. Returns `false` if there is no such member.
    pub(super) fn force_leave(&mut self, now: Instant, name: &str, prune: bool) -> bool {
        self.pool.force_leave(now, name, prune)
    }

    /// The network coordinate of this agent.
    pub(crate) const fn coordinate(&self) -> Coordinate {
        *self.pool.coordinate()
    }

    /// The network coordinate of a member, if it has announced one.
    pub(super) fn coordinate_of(&self, name: &str) -> Option<Coordinate> {
        self.pool.coordinate_of(name)
    }

    /// The estimated round-trip time to a member.
    pub(super) fn distance(&self, name: &str) -> Option<Duration> {
        Some(self.pool.coordinate().distance(&self.pool.coordinate_of(name)?))
    }

    /// The network coordinates of all members.
    pub(super) fn coordinates(&self) -> BTreeMap<Arc<str>, NodeCoordinate> {
        let row = |it: &Member| {
            let coordinate = self.pool.coordinate_of(&it.name)?;
            let server = ServerTags::is_server(it);
            let (failed, build) = (it.status == Status::Failed, it.tags.get("build").cloned());
            Some((Arc::clone(&it.name), NodeCoordinate { coordinate, server, failed, build }))
        };
        self.members().filter_map(row).collect()
    }

    /// Sends a user event to all members.
    ///
    /// # Errors
    ///
    /// The event is longer than the returned maximum.
    pub(super) fn fire(&mut self, now: Instant, name: &str, payload: Bytes) -> Result<(), usize> {
        match self.pool.fire(now, name, payload, false) {
            Ok(_) => Ok(()),
            Err(EventError::TooLarge { max, .. }) => Err(max),
            Err(EventError::Ended) => unreachable!("only queries end"),
        }
    }

    /// Sends a request about the keyring to all members. [`PoolEvent::Keyring`] follows.
    pub(super) fn query_keyring(
        &mut self,
        now: Instant,
        state: &Snapshot,
        id: RequestId,
        call: &KeyringCall,
        datacenter: &str,
    ) {
        let (keys, request) = (self.no_keys(datacenter), (id, call));
        // An evicted member cannot get the operation.
        let is_evicted = |id| state.all().holder(id).is_some_and(|it| it.is_evicted);
        let alive = self.members().filter(|it| it.status == Status::Alive && !is_evicted(it.id));
        let awaited = alive.map(|it| Arc::clone(&it.name)).collect();
        let refused =
            self.queries.start(now, &mut self.pool, keys, request, self.encryption, awaited);
        self.events.extend(refused.map(PoolEvent::Keyring));
    }

    /// Sends a request about the keyring of another datacenter to one of its servers.
    /// [`PoolEvent::Keyring`] follows.
    pub(super) fn query_remote_keyring(
        &mut self,
        now: Instant,
        id: RequestId,
        call: &KeyringCall,
        to: (Arc<str>, PoolKeys),
    ) {
        let request = (id, call);
        let refused = self.queries.start_remote(now, &mut self.pool, to, request, self.encryption);
        self.events.extend(refused.map(PoolEvent::Keyring));
    }

    /// Answers the request of another datacenter.
    pub(super) fn answer_remote_keyring(&mut self, now: Instant, query: &Query, keys: &PoolKeys) {
        KeyringQueries::answer_remote(now, &mut self.pool, query, keys, self.encryption);
    }

    /// The result for this pool before any member has answered.
    pub(super) fn no_keys(&self, datacenter: &str) -> PoolKeys {
        let wan = self.kind == PoolKind::Wan;
        PoolKeys { wan, datacenter: datacenter.to_owned(), ..PoolKeys::default() }
    }

    /// The shell has executed [`Output::Keyring`], or has failed.
    pub(super) fn on_keyring_executed(&mut self, now: Instant, id: u64, outcome: KeyringResult) {
        self.queries.executed(now, &mut self.pool, id, outcome, self.encryption);
    }

    /// Executes the outputs of the pool, up to the next event for other components.
    pub(super) fn poll(&mut self, cx: &mut Cx) -> Option<PoolEvent> {
        if self.refuted < self.pool.counters().refuted {
            self.refuted = self.pool.counters().refuted;
            return Some(PoolEvent::Refuted);
        }
        loop {
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
            match self.pool.poll_output()? {
                PoolOutput::Packet { to, bytes } => {
                    cx.push(Output::Packet { pool: self.kind, to, bytes });
                }
                PoolOutput::Exchange { id, to, request: payload, timeout } => {
                    let call = Call::Exchange { pool: self.kind, from: self.addr, payload };
                    return Some(PoolEvent::Exchange { id, to, call, timeout });
                }
                PoolOutput::Joined { addr, result } => self.on_joined(addr, &result),
                PoolOutput::Member(event) => return Some(PoolEvent::Member(event)),
                PoolOutput::Event(event) => return Some(PoolEvent::User(event)),
                PoolOutput::Conflict { name, other, reason } => {
                    let text = reason.to_string();
                    cx.event(Event::Refused { name: name.to_string(), other, reason: text });
                    if matches!(reason, tribune_gossip::Refusal::Name { .. }) {
                        return Some(PoolEvent::Namesake(name, other));
                    }
                }
                PoolOutput::Left => return Some(PoolEvent::Left),
                PoolOutput::Query(query) if self.is_retired(&query.from) => {}
                PoolOutput::Answer { from, .. } if self.is_retired(&from) => {}
                PoolOutput::Query(query) => {
                    let query = self.queries.on_query(cx.now(), (self.kind, self.addr), query);
                    self.on_keyring_query(cx, query);
                }
                PoolOutput::Answer { query, from, payload } => {
                    let outcome = self.queries.on_answer(query, &from, &payload);
                    self.events.extend(outcome.map(PoolEvent::Keyring));
                }
                PoolOutput::QueryEnded { query } => {
                    self.events.extend(self.queries.end(query).map(PoolEvent::Keyring));
                }
            }
        }
    }

    /// The operation of a keyring query that this agent has sent, while it waits for answers.
    pub(super) fn keyring_operation(&self, query: u64) -> Option<KeyringOperation> {
        self.queries.operation(query)
    }

    /// The sender of a keyring query has returned its operation, or has failed to.
    pub(super) fn on_keyring_confirmed(
        &mut self,
        cx: &mut Cx,
        id: u64,
        operation: Option<KeyringOperation>,
    ) {
        let query = self.queries.confirmed(id, operation);
        self.on_keyring_query(cx, query);
    }

    fn on_keyring_query(&mut self, cx: &mut Cx, query: Option<IncomingQuery>) {
        let pool = self.kind;
        match query {
            Some(IncomingQuery::Agent(id, operation)) => {
                cx.push(Output::Keyring { pool, id, operation });
            }
            Some(IncomingQuery::Datacenter(query, operation)) => {
                self.events.push_back(PoolEvent::RemoteKeyring(query, operation));
            }
            Some(IncomingQuery::Unconfirmed(id, query)) => {
                let call = Call::Keyring { pool, query: query.id.id };
                let deadline = query.deadline.min(cx.now() + CONFIRMATION_MAX);
                cx.call(call, Target::Address(query.addr), Origin::Keyring(pool, id), deadline);
            }
            None => {}
        }
    }

    fn on_joined(&mut self, addr: SocketAddr, result: &Result<usize, JoinError>) {
        for join in &mut self.joins {
            if join.waiting.contains(&addr) {
                join.waiting.retain(|it| *it != addr);
                join.silent.extend(
                    matches!(result, Err(JoinError::Unreachable | JoinError::Busy)).then_some(addr),
                );
                match result {
                    Ok(_) => join.joined.push(addr),
                    Err(why) => join.errors.push(format!("Failed to join {addr}: {why}")),
                }
            }
        }
        self.finish_joins();
    }

    /// Reports the requests to join whose addresses have all been tried.
    fn finish_joins(&mut self) {
        for join in self.joins.extract_if(.., |it| it.waiting.is_empty()) {
            let failed = || Error::Join(join.errors.join("; "));
            let result = if join.joined.is_empty() { Err(failed()) } else { Ok(()) };
            let Join { id, joined, silent, .. } = join;
            self.events.push_back(PoolEvent::Joined(id, JoinOutcome { result, joined, silent }));
        }
    }

    /// The address at which other members reach this agent.
    pub(super) const fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// All members, this agent included, in the order of their names. Those of retired datacenters are left out.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.pool.members().filter(|it| !self.is_retired(&it.name))
    }

    /// This agent.
    pub(crate) fn local(&self) -> &Member {
        self.pool.local()
    }

    /// The member with this name.
    pub(crate) fn member(&self, name: &str) -> Option<&Member> {
        self.pool.member(name)
    }

    /// The number of members that are alive, this agent included.
    pub(crate) const fn live_count(&self) -> usize {
        self.pool.live()
    }

    /// The statistics of the pool.
    pub(crate) fn stats(&self) -> PoolStats {
        let count = |wanted: Status| self.members().filter(|it| it.status == wanted).count();
        let alive = self.members().filter(|it| it.status == Status::Alive);
        let servers = alive.filter(|it| ServerTags::is_server(it)).count();
        let [intents, events, queries] = self.pool.ltimes();
        let counters = self.pool.counters();
        PoolStats {
            members: self.members().count(),
            failed: count(Status::Failed),
            left: count(Status::Left),
            servers,
            clients: count(Status::Alive) - servers,
            health_score: self.pool.health_score(),
            queue_len: self.pool.broadcasts_len(),
            event_time: events.0,
            member_time: intents.0,
            query_time: queries.0,
            is_encrypted: self.encryption == Encryption::On,
            counters: vec![
                (Counter::GossipSent, counters.bytes_sent),
                (Counter::MemberSuspected, counters.suspected),
                (Counter::Probes, counters.probes),
                (Counter::ProbesFailed, counters.probes_failed),
                (Counter::ProbesIndirect, counters.probes_indirect),
            ],
        }
    }

    /// All members, as the API shows them.
    pub(crate) fn shown_members(&self) -> Vec<ShownMember> {
        let shown = |it: &Member| ShownMember {
            name: it.name.to_string(),
            address: it.addr.ip(),
            port: it.addr.port(),
            tags: shown_tags(it),
            status: match it.status {
                Status::None | Status::Failed => MemberStatus::Failed,
                Status::Alive => MemberStatus::Alive,
                Status::Leaving => MemberStatus::Leaving,
                Status::Left => MemberStatus::Left,
            },
        };
        self.members().map(shown).collect()
    }
}

/// Programs choose their features by the version in the tag `build`, so that is the version of the API.
fn shown_tags(member: &Member) -> BTreeMap<String, String> {
    let tags = member.tags.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let mut tags: BTreeMap<_, _> = tags.collect();
    if let Some(own) = tags.remove("build") {
        let revision = own.split_once(':').map_or("", |it| it.1);
        tags.insert("build".to_owned(), format!("{}:{revision}", tribune_api::agent::API_VERSION));
        tags.insert("tribune_build".to_owned(), own);
    }
    tags
}

fn shared(tags: &BTreeMap<String, String>) -> BTreeMap<Arc<str>, Arc<str>> {
    tags.iter().map(|(name, value)| (name.as_str().into(), value.as_str().into())).collect()
}

/// How long the sender of a keyring query may take to confirm it.
const CONFIRMATION_MAX: Duration = Duration::from_secs(10);
