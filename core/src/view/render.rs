//! Rendering: from a view and a query to the answer that clients get.
//!
//! The task of a connection and the task that renders one answer for many clients use the same functions.

mod pieces;

use bytes::{Bytes, BytesMut};
use tribune_acl::{Caller, Visibility};
use tribune_api::error::Error;
use tribune_api::http::{FILTERED, Response};
use tribune_api::page;
use tribune_api::plan::{Consistency, Evaluation, Query};
use tribune_base::bug;
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::Index;
use tribune_base::time::Instant;

pub use self::pieces::Pieces;
use crate::view::View;

/// A response whose body may still have to be rendered.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The response.
    pub response: Response,
    /// The body, if it is too long to be rendered in one step. The body of `response` is then empty.
    pub pieces: Option<Pieces>,
}

/// A query to evaluate once for all clients that wait for the same answer.
#[derive(Clone, Debug)]
pub struct RenderJob {
    /// The requests of these clients.
    pub ids: Vec<RequestId>,
    /// Their callers, if access control is on.
    pub callers: Vec<Caller>,
    /// The query.
    pub query: Query,
    /// Which rows the answer may contain.
    pub visibility: Visibility,
    /// Whether the clients want indented JSON.
    pub pretty: bool,
    /// The consistency that they requested.
    pub consistency: Consistency,
    /// A hash of the answer that the clients have. If the new one is equal, they continue to wait.
    pub seen: Option<u64>,
}

/// The result of a [`RenderJob`].
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // A result exists only for a moment.
pub enum Rendered {
    /// The answer equals the one that the clients have. Report this as
    /// [`Input::Unchanged`](crate::Input::Unchanged) with this index.
    Unchanged(Index),
    /// The new answer for all clients.
    Answer(Answer),
}

/// What an answer depends on, besides the view: the query, the rows that the caller may see, and whether the
/// client wants indented JSON.
pub type Question<'a> = (&'a Query, &'a Visibility, bool);

/// Evaluates queries. An implementation may keep answers until the state changes.
pub trait Answers {
    /// Evaluates a query on the state of a view.
    fn evaluate(&self, view: &View, question: Question<'_>) -> Evaluation {
        let evaluation = self.evaluate_within(view, question, usize::MAX);
        evaluation.unwrap_or_else(|| question.0.refusal(&view.snapshot))
    }

    /// The same within a length, see [`Query::evaluate_within`].
    fn evaluate_within(
        &self,
        view: &View,
        question: Question<'_>,
        len_max: usize,
    ) -> Option<Evaluation> {
        let (query, visibility, pretty) = question;
        let rows = view.snapshot.reader(visibility);
        query.evaluate_within(rows, &view.coordinates, &view.context, pretty, len_max)
    }

    /// Calls `evaluate` with the length for which there is room, see [`Query::evaluate_within`]. After `None`, the
    /// request waits for more room, and is evaluated again.
    fn evaluate_with(
        &self,
        _pretty: bool,
        evaluate: impl FnOnce(usize) -> Option<Evaluation>,
    ) -> Option<Evaluation>
    where
        Self: Sized,
    {
        evaluate(usize::MAX)
    }

    /// Returns a hash of the answer.
    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        digest(&self.evaluate(view, question))
    }

    /// The same within a length.
    fn digest_within(&self, view: &View, question: Question<'_>, len_max: usize) -> Option<u64> {
        Some(digest(&self.evaluate_within(view, question, len_max)?))
    }
}

/// Keeps no answers.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uncached;

impl Answers for Uncached {}

impl RenderJob {
    /// Renders the answer from `view`.
    pub fn run(&self, view: &View, now: Instant, answers: &impl Answers) -> Rendered {
        // The view may be newer than the job. The agent restarts those requests, and renders the others again.
        if !self.callers.iter().all(|it| view.snapshot.confirms(it)) {
            return Rendered::Unchanged(Index(0));
        }
        let question = (&self.query, &self.visibility, self.pretty);
        let evaluation = answers.evaluate(view, question);
        // The hash of a long list covers only its first piece.
        let is_whole = evaluation.rest.is_none() || self.query.is_page();
        if is_whole && self.seen.is_some_and(|it| it == digest(&evaluation)) {
            return Rendered::Unchanged(evaluation.index.max(Index(1)));
        }
        Rendered::Answer(answer(view, now, evaluation, question, self.consistency))
    }
}

/// Makes the answer from the evaluation of a question. The body of a long list comes in pieces.
#[inline]
pub(crate) fn answer(
    view: &View,
    now: Instant,
    evaluation: Evaluation,
    question: Question<'_>,
    consistency: Consistency,
) -> Answer {
    let (query, visibility, _) = question;
    let index = if bug!(K18) { evaluation.index.next() } else { evaluation.index };
    let mut meta = view.meta(now, index, consistency);
    if !query.is_discovery() {
        meta.effective = None;
    }
    let Evaluation { status, content, mut body, next, rest, header, hidden, .. } = evaluation;
    // For a part of a list, the header depends only on the rules. A caller could otherwise search for the names of
    // hidden rows with `?after=`.
    let is_part = rest.is_some() || query.is_page();
    let is_filtered = hidden.is_some() || is_part && *visibility != Visibility::All;
    let headers = header.into_iter().chain(is_filtered.then_some(&(FILTERED, "true")));
    let mut headers: Vec<_> = headers.map(|(name, value)| (*name, (*value).to_owned())).collect();
    let mut pieces = None;
    match rest {
        Some(rest) if query.is_page() => headers.push(page::header(&rest)),
        Some(rest) => pieces = Some(Pieces::new(view, question, std::mem::take(&mut body), rest)),
        None => {}
    }
    let response =
        Response { content, meta: Some(meta), headers, body, next, ..Response::empty(status) };
    Answer { response, pieces }
}

/// Returns the FNV-1a hash of an answer. A collision delays one wake-up until the next change, so a
/// cryptographic hash is not needed.
pub fn digest(Evaluation { status, body, rest, .. }: &Evaluation) -> u64 {
    fnv1a_from(FNV1A_START ^ u64::from(*status) ^ u64::from(rest.is_some()) << 16, body)
}

impl Answer {
    /// The part of the body that is rendered already. A caller may replace it by equal bytes.
    pub fn first_piece_mut(&mut self) -> &mut Bytes {
        self.pieces.as_mut().map_or(&mut self.response.body, Pieces::current_mut)
    }
}

impl From<Response> for Answer {
    fn from(response: Response) -> Self {
        Self { response, pieces: None }
    }
}

impl AsRef<Response> for Answer {
    fn as_ref(&self) -> &Response {
        &self.response
    }
}

impl From<Error> for Answer {
    fn from(error: Error) -> Self {
        Response::from(error).into()
    }
}

/// Renders the whole body at once.
impl From<Answer> for Response {
    fn from(Answer { mut response, pieces }: Answer) -> Self {
        if let Some(pieces) = pieces {
            let mut body = BytesMut::new();
            pieces.for_each(|it| body.extend_from_slice(&it));
            response.body = body.freeze();
        }
        response
    }
}

/// Identifies a client's request until the agent has replied to it.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct RequestId(pub u64);
