//! Rendering: from a view and a query to the answer that clients get.
//!
//! The task of a connection and the task that renders one answer for many clients use the same functions.

use bytes::{Bytes, BytesMut};
use tribune_acl::{Caller, Visibility};
use tribune_api::error::Error;
use tribune_api::http::{Content, FILTERED, Response};
use tribune_api::kv::Pieces;
use tribune_api::plan::{Consistency, Evaluation, Query};
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::Index;
use tribune_base::time::Instant;

use crate::pending::RequestId;
use crate::view::View;

/// A response whose body may still have to be rendered.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The response.
    pub response: Response,
    /// The body, if it is too long to be rendered in one step. The body of `response` is then empty.
    pub pieces: Option<Box<Pieces>>,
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
    fn evaluate(&self, view: &View, (query, visibility, pretty): Question<'_>) -> Evaluation {
        let rows = view.snapshot.reader(visibility);
        query.evaluate(rows, &view.coordinates, &view.context, pretty)
    }

    /// Returns a hash of the answer.
    fn digest(&self, view: &View, question: Question<'_>) -> u64 {
        let evaluation = self.evaluate(view, question);
        digest(evaluation.status, &evaluation.body)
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
        let answer = answer(view, now, answers, question, self.consistency);
        let Response { status, body, meta, .. } = &answer.response;
        let is_known = self.seen.is_some_and(|it| it == digest(*status, body));
        match meta {
            Some(meta) if is_known && answer.pieces.is_none() => Rendered::Unchanged(meta.index),
            _ => Rendered::Answer(answer),
        }
    }
}

/// Renders the answer to a query. If it is too long to be rendered in one step, the body comes in pieces.
pub(crate) fn answer(
    view: &View,
    now: Instant,
    answers: &impl Answers,
    question: Question<'_>,
    consistency: Consistency,
) -> Answer {
    let (query, visibility, pretty) = question;
    let pieces = if let Query::Kv(keys) = query {
        keys.pieces(&view.snapshot, visibility, pretty).map(Box::new)
    } else {
        None
    };
    let evaluation = if pieces.is_some() {
        let index = query.index(&view.snapshot);
        let (content, body) = (Content::Json, Bytes::new());
        Evaluation { index, status: 200, content, body, next: None, header: None, hidden: None }
    } else {
        answers.evaluate(view, question)
    };
    let mut meta = view.meta(now, evaluation.index, consistency);
    if !query.is_discovery() {
        meta.effective = None;
    }
    let Evaluation { status, content, body, next, header, hidden, .. } = evaluation;
    let headers = header.into_iter().chain(hidden.map(|_| &(FILTERED, "true")));
    let headers = headers.map(|(name, value)| (*name, (*value).to_owned())).collect();
    let response =
        Response { content, meta: Some(meta), headers, body, next, ..Response::empty(status) };
    Answer { response, pieces }
}

/// Returns the FNV-1a hash of an answer. A collision delays one wake-up until the next change, so a
/// cryptographic hash is not needed.
pub fn digest(status: u16, body: &[u8]) -> u64 {
    fnv1a_from(FNV1A_START ^ u64::from(status), body)
}

impl From<Response> for Answer {
    fn from(response: Response) -> Self {
        Self { response, pieces: None }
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
