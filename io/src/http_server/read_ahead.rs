//! hyper reads nothing while it has bytes of a further request. So the end of the input would stay unnoticed behind
//! pipelined requests, and they would all be executed for a client that has gone.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::time::{Instant, Sleep, sleep};
use tribune_api::memory::{Purpose, Rank};
use tribune_base::time::Duration;

use crate::admission::{MemoryBudget, Reservation};

/// Decides when a connection reads further requests into a buffer of its own.
pub(super) struct ReadAhead {
    /// The number of the request that they wait for.
    request: u64,
    /// When that request counts as slow.
    begins: Pin<Box<Sleep>>,
    reservation: Reservation,
}

impl ReadAhead {
    pub(super) fn new(request: u64, budget: &MemoryBudget) -> Self {
        let reservation = budget.record(Purpose::Bodies, 0);
        Self { request, begins: Box::pin(sleep(DELAY)), reservation }
    }

    /// Whether the buffer may grow to `len` bytes while the request with this number has no response.
    pub(super) fn poll_room(
        &mut self,
        cx: &mut Context<'_>,
        request: u64,
        len: usize,
    ) -> Poll<bool> {
        if std::mem::replace(&mut self.request, request) != request {
            self.begins.as_mut().reset(Instant::now() + DELAY);
        }
        ready!(self.begins.as_mut().poll(cx));
        // The buffer doubles when it grows.
        let rank = Rank::of_len(len);
        Poll::Ready(len <= LEN_MAX && self.reservation.grow_to(rank, 2 * len).is_ok())
    }
}

/// A client whose requests are answered sooner costs no buffer.
const DELAY: Duration = Duration::from_millis(50);

/// By default, the buffers of both machines hold less. So a client that has gone has not sent more.
const LEN_MAX: usize = 16 << 20;
