//! Admission control: which requests get memory and processor time, and which wait, are refused or are dropped.
//!
//! * [`Budget`] grants reservations of memory, queues the requests that do not fit, and drops slow clients.
//! * [`Allowance`] finds out how much memory the answer to one request needs.
//! * [`FairQueue`] keeps the reads that [`Costs`] has found costly from taking all threads.
//! * [`RateCounters`] limit the requests per second.
//! * [`HeldLists`] and [`SpareRequests`] limit two kinds of requests by their number.
//!
//! All threads of the shell share these machines. So a request is admitted without the thread of the
//! [`Agent`](crate::Agent).

mod allowance;
mod budget;
mod claim;
mod costs;
mod fair_queue;
mod held_lists;
mod rate;
mod slow_clients;
mod spare;

pub use self::allowance::Allowance;
pub use self::budget::{Budget, BufferId, CanAllocate, Output, QUEUE_TIMEOUT};
pub use self::claim::{Claim, abandoned_len_max, can_wait};
pub use self::costs::{CostKey, Costs, SLOW_READ};
pub use self::fair_queue::FairQueue;
pub use self::held_lists::HeldLists;
pub use self::rate::{Limit, Origin, Rate, RateCounters, Rates, network};
pub use self::slow_clients::{BODY_TIMEOUT, CHECK_INTERVAL, Mark, Reader, Upload};
pub use self::spare::{SPARE_MAX, SpareRequests};

/// Identifies a request that waits in a queue. Later requests have greater tickets.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Ticket(u64);

impl Ticket {
    const fn draw(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}
