//! The evaluation of queries: from a snapshot of the replicated state to an answer.

use std::cell::Cell;

use bytes::Bytes;
use tribune_acl::{Access, Caller, Needs, Resource, Visibility};
use tribune_base::id::Index;
use tribune_state::excerpt::Subject;
use tribune_state::mesh::{self, Route};
use tribune_state::{Locality, Node, Reader, Snapshot, Topic, catalog};

use crate::endpoint::Query;
use crate::filter::{Filter, Row};
use crate::limits::{Limit, Steps};
use crate::memory::{self, Purpose};
use crate::page::Page;
use crate::plan::Context;
use crate::regexp;
use crate::v1::coordinate::Coordinates;
use crate::wire::error::Error;
use crate::wire::http::{Content, MASS_FAILURE, Response};
use crate::wire::json::{Json, Render};
use crate::wire::pretty;

/// The functions that each module implements for its queries. The defaults suit most of them.
pub(crate) trait Evaluate {
    /// What a blocking query waits for: each change of the answer must change the index of this
    /// topic.
    fn topic(&self) -> Topic;

    /// See [`Read::narrow_topics`](crate::plan::Read::narrow_topics).
    fn narrow_topics(&self, _: Reader<'_>) -> Option<Vec<Topic>> {
        None
    }

    /// The answer, or the error that the client gets. Equal arguments give equal answers.
    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error>;

    /// Lists the permissions without which the request is refused. Rows need none, because they are filtered.
    fn needs(&self, _: &Context, _: &mut Needs<'_>) {}

    /// The rows that a caller may see. `All` for callers who may see each row that the answer can contain lets
    /// them share it.
    fn visibility(&self, caller: &Caller) -> Visibility {
        caller.visibility()
    }

    /// The index of the answer. It is computed without the answer, because blocking queries need
    /// only this.
    fn index(&self, snapshot: &Snapshot) -> Index {
        snapshot.index_of(&self.topic())
    }

    /// The least index of the answer. A client of a lost cluster may know any index before the restore.
    fn index_min(&self, snapshot: &Snapshot) -> Index {
        snapshot.restored_at()
    }

    /// The index that clients see.
    fn version(&self, snapshot: &Snapshot) -> Index {
        self.index(snapshot).max(self.index_min(snapshot))
    }

    /// Whether a client that knows the answer with the index `known` waits for a change.
    fn waits(&self, rows: Reader<'_>, known: Index) -> bool {
        self.version(rows.snapshot()) <= known
    }

    /// Whether the server keeps the answer until the state changes. This does not pay for a single
    /// row.
    fn is_cacheable(&self) -> bool {
        true
    }

    /// Which rows of the catalog the query lists, if it does.
    fn selection(&self) -> Option<&Selection> {
        None
    }

    /// Whether a blocking query goes on waiting if its index moves but its answer stays the same. This suits a
    /// topic that is wider than Consul's. Elsewhere, clients rely on the repeated answer to ask other questions.
    fn may_hide_changes(&self) -> bool {
        true
    }

    /// See [`Query::signal`].
    fn signal(&self, _: &Snapshot) -> Option<Topic> {
        None
    }

    /// Whether the query belongs to service discovery: its response has the header
    /// `X-Consul-Effective-Consistency`, and the setting `discovery_max_stale` applies.
    fn is_discovery(&self) -> bool {
        true
    }
}

/// The data from which answers are computed.
#[derive(Clone, Copy)]
pub(crate) struct QueryContext<'a> {
    /// The rows that the caller may see.
    pub(crate) snapshot: Reader<'a>,
    /// The coordinates of nodes, which are not part of the state.
    pub(crate) coordinates: &'a Coordinates,
    pub(crate) context: &'a Context,
    /// The part of a list to render.
    pub(crate) page: Page<'a>,
    /// The work for filters so far.
    pub(crate) steps: &'a Steps,
    /// The limit on an answer that repeats rows.
    pub(crate) answer_max: Limit,
    /// The length for which the request has room.
    pub(crate) len_max: usize,
}

impl<'a> QueryContext<'a> {
    pub(crate) const fn new(
        snapshot: Reader<'a>,
        coordinates: &'a Coordinates,
        context: &'a Context,
        steps: &'a Steps,
    ) -> Self {
        Self {
            snapshot,
            coordinates,
            context,
            page: Page::FIRST,
            steps,
            answer_max: context.limits.answer,
            len_max: usize::MAX,
        }
    }

