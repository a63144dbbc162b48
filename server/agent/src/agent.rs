//! Assembles an agent from its configuration and its data directory, and runs it.
//!
//! ```text
//!   Config ──────────> settings ──┐
//!   data directory ──> restore ───┴──> [ Driver ] in its own thread <── [ edge ] HTTP, DNS
//! ```

mod backups;
mod cache;
mod checks;
mod diagnosis;
mod edge;
pub mod files;
mod identity;
mod join;
mod metrics;
mod policies;
mod readiness;
mod recovery;
mod rejoin;
mod reload;
mod remote_exec;
mod restore;
mod security;
pub mod settings;
mod shown;
mod socket;
mod statistics;
mod summary;
mod systemd;
mod task;
mod watches;

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::process::{self, ExitCode};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tracing::{error, info, warn};
use tribune_api::agent::AgentCall;
use tribune_base::id::NodeId;
use tribune_base::time::Instant;
use tribune_core::start::Start;
use tribune_core::{Agent, Call, PoolKind, Started};
use tribune_io::clock::{self, Clock};
use tribune_io::disk::storage::{FileStorage, NoStorage, Storage};
use tribune_io::disk::wal::Wal;
use tribune_io::driver::{Driver, Parts, Stopped};
use tribune_io::edge::http::Reloads;
use tribune_io::engine::Engine;
use tribune_io::entropy::{self, Ids};
use tribune_io::gossip::{Guard, Strictness, file};
use tribune_io::handle::AgentHandle;
use tribune_io::net::Net as _;
use tribune_io::rpc::{AgentNet, Port};

use crate::config::Config;
use crate::log;
use crate::pid::PidFile;
use crate::signal::{self, Signal, Signals};
use cache::SavedCache;
use checks::Checks;
use edge::Edge;
use files::OpenFiles;
use readiness::Readiness;
pub(crate) use reload::ConfigLoader;
use reload::{LiveSettings, Reloader};
use restore::Restored;
use security::Credentials;
use task::boxed;

