//! The configuration entries that direct calls, and the parts of them that xDS clients do not get.
//!
//! Clients do not get `connect_timeout`, `load_balancer`, headers, peers, namespaces, and routes to other services or
//! subsets.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::Value;
use tribune_api::config;
use tribune_api::http::{Method, Request};
use tribune_api::plan::{self, Caller, Context, Plan};
use tribune_base::json::items;

use crate::call_policy::{CallPolicy, check_timeouts};
use crate::request::shortened;
use crate::source::{Selection, Source};

/// The kinds of entries that the machine reads.
pub const ENTRY_KINDS: [&str; 3] = [RESOLVER, ROUTER, SPLITTER];

pub(crate) const RESOLVER: &str = "service-resolver";
pub(crate) const ROUTER: &str = "service-router";
pub(crate) const SPLITTER: &str = "service-splitter";

/// The entries of one kind, by their services in lower case.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Entries(pub(crate) BTreeMap<String, Entry>);

#[derive(Debug, PartialEq)]
pub(crate) struct Entry {
    pub(crate) fields: Value,
    /// What is not applied, regardless of other entries.
    pub(crate) problems: Vec<String>,
    /// The subsets whose filters are invalid.
    pub(crate) invalid_subsets: BTreeSet<String>,
    /// Those of a router's routes.
    pub(crate) call_policies: Vec<CallPolicy>,
    /// Whether a resolver keeps calls in their zone.
    pub(crate) prefers_zone: bool,
}

impl Entries {
    pub(crate) fn parse(kind: &str, body: &[u8]) -> serde_json::Result<Self> {
        let entries = serde_json::from_slice::<Vec<Value>>(body)?.into_iter();
        let entry = |it: Value| (text(&it, "Name").to_ascii_lowercase(), Entry::new(kind, it));
        Ok(Self(entries.map(entry).collect()))
    }
}

impl Entry {
    fn new(kind: &str, fields: Value) -> Self {
        let (mut problems, mut invalid_subsets) = (Vec::new(), BTreeSet::new());
        let splits = || items(&fields["Splits"]).iter();
        let is_round_robin = text(&fields["LoadBalancer"], "Policy") == "round_robin";
        for field in UNAPPLIED.into_iter().filter(|it| *it != "LoadBalancer" || !is_round_robin) {
            if splits().chain([&fields]).any(|it| is_set(&it[field])) {
                problems.push(format!("{field} is not applied"));
            }
        }
        if splits().any(|it| it["Weight"].as_f64().is_some_and(|it| it < 0.0)) {
            problems.push("a negative Weight counts as 0".to_owned());
        }
        for (name, subset) in fields["Subsets"].as_object().into_iter().flatten() {
            if let Some(error) = filter_error(text(subset, "Filter")) {
                problems.push(format!("the subset {name:?} is left out: {error}"));
                invalid_subsets.insert(name.clone());
            }
        }
        for name in fields["Failover"].as_object().into_iter().flat_map(|it| it.keys()) {
            if name != "*" && fields["Subsets"].get(name).is_none() {
                problems.push(format!(
                    "the Failover for {name:?} is not applied: it is neither a subset nor \"*\""
                ));
            }
        }
        let call_policies = CallPolicy::of_router(&fields, &mut problems);
        problems.extend(check_timeouts(&fields, &call_policies));
        let name = text(&fields, "Name");
        let problems = problems.iter().map(|it| shortened(&format!("{kind}/{name}: {it}")));
        let prefers_zone =
            config::policy(&fields).is_ok_and(|it| it.is_some_and(|it| it.prefers_zone));
        Self { problems: problems.collect(), invalid_subsets, call_policies, prefers_zone, fields }
    }
}

/// What the API would respond to a query with this filter, if that is an error.
fn filter_error(filter: &str) -> Option<String> {
    let selection =
        Selection { service: "any".into(), filter: filter.to_owned(), ..Selection::default() };
    let (path, parameters) = Source::Instances(selection).target();
    let request = Request::new(Method::Get, &path, &parameters, Bytes::new());
    let plan = plan::plan(&request, &Caller::UNRESTRICTED, &Context::new("dc1", "any"));
    let Plan::Answer(response) = plan else { return None };
    Some(String::from_utf8_lossy(&response.body).into_owned())
}

/// Whether a field has more than its zero value.
pub(crate) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(it) => *it,
        Value::Number(it) => it.as_f64() != Some(0.0),
        Value::String(it) => !["", "0s"].contains(&it.as_str()),
        Value::Array(it) => !it.is_empty(),
        Value::Object(it) => it.values().any(is_set),
    }
}

pub(crate) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

/// Clients do not get these fields of an entry or of a split.
const UNAPPLIED: [&str; 4] =
    ["ConnectTimeout", "LoadBalancer", "RequestHeaders", "ResponseHeaders"];
