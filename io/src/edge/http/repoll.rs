//! Saves a thread switch when a connection wakes its own task.
//!
//! hyper passes the body of a request through a channel whose ends are in the same task. tokio takes the
//! wake-up for a sign of a busy thread: it queues the task and wakes another thread, which costs more than
//! the request.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// Polls a future a second time if it was woken during the first. A wake-up during the second poll reaches the
/// task, so a future that keeps yielding lets other tasks run.
#[derive(Debug, Default)]
pub(super) struct Repoll(Option<(Arc<Relay>, Waker)>);

/// The waker that the future sees.
#[derive(Debug)]
struct Relay {
    task: Waker,
    state: AtomicU8,
}

/// The first poll is in progress.
const POLLING: u8 = 1;
/// The future was woken since the first poll started.
const WOKEN: u8 = 2;

impl Repoll {
    pub(super) fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.0.take_if(|(relay, _)| !relay.task.will_wake(cx.waker()));
        let (relay, waker) = self.0.get_or_insert_with(|| {
            let relay = Arc::new(Relay { task: cx.waker().clone(), state: AtomicU8::new(0) });
            (Arc::clone(&relay), relay.into())
        });
        let cx = &mut Context::from_waker(waker);
        relay.state.store(POLLING, Ordering::Release);
        let polled = poll(cx);
        let was_woken = relay.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
        if was_woken && polled.is_pending() { poll(cx) } else { polled }
    }
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake_by_ref();
        }
    }
}

#[test]
fn a_wake_up_causes_a_second_poll_or_reaches_the_task() {
    struct Task(AtomicU8);
    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    let mut repoll = Repoll::default();
    for (yields, want) in [(0, (1, 0)), (1, (2, 0)), (9, (2, 1))] {
        let task = Arc::new(Task(AtomicU8::new(0)));
        let mut wakers = Vec::new();
        _ = repoll.poll(&Context::from_waker(&Arc::clone(&task).into()), |cx| {
            if wakers.len() < yields {
                cx.waker().wake_by_ref();
            }
            wakers.push(cx.waker().clone());
            Poll::<()>::Pending
        });
        assert_eq!((wakers.len(), task.0.swap(0, Ordering::Relaxed)), want, "{yields} yields");
        wakers[0].wake_by_ref();
        assert_eq!(task.0.load(Ordering::Relaxed), 1, "a later wake-up was lost");
    }
}
