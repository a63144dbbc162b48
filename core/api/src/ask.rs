//! A request whose endpoint is known, and the plans that endpoints make of it.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use tribune_acl::Caller;
use tribune_base::id::Index;
pub(crate) use tribune_base::text::parse_bool;
use tribune_base::time::Duration;
use tribune_state::Entry;

use crate::endpoint::Query;
use crate::evaluate::{AGENT, Evaluate, Selection};
use crate::filter::{Filter, Rows};
use crate::plan::{Consistency, Context, Plan, Read, Remote, Write, WriteAnswer};
use crate::v1::kv::waits_for_lock;
use crate::wan;
use crate::wire::error::Error;
use crate::wire::http::Request;
use crate::wire::parameter::{decode, pairs, parse, signed_duration};

/// A request for an endpoint.
#[derive(Debug)]
pub(crate) struct Ask<'a> {
    pub(crate) request: &'a Request<'a>,
    pub(crate) context: &'a Context,
    pub(crate) caller: &'a Caller,
    /// The rest of the path after that of the endpoint, decoded: a key, a name, an id. It may be any
    /// bytes.
    pub(crate) rest: Cow<'a, [u8]>,
    /// The decoded names and values after the question mark, in their order.
    params: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Freshness {
    pub(crate) consistency: Consistency,
    pub(crate) max_stale: Option<Duration>,
}

/// Plans.
impl<'a> Ask<'a> {
    pub(crate) fn new(
        request: &'a Request<'a>,
        caller: &'a Caller,
        context: &'a Context,
        rest: Cow<'a, [u8]>,
    ) -> Self {
        Self { request, context, caller, rest, params: parse(request.query) }
    }

    /// Evaluates `query`, with the consistency and the wait of the parameters.
    pub(crate) fn read<Q: Evaluate + Into<Query>>(&self, query: Q) -> Result<Plan, Error> {
        if let Some(plan) = self.other_datacenter("") {
            return Ok(plan);
        }
        let Freshness { consistency, max_stale } = self.freshness(query.is_discovery())?;
        let (min_index, wait) = self.waiting()?;
        let (visibility, query, pretty) =
            (query.visibility(self.caller), query.into(), self.pretty());
        Ok(Plan::Read(Read {
            query,
            visibility,
            caller: None,
            consistency,
            max_stale,
            min_index,
            wait,
            pretty,
        }))
    }

    /// Commits `command` and responds with `true` or `false`.
    pub(crate) fn commit(&self, command: impl Into<Entry>) -> Result<Plan, Error> {
        Ok(self.commit_in("", command, WriteAnswer::Bool))
    }

    /// Commits `entry` in the datacenter that the body names, or else the parameters.
    pub(crate) fn commit_in(
        &self,
        datacenter: &str,
        entry: impl Into<Entry>,
        answer: WriteAnswer,
    ) -> Plan {
        let (entry, pretty) = (entry.into(), self.pretty());
        let write = || Plan::Write(Write { entry, caller: self.caller.clone(), answer, pretty });
        self.other_datacenter(datacenter).unwrap_or_else(write)
    }

    /// Forwards the request if it is for another datacenter. `datacenter` is the one that the body
    /// names; if it is empty, the parameter `dc` decides.
    pub(crate) fn other_datacenter(&self, datacenter: &str) -> Option<Plan> {
        let named = if datacenter.is_empty() { self.param("dc")? } else { datacenter };
        if named.is_empty() || named == self.context.datacenter {
            return None;
        }
        // The other datacenter refuses an invalid wait at once.
        let wait = match self.waiting() {
            Ok((index, wait)) if index != Index(0) || waits_for_lock(self.request) => wait,
            Ok(_) | Err(_) => Duration::ZERO,
        };
        Some(Plan::Remote(Remote { datacenter: named.to_owned(), wait }))
    }
}

