//! The workloads in which each connection sends one request after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Workload;
use super::dns::Resolver;
use super::report::{Row, Stopwatch, Tally};
use super::run::{BenchError, Run, retry};
use crate::client::connection::Connection;

/// Creates the data for `workload`, and measures it.
pub(super) async fn measure(run: &Arc<Run>, workload: Workload) -> Result<Row, BenchError> {
    let mut senders = prepare(run, workload).await?;
    // A follower may not have the data yet.
    let last_key = u64::from(run.flags.keys.get() - 1);
    retry(CATCH_UP_MAX, async || senders[0].send(run, last_key).await).await?;

    let stopwatch = Stopwatch::start();
    let load = Arc::new(Load {
        run: Arc::clone(run),
        start: Instant::now(),
        count: 0.into(),
        tally: Tally::new(),
    });
    let tasks: JoinSet<_> = senders.into_iter().map(|it| Arc::clone(&load).drive(it)).collect();
    tasks.join_all().await;
    run.wait_until(load.end()).await;
    Ok(load.tally.row(workload, stopwatch.stop()))
}

async fn prepare(run: &Arc<Run>, workload: Workload) -> Result<Vec<Sender>, BenchError> {
    let count = run.flags.connections.get();
    let sender: fn(_) -> _ = match workload {
        Workload::Write => Sender::Write,
        Workload::Read => run.create_keys().await.map(|()| Sender::Read)?,
        Workload::List => run.create_keys().await.map(|()| Sender::List)?,
        Workload::Health => run.create_service().await.map(|()| Sender::Health)?,
        Workload::Dns => {
            run.create_service().await?;
            return Ok(Resolver::connect(run, count).await?.into_iter().map(Sender::Dns).collect());
        }
        Workload::Watch
        | Workload::Fleet
        | Workload::Register
        | Workload::Subscribe
        | Workload::Commit
        | Workload::Deliver
        | Workload::Reconnect => unreachable!("{workload:?} has a module of its own"),
    };
    Ok(run.connect(count).await?.into_iter().map(sender).collect())
}

/// The schedule and the results that all senders share.
struct Load {
    run: Arc<Run>,
    start: Instant,
    count: AtomicU64,
    tally: Tally,
}

impl Load {
    async fn drive(self: Arc<Self>, mut sender: Sender) {
        while let Some((number, since)) = self.next().await {
            let result = sender.send(&self.run, number).await;
            let has_failed = result.is_err();
            self.tally.record(result.map(|()| since.elapsed()));
            if has_failed {
                sleep(ERROR_PAUSE).await;
            }
        }
    }

    /// Waits until a request is due. Returns its number, and the instant from which its latency counts.
    async fn next(&self) -> Option<(u64, Instant)> {
        let (number, now) = (self.count.fetch_add(1, Ordering::Relaxed), Instant::now());
        let due = self.run.due(self.start, number).unwrap_or(now);
        if self.end() <= due.max(now) || !self.run.wait_until(due).await {
            return None;
        }
        // The wait for a free connection counts, or a stall would delay only one request of each. The coarse
        // timer's own delay does not.
        Some((number, if due <= now { due } else { Instant::now() }))
    }

    fn end(&self) -> Instant {
        self.start + self.run.flags.duration
    }
}

enum Sender {
    Write(Connection),
    Read(Connection),
    List(Connection),
    Health(Connection),
    Dns(Resolver),
}

impl Sender {
    async fn send(&mut self, run: &Run, number: u64) -> Result<(), BenchError> {
        let (name, flags) = (&run.name, &run.flags);
        let (connection, path, query, len_min): (_, _, &[_], _) = match self {
            Self::Write(it) => return run.put(it, &run.key_path(number), run.new_value()).await,
            Self::Dns(it) => return it.resolve(flags.timeout).await,
            Self::Read(it) => (it, run.key_path(number), &[], flags.value_size),
            Self::List(it) => {
                let len_min = flags.value_size * flags.keys.get() as usize;
                (it, format!("/v1/kv/{name}/keys/"), &[("recurse", "")], len_min)
            }
            Self::Health(it) => {
                let len_min = name.len() * usize::from(flags.instances.get());
                (it, format!("/v1/health/service/{name}"), &[("passing", "1")], len_min)
            }
        };
        let reply =
            run.send(connection, Method::GET, &path, &run.read_query(query), Bytes::new()).await?;
        // Parsing would take longer than the request. The length shows if access control has emptied the answer.
        if reply.body.len() < len_min { Err(BenchError::Incomplete) } else { Ok(()) }
    }
}

const CATCH_UP_MAX: Duration = Duration::from_secs(2);

/// Keeps a failing agent from being flooded with new connections.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

#[cfg(test)]
#[tokio::test]
async fn the_latency_of_a_late_request_counts_from_when_it_was_due() {
    use clap::{Args as _, Command, FromArgMatches as _};

    use super::Bench;
    use crate::client::{ApiClient, Endpoint};

    let matches =
        Bench::augment_args(Command::new("")).get_matches_from(["", "--rate=4", "--duration=1h"]);
    let run = Run::new(ApiClient::new(Endpoint::Own), Bench::from_arg_matches(&matches).unwrap());
    let start = Instant::now() - Duration::from_secs(1);
    let load = Load { run: run.into(), start, count: 2.into(), tally: Tally::new() };
    assert_eq!(load.next().await, Some((2, start + Duration::from_millis(500))));
}
