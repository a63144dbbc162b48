//! `/v1/session/*`: sessions, which hold locks.
//!
//! Renewals do not enter the log, so only the leader knows how long a session still lives. Requests for one
//! session, and renewals, are an [`OperatorCall`] for the leader.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_acl::{Needs, Resource};
use tribune_base::duration;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::time::{Duration, WallTime};
use tribune_state::session::{self, Command};
use tribune_state::{Reader, Session, Topic, catalog, kv};

use crate::ask::Ask;
use crate::endpoint::{Cost, Endpoint, Kind, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Consistency, Context, Plan, WriteAnswer};
use crate::sort;
use crate::v1::kv::needs_list;
use crate::v1::operator::{self, OperatorCall};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};
use crate::wire::http::{ReadMeta, Response};
use crate::wire::json::{Json, Text, object};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Put.at("/v1/session/create", create).with(CHANGE),
    Put.at("/v1/session/destroy/", |ask| ask.commit(Command::Destroy(id(ask)?))).with(CHANGE),
    Put.at("/v1/session/renew/", |ask| operator::call(ask, OperatorCall::RenewSession(id(ask)?)))
        .with(Properties { kind: Kind::SessionRenewal, ..CHANGE }),
    Get.at("/v1/session/info/", info),
    Get.at("/v1/session/node/", |ask| ask.read(Query::Node(ask.name("Missing node name")?))),
    Get.at("/v1/session/list", |ask| ask.read(Query::All)),
    Get.at("/v1/session/locks", |ask| ask.read(Query::Locks(ask.bytes("prefix")))),
];

const CHANGE: Properties = Properties { cost: Cost::Body, ..Properties::DEFAULT };

/// A query to the sessions.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// All sessions.
    All,
    /// The sessions of the node with this name.
    Node(String),
    /// The session with this id, if it exists.
    One(SessionId),
    /// The locked keys with this prefix.
    Locks(Bytes),
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        match self {
            Self::All => session::Topic::All.into(),
            Self::Node(name) => session::Topic::node(name).into(),
            Self::One(id) => session::Topic::One(*id).into(),
            Self::Locks(prefix) => kv::Topic::Prefix(prefix.clone()).into(),
        }
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        if let Self::Locks(prefix) = self {
            needs_list(prefix, context, needs);
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let rows: Vec<_> = match self {
            Self::All => cx.snapshot.sessions().1.collect(),
            Self::Node(name) => cx.snapshot.node_sessions(name).1,
            Self::One(id) => cx.snapshot.session(*id).1.into_iter().collect(),
            Self::Locks(prefix) => return Ok(cx.json(&locks(prefix, cx.snapshot)).into()),
        };
        let rows: Vec<_> =
            rows.into_iter().map(|session| Row { session, remaining: None }).collect();
        Ok(cx.json(&rows).into())
    }

    fn may_hide_changes(&self) -> bool {
        false
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

/// A session, and how long it lives without a renewal.
struct Row<'a> {
    session: &'a Session,
    /// `None`: it needs no renewal, or this server does not know.
    remaining: Option<Duration>,
}

/// A locked key.
struct HeldLock<'a> {
    key: &'a [u8],
    id: SessionId,
    /// `None`: the caller may not see it.
    session: Option<&'a Session>,
    acquired: Index,
    since: Option<WallTime>,
}

/// The id of a check, as the original shows it.
struct ServiceCheck<'a>(&'a str);

object! { Row<'_>, it =>
    "ID": it.session.id,
    "Name": it.session.name,
    "Node": it.session.node,
    "LockDelay": it.session.lock_delay.as_nanos() as u64,
    "Behavior": if it.session.delete_keys { "delete" } else { "release" },
    "TTL": it.session.ttl,
    "TTLPrecision"?: if it.session.exact { "exact" } else { "" },
    "TTLRemaining"?: it.remaining,
    "NodeChecks": it.session.node_checks,
    "ServiceChecks": service_checks(it.session),
    "CreateIndex": it.session.create,
    "ModifyIndex": it.session.create,
}

object! { HeldLock<'_>, it =>
    "Key": Text(it.key),
    "Session": it.id,
    "Name": it.session.map(|it| &it.name),
    "Node": it.session.map(|it| &it.node),
    "FencingToken": it.acquired,
    "Since": it.since.map(|it| it.to_string()),
}

fn locks<'a>(prefix: &[u8], rows: Reader<'a>) -> Vec<HeldLock<'a>> {
    let mut locks = Vec::new();
    for (id, entry) in rows.locked_keys().filter(|it| it.1.key().starts_with(prefix)) {
        let acquired = entry.lock().map(|it| it.acquired).unwrap_or_default();
        let (session, since) = (rows.session(id).1, rows.time_of(acquired));
        locks.push(HeldLock { key: entry.key(), id, session, acquired, since });
    }
    sort::by_key(&mut locks, |it| it.key);
    locks
}

object! { ServiceCheck<'_>, it => "ID": it.0, "Namespace": "" }

fn service_checks(session: &Session) -> Option<Vec<ServiceCheck<'_>>> {
    let checks = &session.service_checks;
    (!checks.is_empty()).then(|| checks.iter().map(|it| ServiceCheck(it)).collect())
}

/// The status of a session, as the leader knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Status {
    /// The session, if it exists.
    pub session: Option<Session>,
    /// How long it lives without a renewal. `None`: it needs none.
    pub remaining: Option<Duration>,
    /// The index of the state.
    pub index: Index,
}

