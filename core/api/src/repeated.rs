//! The answers that an agent repeats in an outage. It knows the health of its own instances better than such an
//! answer does. [`OwnRows`] finds them in JSON, and [`OwnRecords`](crate::dns::OwnRecords) in DNS.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;
use tribune_state::catalog::SERF_HEALTH;

use crate::filter::Filter;
use crate::plan::Context;
use crate::v1::agent::AgentCall;
use crate::wire::error::Error;
use crate::wire::http::{FOUND_IN, KNOWN, Request, Response, UNREACHABLE};
use crate::wire::parameter::{decode, pairs};

/// Whether a lookup has found nothing, but could not search all its datacenters.
pub fn lacks_datacenters(response: &Response) -> bool {
    [UNREACHABLE, KNOWN].iter().any(|it| header(response, it).is_some())
}

/// Whether the `last` answer is from a datacenter that a `newer` one [lacks](lacks_datacenters).
pub fn outlasts(last: &Response, newer: &Response) -> bool {
    let Some(name) = header(last, FOUND_IN) else { return false };
    let is_in = |list| header(newer, list).map(|all| all.split(',').any(|it| it == name));
    is_in(UNREACHABLE) == Some(true) || is_in(KNOWN) == Some(false)
}

/// The header for the response to a DNS question about another datacenter.
pub const fn origin(datacenter: String, has_answered: bool) -> (&'static str, String) {
    (if has_answered { FOUND_IN } else { UNREACHABLE }, datacenter)
}

fn header<'a>(response: &'a Response, name: &str) -> Option<&'a str> {
    response.headers.iter().find(|it| it.0 == name).map(|it| &*it.1)
}

/// The current state of some instances of this agent, by id.
#[derive(Debug, Default)]
pub struct OwnHealth {
    /// The empty id stands for the node. `None`: the agent no longer has the instance.
    checks: BTreeMap<String, Option<Vec<Value>>>,
    services: BTreeMap<String, Value>,
}

