//! The periodic diagnosis, whose findings go to the log, the metrics and the web interface.

use std::time::Duration;

use tracing::{error, info, warn};
use tribune_api::diagnosis::{Diagnosis, Finding, Lasting, Severity};
use tribune_api::error::Error;
use tribune_io::edge::observation;
use tribune_io::handle::AgentHandle;

/// Repeats the diagnosis as long as the future is polled.
pub(super) async fn run(agent: AgentHandle) {
    let mut lasting = Lasting::default();
    loop {
        tokio::time::sleep(INTERVAL).await;
        observation::sample(&agent).await;
        let Ok(diagnosis) = examine(&agent, &lasting).await else { continue };
        let (begun, ended) = lasting.update(diagnosis.findings);
        // `Readiness` logs outages, and does so sooner.
        begun.iter().filter(|it| !it.is_outage()).for_each(log);
        for it in ended.iter().filter(|it| !it.is_outage()) {
            info!(kind = it.kind, subject = it.subject, "a problem has ended");
        }
        agent.observer().publish(Diagnosis { findings: lasting.findings().to_vec(), ..diagnosis });
    }
}

/// Thousands of client agents must not question the servers all the time. So a client agent examines only
/// itself, unless it knows no server or has found a closed port.
async fn examine(agent: &AgentHandle, lasting: &Lasting) -> Result<Diagnosis, Error> {
    let is_server = agent.view().is_server;
    if is_server
        || lasting.findings().iter().any(Finding::is_closed_port)
        || observation::numbers(agent).await?.0.known_servers == 0
    {
        return observation::diagnose(agent).await;
    }
    let report = observation::report(agent).await?;
    Ok(Diagnosis { node: report.node, findings: report.findings, ..Diagnosis::default() })
}

pub(super) fn log(finding: &Finding) {
    let (kind, text) = (&finding.kind, finding.to_string());
    let text = text.trim_end_matches('.');
    match finding.severity {
        // Each start and each election begins with an outage.
        Severity::Critical if !finding.is_outage() => error!(kind, "{text}"),
        Severity::Critical | Severity::Warning => warn!(kind, "{text}"),
        Severity::Notice if finding.is_about_service() => warn!(kind, "{text}"),
        Severity::Notice => info!(kind, "{text}"),
    }
}

const INTERVAL: Duration = Duration::from_secs(5);