    /// Renders a document with lists, as far as the request has room. Make an [`Answer`] of it.
    pub(crate) fn json(&self, value: &(impl Render + ?Sized)) -> Json {
        Json::up_to(value, self.len_max)
    }
}

/// The answer of a module to a query.
pub(crate) struct Answer {
    status: u16,
    content: Content,
    body: Bytes,
    index: Option<Index>,
    next: Option<String>,
    rest: Option<Bytes>,
    header: Option<Header>,
    /// False if the request needs more room.
    is_whole: bool,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Evaluation {
    /// The version of the answer. Never zero.
    pub index: Index,
    /// The HTTP status.
    pub status: u16,
    /// The type of the body.
    pub content: Content,
    /// The body.
    pub body: Bytes,
    /// The parameters for the next piece of the body, as in [`Response::next`].
    pub next: Option<String>,
    /// If the body is only the first part of a list: the cursor after which the rest begins.
    pub rest: Option<Bytes>,
    /// A further header of the response.
    pub header: Option<Header>,
    /// The resource of a row that was left out because the caller may not see it.
    pub hidden: Option<Resource>,
}

/// The name and the value of a header.
type Header = &'static (&'static str, &'static str);

/// Which rows of a list the client wants, and in which order.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Selection {
    /// Names and values that the metadata of the node must contain.
    pub node_meta: Vec<(String, String)>,
    /// Sort rows by their distance from this node.
    pub near: Option<String>,
    /// A condition on the rows.
    pub filter: Option<Filter>,
    /// Show the addresses for other datacenters, where nodes and services have such.
    pub wan_addresses: bool,
    /// Whether to list the instances of a service, or its proxies or gateways.
    pub route: Route,
    /// List only the instances that a caller there should use, and those in that zone first.
    pub preferred_zone: Option<Locality>,
}

impl Answer {
    /// An answer that is not JSON.
    pub(crate) const fn new(content: Content, body: Bytes) -> Self {
        Self {
            status: 200,
            content,
            body,
            index: None,
            next: None,
            rest: None,
            header: None,
            is_whole: true,
        }
    }

    /// The answer if there is no such row, where the original has no error message: status 404
    /// without a body.
    pub(crate) const fn absent() -> Self {
        let mut answer = Self::new(Content::None, Bytes::new());
        answer.status = 404;
        answer
    }

    /// Sets the HTTP status.
    pub(crate) const fn with_status(mut self, status: u16) -> Self {
        self.status = status;
        self
    }

    /// The type and the bytes of the body, with indented JSON if `pretty`. `None`: the request needs more room.
    #[inline]
    pub(crate) fn finish(self, pretty: bool) -> Option<(Content, Bytes)> {
        let (indent, body) =
            (pretty && self.content == Content::Json, self.is_whole.then_some(self.body)?);
        Some((self.content, if indent { pretty::indent(&body)?.into() } else { body }))
    }

    /// Sets the index, where the look-up of the rows has found it too. This saves
    /// [`Evaluate::index`].
    pub(crate) const fn at(mut self, index: Index) -> Self {
        self.index = Some(index);
        self
    }

    /// Adds a header if `service` fails open, or has a mass failure.
    pub(crate) fn about(mut self, service: &str, rows: Reader<'_>) -> Self {
        self.header = match rows.mass_failure(service) {
            _ if rows.is_failing_open(service) => Some(&(MASS_FAILURE, "fail-open")),
            Some(failure) if failure.keeps => Some(&(MASS_FAILURE, "keep")),
            Some(_) => Some(&(MASS_FAILURE, "report")),
            None => None,
        };
        self
    }

    /// Sets [`Evaluation::rest`].
    pub(crate) fn continued_after(mut self, rest: Option<Bytes>) -> Self {
        self.rest = rest;
        self
    }

    /// Continues the body with another piece, as [`Response::next`] describes.
    pub(crate) fn followed_by(mut self, next: String) -> Self {
        self.next = Some(next);
        self
    }
}

impl From<Json> for Answer {
    fn from(json: Json) -> Self {
        let is_whole = json.is_whole();
        Self { is_whole, ..Self::new(Content::Json, memory::fitted(json.into_bytes())) }
    }
}

impl Query {
    /// What a blocking query waits for.
    pub fn topic(&self) -> Topic {
        self.module().topic()
    }

    /// The subject whose excerpt is enough to answer the query, if there is one.
    pub fn subject(&self) -> Option<Subject> {
        let is_about_rows = matches!(self, Self::Kv(_) | Self::Flags(_))
            || matches!(self, Self::Health(_) | Self::Catalog(_)) && self.depends_only_on_topic();
        Subject::of(is_about_rows.then(|| self.topic())?)
    }

