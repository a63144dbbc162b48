//! One run of the load generator: its keys and its service, from their creation to their removal.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tribune_io::entropy;

use super::Bench;
use crate::client::connection::Connection;
use crate::client::{ApiClient, Reply, RequestError};

/// What all tasks of a run share.
pub(super) struct Run {
    pub(super) api: ApiClient,
    pub(super) flags: Bench,
    /// The prefix of the keys, and the name of the node and the service. It is random, so no other data has it.
    pub(super) name: String,
    value_count: AtomicU64,
    may_have_keys: AtomicBool,
    may_have_node: AtomicBool,
    is_interrupted: AtomicBool,
}

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum BenchError {
    #[error(transparent)]
    Http(#[from] RequestError),
    #[error("connection {0}: {1}. See the agent's limits.http_max_conns_per_client")]
    Connection(u16, Box<Self>),
    #[error("DNS: {0}. Check -dns-addr, -domain and the agent's token for DNS")]
    Dns(String),
    #[error(transparent)]
    Fleet(#[from] super::fleet::FleetError),
    #[error("no answer in time")]
    Timeout,
    #[error("the answer lacks the data of this run")]
    Incomplete,
    #[error("interrupted")]
    Interrupted,
}

impl Run {
    pub(super) fn new(api: ApiClient, flags: Bench) -> Self {
        Self {
            api,
            flags,
            name: format!("tribune-bench-{:016x}", u64::from_le_bytes(entropy::secret())),
            value_count: 0.into(),
            may_have_keys: false.into(),
            may_have_node: false.into(),
            is_interrupted: false.into(),
        }
    }

    /// Ends the run after the pending requests. A cancelled write could take effect after the cleanup.
    pub(super) fn interrupt(&self) {
        self.is_interrupted.store(true, Relaxed);
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Relaxed)
    }

    /// Waits until `due`. Returns false if the run is interrupted.
    pub(super) async fn wait_until(&self, due: Instant) -> bool {
        while !self.is_interrupted() {
            let Some(rest) = due.checked_duration_since(Instant::now()).filter(|it| !it.is_zero())
            else {
                return true;
            };
            sleep(rest.min(Duration::from_millis(200))).await;
        }
        false
    }

    /// Opens connections in advance, so that no measurement includes a handshake.
    pub(super) async fn connect(&self, count: u16) -> Result<Vec<Connection>, BenchError> {
        let mut connections = Vec::new();
        for number in 1..=count {
            let mut connection = Connection::default();
            match self
                .send(&mut connection, Method::GET, "/v1/status/leader", &[], Bytes::new())
                .await
            {
                _ if self.is_interrupted() => return Err(BenchError::Interrupted),
                Ok(_) => connections.push(connection),
                Err(error) if number == 1 => return Err(error),
                Err(error) => return Err(BenchError::Connection(number, error.into())),
            }
        }
        Ok(connections)
    }

    /// Writes all keys, at no more than `-rate`.
    pub(super) async fn create_keys(self: &Arc<Self>) -> Result<(), BenchError> {
        let (start, step, mut tasks) =
            (Instant::now(), self.flags.connections.get(), JoinSet::new());
        for first in 0..u64::from(step) {
            let (run, mut connection) = (Arc::clone(self), Connection::default());
            tasks.spawn(async move {
                for number in (first..run.flags.keys.get().into()).step_by(step.into()) {
                    run.pace(start, number).await?;
                    run.put(&mut connection, &run.key_path(number), run.new_value()).await?;
                }
                Ok(())
            });
        }
        tasks.join_all().await.into_iter().collect()
    }

    /// Registers the instances, each with a passing check. Their addresses are reserved for benchmarks (RFC 2544).
    pub(super) async fn create_service(&self) -> Result<(), BenchError> {
        let (start, mut connection) = (Instant::now(), Connection::default());
        for number in 0..self.flags.instances.get() {
            self.pace(start, number.into()).await?;
            let (id, [high, low]) = (format!("instance-{number}"), number.to_be_bytes());
            let body = json!({
                "Node": self.name,
                "Address": "198.19.0.1",
                "Service": { "ID": id, "Service": self.name, "Address": format!("198.18.{high}.{low}"), "Port": 80 },
                "Check": { "Name": id, "ServiceID": id, "Status": "passing" },
            });
            let sent = self.send(
                &mut connection,
                Method::PUT,
                "/v1/catalog/register",
                &[],
                body.to_string().into(),
            );
            note_write(&self.may_have_node, sent.await)?;
        }
        Ok(())
    }

    /// Removes everything that the run may have written.
    pub(super) async fn clean_up(&self) -> Result<(), BenchError> {
        let node = json!({ "Node": self.name }).to_string().into();
        let keys = format!("/v1/kv/{}/", self.name);
        let removals = [
            (
                &self.may_have_keys,
                Method::DELETE,
                keys.as_str(),
                &[("recurse", "")][..],
                Bytes::new(),
            ),
            (&self.may_have_node, Method::PUT, "/v1/catalog/deregister", &[], node),
        ];
        let mut result = Ok(());
        for (_, method, path, query, body) in removals.into_iter().filter(|it| it.0.load(Relaxed)) {
            // The load may have exhausted a rate limit, or caused an election.
            let remove = async || {
                let reply =
                    timeout(CLEANUP_MAX, self.api.request(&method, path, query, body.clone()))
                        .await;
                Ok(reply.map_err(|_| BenchError::Timeout)??.ok().map(drop)?)
            };
            result = result.and(retry(CLEANUP_MAX, remove).await);
        }
        result
    }

    /// When the request with this number is due. `None` without `-rate`.
    pub(super) fn due(&self, start: Instant, number: u64) -> Option<Instant> {
        Some(start + Duration::from_secs(number) / self.flags.rate?.get())
    }

    pub(super) fn key_path(&self, number: u64) -> String {
        format!("/v1/kv/{}/keys/{}", self.name, number % u64::from(self.flags.keys.get()))
    }

    /// Returns a value that no key has had, because servers can skip the work for an equal one.
    pub(super) fn new_value(&self) -> Bytes {
        let mut value = vec![b'x'; self.flags.value_size];
        value[..8].copy_from_slice(&self.value_count.fetch_add(1, Relaxed).to_be_bytes());
        value.into()
    }

    pub(super) async fn put(
        &self,
        connection: &mut Connection,
        path: &str,
        value: Bytes,
    ) -> Result<(), BenchError> {
        note_write(&self.may_have_keys, self.send(connection, Method::PUT, path, &[], value).await)
    }

    /// Adds the mode of reads to their parameters.
    pub(super) fn read_query<'a>(&self, query: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        query.iter().copied().chain(self.flags.consistent.then_some(("consistent", ""))).collect()
    }

    /// Returns the reply if it comes in time and has the status 200.
    pub(super) async fn send(
        &self,
        connection: &mut Connection,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, BenchError> {
        let reply =
            timeout(self.flags.timeout, connection.request(&self.api, &method, path, query, body))
                .await;
        Ok(reply.map_err(|_| BenchError::Timeout)??.ok()?)
    }

    async fn pace(&self, start: Instant, number: u64) -> Result<(), BenchError> {
        let due = self.due(start, number).unwrap_or(start);
        self.wait_until(due).await.then_some(()).ok_or(BenchError::Interrupted)
    }
}

/// Repeats `attempt` until it succeeds or `patience` has passed.
pub(super) async fn retry(
    patience: Duration,
    mut attempt: impl AsyncFnMut() -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let start = Instant::now();
    loop {
        match attempt().await {
            Err(_) if start.elapsed() < patience => sleep(Duration::from_millis(100)).await,
            result => return result,
        }
    }
}

/// Sets `may_exist` unless the agent has refused the write.
fn note_write(may_exist: &AtomicBool, result: Result<Reply, BenchError>) -> Result<(), BenchError> {
    if !matches!(result, Err(BenchError::Http(RequestError::Status { status: 400..500, .. }))) {
        may_exist.store(true, Relaxed);
    }
    result.map(drop)
}

const CLEANUP_MAX: Duration = Duration::from_secs(10);
