//! The state machine of one member in one pool: its inputs and its visible state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::coordinate::{Coordinate, DIMENSIONS, Latency, Vivaldi};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};

use crate::awareness::Awareness;
use crate::blocked::Reachability;
use crate::broadcast::{Broadcasts, Subject};
use crate::codec::{self, PacketError, Received};
use crate::config::Config;
use crate::event::Events;
use crate::exchange::Purpose;
use crate::identity::Identities;
use crate::lamport::Clock;
use crate::leave::Leaving;
use crate::member::{Identity, Member, Record, State, Tags};
use crate::member_table::{MemberTable, Slot};
use crate::message::Message;
use crate::newcomer::JoinAddresses;
use crate::order::Order;
use crate::output::{Change, Counters, ExchangeId, MemberEvent, Output, Refusal};
use crate::probe::{Probe, Relay};
use crate::query::Queries;
use crate::state::EarlyUpdate;
use crate::suspicion::Suspicion;
use crate::timer::Timers;
use crate::verification::Verifications;

/// One member of one pool. See the [crate documentation](crate) for the contract.
///
/// The fields that every packet needs come first, because caches decide how fast ten thousand members
/// are simulated.
#[derive(Debug)]
#[repr(C)]
pub struct Pool {
    pub(crate) now: Instant,
    pub(crate) leaving: Leaving,
    pub(crate) config: Arc<Config>,
    pub(crate) name: Arc<str>,
    pub(crate) outputs: VecDeque<Output>,
    pub(crate) timers: Timers,
    pub(crate) probe: Option<Probe>,
    pub(crate) seq: u64,
    pub(crate) awareness: Awareness,
    /// The slot of this member in the member table.
    pub(crate) me: Slot,
    pub(crate) members: MemberTable,
    /// Invariant: exactly the members that are dead or have left.
    pub(crate) gone: BTreeSet<Slot>,
    /// Invariant: exactly the suspected members.
    pub(crate) suspicions: BTreeMap<Slot, Suspicion>,
    /// Invariant: the deadlines of `suspicions`.
    pub(crate) suspicion_deadlines: BTreeSet<(Instant, Slot)>,
    pub(crate) relays: VecDeque<Relay>,
    pub(crate) verifications: Verifications,
    pub(crate) reachability: Reachability,
    /// Messages about members from before their first `Alive` message.
    pub(crate) early_updates: BTreeMap<Arc<str>, EarlyUpdate>,
    pub(crate) queries: Queries,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) vivaldi: Vivaldi,
    pub(crate) peer_coordinates: BTreeMap<Slot, PeerCoordinate>,
    /// See [`Pool::has_answered`].
    pub(crate) answered: BTreeSet<Slot>,
    pub(crate) counters: Counters,
    pub(crate) identities: Identities,
    pub(crate) join_addresses: Option<JoinAddresses>,

    pub(crate) rng: Rng,
    /// Orders intents to stay or to leave.
    pub(crate) clock: Clock,
    pub(crate) events: Events,
    pub(crate) order: Order,
    /// Recently decoded tags with their bytes, shared by members with equal tags.
    pub(crate) tags_seen: VecDeque<(Bytes, Tags)>,
    /// When each conflict was last reported, by name and address.
    pub(crate) conflicts: BTreeMap<(Arc<str>, SocketAddr), Instant>,
    pub(crate) exchanges: BTreeMap<ExchangeId, Purpose>,
    pub(crate) exchange_serial: u64,
    /// The partner of the last periodic push/pull.
    pub(crate) last_compared: Option<SocketAddr>,
}

/// The network coordinate of a member that has responded to this one. Stored in single precision,
/// because each member has one for each other member.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PeerCoordinate {
    pub(crate) coordinate: [f32; DIMENSIONS + 3],
    pub(crate) latency: Latency,
}

impl Pool {
    /// A member that knows no other member yet. All random decisions follow from `seed`.
    pub fn new(config: impl Into<Arc<Config>>, me: Identity, seed: u64, now: Instant) -> Self {
        Self::with_members(config, me, seed, now, MemberTable::default())
    }

