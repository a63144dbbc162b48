//! Reads objects through Consul's HTTP API: those of a running source, and those of the target.

use std::collections::BTreeSet;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tribune_client::command::client::{Client, Reply};

use super::http;
use super::object::{self, Kind, Objects, Part, handle, text};
use super::scope::Scope;

type Rows = Vec<(Kind, Value)>;
type Query = &'static [(&'static str, &'static str)];

/// Reads a part. Of the keys, it reads those with `prefix`.
pub(super) fn read(client: &Client, part: Part, prefix: &str) -> Result<Objects, String> {
    let rows = match part {
        Part::Acl => acl(client),
        Part::Kv => keys(client, &Scope::below(prefix)),
        Part::Catalog => catalog(client),
        Part::Queries => list(client, Kind::Query, "query"),
        Part::Config => config_entries(client),
        Part::Intentions => list(client, Kind::Intention, "connect/intentions"),
        Part::Services => Ok(Vec::new()),
    };
    rows.map(object::from_rows).map_err(|it| format!("{part}: {it}"))
}

/// Reads some keys.
pub(super) fn read_keys(client: &Client, scopes: &[Scope]) -> Result<Objects, String> {
    let rows: Result<Vec<_>, _> = scopes.iter().map(|it| keys(client, it)).collect();
    rows.map(|it| object::from_rows(it.concat())).map_err(|it| format!("{}: {it}", Part::Kv))
}

/// The paths and the parameters of the lists whose indexes change with a part, if these are cheaper to read than
/// the part.
pub(super) fn indexed_lists(part: Part, prefix: &str) -> (Vec<String>, Query) {
    let all = |paths: &[&str]| paths.iter().map(|it| (*it).to_owned()).collect();
    match part {
        Part::Acl => (all(&ACL_LISTS.map(|it| it.1)), &[]),
        Part::Kv => (vec![format!("kv/{prefix}")], NAMES),
        Part::Catalog => (all(&["catalog/nodes", "catalog/services", "health/state/any"]), &[]),
        Part::Queries | Part::Config | Part::Intentions | Part::Services => (Vec::new(), &[]),
    }
}

/// The indexes of these lists.
pub(super) fn version(client: &Client, part: Part, prefix: &str) -> Result<Option<String>, String> {
    let (paths, query) = indexed_lists(part, prefix);
    let index = |path: &String| Ok(get(client, path, query)?.index.map(|it| format!("{it} ")));
    if paths.is_empty() { Ok(None) } else { paths.iter().map(index).collect() }
}

/// The names of all keys with `prefix`.
pub(super) fn names(client: &Client, prefix: &str) -> Result<BTreeSet<String>, String> {
    let reply = get(client, &format!("kv/{prefix}"), &[("keys", "")])?;
    if reply.status == 404 {
        Ok(BTreeSet::new())
    } else {
        reply.json().map_err(|it| it.to_string())
    }
}

/// The index of the last change of the keys with `prefix`.
pub(super) fn index(client: &Client, prefix: &str) -> Result<Option<u64>, String> {
    Ok(get(client, &format!("kv/{prefix}"), NAMES)?.index)
}

/// The node ids of the servers, as far as the token or a proxy shows them.
pub(super) fn servers(client: &Client) -> Result<BTreeSet<String>, String> {
    let reply = get(client, "catalog/service/consul", &[])?;
    let is_outage = 500 <= reply.status;
    let rows =
        rows(Kind::Node, reply).or_else(|it| if is_outage { Err(it) } else { Ok(Vec::new()) })?;
    Ok(rows.iter().map(|it| text(&it.1, "ID").to_owned()).filter(|it| !it.is_empty()).collect())
}

/// Whether the source has access control, and the token lacks the management policy.
pub(super) fn has_weak_token(client: &Client) -> Result<bool, String> {
    let reply = get(client, "acl/token/self", &[])?;
    if fails_with(&reply, "ACL support disabled") {
        return Ok(false);
    }
    let token: Value = reply.json().unwrap_or_default();
    let mut policies = token["Policies"].as_array().into_iter().flatten();
    Ok(!policies.any(|it| it["ID"] == MANAGEMENT_POLICY))
}

fn keys(client: &Client, scope: &Scope) -> Result<Rows, String> {
    let query: Query = if scope.is_exact { &[] } else { &[("recurse", "")] };
    let reply = get(client, &format!("kv/{}", scope.prefix), query)?;
    // Without an index, the status is from another program, such as a proxy.
    if reply.status == 404 && reply.index.is_some() {
        Ok(Vec::new())
    } else {
        rows(Kind::Key, reply)
    }
}

