//! `tribune sync kubernetes`: executes the steps of a [`Mirror`] while this process holds the lock of its node.
//!
//! It finds two changes only by polling: manual edits of its instances within a minute, and a restore of etcd within six.
//! It reads the kubeconfig, its token and its CA again for each request, and uses no proxy.

mod lock;
mod probe;
mod status;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tribune_client::session::Session;
use tribune_client::{ApiClient, Reply};
use tribune_kubernetes::{Kind, LockLost, Mirror, Request, Step};
pub use tribune_kubernetes::{Mapping, NodePortAddress, Selection};

use self::lock::Ended;
pub(crate) use self::lock::key;
pub use self::lock::{node_name, remove};
pub use self::status::{Problem, Report, Status, reports};
use crate::api::ask;
use crate::kubernetes::{self, Kubernetes, Server};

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

/// Further settings of a sync.
#[derive(Debug, Default)]
pub struct Options {
    /// How Services become instances.
    pub mapping: Mapping,
    /// Where it answers liveness probes.
    pub listen: Option<SocketAddr>,
}

struct Sync<'a> {
    api: &'a ApiClient,
    settings: &'a Settings,
    mapping: &'a Mapping,
    kubernetes: Kubernetes,
    /// Whether it stands by, or else holds the lock and follows Kubernetes.
    is_working: &'a Cell<bool>,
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
    start: Instant,
    /// The value of the lock.
    stored: RefCell<Status>,
    is_storing: Cell<bool>,
    has_hidden_rows: Cell<bool>,
    changed: Notify,
}

/// Syncs until `stop`, and passes lines for the operator to `log`. Fails only if another attempt would not help.
pub async fn run(
    api: &ApiClient,
    settings: &Settings,
    Options { mapping, listen }: &Options,
    log: &dyn Fn(&str),
    stop: impl Future<Output = ()>,
) -> Result<(), String> {
    let mut listener = None;
    if let Some(address) = *listen {
        let bound =
            TcpListener::bind(tribune_io::net::with_ipv6(address, std::iter::empty())).await;
        listener = Some(bound.map_err(|it| {
            format!("Error listening at {address}: {}", tribune_client::describe(&it))
        })?);
    }
    let (kubernetes, is_working) =
        (Kubernetes::new(settings.kubeconfig.clone()), &Cell::new(false));
    let mut sync =
        Sync { api, settings, mapping, kubernetes, is_working, log, cluster: None, session: None };
    let result = tokio::select! {
        () = stop => Ok(()),
        error = sync.run() => Err(error),
        never = probe::serve(listener, || is_working.get()) => never,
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
            self.is_working.set(false);
            match ended {
                Ended::Fatal(error) => return error,
                Ended::Retry(text) if text != last || REMINDER < start.elapsed() => {
                    (self.log)(&format!("The Kubernetes sync starts again: {text}"));
                    last = text;
                }
                Ended::Retry(_) => {}
            }
            sleep(PAUSE.saturating_sub(start.elapsed()).max(self.api.retry_after())).await;
        }
    }

    async fn term(&mut self) -> Result<!, Ended> {
        let (lock, cluster) = self.acquire().await?;
        (self.log)(&format!("This sync now writes the node {}.", lock.node));
        let session = self.session.as_ref().expect("it holds the lock");
        let mirror = Mirror::of_cluster(
            lock,
            cluster,
            self.settings.selection.clone(),
            self.mapping.clone(),
        )
        .into();
        let term = Term {
            sync: self,
            session,
            mirror,
            start: Instant::now(),
            stored: Status::starting().into(),
            is_storing: Cell::new(false),
            has_hidden_rows: Cell::new(false),
            changed: Notify::new(),
        };
        tokio::select! {
            why = session.keep_alive() => Err(why.to_owned().into()),
            never = term.follow(Kind::Services) => never,
            never = term.follow(Kind::EndpointSlices) => never,
            never = term.follow(Kind::Nodes) => never,
            never = term.publish() => never,
            why = term.watch_lock() => Err(why.into()),
            ended = term.write() => ended.map_err(|LockLost(why)| why.into()),
        }
    }
}

