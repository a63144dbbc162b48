//! `tribune sync kubernetes`: executes the steps of a [`Mirror`] while this process holds the lock of its node.

mod lock;
mod status;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tribune_client::session::Session;
use tribune_client::{ApiClient, Reply};
pub use tribune_kubernetes::Selection;
use tribune_kubernetes::{Kind, LockLost, Mirror, Request, Step};

use self::lock::Ended;
pub(crate) use self::lock::key;
pub use self::lock::{node_name, remove};
pub use self::status::{Problem, Report, Status, reports};
use crate::kubernetes::{self, Kubernetes};

/// What a sync copies, and to which node.
#[derive(Debug)]
pub struct Settings {
    /// From [`node_name`].
    pub node: String,
    /// Replaces the usual places for the credentials.
    pub kubeconfig: Option<PathBuf>,
    /// The Services to copy.
    pub selection: Selection,
}

struct Sync<'a> {
    api: &'a ApiClient,
    settings: &'a Settings,
    kubernetes: Kubernetes,
    log: &'a dyn Fn(&str),
    /// The id of the Kubernetes cluster, once all that the sync needs could be read.
    cluster: Option<String>,
    /// The newest session of this process.
    session: Option<Session>,
}

/// The time during which one session holds the lock.
struct Term<'a> {
    sync: &'a Sync<'a>,
    session: &'a Session,
    mirror: RefCell<Mirror>,
    /// Why each kind cannot be read.
    errors: RefCell<BTreeMap<Kind, String>>,
    changed: Notify,
}

/// Syncs until `stop`, and passes lines for the operator to `log`. Fails only if another attempt would not help.
pub async fn run(
    api: &ApiClient,
    settings: &Settings,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) -> Result<(), String> {
    let kubernetes = Kubernetes { kubeconfig: settings.kubeconfig.clone() };
    let mut sync = Sync { api, settings, kubernetes, log, cluster: None, session: None };
    let result = tokio::select! {
        () = stop => Ok(()),
        error = sync.run() => Err(error),
    };
    if let Some(session) = sync.session {
        _ = timeout(Duration::from_secs(3), session.destroy()).await;
    }
    result
}

impl Sync<'_> {
    async fn run(&mut self) -> String {
        let mut last = String::new();
        loop {
            let start = Instant::now();
            let Err(ended) = self.term().await;
            match ended {
                Ended::Fatal(error) => return error,
                Ended::Retry(text) if text != last || REMINDER < start.elapsed() => {
                    (self.log)(&format!("The sync starts again: {text}"));
                    last = text;
                }
                Ended::Retry(_) => {}
            }
            sleep(PAUSE.saturating_sub(start.elapsed()).max(self.api.retry_after())).await;
        }
    }

    async fn term(&mut self) -> Result<Infallible, Ended> {
        let lock = self.acquire().await?;
        (self.log)(&format!("This sync now writes the node {}.", lock.node));
        let session = self.session.as_ref().expect("it holds the lock");
        let mirror = Mirror::new(lock, self.settings.selection.clone()).into();
        let term = Term {
            sync: self,
            session,
            mirror,
            errors: RefCell::default(),
            changed: Notify::new(),
        };
        tokio::select! {
            why = session.keep_alive() => Err(why.to_owned().into()),
            never = term.follow(Kind::Services) => Ok(never),
            never = term.follow(Kind::EndpointSlices) => Ok(never),
            never = term.follow(Kind::Nodes) => Ok(never),
            never = term.publish() => Ok(never),
            why = term.watch_lock() => Err(why.into()),
            ended = term.write() => Ok(ended.map_err(|LockLost(why)| why)?),
        }
    }
}

