//! The objects of all sources and of the target, in one form that can be compared and written.

use std::collections::BTreeMap;
use std::fmt;

use chrono::DateTime;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tribune_api::v1::diagnosis::{COPY_MARK, COPY_NOTE};
use tribune_base::hash::{fnv1a, fnv1a_from};
use tribune_base::json::items;

use super::{bridge, canonical};

/// Objects that are read together. Access control is first, so that a weak token fails before any write.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, ValueEnum)]
pub(super) enum Part {
    Acl,
    Kv,
    Catalog,
    Queries,
    Config,
    Intentions,
    // The bridge follows this part. It has no objects.
    Services,
}

/// Objects refer only to earlier kinds.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) enum Kind {
    Policy,
    Role,
    AuthMethod,
    BindingRule,
    Token,
    Key,
    Node,
    Service,
    Check,
    Query,
    ConfigEntry,
    Intention,
}

/// Identifies an object in both clusters.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Id {
    pub(super) kind: Kind,
    pub(super) name: String,
}

/// A hash of an object's content, without its secret. `None`: the object does not exist.
pub(super) type Fingerprint = Option<u64>;

#[derive(Debug, Default)]
pub(super) struct Object {
    pub(super) body: Value,
    pub(super) fingerprint: Fingerprint,
    /// Its ModifyIndex.
    pub(super) index: u64,
    /// The id by which its own cluster knows it.
    pub(super) handle: String,
    /// Whether a session or an agent controls it.
    pub(super) is_held: bool,
    /// Whether the source does not show the keys below this one.
    pub(super) hides_children: bool,
    pub(super) omission: Option<Omission>,
}

/// Why an object is not copied.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Omission {
    /// The operator has to act.
    Failed(String),
    /// The target does not need it.
    Skipped(&'static str),
}

pub(super) type Objects = BTreeMap<Id, Object>;

impl Kind {
    pub(super) const fn part(self) -> Part {
        match self {
            Self::Policy | Self::Role | Self::AuthMethod | Self::BindingRule | Self::Token => {
                Part::Acl
            }
            Self::Key => Part::Kv,
            Self::Node | Self::Service | Self::Check => Part::Catalog,
            Self::Query => Part::Queries,
            Self::ConfigEntry => Part::Config,
            Self::Intention => Part::Intentions,
        }
    }

    /// For access control, this is also the name in URLs.
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Role => "role",
            Self::AuthMethod => "auth-method",
            Self::BindingRule => "binding-rule",
            Self::Token => "token",
            Self::Key => "key",
            Self::Node => "node",
            Self::Service => "service",
            Self::Check => "check",
            Self::Query => "query",
            Self::ConfigEntry => "config-entry",
            Self::Intention => "intention",
        }
    }

    /// The id of an object in the form of the HTTP API. A service also needs the field `Node`.
    pub(super) fn id(self, body: &Value) -> Id {
        let exact = |field| text(body, field).to_owned();
        let folded = |field| text(body, field).to_lowercase();
        let name = match self {
            Self::Policy | Self::Role => folded("Name"),
            Self::AuthMethod => exact("Name"),
            Self::BindingRule => {
                let fields =
                    ["AuthMethod", "BindType", "BindName", "Selector"].map(exact).join(" ");
                format!("{fields} {}", text(&body["BindVars"], "Name")).trim_end().to_owned()
            }
            Self::Token if exact("AccessorID").is_empty() => {
                format!("of index {}", body["CreateIndex"])
            }
            Self::Token => exact("AccessorID"),
            Self::Key => exact("Key"),
            Self::Node => folded("Node"),
            Self::Service => format!("{}/{}", folded("Node"), folded("ID")),
            Self::Check => format!("{}/{}", folded("Node"), folded("CheckID")),
            Self::Query if is_nameless(body) => exact("ID"),
            Self::Query => folded("Name"),
            Self::ConfigEntry => format!("{}/{}", exact("Kind"), folded("Name")),
            Self::Intention => format!("{} => {}", folded("SourceName"), folded("DestinationName")),
        };
        let scopes = self.scopes(body).map(|(field, it)| format!(" ({field} {it})"));
        Id { kind: self, name: name + &scopes.collect::<String>() }
    }

    /// The fields that put an object outside of the default namespace of its own cluster, with their values.
    fn scopes(self, body: &Value) -> impl Iterator<Item = (&'static str, &str)> {
        // A node has services of all namespaces.
        let fields = SCOPES.split(' ').filter(move |it| self != Self::Node || *it != "Namespace");
        let is_default = |field: &str, it: &str| {
            it.is_empty() || it == "default" && !field.contains("Peer") && !field.contains("Group")
        };
        fields.map(|it| (it, text(body, it))).filter(move |it| !is_default(it.0, it.1))
    }
}

