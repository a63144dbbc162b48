//! How much memory each part of a request needs.

use tribune_api::endpoint::BodyFormat;
use tribune_api::http::Request;
use tribune_api::memory::{Purpose, Rank};
use tribune_base::id::Index;

use crate::contract::call::Call;

/// Memory that a request asks the [budget](crate::request::admission::Budget) for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Claim {
    /// What the memory is for.
    pub purpose: Purpose,
    /// How much the request yields to others.
    pub rank: Rank,
    /// In bytes.
    pub len: usize,
    /// What the request has reserved for its body. It cannot wait for that to be returned.
    pub(super) own_len: usize,
}

impl Claim {
    /// A restore has its memory already. With this claim it waits for the answers in progress, and is never refused.
    pub const RESTORE: Self = Self::urgent(Purpose::Restore, 0);

    /// The claim of a request that has reserved nothing else.
    pub const fn new(purpose: Purpose, rank: Rank, len: usize) -> Self {
        Self { purpose, rank, len, own_len: 0 }
    }

    /// A claim that passes the large ones.
    pub const fn urgent(purpose: Purpose, len: usize) -> Self {
        Self::new(purpose, Rank::Urgent, len)
    }

    /// A claim for an answer.
    pub const fn answer(rank: Rank, len: usize) -> Self {
        Self::new(Purpose::Answers, rank, len)
    }

    /// The claim for a body of `len` bytes, unless its connection covers that.
    pub fn for_body(body: BodyFormat, len: usize) -> Option<Self> {
        Some(Self::new(Purpose::Bodies, Rank::of_len(len), body.cost(len)?))
    }

    /// The claim for the structures that a request is parsed into, if they matter.
    pub(crate) fn for_parsing(body: BodyFormat, request: &Request<'_>) -> Option<Self> {
        let (rank, len) = body.cost_of_parsing(request)?;
        let own_len = body.cost(request.body.len()).unwrap_or(0);
        Some(Self { own_len, ..Self::new(Purpose::Bodies, rank, len) })
    }

    /// The claim for a call that [can wait](can_wait).
    pub fn of_call(call: &Call, request: &Request<'_>) -> Option<Self> {
        if !can_wait(call) {
            return None;
        }
        let read = if let Call::LookUp(lookup) = call {
            lookup.read.as_ref()
        } else if let Call::Read { read, .. } = call {
            Some(read)
        } else {
            None
        };
        let filtered = read.filter(|_| request.query.contains("filter"));
        let len = filtered.map_or(16 * request.query.len(), |it| it.query.memory_len());
        Some(Self::urgent(Purpose::Queries, WAITING_LEN + len))
    }
}

/// How much of a budget of this size the writes may take whose clients have gone.
pub fn abandoned_len_max(budget_max: usize) -> usize {
    (budget_max / 4).min(128 << 20)
}

/// Whether a call is a blocking query, or waits for a lock.
pub fn can_wait(call: &Call) -> bool {
    matches!(call, Call::Read { read, .. } if read.min_index != Index(0))
        || matches!(call, Call::Forward { wait, .. } if !wait.is_zero())
        || matches!(call, Call::LookUp(it) if it.read.is_some())
        || matches!(call, Call::Lock(_) | Call::TrackedLock(..) | Call::Events(_))
}

/// The memory of a waiting request, besides that of its parameters.
const WAITING_LEN: usize = 4 << 10;
