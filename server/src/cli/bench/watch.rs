//! Measures the time from a write until each of many blocking queries has returned the new value.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::Workload;
use super::report::{Row, Stopwatch, Tally, Times};
use super::run::{BenchError, Run};
use crate::client::connection::Connection;

/// Runs rounds in which all watchers wait for one write. The pauses between them do not count.
pub(super) async fn measure(run: &Arc<Run>) -> Result<Row, BenchError> {
    let (count, path) = (run.flags.watchers.get(), format!("/v1/kv/{}/watched", run.name));
    let mut writer = Connection::default();
    run.put(&mut writer, &path, run.new_value()).await?;
    let watcher =
        |connection| Watcher { run: Arc::clone(run), path: path.clone(), connection, index: 0 };
    let mut watchers: Vec<_> = run.connect(count).await?.into_iter().map(watcher).collect();

    let (start, tally, mut times) = (Instant::now(), Tally::new(), Times::default());
    for round in 0.. {
        // No response says that a query is waiting, so give the agent time for all of them.
        let parked = Instant::now() + PAUSE_MIN + PAUSE_PER_WATCHER * count.into();
        let due = run.due(start, round * u64::from(count)).map_or(parked, |it| it.max(parked));
        if 0 < round && start + run.flags.duration <= due {
            break;
        }
        let (value, deadline) = (run.new_value(), due + run.flags.timeout);
        let tasks: JoinSet<_> =
            watchers.drain(..).map(|it| it.wait_for(value.clone(), deadline)).collect();
        if !run.wait_until(due).await {
            break;
        }
        let (stopwatch, written) = (Stopwatch::start(), Instant::now());
        if let Err(error) = run.put(&mut writer, &path, value).await {
            tally.record(Err(error));
        }
        for (watcher, seen) in tasks.join_all().await {
            tally.record(seen.map(|it| it - written));
            watchers.push(watcher);
        }
        times += stopwatch.stop();
    }
    Ok(tally.row(Workload::Watch, times))
}

struct Watcher {
    run: Arc<Run>,
    path: String,
    connection: Connection,
    index: u64,
}

impl Watcher {
    /// Returns itself for the next round, and when it has seen `value`.
    async fn wait_for(
        mut self,
        value: Bytes,
        deadline: Instant,
    ) -> (Self, Result<Instant, BenchError>) {
        let seen = timeout_at(deadline, async {
            while self.next_value().await? != value {}
            Ok(Instant::now())
        });
        let seen = seen.await.unwrap_or(Err(BenchError::Timeout));
        (self, seen)
    }

    async fn next_value(&mut self) -> Result<Bytes, BenchError> {
        let index = self.index.to_string();
        let query = self.run.read_query(&[("raw", ""), ("index", &index)]);
        let reply = self
            .connection
            .request(&self.run.api, &Method::GET, &self.path, &query, Bytes::new())
            .await?;
        // A follower may not have the key yet.
        let reply = if reply.status == 404 { reply } else { reply.ok()? };
        self.index = reply.index.ok_or(BenchError::Incomplete)?;
        Ok(reply.body)
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_PER_WATCHER: Duration = Duration::from_micros(200);
