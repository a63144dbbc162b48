//! Decides when a program gets which signal, and when it has ended.
//!
//! ```text
//!  Running ──► Settling ──► Stopping ──► Killed ──► Ended
//!     └────── on_stop ─────────┘
//! ```
//!
//! HAProxy drops signals while it starts or reloads. So for a program with a reload signal, signals are held back
//! during that time: for at least a second, and at most 30. A reload signal waits until a script has started a process
//! that handles it. If bash has a trap for `EXIT`, the signal waits only five seconds.

use std::time::Duration;

use rustix::process::Signal;
use tokio::time::Instant;

use super::recipients::Readiness;

#[derive(Debug)]
pub(super) struct Life {
    phase: Phase,
    /// When the phase ends at the latest.
    deadline: Option<Instant>,
    leftover_grace: Option<Duration>,
    /// A signal that waits for its handler, until this time.
    reload: Option<(Signal, Instant)>,
    /// The start or reload that may still be under way.
    loading: Option<Loading>,
    /// When a stop reaches the processes that it has spared.
    sweep_at: Option<Instant>,
    has_swept: bool,
    pub(super) was_killed: bool,
}

/// A time in which the program loads its files, and may drop signals.
#[derive(Clone, Copy, Debug)]
struct Loading {
    since: Instant,
    /// The reload signal, if it has found a handler. Only then does the handler show the end.
    handled: Option<Signal>,
    /// What that signal has found. A program that had blocked it may never unblock it.
    found: Readiness,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Phase {
    Running,
    /// The program has left processes behind. A daemon needs a moment to start its own session.
    Settling,
    Stopping,
    Killed,
    Ended,
}

/// The most important process that still runs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Census {
    /// With what the signal that waits would do.
    Leader(Readiness),
    /// One that was asked to end.
    Draining,
    Leftovers,
    Empty,
}

/// What the caller does before it asks again.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Step {
    /// Wait for the end of the leader.
    Wait,
    /// Wait for a moment.
    Poll,
    /// Wait for a longer moment.
    Doze,
    /// Ask the processes to end that were not yet asked.
    Sweep,
    /// Send the signal to its recipients.
    Tell(Signal),
    /// Send the signal to all processes.
    Broadcast(Signal),
    End,
}

impl Life {
    pub(super) const fn new(leftover_grace: Option<Duration>) -> Self {
        Self {
            phase: Phase::Running,
            deadline: None,
            leftover_grace,
            reload: None,
            loading: None,
            sweep_at: None,
            has_swept: false,
            was_killed: false,
        }
    }

    pub(super) fn reload(&self) -> Option<Signal> {
        self.reload.map(|it| it.0)
    }

    /// A program that reloads by a signal has started.
    pub(super) const fn on_start(&mut self, now: Instant) {
        self.loading = Some(Loading { since: now, handled: None, found: Readiness::Unknown });
    }

    /// The signal whose handler returns at the end of the current reload.
    pub(super) fn awaited_handler(&self) -> Option<Signal> {
        self.loading?.handled
    }

    /// Whether the program may still drop signals. `readiness` is that of the [awaited handler](Self::awaited_handler).
    pub(super) fn poll_loading(&mut self, readiness: Option<Readiness>, now: Instant) -> bool {
        let Some(loading) = self.loading else { return false };
        let is_ready = readiness.is_none_or(|it| it == Readiness::Ready || it == loading.found);
        let duration = if is_ready { LOADING_MIN } else { LOADING_MAX };
        self.loading.take_if(|it| it.since + duration <= now);
        self.loading.is_some()
    }

    pub(super) fn has_ended(&self) -> bool {
        self.phase == Phase::Ended
    }

    pub(super) fn on_reload(&mut self, signal: Signal, now: Instant) {
        self.reload.get_or_insert((signal, now + HANDLER_WAIT));
    }

    /// Only a job that ends by itself may leave processes behind. A shell reports a signal as 128 plus its number.
    pub(super) fn on_leader_end(&mut self, code: Option<i32>) {
        if code.is_none_or(|it| (129..160).contains(&it)) {
            self.leftover_grace.get_or_insert(ORPHAN_GRACE);
        }
    }

    /// A second stop can only shorten the grace.
    pub(super) fn on_stop(&mut self, grace: Duration, now: Instant) {
        self.sweep_within(grace / 4 * 3, now);
        match self.phase {
            Phase::Running | Phase::Settling => self.enter(Phase::Stopping, grace, now),
            Phase::Stopping => {
                self.deadline = self.deadline.into_iter().chain(now.checked_add(grace)).min();
            }
            Phase::Killed | Phase::Ended => {}
        }
    }

    fn sweep_within(&mut self, time: Duration, now: Instant) {
        self.sweep_at = self.sweep_at.into_iter().chain(now.checked_add(time)).min();
    }

