//! The writes of global rows, once there is a [record of the federation](tribune_state::federation). The first server
//! passes them on to the primary datacenter, and responds when its own copy has them.
//!
//! ```text
//!   confirm ──> note the epoch ──> send ─┬─> executed ──> wait for the copy ──> respond
//!      ^                                 └─> outdated ──> wait for the record ─┐
//!      └───────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! An attempt has one destination: the primary of the sender's epoch. A receiver that is behind waits, and one that is ahead
//! sends the sender back. So no write travels in a circle.
//!
//! If another agent [tracks](crate::wire::tracking) the write, its inquiry may come to any server here, and in a later epoch.
//! So the server first commits a receipt with the epoch, which inquiries follow. Without that receipt, the write has not left
//! this datacenter, and never will. The next attempt needs a new number, which that agent takes after its inquiry.
//!
//! This file has the decisions of an evaluation, and `forwarding.rs` has what follows each call.

mod forwarding;

use tribune_acl::Caller;
use tribune_api::acl::Change;
use tribune_api::error::Error;
use tribune_api::federation::{PassedWrite, PrimaryAnswer, Progress};
use tribune_api::http::{Request, Response};
use tribune_api::plan::{Consistency, Context, Plan, Write, WriteAnswer};
use tribune_state::Command;
use tribune_state::federation::{self, Federation};

pub(super) use self::forwarding::{Forwarding, Next, Phase};
use super::access::without_local;
use super::{Arrival, Attempt, Step};
use crate::contract::call::Call;
use crate::view::render::Answers;
use crate::wire::rpc::Recipient;

