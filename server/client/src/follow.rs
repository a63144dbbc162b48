//! The two ways to follow data: a blocking query, and a stream of changes. Both return each failure, and the next call
//! connects again after a [pause](Retry).

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::time::timeout;
use tribune_base::duration;

use crate::events::Events;
use crate::retry::Retry;
use crate::{ApiClient, Reply, RequestError, Stream};

/// Repeats a request with the index of its last answer, also if that went back.
#[derive(Clone, Debug)]
pub struct BlockingQuery {
    /// Has the parameters of the request.
    api: ApiClient,
    path: String,
    /// Zero: the next request does not wait.
    pub index: u64,
    /// How long a request waits for a change.
    pub wait: Duration,
    /// For how long a rate limit is no failure.
    pub throttled_max: Duration,
    pub retry: Retry,
}

impl BlockingQuery {
    pub fn new(api: &ApiClient, path: &str, query: &[(&'static str, &str)]) -> Self {
        let (api, path) = (api.with_parameters(query), path.to_owned());
        Self {
            api,
            path,
            index: 0,
            wait: WAIT,
            throttled_max: Duration::ZERO,
            retry: Retry::default(),
        }
    }

    /// Returns the next answer, which may equal the last one. Its status is 200, or 404 or 410 for data that is
    /// gone. Cancel safe.
    pub async fn next(&mut self) -> Result<Reply, RequestError> {
        self.retry.wait().await;
        let result = self.request().await;
        match result.as_ref().map(|it| it.index) {
            Ok(Some(index)) => self.index = index.max(1),
            // Without an index, as from some proxies, no request would wait.
            Ok(None) | Err(_) => _ = self.fail(),
        }
        result
    }

    /// Counts the last answer as a failure, and returns the pause. The next answer may come from a cluster with other
    /// indexes, so its request does not wait.
    pub fn fail(&mut self) -> Duration {
        self.index = 0;
        self.retry.fail(&self.api)
    }

    async fn request(&self) -> Result<Reply, RequestError> {
        let Self { api, path, wait, throttled_max, .. } = self;
        let waiting = [("index", &*self.index.to_string()), ("wait", &duration::format(*wait))];
        let query: &[_] = if self.index == 0 { &[] } else { &waiting };
        let reply = api.request_throttled(&Method::GET, path, query, Bytes::new(), *throttled_max);
        let reply = timeout(*wait + *wait / 16 + *throttled_max + SILENCE_MAX, reply).await;
        match reply.map_err(|_| api.interrupted(path, SILENT))?? {
            // A 404 without an index is not from an agent.
            it @ (Reply { status: 404, index: Some(_), .. } | Reply { status: 410, .. }) => Ok(it),
            it => it.ok(),
        }
    }
}

/// Reads a stream below `/v1/changes/`. A new connection continues after the last event.
#[derive(Debug)]
pub struct ChangeStream {
    /// Has the parameters of the request.
    api: ApiClient,
    path: String,
    body: Option<Stream>,
    events: Events,
    pub retry: Retry,
}

impl ChangeStream {
    pub fn new(api: &ApiClient, path: &str, query: &[(&'static str, &str)]) -> Self {
        let (api, path) = (api.with_parameters(query), path.to_owned());
        Self { api, path, body: None, events: Events::default(), retry: Retry::default() }
    }

    /// Returns the data of the next events, with one line for each. There may be none.
    pub async fn next(&mut self) -> Result<Vec<u8>, RequestError> {
        self.retry.wait().await;
        let result = timeout(SILENCE_MAX, self.read()).await;
        let result = result.unwrap_or_else(|_| Err(self.api.interrupted(&self.path, SILENT)));
        if result.is_err() {
            self.body = None;
            self.events.discard_incomplete();
            self.retry.fail(&self.api);
        }
        result
    }

    /// Whether the token has hidden changes since the last call.
    pub fn take_filtered(&mut self) -> bool {
        std::mem::take(&mut self.events.is_filtered)
    }

    /// Makes the next connection begin at its own time, for a caller that reads the rows again.
    pub fn skip_missed(&mut self) {
        self.events.id = None;
    }

    async fn read(&mut self) -> Result<Vec<u8>, RequestError> {
        let Self { api, path, body, events, .. } = self;
        let body = match body {
            Some(body) => body,
            None => {
                let query: Vec<_> =
                    events.id.iter().flat_map(|it| [("stream", ""), ("index", it)]).collect();
                body.insert(api.stream(&Method::GET, path, &query, Bytes::new()).await?)
            }
        };
        let piece = body.next().await.map_err(|it| api.interrupted(path, &it))?;
        let (piece, mut lines) =
            (piece.ok_or_else(|| api.interrupted(path, "the stream has ended"))?, Vec::new());
        events.read(&piece, &mut lines).expect("a vector takes all bytes");
        Ok(lines)
    }
}

impl ApiClient {
    /// The same client, with further parameters for each request.
    #[must_use]
    pub fn with_parameters(&self, query: &[(&'static str, &str)]) -> Self {
        let mut api = self.clone();
        api.shared.extend(query.iter().map(|it| (it.0, it.1.to_owned())));
        api
    }

    fn interrupted(&self, path: &str, reason: &str) -> RequestError {
        self.failed(&Method::GET, &self.target(path, &[]), reason.to_owned())
    }
}

/// After this time, a query also notices a new token, and a cluster whose index is lower.
const WAIT: Duration = Duration::from_mins(1);

/// A stream has an event at least every ten seconds, and a query takes at most that long besides its wait.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const SILENT: &str = "the connection is silent";
