//! The memory budget: what the requests of an agent have taken, and whether another one fits.
//!
//! Each request is bounded by [its own limits](crate::limits). The budget bounds their sum. Its reservations are
//! estimates, and the state, the views and the agent's own services have none. So it also follows [what the process really
//! uses](Ledger::on_measured).
//!
//! With less than an eighth of the memory free, new blocking queries are refused, and a client that has read nothing for
//! a second loses its answer. With less than a sixteenth, all blocking queries end, and connections are closed after
//! their response. A budget of zero turns these rules off.
//!
//! The reservations can exceed the budget: connections and blocking queries may take one and a half times its size, and
//! short requests may overdraw it.

use bytes::Bytes;

use crate::endpoint::{BodyFormat, Priority};
use crate::wire::error::Error;
use crate::wire::http::Request;
use crate::wire::json::{DOUBLED_LEN_MAX, NO_ROOM};

/// What a reservation is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// Answers that are being built or sent.
    Answers,
    /// The bodies and long heads of requests, until their responses.
    Bodies,
    /// The answers for `?cached`.
    Cache,
    /// The connections of clients.
    Connections,
    /// Blocking queries and streams.
    Queries,
    /// A restore, or a snapshot from the leader.
    Restore,
    /// Updates on their way to the views of client agents.
    Subscriptions,
}

/// How much a request yields to others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Rank {
    /// It is admitted while the budget has room, or if hardly any other one is in progress.
    Large,
    /// It is short or comes from an operator, and may overdraw the budget by a quarter.
    Urgent,
}

/// The budget at one moment. All sizes are in bytes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Ledger {
    max: usize,
    used: [usize; Purpose::ALL.len()],
    measured: Measured,
}

/// What the process had left at its last measurement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Measured {
    free: usize,
    /// The sum of all reservations at that time.
    total: usize,
    /// The unit of the reserves: a sixteenth of the memory.
    step: usize,
}

impl Purpose {
    /// All purposes.
    pub const ALL: [Self; 7] = [
        Self::Answers,
        Self::Bodies,
        Self::Cache,
        Self::Connections,
        Self::Queries,
        Self::Restore,
        Self::Subscriptions,
    ];

    /// The name in metrics and messages.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Answers => "answers",
            Self::Bodies => "bodies",
            Self::Cache => "cache",
            Self::Connections => "connections",
            Self::Queries => "queries",
            Self::Restore => "restore",
            Self::Subscriptions => "subscriptions",
        }
    }

    /// The error for a request that has found no room.
    pub const fn refusal(self) -> Error {
        let limit = match self {
            Self::Bodies => "the memory for the bodies of all requests (limits.requests_max_size)",
            Self::Queries => "the memory for all blocking queries (limits.requests_max_size)",
            Self::Connections => {
                "the number of connections (limits.requests_max_size, or the limit of open files)"
            }
            Self::Answers | Self::Cache | Self::Restore | Self::Subscriptions => return NO_ROOM,
        };
        Error::Limited { limit, retry_after_secs: 1, is_last_resort: true }
    }
}

impl Rank {
    /// The rank of an answer or a body with `len` bytes, unless its endpoint is essential.
    pub const fn of_len(len: usize) -> Self {
        if len <= SHORT_LEN_MAX { Self::Urgent } else { Self::Large }
    }
}

impl Priority {
    /// The rank of an answer with `len` bytes.
    pub fn rank(self, len: usize) -> Rank {
        if self == Self::Essential { Rank::Urgent } else { Rank::of_len(len) }
    }
}

impl BodyFormat {
    /// The memory for a body of `len` bytes, unless its connection covers that. A request has its body, the command that
    /// is made of it, and the encoding of that. The buffers of a short body are twice as long.
    #[inline]
    pub fn cost(self, len: usize) -> Option<usize> {
        // A health update goes on with all the output that a check keeps by default.
        let covered = if self == Self::CheckOutput { 5 << 10 } else { 2 << 10 };
        (covered < len).then(|| 3 * len + 4 * len.min(CONNECTION_LEN))
    }

