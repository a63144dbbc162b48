//! Servers that stop or leave in order. ST-1: they end within their time limits. ST-2: before that, a leader hands
//! its leadership over, and a server that leaves loses its vote, unless that has failed for five seconds.
//! ST-4: `leave` succeeds only if the server has lost its vote, or is the last one. Otherwise it says why.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::http::Response;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};
use tribune_raft::Configuration;

use super::{After, Report};

#[derive(Debug, Default)]
pub(crate) struct Departures {
    /// The departures in progress, by server.
    open: BTreeMap<usize, Departure>,
    /// The servers that were ever asked to leave.
    left: BTreeSet<usize>,
}

/// All times are those of the server's own clock.
#[derive(Debug)]
struct Departure {
    id: ServerId,
    is_permanent: bool,
    since: Instant,
    last_step: Instant,
    /// The time since the request, without pauses of the server.
    running: Duration,
    /// Whether the other servers could continue without this one at some time.
    is_released: bool,
}

impl Departures {
    pub(crate) fn on_request(&mut self, it: &After<'_>, is_permanent: bool) {
        let departure = Departure {
            id: it.id(),
            is_permanent,
            since: it.local,
            last_step: it.local,
            running: Duration::ZERO,
            is_released: false,
        };
        self.open.insert(it.server, departure);
        self.left.extend(is_permanent.then_some(it.server));
    }

    pub(crate) fn is_departing(&self, server: usize) -> bool {
        self.open.contains_key(&server)
    }

    pub(crate) fn has_left(&self, server: usize) -> bool {
        self.left.contains(&server)
    }

    pub(crate) fn any_has_left(&self) -> bool {
        !self.left.is_empty()
    }

    pub(crate) fn on_crash(&mut self, server: usize) {
        self.open.remove(&server);
    }

    /// Checks a step of any server. `group` is the committed configuration.
    pub(crate) fn on_step(
        &mut self,
        report: &mut Report,
        it: &After<'_>,
        group: Option<&Configuration>,
    ) {
        for departure in self.open.values_mut().filter(|it| it.is_permanent) {
            departure.is_released |= group.is_some_and(|it| !it.voters.contains_key(&departure.id));
        }
        let Some(departure) = self.open.get_mut(&it.server) else { return };
        let (raft, own) = (it.agent.raft(), it.agent.raft().configuration());
        let is_out = !departure.is_permanent && !raft.is_leader();
        departure.is_released |= is_out || own.voters.keys().all(|id| *id == it.id());
        departure.running += it.local.since(departure.last_step).min(STEP_MAX);
        departure.last_step = it.local;
        let limit = if departure.is_permanent { LEAVE_MAX } else { STOP_MAX };
        report.require(departure.running <= limit + STEP_MAX * 2, "ST-1", || {
            format!("{} still runs: {departure:?}", it.id())
        });
    }

    /// Checks the response to `leave`. `keeps_running`: the departure ends with a failure.
    pub(crate) fn on_response(
        &mut self,
        report: &mut Report,
        server: usize,
        response: &Response,
        keeps_running: bool,
    ) {
        let Some(it) = self.open.get(&server) else { return };
        let is_honest =
            if response.status == 200 { it.is_released } else { !response.body.is_empty() };
        report.require(is_honest, "ST-4", || format!("{it:?} ends with {response:?}"));
        if keeps_running {
            self.open.remove(&server);
        }
    }

    /// Checks a server that has asked its shell to stop.
    pub(crate) fn on_stop(&self, report: &mut Report, server: usize) {
        let Some(it) = self.open.get(&server) else { return };
        report.require(it.is_released || it.since + RELEASE_MAX <= it.last_step, "ST-2", || {
            format!("{} ends although the others still rely on it: {it:?}", it.id)
        });
    }
}

/// How long a server tries to hand over its leadership, or to be removed.
const RELEASE_MAX: Duration = Duration::from_secs(5);

const STOP_MAX: Duration = Duration::from_secs(8);
const LEAVE_MAX: Duration = Duration::from_secs(20);

/// The time between two steps counts up to this limit, because the server may have been paused.
const STEP_MAX: Duration = Duration::from_millis(250);
