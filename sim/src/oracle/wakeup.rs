//! BQ-1, no lost wake-up; BQ-3, no wake-up without a change; BQ-4, no blocking query outlives its
//! maximum wait time.

use bytes::Bytes;
use tribune_api::plan::Read;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_core::RequestId;

use super::model::Model;
use super::{After, Before, ClientRequest, Report, Truth};
use crate::time::SimTime;
use crate::workload::Action;

/// All open blocking queries.
#[derive(Debug)]
pub(crate) struct Wakeup {
    blocked: Vec<Blocked>,
    /// How long a response may take after the change.
    slack: Duration,
}

/// An open blocking query.
#[derive(Clone, Debug)]
struct Blocked {
    client: usize,
    server: usize,
    /// The server's id for the request.
    id: RequestId,
    action: Action,
    /// The index that the query waits on.
    index: Index,
    /// The earliest and the latest time of a response without a change, by the server's clock.
    timeout: (Instant, Instant),
    /// Since when the query waits only for a change, and no longer for a leader or a quorum, by the
    /// server's clock. The server reports it, because the oracle cannot tell whether a lease covered a
    /// read that arrived in the step in which the lease ended.
    parked: Option<Instant>,
    /// When the result first changed.
    due: Option<SimTime>,
    /// Whether the server was paused, so that the response may be late.
    excused: bool,
}

impl Wakeup {
    /// Creates the oracle. `render_max` is the longest time for rendering a response. A change can make
    /// the current rendering obsolete, so two may be needed.
    pub(crate) fn new(render_max: Duration) -> Self {
        Self { blocked: Vec::new(), slack: SLACK + render_max * 2 }
    }

    /// Records a read that a server has submitted at `local`, if it is a blocking query for keys.
    pub(crate) fn on_read(
        &mut self,
        request: &ClientRequest,
        id: RequestId,
        read: &Read,
        local: Instant,
    ) {
        let &ClientRequest { client, server, action, .. } = request;
        if read.min_index == Index(0) || !action.is_about_keys() {
            return;
        }
        // The request may have started again.
        self.blocked.retain(|it| it.client != client);
        let until = local + read.wait;
        self.blocked.push(Blocked {
            client,
            server,
            id,
            action,
            index: read.min_index,
            timeout: (until, until + read.wait / 16 + TIMER_SLACK + self.slack),
            parked: None,
            due: None,
            excused: false,
        });
    }

    /// Forgets the queries of a server that has crashed, or whose callers have other permissions now.
    pub(crate) fn forget(&mut self, server: usize) {
        self.blocked.retain(|it| it.server != server);
    }

    pub(crate) fn on_pause(&mut self, server: usize) {
        let here = self.blocked.iter_mut().filter(|it| it.server == server);
        here.for_each(|it| it.excused = true);
    }

    /// Updates which blocking queries of a server wait only for a change.
    pub(crate) fn on_step(&mut self, it: &After<'_>) {
        let here = self.blocked.iter_mut().filter(|blocked| blocked.server == it.server);
        for blocked in here.filter(|it| it.parked.is_none()) {
            blocked.parked = it.agent.is_parked(blocked.id).then_some(it.local);
        }
    }

    /// Marks the blocking queries whose keys changed with the newly applied entries.
    pub(crate) fn on_applied(
        &mut self,
        model: &Model,
        truth: &Truth,
        it: &After<'_>,
        before: &Before,
    ) {
        let now = it.clock.global(it.local);
        let seen = |applied| truth.get(applied).unwrap_or_else(|| truth.last()).index;
        let changes = model.changes(seen(before.applied), seen(it.version.applied));
        for blocked in self.blocked.iter_mut().filter(|blocked| blocked.server == it.server) {
            let subject = blocked.action.subject().as_bytes();
            let affects = |(index, key): &(Index, Bytes)| {
                let exact = matches!(blocked.action, Action::Watch(..));
                let inside = if exact { key == subject } else { key.starts_with(subject) };
                blocked.index < *index && inside
            };
            if changes.iter().any(affects) {
                blocked.due.get_or_insert(now);
            }
        }
    }

    /// Checks the response to a blocking query with this index, or forgets the query if the client
    /// disconnected and there is none.
    pub(crate) fn on_answer(
        &mut self,
        report: &mut Report,
        (client, server): (usize, usize),
        local: Instant,
        index: Option<Index>,
    ) {
        let found = self.blocked.iter().position(|it| it.client == client && it.server == server);
        let Some(found) = found else { return };
        let it = self.blocked.swap_remove(found);
        let now = report.now;
        let late = it.due.is_some_and(|due| due + self.slack < now);
        report.require(it.excused || it.parked.is_none() || !late, "BQ-1", || {
            format!("{it:?} had no response before {now}, long after the change")
        });
        let early = index.is_some_and(|index| index <= it.index) && local < it.timeout.0;
        report
            .require(!early, "BQ-3", || format!("{it:?} was woken without a change at {local:?}"));
        // The wait time may end while the query waits for a leader. It is answered as soon as there is
        // one.
        let overdue = it.parked.is_some_and(|since| it.timeout.1.max(since + self.slack) < local);
        report.require(it.excused || !overdue, "BQ-4", || {
            format!("{it:?} had no response before {local:?}, after its maximum wait time")
        });
    }
}

/// The allowance for other delays of a response.
const SLACK: Duration = Duration::from_millis(25);

/// The additional allowance for a response at the end of the wait time.
const TIMER_SLACK: Duration = Duration::from_millis(75);
