//! `/v1/changes/*`: what changes in a table, as server-sent events or as a blocking query.
//!
//! ```text
//! GET /v1/changes/kv/app/                 changes of keys under `app/` from now on, as events
//! GET /v1/changes/kv/app/?index=7&stream  those after index 7 and from then on, as events
//! GET /v1/changes/kv/app/?index=7         those after index 7 as a list, once there are any
//! ```
//!
//! `kv`, `nodes`, `services` and `health` have the rows of `/v1/kv/<prefix>?recurse`,
//! `/v1/catalog/nodes`, `/v1/catalog/service/<name>` and `/v1/health/service/<name>`, and most of
//! their parameters. A client lists the rows once, and then follows their changes from the
//! `X-Consul-Index` of that list:
//!
//! ```text
//! id: 9
//! data: [{"Index":9,"Op":"update","Key":"app/a","Old":{…},"New":{…}}]
//! ```
//!
//! An event has all changes of one log entry, and its id is the index of that entry. An event that has
//! only an id confirms that nothing else has changed up to this index. The comment `: filtered` can
//! follow changes that the token may not see.
//!
//! Each server remembers a limited number of changes. If those after the client's index are incomplete,
//! the client gets the event `compacted` or, instead of a list, the status 410. It then lists the rows
//! again, and continues from the index of that answer, as the stream does by itself. The same happens
//! if the changes of one log entry exceed the limit for answers.
//!
//! Changes have rows that were deleted or overwritten since. So the same also happens instead of a change that is older
//! than a few minutes, or than the permissions of the client.
//!
//! With a filter, tags, `node-meta` or `passing`, a hidden change ends no wait, so the comment `: filtered` can be
//! missing.

use std::slice;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use tribune_acl::{Caller, Needs, Visibility};
use tribune_base::id::Index;
use tribune_state::catalog::{self, NodeState};
use tribune_state::change_log::{BeforeAfter, Change, ChangeLog};
use tribune_state::{HealthInstance, Instance, Node, Reader, Snapshot, Topic, kv};

use crate::ask::{Ask, distinct};
use crate::endpoint::{self, Endpoint, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext, Selection, visibility_of_services};
use crate::filter::{Filter, Rows};
use crate::limits::{Limit, Steps};
use crate::plan::{Consistency, Context, Plan, Read};
use crate::traffic::{Target, TargetKind};
use crate::v1::catalog::has_tags;
use crate::v1::health;
use crate::v1::kv::{Row, needs_list};
use crate::wan::{Translate, Translated};
use crate::wire::error::Error;
use crate::wire::http::Method::Get;
use crate::wire::http::{Content, FILTERED, Request, Response};
use crate::wire::json::{Json, Render, Text, object};
use crate::wire::parameter::{decode, pairs};

pub(crate) const ENDPOINTS: &[Endpoint] = &[Get
    .at("/v1/changes/", changes)
    .with(Properties { always_blocks: true, ..Properties::DEFAULT.counted_for(targets) })];

/// A request for the changes of a table.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    /// The rows that the client follows.
    pub rows: Followed,
    /// The client knows all changes up to this index. `None`: it begins now.
    pub after: Option<Index>,
    /// The form of the answer.
    pub form: Form,
    /// Whether the server's state may be older than `after`. Otherwise, a greater index means that the
    /// cluster has lost the state which the client knows.
    pub may_lag: bool,
    /// The client gets no change up to this index. Zero if it asks for none, so that clients share answers.
    pub withheld: Index,
}

/// The rows that a client follows. Empty names and prefixes stand for all rows.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are the parameters of the endpoint.
pub enum Followed {
    /// Keys. `exact`: only the key that equals the prefix.
    Keys { prefix: Bytes, exact: bool },
    /// Nodes.
    Nodes { name: String, selection: Selection },
    /// Instances of services.
    Services { name: String, tags: Vec<String>, selection: Selection },
    /// Instances of services with their checks. `passing`: those with another status do not exist for
    /// the client.
    Health { name: String, tags: Vec<String>, passing: bool, selection: Selection },
}

