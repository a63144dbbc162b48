//! The two ways to follow data: a blocking query, and a stream of changes. Both return each failure, and the next call
//! connects again after a [pause](Retry).
//!
//! A command therefore goes on after a restart of its agent, or a restore.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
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

/// Reads a stream below `/v1/changes/`. A new connection continues after the last event. Behind a proxy that buffers the
/// stream, it uses blocking queries instead.
#[derive(Debug)]
pub struct ChangeStream {
    /// Has the parameters of the request.
    api: ApiClient,
    path: String,
    transport: Transport,
    events: Events,
    /// Whether it has turned to blocking queries, and its caller has not yet asked about that.
    has_fallen_back: bool,
    pub retry: Retry,
}

#[derive(Debug)]
enum Transport {
    Closed,
    Stream(Stream),
    /// Blocking queries, with the index of the last answer. `None`: the last one has failed.
    Queries(Option<u64>),
}

impl ChangeStream {
    /// What a caller logs when [`take_fallback`](Self::take_fallback) is true.
    pub const FALLBACK: &str = "a proxy holds back the stream of changes, so blocking queries are used \
                                instead. Turn off its buffering of responses";

    pub fn new(api: &ApiClient, path: &str, query: &[(&'static str, &str)]) -> Self {
        Self {
            api: api.with_parameters(query),
            path: path.to_owned(),
            transport: Transport::Closed,
            events: Events::default(),
            has_fallen_back: false,
            retry: Retry::default(),
        }
    }

    /// Returns the data of the next events, with one line for each. There may be none.
    pub async fn next(&mut self) -> Result<Vec<u8>, RequestError> {
        self.retry.wait().await;
        let result = timeout(SILENCE_MAX, self.read()).await;
        let result = result.unwrap_or_else(|_| Err(self.api.interrupted(&self.path, SILENT)));
        if result.is_err() {
            self.transport = match self.transport {
                Transport::Closed | Transport::Stream(_) => Transport::Closed,
                Transport::Queries(_) => Transport::Queries(None),
            };
            self.events.discard_incomplete();
            self.retry.fail(&self.api);
        }
        result
    }

    /// Whether the token has hidden changes since the last call.
    pub fn take_filtered(&mut self) -> bool {
        std::mem::take(&mut self.events.is_filtered)
    }

    /// Whether it has turned to blocking queries since the last call.
    pub fn take_fallback(&mut self) -> bool {
        std::mem::take(&mut self.has_fallen_back)
    }

    /// Makes the next connection begin at its own time, for a caller that reads the rows again.
    pub fn skip_missed(&mut self) {
        self.events.id = None;
    }

    async fn read(&mut self) -> Result<Vec<u8>, RequestError> {
        let piece = match &mut self.transport {
            Transport::Stream(body) => next_piece(body, &self.api, &self.path).await?,
            Transport::Queries(index) => {
                let index = index.or_else(|| self.events.id.as_ref()?.parse().ok());
                return self.query(index.unwrap_or(0)).await;
            }
            Transport::Closed => tokio::select! {
                biased;
                opened = self.open() => {
                    let (body, piece) = opened?;
                    self.transport = Transport::Stream(body);
                    piece
                }
                now = self.detect_buffering() => {
                    self.transport = Transport::Queries(self.events.id.is_none().then_some(now));
                    self.events.id.get_or_insert_with(|| now.to_string());
                    self.has_fallen_back = true;
                    return Ok(Vec::new());
                }
            },
        };
        let mut lines = Vec::new();
        self.events.read(&piece, &mut lines).expect("a vector takes all bytes");
        Ok(lines)
    }

    /// Returns the stream with its first piece, which an agent sends at once.
    async fn open(&self) -> Result<(Stream, Bytes), RequestError> {
        let query: Vec<_> =
            self.events.id.iter().flat_map(|it| [("stream", ""), ("index", it)]).collect();
        let mut body = self.api.stream(&Method::GET, &self.path, &query, Bytes::new()).await?;
        let piece = next_piece(&mut body, &self.api, &self.path).await?;
        Ok((body, piece))
    }

    /// Returns the current index, if a query has got its answer well before the first piece of the stream. While the
    /// cluster is slow or has no leader, both wait.
    async fn detect_buffering(&self) -> u64 {
        loop {
            sleep(PROBE_AFTER).await;
            if let Ok(Reply { status: 200, index: Some(now), .. }) = self.changes_after(0).await {
                sleep(PROBE_LEAD).await;
                return now;
            }
        }
    }

    /// Returns the changes after `index`, in the lines that a stream would have had.
    async fn query(&mut self, index: u64) -> Result<Vec<u8>, RequestError> {
        let mut reply = self.changes_after(index).await?;
        let mut gap = None;
        if reply.status == 410 {
            gap = Some(String::from_utf8_lossy(&reply.body).trim().to_owned());
            reply = self.changes_after(0).await?;
        }
        let (now, is_filtered) = (reply.index, reply.is_filtered);
        let changes: Vec<Value> = reply.json()?;
        let now = now.ok_or_else(|| self.api.interrupted(&self.path, "the answer has no index"))?;
        let events = changes.chunk_by(|a, b| a["Index"] == b["Index"]).map(|it| json!(it));
        let gap = gap.map(|error| json!({ "Index": now, "Error": error }));
        self.transport = Transport::Queries(Some(now));
        self.events.id = Some(now.to_string());
        self.events.is_filtered |= is_filtered;
        Ok(gap.into_iter().chain(events).map(|it| format!("{it}\n")).collect::<String>().into())
    }

    /// With the index zero, the answer is empty and does not wait.
    async fn changes_after(&self, index: u64) -> Result<Reply, RequestError> {
        let query = [("index", &*index.to_string()), ("wait", "10s")];
        self.api.request(&Method::GET, &self.path, &query, Bytes::new()).await
    }
}

async fn next_piece(body: &mut Stream, api: &ApiClient, path: &str) -> Result<Bytes, RequestError> {
    let piece = body.next().await.map_err(|it| api.interrupted(path, &it))?;
    piece.ok_or_else(|| api.interrupted(path, "the stream has ended"))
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

/// How long a new stream may be silent before a query checks whether the agent answers.
const PROBE_AFTER: Duration = Duration::from_millis(500);

/// How much later than that answer the stream may begin.
const PROBE_LEAD: Duration = Duration::from_secs(2);
