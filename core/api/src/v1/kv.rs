//! `/v1/kv/*`: keys and values.

mod lock;

use bytes::Bytes;
use tribune_acl::{Access, Caller, Needs, Resource, Visibility};
use tribune_base::duration;
use tribune_base::id::{Index, SessionId};
use tribune_base::time::Duration;
use tribune_state::kv::{self, Command, Entry};
use tribune_state::{Snapshot, Topic};

use crate::ask::Ask;
use crate::endpoint::{BodyFormat, Cost, Endpoint, Kind, Listing, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan, WriteAnswer};
use crate::traffic;
use crate::v1::session;
use crate::wire::error::Error;
use crate::wire::http::{Content, Method};
use crate::wire::json::{Base64, Json, Text, object};
use crate::wire::parameter::signed_duration;

pub(crate) use lock::waits_for_lock;
pub use lock::{LockWait, lock_parameters, lock_response};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Method::Get.at("/v1/kv/", get),
    Method::Put.at("/v1/kv/", put),
    Method::Delete.at("/v1/kv/", delete),
];

/// The properties of the endpoints above.
pub(crate) const DEFAULT: Properties = Properties {
    kind: Kind::Key,
    cost: Cost::Key,
    body: BodyFormat::Value,
    ..Properties::cached(Listing::Keys).counted_for(traffic::of_key)
};

/// A query to the keys. Keys may be any bytes.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// One key.
    One {
        /// The key.
        key: Bytes,
        /// Whether the answer is the value itself instead of JSON.
        raw: bool,
    },
    /// All keys with a prefix, with their values.
    Prefix {
        /// The prefix; empty for all keys.
        prefix: Bytes,
    },
    /// The names of all keys with a prefix.
    Names {
        /// The prefix; empty for all keys.
        prefix: Bytes,
        /// Names end after the first separator behind the prefix. Empty: they are complete.
        separator: Bytes,
    },
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        match self {
            Self::One { key, .. } => kv::Topic::Key(key.clone()).into(),
            Self::Prefix { prefix } | Self::Names { prefix, .. } => {
                kv::Topic::Prefix(prefix.clone()).into()
            }
        }
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        match self {
            Self::One { key, .. } => needs.read(Resource::Key, key),
            Self::Prefix { prefix } | Self::Names { prefix, .. } => {
                needs_list(prefix, context, needs);
            }
        }
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        let access = match self {
            Self::One { key, .. } => caller.permissions.access(Resource::Key, key),
            Self::Prefix { prefix } | Self::Names { prefix, .. } => {
                caller.permissions.least(Resource::Key, prefix)
            }
        };
        if Access::Read <= access { Visibility::All } else { caller.visibility() }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        match self {
            Self::One { key, raw } => {
                let (index, entry) = cx.snapshot.kv_get(key);
                let Some(entry) = entry else { return Ok(Answer::absent().at(index)) };
                if *raw {
                    let value = Bytes::copy_from_slice(entry.value());
                    return Ok(Answer::new(Content::Raw, value).at(index));
                }
                Ok(Answer::from(Json::of(&[Row { key: Text(key), entry }][..])).at(index))
            }
            Self::Prefix { prefix } => {
                let after = cx.page.after;
                let entries = cx.snapshot.kv_from(prefix, after.max(prefix));
                let mut rows =
                    entries.skip_while(|it| it.0 == after).map(|it| Row::new(it.1)).peekable();
                if rows.peek().is_none() && after.is_empty() {
                    return Ok(Answer::absent());
                }
                Ok(cx.page.render(rows, |it| it.key.0.to_vec()))
            }
            Self::Names { prefix, separator } => {
                let after = cx.page.after;
                let names = cx.snapshot.kv_names(prefix, separator, after);
                let mut names = names.skip_while(|it| *it <= after).map(Text).peekable();
                if names.peek().is_none() && after.is_empty() && !prefix.is_empty() {
                    return Ok(Answer::absent());
                }
                Ok(cx.page.render(names, |it| it.0.to_vec()))
            }
        }
    }

    /// Clients use the index of a key and its `ModifyIndex` interchangeably, so the two stay equal.
    fn index_min(&self, snapshot: &Snapshot) -> Index {
        let restored = snapshot.restored_at();
        let exists =
            || matches!(self, Self::One { key, .. } if snapshot.all().kv_get(key).1.is_some());
        if restored == Index(0) || exists() { Index(0) } else { restored }
    }

    fn is_cacheable(&self) -> bool {
        !matches!(self, Self::One { .. })
    }

    fn may_hide_changes(&self) -> bool {
        false
    }

    /// Spring watches its prefixes in turn, and relies on a write beside an unused one to go on to the next.
    fn signal(&self, snapshot: &Snapshot) -> Option<Topic> {
        let (Self::Prefix { prefix } | Self::Names { prefix, .. }) = self else { return None };
        let folder = snapshot.folder_around_unused(prefix)?;
        Some(kv::Topic::Prefix(prefix.slice_ref(folder)).into())
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

/// Lists the permission to find out which keys start with `prefix`.
pub(crate) fn needs_list(prefix: &[u8], context: &Context, needs: &mut Needs<'_>) {
    if context.acl.key_list_policy {
        needs.one(Resource::Key, prefix, Access::List);
    }
}

/// A key with its entry.
pub(crate) struct Row<'a> {
    key: Text<'a>,
    entry: &'a Entry,
}

impl<'a> Row<'a> {
    pub(crate) fn new(entry: &'a Entry) -> Self {
        Self { key: Text(entry.key()), entry }
    }
}