/// The form of an answer with changes.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Form {
    /// One JSON document.
    List,
    /// The first piece of a stream of events. It does not wait for a change, so that the client knows
    /// at once that the stream works.
    FirstEvents,
    /// A later piece.
    MoreEvents,
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        self.rows.topic()
    }

    fn narrow_topics(&self, _: Reader<'_>) -> Option<Vec<Topic>> {
        let topics = self.rows.services()?.iter().map(|it| catalog::Topic::health(it).into());
        Some(Vec::from_iter(topics))
            .filter(|it| !it.is_empty() && self.topic() == catalog::Topic::All.into())
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        self.rows
            .services()
            .map_or_else(|| caller.visibility(), |it| visibility_of_services(caller, it))
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        if let Followed::Keys { prefix, exact: false } = &self.rows {
            needs_list(prefix, context, needs);
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let (reader, snapshot) = (cx.snapshot, cx.snapshot.snapshot());
        let now = self.index(snapshot);
        let after = self.after.unwrap_or(now);
        let mut piece = Piece::new(self.form, after);
        if self.is_compacted(snapshot) {
            return self.incomplete(Error::Compacted { after }, now);
        }
        // If the topic has not changed, the log has nothing for this client, and needs no scan.
        if snapshot.index_of(&self.topic()) <= after {
            return Ok(self.answer(piece, now, snapshot.index() < after));
        }
        let rows = &self.rows;
        if let Followed::Keys { .. } = rows {
            piece.fill(snapshot.kv_changes(), |it, out| rows.in_kv(reader, it, out));
        } else {
            // A change of a node repeats its row and its checks for each of its services.
            let limit = cx.context.limits.answer;
            piece.len_max = limit.max;
            piece.fill(snapshot.catalog_changes(), |it, out| {
                rows.in_catalog(reader, it, cx.steps, out);
            });
            if let Err(exceeded) = limit.check("The changes of one log entry", piece.json.len()) {
                return self
                    .incomplete(Error::Forgotten(format!("{exceeded}; list the rows again")), now);
            }
        }
        if piece.first.is_some_and(|it| it <= self.withheld) {
            return self.incomplete(Error::Compacted { after }, now);
        }
        let index = if piece.is_full { piece.last } else { now };
        Ok(self.answer(piece, index, snapshot.index() < after))
    }

    /// The index from which the client continues.
    fn index(&self, snapshot: &Snapshot) -> Index {
        let known = self.after.filter(|_| self.may_lag);
        snapshot.index().max(Index(1)).max(known.unwrap_or_default())
    }

    fn waits(&self, rows: Reader<'_>, known: Index) -> bool {
        let snapshot = rows.snapshot();
        // A client may learn that hidden rows have changed, but not whether they match its guess about their content.
        let rows = if self.rows.depend_on_content() { rows } else { snapshot.all() };
        !self.is_compacted(snapshot) && !self.rows.have_changed(rows, known)
    }

    fn may_hide_changes(&self) -> bool {
        false
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Query {
    /// Tells the client that changes are missing, and that a stream continues from `now`.
    fn incomplete(&self, error: Error, now: Index) -> Result<Answer, Error> {
        if self.form == Form::List {
            return Err(error);
        }
        let mut piece = Piece::new(self.form, now);
        piece.compacted(&error, now);
        Ok(self.answer(piece, now, false))
    }

    /// Whether changes that the client needs are missing.
    fn is_compacted(&self, snapshot: &Snapshot) -> bool {
        let Some(after) = self.after else { return false };
        if snapshot.index() < after {
            return !self.may_lag;
        }
        if after < snapshot.restored_at() {
            return true;
        }
        let is_covered = match &self.rows {
            Followed::Keys { .. } => snapshot.kv_changes().covers(after),
            Followed::Nodes { .. } | Followed::Services { .. } | Followed::Health { .. } => {
                snapshot.catalog_changes().covers(after)
            }
        };
        // A list whose rows have not changed for long has an old index.
        !is_covered && after < snapshot.index_of(&self.topic())
    }

    /// The answer whose client continues from `index`.
    fn answer(&self, mut piece: Piece, index: Index, lags: bool) -> Answer {
        if self.form == Form::List {
            piece.json.enclose(0, *b"[]");
            return Answer::from(piece.json).at(index);
        }
        if piece.last_id != Some(index) {
            piece.json.raw(&format!("id: {index}\n\n"));
        }
        // If a server has lagged for the whole wait, one with the newest state decides whether the
        // client's index still exists.
        let stream = if lags && self.form == Form::MoreEvents { "stream" } else { MORE };
        let next = format!("index={index}&wait={QUIET_MAX}&{stream}");
        let body = piece.json.into_bytes().into();
        Answer::new(Content::Events, body).at(index).followed_by(next)
    }
}

impl Read {
    /// Keeps the changes from a client that are `expired` or earlier, or from before it got its permissions. Does
    /// nothing for queries that show no old rows.
    pub fn withhold_changes(&mut self, state: &Snapshot, caller: &Caller, expired: Index) {
        let withheld = || caller.token.map_or(expired, |it| state.granted_at(&it).max(expired));
        if let endpoint::Query::Changes(query) = &mut self.query {
            let index = withheld();
            query.withheld =
                if query.after.is_some_and(|it| it < index) { index } else { Index(0) };
        } else if let endpoint::Query::Ui(query) = &mut self.query
            && let Some(change) = query.change_to_undo()
        {
            change.take_if(|it| *it <= withheld());
        }
    }

    /// Records that none of the changes up to `index` is for this client. They are not examined again, and
    /// clients that began at different indexes now have equal queries. Does nothing for other kinds of queries.
    pub fn skip_changes(&mut self, snapshot: &Snapshot, index: Index) {
        // A client from before a restore must learn that it has to list the rows again.
        if let endpoint::Query::Changes(Query { after: Some(after), withheld, .. }) =
            &mut self.query
            && (snapshot.restored_at()..index).contains(after)
        {
            (*after, self.min_index) = (index, index);
            if *withheld <= index {
                *withheld = Index(0);
            }
        }
    }
}

impl Response {
    /// A later piece of a body loses its headers, so a stream of events says in a comment that rows are hidden.
    pub fn mark_filtered_events(&mut self) {
        if self.content == Content::Events && self.headers.iter().any(|it| it.0 == FILTERED) {
            self.body = [&self.body[..], b": filtered\n\n"].concat().into();
        }
    }
}

/// Receives changes of rows, as JSON.
type Out<'a> = &'a mut dyn FnMut(&dyn Render);

impl Followed {
    fn topic(&self) -> Topic {
        use catalog::Topic as Catalog;
        match self {
            Self::Keys { prefix, exact: true } => kv::Topic::Key(prefix.clone()).into(),
            Self::Keys { prefix, exact: false } => kv::Topic::Prefix(prefix.clone()).into(),
            Self::Nodes { name, .. } if name.is_empty() => Catalog::Nodes.into(),
            Self::Nodes { name, .. } => Catalog::node_services(name).into(),
            Self::Services { name, .. } | Self::Health { name, .. } if name.is_empty() => {
                Catalog::All.into()
            }
            Self::Services { name, .. } => Catalog::service(name).into(),
            Self::Health { name, .. } => Catalog::health(name).into(),
        }
    }

    /// The names of the services, if the rows are instances. No name stands for all.
    fn services(&self) -> Option<&[String]> {
        let (Self::Services { name, selection, .. } | Self::Health { name, selection, .. }) = self
        else {
            return None;
        };
        let listed = selection.filter.as_ref().map(Filter::services).unwrap_or_default();
        Some(if name.is_empty() { listed } else { slice::from_ref(name) })
    }

    /// Whether more than their names selects the rows.
    fn depend_on_content(&self) -> bool {
        let selects = |it: &Selection| {
            !it.node_meta.is_empty() || it.filter.as_ref().is_some_and(Filter::has_condition)
        };
        match self {
            Self::Keys { .. } => false,
            Self::Nodes { selection, .. } => selects(selection),
            Self::Services { tags, selection, .. } => !tags.is_empty() || selects(selection),
            Self::Health { tags, passing, selection, .. } => {
                !tags.is_empty() || *passing || selects(selection)
            }
        }
    }

    /// Whether there is a change after `known`. This looks at the newest ones first, because a query is
    /// woken by a change of its topic.
    fn have_changed(&self, reader: Reader<'_>, known: Index) -> bool {
        let snapshot = reader.snapshot();
        if let Self::Keys { .. } = self {
            return snapshot.kv_changes().back_to(known).any(|it| self.has_key(it.key()));
        }
        // The agent's own thread asks this. It leaves an expensive filter to the evaluation.
        let steps = Steps::new(Limit::fixed(1_000_000, "steps"));
        snapshot.catalog_changes().back_to(known).any(|it| {
            let mut any = false;
            self.in_catalog(reader, it, &steps, &mut |_| any = true);
            any || steps.check().is_err()
        })
    }

    fn has_key(&self, key: &[u8]) -> bool {
        match self {
            Self::Keys { prefix, exact: true } => key == prefix,
            Self::Keys { prefix, exact: false } => key.starts_with(prefix),
            Self::Nodes { .. } | Self::Services { .. } | Self::Health { .. } => false,
        }
    }

    fn in_kv(&self, reader: Reader<'_>, change: &Change<kv::Entry>, out: Out<'_>) {
        let key = change.key();
        if self.has_key(key)
            && let Some(rows) = change.rows(reader)
        {
            let [old, new] = rows.map(|it| it.map(Row::new));
            out(&object! {
                "Index": change.at,
                "Op": operation(old.is_some(), new.is_some()),
                "Key": Text(key),
                "Old": old,
                "New": new,
            });
        }
    }

    fn in_catalog(
        &self,
        reader: Reader<'_>,
        change: &Change<NodeState>,
        steps: &Steps,
        out: Out<'_>,
    ) {
        let is_named =
            |wanted: &str, name: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(name);
        match self {
            Self::Keys { .. } => {}
            Self::Nodes { name, selection } => {
                let Some(rows) = change.node(reader) else { return };
                let rows = rows.map(|it| {
                    it.filter(|it| is_named(name, &it.name) && selection.has_node(it))
                        .filter(|it| selection.accepts(*it, steps))
                });
                changed(change.at, rows, selection, |it: &&Node| it.name.clone(), out);
            }
            Self::Services { name, tags, selection } => {
                let key = |it: &Instance<'_>| format!("{}/{}", it.node.name, it.service.id);
                for rows in change.services(reader, |it| is_named(name, &it.name)) {
                    let rows = rows.map(|it| {
                        let HealthInstance { node, service, .. } = it?;
                        let row = Instance { node, service };
                        let wanted = has_tags(service, tags) && selection.has_node(node);
                        (wanted && selection.accepts(&row, steps)).then_some(row)
                    });
                    changed(change.at, rows, selection, key, out);
                }
            }
            Self::Health { name, tags, passing, selection } => {
                let key = |it: &HealthInstance<'_>| format!("{}/{}", it.node.name, it.service.id);
                for rows in change.health(reader, |it| is_named(name, &it.name)) {
                    let wanted = |it: &HealthInstance<'_>| {
                        health::is_wanted(it, tags, *passing, selection, steps)
                    };
                    let rows = rows.map(|it| it.filter(wanted));
                    changed(change.at, rows, selection, key, out);
                }
            }
        }
    }
}

/// Passes on the change of a row in the catalog, if the client wants the old or the new one.
fn changed<T: Translate>(
    at: Index,
    [old, new]: BeforeAfter<T>,
    selection: &Selection,
    key: impl Fn(&T) -> String,
    out: Out<'_>,
) {
    let Some(row) = new.as_ref().or(old.as_ref()) else { return };
    let translated = |row| Translated { row, wan: selection.wan_addresses };
    out(&object! {
        "Index": at,
        "Op": operation(old.is_some(), new.is_some()),
        "Key": key(row),
        "Old": old.as_ref().map(translated),
        "New": new.as_ref().map(translated),
    });
}

const fn operation(old: bool, new: bool) -> &'static str {
    match (old, new) {
        (false, _) => "create",
        (true, true) => "update",
        (true, false) => "delete",
    }
}

