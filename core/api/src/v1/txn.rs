//! `/v1/txn`: several operations on keys, sessions and the catalog, of which all take effect or none.
//!
//! A transaction that changes something is one atomic log entry. One that only reads is a query like
//! any other, with the consistency that the client asks for.

mod operation;

use std::borrow::Cow;
use std::collections::BTreeSet;

use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_state::catalog::Row as CatalogRow;
use tribune_state::txn::{Command, Read, Row};
use tribune_state::{self as state, Entry, Outcome, Reason, Reply, Snapshot, Topic, kv};

use crate::ask::Ask;
use crate::endpoint::{Cost, Endpoint, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan, WriteAnswer};
use crate::traffic::{Target, TargetKind};
use crate::v1::kv::needs_list;
use crate::wire::error::Error;
use crate::wire::http::{Method, Response};
use crate::wire::json::{Json, List, Object, Render, fields, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[Method::Put
    .at("/v1/txn", transact)
    .with(Properties { cost: Cost::Transaction, ..Properties::DEFAULT })];

/// A transaction that only reads.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query(Vec<Read>);

impl Evaluate for Query {
    /// No client waits for the answer to change.
    fn topic(&self) -> Topic {
        kv::Topic::Prefix(bytes::Bytes::new()).into()
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        for read in &self.0 {
            match read {
                Read::CheckIndex { key, .. }
                | Read::CheckSession { key, .. }
                | Read::CheckNotExists(key) => needs.read(Resource::Key, key),
                Read::GetTree(prefix) => needs_list(prefix, context, needs),
                Read::Get(_) | Read::GetOrEmpty(_) | Read::Catalog(_) | Read::Omitted => {}
            }
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let outcomes = cx.snapshot.read_all(&self.0, cx.answer_max)?;
        let (status, json) = results(&outcomes, true);
        Ok(Answer::from(json).with_status(status))
    }

    fn index(&self, snapshot: &Snapshot) -> Index {
        snapshot.index().max(Index(1))
    }

    fn is_cacheable(&self) -> bool {
        false
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Query {
    /// The operations.
    pub(crate) fn commands(&self) -> impl Iterator<Item = state::Command> {
        self.0.iter().map(|it| Command::Read(it.clone()).into())
    }
}

/// Lists the permission that an operation of a writing transaction needs to list keys.
pub(crate) fn needs_list_for(command: &state::Command, context: &Context, needs: &mut Needs<'_>) {
    if let state::Command::Txn(Command::Read(Read::GetTree(prefix))) = command {
        needs_list(prefix, context, needs);
    }
}

/// Why an operation failed.
struct Failure<'a> {
    index: usize,
    text: &'a str,
}

object! { Failure<'_>, it => "OpIndex": it.index as u64, "What": it.text }

impl Render for Row {
    fn render(&self, json: &mut Json) {
        match self {
            Self::Key(entry) => object! { "KV": crate::v1::kv::Row::new(entry) }.render(json),
            Self::Catalog(CatalogRow::Node(it)) => object! { "Node": **it }.render(json),
            Self::Catalog(CatalogRow::Service { service, .. }) => {
                object! { "Service": **service }.render(json);
            }
            Self::Catalog(CatalogRow::Check(it)) => object! { "Check": **it }.render(json),
        }
    }
}

/// The response to a transaction that was applied with these outcomes, one for each operation.
pub(crate) fn response(outcomes: &[Outcome], only_reads: bool, pretty: bool) -> Response {
    // The status of a failed transaction would say that it has no effect.
    if let [Err(state::Refusal { reason: Reason::Forgotten, text }), ..] = outcomes {
        return Error::Refused(text.clone()).into();
    }
    let (status, json) = results(outcomes, only_reads);
    json.try_response(status, pretty).unwrap_or_else(|| {
        let text = "The transaction has taken effect, but there is no memory for its answer";
        Error::Refused(text.into()).into()
    })
}

fn results(outcomes: &[Outcome], only_reads: bool) -> (u16, Json) {
    let failures = outcomes.iter().enumerate().filter_map(|(index, outcome)| match outcome {
        Ok(Reply::Done | Reply::Rows(_) | Reply::Acl(_) | Reply::PassedOn(_)) => None,
        Ok(Reply::Unmet) => Some(Failure { index, text: "the condition does not hold" }),
        Err(refusal) => Some(Failure { index, text: &refusal.text }),
    });
    let failures: Vec<_> = failures.collect();
    let rows = outcomes.iter().flat_map(|it| match it {
        Ok(Reply::Rows(rows)) => rows.as_slice(),
        Ok(Reply::Done | Reply::Unmet | Reply::Acl(_) | Reply::PassedOn(_)) | Err(_) => &[],
    });
    let rows = List(rows);
    let (status, rows, failures) =
        if failures.is_empty() { (200, Some(rows), None) } else { (409, None, Some(failures)) };
    let document = Object(|json: &mut Json| {
        fields!(json, "Results": rows, "Errors": failures);
        // As for prepared queries, only the headers say how fresh the answer really is.
        if only_reads {
            fields!(json, "Index": 0_u64, "LastContact": 0_u64, "KnownLeader": true, "ConsistencyLevel": "");
        }
    });
    (status, Json::up_to(&document, usize::MAX))
}

/// The keys that the transaction in `body` reads.
pub(crate) fn read_targets(body: &[u8], context: &Context) -> Vec<Target<'static>> {
    // Most transactions only write, and need not be parsed again.
    if !body.windows(4).any(|it| it == b"\"get") {
        return Vec::new();
    }
    let text = |key: &[u8]| Cow::from(String::from_utf8_lossy(key).into_owned());
    let mut targets = BTreeSet::new();
    for command in operation::parse(body, true, context).into_iter().flatten().flatten() {
        if let Command::Read(Read::Get(key) | Read::GetOrEmpty(key)) = &command {
            targets.insert(Target::folder_of(TargetKind::Folder, text(key)));
        } else if let Command::Read(Read::GetTree(prefix)) = &command {
            targets.insert(Target::new(TargetKind::Prefix, text(prefix)));
        }
    }
    targets.into_iter().collect()
}

fn transact(ask: &Ask<'_>) -> Result<Plan, Error> {
    let (len, max) =
        (ask.request.body.len(), ask.context.txn_len_max.max(ask.context.kv_value_max));
    if max < len {
        let setting = "limits.txn_max_req_len";
        return Err(Error::BodyTooLarge { len: len as u64, max: max as u64, setting });
    }
    let operations = operation::parse(&ask.request.body, ask.has("bulk"), ask.context)?;
    let refused: Vec<Outcome> = operations
        .iter()
        .map(|it| match it {
            Ok(_) => Ok(Reply::Done),
            Err(text) => Err(state::Refusal::new(text)),
        })
        .collect();
    if refused.iter().any(Result::is_err) {
        let only_reads = !operation::has_writing_verb(&ask.request.body);
        return Ok(Plan::Answer(response(&refused, only_reads, ask.pretty())));
    }
    let mut commands: Vec<Command> = operations.into_iter().flatten().collect();
    for command in &mut commands {
        if let Command::Read(Read::Get(key) | Read::GetOrEmpty(key)) = command
            && ask.caller.permissions.access(Resource::Key, key) == Access::Deny
        {
            *command = Command::Read(Read::Omitted);
        }
    }
    let read = |it: &Command| match it {
        Command::Read(read) => Some(read.clone()),
        Command::Kv(_) | Command::EndSession(_) | Command::Put { .. } | Command::Remove { .. } => {
            None
        }
    };
    if let Some(reads) = commands.iter().map(read).collect() {
        let mut plan = ask.read(Query(reads))?;
        if let Plan::Read(read) = &mut plan {
            read.min_index = Index(0);
        }
        return Ok(plan);
    }
    let commands: Vec<_> = commands.into_iter().map(state::Command::from).collect();
    let entry = Entry { atomic: !bug!(T01), ..commands.into() };
    Ok(ask.commit_in("", entry, WriteAnswer::Txn))
}
