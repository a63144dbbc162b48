//! Keeps a write going after its connection or its stream has ended.
//!
//! A client that closes only its sending direction, as `nc -N` does, gets its response. But its write counts as
//! abandoned, so it fails with 500 if a later one has overtaken it. Its blocking query ends after half a second, and a
//! slow response comes in several pieces.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::runtime::Handle;
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_base::bug;

use crate::handle::AgentHandle;
use crate::http_server::without_client;

/// A write that the agent has read whole. If this is dropped, the write continues in a task of its own, unless there are too
/// many of these. It then counts for no limit on connections.
pub(super) struct Uncancelled<'a, F: Future<Output: Send> + Send + 'static> {
    /// `None`: it has ended.
    write: Option<Pin<Box<F>>>,
    /// The length of the request.
    len: usize,
    agent: &'a AgentHandle,
}

impl<'a, F: Future<Output: Send> + Send + 'static> Uncancelled<'a, F> {
    pub(super) const fn new(write: Pin<Box<F>>, len: usize, agent: &'a AgentHandle) -> Self {
        Self { write: Some(write), len, agent }
    }
}

impl<F: Future<Output: Send> + Send + 'static> Future for Uncancelled<'_, F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let write = self.write.as_mut().expect("a future is not polled after its end");
        let output = ready!(write.as_mut().poll(cx));
        self.write = None;
        Poll::Ready(output)
    }
}

impl<F: Future<Output: Send> + Send + 'static> Drop for Uncancelled<'_, F> {
    fn drop(&mut self) {
        let Some(write) = self.write.take() else { return };
        let len = u32::try_from(CONNECTION_LEN + self.len).unwrap_or(u32::MAX);
        let room = Arc::clone(&self.agent.shared().edge.abandoned_writes);
        if self.agent.view().orders_writes
            && !bug!(X06)
            && let Ok(permit) = room.try_acquire_many_owned(len)
            && let Ok(runtime) = Handle::try_current()
        {
            // The write has the reservation of its body.
            let reservation = self.agent.budget().record(Purpose::Connections, CONNECTION_LEN);
            runtime.spawn(without_client(async move {
                let _room = (permit, reservation);
                write.await;
            }));
        }
    }
}