/// The changes that fit into one answer.
struct Piece {
    json: Json,
    form: Form,
    /// The position at which the list of the current event begins.
    start: usize,
    /// The index of the first change that has a row for the client.
    first: Option<Index>,
    /// The index of the last change.
    last: Index,
    /// The id of the last event.
    last_id: Option<Index>,
    /// Whether there are more changes.
    is_full: bool,
    /// Rows beyond this length are left out.
    len_max: usize,
}

impl Piece {
    fn new(form: Form, after: Index) -> Self {
        let json = Json::with_capacity(1 << 10);
        Self {
            json,
            form,
            start: 0,
            first: None,
            last: after,
            last_id: None,
            is_full: false,
            len_max: usize::MAX,
        }
    }

    /// Adds the `rows` of the changes in `log`.
    fn fill<R, const LEN_MAX: usize>(
        &mut self,
        log: &ChangeLog<R, LEN_MAX>,
        rows: impl Fn(&Change<R>, Out<'_>),
    ) {
        for change in log.since(self.last) {
            if change.at != self.last {
                self.end_event();
                if LEN_MIN <= self.json.len() {
                    self.is_full = true;
                    return;
                }
                self.last = change.at;
            }
            rows(change, &mut |row| self.add(row));
        }
        self.end_event();
    }

    fn add(&mut self, row: &dyn Render) {
        self.first.get_or_insert(self.last);
        if self.len_max < self.json.len() {
            return;
        }
        if self.form != Form::List && self.start == self.json.len() {
            self.json.raw(&format!("id: {}\ndata: ", self.last));
            self.start = self.json.len();
        }
        self.json.raw(",");
        row.render(&mut self.json);
    }

    fn end_event(&mut self) {
        if self.form != Form::List && self.start < self.json.len() {
            self.json.enclose(self.start, *b"[]");
            self.json.raw("\n\n");
            self.start = self.json.len();
            self.last_id = Some(self.last);
        }
    }

    /// Tells the client that changes are missing, and that the stream continues from `now`.
    fn compacted(&mut self, error: &Error, now: Index) {
        self.json.raw(&format!("event: compacted\nid: {now}\ndata: "));
        object! { "Index": now, "Error": error.to_string() }.render(&mut self.json);
        self.json.raw("\n\n");
        self.last_id = Some(now);
    }
}

fn changes(ask: &Ask<'_>) -> Result<Plan, Error> {
    let mut parts = ask.rest.splitn(2, |it| *it == b'/');
    let (table, name) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let (prefix, name) = (Bytes::copy_from_slice(name), String::from_utf8_lossy(name).into_owned());
    let rows = match table {
        b"kv" => Followed::Keys { prefix, exact: ask.has("exact") },
        b"nodes" => Followed::Nodes { name, selection: ask.selection(Rows::Nodes)? },
        b"services" => {
            let (tags, selection) = (ask.tags(), instances(ask, Rows::Instances, "ServiceName")?);
            Followed::Services { name, tags, selection }
        }
        b"health" => {
            let (tags, selection) =
                (ask.tags(), instances(ask, Rows::HealthInstances, "Service.Service")?);
            Followed::Health { name, tags, passing: health::passing(ask)?, selection }
        }
        _ => return Err(Error::UnknownPath),
    };
    let form = match ask.param("stream") {
        Some("more") => Form::MoreEvents,
        Some(_) => Form::FirstEvents,
        None if ask.has("index") => Form::List,
        None => Form::FirstEvents,
    };
    let is_stale = ask.freshness(false)?.consistency == Consistency::Stale;
    let after = Some(ask.waiting()?.0).filter(|it| *it != Index(0));
    let may_lag = is_stale || form == Form::MoreEvents;
    Ok(match (ask.read(Query { rows, after, form, may_lag, withheld: Index(0) })?, form) {
        (Plan::Read(read), Form::FirstEvents) => Plan::Read(Read { min_index: Index(0), ..read }),
        // Any server may continue a stream, also while there is no leader.
        (Plan::Read(read), Form::MoreEvents) => {
            Plan::Read(Read { consistency: Consistency::Stale, ..read })
        }
        (plan, _) => plan,
    })
}

fn targets<'a>(rest: &'a str, request: &Request<'a>) -> Vec<Target<'a>> {
    let (table, name) = rest.split_once('/').unwrap_or((rest, ""));
    let (name, mut parameters) =
        (percent_decode_str(name).decode_utf8_lossy(), pairs(request.query));
    // A client that follows more than it uses names what it uses.
    let used = pairs(request.query).filter(|it| it.0.starts_with("uses-")).take(SERVICES.max);
    let (mut targets, mut has_named) = (Vec::new(), false);
    for (kind, name) in used {
        has_named = true;
        targets.extend(match kind {
            "uses-folder" => Some(Target::new(TargetKind::Folder, decode(name))),
            "uses-prefix" => Some(Target::new(TargetKind::Prefix, decode(name))),
            "uses-service" if !name.is_empty() => Some(Target::service(decode(name))),
            _ => None,
        });
    }
    match table {
        _ if has_named => targets,
        "kv" if parameters.any(|it| it.0 == "exact") => {
            vec![Target::folder_of(TargetKind::Folder, name)]
        }
        "kv" => vec![Target::new(TargetKind::Prefix, name)],
        "services" | "health" => {
            let only = parameters.filter(|it| it.0 == "only-service" && !it.1.is_empty());
            let only = distinct(only.take(SERVICES.max).map(|it| Target::service(decode(it.1))));
            if name.is_empty() && !only.is_empty() { only } else { vec![Target::service(name)] }
        }
        _ => Vec::new(),
    }
}

/// Which instances the client wants. `field` has the name of the service in these rows.
fn instances(ask: &Ask<'_>, rows: Rows, field: &str) -> Result<Selection, Error> {
    let mut selection = ask.selection(rows)?;
    let names = distinct(
        ask.params("only-service").filter(|it| !it.is_empty()).map(str::to_ascii_lowercase),
    );
    SERVICES.check("The request", names.len())?;
    if !names.is_empty() {
        selection.filter = Some(Filter::of_services(names, field, selection.filter));
    }
    Ok(selection)
}

/// A stream waits for a topic of each.
const SERVICES: Limit = Limit::fixed(128, "services");

/// The parameter with which a stream continues.
const MORE: &str = "stream=more";

/// How long a stream waits for a change before it sends an event that has only an id.
const QUIET_MAX: &str = "10s";

/// An answer ends with the log entry that brings it to this length, in bytes.
pub(crate) const LEN_MIN: usize = 256 << 10;
