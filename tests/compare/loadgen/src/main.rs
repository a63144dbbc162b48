//! The load generator of `tests/compare/run`: the same load for Consul's API, etcd and ZooKeeper.
//!
//! With the argument `script=FILE`, it runs that script instead of a job.
//!
//! It prints its figures as JSON. The first failed request ends it with an error and no figures.

mod dns;
#[cfg(feature = "peers")]
mod etcd;
mod http;
mod job;
mod measure;
mod script;
mod xds;
#[cfg(feature = "peers")]
mod zookeeper;

use std::path::PathBuf;
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::LocalSet;

use crate::http::Http;
use crate::job::{Job, Workload, argument};
use crate::measure::Sample;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    if let Ok(file) = argument::<PathBuf>("script") {
        let mut times = runtime.block_on(script::run(&file))?;
        println!(r#"{{"samples": {}, "ms": {}}}"#, times.len(), percentile_ms(&mut times, 50)?);
        return Ok(());
    }
    let job = Box::leak(Box::new(Job::from_arguments()?));
    let Sample { mut latencies, elapsed } = LocalSet::new().block_on(&runtime, run(job))?;
    let (requests, p99) = (latencies.len(), percentile_ms(&mut latencies, 99)?);
    let rate = requests as f64 / elapsed.as_secs_f64();
    println!(r#"{{"requests": {requests}, "rate": {rate}, "p99": {p99}}}"#);
    Ok(())
}

fn percentile_ms(times: &mut [Duration], percent: usize) -> Result<f64> {
    times.sort_unstable();
    let time = times.get(times.len() * percent / 100).ok_or("no request was sent")?;
    Ok(time.div_duration_f64(Duration::from_millis(1)))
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
