//! The failure detector: each member pings one other member after the other. If one does not respond,
//! other members ping it too (SWIM, section 3.1), and it gets a ping over a stream. For a client, one of these members
//! is a server.

use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::coordinate::Coordinate;
use tribune_base::time::{Duration, Instant};

use crate::exchange::Purpose;
use crate::member::State;
use crate::member_table::Slot;
use crate::message::{Message, SuspectMessage, Text};
use crate::pool::Pool;
use crate::stream::StreamMessage;

/// A probe in progress.
#[derive(Debug)]
pub(crate) struct Probe {
    slot: Slot,
    /// Identifies the member, because its slot may be reused.
    name: Arc<str>,
    addr: SocketAddr,
    pub(crate) seq: u64,
    sent_at: Instant,
    /// When other members are asked to ping the target.
    direct_until: Instant,
    /// When the probe has failed.
    until: Instant,
    /// Whether other members were asked to ping the target.
    indirect: bool,
    /// How many other members have to send a `Nack` if they get no response either.
    nacks_wanted: u32,
    nacks: u32,
    /// Whether the probe was repeated after a stall of this member.
    repeated: bool,
    /// Whether the ping over a stream has ended without an answer.
    pub(crate) has_stream_failed: bool,
}

/// A probe for another member, which has sent a `PingReq`.
#[derive(Debug)]
pub(crate) struct Relay {
    seq: u64,
    origin: SocketAddr,
    origin_seq: u64,
    nack_at: Instant,
    until: Instant,
    /// Whether a `Nack` has to be sent at `nack_at`.
    nack: bool,
}

impl Probe {
    pub(crate) const fn deadline(&self) -> Instant {
        if self.indirect { self.until } else { self.direct_until }
    }
}

impl Pool {
    /// Pings the next member.
    pub(crate) fn begin_probe(&mut self) {
        if self.probe.is_some() || self.leaving.has_left() {
            // `end_probe` starts the next probe.
            self.timers.probe = self.now + self.config.probe_interval;
            return;
        }
        self.timers.probe = self.now + self.awareness.scale(self.config.probe_interval);
        let Some(slot) = self.next_target() else {
            // Without other members, no successful probe could improve the score after a stall.
            return self.awareness.apply(-1);
        };
        let record = self.members.get(slot);
        let (name, addr) = (record.member.name.clone(), record.member.addr);
        self.seq += 1;
        self.probe = Some(Probe {
            slot,
            name,
            addr,
            seq: self.seq,
            sent_at: self.now,
            direct_until: self.now + self.awareness.scale(self.config.probe_timeout),
            until: self.now + self.awareness.scale(self.config.probe_max()),
            indirect: false,
            nacks_wanted: 0,
            nacks: 0,
            repeated: false,
            has_stream_failed: false,
        });
        self.counters.probes += 1;
        self.ping(slot, self.seq);
    }

    /// The next live member in the order of this round.
    fn next_target(&mut self) -> Option<Slot> {
        let slots = self.members.slots();
        (0..(2 * slots).min(TRIES_MAX)).find_map(|_| {
            let slot = self.order.next(slots, &mut self.rng);
            let found = self.members.at(slot).is_some_and(|it| it.state.is_live());
            (found && slot != self.me).then_some(slot)
        })
    }

    fn ping(&mut self, slot: Slot, seq: u64) {
        self.send(self.members.get(slot).member.addr, &self.ping_messages(slot, seq));
    }

    /// A suspected member is told so at once (Lifeguard, section 3.C). That message precedes the ping, so that the ack
    /// can refute it.
    pub(crate) fn ping_messages(&self, slot: Slot, seq: u64) -> Vec<Message> {
        let target = Text::from(&*self.members.get(slot).member.name);
        let suspect = self.suspect_message(slot).filter(|_| self.config.lifeguard);
        suspect.into_iter().chain([Message::Ping { seq, target }]).collect()
    }

    /// The network may lose or block packets, but not streams.
    pub(crate) fn ping_over_stream(&mut self, slot: Slot, seq: u64) {
        let member = &self.members.get(slot).member;
        let (target, cluster) = (Text::from(&*member.name), self.identities.cluster);
        let ping = StreamMessage::Ping { seq, target, cluster, asks_identity: None };
        self.begin_exchange(member.addr, Purpose::Ping { seq, slot }, &ping);
    }

    /// Asks other members to ping the target when the direct ping has timed out, and ends the probe at its
    /// deadline.
    pub(crate) fn continue_probe(&mut self) {
        let now = self.now;
        if self.probe.as_ref().is_some_and(|it| it.until <= now) {
            return self.fail_probe();
        }
        if let Some(probe) = &mut self.probe
            && !probe.indirect
            && probe.direct_until <= now
        {
            probe.indirect = true;
            self.send_ping_requests();
        }
    }