impl OwnHealth {
    /// The call that reads the health of an instance.
    pub fn call(id: &str) -> AgentCall {
        if id.is_empty() {
            let filter = Filter::parse(r#"ServiceID == """#).ok();
            return AgentCall::Checks { filter, pretty: false };
        }
        AgentCall::HealthById { id: id.to_owned(), text: false, pretty: false }
    }

    /// Records the response to that call.
    pub fn insert(&mut self, id: &str, response: &Response) {
        if let Ok(health) = serde_json::from_slice::<Value>(&response.body) {
            let checks = match health.as_object().filter(|_| id.is_empty()) {
                Some(by_id) => by_id.values().cloned().collect(),
                None => checks(&health).into(),
            };
            self.checks.insert(id.to_owned(), (response.status != 404).then_some(checks));
            self.services.insert(id.to_owned(), health["Service"].clone());
        }
    }

    /// The definition of an instance.
    pub(crate) fn service(&self, id: &str) -> Option<&Value> {
        self.services.get(id).filter(|it| it.is_object())
    }

    /// Whether an instance still has these tags, and lacks those with `!`.
    pub(crate) fn has_tags(&self, id: &str, wanted: &[impl AsRef<str>]) -> bool {
        let Some(service) = self.service(id) else { return true };
        let has = |tag: &str| texts(&service["Tags"]).any(|it| it.eq_ignore_ascii_case(tag));
        let mut wanted = wanted.iter().map(AsRef::as_ref);
        wanted.all(|it| has(it) || it.strip_prefix('!').is_some_and(|it| !has(it)))
    }

    /// Whether the instance is gone, or has a check whose id and status a list does not accept.
    pub(crate) fn is_withdrawn(&self, id: &str, accepts: impl Fn(&str, &str) -> bool) -> bool {
        let fails = |it: &Vec<Value>| statuses(it).any(|(id, status)| !accepts(id, status));
        self.checks.get(id).is_some_and(|it| it.as_ref().is_none_or(fails))
    }
}

/// A list of instances or checks in JSON, of which some are this agent's.
#[derive(Debug)]
pub struct OwnRows {
    body: Bytes,
    kind: ListKind,
    /// The tags that the list asks for. `None`: a filter or a prepared query may ask for any.
    tags: Option<Vec<String>>,
    /// Where each row is in the body, and the id of its instance if it is this agent's. Invariant: one is.
    rows: Vec<(Range<usize>, Option<String>)>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ListKind {
    All,
    Passing,
    /// A filter selects instances by their checks.
    Filtered,
    PreparedQuery,
    /// The services of this agent's node.
    Services,
    Checks,
    /// The checks with one status.
    State,
}

impl OwnRows {
    /// Finds the instances of this agent in the answer to a request. `None`: it has none.
    pub fn of(request: &Request<'_>, body: &Bytes, context: &Context) -> Option<Self> {
        let text = str::from_utf8(body).ok()?;
        let node = Value::from(&*context.node).to_string();
        let is_passing =
            |(name, value): (&str, &str)| name == "passing" && !value.starts_with(['0', 'f', 'F']);
        let is_remote = |(name, value): (&str, &str)| {
            name == "dc" && !["", &*context.datacenter].contains(&value)
        };
        let filters =
            |field| pairs(request.query).any(|it| it.0 == "filter" && it.1.contains(field));
        let (kind, start) = match request.path.split('/').collect::<Vec<_>>()[..] {
            _ if !text.contains(&node) => return None,
            [_, _, "query", ..] => (ListKind::PreparedQuery, text.find(r#""Nodes":"#)?),
            [_, _, "health", "service" | "connect", ..] if pairs(request.query).any(is_passing) => {
                (ListKind::Passing, 0)
            }
            [_, _, "health", "service" | "connect", ..] if filters("Checks") => {
                (ListKind::Filtered, 0)
            }
            [_, _, "catalog" | "health", "service" | "connect", ..] => (ListKind::All, 0),
            // The other rows do not name their datacenter.
            _ if pairs(request.query).any(is_remote) => return None,
            [_, _, "health", "node" | "checks", ..] | [_, _, "health", "state", "any"] => {
                (ListKind::Checks, 0)
            }
            [_, _, "health", "state", _] => (ListKind::State, 0),
            [_, _, "catalog", "node" | "node-services", name]
                if name.eq_ignore_ascii_case(&context.node) =>
            {
                (ListKind::Services, elements(text, 0)?.get(1)?.start)
            }
            _ => return None,
        };
        let own_id = |row: &str| {
            if kind == ListKind::Services {
                let row: Value = row[after_key(row)?..].parse().ok()?;
                return row["ID"].as_str().map(str::to_owned);
            }
            let row: Value = Some(row).filter(|it| it.contains(&node))?.parse().ok()?;
            let (node, id) = match row.get("ServiceID") {
                Some(id) => (&row, id),
                None => (&row["Node"], &row["Service"]["ID"]),
            };
            let is_own = node["Node"] == *context.node
                && node.get("Datacenter").is_none_or(|it| *it == *context.datacenter)
                && row["CheckID"] != SERF_HEALTH;
            id.as_str().filter(|_| is_own).map(str::to_owned)
        };
        let rows = elements(text, start)?.into_iter().map(|it| (it.clone(), own_id(&text[it])));
        let tags = pairs(request.query).filter(|it| it.0 == "tag" && !it.1.is_empty());
        let tags = (kind != ListKind::PreparedQuery && !filters("Tags"))
            .then(|| tags.map(|it| decode(it.1).to_string()).collect());
        let list = Self { body: body.clone(), kind, tags, rows: rows.collect() };
        (1..=OWN_MAX).contains(&list.ids().count()).then_some(list)
    }

    /// The ids of the agent's instances.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().filter_map(|it| it.1.as_deref())
    }

    /// The body with the current health of these instances.
    ///
    /// # Errors
    ///
    /// No instance of a prepared query is left. Only servers know which others it would select.
    pub fn amended(&self, health: &OwnHealth) -> Result<Bytes, Error> {
        let (start, end) = (self.rows[0].0.start, self.rows[self.rows.len() - 1].0.end);
        let rows = self.rows.iter().filter_map(|(place, id)| {
            let row = self.body.slice(place.clone());
            let Some(id) = id else { return Some(row) };
            match self.kind {
                ListKind::Services => Some(row).filter(|_| !health.is_withdrawn(id, |_, _| true)),
                ListKind::Checks | ListKind::State => self.amended_check(row, id, health),
                ListKind::All
                | ListKind::Passing
                | ListKind::Filtered
                | ListKind::PreparedQuery => self.amended_row(row, id, health),
            }
        });
        let mut parts = vec![self.body.slice(..start)];
        parts.extend(rows.flat_map(|it| [Bytes::from_static(b","), it]).skip(1));
        if parts.len() == 1 && self.kind == ListKind::PreparedQuery {
            return Err(Error::NoServers);
        }
        parts.push(self.body.slice(end..));
        Ok(parts.concat().into())
    }

    /// `None`: the list no longer has the check.
    fn amended_check(&self, text: Bytes, id: &str, health: &OwnHealth) -> Option<Bytes> {
        let Some(own) = health.checks.get(id) else { return Some(text) };
        let mut row: Value = serde_json::from_slice(&text).ok()?;
        let now = own.iter().flatten().find(|it| it["CheckID"] == row["CheckID"])?;
        if now["Status"] == row["Status"] {
            return Some(text);
        }
        (row["Status"], row["Output"]) = (now["Status"].clone(), now["Output"].clone());
        (self.kind == ListKind::Checks).then(|| row.to_string().into())
    }

    /// `None`: the list no longer has the instance.
    fn amended_row(&self, text: Bytes, id: &str, health: &OwnHealth) -> Option<Bytes> {
        let row: Value = serde_json::from_slice(&text).ok()?;
        let before: BTreeMap<_, _> = statuses(checks(&row)).collect();
        let accepts = |check: &str, status: &str| match self.kind {
            // The servers have listed the instance with this status.
            _ if before.get(check) == Some(&status) => true,
            ListKind::All | ListKind::Services | ListKind::Checks | ListKind::State => true,
            ListKind::Passing => status == "passing",
            ListKind::Filtered | ListKind::PreparedQuery => status != "critical",
        };
        let prefix = if row.get("ServiceID").is_some() { "/Service" } else { "/Service/" };
        let listed = row.pointer(&format!("{prefix}Tags")).into_iter().flat_map(texts);
        let tags = self.tags.clone().unwrap_or_else(|| listed.map(str::to_owned).collect());
        if health.is_withdrawn(id, accepts) || !health.has_tags(id, &tags) {
            return None;
        }
        let (Some(Some(own)), mut changed) = (health.checks.get(id), row.clone()) else {
            return Some(text);
        };
        let of_agent = checks(&row).iter().filter(|it| it["CheckID"] == SERF_HEALTH);
        let now: Vec<_> = of_agent.chain(own).cloned().collect();
        if row.get("Checks").is_some() && before != statuses(&now).collect() {
            changed["Checks"] = now.into();
        }
        for field in ["Address", "Port", "Tags", "Meta", "Weights", "TaggedAddresses"] {
            if let Some(now) = health.service(id).and_then(|it| it.get(field))
                && let Some(listed) = changed.pointer_mut(&format!("{prefix}{field}"))
                && !(is_empty(now) && is_empty(listed))
            {
                listed.clone_from(now);
            }
        }
        Some(if changed == row { text } else { changed.to_string().into() })
    }
}

/// The places of the elements of the first array or object after `start`. Parsing them would take ten times their memory.
fn elements(text: &str, start: usize) -> Option<Vec<Range<usize>>> {
    let (mut at, mut places) = (start + text[start..].find(['[', '{'])?, Vec::new());
    while !text[at..].starts_with([']', '}']) {
        let value = at + 1 + after_key(text.get(at + 1..)?)?;
        let end = value + value_len(&text[value..])?;
        places.push(at + 1..end);
        at = text.len() - text[end..].trim_start().len();
    }
    Some(places)
}

/// Where the value of an element begins. An element of an array has no key, and is no string here.
fn after_key(text: &str) -> Option<usize> {
    if !text.trim_start().starts_with('"') {
        return Some(0);
    }
    let len = value_len(text)?;
    Some(len + text[len..].find(':')? + 1)
}

fn value_len(text: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok().map(|_| values.byte_offset())
}

/// The catalog and the agent write empty lists differently.
fn is_empty(value: &Value) -> bool {
    matches!(&*value.to_string(), "null" | "[]" | "{}")
}

fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn checks(instance: &Value) -> &[Value] {
    instance["Checks"].as_array().map_or(&[], Vec::as_slice)
}

fn statuses(checks: &[Value]) -> impl Iterator<Item = (&str, &str)> {
    checks.iter().filter_map(|it| it["CheckID"].as_str().zip(it["Status"].as_str()))
}

/// An answer with more instances of the agent stays as it is, because each takes a call.
pub(crate) const OWN_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::wire::http::Method;

