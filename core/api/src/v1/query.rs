//! `/v1/query/*`: prepared queries, which select instances of a service by rules that the servers
//! store.
//!
//! ```text
//! execute: name ──> prepared query, or template ──> healthy instances, nearest first ──> response
//!                                                   if there are none ──> Failover: other datacenters
//! ```

mod definition;
mod execute;
mod failover;
mod render;
mod rows;
mod template;

use percent_encoding::percent_decode_str;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Secret;
use tribune_state::prepared_query::Command;
use tribune_state::{PreparedQuery, Reader, Snapshot, Topic, prepared_query};

pub(crate) use self::definition::ttl;
pub use self::execute::Execution;
pub(crate) use self::execute::Resolved;
pub use self::failover::Failover;
pub use self::rows::{RemoteQuery, Rows};
use crate::ask::{Ask, parse_bool};
use crate::endpoint::{Endpoint, Listing, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{self, Consistency, Context, Plan, Read, WriteAnswer};
use crate::traffic::{Target, TargetKind};
use crate::v1::acl::HIDDEN;
use crate::v1::coordinate::Coordinates;
use crate::wan;
use crate::wire::error::{Error, uuid_error_text};
use crate::wire::http::Method::{Delete, Get, Post, Put};
pub use crate::wire::http::QuerySource;
use crate::wire::http::{Request, Response};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/query", |ask| ask.read(Query::All)),
    Post.at("/v1/query", create),
    Get.at("/v1/query/", get).with_properties_from(|rest| match split_verb(rest) {
        Some((_, "execute")) => Properties::cached(Listing::Execution).counted_for(targets),
        _ => Properties::DEFAULT,
    }),
    Put.at("/v1/query/", update),
    Delete.at("/v1/query/", delete),
];

/// A query about prepared queries.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// The definitions of all prepared queries.
    All,
    /// The definition of the prepared query with this id.
    One(Uuid),
    /// The definition of a prepared query, with the variables of a template replaced.
    Explain {
        /// The name that the client uses.
        name: String,
        /// The consistency of the answer, which the answer also contains.
        consistency: Consistency,
    },
    /// The instances that a prepared query selects.
    Execute(Box<Execution>),
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        prepared_query::Topic.into()
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let json = match self {
            Self::All => cx.json(
                &cx.snapshot.prepared_queries().1.map(|it| shown(it, cx)).collect::<Vec<_>>(),
            ),
            Self::One(id) => {
                let (_, query) = cx.snapshot.prepared_query(*id);
                let query = query.ok_or_else(|| Error::not_found("Query not found"))?;
                cx.json(&[shown(query, cx)][..])
            }
            Self::Explain { name, consistency } => {
                let resolved = Resolved::find(cx.snapshot, name)?;
                let query = resolved.query();
                if cx.snapshot.prepared_query(query.id).1.is_none() {
                    return Err(Error::not_found("Query not found"));
                }
                render::explained(&shown(query, cx), *consistency)
            }
            Self::Execute(execution) => return execution.evaluate(cx),
        };
        Ok(json.into())
    }

    fn index(&self, snapshot: &Snapshot) -> Index {
        match self {
            Self::All | Self::One(_) => snapshot.index_of(&self.topic()),
            // These answers depend on several topics, and cannot be waited for.
            Self::Explain { .. } | Self::Execute(_) => Index(1),
        }
    }

    fn is_cacheable(&self) -> bool {
        // Each execution has its own random order.
        !matches!(self, Self::Execute(_))
    }
}

/// A query with its token, if the caller may see that.
fn shown(query: &PreparedQuery, cx: &QueryContext<'_>) -> PreparedQuery {
    if query.token.is_empty() && query.stored_token.is_none() {
        return query.clone();
    }
    let token = token_of(query, cx.context).filter(|_| cx.snapshot.sees_secrets());
    PreparedQuery { token: token.map_or_else(|| HIDDEN.to_owned(), |it| it.0), ..query.clone() }
}

/// The token that a query runs with, if it has one that this server can read.
fn token_of(query: &PreparedQuery, context: &Context) -> Option<Secret> {
    match &query.stored_token {
        Some(stored) => context.reveal_secret(stored),
        None => (!query.token.is_empty()).then(|| Secret(query.token.clone())),
    }
}

impl plan::Query {
    /// The execution of a prepared query, if this is one.
    pub fn execution(&self) -> Option<&Execution> {
        let Self::PreparedQuery(Query::Execute(execution)) = self else { return None };
        Some(execution)
    }

    /// Whether other datacenters must be asked, because a prepared query has no instances here or prefers theirs.
    pub fn fails_over(&self, snapshot: Reader<'_>, coordinates: &Coordinates) -> bool {
        self.execution().is_some_and(|it| Failover::is_due(it, snapshot, coordinates))
    }
}

impl Read {
    /// Sets the order of instances with equal distance, which is random for each request.
    pub fn shuffle(&mut self, seed: u64) {
        if let plan::Query::PreparedQuery(Query::Execute(execution)) = &mut self.query {
            execution.seed = seed;
        }
    }

    /// Turns the execution of a prepared query into a stale one, also for other datacenters.
    pub fn allow_stale_execution(&mut self) {
        if let plan::Query::PreparedQuery(Query::Execute(execution)) = &mut self.query {
            execution.consistency = Consistency::Stale;
            self.consistency = Consistency::Stale;
            self.max_stale = None;
        }
    }
}