    fn send_ping_requests(&mut self) {
        let Some(probe) = &self.probe else { return };
        let (slot, seq, addr) = (probe.slot, probe.seq, probe.addr);
        let (nack, target) = (self.config.lifeguard, Text::from(&*probe.name));
        self.counters.probes_indirect += 1;
        let count = self.config.indirect_checks;
        let mut others = self.pick(count, |it, record| it != slot && record.state == State::Alive);
        // Their missing nacks would count against this member.
        if self.is_out_of_sight(slot) {
            others.clear();
        }
        let is_same = self.members.at(slot).is_some_and(|it| *it.member.name == *target);
        let asks_server = is_same && !self.members.is_server(slot) && !bug!(G16);
        if asks_server && self.members.is_server(self.me) {
            self.ping_through_others(slot, seq, 0);
        } else if asks_server {
            let server = self.pick_server().filter(|it| !others.contains(it));
            others.extend(server);
        }
        for to in &others {
            let target = target.clone();
            self.send(*to, &[Message::PingReq { seq, target, addr, nack }]);
        }
        if let Some(probe) = &mut self.probe {
            probe.nacks_wanted = if nack { others.len() as u32 } else { 0 };
        }
        if is_same {
            self.ping_over_stream(slot, seq);
        }
    }

    fn fail_probe(&mut self) {
        let Some(probe) = self.probe.take() else { return };
        self.counters.probes_failed += 1;
        // Missing nacks mean that this member may have lost its own connection.
        let missed = probe.nacks_wanted.saturating_sub(probe.nacks);
        self.awareness.apply(if probe.nacks_wanted == 0 { 1 } else { missed as i32 });
        let same = self.members.at(probe.slot).is_some_and(|it| it.member.name == probe.name);
        if same {
            self.set_silent(probe.slot, true);
            self.on_failed_probe(probe.slot);
            self.witness_silence(probe.slot);
        }
    }

    /// Suspects a member whose probe has failed.
    fn witness_silence(&mut self, slot: Slot) {
        let member = &self.members.get(slot).member;
        let (name, incarnation, me) = (member.name.clone(), member.incarnation, self.name.clone());
        if bug!(G19) && self.is_blocked() {
            return self.on_suspect(&name, incarnation, &name, None);
        }
        self.on_suspect(&name, incarnation, &me, None);
        // A server that suspects several members may have lost a link, which the other servers often share.
        if (!self.members.is_server(self.me) || self.suspicions.len() == 1)
            && let Some(message) = self.suspect_message(slot)
        {
            self.tell_servers(slot, &message);
        }
    }

    pub(crate) fn set_silent(&mut self, slot: Slot, silent: bool) {
        if !silent {
            self.on_direct_answer(slot);
        }
        // A change copies a record that is shared.
        if self.members.at(slot).is_some_and(|it| it.silent != silent) {
            self.members.edit(slot, |it| it.silent = silent);
        }
    }

    /// Ends the current probe after a response.
    pub(crate) fn end_probe(&mut self) {
        if let Some(probe) = self.probe.take() {
            // Probe at the normal rate again. After a partition, this member suspects many others, and
            // only its probes tell them in time.
            let next = probe.sent_at + self.config.probe_interval;
            self.timers.probe = self.timers.probe.min(next).max(self.now);
        }
        self.awareness.apply(-1);
    }

    /// Compensates for a stall of this member, during which it may have missed responses.
    pub(crate) fn on_stall(&mut self, late: Duration) {
        if !self.config.lifeguard || late <= self.config.probe_timeout {
            return;
        }
        self.counters.stalls += 1;
        self.awareness.apply(1);
        for (slot, suspicion) in &mut self.suspicions {
            self.suspicion_deadlines.remove(&(suspicion.deadline(), *slot));
            suspicion.delay(late);
            self.suspicion_deadlines.insert((suspicion.deadline(), *slot));
        }
        let Some(probe) = &mut self.probe else { return };
        // Repeated only once, or a member that is always late would never suspect a failed one.
        if probe.repeated || self.now < probe.until {
            return;
        }
        let same = self.members.at(probe.slot).is_some_and(|it| it.member.name == probe.name);
        if same {
            probe.repeated = true;
            probe.indirect = false;
            probe.sent_at = self.now;
            probe.direct_until = self.now + self.awareness.scale(self.config.probe_timeout);
            probe.until = self.now + self.awareness.scale(self.config.probe_max());
            let (slot, seq) = (probe.slot, probe.seq);
            self.ping(slot, seq);
        }
    }

