//! The page about the servers. Only the leader knows their health, so it is no query to the replicated state.

use std::sync::Arc;

use tribune_base::time::Duration;
use tribune_state::catalog::SERF_HEALTH;
use tribune_state::{Snapshot, Status};
use tribune_ui::page::{Cluster, Server};
use tribune_ui::{Counts, Health, Section};

use super::Place;
use super::frame::{Unhealthy, frame};
use crate::coordinate::Coordinates;
use crate::evaluate::QueryContext;
use crate::http::{Content, ReadMeta, Response};
use crate::operator;
use crate::plan::Context;

/// The data of the page.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // See the types.
pub struct ClusterView {
    pub place: Place,
    pub health: operator::Health,
    pub snapshot: Snapshot,
    pub coordinates: Arc<Coordinates>,
    pub context: Arc<Context>,
}

impl ClusterView {
    /// Renders the page.
    pub(crate) fn response(&self) -> Response {
        let rows = self.snapshot.all();
        let cx =
            QueryContext { snapshot: rows, coordinates: &self.coordinates, context: &self.context };
        let unhealthy = Unhealthy::new(rows);
        let servers = &self.health.servers;
        let newest = servers.iter().map(|it| it.server.last_index).max().unwrap_or_default();
        let mut agents = Counts::default();
        for check in rows.checks_in_state(None).1.into_iter().filter(|it| it.id == SERF_HEALTH) {
            let is_alive = check.status == Status::Passing;
            agents.add(if is_alive { Health::Passing } else { Health::Critical }, 1);
        }
        let leaders = self.snapshot.leaders().rev().take(LEADERS_MAX);
        let html = tribune_ui::render(&Cluster {
            frame: frame(self.place, Section::Cluster, &unhealthy, &cx),
            is_healthy: self.health.healthy,
            voters: servers.iter().filter(|it| it.server.voter).count(),
            tolerance: self.health.failure_tolerance,
            servers: servers.iter().map(|it| server(it, newest.0)).collect(),
            agents,
            leaders: leaders.map(|it| (it.at, it.node.as_str(), it.term)).collect(),
        });
        // Without these headers, the script of the page would take the response for a proxy's error.
        let known_leader = !self.place.is_unconfirmed;
        let (index, last_contact) = (self.snapshot.index(), Duration::ZERO);
        let meta = Some(ReadMeta { index, known_leader, last_contact, effective: None });
        Response { content: Content::Html, meta, body: html.into(), ..Response::empty(200) }
    }
}

fn server(it: &operator::ServerHealth, newest: u64) -> Server<'_> {
    Server {
        name: it.server.name.as_deref().unwrap_or(&it.server.address),
        role: operator::role(it),
        is_healthy: it.healthy,
        index: it.server.last_index,
        lag: newest.saturating_sub(it.server.last_index.0),
        contact: it.last_contact.filter(|_| !it.server.leader),
        version: &it.version,
        stable_since: it.stable_since,
    }
}

const LEADERS_MAX: usize = 10;