fn acl(client: &Client) -> Result<Rows, String> {
    let mut all = Vec::new();
    for (kind, path) in ACL_LISTS {
        let reply = get(client, path, &[])?;
        if fails_with(&reply, "ACL support disabled") {
            break;
        }
        for (_, row) in rows(kind, reply)? {
            if row["AccessorID"] == "" || matches!(kind, Kind::Role | Kind::BindingRule) {
                all.push((kind, row));
                continue;
            }
            // The lists lack rules, settings and secrets.
            let reply = get(client, &format!("acl/{}/{}", kind.name(), handle(&row)), &[])?;
            let is_deleted = reply.status != 200
                && list(client, kind, path)?.iter().all(|it| handle(&it.1) != handle(&row));
            if !is_deleted {
                all.push((kind, reply.json().map_err(|it| it.to_string())?));
            }
        }
    }
    Ok(all)
}

fn catalog(client: &Client) -> Result<Rows, String> {
    let nodes = list(client, Kind::Node, "catalog/nodes")?;
    let mut all = list(client, Kind::Check, "health/state/any")?;
    let agents: BTreeSet<_> = all.iter().filter_map(|it| object::agent_of(&it.1)).collect();
    for (_, node) in nodes {
        if !agents.contains(&Kind::Node.id(&node)) {
            let reply = get(client, &format!("catalog/node/{}", text(&node, "Node")), &[])?;
            let found: Value = reply.json().map_err(|it| it.to_string())?;
            if found.is_null() {
                continue;
            }
            let services = found["Services"].as_object().into_iter().flat_map(|it| it.values());
            all.extend(services.filter_map(|it| service_row(&node, it)));
        }
        all.push((Kind::Node, node));
    }
    // A service that is newer than the first list of checks would look healthy.
    let known: BTreeSet<_> = all.iter().map(|(kind, it)| kind.id(it)).collect();
    let has_service = |it: &Value| {
        text(it, "ServiceID").is_empty()
            || known
                .contains(&Kind::Service.id(&json!({ "Node": it["Node"], "ID": it["ServiceID"] })))
    };
    all.extend(
        list(client, Kind::Check, "health/state/any")?.into_iter().filter(|it| has_service(&it.1)),
    );
    Ok(all)
}

/// Adds the name of its node to a service.
pub(super) fn service_row(node: &Value, service: &Value) -> Option<(Kind, Value)> {
    let mut fields = service.as_object()?.clone();
    fields.insert("Node".to_owned(), node["Node"].clone());
    Some((Kind::Service, fields.into()))
}

fn config_entries(client: &Client) -> Result<Rows, String> {
    let mut all = Vec::new();
    for kind in ENTRY_KINDS.split(' ') {
        let reply = get(client, &format!("config/{kind}"), &[])?;
        if reply.status != 501 && !fails_with(&reply, "invalid config entry kind") {
            all.extend(rows(Kind::ConfigEntry, reply)?);
        }
    }
    Ok(all)
}

pub(super) fn get(client: &Client, path: &str, query: &[(&str, &str)]) -> Result<Reply, String> {
    let query = [query, &[("consistent", "")]].concat();
    http::send(client, &Method::GET, &format!("/v1/{path}"), &query, Bytes::new())
}

fn list(client: &Client, kind: Kind, path: &str) -> Result<Rows, String> {
    rows(kind, get(client, path, &[])?)
}

fn rows(kind: Kind, reply: Reply) -> Result<Rows, String> {
    let rows: Option<Vec<Value>> = reply.json().map_err(|it| it.to_string())?;
    Ok(rows.into_iter().flatten().map(|it| (kind, it)).collect())
}

pub(super) fn fails_with(reply: &Reply, words: &str) -> bool {
    reply.status != 200 && String::from_utf8_lossy(&reply.body).contains(words)
}

pub(super) const MANAGEMENT_POLICY: &str = "00000000-0000-0000-0000-000000000001";

/// Lists the names of keys up to the next slash.
const NAMES: Query = &[("keys", ""), ("separator", "/")];

/// Tokens are first, so that a policy that is created meanwhile cannot look like a deleted one.
const ACL_LISTS: [(Kind, &str); 5] = [
    (Kind::Token, "acl/tokens"),
    (Kind::BindingRule, "acl/binding-rules"),
    (Kind::AuthMethod, "acl/auth-methods"),
    (Kind::Role, "acl/roles"),
    (Kind::Policy, "acl/policies"),
];

/// Includes kinds that Tribune refuses, so that the report names their entries.
const ENTRY_KINDS: &str = "proxy-defaults service-defaults service-resolver service-router service-splitter \
    ingress-gateway terminating-gateway mesh exported-services api-gateway http-route tcp-route \
    inline-certificate file-system-certificate jwt-provider";
