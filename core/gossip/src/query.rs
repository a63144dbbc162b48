//! Queries: requests to all members, whose answers are accepted until a deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_base::cbor;
use tribune_base::time::{Duration, Instant};

use crate::codec;
use crate::lamport::{Clock, LTime};
use crate::member::Status;
use crate::message::{Message, QueryMessage, Text};
use crate::output::{EventError, Output, Query, QueryId};
use crate::pool::Pool;

/// The options of a query.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct QueryOptions {
    /// How long answers are accepted. Zero: depends on the size of the pool.
    pub timeout: Duration,
    /// The names of the members that should answer. Empty: all members.
    pub to: Vec<Arc<str>>,
    /// Through how many other members each answer is also sent.
    pub relays: usize,
}

/// The queries of this member, and those that it has received.
#[derive(Debug, Default)]
pub(crate) struct Queries {
    pub(crate) clock: Clock,
    /// Queries of this agent that still accept answers.
    open: BTreeMap<QueryId, OpenQuery>,
    /// The queries of the last few Lamport times.
    seen: BTreeSet<QueryId>,
}

/// A query that still accepts answers.
#[derive(Debug)]
struct OpenQuery {
    until: Instant,
    /// When the query is sent directly to members that have not answered. `NEVER` after that.
    repeat_at: Instant,
    message: QueryMessage,
    /// The names of the members that have answered.
    answered: BTreeSet<Arc<str>>,
}

impl Queries {
    /// When the next query ends or has to be repeated.
    pub(crate) fn deadline(&self) -> Instant {
        let deadlines = self.open.values().map(|it| it.until.min(it.repeat_at));
        deadlines.min().unwrap_or(Instant::NEVER)
    }

    /// Remembers a query. Returns `false` if it is known or too old.
    fn witness(&mut self, id: QueryId, window: u64) -> bool {
        self.clock.witness(id.ltime);
        let oldest = LTime((self.clock.time().0 + 1).saturating_sub(window));
        self.seen = self.seen.split_off(&QueryId { ltime: oldest, id: 0 });
        oldest <= id.ltime && self.seen.len() < SEEN_MAX && self.seen.insert(id)
    }
}

