//! Deadlines for clients that start a request and do not complete it.
//!
//! A connection may be idle between requests for [`Timeouts::idle`]. The head of a request must be
//! complete within [`Timeouts::head`]. After that, the client must send [`BODY_STEP`] bytes of the
//! body in every [`BODY_PAUSE_MAX`], so a long upload may take any time.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::Context;

use tokio::time::Sleep;
use tribune_base::time::Duration;

/// The configured time limits of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timeouts {
    /// From the first byte of a request to the end of its head.
    pub head: Duration,
    /// Between two requests. `None`: no limit.
    pub idle: Option<Duration>,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { head: HEAD_MAX, idle: None }
    }
}

/// The phase of one connection. Clones share it. All of them belong to the task of the connection,
/// so relaxed memory ordering is sufficient.
#[derive(Clone, Debug, Default)]
pub(super) struct Phase(Arc<AtomicU8>);

/// No byte has arrived since the last response.
const IDLE: u8 = 0;
/// A part of a request's head has arrived.
const RECEIVING_HEAD: u8 = 1;
/// The head is complete, and the response is not sent yet.
const RESPONDING: u8 = 2;
/// Idle, and the deadline has not noticed the last response yet.
const RESPONDED: u8 = 3;

/// Marks the connection as busy with a response. Dropping it makes the connection idle.
#[derive(Debug)]
pub(super) struct ResponseGuard(Phase);

/// The deadline for the head of a request.
#[derive(Debug)]
pub(super) struct HeadDeadline {
    phase: Phase,
    timeouts: Timeouts,
    /// The phase whose time is limited, and its end.
    timer: Option<(u8, Pin<Box<Sleep>>)>,
}

impl Phase {
    /// Records that bytes have arrived.
    pub(super) fn received(&self) {
        if matches!(self.0.load(Ordering::Relaxed), IDLE | RESPONDED) {
            self.0.store(RECEIVING_HEAD, Ordering::Relaxed);
        }
    }

    /// Whether a part of a request's head has arrived, but not its end.
    pub(super) fn is_in_head(&self) -> bool {
        self.0.load(Ordering::Relaxed) == RECEIVING_HEAD
    }

    /// Whether a request has its whole head, and its response is not sent yet.
    pub(super) fn is_responding(&self) -> bool {
        self.0.load(Ordering::Relaxed) == RESPONDING
    }

    /// Records that the head of a request is complete.
    pub(super) fn start_response(&self) -> ResponseGuard {
        self.0.store(RESPONDING, Ordering::Relaxed);
        ResponseGuard(self.clone())
    }
}

impl Drop for ResponseGuard {
    fn drop(&mut self) {
        self.0.0.store(RESPONDED, Ordering::Relaxed);
    }
}

impl HeadDeadline {
    pub(super) const fn new(phase: Phase, timeouts: Timeouts) -> Self {
        Self { phase, timeouts, timer: None }
    }

    /// Returns whether the client has exceeded the deadline. If not, wakes the task at the deadline. The task
    /// must call this whenever its connection is pending.
    pub(super) fn has_passed(&mut self, cx: &mut Context<'_>) -> bool {
        let mut phase = self.phase.0.load(Ordering::Relaxed);
        self.timer.take_if(|it| it.0 != phase);
        if phase == RESPONDED {
            phase = IDLE;
            self.phase.0.store(IDLE, Ordering::Relaxed);
        }
        let limit = match (phase, self.timeouts.idle) {
            (RECEIVING_HEAD, _) => self.timeouts.head,
            (IDLE, Some(limit)) => limit,
            _ => return false,
        };
        let (_, timer) =
            self.timer.get_or_insert_with(|| (phase, Box::pin(tokio::time::sleep(limit))));
        timer.as_mut().poll(cx).is_ready()
    }
}

/// The default of [`Timeouts::head`].
pub(super) const HEAD_MAX: Duration = Duration::from_secs(10);

/// The maximum time for the next [`BODY_STEP`] bytes of a body, or for its end.
pub(super) const BODY_PAUSE_MAX: Duration = Duration::from_secs(10);

/// The number of bytes after which the deadline of a body is extended.
pub(super) const BODY_STEP: usize = 1 << 10;
