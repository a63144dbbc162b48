//! `/v1/acl/*`: tokens, policies, roles, auth methods and binding rules.
//!
//! A request for a change becomes a [`Change`], from which a server makes a command: it knows the state, draws
//! the ids, and seals the secrets. [`Settings`] finds the caller of a request, and [`internal`] has the
//! requests that agents make to each other.

mod change;
pub(crate) mod draft;
pub mod internal;
mod query;
mod redact;
mod render;
pub(crate) mod secret;
mod settings;

use tribune_acl::{Access, Resource, Template};
use tribune_base::id::Uuid;
use tribune_state::acl::Kind;

pub use self::change::{Change, Prepared, Server};
pub use self::draft::Draft;
pub(crate) use self::internal::RULES;
pub use self::query::{Explanation, Query, Target};
pub use self::redact::Redactor;
pub use self::render::Written;
pub use self::secret::{HIDDEN, split_token};
pub use self::settings::{AgentToken, Credential, DownPolicy, Mode, Settings};
use crate::ask::Ask;
use crate::endpoint::{self, Endpoint, Priority, Properties};
use crate::plan::Plan;
use crate::v1::login::{self, oidc};
use crate::wire::body;
use crate::wire::error::Error;
use crate::wire::error::uuid_error_text;
use crate::wire::http::Method::{Delete, Get, Post, Put};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Put.at(BOOTSTRAP, |ask| {
        change(ask, Change::Bootstrap(draft::bootstrap_secret(&ask.request.body)?))
    })
    .with(kind(endpoint::Kind::Bootstrap)),
    Post.at(login::PATH, |ask| {
        change(ask, Change::Login(login::Request::parse(&ask.request.body)?))
    })
    .with(LOGIN),
    Post.at(oidc::AUTH_URL, |ask| {
        change(ask, Change::Login(oidc::parse_begin(&ask.request.body)?))
    }),
    Post.at(oidc::CALLBACK, |ask| {
        change(ask, Change::Login(oidc::parse_callback(&ask.request.body)?))
    })
    .with(LOGIN),
    Post.at(LOGOUT, |ask| change(ask, Change::Logout)),
    Get.at("/v1/acl/replication", |ask| ask.read(Query::Replication)),
    Get.at("/v1/acl/explain", explain),
    Get.at("/v1/acl/token/self", |ask| {
        ask.read(Query::Own(ask.request.token.map(|it| it.owned())))
    })
    .with(kind(endpoint::Kind::OwnToken)),
    Get.at("/v1/acl/policy/name/", |ask| {
        read(ask, Target::Name(Kind::Policy, ask.name("Missing policy Name")?))
    }),
    Get.at("/v1/acl/role/name/", |ask| {
        read(ask, Target::Name(Kind::Role, ask.name("Missing role Name")?))
    }),
    Get.at("/v1/acl/tokens", |ask| list(ask, Kind::Token)),
    Put.at("/v1/acl/token", |ask| create(ask, Kind::Token)),
    Get.at("/v1/acl/token/", |ask| read(ask, target(ask, Kind::Token)?)),
    Put.at("/v1/acl/token/", |ask| update(ask, Kind::Token)),
    Delete.at("/v1/acl/token/", |ask| delete(ask, Kind::Token)),
    Get.at("/v1/acl/policies", |ask| list(ask, Kind::Policy)),
    Put.at("/v1/acl/policy", |ask| create(ask, Kind::Policy)),
    Get.at("/v1/acl/policy/", |ask| read(ask, target(ask, Kind::Policy)?)),
    Put.at("/v1/acl/policy/", |ask| update(ask, Kind::Policy)),
    Delete.at("/v1/acl/policy/", |ask| delete(ask, Kind::Policy)),
    Get.at("/v1/acl/roles", |ask| list(ask, Kind::Role)),
    Put.at("/v1/acl/role", |ask| create(ask, Kind::Role)),
    Get.at("/v1/acl/role/", |ask| read(ask, target(ask, Kind::Role)?)),
    Put.at("/v1/acl/role/", |ask| update(ask, Kind::Role)),
    Delete.at("/v1/acl/role/", |ask| delete(ask, Kind::Role)),
    Get.at("/v1/acl/auth-methods", |ask| list(ask, Kind::AuthMethod)),
    Put.at("/v1/acl/auth-method", |ask| create(ask, Kind::AuthMethod)),
    Get.at("/v1/acl/auth-method/", |ask| read(ask, target(ask, Kind::AuthMethod)?)),
    Put.at("/v1/acl/auth-method/", |ask| update(ask, Kind::AuthMethod)),
    Delete.at("/v1/acl/auth-method/", |ask| delete(ask, Kind::AuthMethod)),
    Get.at("/v1/acl/binding-rules", |ask| list(ask, Kind::BindingRule)),
    Put.at("/v1/acl/binding-rule", |ask| create(ask, Kind::BindingRule)),
    Get.at("/v1/acl/binding-rule/", |ask| read(ask, target(ask, Kind::BindingRule)?)),
    Put.at("/v1/acl/binding-rule/", |ask| update(ask, Kind::BindingRule)),
    Delete.at("/v1/acl/binding-rule/", |ask| delete(ask, Kind::BindingRule)),
    Get.at("/v1/acl/templated-policies", |ask| ask.read(Query::Templates)),
    Get.at("/v1/acl/templated-policy/name/", |ask| ask.read(Query::Template(template(ask)?.name))),
    Post.at("/v1/acl/templated-policy/preview/", preview),
    Get.at(RULES, internal::rules)
        .with(Properties { priority: Priority::Essential, ..kind(endpoint::Kind::TokenRules) }),
    Get.at(internal::CHANGES, internal::changes).with(kind(endpoint::Kind::TokenChanges)),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties = Properties { needs_acl: true, ..Properties::DEFAULT };
