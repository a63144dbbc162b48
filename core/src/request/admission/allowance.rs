//! The memory in which the answer to one request is built.
//!
//! The length of an answer is unknown until it is built. So the first attempt stops at a length that needs no
//! reservation. If that is too short, the request waits for a reservation, and is evaluated again.

use std::cell::Cell;

use tribune_api::endpoint::{Cost, Kind, Route};
use tribune_api::memory::{self, CONNECTION_LEN, FIRST_PIECE_LEN, Rank};
use tribune_api::plan::Evaluation;
use tribune_base::bug;
use tribune_base::time::Instant;

use super::{Claim, QUEUE_TIMEOUT};
use crate::contract::call::Call;
use crate::request::Step;
use crate::view::View;
use crate::view::render::{Answers, Question};

/// How long the answer to one request may be, and what the request has to wait for.
#[derive(Debug)]
pub struct Allowance {
    budget_max: usize,
    len_max: usize,
    /// What the last evaluation has lacked.
    shortfall: Cell<Option<Shortfall>>,
    /// `None` until the request has waited.
    deadline: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
enum Shortfall {
    TooLong { pretty: bool },
    Claim(Claim),
}

impl Allowance {
    /// The allowance of a new request under a budget of `budget_max` bytes.
    pub fn new(budget_max: usize) -> Self {
        let len_max = memory::uncounted_len_max(budget_max);
        Self { budget_max, len_max, shortfall: Cell::new(None), deadline: None }
    }

    /// Whether the request has to wait for its [next claim](Self::next_claim). Its last evaluation is then of no use.
    pub const fn must_wait(&self) -> bool {
        self.shortfall.get().is_some()
    }

    /// Whether it has done so.
    pub const fn has_waited(&self) -> bool {
        self.deadline.is_some()
    }

    /// An evaluation has stopped at the length that the allowance permits.
    pub fn on_too_long(&self, pretty: bool) {
        self.shortfall.set(Some(Shortfall::TooLong { pretty }));
    }

    /// The claim in which the next answer is built, and its deadline. `None`: the request is refused.
    pub fn next_claim(&mut self, now: Instant, view: &View) -> Option<(Claim, Instant)> {
        let deadline = *self.deadline.get_or_insert(now + QUEUE_TIMEOUT);
        let pretty = match self.shortfall.take()? {
            Shortfall::Claim(claim) => return Some((claim, deadline)),
            Shortfall::TooLong { pretty } => pretty,
        };
        let longest = view.context.limits.answer.max.max(FIRST_PIECE_LEN);
        self.len_max = match self.len_max {
            // It is the heap that has no room for the answer.
            ENDLESS.. => return None,
            // Only the size of the state limits a list that has each row once.
            len if longest <= len => len.saturating_mul(2),
            _ if memory::cost_of_building(longest, pretty) <= self.budget_max / 8 => longest,
            ..FIRST_PIECE_LEN => FIRST_PIECE_LEN,
            len => longest.min(4 * len),
        };
        Some((Claim::answer(Rank::Large, memory::cost_of_building(self.len_max, pretty)), deadline))
    }

    /// Evaluates queries with `answers`, as far as they fit.
    pub fn limit<'a>(&'a self, answers: &'a dyn Answers) -> impl Answers {
        BoundedAnswers { allowance: self, answers }
    }

    /// The request is about to execute a step. Returns whether it gives up the reservation for a long evaluation, because
    /// it may wait for a change now. A write claims its memory first, because it cannot be refused after the commit.
    pub(crate) fn on_step(&mut self, step: &Step, route: &Route, view: &View) -> bool {
        let has_grown = memory::uncounted_len_max(self.budget_max) < self.len_max;
        if has_grown {
            *self = Self::new(self.budget_max);
        }
        let Step::Submit(Call::Write(write) | Call::Tracked(write, _)) = step else {
            return has_grown;
        };
        if route.kind == Kind::Backup {
            self.claim(Claim::RESTORE);
        } else if route.cost == Cost::Transaction && !bug!(O04) {
            let len = view.snapshot.answer_len(&write.entry, &view.context.limits);
            if CONNECTION_LEN < len {
                self.claim(Claim::answer(Rank::of_len(len), 3 * len));
            }
        }
        has_grown
    }

    /// The budget has no room to [hold](crate::request::admission::Budget::hold) an answer of `len` bytes.
    pub fn on_no_room(&self, rank: Rank, len: usize) {
        self.claim(Claim::answer(rank, memory::cost(len)));
    }

    /// The agent had no memory for one of its own lists. The request waits once for other answers to be sent.
    pub fn on_list_refused(&self) {
        if !self.has_waited() {
            self.claim(Claim::answer(Rank::Large, self.budget_max / 2 + 1));
        }
    }

    fn claim(&self, claim: Claim) {
        self.shortfall.set(Some(Shortfall::Claim(claim)));
    }
}

struct BoundedAnswers<'a> {
    allowance: &'a Allowance,
    answers: &'a dyn Answers,
}

impl BoundedAnswers<'_> {
    fn within<T>(&self, pretty: bool, evaluate: impl FnOnce(usize) -> Option<T>) -> Option<T> {
        let result = evaluate(self.allowance.len_max);
        if result.is_none() {
            self.allowance.on_too_long(pretty);
        }
        result
    }
}

impl Answers for BoundedAnswers<'_> {
    fn evaluate_within(&self, view: &View, question: Question<'_>, _: usize) -> Option<Evaluation> {
        self.within(question.2, |len_max| self.answers.evaluate_within(view, question, len_max))
    }

    fn digest_within(&self, view: &View, question: Question<'_>, _: usize) -> Option<u64> {
        self.within(question.2, |len_max| self.answers.digest_within(view, question, len_max))
    }

    fn evaluate_with(
        &self,
        pretty: bool,
        evaluate: impl FnOnce(usize) -> Option<Evaluation>,
    ) -> Option<Evaluation> {
        self.within(pretty, evaluate)
    }

    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        self.digest_within(view, question, usize::MAX).unwrap_or_default()
    }
}

/// No answer is this long.
const ENDLESS: usize = 1 << 36;
