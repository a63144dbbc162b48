//! Pages with data that only the leader has. They are no queries to the replicated state.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_acl::Visibility;
use tribune_base::id::SessionId;
use tribune_base::time::{Duration, LeaderTime, WallTime};
use tribune_state::{Session, Snapshot};
use tribune_ui::page::RaftLog;
use tribune_ui::{Action, List};

use super::{Place, cluster, html, locks, status};
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::limits::Steps;
use crate::plan::{Context, Plan};
use crate::v1::agent::PoolStats;
use crate::v1::coordinate::Coordinates;
use crate::v1::diagnosis::Diagnosis;
use crate::v1::operator::{self, OperatorCall};
use crate::v1::replication;
use crate::wire::http::{ReadMeta, Response};

/// A request for such a page.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LeaderPage {
    place: Place,
    page: Page,
    visibility: Visibility,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Page {
    Cluster,
    /// The question before an action on the cluster.
    Question(Action),
    Locks(List),
    Status,
    /// The same for the API.
    StatusAsJson,
}

/// The data of the page.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs)] // See the types.
pub struct LeaderView {
    pub page: LeaderPage,
    pub health: operator::Health,
    /// The process adds it to the reply.
    pub diagnosis: Arc<Diagnosis>,
    pub log: RaftLog,
    pub pool: PoolStats,
    /// Whether gossip is encrypted.
    pub is_encrypted: bool,
    pub replication: replication::Status,
    /// How long the [timed sessions](LeaderPage::timed_sessions) live without a renewal.
    pub remaining: BTreeMap<SessionId, Duration>,
    /// `None`: the server does not lead.
    pub clock: Option<LeaderTime>,
    pub time: WallTime,
    pub snapshot: Snapshot,
    pub coordinates: Arc<Coordinates>,
    pub context: Arc<Context>,
}

pub(super) fn plan(ask: &Ask<'_>, depth: usize, page: Page) -> Plan {
    let (place, visibility) = (Place::new(ask, depth), ask.caller.visibility());
    let call = OperatorCall::Page(Box::new(LeaderPage { place, page, visibility }));
    Plan::Operator { call, pretty: ask.pretty() }
}

impl LeaderPage {
    pub(crate) const fn is_about_servers(&self) -> bool {
        matches!(self.page, Page::Cluster | Page::Question(_))
    }

    pub(crate) const fn needs_leader(&self) -> bool {
        !self.place.is_unconfirmed
    }

    /// The sessions whose remaining time the page can show.
    pub fn timed_sessions<'a>(&self, snapshot: &'a Snapshot) -> impl Iterator<Item = &'a Session> {
        let max = if matches!(self.page, Page::Locks(_)) { TIMED_MAX } else { 0 };
        let rows = snapshot.all();
        rows.locked_keys().take(max).filter_map(move |(id, _)| rows.session(id).1)
    }
}

impl LeaderView {
    /// Renders the page. `pretty` is for JSON.
    pub(crate) fn response(&self, pretty: bool) -> Response {
        let (place, snapshot) = (self.page.place, self.snapshot.reader(&self.page.visibility));
        // These pages have no filter expressions.
        let steps = Steps::unlimited();
        let cx = QueryContext::new(snapshot, &self.coordinates, &self.context, &steps);
        let response = match &self.page.page {
            Page::Cluster => html(200, cluster::render(place, self, &cx)),
            Page::Question(action) => {
                html(200, cluster::question(place, *action, &self.health, &cx))
            }
            Page::Locks(list) => html(200, locks::render(place, list, self, &cx)),
            Page::Status => status::page(place, self, &cx),
            Page::StatusAsJson => status::json(self, &cx, pretty),
        };
        // Without these headers, the script of the page would take the response for a proxy's error.
        let known_leader = !place.is_unconfirmed;
        let (index, last_contact) = (self.snapshot.index(), Duration::ZERO);
        let meta = ReadMeta { index, known_leader, last_contact, effective: None };
        Response { meta: (response.status == 200).then_some(meta), ..response }
    }
}

/// The maximum number of sessions whose timers the agent's thread reads for a page.
const TIMED_MAX: usize = 2_000;