    fn row(node: &str, datacenter: &str, status: &str) -> Value {
        json!({
            "Node": { "Node": node, "Datacenter": datacenter },
            "Service": { "ID": "web", "Tags": ["c1", "],["] },
            "Checks": [{ "CheckID": "alive", "Status": status }],
        })
    }

    /// The answer of `c1`, whose instance has this status or is gone.
    fn amended(target: &str, list: &Value, status: Option<&str>) -> Option<Value> {
        let (path, query) = target.split_once('?').unwrap();
        let (request, mut health) =
            (Request::new(Method::Get, path, query, Bytes::new()), OwnHealth::default());
        let current = row("", "", status.unwrap_or_default()).to_string();
        health.insert("web", &Response::text(status.map_or(404, |_| 200), current));
        let [compact, pretty] = [format!("{list}"), format!("{list:#}\n")].map(|body| {
            let rows = OwnRows::of(&request, &body.into(), &Context::new("dc1", "c1")).unwrap();
            rows.amended(&health).ok().map(|it| serde_json::from_slice(&it).unwrap())
        });
        assert_eq!(compact, pretty);
        compact
    }

    #[test]
    fn a_list_has_the_current_checks_of_the_agent_or_omits_its_instance() {
        let list = |own: Option<&str>| -> Value {
            let others = [row("c2", "dc1", "passing"), row("c1", "dc2", "passing")];
            own.map(|it| row("c1", "dc1", it)).into_iter().chain(others).collect()
        };
        for (query, status, want) in [
            ("passing", Some("passing"), Some("passing")),
            ("passing", Some("warning"), None),
            ("passing=false", Some("critical"), Some("critical")),
            ("filter=Checks.Status+!=+critical", Some("critical"), None),
            ("", None, None),
        ] {
            let target = format!("/v1/health/service/web?{query}");
            assert_eq!(amended(&target, &list(Some("passing")), status), Some(list(want)));
        }
        let catalog = json!([{ "Node": "c1", "Datacenter": "dc1", "ServiceID": "web" }]);
        let got =
            [Some("critical"), None].map(|it| amended("/v1/catalog/service/a?", &catalog, it));
        assert_eq!(got, [Some(catalog), Some(json!([]))]);
    }

    #[test]
    fn a_prepared_query_fails_rather_than_list_nothing() {
        let list = |status| json!({ "Service": "[", "Nodes": [row("c1", "dc1", status)], "A": 1 });
        let after = |before, now| amended("/v1/query/pq/execute?", &list(before), Some(now));
        assert_eq!(after("passing", "warning"), Some(list("warning")));
        assert_eq!(after("passing", "critical"), None);
        assert_eq!(after("critical", "critical"), Some(list("critical")), "the query ignores it");
    }
}
