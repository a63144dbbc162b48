//! `/v1/history/*`: earlier versions of keys.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use chrono::DateTime;
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::change_log::BeforeAfter;
use tribune_state::kv::Entry;
use tribune_state::kv_history::{self, Command, Keys, Moment, Now, Version};
use tribune_state::{Author, Snapshot, Topic};
pub use tribune_ui::page::suggests_secret;

use crate::ask::Ask;
use crate::endpoint::{self, Endpoint, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan, Read, Write};
use crate::v1::kv::{Row, needs_list, require_key};
use crate::wire::error::Error;
use crate::wire::http::Method::{Get, Put};
use crate::wire::http::{Content, Request};
use crate::wire::json::{Base64, Text, object};
use crate::wire::parameter::pairs;
use crate::{diagnosis, traffic};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/history/versions/", versions),
    Get.at("/v1/history/kv/", as_of).with(Properties::DEFAULT.counted_for(traffic::of_key)),
    Get.at("/v1/history/diff/", diff),
    Get.at("/v1/history/time/", time),
    Put.at("/v1/history/rollback/", rollback),
];

/// A query to the history of keys.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are the parameters of the API, and the present.
pub enum Query {
    /// The newest versions.
    Versions { keys: Keys, limit: usize },
    /// The keys as they were.
    AsOf { keys: Keys, at: Moment, raw: bool, now: Option<Now> },
    /// The keys that differ between two moments.
    Diff { keys: Keys, from: Moment, to: Moment, now: Option<Now> },
    /// When an index was committed.
    Time { index: Index },
}

impl Read {
    /// Gives the present to a query that has to [place](tribune_state::Reader::kv_place) a time.
    pub fn set_now(&mut self, present: impl FnOnce() -> Now) {
        if let endpoint::Query::History(
            Query::AsOf { at: Moment::Time(_), now, .. }
            | Query::Diff { from: Moment::Time(_), now, .. }
            | Query::Diff { to: Moment::Time(_), now, .. },
        ) = &mut self.query
        {
            *now = Some(present());
        }
    }
}

/// A prefix that can mean a folder or a part of a name, and what it matches only as the latter.
#[derive(Debug)]
pub struct Ambiguity(Vec<String>);

impl Ambiguity {
    /// Finds the neighbours if the prefix ends inside the name of a folder, or names a folder or a key and matches other
    /// keys too.
    pub fn find<'a>(prefix: &str, keys: impl Iterator<Item = &'a str>) -> Option<Self> {
        if prefix.is_empty() || prefix.ends_with('/') {
            return None;
        }
        let rests = keys.filter_map(|it| it.strip_prefix(prefix));
        let mut rests =
            BTreeSet::from_iter(rests.map(|it| it.split_inclusive('/').next().unwrap_or_default()));
        let has_name = rests.iter().any(|it| it.is_empty() || it.ends_with('/'));
        rests.retain(|it| !["", "/"].contains(it));
        (has_name && !rests.is_empty())
            .then(|| Self(rests.iter().map(|it| format!("{prefix}{it}")).collect()))
    }
}

impl fmt::Display for Ambiguity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the prefix also matches {}", diagnosis::list(&self.0))
    }
}

impl Write {
    /// Refuses a rollback with an [ambiguous](Ambiguity) prefix, unless `request` has the parameter `partial`.
    ///
    /// # Errors
    ///
    /// The response, which names the neighbours.
    pub fn check_reach(&self, request: &Request<'_>, state: &Snapshot) -> Result<(), Error> {
        let [tribune_state::Command::KvHistory(Command::Rollback { keys, to, .. })] =
            &*self.entry.commands
        else {
            return Ok(());
        };
        let is_plain = !keys.is_prefix || keys.name.is_empty() || keys.name.ends_with(b"/");
        if is_plain || pairs(request.query).any(|it| it.0 == "partial") {
            return Ok(());
        }
        // The rollback itself reports a gap in the history.
        let rows = [Moment::NOW, *to].map(|it| state.all().kv_as_of(keys, it).unwrap_or_default());
        let names =
            Vec::from_iter(rows.iter().flatten().map(|it| String::from_utf8_lossy(it.key())));
        let prefix = String::from_utf8_lossy(&keys.name);
        Ambiguity::find(&prefix, names.iter().map(|it| &**it)).map_or(Ok(()), |it| {
            Err(Error::bad(format!(
                "Nothing was changed: {it}. For the folder, write {prefix}/. For all keys that begin like this, add ?partial"
            )))
        })
    }
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        kv_history::Topic.into()
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        let (Self::Versions { keys, .. } | Self::AsOf { keys, .. } | Self::Diff { keys, .. }) =
            self
        else {
            return;
        };
        if keys.is_prefix {
            needs_list(&keys.name, context, needs);
        } else {
            needs.read(Resource::Key, &keys.name);
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let place = |keys, at, now: Option<Now>| {
            now.map_or(Ok(at), |now| cx.snapshot.kv_place(keys, at, now))
        };
        Ok(match self {
            Self::Versions { keys, limit } => {
                let mut versions = cx.snapshot.kv_versions(keys)?;
                versions.truncate(*limit);
                cx.json(&versions).into()
            }
            Self::AsOf { keys, at, raw, now } => {
                match &*cx.snapshot.kv_as_of(keys, place(keys, *at, *now)?)? {
                    [] => Answer::absent(),
                    [row] if *raw => Answer::new(Content::Raw, Bytes::copy_from_slice(row.value())),
                    rows => cx.json(&rows.iter().copied().map(Row::new).collect::<Vec<_>>()).into(),
                }
            }
            Self::Diff { keys, from, to, now } => {
                let (from, to) = (place(keys, *from, *now)?, place(keys, *to, *now)?);
                let rows = cx.snapshot.kv_compare(keys, from, to)?;
                cx.json(&rows.into_iter().map(Difference).collect::<Vec<_>>()).into()
            }
            Self::Time { index } => {
                let time = cx
                    .snapshot
                    .time_of(*index)
                    .filter(|_| *index <= cx.snapshot.snapshot().index());
                cx.json(&object! { "Time": time.map(|it| format!("{it:#}")) }).into()
            }
        })
    }

