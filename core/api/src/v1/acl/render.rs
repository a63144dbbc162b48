//! The JSON of access control.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use tribune_acl::{Access, Template};
use tribune_base::cbor;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::WallTime;
use tribune_state::Snapshot;
use tribune_state::acl::{AuthMethod, Body, Grants, Identity, Kind, Link, Row};

use super::draft::credential_field;
use super::{DownPolicy, HIDDEN};
use crate::evaluate::QueryContext;
use crate::plan::Context;
use crate::wire::http::Response;
use crate::wire::json::{Base64, Json, Object, Raw, Render, fields, object};

/// What the response to a write needs besides the row. The log contains no secret.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Written {
    /// The secret of a token, as the text of a UUID.
    secret: Option<Secret<[u8; 36]>>,
    is_bootstrap: bool,
}

/// A row whose links have names.
pub(super) struct Shown {
    row: Row,
    /// The secret of a token or the credential of an auth method, if the caller may see it.
    secret: Option<Secret>,
    /// Lists omit rules and settings.
    is_whole: bool,
}

impl Written {
    pub(super) fn with_secret(secret: Option<&Secret>) -> Self {
        Self {
            secret: secret.and_then(|it| it.0.as_bytes().try_into().ok()).map(Secret),
            is_bootstrap: false,
        }
    }

    pub(super) const fn of_bootstrap(self) -> Self {
        Self { is_bootstrap: true, ..self }
    }

    pub(crate) fn response(self, row: Row, pretty: bool) -> Response {
        let shown = Shown::whole(
            row,
            self.secret.map(|it| Secret(String::from_utf8_lossy(&it.0).into_owned())),
        );
        let object = Object(|json: &mut Json| {
            // Old scripts read the secret from this field.
            fields!(json, "ID"?: self.is_bootstrap.then(|| shown.secret()));
            shown.fields(json);
        });
        Json::of(&object).response(pretty)
    }
}

impl Shown {
    pub(super) const fn whole(row: Row, secret: Option<Secret>) -> Self {
        Self { row, secret, is_whole: true }
    }

    pub(super) fn in_list(row: &Row, cx: &QueryContext<'_>) -> Self {
        let token = row.token().filter(|_| cx.snapshot.sees_secrets());
        let secret = token.and_then(|it| cx.context.reveal_secret(&it.secret));
        Self { row: cx.snapshot.snapshot().with_names(row), secret, is_whole: false }
    }

    fn secret(&self) -> &str {
        self.secret.as_ref().map_or(HIDDEN, |it| &it.0)
    }

    fn fields(&self, json: &mut Json) {
        let Row { id, name, description, body, create, modify } = &self.row;
        match body {
            Body::Policy(it) => {
                fields!(json, "ID": id, "Name": name, "Description": description);
                if self.is_whole {
                    fields!(json, "Rules": it.rules, "Datacenters"?: it.datacenters);
                } else {
                    fields!(json, "Datacenters": Some(&it.datacenters).filter(|it| !it.is_empty()));
                }
            }
            Body::Role(it) => {
                fields!(json, "ID": id, "Name": name, "Description": description);
                grants(it, json);
            }
            Body::Token(it) => {
                let accessor = it.spelling.clone().unwrap_or_else(|| id.to_string());
                fields!(json, "AccessorID": accessor, "SecretID": self.secret());
                fields!(json, "Description": description);
                grants(&it.grants, json);
                fields!(json, "Local": it.is_local, "AuthMethod"?: it.auth_method);
                fields!(json, "ExpirationTime"?: it.expires.map(time), "CreateTime": time(it.created));
            }
            Body::AuthMethod(it) => {
                fields!(json, "Name": name, "Type": it.kind, "DisplayName"?: it.display_name);
                fields!(json, "Description"?: description, "MaxTokenTTL"?: it.token_ttl);
                fields!(json, "TokenLocality"?: it.token_locality, "Global"?: it.global.map(|_| true));
                fields!(json, "Config"?: self.is_whole.then(|| Raw(self.config(it))));
            }
            Body::BindingRule(it) => {
                fields!(json, "ID": id, "Description": description, "AuthMethod": it.auth_method);
                fields!(json, "Selector": it.selector, "BindType": it.bind_type, "BindName": it.bind_name);
                fields!(json, "BindVars"?: Variables(&it.bind_variable));
            }
        }
        let hash = self.hash();
        fields!(json, "Hash"?: hash.as_ref().map(|it| Base64(&it.0)), "CreateIndex": create, "ModifyIndex": modify);
    }

    /// A hash of the fields that clients can change.
    fn hash(&self) -> Option<Digest> {
        let content = match &self.row.body {
            Body::Policy(policy) => cbor::encode(policy),
            Body::Role(_) | Body::Token(_) => cbor::encode(&self.row.grants()),
            Body::AuthMethod(_) | Body::BindingRule(_) => return None,
        };
        Some(Digest::of(&[&cbor::encode(&(&self.row.name, &self.row.description)), &content]))
    }

