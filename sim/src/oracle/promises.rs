//! What the book promises a client, checked from its requests and responses. The log only says which answers are older
//! than a write.
//!
//! OW-1: a stale read has the writes that the same agent has acknowledged. OW-2: a lookup at a client agent shows
//! nothing older than an earlier answer there. BQ-5: a blocking query ends within its wait, also when its server changes.
//! BQ-6: unless it is stale, it fails before its server is too far behind.

use std::collections::BTreeMap;

use tribune_api::http::{ReadMeta, Response};
use tribune_base::id::Index;
use tribune_base::time::Duration;

use super::{ClientRequest, Observation, Oracle, Outcome};
use crate::plan::{self, Plan};
use crate::time::SimTime;
use crate::workload::{Action, Mode};

#[derive(Debug)]
pub(crate) struct Promises {
    has_tokens: bool,
    has_one_server: bool,
    /// How much longer than by the slowest clock a time may really be.
    stretch: u32,
    /// How far behind a server may be that answers a blocking query.
    lag_max: Duration,
    /// What each agent has shown, by its number and its incarnation.
    shown: BTreeMap<(usize, u32), Shown>,
    /// By client: what its agent had shown when it sent its last request.
    before: BTreeMap<usize, Shown>,
    /// When each agent was last paused or resumed.
    paused: BTreeMap<usize, SimTime>,
    /// The answers that servers have given although they were too far behind, each with its server's last pause.
    late: Vec<(ReadMeta, SimTime)>,
    /// The answers that servers have given to reads with `?cached`, each with its time.
    forwarded: Vec<(ReadMeta, SimTime)>,
    /// When a server last changed its mode of access control. It then verifies the tokens of waiting queries again.
    switched: SimTime,
}

#[derive(Clone, Copy, Debug, Default)]
struct Shown {
    /// The index of the newest write that the agent has acknowledged.
    written: Index,
    /// The greatest index in its answers about keys.
    read: Index,
}

impl Promises {
    pub(super) fn new(plan: &Plan) -> Self {
        let (shown, before, paused, late, forwarded, switched) = Default::default();
        let stretch = plan.knobs.stretch();
        let (has_tokens, has_one_server) = (plan.setup.mode != plan::Mode::Open, plan.servers == 1);
        let lag_max = VERIFY_MAX.max(plan.knobs.raft.election_timeout * 2)
            + plan.knobs.render_max
            + SWEEP_MAX;
        Self {
            has_tokens,
            has_one_server,
            stretch,
            lag_max,
            shown,
            before,
            paused,
            late,
            forwarded,
            switched,
        }
    }

    pub(super) fn on_request(&mut self, request: &ClientRequest) {
        let shown = self.shown.get(&(request.server, request.incarnation));
        self.before.insert(request.client, shown.copied().unwrap_or_default());
    }

    pub(super) fn on_pause(&mut self, host: usize, now: SimTime) {
        self.paused.insert(host, now);
    }
}

