//! The page about the servers, and the questions before actions on them.

use tribune_base::duration;
use tribune_base::id::{Index, NodeId};
use tribune_state::Status;
use tribune_state::history::{HealthChange, Leadership};
use tribune_ui::page::{Agents, Cluster, Field, Finding, Leader, Replication, Server};
use tribune_ui::{Action, Section};

use super::frame::{document, frame};
use super::history::event;
use super::{LeaderView, Place, question};
use crate::evaluate::QueryContext;
use crate::sort;
use crate::v1::diagnosis::{Diagnosis, Severity};
use crate::v1::operator::{self, SerfStatus, ServerHealth};

pub(super) fn render(place: Place, view: &LeaderView, cx: &QueryContext<'_>) -> String {
    let LeaderView { health, pool, replication, diagnosis, .. } = view;
    let newest = health.servers.iter().map(|it| it.server.last_index).max().unwrap_or_default();
    let mut servers: Vec<_> =
        health.servers.iter().map(|it| server(it, newest.0, place, diagnosis)).collect();
    sort::by_key(&mut servers, |it| it.name);
    let members: Vec<_> = cx.snapshot.member_history().collect();
    let leaders: Vec<_> = view.snapshot.leaders().rev().collect();
    let shown = leaders.iter().take(HISTORY_MAX).enumerate();
    let prefixes = replication.prefixes.iter().map(|it| Replication {
        source: &replication.source,
        prefix: &it.prefix,
        keys: it.keys,
        lag: it.lag,
        last_error: &it.last_error,
    });
    // The diagnosis may be older than the election of the leader that answers.
    let findings = diagnosis.findings.iter().filter(|it| place.is_unconfirmed || !it.is_outage());
    let findings: Vec<_> =
        findings.map(|it| it.clone().shown_to(cx.snapshot.permissions())).collect();
    let problems = findings.iter().map(|it| Finding {
        is_critical: it.severity == Severity::Critical,
        text: &it.problem,
        advice: &it.advice,
    });
    document(
        &Cluster {
            frame: frame(place, Section::Cluster, cx),
            is_healthy: health.healthy,
            voters: health.servers.iter().filter(|it| it.server.voter).count(),
            tolerance: health.failure_tolerance,
            servers,
            problems: problems.collect(),
            log: view.log,
            agents: Agents {
                alive: pool.servers + pool.clients,
                failed: pool.failed,
                left: pool.left,
                is_encrypted: view.is_encrypted,
            },
            leaders: shown
                .map(|(n, it)| leader(it, leaders.get(n + 1).copied(), &members))
                .collect(),
            members: members.iter().take(HISTORY_MAX).map(|it| event(it)).collect(),
            replication: prefixes.collect(),
        },
        cx,
    )
}

fn leader<'a>(
    it: &'a Leadership,
    previous: Option<&Leadership>,
    members: &[&'a HealthChange],
) -> Leader<'a> {
    let cause = members.iter().rev().find(|change| {
        change.at.0.abs_diff(it.at.0) < DETECTION_MAX_MS
            && change.new != Some(Status::Passing)
            && previous.is_some_and(|it| it.node == change.node && it.at < change.at)
    });
    Leader { at: it.at, name: &it.node, term: it.term, cause: cause.map(|it| event(it)) }
}

fn name(it: &ServerHealth) -> &str {
    it.server.name.as_deref().unwrap_or(&it.server.address)
}

fn server<'a>(
    it: &'a ServerHealth,
    newest: u64,
    place: Place,
    diagnosis: &Diagnosis,
) -> Server<'a> {
    Server {
        name: name(it),
        role: operator::role(it),
        is_healthy: if place.is_unconfirmed { it.status == SerfStatus::Alive } else { it.healthy },
        index: it.server.last_index,
        lag: newest.saturating_sub(it.server.last_index.0),
        contact: it.last_contact.filter(|_| !it.server.leader),
        flush: diagnosis.servers.get(name(it)).copied().flatten(),
        version: &it.version,
        stable_since: it.stable_since,
    }
}

pub(super) fn question(
    place: Place,
    action: Action,
    health: &operator::Health,
    cx: &QueryContext<'_>,
) -> String {
    let mut others: Vec<_> = health.servers.iter().filter(|it| !it.server.leader).collect();
    others.retain(|it| action == Action::RemoveServer || it.healthy && it.server.voter);
    sort::by_key(&mut others, |it| (it.healthy, name(it)));
    let option = |it: &&ServerHealth| {
        let state = if it.healthy { "healthy" } else { "unhealthy" };
        (NodeId::from(it.server.id).to_string(), format!("{} ({state})", name(it)))
    };
    let label = if action == Action::Transfer { "New leader" } else { "Server" };
    let select =
        Field::Select { name: "server", label, options: others.iter().map(option).collect() };
    let cluster = vec![format!("Cluster {}, led by {}", cx.context.datacenter, cx.context.node)];
    let content = if action == Action::Autopilot {
        (cluster, autopilot(cx))
    } else if others.is_empty() {
        Default::default()
    } else {
        (cluster, vec![select])
    };
    question::render(place, Section::Cluster, action, content, cx)
}

/// The settings of autopilot, with the names of the API.
fn autopilot(cx: &QueryContext<'_>) -> Vec<Field> {
    let (_, row) = cx.snapshot.autopilot();
    let it = row.map(|it| it.settings.clone()).unwrap_or_default();
    let option = |it: bool| (it.to_string(), if it { "yes" } else { "no" }.to_owned());
    let options = vec![option(it.cleanup_dead_servers), option(!it.cleanup_dead_servers)];
    let (contact, stable) = (it.last_contact_threshold, it.server_stabilization_time);
    vec![
        Field::text(
            "LastContactThreshold",
            "Unhealthy after no contact for",
            duration::format(contact),
        ),
        Field::text(
            "MaxTrailingLogs",
            "Unhealthy with more missing entries than",
            it.max_trailing_logs,
        ),
        Field::text(
            "ServerStabilizationTime",
            "Promote servers that are healthy for",
            duration::format(stable),
        ),
        Field::Select { name: "CleanupDeadServers", label: "Remove failed servers", options },
        Field::text("MinQuorum", "Keep at least this many voters", it.min_quorum),
        Field::hidden("RedundancyZoneTag", it.redundancy_zone_tag),
        Field::hidden("DisableUpgradeMigration", it.disable_upgrade_migration),
        Field::hidden("UpgradeVersionTag", it.upgrade_version_tag),
        Field::hidden("cas", row.map_or(Index(0), |it| it.modify)),
    ]
}

/// The maximum number of leaders, and of changes of members, on the page.
const HISTORY_MAX: usize = 10;

/// How long gossip may take to report the failure that has caused an election.
const DETECTION_MAX_MS: u64 = 30_000;
