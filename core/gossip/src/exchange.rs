//! Exchanges over streams: one request and one response.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::NodeId;
use tribune_base::time::Instant;

use crate::codec::{self, VERSION};
use crate::identity::{Dispute, Sighting, Source, Verdict};
use crate::member_table::Slot;
use crate::message::Message;
use crate::output::{ExchangeId, JoinError, Output, Refusal};
use crate::pool::Pool;
use crate::state::alive;
use crate::stream::StreamMessage;

/// Why this member has begun an exchange.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Purpose {
    /// To join the pool.
    Join { addr: SocketAddr },
    /// To compare the members that both sides know.
    Compare { addr: SocketAddr },
    /// To send what the other member lacked in a comparison.
    Push,
    /// To probe a member that does not answer packets.
    Ping { seq: u64, slot: Slot },
    /// To find out whether the holder of a name or an id still answers.
    Ask(Dispute),
    /// To find out whether the cluster at this address expects this member.
    Expects { addr: SocketAddr },
}

impl Purpose {
    pub(crate) fn is_ping(&self, number: u64) -> bool {
        matches!(self, Self::Ping { seq, .. } if *seq == number)
    }
}

impl Pool {
    /// Processes the request of a member that has opened a stream. Returns the response, if there is
    /// one.
    ///
    /// A preferred sender takes its name from a member that is not preferred. Otherwise a member keeps its name as long
    /// as it answers.
    pub fn handle_exchange(
        &mut self,
        now: Instant,
        from: SocketAddr,
        request: Bytes,
        is_preferred: impl Fn(NodeId) -> bool,
    ) -> Option<Bytes> {
        self.advance(now);
        if self.leaving.has_left() {
            return None;
        }
        let Ok(response) = self.respond(from, &request, &is_preferred) else {
            self.counters.malformed += 1;
            return None;
        };
        let bytes = response.to_bytes(&self.config.pool);
        self.counters.exchange_bytes_sent += bytes.len() as u64;
        self.check_invariants();
        Some(bytes)
    }

    fn respond(
        &mut self,
        from: SocketAddr,
        request: &[u8],
        is_preferred: &dyn Fn(NodeId) -> bool,
    ) -> Result<StreamMessage, Malformed> {
        let (version, pool, request) = codec::header(request)?;
        if VERSION < version {
            let name = Arc::from("");
            return Ok(self.reject("", from, Refusal::Version { name, version }));
        }
        let request = cbor::decode::<StreamMessage>(request)?.limited(self.counter_limit());
        let (name, addr) = request.sender().map_or(("", from), |it| (&*it.name, it.addr));
        if *pool != *self.config.pool && !bug!(G12) {
            let reason = Refusal::Pool { name: name.into(), pool: pool.into() };
            return Ok(self.reject(name, addr, reason));
        }
        if let Some(claim) = request.sender()
            && let Some(sender) = claim.identity()
        {
            let is_placed = self.refuse_misplaced(&sender).is_none();
            if is_placed && self.is_approached(addr, sender.tags.origin()) && self.asks_first(addr)
            {
                let pool =
                    format!("{} at the addresses in its retry_join", self.config.pool).into();
                return Ok(StreamMessage::Refused(Refusal::Pool { name: self.name.clone(), pool }));
            }
            match self.judge(claim, &sender, Source::Claimant(is_preferred)) {
                Verdict::Granted | Verdict::Waits(None) => {}
                Verdict::Waits(Some(reason)) => return Ok(StreamMessage::Refused(reason)),
                Verdict::Refused(reason) => return Ok(self.reject(name, addr, reason)),
                Verdict::Foreign => {
                    self.sight(Sighting::Foreign(addr, sender));
                    return Ok(StreamMessage::Foreign(alive(self.local())));
                }
            }
        }
        match request {
            StreamMessage::Ping { cluster, .. } if self.is_foreign(cluster) => {
                Ok(StreamMessage::Foreign(alive(self.local())))
            }
            StreamMessage::Ping { seq, asks_identity: Some(true), .. } => {
                Ok(StreamMessage::Ack { seq, me: Some(alive(self.local())) })
            }
            StreamMessage::Ping { seq, target, .. } if *target == *self.name => {
                Ok(StreamMessage::Ack { seq, me: None })
            }
            StreamMessage::Expects { addrs, me } => {
                Ok(StreamMessage::ExpectsResponse(self.expects(&addrs, me.as_ref())))
            }
            StreamMessage::Sync(sync) => Ok(self.on_sync(&sync)),
            StreamMessage::Push { entries, events } => {
                // An unknown sender has begun its push/pull with the former member at this address.
                if !(self.is_new_to(from) && self.asks_first(from)) {
                    self.on_push(&entries, &events);
                }
                Ok(StreamMessage::PushResponse)
            }
            StreamMessage::Ping { .. }
            | StreamMessage::Ack { .. }
            | StreamMessage::SyncResponse(_)
            | StreamMessage::PushResponse
            | StreamMessage::Foreign(_)
            | StreamMessage::ExpectsResponse(_)
            | StreamMessage::Refused(_) => Err(Malformed { at: None }),
        }
    }