    /// A member that already knows `members`. For simulations that start with a complete pool.
    pub fn with_members(
        config: impl Into<Arc<Config>>,
        me: Identity,
        seed: u64,
        now: Instant,
        mut members: MemberTable,
    ) -> Self {
        let config = config.into();
        let name = me.name.clone();
        let slot = members
            .find(&name)
            .unwrap_or_else(|| members.insert(Record::alive(Member::new(me, 1), now)));
        let mut rng = Rng::stream(seed, "gossip");
        let awareness = Awareness::new(if config.lifeguard { config.awareness_max } else { 1 });
        let timers = Timers::new(&config, &mut rng, now);
        let seq = rng.below(SEQ_START_MAX);
        let mut this = Self {
            rng,
            now,
            members,
            me: slot,
            name,
            suspicions: BTreeMap::new(),
            suspicion_deadlines: BTreeSet::new(),
            gone: BTreeSet::new(),
            early_updates: BTreeMap::new(),
            tags_seen: VecDeque::new(),
            conflicts: BTreeMap::new(),
            order: Order::default(),
            awareness,
            probe: None,
            relays: VecDeque::new(),
            verifications: Verifications::default(),
            reachability: Reachability::default(),
            seq,
            broadcasts: Broadcasts::default(),
            exchanges: BTreeMap::new(),
            exchange_serial: 0,
            last_compared: None,
            identities: Identities::default(),
            join_addresses: None,
            vivaldi: Vivaldi::default(),
            peer_coordinates: BTreeMap::new(),
            answered: BTreeSet::new(),
            clock: Clock::default(),
            events: Events::default(),
            queries: Queries::default(),
            leaving: Leaving::No,
            timers,
            outputs: VecDeque::new(),
            counters: Counters::default(),
            config,
        };
        this.follow_own_cluster();
        this
    }

    /// Processes a packet. Malformed packets and messages are counted and dropped.
    pub fn handle_packet(&mut self, now: Instant, from: SocketAddr, packet: Bytes) {
        self.advance(now);
        if self.leaving == Leaving::Done {
            return;
        }
        let pool = if bug!(G12) { None } else { Some(&*self.config.pool) };
        let mut messages = match codec::open(packet, pool) {
            Ok(messages) => messages,
            Err(PacketError::OtherPool) => return self.counters.other_pools += 1,
            Err(PacketError::Version(_)) => return self.counters.versions += 1,
            Err(PacketError::Malformed(_)) => return self.counters.malformed += 1,
        };
        let cluster = messages.take_cluster();
        if self.is_foreign(cluster) {
            return self.counters.other_pools += 1;
        }
        // A member with a new disk learns of the cluster that still expects its predecessor.
        if self.is_approached(from, cluster) {
            if self.asks_first(from) {
                return self.counters.other_pools += 1;
            }
            self.compare_with(from);
        }
        let mut valid = Vec::new();
        for received in messages {
            match received {
                Ok(it) if it.message.counter() <= self.counter_limit() => valid.push(it),
                Ok(_) | Err(_) => self.counters.malformed += 1,
            }
        }
        // A packet has the newest message first. Without this order, a member that announced its departure
        // and then crashed would be reported as failed.
        valid.sort_by_key(|it| it.message.order());
        valid.into_iter().for_each(|it| self.on_message(from, it));
        self.check_invariants();
    }

    fn on_message(&mut self, from: SocketAddr, received: Received) {
        if received.leaver().is_some_and(|(name, id)| !self.admit_leave(name, id)) {
            return;
        }
        let Received { message, bytes } = received;
        match message {
            Message::Ping { seq, target } => self.on_ping(from, seq, &target),
            Message::PingReq { seq, target, addr, nack } => {
                self.on_ping_req(from, seq, target, addr, nack);
            }
            Message::Ack { seq, coordinate } => self.on_ack(from, seq, coordinate),
            Message::Nack { seq } => self.on_nack(seq),
            Message::Alive(alive) => {
                self.on_alive(&alive, Some(bytes));
            }
            Message::Suspect(it) => {
                self.on_suspect(&it.name, it.incarnation, &it.from, Some(bytes));
            }
            Message::Dead(it) => self.on_dead(&it.name, it.incarnation, &it.from, Some(bytes)),
            Message::Join { ltime, name } => self.on_join_intent(ltime, &name, Some(bytes)),
            Message::Leave { ltime, name, prune } => {
                self.on_leave_intent(ltime, &name, prune, Some(bytes));
            }
            Message::Event(event) => self.on_event(&event, Some(bytes)),
            Message::Query(query) => self.on_query(*query, &bytes),
            Message::Answer { ltime, id, from, payload } => {
                self.on_answer(ltime, id, &from, payload);
            }
            Message::Relay { to, packet } => self.on_relay(to, packet),
        }
    }

    /// When [`Pool::handle_timeout`] must be called. `None` after this member has left.
    pub fn poll_timeout(&self) -> Option<Instant> {
        (self.leaving != Leaving::Done).then(|| self.next_deadline())
    }