    fn config(&self, method: &AuthMethod) -> String {
        let mut config: Map<_, _> = serde_json::from_str(&method.config).unwrap_or_default();
        if method.credential.is_some() {
            config.insert(credential_field(method).to_owned(), self.secret().into());
        }
        Value::from(config).to_string()
    }
}

impl Render for Shown {
    fn render(&self, json: &mut Json) {
        Object(|json: &mut Json| self.fields(json)).render(json);
    }
}

/// One row, with its secret if the caller may see it. `expanded`: also the rows to which it links.
pub(super) fn one(row: &Row, expanded: bool, cx: &QueryContext<'_>) -> Json {
    let state = cx.snapshot.snapshot();
    let secret = match &row.body {
        _ if !cx.snapshot.sees_secrets() => None,
        Body::Token(it) => cx.context.reveal_secret(&it.secret),
        Body::AuthMethod(it) => {
            cx.context.reveal_credential(row.id, it).filter(|_| cx.context.acl.readable_secrets)
        }
        Body::Policy(_) | Body::Role(_) | Body::BindingRule(_) => None,
    };
    let shown = Shown::whole(state.with_names(row), secret);
    let Some(own) = row.grants().filter(|_| expanded) else { return Json::of(&shown) };
    let find = |key| cx.snapshot.acl_row(key).map(|it| Shown::whole(state.with_names(it), None));
    let roles: Vec<_> = own.roles.iter().filter_map(|it| find((Kind::Role, it.id))).collect();
    let all = roles.iter().filter_map(|it| it.row.grants()).chain([own]);
    let policies: BTreeSet<_> =
        all.flat_map(|it| &it.policies).map(|it| (Kind::Policy, it.id)).collect();
    let policies: Vec<_> = policies.into_iter().filter_map(find).collect();
    let default =
        if state.acl_status().settings.default == Access::Deny { "deny" } else { "allow" };
    let down = match cx.context.acl.down_policy {
        DownPolicy::ExtendCache => "extend-cache",
        DownPolicy::Deny => "deny",
        DownPolicy::Allow => "allow",
    };
    Json::of(&Object(|json: &mut Json| {
        fields!(json, "ExpandedPolicies": policies, "ExpandedRoles": roles);
        fields!(json, "AgentACLDefaultPolicy": default, "AgentACLDownPolicy": down);
        fields!(json, "ResolvedByAgent": cx.context.node);
        shown.fields(json);
    }))
}

pub(super) fn replication(state: &Snapshot, context: &Context) -> Json {
    let status = state.acl_status();
    let (source, (index, success), (error, failure)) =
        (context.acl.primary_in(state), status.copied, &status.copy_error);
    Json::of(&object! {
        "Enabled": source.is_some(),
        "Running": source.is_some(),
        "SourceDatacenter": source.unwrap_or_default(),
        "ReplicationType": if source.is_some() { "tokens" } else { "" },
        "ReplicatedIndex": index,
        "ReplicatedRoleIndex": index,
        "ReplicatedTokenIndex": index,
        "LastSuccess": time(success),
        "LastError": time(*failure),
        "LastErrorMessage"?: error,
    })
}

fn grants(it: &Grants, json: &mut Json) {
    fields!(json, "Policies"?: it.policies, "Roles"?: it.roles, "ServiceIdentities"?: it.services);
    fields!(json, "NodeIdentities"?: it.nodes.iter().map(NodeIdentity).collect::<Vec<_>>());
    fields!(json, "TemplatedPolicies"?: it.templates);
}

/// Go's clients expect the year 1 for no time.
fn time(at: WallTime) -> String {
    if at == WallTime(0) { "0001-01-01T00:00:00Z".to_owned() } else { format!("{at:#}") }
}

struct NodeIdentity<'a>(&'a Identity);

/// The variable of a templated policy, which may be empty.
struct Variables<'a>(&'a str);

impl Render for Variables<'_> {
    fn render(&self, json: &mut Json) {
        object! { "name": self.0 }.render(json);
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

object! { Link, it => "ID": it.id, "Name": it.name }

object! { Identity, it => "ServiceName": it.name, "Datacenters"?: it.datacenters }

object! { NodeIdentity<'_>, it => "NodeName": it.0.name, "Datacenter": it.0.datacenters.first() }

object! { (String, Identity), it =>
    "TemplateName": it.0,
    "TemplateVariables"?: Variables(&it.1.name),
    "Datacenters"?: it.1.datacenters,
}

object! { Template, it =>
    "TemplateName": it.name,
    "Schema": if it.has_variable() { SCHEMA } else { "" },
    "Template": it.text(),
    "Description": it.description,
}

const SCHEMA: &str =
    r#"{"type":"object","properties":{"name":{"type":"string"}},"required":["name"]}"#;
