//! The load generator of `tests/compare/run`: the same load for Consul's API, etcd and ZooKeeper.
//!
//! It prints its figures as JSON. The first failed request ends it with an error and no figures.

#[cfg(feature = "peers")]
mod etcd;
mod http;
mod job;
mod measure;
#[cfg(feature = "peers")]
mod zookeeper;

use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::LocalSet;

use http::Http;
use job::{Job, Workload};
use measure::Sample;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let job = Box::leak(Box::new(Job::from_arguments()?));
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let Sample { mut latencies, elapsed } = LocalSet::new().block_on(&runtime, run(job))?;
    latencies.sort_unstable();
    let requests = latencies.len();
    let p99 = latencies.get(requests * 99 / 100).ok_or("no request was sent")?;
    let p99 = p99.div_duration_f64(Duration::from_millis(1));
    let rate = requests as f64 / elapsed.as_secs_f64();
    println!(r#"{{"requests": {requests}, "rate": {rate}, "p99": {p99}}}"#);
    Ok(())
}

async fn run(job: &'static Job) -> Result<Sample> {
    match (job.protocol.as_str(), job.workload) {
        ("http", Workload::Wake) => measure::wakes::<Http>(job).await,
        ("http", _) => {
            let mut watchers = http::start_watchers(job).await?;
            let sample = measure::requests::<Http>(job).await?;
            if let Some(ended) = watchers.try_join_next() {
                ended??;
            }
            Ok(sample)
        }
        #[cfg(feature = "peers")]
        ("etcd", _) => measure::requests::<etcd::Etcd>(job).await,
        #[cfg(feature = "peers")]
        ("zookeeper", Workload::Wake) => measure::wakes::<zookeeper::ZooKeeper>(job).await,
        #[cfg(feature = "peers")]
        ("zookeeper", _) => measure::requests::<zookeeper::ZooKeeper>(job).await,
        (other, _) => Err(format!("there is no protocol {other}").into()),
    }
}