impl Object {
    /// A key. `value` is in base64.
    pub(super) fn key(value: &str, flags: u64) -> Self {
        let fingerprint = Some(fnv1a_from(fnv1a(&flags.to_be_bytes()), value.as_bytes()));
        Self { body: json!({ "Value": value, "Flags": flags }), fingerprint, ..Self::default() }
    }

    /// Its secret, if it has one that can be read.
    pub(super) fn secret(&self) -> Option<&str> {
        secret(&self.body).filter(|it| *it != HIDDEN)
    }

    pub(super) fn equals(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
            && self.secret().zip(other.secret()).is_none_or(|(a, b)| a == b)
    }

    /// The objects that this one refers to.
    pub(super) fn parents(&self) -> Vec<Id> {
        let body = &self.body;
        let mut parents = Vec::new();
        for (field, kind) in LINKS {
            parents.extend(items(&body[field]).iter().map(|it| kind.id(it)));
        }
        parents
            .extend(body.get("AuthMethod").map(|it| Kind::AuthMethod.id(&json!({ "Name": it }))));
        let is_on_node = body["CheckID"].is_string() || body["Service"].is_string();
        parents.extend(is_on_node.then(|| Kind::Node.id(body)));
        parents.extend(
            body.get("ServiceID")
                .map(|it| Kind::Service.id(&json!({ "Node": body["Node"], "ID": it }))),
        );
        parents
    }
}

/// Converts rows in the form of the HTTP API, which include all rows that they refer to.
pub(super) fn from_rows(mut rows: Vec<(Kind, Value)>) -> Objects {
    let mut objects = Objects::new();
    link_by_name(&mut rows);
    let agents: Vec<_> = rows.iter().filter_map(|it| agent_of(&it.1)).collect();
    for (kind, body) in rows {
        let (id, index) = (kind.id(&body), body["ModifyIndex"].as_u64().unwrap_or(0));
        let is_held = !text(&body, "Session").is_empty();
        // A wildcard includes the default namespace.
        let is_foreign = kind.scopes(&body).any(|it| it.1 != "*");
        let is_mirrored = kind.part() == Part::Catalog && is_mirrored(&body);
        let mut object = if kind == Kind::Key {
            Object::key(text(&body, "Value"), body["Flags"].as_u64().unwrap_or(0))
        } else {
            convert(&id, body)
        };
        if is_foreign {
            object.omission = Some(Omission::failed(
                "it belongs to a namespace, a partition, a peer or a sameness group, which Tribune lacks",
            ));
        }
        if is_mirrored || kind == Kind::Key && bridge::record::is_record(&id.name) {
            // In the target, it counts as missing, so that a permanent copy replaces it.
            object.fingerprint = None;
            object.omission = Some(Omission::Skipped("the bridge has made it"));
        }
        objects.insert(id, Object { index, is_held, ..object });
    }
    for id in agents {
        objects.entry(id).and_modify(|node| {
            node.is_held = true;
            node.omission =
                Some(Omission::Skipped("it has an agent, which registers it and its services"));
        });
    }
    let is_of_agent = |it: &Object| {
        it.body.get("Node").is_some()
            && objects.get(&Kind::Node.id(&it.body)).is_none_or(|it| it.is_held)
    };
    let of_agents = objects.iter().filter(|(id, it)| id.kind != Kind::Node && is_of_agent(it));
    for id in of_agents.map(|it| it.0.clone()).collect::<Vec<_>>() {
        objects.remove(&id);
    }
    objects
}

/// Whether the object is missing, or is only the bridge's copy of an external row.
pub(super) fn lacks(objects: &Objects, id: &Id) -> bool {
    objects
        .get(id)
        .is_none_or(|it| id.kind.part() == Part::Catalog && is_mirrored(&it.body) && !it.is_held)
}

/// Whether the object exists. The bridge's rows and a blank anonymous token do not count.
pub(super) fn shows(objects: &Objects, id: &Id) -> bool {
    objects.get(id).is_some_and(|it| it.fingerprint.is_some())
}

/// Whether a row of the catalog has the mark of the bridge.
pub(super) fn is_mirrored(row: &Value) -> bool {
    row["Meta"].get(COPY_MARK).is_some() || text(row, "Notes").starts_with(COPY_NOTE)
}

