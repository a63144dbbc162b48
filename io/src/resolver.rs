//! Looks up host names with the C library, so that `nsswitch.conf` applies.
//!
//! Such a lookup cannot be cancelled, and takes 10 s or more if the name servers are silent. So it gets a thread that no
//! other work needs, and for which the end of the process does not wait. These rules limit the threads, and keep silent
//! names from holding up the others:
//!
//! 1. Callers share the lookups of a name that are in progress. No answer is cached.
//! 2. A lookup that has not got a thread yet ends with its last caller.
//! 3. Each `History` has threads of its own, and the names of one domain cannot take all of them.
//! 4. `localhost` and the names in `/etc/hosts` have further threads.
//!
//! Names that have answered get 256 threads, new ones 128, those that have timed out 64, and those of rule 4 eight. A
//! limit on the data segment lowers these numbers. One domain gets three quarters of each of the first three.

mod hosts;

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError, Weak};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore, SetOnce};

use self::hosts::Hosts;
use crate::memory;
use crate::semaphore::{KeyedSemaphore, acquire};

/// Returns the addresses of `host:port`.
///
/// # Errors
///
/// The port is missing, the name does not exist, or the resolver has failed.
pub async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(address) = address.parse() {
        return Ok(vec![address]);
    }
    let invalid = |why| io::Error::new(ErrorKind::InvalidInput, why);
    let (host, port) = address.rsplit_once(':').ok_or_else(|| invalid("invalid socket address"))?;
    resolve_host(host, port.parse().map_err(|_| invalid("invalid port value"))?).await
}

/// Returns the addresses of a name or an IP address, with `port`.
pub(crate) async fn resolve_host(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    static RESOLVER: LazyLock<Arc<Resolver>> = LazyLock::new(|| Arc::new(Resolver::of_system()));
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![(ip, port).into()]);
    }
    if NAME_LEN_MAX < host.len() {
        return Err(io::Error::new(ErrorKind::InvalidInput, "the name is too long"));
    }
    let mut found = Box::pin(RESOLVER.resolve(host)).await.map_err(io::Error::other)?;
    found.iter_mut().for_each(|it| it.set_port(port));
    Ok(found)
}

/// The addresses of a name, or the reason why it has none.
type Answer = Result<Vec<SocketAddr>, String>;

struct Resolver {
    /// Blocks until it has the answer.
    ask: Box<dyn Fn(&str) -> Answer + Send + Sync>,
    stack_len: usize,
    names: Mutex<BTreeMap<String, Name>>,
    answered: ThreadLimit,
    unknown: ThreadLimit,
    silent: ThreadLimit,
    /// The threads of rule 4.
    local: Arc<Semaphore>,
    hosts: Hosts,
}

#[derive(Default)]
struct Name {
    history: History,
    /// When the lookup has begun that `history` describes.
    as_of: Option<Instant>,
    /// Those in progress, the oldest first. Invariant: at most two.
    lookups: Vec<Weak<Lookup>>,
}

/// How the last lookup of a name has ended.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum History {
    /// With addresses, or with an error that came at once.
    Answered,
    /// There has been none.
    #[default]
    Unknown,
    /// With an error after a long time.
    Silent,
}

/// One call of the C library. Its callers and its thread own it.
struct Lookup {
    history: History,
    /// When it has got its thread.
    began: OnceCell<Instant>,
    answer: SetOnce<Answer>,
}

/// The threads for the names with one [`History`].
struct ThreadLimit {
    threads: Arc<Semaphore>,
    domains: KeyedSemaphore,
}

impl Resolver {
    fn of_system() -> Self {
        let ask = |host: &str| {
            (host, 0).to_socket_addrs().map(Iterator::collect).map_err(|it| it.to_string())
        };
        // A limit of the process counts the whole stack of a thread that only waits.
        match memory::of_process() {
            Some(limit) => Self::new(ask, (limit >> 25).clamp(8, 256) as usize, 256 << 10),
            None => Self::new(ask, 256, 2 << 20),
        }
    }

    /// Names that have answered get `threads`, and all others together fewer.
    fn new(
        ask: impl Fn(&str) -> Answer + Send + Sync + 'static,
        threads: usize,
        stack_len: usize,
    ) -> Self {
        Self {
            ask: Box::new(ask),
            stack_len,
            names: Mutex::default(),
            answered: ThreadLimit::new(threads),
            unknown: ThreadLimit::new(threads / 2),
            silent: ThreadLimit::new(threads / 4),
            local: Arc::new(Semaphore::new((threads / 32).max(2))),
            hosts: Hosts::new("/etc/hosts".into()),
        }
    }

