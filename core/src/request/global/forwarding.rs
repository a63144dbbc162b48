//! What follows each call of a global write. None of these steps evaluates the request again, so none can refuse a write that
//! has taken effect.

use tribune_api::error::Error;
use tribune_api::federation::{Execution, PassedWrite, PrimaryAnswer, Progress};
use tribune_api::http::{Request, Response};
use tribune_api::plan::WriteAnswer;
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_state::federation::{EpochId, Version};
use tribune_state::{Outcome, Reason, Snapshot};

use crate::contract::call::Call;
use crate::contract::reply::{Reply, Restart};
use crate::request::Attempt;
use crate::request::access::without_local;
use crate::view::View;
use crate::wire::rpc::{self, Forward, Recipient};

/// What the call of a global write is for.
#[derive(Clone, Debug)]
pub(in crate::request) enum Phase {
    /// It commits the receipt of a write that has these conditions.
    Noting(Vec<Option<Version>>),
    /// It sends the write, or an inquiry about it, to the primary.
    Sent { primary: String, answer: WriteAnswer, pretty: bool },
    /// It executes a write with these conditions for another datacenter.
    Executing(Vec<Option<Version>>),
    /// It waits until the write can be sent or executed. `was_sent`: a former primary has refused it.
    Paused { wait: Wait, was_sent: bool },
    /// It waits for the copy of the write.
    Copying { wait: Wait, execution: Execution, answer: WriteAnswer, pretty: bool },
}

/// A wait for the record of this datacenter.
#[derive(Clone, Copy, Debug)]
pub(in crate::request) struct Wait {
    goal: Progress,
    until: Instant,
}

/// What the exchange does next.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // It exists only for a moment.
pub(in crate::request) enum Next {
    /// Execute this call.
    Execute(Call),
    /// Go on as if the last call had this result.
    Reply(Result<Reply, Error>),
}

/// A global write between two calls.
#[derive(Debug)]
pub(in crate::request) struct Forwarding<'a> {
    pub(in crate::request) request: Request<'a>,
    pub(in crate::request) view: &'a View,
    pub(in crate::request) now: Instant,
    pub(in crate::request) attempt: &'a mut Attempt,
}

impl Phase {
    /// Begins to wait until the record has reached `goal`. The request then starts again.
    pub(super) fn pause(goal: Progress, view: &View, now: Instant) -> (Self, Call) {
        let wait = Wait { goal, until: now + PAUSE_MAX };
        (Self::Paused { wait, was_sent: false }, wait.call(&view.snapshot, now))
    }
}

impl Wait {
    fn call(self, state: &Snapshot, now: Instant) -> Call {
        Call::Read { read: Progress::next_change(state, self.until.since(now)), seen: None }
    }
}