    /// The memory for the structures that a request becomes, if its target is so long or its body has so many values that
    /// this matters. Even an empty object can become a whole definition.
    #[inline]
    pub fn cost_of_parsing(self, request: &Request<'_>) -> Option<(Rank, usize)> {
        let token_len = request.token.map_or(0, |it| it.0.len());
        let mut len = 12 * (request.path.len() + request.query.len() + token_len);
        if matches!(self, Self::Json | Self::Form | Self::Other) {
            let cost_of =
                |it: &u8| usize::from(*it == b'{') * 1_024 + usize::from(*it == b',') * 64;
            len += request.body.iter().map(cost_of).sum::<usize>();
        }
        let rank = if len <= 4 * SHORT_LEN_MAX { Rank::Urgent } else { Rank::Large };
        (2 * CONNECTION_LEN < len).then_some((rank, len))
    }
}

impl Default for Ledger {
    fn default() -> Self {
        Self::new(usize::MAX)
    }
}

impl Ledger {
    /// An empty budget of `max` bytes.
    pub const fn new(max: usize) -> Self {
        let measured = Measured { free: usize::MAX, total: 0, step: 0 };
        Self { max, used: [0; Purpose::ALL.len()], measured }
    }

    /// The size of the budget.
    pub const fn max(&self) -> usize {
        self.max
    }

    /// What all reservations for a purpose have taken.
    pub const fn used(&self, purpose: Purpose) -> usize {
        self.used[purpose as usize]
    }

    /// Records that a reservation has grown or shrunk.
    pub const fn resize(&mut self, purpose: Purpose, from: usize, to: usize) {
        self.used[purpose as usize] = self.used[purpose as usize] - from + to;
    }

    /// The process may use `memory` bytes, and is seen to use `seen` bytes.
    pub fn on_measured(&mut self, memory: usize, seen: usize) {
        let step = memory / 16;
        // A limit also counts sockets, and the parts of buffers and pages that were never written.
        let unseen = ((16 << 20) + step).min(memory / 4) + self.used(Purpose::Connections) / 8 * 5;
        let free = memory.saturating_sub(seen + unseen);
        self.measured = Measured { free, total: self.total(), step };
    }

    /// The memory that the process has left: that of the last measurement, without the reservations that were added since.
    pub fn free(&self) -> usize {
        self.measured.free.saturating_sub(self.total().saturating_sub(self.measured.total))
    }

    /// The same, unless the process was never measured.
    pub(crate) fn measured_free(&self) -> Option<usize> {
        (self.measured.step != 0).then(|| self.free())
    }

    /// Whether memory is so short that further connections, blocking queries and cached answers get none.
    pub fn is_short(&self) -> bool {
        self.free() < 2 * self.measured.step
    }

    /// Whether a further connection may stay open.
    pub fn admits_connection(&self) -> bool {
        !self.is_short() || self.has_few_clients()
    }

    /// Whether idle connections and blocking queries must end, because something that cannot wait needs their memory.
    pub fn must_shed(&self) -> bool {
        self.free() < self.measured.step && !self.has_few_clients()
    }

    /// The longest answer that can be built without a reservation before memory runs out.
    pub fn answer_len_max(&self) -> usize {
        (self.measured.free.saturating_sub(self.measured.step / 2) / 5 * 4).max(SHORT_LEN_MAX)
    }

    /// Whether `len` more bytes fit, both into the budget and into the memory that is left.
    pub fn admits(&self, purpose: Purpose, rank: Rank, len: usize) -> bool {
        use Purpose::{Answers, Bodies, Cache, Connections, Queries, Restore, Subscriptions};
        let leaves = |reserve: usize| len.saturating_add(reserve) <= self.free();
        let is_left = match (purpose, rank) {
            (Cache, _) => !self.is_short() || self.used(Cache) + len <= self.max / 16,
            (Connections | Queries, _) => self.admits_connection(),
            (Restore, _) => true,
            (Answers | Bodies | Subscriptions, Rank::Urgent) => {
                leaves(0) || self.in_transit().saturating_add(len) <= self.max / 8
            }
            (Answers | Bodies | Subscriptions, Rank::Large) => leaves(self.measured.step / 2),
        };
        is_left && self.has_room(purpose, rank, len)
    }