    /// The version of the answer in `snapshot`. Never zero.
    pub fn index(&self, snapshot: &Snapshot) -> Index {
        self.module().version(snapshot)
    }

    /// Whether the answer is worth caching until the state changes.
    pub fn is_cacheable(&self) -> bool {
        self.module().is_cacheable()
    }

    /// An estimate of the memory that this query takes, in bytes. It is derived from the debug output, which covers
    /// the fields of all modules.
    pub fn memory_len(&self) -> usize {
        let text = format!("{self:?}");
        8 * text.len() + regexp::SIZE_MAX * text.matches("Regex(").count()
    }

    /// Whether the answer stays the same while its index and the coordinates do, so that a cache may keep it across
    /// other changes of the state.
    pub fn depends_only_on_topic(&self) -> bool {
        // The order by distance also depends on the node that it is measured from.
        self.module().selection().is_some_and(|it| it.near.is_none())
    }

    /// Whether a blocking query goes on waiting if its index moves but its answer stays the same.
    pub fn may_hide_changes(&self) -> bool {
        self.module().may_hide_changes()
    }

    /// What a blocking query waits for, if that changes far more often than its answer. Clients take each response
    /// as a signal to ask other questions. Servers pace these responses, so that watchers cannot displace writers.
    pub fn signal(&self, snapshot: &Snapshot) -> Option<Topic> {
        self.module().signal(snapshot)
    }

    /// Whether the query belongs to service discovery, whose responses have a header with their
    /// consistency.
    pub fn is_discovery(&self) -> bool {
        self.module().is_discovery()
    }

    /// The answer, which contains only rows of `snapshot`, with indented JSON if `pretty`.
    pub fn evaluate(
        &self,
        snapshot: Reader<'_>,
        coordinates: &Coordinates,
        context: &Context,
        pretty: bool,
    ) -> Evaluation {
        let evaluation = self.evaluate_within(snapshot, coordinates, context, pretty, usize::MAX);
        evaluation.unwrap_or_else(|| self.refusal(snapshot.snapshot()))
    }

    /// The evaluation if there is no memory for the answer.
    pub fn refusal(&self, snapshot: &Snapshot) -> Evaluation {
        Evaluation::of_error(Purpose::Answers.refusal(), self.index(snapshot))
    }

    /// Like [`evaluate`](Self::evaluate). `None`: the answer or its first piece would be longer than `len_max` bytes, or
    /// the heap has no room for it.
    /// Single rows and pages of the web interface are not stopped.
    pub fn evaluate_within(
        &self,
        snapshot: Reader<'_>,
        coordinates: &Coordinates,
        context: &Context,
        pretty: bool,
        len_max: usize,
    ) -> Option<Evaluation> {
        let (module, hidden) = (self.module(), Cell::new(None));
        let snapshot = snapshot.reporting(&hidden);
        let steps = Steps::new(context.limits.steps);
        let mut cx = QueryContext::new(snapshot, coordinates, context, &steps);
        // A page shows the errors of its parts.
        let len_max = if matches!(self, Self::Ui(_)) { usize::MAX } else { len_max };
        let (is_lower, is_shorter) = (len_max < cx.answer_max.max, len_max < cx.page.len_max);
        (cx.len_max, cx.answer_max.max) = (len_max, len_max.min(cx.answer_max.max));
        cx.page.len_max = len_max.min(cx.page.len_max);
        let answer = match (module.evaluate(&cx), steps.check()) {
            (_, Err(exceeded)) => Err(exceeded.into()),
            (Err(Error::TooLarge(_)), Ok(())) if is_lower => return None,
            (Ok(it), Ok(())) if is_shorter && it.rest.is_some() && len_max <= it.body.len() => {
                return None;
            }
            (answer, Ok(())) => answer,
        };
        Some(match answer {
            Ok(mut answer) => {
                let index = answer.index.unwrap_or_else(|| module.index(snapshot.snapshot()));
                let index = index.max(module.index_min(snapshot.snapshot()));
                let (status, next, header) = (answer.status, answer.next.take(), answer.header);
                let (rest, (content, body)) = (answer.rest.take(), answer.finish(pretty)?);
                Evaluation {
                    index,
                    status,
                    content,
                    body,
                    next,
                    rest,
                    header,
                    hidden: hidden.get(),
                }
            }
            Err(error) => Evaluation::of_error(error, self.index(snapshot.snapshot())),
        })
    }

