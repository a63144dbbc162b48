//! The answers that an agent repeats in an outage. It knows the health of its own instances better than such an
//! answer does. [`OwnRows`] finds them in JSON, and [`OwnRecords`](crate::dns::OwnRecords) in DNS.

mod record;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use serde::de::IgnoredAny;
use serde_json::Value;
use tribune_state::catalog::SERF_HEALTH;

use self::record::Check;
pub(crate) use self::record::Instance;
use crate::cached::is_local;
use crate::endpoint::Listing;
use crate::filter::Filter;
use crate::plan::Context;
use crate::v1::agent::AgentCall;
use crate::wire::error::{Error, Outcome};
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

/// The current state of some instances of this agent, by id. The empty id stands for the node. `None`: the agent no
/// longer has the instance.
#[derive(Debug, Default)]
pub struct OwnHealth(BTreeMap<String, Option<Instance>>);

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
        let Ok(health) = serde_json::from_slice::<Value>(&response.body) else { return };
        let instance = if let Some(by_id) = health.as_object().filter(|_| id.is_empty()) {
            let checks = by_id.values().filter_map(Check::decode).collect();
            Some(Instance { checks, ..Instance::default() })
        } else {
            Instance::decode(&health, Listing::Health)
        };
        self.0.insert(id.to_owned(), instance.filter(|_| response.outcome() != Outcome::NotFound));
    }

    /// Whether an instance is gone, or no longer `qualifies` for a list.
    pub(crate) fn is_withdrawn(&self, id: &str, qualifies: impl Fn(&Instance) -> bool) -> bool {
        self.0.get(id).is_some_and(|it| !it.as_ref().is_some_and(qualifies))
    }
}

/// A list of instances or checks in JSON, of which some are this agent's.
#[derive(Debug)]
pub struct OwnRows {
    body: Bytes,
    listing: Listing,
    /// The statuses that remove an instance from the list.
    excluded: &'static [&'static str],
    /// The tags that the list asks for. `None`: a filter or a prepared query may ask for any.
    tags: Option<Vec<String>>,
    /// Invariant: at least one is this agent's.
    rows: Vec<Row>,
}

#[derive(Debug)]
struct Row {
    /// Where it is in the body.
    span: Range<usize>,
    /// Its record, if it is this agent's.
    own: Option<Box<Instance>>,
}

impl OwnRows {
    /// Finds the instances of this agent in the answer to a request. `None`: it has none.
    pub fn of(request: &Request<'_>, body: &Bytes, context: &Context) -> Option<Self> {
        let (route, node) = (request.route(), Value::from(&*context.node).to_string());
        let text = str::from_utf8(body).ok().filter(|it| it.contains(&node))?;
        let listing = route.cached?;
        let start = match listing {
            Listing::Execution => text.find(r#""Nodes":"#)?,
            Listing::Instances | Listing::Health => 0,
            // The other rows do not name their datacenter.
            Listing::Checks | Listing::ChecksInState if is_local(request, context) => 0,
            Listing::NodeServices
                if is_local(request, context)
                    && route.remainder(request.path).eq_ignore_ascii_case(&context.node) =>
            {
                elements(text, 0)?.get(1)?.start
            }
            Listing::Other
            | Listing::Keys
            | Listing::Intentions
            | Listing::NodeServices
            | Listing::Checks
            | Listing::ChecksInState => return None,
        };
        let own = |row: &str| {
            if listing == Listing::NodeServices {
                return Instance::decode(&row[after_key(row)?..].parse().ok()?, listing);
            }
            let row: Value = Some(row).filter(|it| it.contains(&node))?.parse().ok()?;
            let node = if row["Node"].is_object() { &row["Node"] } else { &row };
            let is_own = node["Node"] == *context.node
                && node.get("Datacenter").is_none_or(|it| *it == *context.datacenter)
                && row["CheckID"] != SERF_HEALTH;
            is_own.then(|| Instance::decode(&row, listing))?
        };
        let row = |span: Range<usize>| Row { own: own(&text[span.clone()]).map(Box::new), span };
        let rows = elements(text, start)?.into_iter().map(row).collect();

        let values = |name| pairs(request.query).filter(move |it| it.0 == name).map(|it| it.1);
        let filters = |field| values("filter").any(|it| it.contains(field));
        let is_passing = values("passing").any(|it| !it.starts_with(['0', 'f', 'F']));
        let excluded: &[_] = if listing == Listing::Health && is_passing {
            &["warning", "critical"]
        } else if listing == Listing::Health && filters("Checks") || listing == Listing::Execution {
            &["critical"]
        } else {
            &[]
        };
        let tags = values("tag").filter(|it| !it.is_empty()).map(|it| decode(it).into_owned());
        let tags = (listing != Listing::Execution && !filters("Tags")).then(|| tags.collect());
        let list = Self { body: body.clone(), listing, excluded, tags, rows };
        (1..=OWN_MAX).contains(&list.ids().count()).then_some(list)
    }

    /// The ids of the agent's instances.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.rows.iter().filter_map(|it| Some(&*it.own.as_ref()?.service.id))
    }

