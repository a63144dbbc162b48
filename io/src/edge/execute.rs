//! Takes a request from its first step to its answer, for clients and for other agents.

use std::pin::Pin;
use std::task::{Context, Poll};

use tribune_api::acl;
use tribune_api::agent::{AgentCall, Counter, Timer};
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::memory;
use tribune_api::operator::OperatorReply;
use tribune_api::repeated::OwnHealth;
use tribune_base::id::Index;
use tribune_base::time::{self, Duration};
use tribune_core::admission::{Claim, CostKey};
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Arrival, Attempt, Call, Input, Reply, Step, Tracking, View};

use super::cache::AnswerCache;
use super::evaluator::Evaluator;
use super::pieces::abandon;
use super::{download, login, observation, xds};
use crate::handle::{AgentHandle, Submitted, ToAgent};
use crate::observe::meter;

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
        let (mut attempt, mut evaluator) = (Attempt::with(tracking.copied()), Evaluator::new(self));
        let _parsed = match Claim::of_parsing(request) {
            Some(claim) => Some(self.budget().reserve(claim).await?),
            None => None,
        };
        let key =
            memory::may_be_costly(request).then(|| CostKey::of_path(request.path, &self.view()));
        loop {
            evaluator.reserve().await?;
            let permit = evaluator.permit(key).await;
            let reads = &self.shared().edge.http_reads;
            let step = reads.measure(key, || self.step(&evaluator, request, from, &mut attempt));
            if evaluator.allowance.must_wait() {
                continue;
            }
            if let Step::Done(mut answer) = step {
                if !evaluator.hold(&mut answer, request) {
                    continue;
                }
                // Only answers from the replicated state have metadata.
                self.meter().count(Counter::RpcQuery, answer.response.meta.is_some().into());
                attempt.finish(&mut answer.response);
                return Ok(answer);
            }
            evaluator.before_step(&step, request);
            drop(permit);
            evaluator.reserve().await?;
            let is_own_list = matches!(&step, Step::Submit(Call::Agent(it, _)) if it.is_list());
            let mut answer: Answer = match execute(step).await {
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
            if is_own_list && answer.response.is_limited() {
                evaluator.allowance.on_list_refused();
            }
            if evaluator.hold(&mut answer, request) {
                attempt.finish(&mut answer.response);
                return Ok(answer);
            }
            abandon(self, request, answer.response);
        }
    }

    pub(super) fn step(
        &self,
        evaluator: &Evaluator<'_>,
        request: &Request<'_>,
        from: Option<&Recipient>,
        attempt: &mut Attempt,
    ) -> Step {
        let view = self.view();
        if request.path == acl::BOOTSTRAP
            && let Some(file) = &view.context.acl.reset_file
        {
            let text = std::fs::read_to_string(file).unwrap_or_default();
            attempt.bootstrap_reset = Index(text.trim().parse().unwrap_or(0));
        }
        let arrival = Arrival { from, view: &view, now: self.now(), answers: evaluator };
        let step = arrival.step(request, attempt, &mut || self.new_id());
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

/// A step in progress. Nested `async` functions would each keep and copy the step.
pub(crate) enum Execution<'a> {
    /// A call at the agent, with its timer and its start if it is a write.
    Call(&'a AgentHandle, Submitted<'a>, Option<(Timer, time::Instant)>),
    Other(Pin<Box<dyn Future<Output = Result<Reply, Error>> + Send + 'a>>),
}

impl<'a> Execution<'a> {
    pub(crate) fn of(work: impl Future<Output = Result<Reply, Error>> + Send + 'a) -> Self {
        Self::Other(Box::pin(work))
    }

    pub(crate) fn failed(error: Error) -> Self {
        Self::of(async { Err(error) })
    }

    /// Drops `guard` when the step ends.
    pub(crate) fn keeping(self, guard: Option<impl Send + 'a>) -> Self {
        let Some(guard) = guard else { return self };
        Self::of(async move {
            let _guard = guard;
            self.await
        })
    }
}

impl Future for Execution<'_> {
    type Output = Result<Reply, Error>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let (agent, submitted, timed) = match self.get_mut() {
            Self::Call(agent, submitted, timed) => (agent, submitted, timed),
            Self::Other(work) => return work.as_mut().poll(cx),
        };
        let mut reply = Pin::new(submitted).poll(cx);
        if let Some((timer, start)) = timed.take_if(|_| reply.is_ready()) {
            agent.meter().time(timer, agent.now().since(start));
        }
        if let Poll::Ready(Ok(Reply::Operator { reply: OperatorReply::Page(view), .. })) =
            &mut reply
        {
            view.diagnosis = agent.observer().diagnosis();
        }
        reply
    }
}

/// Like [`execute`], with a reservation for a call that can wait. A blocking query ends when others need it.
pub(crate) fn execute_counted<'a>(
    agent: &'a AgentHandle,
    step: Step,
    request: &Request<'_>,
    wait_max: Option<Duration>,
) -> Execution<'a> {
    let Step::Submit(call) = &step else { return execute(agent, step, wait_max) };
    match Claim::of_call(call, request).map(|it| agent.budget().try_reserve(it)).transpose() {
        Ok(Some(reservation))
            if !request.changes() && memory::may_wait(request.path, request.query) =>
        {
            let executing = execute(agent, step, wait_max);
            Execution::of(async move {
                tokio::select! {
                    biased;
                    reply = executing => reply,
                    error = reservation.shed() => Err(error),
                }
            })
        }
        Ok(reservation) => execute(agent, step, wait_max).keeping(reservation),
        Err(error) => Execution::failed(error),
    }
}

/// Starts a step, and measures it. Calls about the process are answered here, all others by the agent. If another
/// agent has forwarded the request, that agent waits for `wait_max`.
pub(crate) fn execute(
    agent: &AgentHandle,
    step: Step,
    wait_max: Option<Duration>,
) -> Execution<'_> {
    match step {
        Step::Submit(Call::Agent(AgentCall::Xds { list, pretty }, caller)) => Execution::of(
            async move { Ok(xds::list(agent, list, &caller.permissions, pretty).into()) },
        ),
        Step::Submit(Call::Agent(mut call, caller)) => Execution::of(async move {
            if let Some(response) =
                Box::pin(observation::answer(agent, &mut call, caller.token)).await?
            {
                return Ok(response.into());
            }
            agent.submit_within(Call::Agent(call, caller), wait_max).await
        }),
        Step::Submit(call) => {
            if matches!(call, Call::Read { .. }) {
                agent.meter().count(Counter::RpcQuery, 1);
            }
            let timed = meter::write_timer(&call).map(|it| (it, agent.now()));
            Execution::Call(agent, agent.submit_within(call, wait_max), timed)
        }
        Step::Done(answer) => Execution::of(async { Ok(answer.into()) }),
        Step::Login(step) => Execution::of(async move { login::answer(agent, &step, None).await }),
        Step::Download(step) => {
            Execution::of(async { download::answer(agent, step).await.map(Reply::Answer) })
        }
        Step::Join { .. } => {
            unreachable!("the listener resolves addresses, and agents do not forward joins")
        }
    }
}
