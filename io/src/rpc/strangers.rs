//! Connections whose peers have proven nothing yet. They make room for new ones, so that silent hosts cannot
//! keep agents out.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use tokio::sync::mpsc;

/// A channel to each such connection, the oldest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct Strangers(Arc<Mutex<VecDeque<mpsc::Sender<()>>>>);

impl Strangers {
    /// Runs a handshake. `None`: the connection has to make room.
    pub(super) async fn run<T>(&self, handshake: impl Future<Output = T>) -> Option<T> {
        let (close, mut closed) = mpsc::channel(1);
        self.open().push_back(close);
        tokio::select! {
            biased;
            result = handshake => Some(result),
            _ = closed.recv() => None,
        }
    }

    /// Ends the oldest handshake, if there is one.
    pub(super) async fn close_oldest(&self) {
        let oldest = self.open().pop_front();
        if let Some(oldest) = oldest
            && oldest.try_send(()).is_ok()
        {
            oldest.closed().await;
        }
    }

    /// The queue, which begins with an unfinished handshake.
    fn open(&self) -> MutexGuard<'_, VecDeque<mpsc::Sender<()>>> {
        let mut queue = self.0.lock().expect("no code panics while it holds the lock");
        while queue.pop_front_if(|it| it.is_closed()).is_some() {}
        queue
    }
}

#[tokio::test]
async fn only_the_oldest_unfinished_handshake_makes_room() {
    let strangers = Strangers::default();
    assert_eq!(strangers.run(async {}).await, Some(()));
    let (silent, newer) =
        (strangers.run(std::future::pending::<()>()), strangers.run(strangers.close_oldest()));
    assert_eq!(tokio::join!(biased; silent, newer), (None, Some(())));
}