impl Status {
    /// The response to the client.
    pub(crate) fn response(&self, pretty: bool) -> Response {
        let remaining = self.remaining.map(|it| Duration::from_millis(it.as_millis() as u64));
        let rows = self.session.iter().map(|session| Row { session, remaining });
        let (index, last_contact) = (self.index, Duration::ZERO);
        let meta = ReadMeta { index, known_leader: true, last_contact, effective: None };
        Response { meta: Some(meta), ..Json::of(&rows.collect::<Vec<_>>()).response(pretty) }
    }
}

/// The error for the renewal of a session that does not exist.
pub fn unknown(id: SessionId) -> Error {
    Error::not_found(format!("Session id '{id}' not found"))
}

fn info(ask: &Ask<'_>) -> Result<Plan, Error> {
    let session = id(ask)?;
    let is_plain =
        ask.waiting()?.0 == Index(0) && ask.freshness(false)?.consistency == Consistency::Default;
    if is_plain && ask.caller.permissions.reads_all(&[Resource::Session]) {
        return operator::call(ask, OperatorCall::Session(session));
    }
    ask.read(Query::One(session))
}

fn id(ask: &Ask<'_>) -> Result<SessionId, Error> {
    let text = ask.name("Missing session")?;
    // The original takes 36 digits without hyphens for an id, which no session has.
    let lacks_hyphens = text.len() == 36 && text.bytes().all(|it| it.is_ascii_hexdigit());
    if lacks_hyphens { Ok(SessionId(Uuid(0))) } else { parse_id(&text) }
}

/// Parses the id of a session, with the error messages of the original.
pub(crate) fn parse_id(text: &str) -> Result<SessionId, Error> {
    text.parse().map(SessionId).map_err(|why| {
        let why = crate::wire::error::uuid_error_text(text, why);
        Error::bad(format!("failed session lookup: index error: {why}"))
    })
}

fn create(ask: &Ask<'_>) -> Result<Plan, Error> {
    let mut session = Session {
        lock_delay: LOCK_DELAY,
        node_checks: vec![catalog::SERF_HEALTH.to_owned()],
        ..Session::default()
    };
    let mut more_checks = Vec::new();
    if !ask.request.body.is_empty() {
        let value = body::parse(&ask.request.body)?;
        Field::body(&value).each("structs.Session", |name, field| {
            match name {
                "name" => session.name = field.string()?,
                "node" => session.node = field.string()?,
                "lockdelay" => session.lock_delay = lock_delay(field)?,
                "behavior" => session.delete_keys = deletes_keys(&field.string()?)?,
                "ttl" => session.ttl = field.string()?,
                "ttlprecision" => session.exact = is_exact(&field.string()?)?,
                "nodechecks" => session.node_checks = field.strings()?,
                "servicechecks" => session.service_checks = read_service_checks(field)?,
                // The name of both lists before the original had two. An empty list removes the default.
                "checks" => {
                    more_checks = field.strings()?;
                    if more_checks.is_empty() {
                        session.node_checks.clear();
                    }
                }
                // The original ignores unknown fields here.
                _ => {}
            }
            Ok(true)
        })?;
    }
    let known: BTreeSet<_> = session.node_checks.iter().collect();
    more_checks.retain(|it| !known.contains(it));
    session.node_checks.append(&mut more_checks);
    check_ttl(&session, ask.context.session_ttl_min)?;
    if session.node.is_empty() {
        ask.agent().clone_into(&mut session.node);
    }
    // The server that takes the request sets the id.
    let command = Command::Create(Box::new(session));
    Ok(ask.commit_in("", command, WriteAnswer::Id(Uuid(0))))
}

/// Numbers below 1,000 are seconds, others nanoseconds.
fn lock_delay(field: &Field<'_>) -> Result<Duration, Error> {
    let value = field.duration()?;
    let nanos = value.as_nanos();
    Ok(if nanos < 1_000 { Duration::from_secs(nanos as u64) } else { value })
}

fn deletes_keys(behavior: &str) -> Result<bool, Error> {
    match behavior {
        "" | "release" => Ok(false),
        "delete" => Ok(true),
        other => Err(Error::bad(format!("Invalid Behavior setting '{other}'"))),
    }
}

fn is_exact(precision: &str) -> Result<bool, Error> {
    match precision {
        "" | "compat" => Ok(false),
        "exact" => Ok(true),
        other => {
            Err(Error::bad(format!("Invalid TTLPrecision '{other}', must be 'exact' or 'compat'")))
        }
    }
}

fn read_service_checks(field: &Field<'_>) -> Result<Vec<String>, Error> {
    let mut ids = Vec::new();
    for check in field.list("[]structs.ServiceCheck")? {
        check.each("structs.ServiceCheck", |name, field| {
            if name == "id" {
                ids.push(field.string()?);
            }
            Ok(true)
        })?;
    }
    Ok(ids)
}

fn check_ttl(session: &Session, min: Duration) -> Result<(), Error> {
    if session.ttl.is_empty() {
        return Ok(());
    }
    let ttl = duration::parse(&session.ttl)
        .map_err(|why| Error::bad(format!("Session TTL '{}' invalid: {why}", session.ttl)))?;
    let min = if session.exact { Duration::from_secs(1) } else { min };
    if ttl.is_zero() || (min..=TTL_MAX).contains(&ttl) {
        return Ok(());
    }
    // Patroni recognises this text only with the status 500, and then raises its TTL.
    Err(Error::Refused(format!(
        "Invalid Session TTL '{}', must be between [{}={}]",
        ttl.as_nanos(),
        duration::format(min),
        duration::format(TTL_MAX)
    )))
}

/// The lock delay of sessions whose client names none.
const LOCK_DELAY: Duration = Duration::from_secs(15);

const TTL_MAX: Duration = Duration::from_secs(86_400);