    pub(super) fn next(&mut self, census: Census, now: Instant) -> Step {
        let is_due = self.deadline.is_some_and(|it| it <= now);
        let (phase, time, step) = match (self.phase, census, self.leftover_grace) {
            (Phase::Ended, ..)
            | (_, Census::Empty, _)
            | (Phase::Running, Census::Leftovers, None) => (Phase::Ended, Duration::MAX, Step::End),
            (Phase::Running, Census::Leader(Readiness::Starting), _) => return Step::Doze,
            (Phase::Running, Census::Leader(readiness), _) => {
                let idle = if self.reload.is_some() { Step::Poll } else { Step::Wait };
                let has_handler = matches!(readiness, Readiness::Ready | Readiness::Deferred);
                let due = self.reload.take_if(|it| has_handler || it.1 <= now);
                let Some((signal, _)) = due else { return idle };
                let handled = has_handler.then_some(signal);
                self.loading = Some(Loading { since: now, handled, found: readiness });
                return Step::Tell(signal);
            }
            (Phase::Running, Census::Leftovers, _) => (Phase::Settling, SETTLING, Step::Poll),
            (Phase::Settling, _, Some(grace)) if is_due => {
                self.has_swept = true;
                (Phase::Stopping, grace, Step::Broadcast(Signal::TERM))
            }
            (Phase::Stopping, ..) if is_due => {
                (Phase::Killed, DEATH_WAIT, Step::Broadcast(Signal::KILL))
            }
            (Phase::Stopping, ..) if !self.has_swept => {
                if census == Census::Leftovers {
                    self.sweep_within(SETTLING, now);
                }
                self.has_swept = self.sweep_at.is_some_and(|it| it <= now);
                return if self.has_swept { Step::Sweep } else { Step::Poll };
            }
            (Phase::Killed, ..) if is_due => (Phase::Ended, Duration::MAX, Step::End),
            _ => return Step::Poll,
        };
        self.enter(phase, time, now);
        step
    }

    fn enter(&mut self, phase: Phase, time: Duration, now: Instant) {
        (self.phase, self.deadline, self.reload) = (phase, now.checked_add(time), None);
        self.was_killed |= phase == Phase::Killed;
    }
}

/// A program that starts would die of a signal, and `haproxy` ignores it while it reloads.
const HANDLER_WAIT: Duration = Duration::from_secs(5);

/// `haproxy` drops signals just after its start, and keeps its handler for a moment after a reload signal.
const LOADING_MIN: Duration = Duration::from_secs(1);

/// A program may never install its handler again.
const LOADING_MAX: Duration = Duration::from_secs(30);

const ORPHAN_GRACE: Duration = Duration::from_secs(5);

const SETTLING: Duration = Duration::from_millis(100);

/// SIGKILL does not end a process of another user, or one that waits for a broken disk.
const DEATH_WAIT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::Census::{Draining, Empty, Leader, Leftovers};
    use super::Step::{Broadcast, End, Poll, Sweep, Tell, Wait};
    use super::*;

    const GRACE: Duration = Duration::from_secs(30);

    #[track_caller]
    fn check(life: &mut Life, start: Instant, steps: &[(u64, Census, Step)]) {
        for &(second, census, step) in steps {
            assert_eq!(life.next(census, start + Duration::from_secs(second)), step, "at {second}");
        }
    }

    #[test]
    fn a_program_drains_without_a_limit_and_then_its_leftovers_are_stopped() {
        let steps = [
            (0, Draining, Poll),
            (100, Draining, Poll),
            (101, Leftovers, Poll),
            (102, Leftovers, Broadcast(Signal::TERM)),
            (131, Leftovers, Poll),
            (132, Leftovers, Broadcast(Signal::KILL)),
            (133, Empty, End),
        ];
        check(&mut Life::new(Some(GRACE)), Instant::now(), &steps);
    }

    #[test]
    fn a_reload_lasts_until_its_signal_has_a_handler_again() {
        use Readiness::{Deferred, Ready, Unknown};
        for (before, steps) in [
            (Ready, [(0, Ready, true), (9, Unknown, true), (10, Ready, false)]),
            (Ready, [(1, Unknown, true), (29, Unknown, true), (30, Unknown, false)]),
            (Ready, [(1, Deferred, true), (9, Deferred, true), (10, Ready, false)]),
            (Deferred, [(0, Deferred, true), (1, Unknown, true), (2, Deferred, false)]),
        ] {
            let (mut life, start) = (Life::new(None), Instant::now());
            life.on_reload(Signal::USR2, start);
            check(&mut life, start, &[(0, Leader(before), Tell(Signal::USR2))]);
            assert_eq!(life.awaited_handler(), Some(Signal::USR2));
            for (second, readiness, is_loading) in steps {
                let now = start + Duration::from_secs(second);
                assert_eq!(life.poll_loading(Some(readiness), now), is_loading, "at {second}");
            }
        }
    }

    #[test]
    fn a_start_and_a_reload_without_a_handler_last_one_second() {
        let (mut started, mut reloaded, start) = (Life::new(None), Life::new(None), Instant::now());
        let began = start + HANDLER_WAIT;
        started.on_start(began);
        reloaded.on_reload(Signal::USR2, start);
        assert_eq!(reloaded.next(Leader(Readiness::Unknown), began), Tell(Signal::USR2));
        for mut life in [started, reloaded] {
            assert_eq!(life.awaited_handler(), None);
            assert!(life.poll_loading(None, began + Duration::from_millis(999)));
            assert!(!life.poll_loading(None, began + Duration::from_secs(1)));
        }
    }

    #[test]
    fn a_job_may_leave_a_server_unless_it_is_stopped() {
        let (mut life, now) = (Life::new(None), Instant::now());
        check(&mut Life::new(None), now, &[(0, Leftovers, End)]);
        [Duration::MAX, GRACE, 2 * GRACE].into_iter().for_each(|it| life.on_stop(it, now));
        let steps = [
            (22, Draining, Poll),
            (23, Draining, Sweep),
            (29, Leftovers, Poll),
            (30, Leftovers, Broadcast(Signal::KILL)),
            (35, Leftovers, End),
        ];
        check(&mut life, now, &steps);
    }

    #[test]
    fn a_reload_waits_a_while_for_its_handler_and_is_sent_once() {
        let (mut life, now) = (Life::new(None), Instant::now());
        let [starting, ready] = [Readiness::Unknown, Readiness::Ready].map(Leader);
        for (second, census) in [(1, ready), (5, starting)] {
            life.on_reload(Signal::HUP, now);
            let steps =
                [(0, starting, Poll), (second, census, Tell(Signal::HUP)), (9, ready, Wait)];
            check(&mut life, now, &steps);
        }
    }
}