impl Oracle {
    /// Checks a response against the earlier ones of its agent. `is_calm`: there was no fault so far.
    pub(crate) fn check_order(
        &mut self,
        request: &ClientRequest,
        (response, observation): (&Response, Observation),
        is_calm: bool,
    ) {
        let promises = &mut self.promises;
        let shown = promises.shown.entry((request.server, request.incarnation)).or_default();
        if let (Outcome::Done(true), Some(at)) = (observation.outcome, observation.modify)
            && (request.forwarded
                || self.report.now.since(request.sent) < LAG_MAX / promises.stretch)
        {
            shown.written = shown.written.max(Index(at));
        }
        let is_read = request.action.is_about_keys() && observation.outcome == Outcome::Read;
        let Some(meta) = response.meta.filter(|_| is_read) else { return };
        shown.read = shown.read.max(meta.index);
        if request.action.mode() != Some(Mode::Stale) {
            let was_paused = promises.late.iter().any(|it| it.0 == meta && request.sent <= it.1);
            // The answer has all writes from before the request, also if its server has only just caught up.
            // That server limits the wait by its own clock.
            let age = meta.last_contact.min(self.report.now.since(request.sent) / promises.stretch);
            let holds = was_paused || age <= promises.lag_max;
            return self.report.require(holds, "BQ-6", || format!("{request:?} got {meta:?}"));
        }
        // After a fault, a client agent may forward a read to another server, or be cut off.
        let is_from_view = response.headers.iter().any(|it| it.0 == "X-Cache")
            && !promises.forwarded.iter().any(|it| it.0 == meta && request.sent <= it.1);
        let keeps_server = is_calm || promises.has_one_server && meta.known_leader;
        let is_promised = !request.forwarded || keeps_server || is_from_view && meta.known_leader;
        let Shown { written, read } = promises.before[&request.client];
        let end = self.truth.last().index;
        for (applies, floor, id) in
            [(is_promised, written, "OW-1"), (request.forwarded && keeps_server, read, "OW-2")]
        {
            let holds =
                !applies || self.kv.find_position(request.action, floor, end, response).is_some();
            self.report.require(holds, id, || {
                format!(
                    "{request:?} got {response:?}, although its agent had shown the index {floor}"
                )
            });
        }
    }

    /// Records an answer where it is rendered, because the client of a client agent cannot know its server.
    pub(crate) fn on_answer_from(&mut self, server: usize, response: &Response) {
        let Promises { lag_max, paused, late, .. } = &mut self.promises;
        let meta = response.meta.filter(|it| *lag_max < it.last_contact);
        late.extend(meta.zip(paused.get(&server).copied()));
    }

    /// Records a server's answer to a read with `?cached`. A client agent adds the same header to it as a view does.
    pub(crate) fn on_cached_read_at_server(&mut self, response: &Response) {
        self.promises.forwarded.extend(response.meta.map(|it| (it, self.report.now)));
    }

    pub(crate) const fn on_mode_switch(&mut self) {
        self.promises.switched = self.report.now;
    }

    /// Checks the duration of a request that gets a response now, or whose client stops waiting.
    pub(crate) fn check_wait(&mut self, request: &ClientRequest, is_calm: bool) {
        let Promises { has_tokens, stretch, ref paused, switched, .. } = self.promises;
        let is_lock = matches!(request.action, Action::Coordination(_));
        let Some(time) = request.action.wait_time().filter(|_| !is_lock && request.known != 0)
        else {
            return;
        };
        let mut max = time.wait + time.wait / 16;
        if !is_calm {
            let may_use_view = request.forwarded && request.action.mode() == Some(Mode::Stale);
            let verified = switched.max(request.sent).since(request.sent).min(max) + VERIFY_MAX;
            max = max.max(verified * u32::from(has_tokens))
                + FAIL_MAX * (1 + u32::from(may_use_view));
        }
        let took = self.report.now.since(request.sent);
        let was_paused = paused.get(&request.server).is_some_and(|it| request.sent <= *it);
        self.report.require(was_paused || took <= max * stretch + SLACK, "BQ-5", || {
            format!("{request:?} has taken {took:?}, which is more than {max:?}")
        });
    }
}

/// A follower that lags answers a write after this time, although it has not applied it.
const LAG_MAX: Duration = Duration::from_secs(1);

/// How much later a server may notice that it is too far behind for a query.
const SWEEP_MAX: Duration = Duration::from_millis(1_300);

/// How long a token waits for a leader that verifies it.
const VERIFY_MAX: Duration = Duration::from_secs(7);

/// How long an agent takes after the wait to find out that no server answers.
const FAIL_MAX: Duration = Duration::from_secs(3);

/// The time for the client's link, for rendering, and for the rounding of the rest of a wait.
const SLACK: Duration = Duration::from_millis(300);