impl Pool {
    /// Sends a query to all members, including this one. [`Output::Answer`]s follow, and then
    /// [`Output::QueryEnded`].
    ///
    /// # Errors
    ///
    /// The query is too long.
    pub fn query(
        &mut self,
        now: Instant,
        name: &str,
        payload: Bytes,
        options: QueryOptions,
    ) -> Result<QueryId, EventError> {
        self.advance(now);
        let QueryOptions { timeout, to, relays } = options;
        let filter: usize = to.iter().map(|it| it.len() + 2).sum();
        let (len, max) = (name.len() + payload.len() + filter, self.config.query_len_max);
        if max < len {
            return Err(EventError::TooLarge { len, max });
        }
        let usual = self.config.query_timeout(self.members.live());
        let timeout = if timeout.is_zero() { usual } else { timeout };
        let id = QueryId { ltime: self.queries.clock.tick(), id: self.rng.draw() >> 32 };
        let query = QueryMessage {
            ltime: id.ltime,
            id: id.id,
            addr: self.local().addr,
            from: Text::from(&*self.name),
            name: Text::from(name),
            payload,
            timeout_ms: u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX),
            relays: relays as u64,
            to: to.iter().map(|it| Text::from(&**it)).collect(),
        };
        let open = OpenQuery {
            until: now + timeout,
            repeat_at: now + timeout / 2,
            message: query.clone(),
            answered: BTreeSet::new(),
        };
        self.queries.open.insert(id, open);
        let message = cbor::encode(&Message::Query(Box::new(query.clone())));
        self.on_query(query, &message);
        self.check_invariants();
        Ok(id)
    }

    /// Answers a query from [`Output::Query`].
    ///
    /// # Errors
    ///
    /// The answer is too long, or too late.
    pub fn answer(
        &mut self,
        now: Instant,
        query: &Query,
        payload: Bytes,
    ) -> Result<(), EventError> {
        self.advance(now);
        let (len, max) = (payload.len(), self.config.answer_len_max);
        if max < len {
            return Err(EventError::TooLarge { len, max });
        }
        if query.deadline <= now {
            return Err(EventError::Ended);
        }
        let QueryId { ltime, id } = query.id;
        if query.from == self.name {
            let me = self.name.clone();
            self.on_answer(ltime, id, &me, payload);
            return Ok(());
        }
        let from = Text::from(&*self.name);
        let answer = Message::Answer { ltime, id, from, payload };
        self.send(query.addr, std::slice::from_ref(&answer));
        let mut packet = Vec::new();
        codec::begin(&mut packet, &self.config.pool);
        cbor::encode_to(&mut packet, &answer);
        let packet = Bytes::from(packet);
        let relays = self.pick(query.relays.min(RELAYS_MAX), |_, it| it.state.is_live());
        for by in relays.into_iter().filter(|it| *it != query.addr) {
            self.send(by, &[Message::Relay { to: query.addr, packet: packet.clone() }]);
        }
        Ok(())
    }

    /// Processes a query, and passes it on if it is new.
    pub(crate) fn on_query(&mut self, query: QueryMessage, message: &[u8]) {
        let id = QueryId { ltime: query.ltime, id: query.id };
        if !self.queries.witness(id, self.config.events_max) {
            return;
        }
        self.enqueue(None, Bytes::copy_from_slice(message));
        if !query.to.is_empty() && !query.to.iter().any(|it| **it == *self.name) {
            return;
        }
        self.outputs.push_back(Output::Query(Query {
            id,
            from: Arc::from(&*query.from),
            addr: query.addr,
            name: Arc::from(&*query.name),
            payload: query.payload,
            deadline: self.now + Duration::from_millis(query.timeout_ms),
            relays: usize::try_from(query.relays).unwrap_or(usize::MAX),
        }));
    }

    /// Processes an answer. Only the first one of each member counts.
    pub(crate) fn on_answer(&mut self, ltime: LTime, id: u64, from: &str, payload: Bytes) {
        let query = QueryId { ltime, id };
        let now = self.now;
        let Some(open) = self.queries.open.get_mut(&query) else { return };
        let from = Arc::<str>::from(from);
        if now < open.until && open.answered.insert(from.clone()) {
            self.outputs.push_back(Output::Answer { query, from, payload });
        }
    }

    /// Forwards a packet to another member.
    pub(crate) fn on_relay(&mut self, to: SocketAddr, packet: Bytes) {
        // Only packets of this pool, so that no other program can send through this member.
        let is_valid = codec::open(packet.clone(), Some(&self.config.pool)).is_ok();
        if is_valid && packet.len() <= self.config.packet_budget() {
            self.put_packet(to, packet);
        } else {
            self.counters.malformed += 1;
        }
    }

    /// Repeats and ends the queries that are due.
    pub(crate) fn advance_queries(&mut self) {
        let now = self.now;
        for (query, _) in self.queries.open.extract_if(.., |_, it| it.until <= now) {
            self.outputs.push_back(Output::QueryEnded { query });
        }
        let due = self.queries.open.values_mut().filter(|it| it.repeat_at <= now);
        let due = due.map(|it| {
            it.repeat_at = Instant::NEVER;
            (it.message.clone(), it.answered.clone())
        });
        for (message, answered) in due.collect::<Vec<_>>() {
            self.repeat_query(message, &answered);
        }
    }

    /// Sends a query directly to members that have not answered. Gossip reaches all members with high
    /// probability only, and an operator needs an answer from each.
    fn repeat_query(&mut self, message: QueryMessage, answered: &BTreeSet<Arc<str>>) {
        let is_addressed =
            |name: &str| message.to.is_empty() || message.to.iter().any(|it| **it == *name);
        let silent = self.members().filter(|it| {
            it.status == Status::Alive && is_addressed(&it.name) && !answered.contains(&it.name)
        });
        let silent: Vec<_> = silent.map(|it| it.addr).take(REPEATS_MAX).collect();
        let message = Message::Query(Box::new(message));
        let own = self.local().addr;
        for to in silent.into_iter().filter(|it| *it != own) {
            self.send(to, std::slice::from_ref(&message));
        }
    }
}

/// The number of members that a query is repeated to.
const REPEATS_MAX: usize = 64;
/// How many queries are remembered.
const SEEN_MAX: usize = 4_096;
/// Through how many members an answer is sent at most.
const RELAYS_MAX: usize = 5;