impl Term<'_> {
    async fn follow(&self, kind: Kind) -> Infallible {
        loop {
            let (start, request) = (Instant::now(), self.mirror.borrow_mut().source.begin(kind));
            let limit = Duration::from_secs(Request::WATCH_SECONDS + 10);
            let result = timeout(limit, self.receive(kind, &request)).await;
            let result =
                result.unwrap_or_else(|_| Err("the connection is silent".to_owned().into()));
            self.changed.notify_one();
            if let Err(error) = &result {
                error.status.inspect(|it| self.mirror.borrow_mut().source.on_refusal(kind, *it));
                self.errors.borrow_mut().insert(kind, error.to_string());
            }
            if request.is_watch || result.is_err() {
                sleep(PAUSE.saturating_sub(start.elapsed())).await;
            }
        }
    }

    async fn receive(&self, kind: Kind, request: &Request) -> Result<(), kubernetes::Error> {
        let query: Vec<_> = request.query.iter().map(|it| (it.0, it.1.as_str())).collect();
        let mut body = self.sync.kubernetes.open(&Method::GET, kind.path(), &query, None).await?;
        if request.is_watch {
            self.errors.borrow_mut().remove(&kind);
        }
        while let Some(bytes) = body.next().await? {
            self.mirror.borrow_mut().source.on_bytes(kind, &bytes)?;
            self.changed.notify_one();
        }
        Ok(self.mirror.borrow_mut().source.on_end(kind)?)
    }

    async fn write(&self) -> Result<Infallible, LockLost> {
        let (start, Sync { api, settings, .. }) = (Instant::now(), self.sync);
        let now = || tribune_base::time::Instant::from_start(start.elapsed());
        let read = async |path: &str| {
            let reply = ask(
                api,
                &Method::GET,
                &format!("{path}/{}", settings.node),
                &[("consistent", "")],
                "",
            )
            .await;
            reply.and_then(|it| it.ok().map_err(|it| format!("Tribune: {it}"))).map_err(LockLost)
        };
        loop {
            let step = self.mirror.borrow_mut().poll(now());
            match step {
                Step::Read => {
                    let (services, checks) =
                        (read("/v1/catalog/node-services").await?, read("/v1/health/node").await?);
                    self.mirror.borrow_mut().on_rows(&services.body, &checks.body)?;
                }
                Step::Write(body) => {
                    let reply =
                        ask(api, &Method::PUT, "/v1/txn", &[], &body).await.map_err(LockLost)?;
                    self.mirror.borrow_mut().on_response(now(), reply.status, &reply.body)?;
                }
                Step::Wait(until) => {
                    _ = timeout(until.since(now()).min(REMINDER), self.changed.notified()).await;
                }
            }
        }
    }

    /// Returns once the session has lost the lock. A restore changes the index of the lock too.
    async fn watch_lock(&self) -> String {
        let mut changes = lock::follow(self.sync.api, &self.sync.settings.node);
        loop {
            let known = changes.index;
            match changes.next().await.and_then(Reply::pairs) {
                Ok(pairs)
                    if pairs.iter().all(|it| it.session.as_ref() != Some(&self.session.id)) =>
                {
                    return "it has lost the lock".to_owned();
                }
                Ok(_) if changes.index != known => {
                    self.mirror.borrow_mut().read_again();
                    self.changed.notify_one();
                }
                Ok(_) | Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Logs what is new in the status, and stores it as the value of the lock.
    async fn publish(&self) -> Infallible {
        let (mut stored, mut logged) = (Status::starting(), BTreeSet::new());
        loop {
            let status = Status::of(&self.mirror.borrow(), self.errors.borrow().values().next());
            let lines: BTreeSet<_> = status.lines().collect();
            lines.difference(&logged).for_each(|it| (self.sync.log)(it));
            logged = lines;
            if status != stored && self.sync.store(self.session, &status).await == Ok(true) {
                stored = status;
            }
            sleep((PAUSE / 2).max(self.sync.api.retry_after())).await;
        }
    }
}

/// Sends a request to Tribune, with a time limit that is longer than an election.
async fn ask(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<Reply, String> {
    let reply =
        timeout(Duration::from_secs(15), api.request(method, path, query, body.to_owned().into()))
            .await;
    reply.map_err(|_| "Tribune does not answer")?.map_err(|it| format!("Tribune: {it}"))
}

/// Like [`ask`], for a response that must have the status 200.
pub(crate) async fn call(
    api: &ApiClient,
    method: &Method,
    path: &str,
    query: &[(&str, &str)],
    body: &str,
) -> Result<serde_json::Value, String> {
    let reply = ask(api, method, path, query, body)
        .await?
        .ok()
        .map_err(|it| format!("Tribune: {path}: {it}"))?;
    Ok(serde_json::from_slice(&reply.body).unwrap_or_default())
}

/// The least time between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// A failure that returns after this time is logged again.
const REMINDER: Duration = Duration::from_mins(1);
