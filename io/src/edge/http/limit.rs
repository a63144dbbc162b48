//! Responses to clients whose connections are refused.

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tracing::warn;
use tribune_base::time::Duration;

use crate::limit::Refusal;
use crate::net::Stream;

/// Refuses connections that exceed a limit. Warns the operator if the limit is that of open files.
#[derive(Debug)]
pub(super) struct Refusals {
    permits: Arc<Semaphore>,
    warned_at: Option<Instant>,
}

impl Default for Refusals {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(REFUSALS_MAX)), warned_at: None }
    }
}

impl Refusals {
    /// Returns a future that sends the error and closes the connection. If too many connections are being
    /// refused already, closes this one at once and returns `None`.
    pub(super) fn refuse<S: Stream>(
        &mut self,
        stream: S,
        refusal: Refusal,
    ) -> Option<impl Future<Output = ()> + Send + use<S>> {
        let is_due = self.warned_at.is_none_or(|it| WARN_INTERVAL <= it.elapsed());
        if refusal == Refusal::Agent && is_due {
            self.warned_at = Some(Instant::now());
            warn!(
                "this agent refuses clients, because it has as many connections as its memory or its limit of \
                 open files allows; raise that limit"
            );
        }
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        Some(async move {
            refuse(stream, refusal).await;
            drop(permit);
        })
    }
}

/// Sends the reason to the client and closes the connection.
async fn refuse<S: Stream>(mut stream: S, refusal: Refusal) {
    let (status, text) = match refusal {
        Refusal::Address => (
            "429 Too Many Requests",
            "Your IP is issuing too many concurrent connections, please rate limit your calls\n",
        ),
        Refusal::Agent => (
            "503 Service Unavailable",
            "This agent has as many connections as its memory or its limit of open files allows: close some, \
             raise that limit, or ask another agent\n",
        ),
    };
    let response = format!(
        "HTTP/1.1 {status}\r\nContent-Type: text/plain; charset=utf-8\r\n\
         Retry-After: 1\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{text}",
        text.len()
    );
    let refuse = async {
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await?;
        // Closing a connection with unread bytes resets it, and the client may then lose the
        // response.
        while stream.read(&mut [0; 1_024]).await? != 0 {}
        Ok::<_, std::io::Error>(())
    };
    // An error means that the client has already disconnected.
    let _ = timeout(REFUSE_MAX, refuse).await;
}

/// How long a refused client may take to read the response and close the connection.
const REFUSE_MAX: Duration = Duration::from_secs(1);

/// The maximum number of refused clients that receive a response at the same time. Others are
/// disconnected without one.
const REFUSALS_MAX: usize = 16;

/// The minimum time between two warnings about refused clients.
const WARN_INTERVAL: Duration = Duration::from_mins(1);