    async fn resolve(self: &Arc<Self>, host: &str) -> Answer {
        let (newest, earlier) = self.lookups_of(host);
        let Some(earlier) = earlier else { return self.answer(host, &newest).await };
        tokio::select! {
            biased;
            answer = self.answer(host, &newest) => answer,
            Ok(found) = earlier.answer.wait() => Ok(found.clone()),
        }
    }

    /// Returns the newest lookup of a name, and the one before it. A slow lookup gets a second one beside it, so that one
    /// lost packet does not fail several runs of a check.
    fn lookups_of(&self, host: &str) -> (Arc<Lookup>, Option<Arc<Lookup>>) {
        let mut names = lock(&self.names);
        if NAMES_MAX <= names.len() && !names.contains_key(host) {
            names.retain(|_, name| name.lookups.iter().any(|it| 0 < it.strong_count()));
        }
        let name = names.entry(host.to_owned()).or_default();
        let mut running: Vec<_> = name.lookups.iter().filter_map(Weak::upgrade).collect();
        running.retain(|it| !it.answer.initialized());
        let history = match &running[..] {
            [] => Some(name.history),
            [only] if only.began.get().is_some_and(|it| SLOW < it.elapsed()) => {
                Some(History::Silent)
            }
            _ => None,
        };
        if let Some(history) = history {
            let lookup = Lookup { history, began: OnceCell::new(), answer: SetOnce::new() };
            running.push(Arc::new(lookup));
        }
        name.lookups = running.iter().map(Arc::downgrade).collect();
        (running.pop().expect("a lookup was added if there was none"), running.pop())
    }

    async fn answer(self: &Arc<Self>, host: &str, lookup: &Arc<Lookup>) -> Answer {
        // One caller waits for a thread. If it gives up, the next one takes over.
        let began = lookup.began.get_or_try_init(|| self.begin(host, lookup)).await;
        began.map_err(|it| format!("no thread can be started for the lookup: {it}"))?;
        lookup.answer.wait().await.clone()
    }

    async fn begin(self: &Arc<Self>, host: &str, lookup: &Arc<Lookup>) -> io::Result<Instant> {
        let limit = match lookup.history {
            History::Answered => &self.answered,
            History::Unknown => &self.unknown,
            History::Silent => &self.silent,
        };
        let local = async {
            if self.hosts.contains(host) { Some(acquire(&self.local).await) } else { None }
        };
        let permits = tokio::select! {
            biased;
            [share, thread] = limit.acquire(host) => (Some(share), thread),
            Some(thread) = local => (None, thread),
        };
        let (this, host, lookup) = (Arc::clone(self), host.to_owned(), Arc::clone(lookup));
        let began = Instant::now();
        let thread = thread::Builder::new().name("resolver".into()).stack_size(self.stack_len);
        thread.spawn(move || {
            let answer = (this.ask)(&host);
            let is_silent = answer.is_err() && SLOW < began.elapsed();
            if let Some(name) = lock(&this.names).get_mut(&host)
                && name.as_of <= Some(began)
            {
                name.history = if is_silent { History::Silent } else { History::Answered };
                name.as_of = Some(began);
            }
            _ = lookup.answer.set(answer);
            drop(permits);
        })?;
        Ok(began)
    }
}

impl ThreadLimit {
    fn new(threads: usize) -> Self {
        Self {
            threads: Arc::new(Semaphore::new(threads)),
            domains: KeyedSemaphore::new(threads * 3 / 4),
        }
    }

    /// Waits for a part of the share of the name's domain, and then for a thread.
    async fn acquire(&self, host: &str) -> [OwnedSemaphorePermit; 2] {
        let domain = host.split_once('.').map_or("", |it| it.1);
        [self.domains.acquire(domain).await, acquire(&self.threads).await]
    }
}

/// The C library waits at least a second for a name server.
const SLOW: Duration = Duration::from_millis(900);

/// With this many names, the history of those without a lookup in progress is forgotten.
const NAMES_MAX: usize = 8_192;

/// The limit of DNS.
const NAME_LEN_MAX: usize = 255;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
