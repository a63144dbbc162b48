//! Shares tokio's blocking pool, which has as few as four threads under a limit of memory.
//!
//! The pool is for the disk. Each of the agent's own tasks waits for its last job before it adds another, and so takes at
//! most one thread. Jobs that clients can cause in any number need a [`BlockingShare`].

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, spawn_blocking};

/// The threads that one kind of job may take.
#[derive(Debug)]
pub(crate) struct BlockingShare(Arc<Semaphore>);

impl BlockingShare {
    pub(crate) fn new(threads: usize) -> Self {
        Self(Arc::new(Semaphore::new(threads)))
    }

    /// Waits for a thread, and starts `job` there. If the future is dropped before that, the job does not run.
    pub(crate) async fn spawn<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let permit = Arc::clone(&self.0).acquire_owned().await;
        spawn_blocking(move || {
            let _permit = permit;
            job()
        })
    }
}

#[test]
fn jobs_that_hang_leave_the_other_threads_free_and_do_not_pile_up() {
    use std::time::Duration;

    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.max_blocking_threads(2).enable_time().build().unwrap().block_on(async {
        let (share, (end, ended)) = (BlockingShare::new(1), std::sync::mpsc::channel::<()>());
        let hanging = share.spawn(move || ended.recv()).await;
        let abandoned = share.spawn(|| unreachable!("its caller has given up"));
        tokio::time::timeout(Duration::from_millis(1), abandoned).await.unwrap_err();
        spawn_blocking(move || end.send(())).await.unwrap().unwrap();
        hanging.await.unwrap().unwrap();
        assert_eq!(share.spawn(|| 7).await.await.unwrap(), 7);
    });
}