    /// Reports a member that does not belong to this pool, and tells it the reason.
    fn reject(&mut self, name: &str, addr: SocketAddr, reason: Refusal) -> StreamMessage {
        let sent = match &reason {
            // The other member needs the name of this pool, not of its own.
            Refusal::Pool { .. } => {
                Refusal::Pool { name: self.name.clone(), pool: self.config.pool.clone() }
            }
            // An old release cannot read this refusal, but shows the name of a pool.
            Refusal::Release { .. } => {
                let pool =
                    format!("{} for releases from 0.4.0 on: upgrade {name}", self.config.pool);
                Refusal::Pool { name: self.name.clone(), pool: pool.into() }
            }
            Refusal::Version { .. }
            | Refusal::Datacenter { .. }
            | Refusal::NodeId { .. }
            | Refusal::Name { .. }
            | Refusal::NotServer { .. } => reason.clone(),
        };
        self.report_conflict(Arc::from(name), addr, reason);
        StreamMessage::Refused(sent)
    }

    /// Completes an exchange. `response` is `None` if the exchange failed.
    pub fn exchanged(&mut self, now: Instant, id: ExchangeId, response: Option<Bytes>) {
        self.advance(now);
        let purpose = self.exchanges.remove(&id);
        let purpose = purpose.expect("each exchange is begun here and completed once");
        let response = response.ok_or(JoinError::Unreachable).and_then(|it| self.read(&it));
        match purpose {
            Purpose::Join { addr } => {
                let result = response.and_then(|it| self.on_sync_response(addr, it, true));
                if result.is_ok() {
                    self.declare_presence();
                    self.tell_servers(self.me, &Message::Alive(alive(self.local())));
                    let joined = self.members.iter().find(|it| it.1.member.addr == addr);
                    if let Some(slot) = joined.map(|it| it.0) {
                        self.set_silent(slot, false);
                    }
                }
                self.outputs.push_back(Output::Joined { addr, result });
            }
            Purpose::Compare { addr } => {
                let result = response.and_then(|it| self.on_sync_response(addr, it, false));
                self.counters.malformed += u64::from(result == Err(JoinError::Malformed));
            }
            Purpose::Expects { addr } if response == Ok(StreamMessage::ExpectsResponse(true)) => {
                self.compare_with(addr);
            }
            Purpose::Push | Purpose::Expects { .. } => {}
            Purpose::Ask(dispute) => self.on_holder_asked(dispute, response.as_ref().ok()),
            Purpose::Ping { seq, slot } => {
                if let Ok(StreamMessage::Foreign(other)) = &response {
                    self.on_foreign(other.addr, other);
                }
                let acked = response == Ok(StreamMessage::Ack { seq, me: None });
                if acked {
                    self.set_silent(slot, false);
                    self.on_verified(seq);
                }
                self.on_probe_stream_ended(slot, seq, acked);
                match self.probe.as_mut().filter(|it| it.seq == seq) {
                    Some(_) if acked => self.end_probe(),
                    Some(probe) => probe.has_stream_failed = true,
                    None => {}
                }
            }
        }
        self.check_invariants();
    }

    fn read(&self, response: &[u8]) -> Result<StreamMessage, JoinError> {
        let (version, pool, response) =
            codec::header(response).map_err(|_| JoinError::Malformed)?;
        if VERSION < version {
            return Err(JoinError::Malformed);
        }
        match cbor::decode::<StreamMessage>(response) {
            Ok(StreamMessage::Refused(reason)) => Err(JoinError::Refused(reason)),
            Ok(response) if *pool == *self.config.pool => {
                Ok(response.limited(self.counter_limit()))
            }
            Ok(_) | Err(_) => Err(JoinError::Malformed),
        }
    }

    /// Joins the pool of the members at these addresses. Emits one [`Output::Joined`] for each.
    pub fn join(&mut self, now: Instant, addrs: impl IntoIterator<Item = SocketAddr>) {
        self.advance(now);
        for addr in addrs {
            let sync = self.sync_message(true);
            if !self.begin_exchange(addr, Purpose::Join { addr }, &sync) {
                self.outputs.push_back(Output::Joined { addr, result: Err(JoinError::Busy) });
            }
        }
        self.check_invariants();
    }

    /// Begins an exchange. Returns `false` if too many are in progress.
    pub(crate) fn begin_exchange(
        &mut self,
        to: SocketAddr,
        purpose: Purpose,
        request: &StreamMessage,
    ) -> bool {
        if self.config.exchanges_max <= self.exchanges.len() {
            return false;
        }
        self.exchange_serial += 1;
        let id = ExchangeId(self.exchange_serial);
        self.exchanges.insert(id, purpose);
        let request = request.to_bytes(&self.config.pool);
        let timeout = match purpose {
            // A member that has moved waits for the end of a question.
            Purpose::Ask(_) => self.config.exchange_timeout / 4,
            // A blocked client has one for each probe.
            Purpose::Ping { .. } => self.config.exchange_timeout / 2,
            Purpose::Join { .. }
            | Purpose::Compare { .. }
            | Purpose::Push
            | Purpose::Expects { .. } => self.config.exchange_timeout,
        };
        self.counters.exchange_bytes_sent += request.len() as u64;
        self.outputs.push_back(Output::Exchange { id, to, request, timeout });
        true
    }
}
