//! Takes a request from its first step to its answer, for clients and for other agents.

use std::pin::pin;

use tokio::time::Instant;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::memory::{self, CONNECTION_LEN, Purpose};
use tribune_api::operator::OperatorReply;
use tribune_api::repeated::OwnHealth;
use tribune_api::{acl, snapshot};
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Arrival, Attempt, Call, Input, Reply, Step, Tracking, View};

use super::cache::AnswerCache;
use super::http::abandon;
use super::login;
use super::room::Room;
use super::turns::Name;
use crate::account::WAIT_MAX;
use crate::backup::download;
use crate::handle::{AgentHandle, ToAgent};
use crate::observe::{meter, observer};

impl AgentHandle {
    /// Answers a client's request. `execute` takes the step that the newest view leads to. If another agent has
    /// forwarded the request, `from` says which agents may answer it.
    pub(crate) async fn answer<F: Future<Output = Result<Reply, Error>>>(
        &self,
        request: &Request<'_>,
        from: Option<(&Recipient, Option<&Tracking>)>,
        execute: impl Fn(Step) -> F,
    ) -> Result<Answer, Error> {
        let (from, tracking) = (from.map(|it| it.0), from.and_then(|it| it.1));
        let (mut attempt, mut room) = (Attempt::with(tracking.copied()), Room::new(self));
        let mut _parsed = None;
        if let Some((rank, len)) = memory::cost_of_parsing(request) {
            let (account, deadline) = (self.protection().account(), Instant::now() + WAIT_MAX);
            _parsed =
                Some(Box::pin(account.wait_for((Purpose::Bodies, rank), len, deadline)).await?);
        }
        loop {
            if room.is_lacking() {
                Box::pin(room.wait()).await?;
            }
            let name = memory::may_be_costly(request).then(|| Name::of_path(request.path, self));
            let turn = match name.filter(|it| self.shared().edge.http_turns.is_costly(*it)) {
                Some(name) => Box::pin(room.turn(name)).await,
                None => None,
            };
            let executing = match self.step(&room, request, from, &mut attempt, name) {
                _ if room.is_lacking() => None,
                Step::Done(mut answer) => {
                    if room.hold(&mut answer, request) {
                        // Only answers from the replicated state have metadata.
                        self.meter()
                            .count(Counter::RpcQuery, answer.response.meta.is_some().into());
                        attempt.finish(&mut answer.response);
                        return Ok(answer);
                    }
                    None
                }
                step @ (Step::Submit(_)
                | Step::Download(_)
                | Step::Login(_)
                | Step::Join { .. }) => {
                    room.give_back();
                    self.prepare(&room, &step, request);
                    // Without the box, this future would double the one that each read from the view has to move.
                    Some(Box::pin(execute(step)))
                }
            };
            drop(turn);
            if room.is_lacking() {
                Box::pin(room.wait()).await?;
            }
            let Some(executing) = executing else { continue };
            let mut answer = match executing.await {
                Ok(Reply::Restart(reason)) => {
                    attempt.restart(reason);
                    continue;
                }
                Ok(reply) => reply.into(),
                // The audit log needs the accessor. An agent that has forwarded the request may retry others.
                Err(error)
                    if attempt.accessor().is_some()
                        && (from.is_none() || error.status() == 403) =>
                {
                    error.into()
                }
                Err(error) => return Err(error),
            };
            if room.hold(&mut answer, request) {
                attempt.finish(&mut answer.response);
                return Ok(answer);
            }
            abandon(self, request, answer.response);
        }
    }

    /// Asks for the room that a write needs. After the commit, neither its answer nor its rows can be refused.
    fn prepare(&self, room: &Room<'_>, step: &Step, request: &Request<'_>) {
        let Step::Submit(Call::Write(write) | Call::Tracked(write, _)) = step else { return };
        if request.path == snapshot::PATH {
            room.expect_restore();
        } else if request.path == "/v1/txn" {
            let view = self.view();
            let len = view.snapshot.answer_len(&write.entry, &view.context.limits);
            if CONNECTION_LEN < len {
                room.expect(request, len);
            }
        }
    }

