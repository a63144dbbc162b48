//! Lets one task wait for many sources, and poll only those that have woken it.

use std::array;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// A waker for each source of a task.
#[derive(Default)]
pub(super) struct Sources<const N: usize>(Option<[Source; N]>);

/// A queue or a timer.
pub(super) struct Source {
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    may_be_ready: AtomicBool,
    task: Waker,
}

impl<const N: usize> Sources<N> {
    /// The sources, which wake the task of `cx`.
    #[inline]
    pub(super) fn of(&mut self, cx: &Context<'_>) -> &[Source; N] {
        // `will_wake` also compares tables of functions, and some builds have two copies of tokio's.
        self.0.take_if(|it| it[0].signal.task.data() != cx.waker().data());
        self.0.get_or_insert_with(|| {
            array::from_fn(|_| {
                let signal =
                    Arc::new(Signal { may_be_ready: true.into(), task: cx.waker().clone() });
                Source { waker: Arc::clone(&signal).into(), signal }
            })
        })
    }
}

impl Source {
    /// Calls `poll`, which takes items and returns their number, unless it would be pending. Returns whether there were
    /// any. A source that is ready without items has ended.
    pub(super) fn take(&self, poll: impl FnOnce(&mut Context<'_>) -> Poll<usize>) -> bool {
        let flag = &self.signal.may_be_ready;
        let has_items = flag.load(Ordering::Acquire)
            && flag.swap(false, Ordering::AcqRel)
            && matches!(poll(&mut Context::from_waker(&self.waker)), Poll::Ready(1..));
        if has_items {
            self.renew();
        }
        has_items
    }

    /// The source does not have the waker, so it must be polled.
    pub(super) fn renew(&self) {
        self.signal.may_be_ready.fetch_or(true, Ordering::AcqRel);
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.may_be_ready.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[tokio::test]
async fn a_quiet_source_is_polled_once_and_no_item_of_a_busy_one_is_lost() {
    let (sender, mut queue) = tokio::sync::mpsc::channel(4);
    std::thread::spawn(move || (0..1_000).try_for_each(|it| sender.blocking_send(it)));
    let (mut sources, mut items, mut polls) = (Sources::default(), Vec::new(), 0);
    let taking = std::future::poll_fn(|cx| {
        let [quiet, busy] = sources.of(cx);
        quiet.take(|_| {
            polls += 1;
            Poll::Pending
        });
        while busy.take(|cx| queue.poll_recv_many(cx, &mut items, 2)) {}
        if items.len() < 1_000 { Poll::Pending } else { Poll::Ready(()) }
    });
    taking.await;
    assert_eq!((items, polls), (Vec::from_iter(0..1_000), 1));
}