    /// The body with the current health of these instances.
    ///
    /// # Errors
    ///
    /// No instance of a prepared query is left. Only servers know which others it would select.
    pub fn amended(&self, health: &OwnHealth) -> Result<Bytes, Error> {
        let rows = Vec::from_iter(self.rows.iter().filter_map(|it| self.render(it, health)));
        if rows.is_empty() && self.listing == Listing::Execution {
            return Err(Error::NoServers);
        }
        let (start, end) = (self.rows[0].span.start, self.rows[self.rows.len() - 1].span.end);
        Ok([&self.body[..start], &rows.join(&b','), &self.body[end..]].concat().into())
    }

    /// `None`: the list no longer has the row.
    fn render(&self, row: &Row, health: &OwnHealth) -> Option<Bytes> {
        let text = self.body.slice(row.span.clone());
        let Some(listed) = row.own.as_deref() else { return Some(text) };
        let Some(current) = health.0.get(&listed.service.id) else { return Some(text) };
        let amended = self.amend(listed, current.as_ref()?)?;
        if amended == *listed {
            return Some(text);
        }
        Some(amended.render(listed, serde_json::from_slice(&text).ok()?, self.listing).into())
    }

    /// The record that the servers would list now. `None`: they would not list it.
    fn amend(&self, listed: &Instance, current: &Instance) -> Option<Instance> {
        let (mut amended, before) = (listed.clone(), listed.statuses());
        if self.listing == Listing::NodeServices {
            return Some(amended);
        }
        let has_changed = |it: &Check| before.get(&*it.id) != Some(&&*it.status);
        if matches!(self.listing, Listing::Checks | Listing::ChecksInState) {
            let check = current.checks.iter().find(|it| before.contains_key(&*it.id))?;
            if has_changed(check) {
                amended.checks = vec![check.clone()];
            }
            return (self.listing == Listing::Checks || !has_changed(check)).then_some(amended);
        }
        // A status with which the servers have listed the instance does not exclude it.
        let excludes = |it: &Check| has_changed(it) && self.excluded.contains(&&*it.status);
        let tags = self.tags.as_ref().unwrap_or(&listed.service.tags);
        if current.checks.iter().any(excludes) || !current.has_tags(tags) {
            return None;
        }
        amended.service = current.service.clone();
        amended.checks.retain(|it| it.id == SERF_HEALTH);
        amended.checks.extend(current.checks.iter().cloned());
        if self.listing == Listing::Instances || amended.statuses() == before {
            amended.checks.clone_from(&listed.checks);
        }
        Some(amended)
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
        let tagged = |tags| json!([{ "Node": "c1", "ServiceID": "web", "ServiceTags": tags }]);
        let got = amended("/v1/catalog/service/a?", &tagged(Value::Null), Some("passing"));
        assert_eq!(got, Some(tagged(json!(["c1", "],["]))));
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
