//! A timer for a deadline that moves with each frame.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Poll, ready};

use tokio::time::{Instant, Sleep, sleep_until};

/// Stays set while the deadline moves back. A new timer for each wait would cost a lock, and often a system call.
#[derive(Debug, Default)]
pub(super) struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Waits until `deadline`.
    pub(super) fn at(&mut self, deadline: Instant) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
            if deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() == deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
            timer.as_mut().poll(cx)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_last_deadline_counts() {
    use tokio::time::{Duration, timeout};

    let (mut alarm, second) = (Alarm::default(), Duration::from_secs(1));
    for (abandoned, last) in [(2, 9), (9, 2), (5, 5)] {
        let start = Instant::now();
        assert!(timeout(second, alarm.at(start + second * abandoned)).await.is_err());
        alarm.at(start + second * last).await;
        assert_eq!(start.elapsed(), second * last);
    }
}
