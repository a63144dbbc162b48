//! The machine that carries a DNS question to its response, if its first evaluation has not ended it.

use tribune_api::dns::{Elsewhere, ForwardedQuestion};
use tribune_api::error::{Error, Outcome};
use tribune_api::http::Response;
use tribune_api::query::{Execution, Rows};
use tribune_api::repeated;
use tribune_base::time::Instant;

use super::Attempt;
use crate::contract::call::Call;
use crate::contract::reply::Reply;
use crate::view::View;
use crate::view::render::Answer;
use crate::wire::rpc::Recipient;

/// One question in progress. Each input returns the next action.
#[derive(Debug)]
pub struct Exchange {
    /// The shell evaluates the question with this.
    pub attempt: Attempt,
    /// The question, in the form in which another agent would get it.
    pub question: ForwardedQuestion,
    /// Tell the agent that has forwarded the question which datacenters were asked.
    pub headers: Vec<(&'static str, String)>,
    /// What the call in progress is for.
    awaited: Option<Elsewhere>,
}

/// What the shell does next for an [`Exchange`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // An action exists only for a moment.
pub enum Action {
    /// Answer the question from the newest view, and call [`Exchange::on_evaluated`].
    Evaluate,
    /// Submit the call, and call [`Exchange::on_reply`].
    Submit(Call),
    /// The same, but a [stored answer](crate::fallback) may stand in for the reply.
    AskServer(Call),
    /// Send the response of the last evaluation.
    Respond,
    /// Send a response that recursors may replace or add to.
    RespondViaRecursors(Resolution),
}

/// What other agents have contributed to a response.
#[derive(Debug)]
pub enum Resolution {
    /// Nothing, so the response of the last evaluation stands.
    Local,
    /// The whole response.
    Remote(bytes::Bytes),
    /// The instances with which the question is evaluated once more.
    Instances(Rows),
    /// The datacenter of the name has not answered.
    Failure,
}

impl Exchange {
    /// Begins a question.
    pub const fn new(attempt: Attempt, question: ForwardedQuestion) -> Self {
        Self { attempt, question, headers: Vec::new(), awaited: None }
    }

    /// An evaluation has found that a better answer may be `elsewhere`.
    pub fn on_evaluated(
        &mut self,
        elsewhere: Option<Elsewhere>,
        view: &View,
        now: Instant,
    ) -> Action {
        let attempt = &self.attempt;
        let Some(elsewhere) = elsewhere.filter(|it| attempt.follows(it)) else {
            return Action::Respond;
        };
        let forward = |recipient| attempt.forward(self.question.clone(), recipient, view);
        let action = match &elsewhere {
            Elsewhere::Recursor => None,
            Elsewhere::Leader | Elsewhere::View(_) => {
                attempt.confirmation_for(&elsewhere, view).map(Action::Submit)
            }
            Elsewhere::Server => Some(Action::AskServer(forward(Recipient::AnyServer))),
            Elsewhere::Datacenter(name) => {
                Some(Action::Submit(forward(Recipient::Datacenter(name.clone()))))
            }
            Elsewhere::Query(execution) => {
                attempt.caller(view, now, true, || self.question.zone.max_stale).map(|caller| {
                    let token = attempt.token_to_send(view);
                    let read =
                        Execution { token, ..(**execution).clone() }.read(caller.visibility());
                    Action::Submit(Call::Read { read, seen: None })
                })
            }
        };
        self.awaited = Some(elsewhere);
        action.unwrap_or(Action::RespondViaRecursors(Resolution::Local))
    }

    /// The call has ended.
    pub fn on_reply(&mut self, result: Result<Reply, Error>, view: &View) -> Action {
        let awaited = self.awaited.take();
        if let Some(Elsewhere::Datacenter(name)) = &awaited {
            self.headers.push(repeated::origin(name.clone(), result.is_ok()));
        }
        Action::RespondViaRecursors(
            match (awaited, result.map(|it| Response::from(Answer::from(it)))) {
                (Some(Elsewhere::Leader | Elsewhere::View(_)), Ok(_)) => {
                    self.attempt = self.attempt.confirmed(view);
                    return Action::Evaluate;
                }
                (Some(Elsewhere::Server | Elsewhere::Datacenter(_)), Ok(response)) => {
                    Resolution::Remote(response.body)
                }
                (Some(Elsewhere::Datacenter(_)), Err(error))
                    if !matches!(error, Error::NoPathToDatacenter | Error::Retired(_)) =>
                {
                    Resolution::Failure
                }
                (Some(Elsewhere::Query(_)), Ok(response))
                    if response.outcome() == Outcome::Answered
                        && let Ok(rows) = Rows::decode(&response.body) =>
                {
                    self.headers = response.headers;
                    Resolution::Instances(rows)
                }
                _ => Resolution::Local,
            },
        )
    }
}