/// Runs an agent until a signal or a client stops it. `loader` reads the configuration for a reload.
pub fn run(config: Config, loader: ConfigLoader) -> ExitCode {
    summary::print(&config);
    if let Err(error) = log::init(&config.log) {
        error!("{error}");
        return ExitCode::FAILURE;
    }
    for key in config.keys.iter().filter(|it| it.is_unneeded()) {
        info!("{key}");
    }
    for warning in &config.warnings {
        warn!("{warning}");
    }
    for key in &config.unsupported {
        if key.security {
            error!("{key}");
        } else {
            warn!("{key}");
        }
    }
    let ended = start(config, loader).inspect_err(|error| error!("{error}"));
    log::flush();
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The reason why an agent does not start, or why it has stopped.
#[derive(Debug)]
pub(crate) struct Failed(String);

impl fmt::Display for Failed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Failed {
    /// Describes an error: `what` could not be done, and `why`.
    pub(crate) fn new(what: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self(format!("{what}: {why}"))
    }
}

fn start(config: Config, loader: ConfigLoader) -> Result<(), Failed> {
    let edge = runtime()?;
    let ended = open_and_run(config, loader, &edge);
    edge.shutdown_timeout(THREADS_END_MAX);
    ended
}

fn open_and_run(config: Config, loader: ConfigLoader, edge: &Runtime) -> Result<(), Failed> {
    match config.data_dir.clone() {
        Some(dir) if !config.dev => {
            let open = if config.server { restore::open } else { restore::open_client };
            let found = open(&dir, &config)?;
            run_agent(config, loader, found, FileStorage::new(&dir), edge)
        }
        _ => {
            let found = Restored::empty(&config)?;
            run_agent(config, loader, found, NoStorage::default(), edge)
        }
    }
}

/// Starts the threads for HTTP, DNS, rendering and health checks.
fn runtime() -> Result<Runtime, Failed> {
    let mut builder = Builder::new_multi_thread();
    if let Some(count) = settings::fewer_threads() {
        builder.worker_threads(count);
    }
    // A limit of the process counts the whole stack of a thread that only waits.
    if let Some(memory) = tribune_io::memory::of_process() {
        builder.max_blocking_threads((memory >> 26).clamp(4, 512) as usize);
    }
    builder
        .thread_name("edge")
        .enable_all()
        .build()
        .map_err(|it| Failed::new("threads cannot be started", it))
}

fn run_agent<S: Storage>(
    config: Config,
    loader: ConfigLoader,
    found: Restored,
    storage: S,
    edge: &Runtime,
) -> Result<(), Failed> {
    let config = edge.block_on(async {
        signal::ignore_hangup().map_err(|it| Failed::new("signals", it))?;
        security::prepare(config, &loader, &found).await
    })?;
    let files = OpenFiles::raise();
    let no_entropy = |it| Failed::new("no entropy", it);
    let seed = entropy::draw().map_err(no_entropy)? as u64;
    let ids = Ids::system().map_err(no_entropy)?;
    let context = Arc::new(settings::context(&config));
    let (lan, wan) = (guard(&config, PoolKind::Lan)?, guard(&config, PoolKind::Wan)?);
    let encryption = (lan.encryption(), wan.encryption());
    let settings =
        settings::agent(&config, Arc::clone(&context), found.node_id, encryption, clock::wall());
    log_start(&config, found.node_id);
    let (wal, wal_events) = (found.wal, found.wal_events);
    let (log, entropy) = (wal.state(), ids.draw());
    let rpc = settings::rpc(&config, settings.id, settings::rpc_limits(&config, files));
    let on_edge = edge.handle().clone();
    let credentials = Credentials::new(&config, found.node_id, &rpc, (lan.clone(), wan.clone()))?;
    let security = credentials.security();
    let live = LiveSettings::new(&config, credentials, files);
    let checks = live.checks.clone();
    let dns = live.dns.clone();
    let protection = edge::protection(&config, seed)?;
    // Create the sockets in the agent's runtime, because a socket belongs to the runtime that creates it.
    let parts = move |Sockets { listeners, gossip, gossip_wan }| Parts {
        wal,
        wal_events,
        storage,
        checks,
        net: AgentNet,
        rpc,
        listeners,
        gossip,
        guard: lan,
        wan: gossip_wan.map(|it| (it, wan)),
        seed,
        ids,
        edge: on_edge,
        protection,
        dns,
    };
    let (core, max_format, is_read_replica) = (found.core, config.max_format, config.read_replica);
    let joins = settings::has_join_addresses(&config);
    let mut cache = SavedCache::open(&config);
    let agent = move || {
        let start = Start {
            seed,
            now: Instant::START,
            max_format,
            entropy: Some(entropy),
            log,
            has_join_addresses: joins,
            is_read_replica,
            security: Some(security),
            cache: cache.as_mut().map(SavedCache::source),
        };
        Agent::start(settings, core, start)
    };
    let (node_thread, handle, stopped) = spawn(&config, files, agent, parts)?;
    // The ports are taken now. A second agent that fails to start must not replace and then remove the file
    // of the running one.
    let _pid = match &config.pid_file {
        Some(path) => Some(PidFile::create(path).map_err(|it| {
            Failed::new(format_args!("pid_file: cannot write {}", path.display()), it)
        })?),
        None => None,
    };
    let serving = serve(&config, loader, live, (context, seed), handle, stopped);
    let outcome = edge.block_on(serving);
    // The agent's thread ends with its driver, and the write-ahead log's thread ends with it.
    let ended = node_thread.join();
    final_result(outcome, ended.is_err())
}

fn log_start(config: &Config, id: NodeId) {
    info!(
        node = config.node_name,
        %id,
        datacenter = config.datacenter,
        version = settings::VERSION,
        "Tribune agent running"
    );
}

/// Returns the encryption of a gossip pool, if it has any: the keyring on disk, or else a new one with the
/// configured key.
fn guard(config: &Config, pool: PoolKind) -> Result<Guard, Failed> {
    if pool == PoolKind::Wan && settings::gossip_listen_wan(config).is_none() {
        return Ok(Guard::default());
    }
    let (file, name) = match pool {
        PoolKind::Lan => (file::LAN, config.datacenter.as_str()),
        PoolKind::Wan => (file::WAN, tribune_gossip::WAN),
    };
    let wanted = &config.encrypt;
    let dir = config.data_dir.as_ref().filter(|_| wanted.keyring_file && !config.dev);
    let path = dir.map(|it| it.join(file));
    let initial = file::begin(path.as_deref(), wanted.key.as_ref());
    let initial = initial.map_err(|it| Failed::new("encrypt", it))?;
    if initial.differs {
        warn!(
            pool = pool.name(),
            "the key in `encrypt` is ignored: the keyring on disk has priority and does not contain it"
        );
    }
    let Some(keyring) = initial.keyring else { return Ok(Guard::default()) };
    let entropy = entropy::draw().map_err(|it| Failed::new("no entropy", it))?;
    let strictness =
        Strictness { incoming: wanted.verify_incoming, outgoing: wanted.verify_outgoing };
    info!(pool = pool.name(), keys = keyring.keys().len(), "Gossip is encrypted");
    Ok(Guard::new(keyring, path, name, strictness, entropy))
}

/// The sockets on which this agent receives traffic from other agents.
struct Sockets {
    listeners: Vec<Port>,
    gossip: UdpSocket,
    gossip_wan: Option<UdpSocket>,
}

/// Starts the agent in a thread of its own, because a late heartbeat can cause an election.
#[allow(clippy::type_complexity)] // The type occurs only here.
fn spawn<S: Storage>(
    config: &Config,
    files: OpenFiles,
    agent: impl FnOnce() -> Started + Send + 'static,
    parts: impl FnOnce(Sockets) -> Parts<Box<dyn Wal>, S, Checks, AgentNet> + Send + 'static,
) -> Result<(thread::JoinHandle<()>, AgentHandle, oneshot::Receiver<Stopped>), Failed> {
    let (started, handle) = oneshot::channel();
    let (ended, stopped) = oneshot::channel();
    let runtime = Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|it| Failed::new("threads cannot be started", it))?;
    let listen = settings::rpc_listen(config);
    let waiting_max = settings::answers_probes(config).then(|| files.waiting_max());
    let engine = Engine::new(config.containers.endpoint.clone());
    let gossip = (settings::gossip_listen(config), settings::gossip_listen_wan(config));
    let thread = thread::Builder::new().name("node".into()).spawn(move || {
        runtime.block_on(async move {
            let sockets = match Sockets::bind(&listen, gossip, waiting_max).await {
                Ok(sockets) => sockets,
                Err(error) => {
                    let _ = started.send(Err(error));
                    return;
                }
            };
            let (mut driver, handle) = Driver::start(agent(), Clock::start(), parts(sockets));
            driver.set_engine(engine);
            // The main thread waits for both values.
            let _ = started.send(Ok(handle));
            let _ = ended.send(driver.run().await);
        });
    });
    let thread = thread.map_err(|it| Failed::new("threads cannot be started", it))?;
    let handle = handle.blocking_recv();
    let handle = handle.map_err(|_| Failed::new("the agent did not start", "see above"))??;
    Ok((thread, handle, stopped))
}