impl Forwarding<'_> {
    /// Whether a result is for [`on_reply`](Self::on_reply).
    pub(in crate::request) fn is_needed(attempt: &Attempt, result: &Result<Reply, Error>) -> bool {
        attempt.phase.is_some()
            || matches!(result, Ok(Reply::Committed { outcomes, .. })
                if is_fenced(outcomes) || passed_on(outcomes).is_some())
    }

    /// The last call has ended.
    pub(in crate::request) fn on_reply(&mut self, result: Result<Reply, Error>) -> Next {
        match self.attempt.phase.take().map(|it| *it) {
            None => self.on_committed(result, Vec::new()),
            Some(Phase::Noting(conditions)) => self.on_committed(result, conditions),
            Some(Phase::Executing(_)) => Next::Reply(self.on_executed(result)),
            Some(Phase::Sent { primary, answer, pretty }) => match result {
                Ok(reply) => self.on_answer(reply, answer, pretty),
                Err(error) => Next::Reply(Err(self.name_primary(error, &primary))),
            },
            Some(Phase::Paused { wait, was_sent }) => {
                self.go_on_pausing(self.after(wait, &result), was_sent)
            }
            Some(Phase::Copying { .. }) if bug!(F16) => Next::Reply(Err(self.unsettled())),
            Some(Phase::Copying { wait, execution, answer, pretty }) => {
                self.await_copy(self.after(wait, &result), execution, answer, pretty)
            }
        }
    }

    /// A call that fails ends its wait.
    fn after(&self, wait: Wait, result: &Result<Reply, Error>) -> Wait {
        if result.is_ok() { wait } else { Wait { until: self.now, ..wait } }
    }

    /// The first server has committed a write, its receipt or an inquiry.
    fn on_committed(
        &mut self,
        result: Result<Reply, Error>,
        conditions: Vec<Option<Version>>,
    ) -> Next {
        let Ok(Reply::Committed { outcomes, answer, pretty, .. }) = &result else {
            return Next::Reply(result);
        };
        let Some(id) = passed_on(outcomes) else {
            return Next::Reply(if is_fenced(outcomes) { self.repeat(result) } else { result });
        };
        let lineage = self.view.snapshot.federation().map(|it| it.position().lineage.epochs());
        // This server lags, or its datacenter has dropped that epoch. Either way, it cannot tell where to ask.
        let Some(epoch) = lineage.unwrap_or_default().iter().find(|it| it.id() == id) else {
            return Next::Reply(Err(Error::Timeout));
        };
        let call = self.send(&PassedWrite { epoch: epoch.clone(), conditions }, *answer, *pretty);
        match self.attempt.tracking.as_deref() {
            Some(tracking) => Next::Execute(tracking.attach(call)),
            None => Next::Execute(call),
        }
    }

    /// The call that sends the request to the primary.
    pub(super) fn send(&mut self, passed: &PassedWrite, answer: WriteAnswer, pretty: bool) -> Call {
        let token = without_local(&self.view.snapshot, self.request.token);
        let request =
            passed.request(&Request { token, ..self.request.clone() }, &self.view.context.node);
        let primary = passed.epoch.primary.datacenter.clone();
        let recipient = Recipient::Datacenter(primary.clone());
        self.attempt.phase = Some(Phase::Sent { primary, answer, pretty }.into());
        let forward = Forward { request: rpc::Request::Http(request), recipient };
        Call::Forward { forward, wait: Duration::ZERO }
    }

    /// This datacenter has committed the write of another one, or an inquiry about it.
    fn on_executed(&self, result: Result<Reply, Error>) -> Result<Reply, Error> {
        let Ok(Reply::Committed { index, outcomes, answer, pretty }) = result else {
            return result;
        };
        let state = &self.view.snapshot;
        let answer = if !is_fenced(&outcomes) {
            PrimaryAnswer::executed(state, outcomes, answer, pretty)
        } else if self.is_inquiry() {
            return Err(Error::NotExecuted);
        } else {
            // This datacenter was the primary of the sender's epoch a moment ago.
            let passed = PassedWrite::of(&self.request).transpose()?;
            let epoch = passed.map_or(0, |it| it.epoch.number + 1);
            PrimaryAnswer::outdated(Progress { epoch, number: 0 })
        };
        Ok(Response { committed: Some(index), ..answer.into() }.into())
    }

    /// The primary has responded.
    fn on_answer(&mut self, reply: Reply, answer: WriteAnswer, pretty: bool) -> Next {
        let Reply::Answer(received) = &reply else { return Next::Reply(Ok(reply)) };
        let Some(PrimaryAnswer { progress: goal, execution }) =
            PrimaryAnswer::of(&received.response)
        else {
            return Next::Reply(Ok(reply));
        };
        let Some(execution) = execution else {
            if bug!(F17) {
                return Next::Reply(Err(self.unsettled()));
            }
            return self.go_on_pausing(Wait { goal, until: self.now + PAUSE_MAX }, true);
        };
        self.await_copy(Wait { goal, until: self.now + COPY_MAX }, execution, answer, pretty)
    }

    /// Responds once the copy has the write. A copy that lags must not stop its writers.
    fn await_copy(
        &mut self,
        wait: Wait,
        execution: Execution,
        answer: WriteAnswer,
        pretty: bool,
    ) -> Next {
        let state = &self.view.snapshot;
        if wait.goal.is_reached(state) || wait.until <= self.now || bug!(F14) {
            return Next::Reply(Ok(execution.response(state, answer, pretty).into()));
        }
        self.attempt.phase = Some(Phase::Copying { wait, execution, answer, pretty }.into());
        Next::Execute(wait.call(state, self.now))
    }

    fn go_on_pausing(&mut self, wait: Wait, was_sent: bool) -> Next {
        let state = &self.view.snapshot;
        if wait.goal.is_reached(state) {
            let restart = Ok(Restart::Woken.into());
            return Next::Reply(if was_sent {
                self.repeat(Err(self.unsettled()))
            } else {
                restart
            });
        }
        if wait.until <= self.now {
            return Next::Reply(Err(self.unsettled()));
        }
        self.attempt.phase = Some(Phase::Paused { wait, was_sent }.into());
        Next::Execute(wait.call(state, self.now))
    }

    /// Begins another attempt of a write that has had no effect. After too many, its result is `otherwise`.
    fn repeat(&mut self, otherwise: Result<Reply, Error>) -> Result<Reply, Error> {
        if self.is_inquiry() {
            return Err(Error::NotExecuted);
        }
        // The number of the attempt is used up. After this error, the agent asks, and then takes a new one.
        if self.attempt.tracking.is_some() {
            return Err(Error::LeadershipLost);
        }
        self.attempt.repetitions += 1;
        if REPETITIONS_MAX < self.attempt.repetitions {
            otherwise
        } else {
            Ok(Restart::Woken.into())
        }
    }

    fn is_inquiry(&self) -> bool {
        self.attempt.tracking.as_ref().is_some_and(|it| it.is_inquiry())
    }

    /// The error of a write that has waited in vain for a new primary.
    fn unsettled(&self) -> Error {
        let (state, context) = (&self.view.snapshot, &self.view.context);
        let (own, primary) = (&context.datacenter, context.acl.primary_in(state));
        let problem = match primary {
            Some(primary) if primary != own => {
                format!(
                    "The primary datacenter is no longer {primary}, and {own} has not caught up with that"
                )
            }
            Some(_) | None => {
                format!("{own} becomes the primary datacenter when it has copied the last changes")
            }
        };
        Error::Refused(format!("{problem}. Nothing was changed; try again"))
    }

    /// The client may not know that its write has gone to another datacenter.
    fn name_primary(&self, error: Error, primary: &str) -> Error {
        let is_unreachable = matches!(
            error,
            Error::NoClusterLeader | Error::NoPathToDatacenter | Error::DatacenterUnreachable
        );
        let is_open = matches!(error, Error::Timeout | Error::ServerLost | Error::LeadershipLost);
        // An agent that tracks the write needs the error itself.
        if is_unreachable || is_open && self.attempt.tracking.is_none() {
            Error::Refused(format!(
                "{error} (global data is written in the primary datacenter {primary})"
            ))
        } else {
            error
        }
    }
}

/// Whether the fence has refused an entry. Such an entry has had no effect.
fn is_fenced(outcomes: &[Outcome]) -> bool {
    outcomes.iter().any(|it| matches!(it, Err(refusal) if refusal.reason == Reason::NotPrimary))
}

/// The epoch whose primary has got the write, if these outcomes are its receipt.
const fn passed_on(outcomes: &[Outcome]) -> Option<EpochId> {
    if let [Ok(tribune_state::Reply::PassedOn(id))] = outcomes { Some(*id) } else { None }
}

/// How long a write waits for a new primary at one server.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// How long the response to a write waits for its copy.
const COPY_MAX: Duration = Duration::from_secs(2);

/// Each repetition of a write needs another change of the primary or of the shared folders.
const REPETITIONS_MAX: u8 = 8;