    /// Stalled readers cannot lock out watchers or short requests, so these do not count all other reservations.
    fn has_room(&self, purpose: Purpose, rank: Rank, len: usize) -> bool {
        use Purpose::{Answers, Bodies, Cache, Connections, Queries, Restore, Subscriptions};
        let (total, in_transit) = (self.total(), self.in_transit());
        let fits = |used: usize, quarters: usize| {
            used.saturating_add(len) <= (self.max / 4).saturating_mul(quarters)
        };
        match (purpose, rank) {
            (Cache, _) => fits(total, 2) && fits(self.used(Cache), 1),
            (Connections | Queries, _) => fits(self.used(Connections) + self.used(Queries), 6),
            (Restore, _) => {
                let restore = self.used(Restore);
                restore <= self.max / 4
                    || fits(restore + in_transit, 4)
                    || in_transit <= self.max / 8
            }
            (Answers | Bodies | Subscriptions, Rank::Urgent) => {
                fits(in_transit, 5)
                    || len <= cost(SHORT_LEN_MAX) && fits(in_transit.saturating_sub(self.max), 5)
            }
            (Answers | Bodies | Subscriptions, Rank::Large) => {
                // A body is returned only after its answer, so the first answer must not wait for bodies.
                let bodies = if purpose == Answers { self.used(Bodies) } else { 0 };
                fits(total, 4) || in_transit - bodies + self.used(Restore) <= self.max / 8
            }
        }
    }

    /// So few connections and blocking queries go on in any case.
    const fn has_few_clients(&self) -> bool {
        self.used(Purpose::Connections) + self.used(Purpose::Queries) <= self.max / 8
    }

    fn total(&self) -> usize {
        self.used.iter().sum()
    }

    const fn in_transit(&self) -> usize {
        self.used(Purpose::Answers) + self.used(Purpose::Bodies) + self.used(Purpose::Subscriptions)
    }
}

/// The default size of the budget of an agent that may use `memory` bytes. The program itself, its stacks and the
/// spare room of its allocator need 64 MiB.
pub const fn default_for(memory: usize) -> usize {
    if memory < 128 << 20 { memory / 8 } else { (memory - (64 << 20)) / 4 }
}

/// The maximum number of connections of clients under a budget of `max` bytes.
pub const fn connections_max(max: usize) -> usize {
    max / CONNECTION_LEN * 2
}

/// A long text without the spare room of its buffer. Allocators keep that room when a buffer shrinks.
pub(crate) fn fitted(text: Vec<u8>) -> Bytes {
    let is_wasteful = SHORT_LEN_MAX < text.len() && text.len() / 8 < text.capacity() - text.len();
    if is_wasteful { Bytes::copy_from_slice(&text) } else { text.into() }
}

/// The memory for a text of `len` bytes, with the room that its buffer and the allocator leave unused.
pub const fn cost(len: usize) -> usize {
    len.saturating_add(len / 2)
}

/// The memory in which an answer of up to `len` bytes is built. A buffer that doubles exists twice for a moment, and
/// indenting makes a longer copy.
pub fn cost_of_building(len: usize, pretty: bool) -> usize {
    let doubled = 3 * len.min(2 * DOUBLED_LEN_MAX) / 2;
    len.saturating_mul(if pretty { 3 } else { 1 }).saturating_add(doubled)
}

/// Up to which length an answer is built without a reservation, under a budget of `max` bytes. Each thread may do so.
pub fn uncounted_len_max(max: usize) -> usize {
    (max / 128).clamp(SHORT_LEN_MAX, FIRST_PIECE_LEN)
}

/// The length of the first piece of a long list.
pub const FIRST_PIECE_LEN: usize = 2 << 20;

/// The reservation of a connection. It covers an answer of up to this length.
pub const CONNECTION_LEN: usize = 16 << 10;

/// Answers and bodies up to this length are [urgent](Rank::Urgent).
pub const SHORT_LEN_MAX: usize = 128 << 10;

#[cfg(test)]
mod tests {
    use super::Purpose::*;
    use super::*;

    const MIB: usize = 1 << 20;

    fn with(reservations: &[(Purpose, usize)]) -> Ledger {
        let mut ledger = Ledger::new(64 * MIB);
        reservations.iter().for_each(|(purpose, mib)| ledger.resize(*purpose, 0, mib * MIB));
        ledger
    }