/// Replaces the ids in links by names, because copies get new ids. The links of a snapshot can have earlier
/// names, or lead to deleted rows.
fn link_by_name(rows: &mut [(Kind, Value)]) {
    for (field, kind) in LINKS {
        let link = |it: &Value| (text(it, "ID").to_owned(), json!({ "Name": it["Name"] }));
        let by_id: BTreeMap<_, _> =
            rows.iter().filter(|it| it.0 == kind).map(|it| link(&it.1)).collect();
        for links in rows.iter_mut().filter_map(|it| it.1.get_mut(field)?.as_array_mut()) {
            *links = links.iter().filter_map(|it| by_id.get(text(it, "ID")).cloned()).collect();
            links.sort_by_key(Value::to_string);
        }
    }
}

/// The id by which its own cluster knows a row.
pub(super) fn handle(row: &Value) -> &str {
    ["AccessorID", "ID", "Name"].iter().find_map(|it| row[it].as_str()).unwrap_or_default()
}

/// The node of `check`, if the check shows that the node or its original has an agent.
pub(super) fn agent_of(check: &Value) -> Option<Id> {
    ["serfHealth", AGENT_HEALTH].contains(&text(check, "CheckID")).then(|| Kind::Node.id(check))
}

fn convert(id: &Id, mut body: Value) -> Object {
    let handle = handle(&body).to_owned();
    canonical::normalize(id.kind, &mut body);
    let mut public = body.clone();
    canonical::remove(&mut public, "SecretID Token");
    if let Some(config) = public.get_mut("Config") {
        canonical::remove(config, "ServiceAccountJWT OIDCClientSecret");
    }
    // Each cluster has the anonymous token. It counts as missing until it permits something.
    let is_blank = body["AccessorID"] == ANONYMOUS
        && !body.as_object().is_some_and(|it| it.values().any(Value::is_array));
    let fingerprint = (!is_blank).then(|| fnv1a(public.to_string().as_bytes()));
    Object {
        omission: omission(id, &handle, &body),
        body,
        fingerprint,
        handle,
        ..Object::default()
    }
}

fn omission(id: &Id, handle: &str, body: &Value) -> Option<Omission> {
    let has = |field| body.get(field).is_some();
    let expires = DateTime::parse_from_rfc3339(text(body, "ExpirationTime"));
    let soon = tribune_io::clock::wall().0.cast_signed() + 60_000;
    let is_token = id.kind == Kind::Token;
    Some(if id.kind == Kind::Policy && handle.starts_with(BUILT_IN) {
        Omission::Skipped("it is built in")
    } else if has("Session") {
        Omission::Skipped("it ends with its session")
    } else if is_token && has("AuthMethod") {
        Omission::Skipped("it is from a login, which its client has to repeat")
    } else if expires.is_ok_and(|it| it.timestamp_millis() < soon) {
        Omission::Skipped("it has expired, or does within a minute")
    } else if is_token && (has("Rules") || !has("AccessorID")) {
        Omission::failed(
            "it is a legacy token. Upgrade it with `consul acl token update -upgrade-legacy`",
        )
    } else if secret(body) == Some(HIDDEN) {
        Omission::failed("the source hides its secret. Use a management token")
    } else if id.kind == Kind::Query && is_nameless(body) {
        Omission::failed("it has no name, and its id cannot be kept")
    } else {
        return None;
    })
}

fn secret(body: &Value) -> Option<&str> {
    let credential = if body["Type"] == "oidc" { "OIDCClientSecret" } else { "ServiceAccountJWT" };
    [&body["SecretID"], &body["Token"], &body["Config"][credential]]
        .into_iter()
        .find_map(Value::as_str)
}

/// A template with an empty name is not nameless: it matches all names.
fn is_nameless(query: &Value) -> bool {
    text(query, "Name").is_empty() && text(&query["Template"], "Type").is_empty()
}

/// The text in a field, or an empty one.
pub(super) fn text<'a>(body: &'a Value, field: &str) -> &'a str {
    body[field].as_str().unwrap_or_default()
}

impl Omission {
    pub(super) fn failed(reason: &str) -> Self {
        Self::Failed(reason.to_owned())
    }

    pub(super) const fn is_failure(&self) -> bool {
        matches!(self, Self::Failed(_))
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {:?}", self.kind.name(), self.name)
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().expect("no part is hidden").get_name())
    }
}

/// The fields in which tokens and roles refer to other objects.
const LINKS: [(&str, Kind); 2] = [("Policies", Kind::Policy), ("Roles", Kind::Role)];
const SCOPES: &str = "Namespace Partition SourceNS SourcePartition SourcePeer SourceSamenessGroup \
    DestinationNS DestinationPartition";
pub(super) const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";
/// The id of `serfHealth` in the bridge's copy of a node.
pub(super) const AGENT_HEALTH: &str = "serfHealth-copy";
/// The beginning of reserved ids.
const BUILT_IN: &str = "00000000-0000-0000-0000-0000000000";
const HIDDEN: &str = "<hidden>";
