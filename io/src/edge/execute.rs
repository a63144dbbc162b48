//! Takes a request from its first step to its answer, for clients and for other agents.

use tribune_api::acl;
use tribune_api::agent::Counter;
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::operator::OperatorReply;
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Arrival, Attempt, Call, Input, Reply, Step, View};

use super::cache::AnswerCache;
use super::login;
use crate::backup::download;
use crate::handle::{AgentHandle, ToAgent};
use crate::observe::{meter, observer};

impl AgentHandle {
    /// Answers a client's request. `execute` takes the step that the newest view leads to. If another agent has
    /// forwarded the request, `from` says which agents may answer it.
    pub(crate) async fn answer<F: Future<Output = Result<Reply, Error>>>(
        &self,
        request: &Request<'_>,
        from: Option<&Recipient>,
        execute: impl Fn(Step) -> F,
    ) -> Result<Answer, Error> {
        let mut attempt = Attempt::default();
        let mut answer = loop {
            let result = match self.step(request, from, &mut attempt) {
                Step::Done(answer) => {
                    // Only answers from the replicated state have metadata.
                    self.meter().count(Counter::RpcQuery, answer.response.meta.is_some().into());
                    break answer;
                }
                // Without the box, this future would double the one that each read from the view has to move.
                step @ (Step::Submit(_)
                | Step::Download(_)
                | Step::Login(_)
                | Step::Join { .. }) => Box::pin(execute(step)).await,
            };
            match result {
                Ok(Reply::Restart(reason)) => attempt.restart(reason),
                Ok(reply) => break reply.into(),
                // The audit log needs the accessor. An agent that has forwarded the request may retry others.
                Err(error)
                    if attempt.accessor().is_some()
                        && (from.is_none() || error.status() == 403) =>
                {
                    break error.into();
                }
                Err(error) => return Err(error),
            }
        };
        attempt.finish(&mut answer.response);
        Ok(answer)
    }

    pub(crate) fn step(
        &self,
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
        let step = self.arrival(&view, from).step(request, attempt, &mut || self.new_id());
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

    /// Reports a request that only the permissive mode permits.
    pub(crate) fn tolerate(&self, text: String) {
        // This fails only if the agent has already stopped.
        let _ = self.shared().messages.send(ToAgent::Report(Input::Tolerated(text)));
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
        Step::Login(step) => return Box::pin(login::answer(agent, &step)).await,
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
