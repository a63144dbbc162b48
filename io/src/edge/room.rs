//! The memory in which the answer to one request is built.
//!
//! The length of an answer is unknown until it is built. So the first attempt stops at a length that needs no share
//! of the account. If that is too short, the request waits for a share, and is evaluated again.

use std::cell::Cell;

use tokio::time::Instant;
use tribune_api::error::Error;
use tribune_api::http::{Content, Request, Response};
use tribune_api::memory::{self, FIRST_PIECE_LEN, Purpose, Rank};
use tribune_api::plan::Evaluation;
use tribune_core::{Answer, Answers, Question, View};

use super::turns::{Name, Turn};
use crate::account::{Account, Share, WAIT_MAX};
use crate::handle::AgentHandle;

/// Evaluates the queries of one request, as far as their answers fit.
#[derive(Debug)]
pub(crate) struct Room<'a> {
    agent: &'a AgentHandle,
    /// What the request has to [wait](Self::wait) for.
    lack: Cell<Option<Lack>>,
    /// `None` until the request has lacked room.
    waited: Option<Box<Waited>>,
}

#[derive(Clone, Copy, Debug)]
enum Lack {
    /// An evaluation has stopped at [`Room::len_max`].
    Longer { pretty: bool },
    /// A share of this many bytes.
    Share(Rank, usize),
    /// The next step of a restore needs the memory of the answers in progress.
    Restore,
}

#[derive(Debug)]
struct Waited {
    deadline: Instant,
    len_max: usize,
    share: Option<Share>,
}

impl<'a> Room<'a> {
    pub(crate) const fn new(agent: &'a AgentHandle) -> Self {
        Self { agent, lack: Cell::new(None), waited: None }
    }

    /// Whether the request has to [wait](Self::wait) for room. Its last evaluation is then of no use.
    pub(crate) const fn is_lacking(&self) -> bool {
        self.lack.get().is_some()
    }

    /// Waits for the share in which the next answer is built.
    pub(crate) async fn wait(&mut self) -> Result<(), Error> {
        let (account, len_max) = (self.account(), self.len_max());
        let longest = self.agent.view().context.limits.answer.max.max(FIRST_PIECE_LEN);
        let new = || Waited { deadline: Instant::now() + WAIT_MAX, len_max, share: None }.into();
        let waited = self.waited.get_or_insert_with(new);
        waited.share = None;
        let (rank, len) = match self.lack.take() {
            None => return Ok(()),
            Some(Lack::Share(rank, len)) => (rank, len),
            Some(Lack::Restore) => {
                account.let_answers_end(waited.deadline).await;
                return Ok(());
            }
            Some(Lack::Longer { pretty }) => {
                let is_ample = memory::cost_of_building(longest, pretty) <= account.max() / 8;
                waited.len_max = match len_max {
                    // It is the heap that has no room for the answer.
                    ENDLESS.. => return Err(account.refuse(Purpose::Answers)),
                    // Only the size of the state limits a list that has each row once.
                    _ if longest <= len_max => len_max.saturating_mul(2),
                    _ if is_ample => longest,
                    ..FIRST_PIECE_LEN => FIRST_PIECE_LEN,
                    _ => longest.min(4 * len_max),
                };
                (Rank::Large, memory::cost_of_building(waited.len_max, pretty))
            }
        };
        waited.share =
            Some(account.wait_for((Purpose::Answers, rank), len, waited.deadline).await?);
        Ok(())
    }

    /// Waits until a costly read may be evaluated. One that has waited for room does not go to the end of its line again.
    pub(crate) fn turn(&self, name: Name) -> impl Future<Output = Option<Turn<'a>>> + use<'a> {
        self.agent.shared().edge.http_turns.turn(name, self.waited.is_none())
    }

    /// Returns the share for a long evaluation, because the request may wait for a change now.
    pub(crate) fn give_back(&mut self) {
        let account = self.account();
        self.waited.take_if(|it| memory::uncounted_len_max(account.max()) < it.len_max);
    }

    /// The answer will have about `len` bytes, and cannot be refused by then.
    pub(crate) fn expect(&self, request: &Request<'_>, len: usize) {
        self.lack.set(Some(Lack::Share(Rank::of(request.path, len), 3 * len)));
    }

    /// The request is a step of a restore.
    pub(crate) fn expect_restore(&self) {
        self.lack.set(Some(Lack::Restore));
    }

    /// Counts an answer until it is sent. Returns false if there is no room for it, and the request may be repeated.
    #[inline]
    pub(crate) fn hold(&self, answer: &mut Answer, request: &Request<'_>) -> bool {
        let (has_meta, is_backup) =
            (answer.response.meta.is_some(), answer.response.content == Content::Archive);
        let body = match &mut answer.pieces {
            Some(pieces) => pieces.current_mut(),
            None => &mut answer.response.body,
        };
        if body.len() <= memory::CONNECTION_LEN {
            return answer.response.status != 503 || !self.retries(answer, request);
        }
        // A transaction that only reads has metadata. The number of backups has a limit of its own.
        let may_repeat = (!request.changes() || has_meta) && !is_backup;
        let rank = Rank::of(request.path, body.len());
        let is_held =
            self.account().hold(body, (may_repeat && self.waited.is_none()).then_some(rank));
        self.lack.set((!is_held).then(|| Lack::Share(rank, memory::cost(body.len()))));
        is_held
    }

    /// Whether the agent had no memory for one of its own lists, and the request waits once for the others to be sent.
    #[cold]
    fn retries(&self, answer: &Answer, request: &Request<'_>) -> bool {
        let retries = self.waited.is_none()
            && request.path.starts_with("/v1/agent/")
            && !request.changes()
            && answer.response.body == Response::from(Purpose::Answers.refusal()).body;
        self.lack.set(retries.then(|| Lack::Share(Rank::Large, self.account().max() / 2 + 1)));
        retries
    }

    /// Lets an answer for many clients take over the share in which it was built.
    pub(crate) fn pass_to(self, answer: &mut Answer) {
        if self.waited.is_some() {
            self.account().hold(&mut answer.response.body, None);
        }
    }

    fn len_max(&self) -> usize {
        let first = || memory::uncounted_len_max(self.account().max());
        self.waited.as_ref().map_or_else(first, |it| it.len_max)
    }

    fn account(&self) -> &'a Account {
        self.agent.protection().account()
    }
}

impl Answers for Room<'_> {
    fn evaluate(&self, view: &View, question: Question<'_>) -> Evaluation {
        let evaluate = |len_max| self.agent.answers().evaluate_within(view, question, len_max);
        self.evaluate_with(question.2, evaluate)
            .unwrap_or_else(|| question.0.refusal(&view.snapshot))
    }

    #[inline]
    fn evaluate_with(
        &self,
        pretty: bool,
        evaluate: impl FnOnce(usize) -> Option<Evaluation>,
    ) -> Option<Evaluation> {
        let evaluation = evaluate(self.len_max());
        if evaluation.is_none() {
            self.lack.set(Some(Lack::Longer { pretty }));
        }
        evaluation
    }

    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        self.agent.answers().digest_within(view, question, self.len_max()).unwrap_or_else(|| {
            self.lack.set(Some(Lack::Longer { pretty: question.2 }));
            0
        })
    }
}

/// No answer is this long.
const ENDLESS: usize = 1 << 36;
