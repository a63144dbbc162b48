//! Collects what the process knows about itself, for metrics, diagnoses and `/v1/agent/self`.
//!
//! [`tribune_api::diagnosis`] decides what is a problem. This module only reads numbers and asks the servers.

pub mod machine;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tribune_api::agent::{
    AgentCall, Counter, INTERVAL_SECS, MetricsCall, ProcessStats, Resources, Runtime, ServerMember,
    Stats, Telemetry, host_response,
};
use tribune_api::diagnosis::{self, Contact, Diagnosis, Incident, Journal, Report};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::{Answer, Call, Event, PoolKind, Reply};
use tribune_gossip::Change;

use crate::gossip;
use crate::handle::AgentHandle;

/// The observations of a process. Reads and writes of clients do not use them.
#[derive(Debug, Default)]
pub struct Observer(Mutex<Observations>);

#[derive(Debug, Default)]
struct Observations {
    settings: Settings,
    journal: Journal,
    resources: Resources,
    diagnosis: Arc<Diagnosis>,
}

/// The parts of the configuration that an [`Observer`] needs.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// The data directory, if there is one.
    pub data_dir: Option<PathBuf>,
    /// The settings of the metrics.
    pub telemetry: Arc<Telemetry>,
    /// The configuration as the API shows it, without secrets.
    pub shown: Arc<BTreeMap<String, serde_json::Value>>,
}

impl Observer {
    /// Replaces the settings.
    pub fn configure(&self, settings: Settings) {
        self.lock().settings = settings;
    }

    /// Replaces the diagnosis that metrics and the web interface show.
    pub fn publish(&self, diagnosis: Diagnosis) {
        self.lock().diagnosis = Arc::new(diagnosis);
    }

    /// A scheduled backup has ended, with this error if it failed.
    pub fn on_backup(&self, error: Option<String>) {
        self.lock().journal.on_backup(error);
    }

    pub(crate) fn on_event(&self, now: Instant, event: &Event) {
        #[allow(clippy::wildcard_enum_match_arm)] // Most events are only for the log.
        let incident = match event {
            Event::RoleChanged { leader: Some(_), .. } => Incident::NewLeader,
            Event::Member { pool: PoolKind::Lan, change: Change::Failed, name, .. } => {
                Incident::MemberFailed(name.clone())
            }
            Event::Refused { other, reason, .. } => {
                Incident::Refused { address: other.to_string(), reason: reason.clone() }
            }
            Event::LogIncomplete { .. } => return self.lock().journal.set_log_incomplete(true),
            Event::LogRepaired => return self.lock().journal.set_log_incomplete(false),
            _ => return,
        };
        self.lock().journal.record(now, incident);
    }

    /// The diagnosis that was published last.
    pub(crate) fn diagnosis(&self) -> Arc<Diagnosis> {
        Arc::clone(&self.lock().diagnosis)
    }

    fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Answers a call about the process. `None`: the agent has to answer it.
pub(crate) async fn answer(
    agent: &AgentHandle,
    call: &mut AgentCall,
    token: Option<Digest>,
) -> Result<Option<Response>, Error> {
    #[allow(clippy::wildcard_enum_match_arm)] // Most calls are about services and checks.
    let response = match call {
        AgentCall::Metrics(call) => {
            if *call == (MetricsCall::Stream { is_first: false }) {
                tokio::time::sleep(Duration::from_secs_f64(INTERVAL_SECS)).await;
            }
            let (stats, process) = numbers(agent).await?;
            call.response(&stats, &process)
        }
        AgentCall::Diagnose { pretty } => diagnose_for(agent, token).await?.response(*pretty),
        AgentCall::Host { pretty } => {
            let dir = agent.observer().lock().settings.data_dir.clone();
            let host = spawn_blocking(move || machine::describe(dir.as_deref())).await;
            host_response(&host.map_err(|_| Error::ShuttingDown)?, *pretty)
        }
        AgentCall::Itself { runtime, .. } => {
            let config = Arc::clone(&agent.observer().lock().settings.shown);
            *runtime = Runtime { config, stats: machine::runtime() };
            return Ok(None);
        }
        _ => return Ok(None),
    };
    Ok(Some(response))
}

/// Returns the current numbers of the agent and of its process.
///
/// # Errors
///
/// The agent is stopping or overloaded.
pub async fn numbers(agent: &AgentHandle) -> Result<(Box<Stats>, ProcessStats), Error> {
    let Reply::Stats(stats) = agent.submit(Call::Stats).await? else {
        unreachable!("the agent replies to this call with its numbers")
    };
    let meter = agent.meter();
    stats.lan.counters.iter().for_each(|(counter, total)| meter.raise(*counter, *total));
    meter.raise(Counter::GossipUnreadable, gossip::unreadable_count());
    let (account, refused) = agent.protection().account().read();
    meter.raise(Counter::MemoryRefused, refused);
    let measured = meter.read(agent.now());
    let mut observed = agent.observer().lock();
    observed.journal.set_exclusion(agent.view().exclusion);
    for (address, reason) in meter.take_refusals() {
        observed.journal.record(agent.now(), Incident::Refused { address, reason });
    }
    let process = ProcessStats {
        time: wall(agent),
        tasks: Handle::current().metrics().num_alive_tasks(),
        resources: Resources { account, ..observed.resources.clone() },
        diagnosis: Arc::clone(&observed.diagnosis),
        telemetry: Arc::clone(&observed.settings.telemetry),
        ..measured
    };
    Ok((stats, process))
}

/// Reads what the process uses of its machine, and adds its numbers to the journal.
pub async fn sample(agent: &AgentHandle) {
    let dir = agent.observer().lock().settings.data_dir.clone();
    if let Ok(resources) = spawn_blocking(move || machine::resources(dir.as_deref())).await {
        agent.observer().lock().resources = resources;
    }
    if let Ok((_, process)) = numbers(agent).await {
        agent.observer().lock().journal.sample(agent.now(), process.total);
    }
}

/// Returns what this agent says about itself.
///
/// # Errors
///
/// The agent is stopping or overloaded.
pub async fn report(agent: &AgentHandle) -> Result<Report, Error> {
    let (stats, process) = numbers(agent).await?;
    Ok(agent.observer().lock().journal.report(agent.now(), &stats, &process))
}

/// Asks all servers for their reports, and returns the diagnosis. A silent server delays it by three seconds.
///
/// # Errors
///
/// The agent is stopping or overloaded.
pub async fn diagnose(agent: &AgentHandle) -> Result<Diagnosis, Error> {
    let mut diagnosis = diagnose_for(agent, None).await?;
    diagnosis.findings.retain(|it| !it.is_withheld());
    Ok(diagnosis)
}

/// The diagnosis for an operator with this token. A server needs none to ask the others.
async fn diagnose_for(agent: &AgentHandle, token: Option<Digest>) -> Result<Diagnosis, Error> {
    let token = token.filter(|_| !agent.view().is_server);
    let servers = diagnosis::contacts(&numbers(agent).await?.0);
    let running: JoinSet<_> =
        servers.into_iter().map(|it| contact(agent.clone(), it, token)).collect();
    let mut contacts = running.join_all().await;
    contacts.sort_by(|a, b| a.server.name.cmp(&b.server.name));
    let (stats, process) = numbers(agent).await?;
    let journal = &mut agent.observer().lock().journal;
    journal.on_contacts(&stats.node, &contacts);
    Ok(diagnosis::diagnose(&stats, &journal.report(agent.now(), &stats, &process), &contacts))
}

/// The time by which the agent lets tokens expire.
fn wall(agent: &AgentHandle) -> WallTime {
    agent.view().wall(agent.now())
}

async fn contact(agent: AgentHandle, server: ServerMember, token: Option<Digest>) -> Contact {
    let (agent, start) = (&agent, wall(&agent));
    let ask = |address: Option<SocketAddr>| async move {
        let address = address?;
        let mut reply = agent
            .submit(token.map_or(Call::Report(address), |it| Call::ReportFor(address, it)))
            .await;
        // A server of an earlier release takes no token.
        if token.is_some() && matches!(reply, Err(Error::BadRequest(_))) {
            reply = agent.submit(Call::Report(address)).await;
        }
        let response = Answer::from(reply.ok()?).response;
        Some((cbor::decode::<Report>(&response.body).ok()?, wall(agent)))
    };
    let (answer, closed) = match tokio::join!(ask(Some(server.address)), ask(server.gossip)) {
        (Some(answer), None) => (Some(answer), server.gossip),
        (None, Some(answer)) => (Some(answer), Some(server.address)),
        (answer, _) => (answer, None),
    };
    let (report, end) = answer.unzip();
    Contact { server, report, closed, between: (start, end.unwrap_or(start)) }
}