fn get(ask: &Ask<'_>) -> Result<Plan, Error> {
    let text = ask.rest_text();
    let verb = split_verb(&text);
    ask.context.limits.name.check("The name of the query", verb.map_or(0, |it| it.0.len()))?;
    match verb {
        Some((name, "execute")) => execute(name, ask),
        Some((name, _)) => explain(name, ask),
        None => ask.read(Query::One(parse_id(&text)?)),
    }
}

fn create(ask: &Ask<'_>) -> Result<Plan, Error> {
    let query = definition::read_new(&ask.request.body, &ask.context.limits)?;
    commit(ask, Command::Create(Box::new(query)), WriteAnswer::Id(Uuid(0)))
}

fn update(ask: &Ask<'_>) -> Result<Plan, Error> {
    let text = ask.rest_text();
    if split_verb(&text).is_some() {
        return Ok(only_get(ask));
    }
    // The original reports errors of the body before those of the id.
    let id = id_to_change(&text);
    let query = definition::read_for(
        id.clone().unwrap_or_default(),
        &ask.request.body,
        &ask.context.limits,
    )?;
    id?;
    commit(ask, Command::Update(Box::new(query)), WriteAnswer::Empty)
}

fn delete(ask: &Ask<'_>) -> Result<Plan, Error> {
    let text = ask.rest_text();
    if split_verb(&text).is_some() {
        return Ok(only_get(ask));
    }
    commit(ask, Command::Delete(id_to_change(&text)?), WriteAnswer::Empty)
}

fn commit(ask: &Ask<'_>, command: Command, answer: WriteAnswer) -> Result<Plan, Error> {
    Ok(ask.commit_in("", command, answer))
}

/// Splits `NAME/execute` and `NAME/explain`. The name may be empty, because a template can match
/// that.
pub(crate) fn split_verb(text: &str) -> Option<(&str, &str)> {
    let (name, verb) = text.rsplit_once('/').unwrap_or(("", text));
    matches!(verb, "execute" | "explain").then_some((name, verb))
}

fn targets<'a>(rest: &'a str, _: &Request<'a>) -> Vec<Target<'a>> {
    let name = split_verb(rest).map_or("", |it| it.0);
    vec![Target::new(TargetKind::Query, percent_decode_str(name).decode_utf8_lossy())]
}

/// The response to other methods than `GET` for `execute` and `explain`.
fn only_get(ask: &Ask<'_>) -> Plan {
    let refusal = Response::from(Error::MethodNotAllowed(ask.request.method.name()));
    Plan::Answer(refusal.with_header("Allow", "OPTIONS,GET".to_owned()))
}

fn parse_id(text: &str) -> Result<Uuid, Error> {
    text.parse().map_err(|why| {
        let why = uuid_error_text(text, why);
        Error::bad(format!("failed prepared query lookup: index error: {why}"))
    })
}

fn id_to_change(text: &str) -> Result<Uuid, Error> {
    parse_id(text).map_err(|error| Error::bad(format!("Prepared Query lookup failed: {error}")))
}

fn execute(name: &str, ask: &Ask<'_>) -> Result<Plan, Error> {
    let connect = match ask.filled("connect") {
        None => false,
        Some(text) => parse_bool(text).ok_or_else(|| {
            let why = format!("strconv.ParseBool: parsing {text:?}: invalid syntax");
            Error::bad(format!("Error parsing 'connect' value: {why}"))
        })?,
    };
    let translates = ask.agent() == ask.context.node && ask.context.translate_wan_addrs;
    let own = translates.then_some(ask.context.datacenter.as_str());
    let execution = Execution {
        wan_addresses_outside: ask.param(wan::PARAMETER).or(own).map(str::to_owned),
        name: name.to_owned(),
        limit: limit(ask)?,
        near: ask.filled("near").unwrap_or_default().to_owned(),
        connect,
        token: ask.request.token.map(|it| it.owned()),
        query_source: QuerySource {
            agent: ask.agent().to_owned(),
            ip: ask.request.forwarded_for.or(ask.request.remote),
        },
        ..Execution::default()
    };
    once(ask, |consistency| Query::Execute(Box::new(Execution { consistency, ..execution })))
}

fn explain(name: &str, ask: &Ask<'_>) -> Result<Plan, Error> {
    limit(ask)?;
    let name = name.to_owned();
    once(ask, |consistency| Query::Explain { name, consistency })
}

/// The highest number of instances that the client wants; zero for all.
fn limit(ask: &Ask<'_>) -> Result<usize, Error> {
    let Some(text) = ask.filled("limit") else { return Ok(0) };
    let bad = || Error::bad(format!("Bad limit: strconv.Atoi: parsing {text:?}: invalid syntax"));
    let number = text.parse::<i64>().map_err(|_| bad())?;
    Ok(usize::try_from(number).unwrap_or(0))
}

/// The plan for a query that never waits, although the request may have the parameter `index`.
fn once(ask: &Ask<'_>, query: impl FnOnce(Consistency) -> Query) -> Result<Plan, Error> {
    if let Some(plan) = ask.other_datacenter("") {
        return Ok(plan);
    }
    let mut plan = ask.read(query(ask.freshness(true)?.consistency))?;
    if let Plan::Read(read) = &mut plan {
        read.min_index = Index(0);
    }
    Ok(plan)
}