    /// The next output, or `None` when the caller may wait for the next input.
    #[inline]
    pub fn poll_output(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front()?;
        if self.outputs.is_empty() {
            // Frees the memory of the queue: simulations have thousands of idle members.
            self.outputs = VecDeque::new();
        }
        Some(output)
    }

    /// Replaces the tags of this member. Has no effect after it has left.
    pub fn set_tags(&mut self, now: Instant, tags: impl Into<Tags>) {
        self.advance(now);
        if self.leaving.has_left() {
            return;
        }
        let tags = tags.into();
        let changed = self.members.edit(self.me, |it| {
            let changed = it.member.tags != tags;
            it.member.tags = tags;
            it.member.incarnation += u64::from(changed);
            changed
        });
        if changed {
            self.members.update_role(self.me);
            self.broadcast_alive();
            self.report(Change::Update, self.me);
            self.follow_own_cluster();
        }
        self.check_invariants();
    }

    /// All known members in the order of their names, including this one.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().map(|(_, it)| &it.member)
    }

    /// The member of this name, if it is known.
    pub fn member(&self, name: &str) -> Option<&Member> {
        self.members.find(name).map(|it| &self.members.get(it).member)
    }

    /// This member.
    pub fn local(&self) -> &Member {
        &self.members.get(self.me).member
    }

    /// The number of known members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Always `false`, because this member is included.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The number of members that are alive or suspect.
    pub const fn live(&self) -> usize {
        self.members.live()
    }

    /// Whether the member of this name has not itself answered the last probe of this member, nor a join since then.
    /// It stays alive as long as other members pass on its answers.
    pub fn is_silent(&self, name: &str) -> bool {
        self.members.find(name).is_some_and(|it| self.members.get(it).silent)
    }

    /// Whether the member of this name has itself answered any probe or join of this member.
    pub fn has_answered(&self, name: &str) -> bool {
        self.members.find(name).is_some_and(|it| self.answered.contains(&it))
    }

    /// Whether the member of this name is suspected.
    pub fn is_suspect(&self, name: &str) -> bool {
        self.members.find(name).is_some_and(|it| self.members.get(it).state == State::Suspect)
    }

    /// The network coordinate of this member.
    pub const fn coordinate(&self) -> &Coordinate {
        self.vivaldi.coordinate()
    }

    /// The network coordinate of another member, if it has responded to this one.
    pub fn coordinate_of(&self, name: &str) -> Option<Coordinate> {
        let slot = self.members.find(name)?;
        if slot == self.me {
            return Some(*self.coordinate());
        }
        self.peer_coordinates.get(&slot).map(|it| Coordinate::from_singles(&it.coordinate))
    }

    /// The local health score. Zero is healthy.
    pub const fn health_score(&self) -> u32 {
        self.awareness.score()
    }

    /// Whether this member has missed responses or was suspected, and no member has answered a probe since.
    pub const fn misses_responses(&self) -> bool {
        self.awareness.is_worsening()
    }

    /// Counters since the start.
    pub const fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The number of messages in the gossip queue.
    pub fn broadcasts_len(&self) -> usize {
        self.broadcasts.len()
    }

    /// The Lamport times of intents, events and queries.
    pub const fn ltimes(&self) -> [crate::LTime; 3] {
        [self.clock.time(), self.events.clock.time(), self.queries.clock.time()]
    }

    /// The configuration.
    pub fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn advance(&mut self, now: Instant) {
        assert!(self.now <= now, "time went backwards");
        self.now = now;
    }

    /// Sends a packet with these messages, and fills it with queued ones.
    pub(crate) fn send(&mut self, to: SocketAddr, messages: &[Message]) {
        let has_queued = !self.broadcasts.is_empty();
        let budget = self.config.packet_budget();
        let capacity = if has_queued { GOSSIP_LEN_USUAL } else { PACKET_LEN_USUAL };
        let mut packet = self.begin_packet(capacity, messages);
        if has_queued {
            let transmits_max = self.config.transmits_max(self.members.live());
            self.broadcasts.fill(&mut packet, budget, transmits_max);
        }
        self.put_packet(to, packet.into());
    }

    /// Sends a packet with only these messages. Queued ones are sent a limited number of times, and would be wasted on
    /// a member that is probably dead, or that hears from all others.
    pub(crate) fn send_alone(&mut self, to: SocketAddr, messages: &[Message]) {
        let packet = self.begin_packet(PACKET_LEN_USUAL, messages);
        if packet.len() <= self.config.packet_budget() {
            self.put_packet(to, packet.into());
        }
    }

    fn begin_packet(&self, capacity: usize, messages: &[Message]) -> Vec<u8> {
        let mut packet = Vec::with_capacity(capacity);
        codec::begin(&mut packet, &self.config.pool);
        self.identities.cluster.inspect(|it| codec::put_cluster(&mut packet, *it));
        for message in messages {
            self.encode_to(&mut packet, message);
        }
        packet
    }

    fn encode_to(&self, out: &mut Vec<u8>, message: &Message) {
        let leaver = message.leaver().and_then(|name| self.member(name));
        codec::put_message(out, message, leaver.map(|it| it.id));
    }

    pub(crate) fn put_packet(&mut self, to: SocketAddr, bytes: Bytes) {
        debug_assert!(bytes.len() <= self.config.packet_budget(), "a packet is too long");
        self.counters.packets_sent += 1;
        self.counters.bytes_sent += bytes.len() as u64;
        self.outputs.push_back(Output::Packet { to, bytes });
    }

    /// Spreads a message of this member.
    pub(crate) fn broadcast(&mut self, subject: Option<Subject>, message: &Message) {
        let mut bytes = Vec::new();
        self.encode_to(&mut bytes, message);
        self.enqueue(subject, bytes.into());
    }

    /// Adds an encoded message to the gossip queue.
    pub(crate) fn enqueue(&mut self, subject: Option<Subject>, message: Bytes) {
        let len_max = self.config.broadcasts_max.max(2 * self.members.len());
        self.broadcasts.push(subject, message, len_max);
        self.arm_gossip();
    }

    /// Passes on a message as it was received, with all fields of later releases. Encodes `message` if this
    /// member has not received it in a packet.
    pub(crate) fn rebroadcast(
        &mut self,
        subject: Option<Subject>,
        received: Option<Bytes>,
        message: impl FnOnce() -> Message,
    ) {
        match received {
            // Copied, because a slice would keep the whole packet in memory.
            Some(bytes) => self.enqueue(subject, Bytes::copy_from_slice(&bytes)),
            None => self.broadcast(subject, &message()),
        }
    }

    /// Reports a change of a member to the caller.
    pub(crate) fn report(&mut self, change: Change, slot: Slot) {
        let member = self.members.get(slot).member.clone();
        self.outputs.push_back(Output::Member(MemberEvent { change, member }));
    }

    /// Reports a member that does not belong to this pool, but at most once per [`CONFLICT_INTERVAL`].
    pub(crate) fn report_conflict(&mut self, name: Arc<str>, other: SocketAddr, reason: Refusal) {
        let now = self.now;
        self.conflicts.retain(|_, at| now.since(*at) < CONFLICT_INTERVAL);
        let key = (name.clone(), other);
        if self.conflicts.contains_key(&key) || CONFLICTS_MAX <= self.conflicts.len() {
            return;
        }
        self.conflicts.insert(key, now);
        self.outputs.push_back(Output::Conflict { name, other, reason });
    }

    /// The addresses of up to `count` random members that satisfy `pass`. Tries random slots, because a pool
    /// may have too many members to visit each.
    pub(crate) fn pick(
        &mut self,
        count: usize,
        pass: impl Fn(Slot, &Record) -> bool,
    ) -> Vec<SocketAddr> {
        let slots = u64::from(self.members.slots());
        let mut picked: Vec<SocketAddr> = Vec::with_capacity(count);
        for _ in 0..(3 * slots).clamp(PICKS_MIN, PICKS_MAX) {
            if picked.len() == count {
                break;
            }
            let slot = self.rng.below(slots) as Slot;
            let found = self.members.at(slot).filter(|it| slot != self.me && pass(slot, it));
            if let Some(record) = found
                && !picked.contains(&record.member.addr)
            {
                picked.push(record.member.addr);
            }
        }
        picked
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert_eq!(self.members.live() + self.gone.len(), self.members.len());
        debug_assert_eq!(self.suspicions.len(), self.suspicion_deadlines.len());
        self.verifications.check_invariants();
        debug_assert!(self.relays.len() <= self.config.relays_max);
        debug_assert!(self.early_updates.len() <= self.config.early_updates_max);
    }
}

/// The usual size of a ping or an ack.
const PACKET_LEN_USUAL: usize = 112;
/// The usual size of a packet that also has queued messages.
const GOSSIP_LEN_USUAL: usize = 256;
/// Sequence numbers start at a random value below this one, so that acks from before a restart match no
/// probe.
const SEQ_START_MAX: u64 = 1 << 20;
/// How often the same conflict is reported.
const CONFLICT_INTERVAL: Duration = Duration::from_secs(30);
const CONFLICTS_MAX: usize = 64;
/// How many random slots are tried.
const PICKS_MIN: u64 = 48;
const PICKS_MAX: u64 = 256;