    /// The next rows of a long list as a JSON array, and the cursor for the rows after them. `after` and the
    /// other arguments are those of an evaluation with a [`rest`](Evaluation::rest).
    pub fn evaluate_after(
        &self,
        after: &[u8],
        snapshot: Reader<'_>,
        coordinates: &Coordinates,
        context: &Context,
        pretty: bool,
    ) -> (Bytes, Option<Bytes>) {
        // The first part has counted the steps for all rows.
        let (page, steps) = (Page::piece(after), &Steps::unlimited());
        let cx = QueryContext { page, ..QueryContext::new(snapshot, coordinates, context, steps) };
        let mut answer = self.module().evaluate(&cx).expect("the first part had no error");
        let rest = answer.rest.take();
        (answer.finish(pretty).expect("a piece is short").1, rest)
    }
}

impl Evaluation {
    /// The answer to a query that has failed at this index.
    pub fn of_error(error: Error, index: Index) -> Self {
        let Response { status, content, body, .. } = error.into();
        Self { index, status, content, body, next: None, rest: None, header: None, hidden: None }
    }
}

impl Selection {
    /// Sorts rows by their distance, if the client wants that. `node` returns the name of a row's
    /// node.
    pub(crate) fn sort<T>(&self, rows: &mut [T], cx: &QueryContext<'_>, node: impl Fn(&T) -> &str) {
        if let Some(near) = &self.near {
            cx.coordinates.sort(rows, near, cx.snapshot, node);
        }
    }

    /// Whether the client wants rows of this node.
    pub(crate) fn has_node(&self, node: &Node) -> bool {
        self.node_meta.iter().all(|(key, value)| {
            node.meta.as_ref().and_then(|it| it.get(key)).is_some_and(|it| it == value)
        })
    }

    /// The nodes from a name on whose rows the client wants.
    pub(crate) fn nodes<'a>(
        &self,
        rows: Reader<'a>,
        from: catalog::Name,
    ) -> impl Iterator<Item = &'a Node> {
        let indexed = self.indexed_nodes(rows, from.clone());
        let all = indexed.is_none().then(|| rows.nodes_from(from).filter(|it| self.has_node(it)));
        indexed.into_iter().flatten().chain(all.into_iter().flatten())
    }

    /// The same, if an index finds them.
    pub(crate) fn indexed_nodes<'a>(
        &self,
        rows: Reader<'a>,
        from: catalog::Name,
    ) -> Option<impl Iterator<Item = &'a Node>> {
        let (key, value) = self.node_meta.first()?;
        Some(rows.nodes_with_meta(key, value, from)?.filter(|it| self.has_node(it)))
    }

    /// Whether a row fulfils the filter.
    pub(crate) fn accepts(&self, row: &dyn Row, steps: &Steps) -> bool {
        self.filter.as_ref().is_none_or(|it| it.accepts_within(row, steps))
    }

    /// The topic of a query whose rows depend on `topic`, and on the metadata of nodes if that
    /// selects them.
    pub(crate) fn topic(&self, topic: catalog::Topic) -> Topic {
        if self.node_meta.is_empty() { topic.into() } else { catalog::Topic::All.into() }
    }
}

/// The index of a query to the catalog. If it joins all rows, it may also depend on the entries of gateways.
pub(crate) fn catalog_index(topic: &Topic, snapshot: &Snapshot) -> Index {
    let index = snapshot.index_of(topic);
    let joins = matches!(topic, Topic::Catalog(catalog::Topic::All));
    if joins { index.max(snapshot.index_of(&mesh::Topic.into())) } else { index }
}

/// The rows that an answer about the instances of these services may contain. Without names, it is about all services.
pub(crate) fn visibility_of_services(caller: &Caller, names: &[String]) -> Visibility {
    let is_readable =
        |it: &String| Access::Read <= caller.permissions.access(Resource::Service, it.as_bytes());
    if !names.is_empty() && names.iter().all(is_readable) {
        caller.visibility_of(&[Resource::Node])
    } else {
        caller.visibility_of(&[Resource::Node, Resource::Service])
    }
}

/// The node name that stands for the agent that received the request.
pub(crate) const AGENT: &str = "_agent";

#[test]
fn an_answer_that_is_not_whole_needs_more_room() {
    let finish = |len_max| Answer::from(Json::up_to(&["row"; 9][..], len_max)).finish(false);
    assert_eq!([10, 100].map(|it| finish(it).is_some()), [false, true]);
}