const LOGIN: Properties = Properties { is_login: true, ..DEFAULT };

const fn kind(kind: endpoint::Kind) -> Properties {
    Properties { kind, ..DEFAULT }
}

/// The path of the request for the first management token.
pub const BOOTSTRAP: &str = "/v1/acl/bootstrap";

pub(crate) const LOGOUT: &str = "/v1/acl/logout";

fn change(ask: &Ask<'_>, change: Change) -> Result<Plan, Error> {
    Ok(ask
        .other_datacenter("")
        .unwrap_or_else(|| Plan::Acl { change: change.into(), pretty: ask.pretty() }))
}

fn create(ask: &Ask<'_>, kind: Kind) -> Result<Plan, Error> {
    let draft = draft::parse(kind, &ask.request.body, None)?;
    if kind != Kind::Token && draft.row.id != Uuid(0) {
        return Err(Error::bad(format!(
            "Bad request: Cannot specify the ID when creating a new {}",
            kind.name()
        )));
    }
    change(ask, Change::Create(draft))
}

fn update(ask: &Ask<'_>, kind: Kind) -> Result<Plan, Error> {
    if kind == Kind::Token
        && let Some(id) = ask.rest_text().strip_suffix("/clone")
    {
        let description = body::text_field(&ask.request.body, "description")?;
        return change(ask, Change::Clone(parse_id(kind, id)?, description));
    }
    let target = target(ask, kind)?;
    let draft = draft::parse(kind, &ask.request.body, Some(&target))?;
    change(ask, Change::Update(target, draft))
}

fn delete(ask: &Ask<'_>, kind: Kind) -> Result<Plan, Error> {
    change(ask, Change::Delete(target(ask, kind)?))
}

fn read(ask: &Ask<'_>, target: Target) -> Result<Plan, Error> {
    ask.read(Query::One { target, expanded: ask.has("expanded") })
}

fn list(ask: &Ask<'_>, kind: Kind) -> Result<Plan, Error> {
    let id = |kind: Kind| ask.filled(kind.name()).map(|it| parse_id(kind, it)).transpose();
    let text = |name| ask.filled(name).map(ToOwned::to_owned);
    let (policy, role) = (id(Kind::Policy)?, id(Kind::Role)?);
    ask.read(Query::List {
        kind,
        policy,
        role,
        auth_method: text("authmethod"),
        service: text("servicename"),
    })
}

/// The row that the end of the path names.
fn target(ask: &Ask<'_>, kind: Kind) -> Result<Target, Error> {
    match ask.rest_text() {
        text if text.is_empty() => {
            Err(Error::bad(format!("Bad request: Missing {} ID", kind.name())))
        }
        name if kind == Kind::AuthMethod => Ok(Target::Name(kind, name)),
        id => Ok(Target::Id(kind, parse_id(kind, &id)?)),
    }
}

fn parse_id(kind: Kind, text: &str) -> Result<Uuid, Error> {
    text.parse().map_err(|why| {
        Error::bad(format!(
            "failed acl {} lookup: index error: {}",
            kind.name(),
            uuid_error_text(text, why)
        ))
    })
}

fn template(ask: &Ask<'_>) -> Result<&'static Template, Error> {
    let name = ask.rest_text();
    Template::find(&name)
        .ok_or_else(|| Error::bad(format!("Invalid templated policy Name: {name}")))
}

fn preview(ask: &Ask<'_>) -> Result<Plan, Error> {
    let rules = template(ask)?.text_for(&body::text_field(&ask.request.body, "name")?);
    ask.read(Query::Preview(
        rules.ok_or_else(|| Error::bad("The templated policy needs a valid Name"))?,
    ))
}

fn explain(ask: &Ask<'_>) -> Result<Plan, Error> {
    let resource = Resource::ALL.into_iter().find(|it| Some(it.0) == ask.param("resource"));
    let (_, resource) = resource.ok_or_else(|| {
        Error::bad(format!(
            "Invalid resource: expected one of {}",
            Resource::ALL.map(|it| it.0).join(", ")
        ))
    })?;
    let access = Access::ALL.into_iter().skip(1).find(|it| Some(it.name()) == ask.param("access"));
    let access =
        access.ok_or_else(|| Error::bad("Invalid access: expected read, list or write"))?;
    let other = ask.filled("accessor").map(|it| parse_id(Kind::Token, it)).transpose()?;
    let (accessor, name) = (
        other.or(ask.caller.accessor).unwrap_or_default(),
        ask.param("name").unwrap_or_default().to_owned(),
    );
    ask.read(Query::Explain { accessor, resource, name, access })
}
