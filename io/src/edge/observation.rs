//! Answers the calls about this process, from its [observations](crate::observe::observer) and the numbers of its agent.
//!
//! [`tribune_api::diagnosis`] decides what is a problem. This module only reads numbers and asks the servers.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use tokio::runtime::Handle;
use tokio::task::{JoinSet, spawn_blocking};
use tribune_acl::Caller;
use tribune_api::agent::{
    AgentCall, Counter, INTERVAL_SECS, MetricsCall, ProcessStats, Resources, Runtime, ServerMember,
    Stats, host_response,
};
use tribune_api::diagnosis::{self, Contact, Diagnosis, DownServices, Incident, Report};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};
use tribune_core::{Answer, Call, Reply};

use super::survey;
use super::traffic::traffic;
use crate::gossip;
use crate::handle::AgentHandle;
use crate::platform::machine;

/// Answers a call about the process. `None`: the agent has to answer it.
pub(crate) async fn answer(
    agent: &AgentHandle,
    call: &mut AgentCall,
    caller: &Caller,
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
        AgentCall::Diagnose { pretty } => {
            let diagnosis = diagnose_for(agent, caller.token).await?;
            let shown = diagnosis.findings.into_iter().map(|it| it.shown_to(&caller.permissions));
            Diagnosis { findings: shown.collect(), ..diagnosis }.response(*pretty)
        }
        AgentCall::Xds { list, pretty } => {
            match agent.shared().edge.xds.get().and_then(Weak::upgrade) {
                Some(server) => server.list(*list, &caller.permissions, *pretty),
                None => Response::json(200, "[]"),
            }
        }
        AgentCall::Traffic(call) => survey::respond(agent, call, caller).await?,
        AgentCall::Host { pretty } => {
            let dir = agent.observer().lock().settings.data_dir.clone();
            let describe = move || machine::describe(dir.as_deref());
            let host = agent.shared().edge.host_descriptions.spawn(describe).await.await;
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
    let (account, refused) = agent.budget().ask(|it, _| (it.ledger().clone(), it.refused()));
    meter.raise(Counter::MemoryRefused, refused);
    let measured = meter.read(agent.now());
    let heaviest = if refused == 0 { None } else { traffic(agent).heaviest_caller(agent.now()) };
    let mut observed = agent.observer().lock();
    observed.journal.set_heaviest_caller(heaviest);
    observed.journal.set_exclusion(agent.view().exclusion);
    for (address, refusal) in meter.take_refusals() {
        if let (true, Ok(address)) = (refusal.has_foreign_authority, address.parse()) {
            observed.journal.on_foreign_authority(agent.now(), address);
        }
        observed.journal.record(agent.now(), Incident::Refused { address, reason: refusal.reason });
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

/// Adds the findings about services and locks, and those about auth methods, for which the leader decrypts their secrets.
async fn numbers_for_report(agent: &AgentHandle) -> Result<(Box<Stats>, ProcessStats), Error> {
    let (mut stats, process) = numbers(agent).await?;
    if let Some(server) = &stats.server {
        // Without a leader, the state may be out of date.
        if server.leads || !server.leader_addr.is_empty() {
            let services = agent.observer().lock().services.clone();
            stats.findings.extend(services.findings(agent.now(), &server.state));
        }
        let journal = &agent.observer().lock().journal;
        stats.findings.extend(journal.logins(agent.now(), server, &agent.view().context));
    }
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
    sample_services(agent).await;
}

/// A server examines the services. A client agent tells it which ones its clients have missed.
async fn sample_services(agent: &AgentHandle) {
    let (view, missed) = (Arc::clone(&agent.view()), agent.observer().take_missed());
    if !view.is_server {
        return agent.report_missed(missed);
    }
    let (mut tracker, now) = (agent.observer().lock().services.clone(), agent.now());
    let update = move || {
        tracker.update(now, &DownServices::find(&view.snapshot), &missed);
        tracker
    };
    if let Ok(tracker) = spawn_blocking(update).await {
        agent.observer().lock().services = tracker;
    }
}

/// Returns what this agent says about itself.
///
/// # Errors
///
/// The agent is stopping or overloaded.
pub async fn report(agent: &AgentHandle) -> Result<Report, Error> {
    let (stats, process) = numbers_for_report(agent).await?;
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
    let (stats, process) = numbers_for_report(agent).await?;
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
        let reply = agent
            .submit(token.map_or(Call::Report(address), |it| Call::ReportFor(address, it)))
            .await;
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