impl Term<'_> {
    fn now(&self) -> tribune_base::time::Instant {
        tribune_base::time::Instant::from_start(self.start.elapsed())
    }

    async fn follow(&self, kind: Kind) -> ! {
        loop {
            let pause = match self.request(kind).await {
                Ok(()) => self.mirror.borrow_mut().source.on_success(self.now(), kind),
                Err(it) => self.mirror.borrow_mut().source.on_failure(kind, it.status, it.into()),
            };
            self.changed.notify_one();
            sleep(pause).await;
        }
    }

    async fn request(&self, kind: Kind) -> Result<(), kubernetes::Error> {
        let server = self.sync.kubernetes.server().await?;
        let cluster = server.cluster_id().await?;
        let request = self.mirror.borrow_mut().source.begin_at(self.now(), kind, &cluster)?;
        let limit = Duration::from_secs(Request::WATCH_SECONDS + 10);
        let result = timeout(limit, self.receive(&server, kind, &request)).await;
        result.map_err(|_| "the connection is silent".to_owned())?
    }

    async fn receive(
        &self,
        server: &Server<'_>,
        kind: Kind,
        request: &Request,
    ) -> Result<(), kubernetes::Error> {
        let query: Vec<_> = request.query.iter().map(|it| (it.0, it.1.as_str())).collect();
        let mut body = server.open(&Method::GET, kind.path(), &query, None).await?;
        self.mirror.borrow_mut().source.on_open(kind);
        while let Some(bytes) = body.next().await? {
            self.mirror.borrow_mut().source.on_bytes(kind, &bytes)?;
            self.changed.notify_one();
        }
        Ok(self.mirror.borrow_mut().source.on_end(kind)?)
    }

    async fn write(&self) -> Result<!, LockLost> {
        let Sync { api, settings, .. } = self.sync;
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
            let step = self.mirror.borrow_mut().poll(self.now());
            match step {
                Step::Read => {
                    let (services, checks) =
                        (read("/v1/catalog/node-services").await?, read("/v1/health/node").await?);
                    self.has_hidden_rows.set(services.is_filtered || checks.is_filtered);
                    self.mirror.borrow_mut().on_rows(&services.body, &checks.body)?;
                }
                Step::Write(body) => {
                    // Under a rate limit, transactions would leave no writes for the session and the status.
                    while self.session.is_renewal_due() || self.is_storing.get() {
                        sleep(PAUSE / 100).await;
                    }
                    let reply =
                        ask(api, &Method::PUT, "/v1/txn", &[], &body).await.map_err(LockLost)?;
                    self.mirror.borrow_mut().on_response(self.now(), reply.status, &reply.body)?;
                }
                Step::Wait(until) => {
                    _ = timeout(until.since(self.now()).min(REMINDER), self.changed.notified())
                        .await;
                }
            }
        }
    }

    /// Returns once the session has lost the lock. A restore changes the index of the lock too.
    async fn watch_lock(&self) -> String {
        let mut changes = lock::follow(self.sync.api, &self.sync.settings.node);
        loop {
            let known = changes.index;
            if let Ok(pairs) = changes.next().await.and_then(Reply::pairs) {
                let Some(own) =
                    pairs.iter().find(|it| it.session.as_ref() == Some(&self.session.id))
                else {
                    return "it has lost the lock".to_owned();
                };
                if changes.index != known {
                    self.stored.replace(Status::parse(&own.value()));
                    self.mirror.borrow_mut().read_again();
                    self.changed.notify_one();
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Logs what is new in the status, and stores it as the value of the lock.
    async fn publish(&self) -> ! {
        let mut logged = BTreeSet::new();
        loop {
            let status = Status::of(&self.mirror.borrow(), self.has_hidden_rows.get(), self.now());
            self.sync.is_working.set(self.mirror.borrow().source.error().is_none());
            let lines: BTreeSet<_> = status.lines().collect();
            lines.difference(&logged).for_each(|it| (self.sync.log)(it));
            logged = lines;
            if status != *self.stored.borrow() {
                self.is_storing.set(true);
                let result = self.sync.store(self.session, &status).await;
                self.is_storing.set(false);
                match result {
                    Ok(true) => *self.stored.borrow_mut() = status,
                    Ok(false) | Err(_) => sleep(self.sync.api.retry_after()).await,
                }
            }
            sleep(PAUSE / 2).await;
        }
    }
}

/// The least time between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// A failure that returns after this time is logged again.
const REMINDER: Duration = Duration::from_mins(1);