    fn is_cacheable(&self) -> bool {
        !matches!(self, Self::Time { .. })
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

struct Difference<'a>(BeforeAfter<&'a Entry>);

object! { Difference<'_>, it =>
    "Key": it.0[0].or(it.0[1]).map(|it| Text(it.key())),
    "Old": it.0[0].map(Row::new),
    "New": it.0[1].map(Row::new),
}

object! { Version, it =>
    "Key": Text(&it.key),
    "Index": it.index,
    "Time": it.time.map(|it| format!("{it:#}")),
    "Author": it.author,
    "User"?: it.user(),
    "Deleted": it.entry.is_none(),
    "Flags": it.entry.as_ref().map_or(0, Entry::flags),
    "Value": it.entry.as_ref().map(|it| Base64(it.value())),
    "Session"?: it.entry.as_ref().and_then(Entry::session),
}

object! { Author, it =>
    "AccessorID"?: it.accessor,
    "Address"?: it.address.map(|it| it.to_string()),
    "Agent": it.agent,
}

fn versions(ask: &Ask<'_>) -> Result<Plan, Error> {
    let limit = ask.number("limit")?.and_then(|it| usize::try_from(it).ok());
    ask.read(Query::Versions { keys: keys(ask)?, limit: limit.unwrap_or(usize::MAX) })
}

fn as_of(ask: &Ask<'_>) -> Result<Plan, Error> {
    let keys = keys(ask)?;
    let raw = ask.has("raw") && !keys.is_prefix;
    ask.read(Query::AsOf { at: moment(ask, "at")?, raw, keys, now: None })
}

fn diff(ask: &Ask<'_>) -> Result<Plan, Error> {
    let to = if ask.has("to") { moment(ask, "to")? } else { Moment::NOW };
    let from = if ask.has("from") || !ask.has("to") { moment(ask, "from")? } else { Moment::NOW };
    ask.read(Query::Diff { keys: keys(ask)?, from, to, now: None })
}

fn time(ask: &Ask<'_>) -> Result<Plan, Error> {
    let index = ask.rest_text().parse().map_err(|_| Error::bad("Invalid index"))?;
    ask.read(Query::Time { index: Index(index) })
}

fn rollback(ask: &Ask<'_>) -> Result<Plan, Error> {
    let cas = ask.number("cas")?.map(Index);
    ask.commit(Command::Rollback { keys: keys(ask)?, to: moment(ask, "to")?, cas })
}

fn keys(ask: &Ask<'_>) -> Result<Keys, Error> {
    let name = Bytes::copy_from_slice(&ask.rest);
    if ask.has("recurse") {
        return Ok(Keys::under(name));
    }
    require_key(&name)?;
    Ok(Keys::one(name))
}

/// The parameter `name`, which is an index or a time in the format of RFC 3339.
fn moment(ask: &Ask<'_>, name: &str) -> Result<Moment, Error> {
    let text = ask.param(name).unwrap_or_default();
    if let Ok(index) = text.parse() {
        return Ok(Moment::Index(Index(index)));
    }
    // The plus sign of a time zone arrives as a space unless the client has encoded it.
    let time = parse_time(&text.replace(' ', "+")).ok_or_else(|| {
        Error::bad(format!(
            "Invalid {name}={text:?}: expected an index, or a time such as 2026-01-02T15:04:05Z"
        ))
    })?;
    Ok(Moment::Time(time))
}

/// Parses a time in the format of RFC 3339.
pub fn parse_time(text: &str) -> Option<WallTime> {
    let time = DateTime::parse_from_rfc3339(text).ok()?;
    Some(WallTime(u64::try_from(time.timestamp_millis()).unwrap_or(0)))
}