object! { Row<'_>, it =>
    "LockIndex": it.entry.lock_index(),
    "Key": it.key,
    "Flags": it.entry.flags(),
    "Value": Base64(it.entry.value()),
    "Session"?: it.entry.session(),
    "ExpirationTime"?: it.entry.expiry().map(|it| it.at.to_string()),
    "CreateIndex": it.entry.create(),
    "ModifyIndex": it.entry.modify(),
}

fn get(ask: &Ask<'_>) -> Result<Plan, Error> {
    check_read_params(ask)?;
    let key = Bytes::copy_from_slice(&ask.rest);
    if ask.has("keys") {
        // Early releases of the original had the misspelled parameter.
        let separator = ask.filled("separator").or_else(|| ask.filled("seperator"));
        let separator = Bytes::copy_from_slice(separator.unwrap_or_default().as_bytes());
        ask.context.limits.name.check("The separator", separator.len())?;
        return ask.list(Query::Names { prefix: key, separator });
    }
    if ask.has("recurse") {
        return ask.list(Query::Prefix { prefix: key });
    }
    require_key(&key)?;
    ask.read(Query::One { key, raw: ask.has("raw") })
}

fn put(ask: &Ask<'_>) -> Result<Plan, Error> {
    if ask.has("acquire") && ask.param("queue").is_some_and(|it| signed_duration(it).is_none()) {
        return Err(Error::bad("Invalid queue time: expected a duration such as 30s"));
    }
    check_read_params(ask)?;
    let key = Bytes::copy_from_slice(&ask.rest);
    require_key(&key)?;
    refuse_conflicts(ask, &["acquire", "cas", "release"])?;
    let flags = ask.number("flags")?.unwrap_or(0);
    let cas = ask.number("cas")?;
    let acquire = ask.param("acquire").map(session_id).transpose()?;
    // No session has an invalid id, so none holds the lock.
    let holder = |it: &str| {
        let id = session_id(it);
        if it.is_empty() { id } else { Ok(id.unwrap_or_default()) }
    };
    let release = ask.param("release").map(holder).transpose()?;
    let ttl = ask.filled("ttl").map(parse_ttl).transpose()?;
    let value = ask.request.body.clone();
    check_len(ask, &value)?;
    if let Some(session) = acquire.filter(|_| waits_for_lock(ask.request)) {
        let (wait, ticket) = (ask.waiting()?.1, kv::Ticket::default());
        let request = kv::LockRequest { key, value, flags, session, ticket, wait, ttl };
        let plan =
            Plan::Lock(LockWait { request, caller: ask.caller.clone(), pretty: ask.pretty() });
        return Ok(ask.other_datacenter("").unwrap_or(plan));
    }
    let limit = ttl.map(|ttl| Command::Limit { key: key.clone(), ttl });
    let command = match (cas, acquire, release) {
        (Some(index), ..) => Command::Cas { key, value, flags, index: Index(index) },
        (_, Some(session), _) => Command::Acquire { key, value, flags, session },
        (.., Some(session)) => Command::Release { key, value, flags, session },
        (None, None, None) => Command::Set { key, value, flags },
    };
    let mut commands = vec![tribune_state::Command::from(command)];
    if let Some(limit) = limit {
        commands.push(limit.into());
    }
    // If the condition of the write does not hold, the key must keep its old lifetime.
    let entry = tribune_state::Entry { atomic: ttl.is_some(), ..commands.into() };
    let answer = if acquire.is_some() { WriteAnswer::Lock } else { WriteAnswer::Bool };
    Ok(ask.commit_in("", entry, answer))
}

/// Refuses a value that is longer than the configuration allows.
pub(crate) fn check_len(ask: &Ask<'_>, value: &[u8]) -> Result<(), Error> {
    let (len, max) = (value.len() as u64, ask.context.kv_value_max as u64);
    if len <= max {
        return Ok(());
    }
    Err(Error::BodyTooLarge { len, max, setting: "limits.kv_max_value_size" })
}

fn session_id(text: &str) -> Result<SessionId, Error> {
    if text.is_empty() { Err(Error::bad("missing session")) } else { session::parse_id(text) }
}

fn parse_ttl(text: &str) -> Result<Duration, Error> {
    let ttl = duration::parse(text).map_err(|why| Error::bad(format!("Invalid ttl: {why}")))?;
    if ttl < TTL_MIN { Err(Error::bad("Invalid ttl: must be at least 1s")) } else { Ok(ttl) }
}

fn delete(ask: &Ask<'_>) -> Result<Plan, Error> {
    check_read_params(ask)?;
    let key = Bytes::copy_from_slice(&ask.rest);
    refuse_conflicts(ask, &["cas", "recurse"])?;
    if ask.has("recurse") {
        return ask.commit(Command::DeleteTree { prefix: key });
    }
    require_key(&key)?;
    ask.commit(match ask.number("cas")? {
        Some(index) => Command::DeleteCas { key, index: Index(index) },
        None => Command::Delete { key },
    })
}

/// Refuses invalid parameters for reads. Writes have no use for them, but their client expects an
/// effect.
fn check_read_params(ask: &Ask<'_>) -> Result<(), Error> {
    if !ask.request.query.is_empty() {
        ask.freshness(false)?;
        ask.waiting()?;
    }
    Ok(())
}

pub(crate) fn require_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() { Err(Error::bad("Missing key name")) } else { Ok(()) }
}

/// Refuses a request with more than one of these parameters.
fn refuse_conflicts(ask: &Ask<'_>, names: &[&str]) -> Result<(), Error> {
    if names.iter().filter(|it| ask.has(it)).count() <= 1 {
        return Ok(());
    }
    Err(Error::bad(format!("Conflicting flags: {}", ask.sorted_params())))
}

/// The shortest TTL of a key.
const TTL_MIN: Duration = Duration::from_secs(1);