impl Sockets {
    /// Listens for other agents at each of `addresses`. Each comes with the configuration key that sets its
    /// port. With `waiting_max`, the ports [answer probes](Port::answering_probes).
    async fn bind(
        addresses: &[(SocketAddr, &'static str)],
        (gossip, gossip_wan): (SocketAddr, Option<SocketAddr>),
        waiting_max: Option<usize>,
    ) -> Result<Self, Failed> {
        let mut listeners = Vec::new();
        for (addr, key) in addresses {
            let listener = AgentNet.listen(*addr).await;
            let failed = |it| edge::cannot_listen("other agents", addr, key, &it);
            listeners.push(listener.map_err(failed)?);
            info!(address = %addr, "Listening for other agents");
        }
        if let Some(max) = waiting_max {
            listeners = Port::answering_probes(listeners, max)
                .map_err(|it| Failed::new("threads cannot be started", it))?;
        }
        let failed = |it| edge::cannot_listen("gossip", &gossip, "ports.serf_lan", &it);
        let gossip = AgentNet.bind(gossip).await.map_err(failed)?;
        let gossip_wan = match gossip_wan {
            Some(addr) => {
                let failed = |it| edge::cannot_listen("gossip", &addr, "ports.serf_wan", &it);
                Some(AgentNet.bind(addr).await.map_err(failed)?)
            }
            None => None,
        };
        Ok(Self { listeners, gossip, gossip_wan })
    }
}

/// Serves clients until the agent stops by itself or on a signal.
async fn serve(
    config: &Config,
    loader: ConfigLoader,
    live: LiveSettings,
    (context, seed): (Arc<tribune_api::plan::Context>, u64),
    agent: AgentHandle,
    mut stopped: oneshot::Receiver<Stopped>,
) -> Result<Stopped, Failed> {
    let mut security = live.credentials.start(&agent);
    agent.observer().configure(shown::observed(config, config));
    tribune_io::edge::observation::sample(&agent).await;
    let (stop, stopping) = watch::channel(false);
    let signals = Signals::new().map_err(|it| Failed::new("signals", it));
    // The channel holds one request for a reload while another is in progress.
    let (reloads, requests) = mpsc::channel(1);
    let edge =
        Edge::start(config, &context, seed, &agent, (&live, reloads.clone()), stopping).await;
    let started = signals.and_then(|signals| edge.map(|edge| (signals, edge)));
    let (mut signals, mut edge) = started.inspect_err(|_| agent.stop())?;
    // Scripts take the printed commands as the sign that all ports are open.
    security.spawn(boxed(live.credentials.clone().invite_first_agents(agent.clone())));
    let pools = join::Pool::all(config);
    let joining = join::all_joined(&pools, &agent);
    let mut reloader = Reloader::new(loader, config, agent.clone(), live, requests);
    let tasks = spawn_tasks(config, &agent, &pools, reloads);
    let shutdown =
        wait_for_shutdown(&agent, &mut reloader, &mut signals, &mut stopped, joining).await;
    let shutdown = shutdown.inspect_err(|_| agent.stop())?;
    // Stop the agent's own tasks and watches.
    drop((tasks, reloader));
    let mut leaves =
        matches!(shutdown, Shutdown::Leave | Shutdown::Stopped(Ok(Stopped::OnRequest)));
    let why = match shutdown {
        Shutdown::Stopped(why) => why,
        Shutdown::Leave => {
            let left = tokio::select! {
                biased;
                () = signals.stop() => process::exit(1),
                left = agent.submit(Call::from(AgentCall::Leave)) => left,
            };
            // A signal ends the process in any case.
            if let Err(error) = left {
                error!("{error}. The agent stops, and stays a member");
                leaves = false;
                agent.stop();
            }
            wait_until_stopped(stopped, &mut signals).await
        }
        Shutdown::Stop => {
            // Accept no new requests. Requests in progress get a short time to finish, because a blocking
            // query can wait for hours.
            let _ = stop.send(true);
            tokio::select! {
                biased;
                () = signals.stop() => process::exit(1),
                () = tokio::time::sleep(ANSWER_MAX) => {}
                () = edge.drained() => {}
            }
            agent.stop();
            // The agent may have to transfer its leadership first.
            wait_until_stopped(stopped, &mut signals).await
        }
    };
    if leaves && !config.join.rejoin_after_leave {
        pools.iter().filter_map(|it| it.stored.as_ref()).for_each(rejoin::StoredMembers::delete);
    }
    let _ = stop.send(true);
    // Send the responses that the agent has produced last, to clients that still read them.
    let _ = tokio::time::timeout(DRAIN_MAX, edge.drained()).await;
    agent.protection().audit.flush().await;
    why.map_err(|_| Failed::new("the agent stopped", "its thread panicked; see above"))
}

/// A second signal ends the process at once.
async fn wait_until_stopped(
    stopped: oneshot::Receiver<Stopped>,
    signals: &mut Signals,
) -> Result<Stopped, oneshot::error::RecvError> {
    tokio::select! {
        biased;
        why = stopped => why,
        () = signals.stop() => process::exit(1),
    }
}

/// Starts the tasks that run beside the agent. They end when the result is dropped.
fn spawn_tasks(
    config: &Config,
    agent: &AgentHandle,
    pools: &[join::Pool],
    reloads: Reloads,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for stored in pools.iter().filter_map(|it| it.stored.clone()) {
        tasks.spawn(boxed(stored.keep_updated(agent.clone())));
    }
    tasks.spawn(boxed(Readiness::new(config, agent.clone()).report()));
    tasks.spawn(boxed(systemd::feed_watchdog(agent.clone())));
    if config.server {
        tasks.spawn(boxed(policies::report(agent.clone())));
    }
    if let Some(schedule) = &config.backup {
        tasks.spawn(boxed(backups::run(
            schedule.clone(),
            config.backup_command.clone(),
            agent.clone(),
        )));
    }
    tasks.spawn(boxed(metrics::run(agent.clone(), config.metrics_sinks.clone())));
    tasks.spawn(boxed(diagnosis::run(agent.clone())));
    if let Some(files) = &config.auto_reload {
        tasks.spawn(boxed(reload::on_change(files.clone(), reloads)));
    }
    if !config.disable_remote_exec {
        tasks.spawn(boxed(remote_exec::serve(watches::api_client(config), agent.clone())));
    }
    tasks
}

/// Why and how the agent shuts down.
enum Shutdown {
    /// The agent has stopped by itself.
    Stopped(Result<Stopped, oneshot::error::RecvError>),
    /// Stop, and stay a member of the cluster.
    Stop,
    /// Leave the cluster, then stop.
    Leave,
}

/// Waits for a signal to stop or leave, or until the agent stops by itself. Meanwhile it polls `joining`, and
/// reloads the configuration on request.
async fn wait_for_shutdown(
    agent: &AgentHandle,
    reloader: &mut Reloader,
    signals: &mut Signals,
    stopped: &mut oneshot::Receiver<Stopped>,
    joining: impl Future<Output = Result<(), Failed>>,
) -> Result<Shutdown, Failed> {
    let leave = reloader.leave();
    let hangups = Notify::new();
    let (mut joining, mut reloading) = (pin!(joining), pin!(reloader.serve(&hangups)));
    let mut joined = false;
    loop {
        tokio::select! {
            biased;
            why = &mut *stopped => {
                if matches!(why, Ok(Stopped::OnRequest)) {
                    info!("left the datacenter, as a client requested (`leave`). The agent stops");
                }
                return Ok(Shutdown::Stopped(why));
            }
            signal = signals.next() => {
                let leave = match signal {
                    Signal::Interrupt => !leave.skip_on_interrupt,
                    Signal::Terminate => leave.on_terminate,
                    Signal::Hangup => {
                        hangups.notify_one();
                        continue;
                    }
                    Signal::Statistics => {
                        statistics::write(agent).await;
                        continue;
                    }
                };
                let what = if leave { "leaving the datacenter, then " } else { "" };
                info!(signal = signal.name(), "{what}shutting down");
                return Ok(if leave { Shutdown::Leave } else { Shutdown::Stop });
            }
            never = &mut reloading => match never {},
            done = &mut joining, if !joined => {
                done?;
                joined = true;
            }
        }
    }
}

fn final_result(outcome: Result<Stopped, Failed>, panicked: bool) -> Result<(), Failed> {
    match outcome? {
        _ if panicked => Err(Failed::new("the agent stopped", "its thread panicked; see above")),
        Stopped::OnRequest => Ok(()),
        stopped @ (Stopped::Log(_) | Stopped::Copy(_)) => Err(Failed(stopped.to_string())),
    }
}

/// The time for requests in progress to finish after the agent has received a signal to stop.
const ANSWER_MAX: Duration = Duration::from_millis(300);

/// The time for clients to receive their last responses.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// The time for the other threads to end. One that waits for a file or a name must not keep the process alive.
const THREADS_END_MAX: Duration = Duration::from_secs(5);

/// Reads a small file. Returns `None` if it does not exist.
pub(crate) fn read_optional(path: &std::path::Path) -> io::Result<Option<String>> {
    match crate::text::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
