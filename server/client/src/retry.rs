//! When a failed request is repeated.
//!
//! The pause grows, and is at least as long as the answer's `Retry-After`.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::time::{Instant, sleep_until};
use tribune_base::backoff::Backoff;

use crate::{ApiClient, Reply, RequestError};

/// The pauses of a loop. They grow while it fails, and are at least as long as the agent asks.
#[derive(Clone, Debug)]
pub struct Retry {
    backoff: Backoff,
    failures: u32,
    /// `None`: the last attempt has not failed.
    resume_at: Option<Instant>,
}

impl Default for Retry {
    fn default() -> Self {
        Self::new(Backoff { first: Duration::from_millis(250), max: Duration::from_secs(5) })
    }
}

impl Retry {
    pub const fn new(backoff: Backoff) -> Self {
        Self { backoff, failures: 0, resume_at: None }
    }

    /// Call this before each attempt. Cancel safe.
    pub async fn wait(&mut self) {
        match self.resume_at {
            Some(at) => sleep_until(at).await,
            None => self.failures = 0,
        }
        self.resume_at = None;
    }

    /// Records that the attempt has failed. Returns the pause before the next one.
    pub fn fail(&mut self, api: &ApiClient) -> Duration {
        self.failures = self.failures.saturating_add(self.resume_at.is_none().into());
        let pause = self.backoff.pause(self.failures).max(api.retry_after());
        self.resume_at = Some(Instant::now() + pause);
        pause
    }

    /// The number of attempts in a row that have failed.
    pub const fn failures(&self) -> u32 {
        self.failures
    }
}

impl ApiClient {
    /// Whether a request that has worked may work again after this error. A file can get a new token.
    pub fn may_recover(&self, error: &RequestError) -> bool {
        error.is_transient() || error.is_forbidden() && self.token_from_file().is_some()
    }

    /// Like [`request`](Self::request), but repeats it for up to `time_max` while it exceeds a rate limit.
    pub async fn request_throttled(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
        time_max: Duration,
    ) -> Result<Reply, RequestError> {
        let (mut retry, start) = (Retry::default(), Instant::now());
        loop {
            retry.wait().await;
            let reply = self.request(method, path, query, body.clone()).await?;
            if !reply.is_rate_limited() || time_max < start.elapsed() + retry.fail(self) {
                return Ok(reply);
            }
        }
    }
}

impl Reply {
    /// Whether the request has exceeded a rate limit, and has had no effect. A leader refuses a write with 503.
    pub fn is_rate_limited(&self) -> bool {
        self.status == 429
            || self.status == 503 && String::from_utf8_lossy(&self.body).contains("rate limit")
    }
}