    pub(crate) fn on_ping(&mut self, from: SocketAddr, seq: u64, target: &str) {
        if target != &*self.name {
            // The ping is for a member that had this address before. The sender may belong to another pool, or has
            // missed that both have moved.
            self.counters.malformed += 1;
            if self.members.find(target).is_some()
                && self.members.iter().any(|(_, it)| it.member.addr == from)
            {
                self.compare_with(from);
            }
            return;
        }
        if self.members.live() == 1 && !self.leaving.has_left() {
            // This member has restarted without its state, and the pool has not noticed. Learn the
            // other members again.
            self.compare_with(from);
        }
        let coordinate = self.config.coordinates.then(|| *self.coordinate());
        let ack = Message::Ack { seq, coordinate };
        // The sender does not know that this member has left, or that this member considers it dead.
        let dead = if self.leaving.has_left() {
            Some(self.leave_message())
        } else {
            self.dead_message(from)
        };
        match dead {
            Some(dead) => self.send(from, &[ack, dead]),
            None => self.send(from, &[ack]),
        }
    }

    /// The `Dead` message about the member at this address, if this member considers it dead. Dead members
    /// get no gossip, so without this message it could refute only after the next push/pull.
    fn dead_message(&self, from: SocketAddr) -> Option<Message> {
        let record = |slot: &Slot| self.members.get(*slot);
        let gone = self.gone.iter().map(record).find(|it| it.member.addr == from)?;
        let (name, from) = (Text::from(&*gone.member.name), Text::from(&*self.name));
        let incarnation = gone.member.incarnation;
        Some(Message::Dead(SuspectMessage { incarnation, name, from }))
    }

    pub(crate) fn on_ping_req(
        &mut self,
        from: SocketAddr,
        origin_seq: u64,
        target: Text,
        addr: SocketAddr,
        nack: bool,
    ) {
        self.seq += 1;
        let seq = self.seq;
        if self.relays.len() == self.config.relays_max {
            self.relays.pop_front();
        }
        let timeout = self.config.probe_timeout;
        self.relays.push_back(Relay {
            seq,
            origin: from,
            origin_seq,
            // Early enough to arrive before the probe of the other member ends.
            nack_at: self.now + timeout * 4 / 5,
            until: self.now + timeout,
            nack,
        });
        self.send(addr, &[Message::Ping { seq, target }]);
    }

    pub(crate) fn on_ack(&mut self, from: SocketAddr, seq: u64, coordinate: Option<Coordinate>) {
        if let Some(probe) = &self.probe
            && (probe.seq == seq || bug!(G05) && seq < probe.seq)
        {
            let (slot, is_relayed) = (probe.slot, probe.indirect && probe.addr != from);
            // Only a direct response to a ping that was sent once measures a round trip.
            let direct = probe.addr == from && !probe.repeated;
            let has_stream_failed = probe.has_stream_failed;
            if let (true, Some(coordinate)) = (direct, coordinate) {
                self.on_distance(slot, coordinate, self.now.since(probe.sent_at));
            }
            self.set_silent(slot, is_relayed);
            if is_relayed {
                self.on_relayed_answer(slot, seq, has_stream_failed);
            }
            return self.end_probe();
        }
        self.on_verified(seq);
        let Some(at) = self.relays.iter().position(|it| it.seq == seq) else { return };
        let relay = self.relays.remove(at).expect("`position` has found it");
        self.send(relay.origin, &[Message::Ack { seq: relay.origin_seq, coordinate: None }]);
    }

    pub(crate) fn on_nack(&mut self, seq: u64) {
        if let Some(probe) = &mut self.probe
            && probe.seq == seq
        {
            probe.nacks += 1;
        }
    }

    fn on_distance(&mut self, slot: Slot, coordinate: Coordinate, rtt: Duration) {
        if !self.config.coordinates {
            return;
        }
        let peer = self.peer_coordinates.entry(slot).or_default();
        peer.coordinate = coordinate.to_singles();
        peer.latency.record(rtt);
        let (latency, rng) = (peer.latency, &mut self.rng);
        let random = || (rng.draw() >> 11) as f64 / (1_u64 << 53) as f64;
        self.vivaldi.update(&coordinate, &latency, random);
    }

    /// Sends the nacks that are due, and drops expired probes for other members.
    pub(crate) fn continue_relays(&mut self) {
        let now = self.now;
        while let Some(at) = self.relays.iter().position(|it| it.nack && it.nack_at <= now) {
            let relay = &mut self.relays[at];
            relay.nack = false;
            let (origin, seq) = (relay.origin, relay.origin_seq);
            self.send(origin, &[Message::Nack { seq }]);
        }
        while self.relays.pop_front_if(|it| it.until <= now).is_some() {}
    }

    pub(crate) fn relay_deadline(&self) -> Instant {
        let nack = self.relays.iter().find(|it| it.nack).map_or(Instant::NEVER, |it| it.nack_at);
        self.relays.front().map_or(nack, |it| nack.min(it.until))
    }
}

/// How many slots are tried in the search for a live member.
const TRIES_MAX: u32 = 64;