/// The content of the request.
impl Ask<'_> {
    /// The name or id at the end of the path; the error `missing` if there is none.
    pub(crate) fn name(&self, missing: &'static str) -> Result<String, Error> {
        if self.rest.is_empty() { Err(Error::bad(missing)) } else { Ok(self.rest_text()) }
    }

    /// The rest of the path after that of the endpoint, as text.
    pub(crate) fn rest_text(&self) -> String {
        String::from_utf8_lossy(&self.rest).into_owned()
    }

    /// Whether the client wants indented JSON.
    pub(crate) fn pretty(&self) -> bool {
        self.context.pretty_always || self.has("pretty")
    }

    /// Whether the parameter is present, with any value: `?stale=false` still means stale.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.param(name).is_some()
    }

    /// The first value of the parameter.
    pub(crate) fn param(&self, name: &str) -> Option<&str> {
        self.params(name).next()
    }

    /// The first value of the parameter, unless it is empty.
    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.param(name).filter(|it| !it.is_empty())
    }

    /// All values of the parameter.
    pub(crate) fn params(&self, name: &str) -> impl Iterator<Item = &str> {
        self.params.iter().filter(move |it| it.0 == name).map(|it| &*it.1)
    }

    /// The first value of a parameter that need not be text. Empty if there is none.
    pub(crate) fn bytes(&self, name: &str) -> Bytes {
        if !self.has(name) {
            return Bytes::new();
        }
        let value = pairs(self.request.query).find(|it| decode(it.0) == name).unwrap_or_default().1;
        percent_decode_str(&value.replace('+', " ")).collect()
    }

    /// The parameter as a number.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        self.param(name).map(parse_u64).transpose()
    }

    /// All parameters, sorted by name, as an error message shows them.
    pub(crate) fn sorted_params(&self) -> String {
        let mut params: Vec<_> = self.params.iter().collect();
        params.sort_by(|a, b| a.0.cmp(&b.0));
        let text: Vec<_> = params.iter().map(|(name, value)| format!("{name}={value}")).collect();
        text.join("&")
    }

    /// The tags that all rows must have, in lower case.
    pub(crate) fn tags(&self) -> Vec<String> {
        distinct(self.params("tag").filter(|it| !it.is_empty()).map(str::to_ascii_lowercase))
    }

    /// Which rows the client wants; `rows` is their type.
    pub(crate) fn selection(&self, rows: Rows) -> Result<Selection, Error> {
        if self.filled("peer").is_some() {
            return Err(Error::Unsupported("peering is"));
        }
        let pair = |text: &str| {
            let (key, value) = text.split_once(':').unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        Ok(Selection {
            node_meta: distinct(self.params("node-meta").map(pair)),
            near: self.near().map(ToOwned::to_owned),
            filter: self.filter(rows)?,
            wan_addresses: self.has(wan::PARAMETER),
            ..Selection::default()
        })
    }

    /// The node from which the client wants distances to be measured. `_agent` stands for the agent that
    /// received the request.
    pub(crate) fn near(&self) -> Option<&str> {
        self.filled("near").map(|it| if it == AGENT { self.agent() } else { it })
    }

    /// The node whose agent received the request first.
    pub(crate) fn agent(&self) -> &str {
        self.request.agent.unwrap_or(&self.context.node)
    }

    /// The parameter `filter`, for rows of this type.
    pub(crate) fn filter(&self, rows: Rows) -> Result<Option<Filter>, Error> {
        let Some(text) = self.filled("filter") else { return Ok(None) };
        let filter = Filter::parse(text).and_then(|it| it.check(rows).map(|()| it));
        let filter = filter.map_err(|error| {
            Error::bad(format!("Failed to create boolean expression evaluator: {error}"))
        })?;
        Ok(Some(filter))
    }

    /// Refuses requests for other namespaces and partitions than `default`, which this release does
    /// not have.
    pub(crate) fn refuse_enterprise(&self) -> Result<(), Error> {
        for (name, what) in [("ns", "Namespaces"), ("partition", "Partitions")] {
            if self.filled(name).is_some_and(|it| it != "default") {
                return Err(Error::bad(format!(
                    "Bad request: Invalid query parameter: {name:?} - {what} are a Consul \
                     Enterprise feature"
                )));
            }
        }
        Ok(())
    }

    /// How fresh the answer must be. Only queries for service discovery have a configured default
    /// and a limit on staleness.
    pub(crate) fn freshness(&self, is_discovery: bool) -> Result<Freshness, Error> {
        let default_max_stale = self.context.discovery_max_stale;
        if self.params.is_empty() && default_max_stale.is_zero() {
            return Ok(Freshness { consistency: Consistency::Default, max_stale: None });
        }
        let mut stale = self.has("stale");
        let consistent = self.has("consistent");
        let cached = self.has("cached");
        let mut max_stale = None;
        if let Some(text) = self.filled("max_stale") {
            let invalid = || Error::bad(format!("Invalid max_stale value {text:?}"));
            max_stale = signed_duration(text).ok_or_else(invalid)?;
            stale |= max_stale.is_some();
        }
        let is_explicit = stale || consistent || cached || self.has("leader");
        if !is_explicit && is_discovery && !default_max_stale.is_zero() {
            stale = true;
            max_stale = Some(default_max_stale);
        }
        if consistent && (stale || cached) {
            let other = if stale { "stale" } else { "cached" };
            return Err(Error::bad(format!(
                "Cannot specify ?{other} with ?consistent, conflicting semantics."
            )));
        }
        let consistency = match (stale, consistent) {
            (true, _) => Consistency::Stale,
            (_, true) => Consistency::Consistent,
            (false, false) => Consistency::Default,
        };
        Ok(Freshness { consistency, max_stale: max_stale.filter(|_| is_discovery) })
    }

    /// The index that the client knows, and how long it waits for a greater one.
    pub(crate) fn waiting(&self) -> Result<(Index, Duration), Error> {
        let mut wait = None;
        if let Some(text) = self.filled("wait") {
            wait = signed_duration(text).ok_or_else(|| Error::bad("Invalid wait time"))?;
        }
        let mut index = 0;
        if let Some(text) = self.filled("index") {
            index = parse_u64(text).map_err(|_| Error::bad("Invalid index"))?;
        }
        let wait = wait.unwrap_or(self.context.query_wait_default).min(self.context.query_wait_max);
        Ok((Index(index), wait))
    }
}

/// Sorts items, and removes repetitions, which would multiply the work for each row.
pub(crate) fn distinct<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    items.collect::<BTreeSet<_>>().into_iter().collect()
}

/// Parses a number, with the error messages of the original.
fn parse_u64(text: &str) -> Result<u64, Error> {
    let invalid = |reason| Error::bad(format!("strconv.ParseUint: parsing {text:?}: {reason}"));
    if text.is_empty() || !text.bytes().all(|it| it.is_ascii_digit()) {
        return Err(invalid("invalid syntax"));
    }
    text.parse().map_err(|_| invalid("value out of range"))
}

#[cfg(test)]
mod tests;