impl<A: Answers> Arrival<'_, A> {
    /// The step for a write that another datacenter has passed on, unless this one can execute it now. It comes before
    /// access control, because the token may be in the changes that this datacenter still lacks.
    pub(super) fn receive(&self, request: &Request<'_>, attempt: &mut Attempt) -> Option<Step> {
        let passed = match self.passed_write(request)? {
            Ok(passed) => passed,
            Err(error) => return Some(Step::Done(error.into())),
        };
        if !self.has_newest_record(attempt) {
            return Some(Step::Submit(Call::Confirm(None)));
        }
        let state = &self.view.snapshot;
        let own = state.federation().map(Federation::epoch);
        if let Some(own) = own.filter(|it| passed.epoch.number < it.number) {
            return Some(outdated(Progress::of_epoch(own)));
        }
        let goal = Progress::of_epoch(&passed.epoch);
        let problem = if !passed.is_for(state) {
            "was rebuilt"
        } else if !goal.is_reached(state) {
            return Some(self.pause(goal, attempt));
        } else if own != Some(&passed.epoch) {
            "has another epoch with the same number"
        } else {
            attempt.phase = Some(Phase::Executing(passed.conditions).into());
            return None;
        };
        let name = &self.view.context.datacenter;
        let text = format!(
            "The primary datacenter {name} {problem}. Run `tribune datacenter promote -force`"
        );
        Some(Step::Done(Error::Refused(text).into()))
    }

    /// The call that must come before an inquiry about a write that another datacenter has passed on.
    ///
    /// # Errors
    ///
    /// This cluster cannot know what became of the write.
    pub(super) fn receive_inquiry(
        &self,
        request: &Request<'_>,
        attempt: &mut Attempt,
    ) -> Result<Option<Call>, Error> {
        let Some(passed) = self.passed_write(request).transpose()? else { return Ok(None) };
        if attempt.refusals != 0 {
            return Err(Error::NotExecuted);
        }
        if !self.has_newest_record(attempt) {
            return Ok(Some(Call::Confirm(None)));
        }
        if !passed.is_for(&self.view.snapshot) {
            return Err(Error::NeedsUpgrade);
        }
        attempt.phase = Some(Phase::Executing(Vec::new()).into());
        Ok(None)
    }

    fn passed_write(&self, request: &Request<'_>) -> Option<Result<PassedWrite, Error>> {
        matches!(self.from, Some(Recipient::Datacenter(_))).then(|| PassedWrite::of(request))?
    }

    /// The step for a plan that the caller may execute, unless the usual one follows.
    pub(super) fn route_global(
        &self,
        request: &Request<'_>,
        plan: &mut Plan,
        caller: &Caller,
        attempt: &mut Attempt,
    ) -> Option<Step> {
        let state = &self.view.snapshot;
        let federation = state.federation()?;
        if matches!(self.from, Some(Recipient::Agent(_))) {
            return None;
        }
        let is_global = self.check_global(request, plan, caller, attempt);
        if let (Some(Phase::Executing(conditions)), Plan::Write(write), Ok(is_global)) =
            (attempt.phase.as_deref(), &mut *plan, &is_global)
        {
            // The sender has not heard yet that the folder is no longer shared.
            if !is_global {
                let number = federation.position().complete;
                return Some(outdated(Progress { epoch: federation.epoch().number, number }));
            }
            state.import_conditions(&mut write.entry, conditions);
        }
        if let (Some(Phase::Executing(_)), Plan::Acl { .. }, Ok(false)) =
            (attempt.phase.as_deref(), &*plan, &is_global)
        {
            let own = &self.view.context.datacenter;
            let text = format!(
                "The primary datacenter {own} has deleted this row, or has a local one with its name"
            );
            return Some(Step::Done(Error::Refused(text).into()));
        }
        // If this state is outdated, the fence refuses the entry, and the request starts again.
        if is_global == Ok(false) || is_global == Ok(true) && federation.is_primary() {
            return None;
        }
        if !self.has_newest_record(attempt) {
            return Some(Step::Submit(Call::Confirm(None)));
        }
        let step = is_global.and_then(|_| self.send_to_primary(request, plan, federation, attempt));
        Some(step.unwrap_or_else(|error| Step::Done(error.into())))
    }

    /// Whether the primary executes a plan.
    ///
    /// # Errors
    ///
    /// No datacenter may execute it.
    fn check_global(
        &self,
        request: &Request<'_>,
        plan: &Plan,
        caller: &Caller,
        attempt: &Attempt,
    ) -> Result<bool, Error> {
        let (state, context) = (&self.view.snapshot, &*self.view.context);
        let has_local_token = || {
            context.acl.is_on()
                && request.token.is_some()
                && without_local(state, request.token).is_none()
        };
        let is_global = match plan {
            Plan::Write(write) => state.is_for_primary(&write.entry)?,
            Plan::Lock(lock) => state.check_lease(&lock.request.key).map(|()| false)?,
            // It needs no token.
            Plan::Acl { change, .. } if matches!(**change, Change::Bootstrap(_)) => {
                return Ok(true);
            }
            Plan::Acl { change, .. } => change.is_global(state, caller.accessor),
            // The other datacenter would get the request without the token.
            Plan::Remote(there) if request.method.changes() && has_local_token() => {
                let there = Context { datacenter: there.datacenter.clone(), ..context.clone() };
                let plan = attempt.route_of(request).plan(request, caller, &there);
                if !matches!(plan, Plan::Remote(_))
                    && self.check_global(request, &plan, caller, attempt)?
                {
                    return Err(Error::bad(LOCAL_TOKEN));
                }
                false
            }
            Plan::Remote(_)
            | Plan::Answer(_)
            | Plan::Read(_)
            | Plan::Agent(_)
            | Plan::Download(_)
            | Plan::Status(_)
            | Plan::Pool(_)
            | Plan::Operator { .. }
            | Plan::OtherAgent(_) => false,
        };
        // The primary executes its own requests, so the token need not leave.
        let stays = state.federation().is_some_and(Federation::is_primary);
        if is_global && !stays && has_local_token() {
            Err(Error::bad(LOCAL_TOKEN))
        } else {
            Ok(is_global)
        }
    }

    /// The first step of a global write outside of the primary.
    fn send_to_primary(
        &self,
        request: &Request<'_>,
        plan: &mut Plan,
        federation: &Federation,
        attempt: &mut Attempt,
    ) -> Result<Step, Error> {
        let (epoch, own) = (federation.epoch(), &federation.position().own);
        if epoch.primary == *own {
            return Ok(self.pause(Progress::of_epoch(epoch), attempt));
        } else if epoch.primary.datacenter == own.datacenter {
            federation.check_primary()?;
        }
        let (mut conditions, mut answer, mut pretty) = (Vec::new(), WriteAnswer::Empty, false);
        if let Plan::Write(write) = plan {
            if matches!(write.entry.commands[..], [Command::KvHistory(_)]) {
                let primary = &epoch.primary.datacenter;
                return Err(Error::bad(format!(
                    "Only the primary datacenter can roll shared keys back, by its own history. Use \
                     -datacenter={primary} or ?dc={primary}"
                )));
            }
            conditions = self.view.snapshot.export_conditions(&mut write.entry);
            (answer, pretty) = (write.answer, write.pretty);
        }
        if attempt.tracking.is_some() {
            attempt.phase = Some(Phase::Noting(conditions).into());
            let entry = federation::Command::PassOn(epoch.id()).into();
            let caller = Caller::UNRESTRICTED;
            return Ok(Step::Submit(Call::Write(Write { entry, caller, answer, pretty })));
        }
        let passed = PassedWrite { epoch: epoch.clone(), conditions };
        Ok(Step::Submit(self.forwarding(request, attempt).send(&passed, answer, pretty)))
    }

    fn pause(&self, goal: Progress, attempt: &mut Attempt) -> Step {
        let (phase, call) = Phase::pause(goal, self.view, self.now);
        attempt.phase = Some(phase.into());
        Step::Submit(call)
    }

    fn forwarding<'a>(&'a self, request: &Request<'a>, attempt: &'a mut Attempt) -> Forwarding<'a> {
        Forwarding { request: request.clone(), view: self.view, now: self.now, attempt }
    }

    /// Whether the view has all changes of the record from before the request.
    fn has_newest_record(&self, attempt: &Attempt) -> bool {
        attempt.is_confirmed || self.view.satisfies(self.now, Consistency::Default, None)
    }
}

fn outdated(progress: Progress) -> Step {
    Step::Done(Response::from(PrimaryAnswer::outdated(progress)).into())
}

const LOCAL_TOKEN: &str = "A local token cannot change global data through another datacenter, because it is valid in its own only. Use a global token";