    #[test]
    fn a_large_request_needs_room_unless_it_is_nearly_alone() {
        let admits =
            |reservations: &[_], mib| with(reservations).admits(Answers, Rank::Large, mib * MIB);
        assert!(admits(&[(Answers, 30), (Queries, 30)], 4));
        assert!(!admits(&[(Answers, 30), (Queries, 30)], 5));
        assert!(admits(&[(Bodies, 8), (Connections, 90)], 120));
        assert!(!admits(&[(Restore, 9)], 120));
        assert!(admits(&[(Bodies, 64)], 9) && !admits(&[(Bodies, 64), (Answers, 9)], 1));
    }

    #[test]
    fn watchers_and_short_requests_go_on_while_large_ones_fill_the_budget() {
        for full in [with(&[(Answers, 64), (Restore, 64)]), with(&[(Answers, 128)])] {
            assert!(full.admits(Answers, Rank::of_len(100_000), 150_000));
            assert!(full.admits(Queries, Rank::Urgent, 8_000));
            assert!(!full.admits(Answers, Rank::of_len(200_000), 300_000));
            assert!(!full.admits(Cache, Rank::Large, 1));
        }
        assert!(!with(&[(Answers, 144)]).admits(Answers, Rank::Urgent, 1));
        assert!(!with(&[(Connections, 48), (Queries, 48)]).admits(Queries, Rank::Urgent, 1));
    }

    #[test]
    fn a_large_restore_waits_until_it_fits_or_is_nearly_alone() {
        let goes_on = |restore, answers| {
            with(&[(Restore, restore), (Answers, answers)]).admits(Restore, Rank::Urgent, 0)
        };
        assert!(goes_on(16, 70) && goes_on(30, 34) && goes_on(90, 8));
        assert!(!goes_on(30, 35) && !goes_on(90, 9));
    }

    /// A process of 320 MiB, of which 284 can be resident.
    fn measured(reservations: &[(Purpose, usize)], resident: usize) -> Ledger {
        let mut ledger = with(reservations);
        ledger.on_measured(320 * MIB, resident * MIB);
        ledger
    }

    #[test]
    fn a_large_request_needs_memory_that_is_really_left_even_if_it_is_alone() {
        let mut ledger = measured(&[], 208);
        assert_eq!([66, 67].map(|it| ledger.admits(Answers, Rank::Large, it * MIB)), [true, false]);
        ledger.resize(Bodies, 0, 6 * MIB);
        assert_eq!([60, 61].map(|it| ledger.admits(Answers, Rank::Large, it * MIB)), [true, false]);
    }

    #[test]
    fn many_watchers_are_refused_and_then_ended_as_memory_runs_out() {
        let fate = |queries, resident| {
            let ledger = measured(&[(Queries, queries)], resident);
            (ledger.admits(Queries, Rank::Urgent, 8_000), ledger.must_shed())
        };
        assert_eq!(
            [240, 250, 270].map(|it| fate(9, it)),
            [(true, false), (false, false), (false, true)]
        );
        assert_eq!(fate(8, 320), (true, false));
    }

    #[test]
    fn a_few_short_requests_go_on_without_any_memory_left() {
        let admits = |mib| measured(&[(Answers, mib)], 320).admits(Answers, Rank::Urgent, 150_000);
        assert_eq!([7, 8].map(admits), [true, false]);
    }

    #[test]
    fn only_a_body_that_is_parsed_into_many_objects_needs_more_room() {
        let cost = |path, count| {
            let body = "{},".repeat(count).into();
            let request = Request::new(crate::wire::http::Method::Put, path, "", body);
            request.route().body.cost_of_parsing(&request)
        };
        assert!(cost("/v1/agent/service/register", 24_000).is_some_and(|it| 20 * MIB < it.1));
        assert_eq!(cost("/v1/txn", 400).map(|it| it.0), Some(Rank::Urgent));
        assert_eq!([cost("/v1/txn", 20), cost("/v1/kv/a", 24_000)], [None; 2]);
    }

    #[test]
    fn a_budget_without_a_limit_admits_everything() {
        assert!(Purpose::ALL.iter().all(|it| Ledger::default().admits(*it, Rank::Large, 1 << 30)));
    }
}