    /// Takes a step, and records its time under `name`.
    pub(crate) fn step(
        &self,
        room: &Room<'_>,
        request: &Request<'_>,
        from: Option<&Recipient>,
        attempt: &mut Attempt,
        name: Option<Name>,
    ) -> Step {
        let view = self.view();
        if request.path == acl::BOOTSTRAP
            && let Some(file) = &view.context.acl.reset_file
        {
            let text = std::fs::read_to_string(file).unwrap_or_default();
            attempt.bootstrap_reset = Index(text.trim().parse().unwrap_or(0));
        }
        let arrival = Arrival { from, view: &view, now: self.now(), answers: room };
        let step = arrival.step(request, attempt, &mut || self.new_id());
        if let Some(name) = name {
            self.shared().edge.http_turns.record(name, self.now().since(arrival.now));
        }
        if let Some(text) = attempt.tolerated.take() {
            self.tolerate(text);
        }
        step
    }

    /// Returns the circumstances of a request that arrives now.
    pub(crate) fn arrival<'a>(
        &'a self,
        view: &'a View,
        from: Option<&'a Recipient>,
    ) -> Arrival<'a, AnswerCache> {
        Arrival { from, view, now: self.now(), answers: self.answers() }
    }

    /// Reads the health of these instances of the agent, for an answer that it repeats.
    pub(super) async fn own_health(&self, ids: Vec<&str>) -> OwnHealth {
        let mut health = OwnHealth::default();
        for id in ids {
            if let Ok(reply) = self.submit(Call::from(OwnHealth::call(id))).await {
                health.insert(id, &Answer::from(reply).response);
            }
        }
        health
    }

    /// Reports a request that only the permissive mode permits.
    pub(crate) fn tolerate(&self, text: String) {
        // This fails only if the agent has already stopped.
        let _ = self.shared().messages.send(ToAgent::Report(Input::Tolerated(text)));
    }
}

/// Like [`execute`], with a share of the account for a call that can wait. A blocking query ends when others need it.
pub(crate) async fn execute_counted(
    agent: &AgentHandle,
    (step, request): (Step, &Request<'_>),
    wait_max: Option<Duration>,
) -> Result<Reply, Error> {
    let share = match &step {
        Step::Submit(call) => agent.protection().share_for(call, request)?,
        Step::Done(_) | Step::Download(_) | Step::Login(_) | Step::Join { .. } => None,
    };
    let executing = pin!(execute(agent, step, wait_max));
    let is_blocking = || !request.changes() && memory::may_wait(request.path, request.query);
    let Some(share) = share.as_ref().filter(|_| is_blocking()) else { return executing.await };
    tokio::select! {
        biased;
        reply = executing => reply,
        error = share.shed() => Err(error),
    }
}

/// Executes a step, and measures it. Calls about the process are answered here, all others by the agent. If another
/// agent has forwarded the request, that agent waits for `wait_max`.
pub(crate) async fn execute(
    agent: &AgentHandle,
    step: Step,
    wait_max: Option<Duration>,
) -> Result<Reply, Error> {
    let mut call = match step {
        Step::Done(answer) => return Ok(answer.into()),
        Step::Submit(call) => call,
        Step::Login(step) => return Box::pin(login::answer(agent, &step, None)).await,
        Step::Download(step) => {
            return Box::pin(download::answer(agent, step)).await.map(Reply::Answer);
        }
        Step::Join { .. } => {
            unreachable!("the listener resolves addresses, and agents do not forward joins")
        }
    };
    if let Call::Agent(call, caller) = &mut call
        && let Some(response) = Box::pin(observer::answer(agent, call, caller.token)).await?
    {
        return Ok(response.into());
    }
    if matches!(call, Call::Read { .. }) {
        agent.meter().count(Counter::RpcQuery, 1);
    }
    let timed = meter::write_timer(&call).map(|it| (it, agent.now()));
    let mut reply = agent.submit_within(call, wait_max).await;
    if let Some((timer, start)) = timed {
        agent.meter().time(timer, agent.now().since(start));
    }
    if let Ok(Reply::Operator { reply: OperatorReply::Page(view), .. }) = &mut reply {
        view.diagnosis = agent.observer().diagnosis();
    }
    reply
}
