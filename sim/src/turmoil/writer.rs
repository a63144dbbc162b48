//! A client of a cluster. It increments its own counter through any server, reads the counters of all
//! clients from any server, and passes the results to the oracle.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use tokio::time::{Instant, sleep};
use tribune_api::acl::Mode;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::client::{self, Answer};
use super::fault::name;
use super::host::access;
use super::oracle::Oracle;
use super::trace::Trace;

/// One of several clients.
#[derive(Debug)]
pub struct Writer {
    /// The number of this client.
    pub number: u64,
    /// The number of clients.
    pub count: u64,
    /// The number of servers.
    pub servers: usize,
    /// The seed of its random numbers.
    pub seed: u64,
    /// Whether the last fault has ended.
    pub healed: Rc<Cell<bool>>,
    /// The checks, shared by all clients.
    pub oracle: Rc<RefCell<Oracle>>,
    /// The trace of the run.
    pub trace: Trace,
}

impl Writer {
    /// Writes and reads until the last fault has ended. Then checks that each server serves requests.
    ///
    /// # Errors
    ///
    /// A server does not serve requests after the last fault.
    pub async fn run(self) -> turmoil::Result {
        let mut rng = Rng::stream(self.seed, &self.own_name());
        let mut value = 0;
        while !self.healed.get() {
            let through = rng.below(self.servers as u64) as usize;
            value += 1;
            let from = rng.below(self.servers as u64) as usize;
            if let Some((_, index)) = self.read(from, &key(self.number), "consistent").await {
                self.write(through, value, index).await;
            }
            let other = rng.below(self.count);
            let from = rng.below(self.servers as u64) as usize;
            let mode = if rng.chance(1, 2) { "consistent" } else { "" };
            self.read(from, &key(other), mode).await;
            sleep(rng.up_to(Duration::from_millis(400))).await;
        }
        for server in 0..self.servers {
            self.check_serves(server, &mut value, &mut rng).await?;
            let path = "/v1/kv/none?stale&token=anonymous";
            let status = client::call(&name(server), "GET", path, "", WAIT_MAX).await?.status;
            assert_eq!(status, if access(self.seed).mode == Mode::Off { 404 } else { 403 });
        }
        Ok(())
    }

    /// Writes `value`, unless the key has changed since `index`. With this condition, a write that
    /// timed out can still take effect, but not after a later one.
    async fn write(&self, through: usize, value: u64, index: u64) -> bool {
        let key = key(self.number);
        self.oracle.borrow_mut().attempt(&key, value);
        let path = format!("/v1/kv/{key}?cas={index}");
        let written = client::call(&name(through), "PUT", &path, value.to_string(), WAIT_MAX).await;
        let (text, ok) = match &written {
            Ok(it) => {
                (format!("{} {}", it.status, it.body.escape_ascii()), &it.body[..] == b"true")
            }
            Err(error) => (error.kind().to_string(), false),
        };
        self.note(format_args!("put {value} at {index} through {}: {text}", name(through)));
        if ok {
            self.oracle.borrow_mut().acknowledge(&key, value);
        }
        ok
    }

    /// Reads a counter and its index, if the server responds. The index is zero if the key does not
    /// exist.
    async fn read(&self, from: usize, key: &str, mode: &str) -> Option<(u64, u64)> {
        let path = format!("/v1/kv/{key}?raw&{mode}");
        let floor = self.oracle.borrow().floor(key);
        let answer = client::call(&name(from), "GET", &path, "", WAIT_MAX).await;
        let Answer { status, index, body } = match answer {
            Ok(answer) => answer,
            Err(error) => {
                self.note(format_args!("get {key} {mode} from {}: {}", name(from), error.kind()));
                return None;
            }
        };
        let value = match status {
            200 => str::from_utf8(&body).ok()?.parse().ok()?,
            404 => 0,
            _ => {
                let text = body.escape_ascii();
                self.note(format_args!("get {key} {mode} from {}: {status} {text}", name(from)));
                return None;
            }
        };
        let index = index.unwrap_or_default();
        self.note(format_args!("get {key} {mode} from {}: {value} at {index}", name(from)));
        self.oracle.borrow_mut().read_since(key, floor, value, index);
        Some((value, if status == 404 { 0 } else { index }))
    }

    /// Waits until `server` accepts a write and returns it.
    async fn check_serves(&self, server: usize, value: &mut u64, rng: &mut Rng) -> turmoil::Result {
        let deadline = Instant::now() + RECOVERY_MAX;
        while Instant::now() < deadline {
            let key = key(self.number);
            if let Some((_, index)) = self.read(server, &key, "consistent").await {
                *value += 1;
                if self.write(server, *value, index).await
                    && self.read(server, &key, "").await.is_some_and(|(it, _)| it == *value)
                {
                    return Ok(());
                }
            }
            sleep(rng.up_to(Duration::from_millis(400))).await;
        }
        let server = name(server);
        Err(format!("{server} serves no requests {RECOVERY_MAX:?} after the last fault").into())
    }

    fn note(&self, what: std::fmt::Arguments<'_>) {
        self.trace.note(super::now(), &self.own_name(), what);
    }

    fn own_name(&self) -> String {
        format!("c{}", self.number)
    }
}

fn key(number: u64) -> String {
    format!("counter/{number}")
}

/// How long a client waits for a response.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a server may take to serve again after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(30);
