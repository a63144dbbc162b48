//! Builds the answer to one request within its [`Allowance`].

use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::memory::{CONNECTION_LEN, Purpose};
use tribune_api::plan::Evaluation;
use tribune_core::admission::{Allowance, CostKey};
use tribune_core::{Answer, Answers, Question, Step, View};

use crate::admission::{Permit, Reservation};
use crate::handle::AgentHandle;

/// Evaluates the queries of one request, as far as their answers fit.
#[derive(Debug)]
pub(crate) struct Evaluator<'a> {
    agent: &'a AgentHandle,
    pub(crate) allowance: Allowance,
    reservation: Option<Reservation>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(agent: &'a AgentHandle) -> Self {
        Self { agent, allowance: Allowance::new(agent.budget().max()), reservation: None }
    }

    /// Waits for the reservation in which the next answer is built, if it needs one.
    pub(crate) async fn reserve(&mut self) -> Result<(), Error> {
        if self.allowance.must_wait() {
            let budget = self.agent.budget();
            self.reservation = None;
            let next = self.allowance.next_claim(budget.now(), &self.agent.view());
            let (claim, deadline) = next.ok_or_else(|| budget.refuse(Purpose::Answers))?;
            self.reservation = Some(Box::pin(budget.reserve_until(claim, deadline)).await?);
        }
        Ok(())
    }

    /// Waits until a costly read may be evaluated.
    pub(crate) fn permit(
        &self,
        key: Option<CostKey>,
    ) -> impl Future<Output = Option<Permit<'a>>> + use<'a> {
        self.agent.shared().edge.http_reads.permit(key, !self.allowance.has_waited())
    }

    /// See [`Allowance::before_step`].
    pub(crate) fn before_step(&mut self, step: &Step, request: &Request<'_>) {
        self.allowance.before_step(step, request, &self.agent.view());
        self.reservation.take_if(|_| !self.allowance.has_waited());
    }

    /// Counts an answer until it is sent. Returns false if the request has to be repeated with a reservation.
    pub(crate) fn hold(&self, answer: &mut Answer, request: &Request<'_>) -> bool {
        let Answer { response, pieces } = answer;
        let len = pieces.as_mut().map_or(response.body.len(), |it| it.current_mut().len());
        if CONNECTION_LEN < len {
            let rank = self.allowance.rank_of(request, response, len);
            let body = pieces.as_mut().map_or(&mut response.body, |it| it.current_mut());
            if let (false, Some(rank)) = (self.agent.budget().hold(body, rank), rank) {
                self.allowance.on_no_room(rank, len);
            }
        }
        !self.allowance.must_wait()
    }

    /// Lets an answer for many clients take over the reservation in which it was built.
    pub(crate) fn pass_to(self, answer: &mut Answer) {
        if self.reservation.is_some() {
            self.agent.budget().hold(&mut answer.response.body, None);
        }
    }

    fn within<T>(&self, pretty: bool, evaluate: impl FnOnce(usize) -> Option<T>) -> Option<T> {
        let result = evaluate(self.allowance.len_max());
        if result.is_none() {
            self.allowance.on_too_long(pretty);
        }
        result
    }
}

impl Answers for Evaluator<'_> {
    fn evaluate(&self, view: &View, question: Question<'_>) -> Evaluation {
        let evaluate = |len_max| self.agent.answers().evaluate_within(view, question, len_max);
        self.within(question.2, evaluate).unwrap_or_else(|| question.0.refusal(&view.snapshot))
    }

    fn evaluate_with(
        &self,
        pretty: bool,
        evaluate: impl FnOnce(usize) -> Option<Evaluation>,
    ) -> Option<Evaluation> {
        self.within(pretty, evaluate)
    }

    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        let digest = |len_max| self.agent.answers().digest_within(view, question, len_max);
        self.within(question.2, digest).unwrap_or_default()
    }
}
