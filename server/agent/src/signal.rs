//! Signals, as a stream of typed events.
//!
//! | signal | effect |
//! |---|---|
//! | INT | leave the cluster and stop; servers only stop unless `skip_leave_on_interrupt = false` |
//! | TERM | stop; client agents, and others with `leave_on_terminate`, leave first |
//! | HUP | read the configuration again |
//! | USR1 | write statistics to the standard error |
//! | QUIT, ABRT, KILL | the system ends the process |
//!
//! A server that the others do not remove stops all the same, and stays a member.
//!
//! All other signals that a user can send are ignored.

use std::io;

use tokio::signal::unix::{Signal as Listener, SignalKind, signal};

/// A signal that the agent reacts to.
///
/// A second [`Interrupt`](Self::Interrupt) or [`Terminate`](Self::Terminate) while the agent is leaving
/// makes it exit at once with a failure, so that a user can press Ctrl-C again if leaving takes too long.
/// Other signals are ignored in the meantime.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // See the table in the module's documentation.
pub enum Signal {
    Interrupt,
    Terminate,
    Hangup,
    Statistics,
}

/// Receives the signals of this process from its creation on. Pending signals of the same kind count as
/// one.
#[derive(Debug)]
pub struct Signals {
    stop: StopSignals,
    hangup: Listener,
    statistics: Listener,
}

impl Signals {
    /// Replaces the default handling of signals, which would end the process. Must be called inside a Tokio
    /// runtime.
    ///
    /// # Errors
    ///
    /// The error of the system. The agent cannot start then.
    pub fn new() -> io::Result<Self> {
        // Once a signal has had a listener, it no longer ends the process. Some environments, such as
        // Valgrind, reserve a real-time signal, so an error is no reason to stop.
        for number in IGNORED.into_iter().chain(REAL_TIME) {
            drop(signal(SignalKind::from_raw(number)));
        }
        Ok(Self {
            stop: StopSignals::new()?,
            hangup: signal(SignalKind::hangup())?,
            statistics: signal(SignalKind::user_defined1())?,
        })
    }

    /// Returns the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            biased;
            signal = self.stop.next() => signal,
            _ = self.hangup.recv() => Signal::Hangup,
            _ = self.statistics.recv() => Signal::Statistics,
        }
    }

    /// Waits for the next signal that asks the process to end. Cancel safe.
    pub async fn stop(&mut self) {
        self.stop.next().await;
    }
}

/// Receives INT and TERM. Other signals keep their effect.
#[derive(Debug)]
pub struct StopSignals {
    interrupt: Listener,
    terminate: Listener,
}

impl StopSignals {
    /// Starts to listen for the signals.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Returns the next signal. Cancel safe.
    pub async fn next(&mut self) -> Signal {
        tokio::select! {
            biased;
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.terminate.recv() => Signal::Terminate,
        }
    }
}

/// Ignores HUP until there are [`Signals`], so that a reload does not end an agent that waits for its certificate.
pub(crate) fn ignore_hangup() -> io::Result<()> {
    signal(SignalKind::hangup()).map(drop)
}

/// Ignores Ctrl-Z (TSTP). It would suspend the holder of a lock, while its command continues in another process
/// group.
pub fn ignore_suspend() -> io::Result<()> {
    signal(SignalKind::from_raw(rustix::process::Signal::TSTP.as_raw())).map(drop)
}

impl Signal {
    /// Returns the name of the signal for the log.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
            Self::Hangup => "hangup",
            Self::Statistics => "user defined signal 1",
        }
    }
}

/// Ignored signals, which would end the process by default, by their numbers on Linux: USR2, ALRM, XCPU,
/// XFSZ, VTALRM, PROF, IO and PWR. With XFSZ ignored, a write beyond the file size limit returns an error
/// instead.
const IGNORED: [i32; 8] = [12, 14, 24, 25, 26, 27, 29, 30];

/// Ignored real-time signals. The C library reserves the first two.
const REAL_TIME: std::ops::RangeInclusive<i32> = 34..=64;
