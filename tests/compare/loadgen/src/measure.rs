//! The timed loops, which are the same for all protocols.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::job::Job;

/// The time for a server to take in the queries of all watchers.
pub const SETTLE: Duration = Duration::from_millis(400);

pub trait Client: Sized + 'static {
    async fn connect(address: &str) -> Result<Self>;

    /// Sends the request with this number, and checks its response.
    async fn request(&mut self, job: &Job, number: u64) -> Result<()>;
}

/// A client that can watch the key of the workload `wake`.
pub trait Watcher: Client {
    async fn watch(&mut self) -> Result<()>;

    async fn changed(&mut self) -> Result<()>;
}

pub struct Sample {
    pub latencies: Vec<Duration>,
    pub elapsed: Duration,
}

/// Times requests. Each connection sends its next one after the last response.
pub async fn requests<C: Client>(job: &'static Job) -> Result<Sample> {
    let clients = connect::<C>(job, job.connections).await?;
    let (start, next, mut tasks) = (Instant::now(), Rc::default(), JoinSet::new());
    for client in clients {
        tasks.spawn_local(repeat(client, job, Rc::clone(&next), start + job.duration));
    }
    let mut latencies = Vec::new();
    while let Some(ended) = tasks.join_next().await {
        latencies.extend(ended??);
    }
    Ok(Sample { latencies, elapsed: start.elapsed() })
}

async fn repeat(
    mut client: impl Client,
    job: &Job,
    next: Rc<Cell<u64>>,
    end: Instant,
) -> Result<Vec<Duration>> {
    let mut latencies = Vec::new();
    loop {
        let (number, sent) = (next.replace(next.get() + 1), Instant::now());
        let is_over = if job.count == 0 { end <= sent } else { job.count <= number };
        if is_over {
            return Ok(latencies);
        }
        client.request(job, number).await?;
        latencies.push(sent.elapsed());
    }
}

/// Times each watcher from the start of a write until it has its answer.
pub async fn wakes<W: Watcher>(job: &Job) -> Result<Sample> {
    let mut watchers = connect::<W>(job, job.connections + 1).await?;
    let mut writer = watchers.remove(0);
    writer.request(job, 0).await?;
    let (start, mut latencies) = (Instant::now(), Vec::new());
    for number in 1..=job.count {
        let mut tasks = JoinSet::new();
        for mut it in watchers.drain(..) {
            it.watch().await?;
            tasks.spawn_local(async move { it.changed().await.map(|()| (it, Instant::now())) });
        }
        sleep(SETTLE).await;
        let sent = Instant::now();
        writer.request(job, number).await?;
        for ended in tasks.join_all().await {
            let (watcher, woken) = ended?;
            latencies.push(woken.checked_duration_since(sent).ok_or("a watcher woke too early")?);
            watchers.push(watcher);
        }
    }
    Ok(Sample { latencies, elapsed: start.elapsed() })
}

pub async fn connect<C: Client>(job: &Job, count: usize) -> Result<Vec<C>> {
    let mut clients = Vec::new();
    for address in job.addresses().take(count) {
        clients.push(C::connect(address).await?);
    }
    Ok(clients)
}
