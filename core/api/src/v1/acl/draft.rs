//! Reads and validates the rows that clients send. The texts of errors are those that clients expect.

use chrono::DateTime;
use serde_json::{Map, Value};
use tribune_acl::{Rules, Template};
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, WallTime};
use tribune_state::acl::{
    AuthMethod, BindingRule, Body, Grants, Identity, Kind, Link, Policy, READ_ONLY, Row, Token,
};

use super::{HIDDEN, Target, parse_id};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;

/// A row as a client has sent it.
#[derive(Clone, Debug)]
pub struct Draft {
    pub(super) row: Row,
    /// The secret of a token, or the credential of an auth method.
    pub(super) secret: Option<Secret>,
    /// The lifetime of a new token. Zero: not given.
    pub(super) ttl: Duration,
}

impl From<Row> for Draft {
    fn from(row: Row) -> Self {
        Self { row, secret: None, ttl: Duration::ZERO }
    }
}

/// Reads a row. `replaced` is the one that the path names.
pub(super) fn parse(kind: Kind, text: &[u8], replaced: Option<&Target>) -> Result<Draft, Error> {
    if ROW_LEN_MAX < text.len() {
        return Err(Error::TooLarge(format!(
            "The {} has more than {ROW_LEN_MAX} bytes",
            kind.name()
        )));
    }
    let body = match kind {
        Kind::Policy => Body::Policy(Policy::default()),
        Kind::Role => Body::Role(Grants::default()),
        Kind::AuthMethod => {
            Body::AuthMethod(AuthMethod { config: "{}".to_owned(), ..AuthMethod::default() })
        }
        Kind::BindingRule => Body::BindingRule(BindingRule::default()),
        Kind::Token => Body::Token(Token::default()),
    };
    let mut draft = Draft::from(Row::new(Uuid(0), "", body));
    Field::body(&body::parse(text)?).each("structs.ACL", |name, field| draft.set(name, field))?;
    let row = &mut draft.row;
    if let Body::AuthMethod(method) = &mut row.body {
        draft.secret = take_credential(method);
    }
    match replaced {
        None => {}
        Some(Target::Id(_, id)) if [Uuid(0), *id].contains(&row.id) => row.id = *id,
        Some(Target::Name(_, name)) if ["", name].contains(&&*row.name) => {
            row.name.clone_from(name);
        }
        Some(_) => {
            return Err(Error::bad(format!(
                "Bad request: {kind:?} ID in URL and payload do not match"
            )));
        }
    }
    validate(row)?;
    Ok(draft)
}

/// The secret that the first management token should have, if the body names one.
pub(super) fn bootstrap_secret(body: &[u8]) -> Result<Option<Secret>, Error> {
    Ok(secret(body::text_field(body, "bootstrapsecret")?))
}

impl Draft {
    /// Returns whether the field is known.
    fn set(&mut self, name: &str, field: &Field<'_>) -> Result<bool, Error> {
        let (kind, row) = (self.row.kind(), &mut self.row);
        match (name, &mut row.body) {
            // Clients send back what they have read.
            ("createindex" | "modifyindex" | "hash" | "createtime" | "legacy", _)
            | ("id", Body::Token(_)) => {}
            // These have no effect.
            ("name", Body::Token(_)) | ("tokennameformat", Body::AuthMethod(_)) => {
                _ = field.string()?;
            }
            ("namespace" | "partition", _) if field.string()? == "default" => {}
            ("accessorid", Body::Token(it)) => {
                row.id = id(kind, field).map_err(|it| {
                    Error::bad(format!("Failed acl token lookup by accessor: {it}"))
                })?;
                it.spelling = Some(field.string()?).filter(|it| it.contains(char::is_uppercase));
            }
            ("id" | "accessorid", _) => row.id = id(kind, field)?,
            ("description", _) => row.description = field.string()?,
            ("name", Body::Policy(_) | Body::Role(_) | Body::AuthMethod(_)) => {
                row.name = field.string()?;
            }
            ("rules", Body::Policy(it)) => it.rules = field.string()?,
            ("datacenters", Body::Policy(it)) => it.datacenters = field.strings()?,
            ("type", Body::AuthMethod(it)) => it.kind = field.string()?,
            ("displayname", Body::AuthMethod(it)) => it.display_name = field.string()?,
            ("maxtokenttl", Body::AuthMethod(it)) if !field.is_unset() => {
                it.token_ttl = field.duration()?;
            }
            ("tokenlocality", Body::AuthMethod(it)) => it.token_locality = field.string()?,
            ("global", Body::AuthMethod(it)) => it.global = field.bool()?.then(Default::default),
            ("config", Body::AuthMethod(it)) => {
                let config = field.object("map[string]interface {}")?.cloned().unwrap_or_default();
                it.config = Value::from(config).to_string();
            }
            ("authmethod", Body::BindingRule(it)) => it.auth_method = field.string()?,
            ("selector", Body::BindingRule(it)) => it.selector = field.string()?,
            ("bindtype", Body::BindingRule(it)) => it.bind_type = field.string()?,
            ("bindname", Body::BindingRule(it)) => it.bind_name = field.string()?,
            ("bindvars", Body::BindingRule(it)) => it.bind_variable = identity(field)?.name,
            ("secretid", Body::Token(_)) => self.secret = secret(field.string()?),
            ("local", Body::Token(it)) => it.is_local = field.bool()?,
            ("authmethod", Body::Token(it)) => it.auth_method = field.string()?,
            ("expirationttl", Body::Token(_)) if !field.is_unset() => {
                self.ttl = field.duration()?;
            }
            ("expirationtime", Body::Token(it)) if !field.is_unset() => {
                it.expires = time(&field.string()?)?;
            }
            ("roles", Body::Token(it)) => it.grants.roles = each(field, |it| link(Kind::Role, it))?,
            (_, Body::Role(grants) | Body::Token(Token { grants, .. })) => match name {
                "policies" => grants.policies = each(field, |it| link(Kind::Policy, it))?,
                "serviceidentities" => grants.services = each(field, identity)?,
                "nodeidentities" => grants.nodes = each(field, identity)?,
                "templatedpolicies" => grants.templates = each(field, template)?,
                _ => return Ok(field.is_unset()),
            },
            _ => return Ok(field.is_unset()),
        }
        Ok(true)
    }
}

/// Reads a list, without duplicates.
fn each<T: PartialEq>(
    field: &Field<'_>,
    read: impl Fn(&Field<'_>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let (fields, mut items) = (field.list("list")?, Vec::new());
    require(fields.len() <= LINKS_MAX, format!("A list has more than {LINKS_MAX} elements"))?;
    for field in &fields {
        let item = read(field)?;
        if !items.contains(&item) {
            items.push(item);
        }
    }
    Ok(items)
}

fn id(kind: Kind, field: &Field<'_>) -> Result<Uuid, Error> {
    if field.is_unset() { Ok(Uuid(0)) } else { parse_id(kind, &field.string()?) }
}

fn secret(text: String) -> Option<Secret> {
    (!text.is_empty() && text != HIDDEN).then_some(Secret(text))
}

/// Go's clients send the year 1 for no time.
fn time(text: &str) -> Result<Option<WallTime>, Error> {
    let time = DateTime::parse_from_rfc3339(text)
        .map_err(|it| Error::bad(format!("Invalid ExpirationTime: {it}")))?;
    Ok((!text.starts_with("0001"))
        .then(|| WallTime(u64::try_from(time.timestamp_millis()).unwrap_or(0))))
}

fn link(kind: Kind, field: &Field<'_>) -> Result<Link, Error> {
    let mut link = Link::default();
    field.each("structs.ACLLink", |name, field| {
        match name {
            "id" => link.id = id(kind, field)?,
            "name" => link.name = field.string()?,
            // Some clients send the whole row.
            _ => {}
        }
        Ok(true)
    })?;
    Ok(link)
}

fn identity(field: &Field<'_>) -> Result<Identity, Error> {
    template(field).map(|(_, identity)| identity)
}

/// Reads a templated policy, or an identity.
fn template(field: &Field<'_>) -> Result<(String, Identity), Error> {
    let (mut template, mut it) = (String::new(), Identity::default());
    field.each("structs.ACLIdentity", |name, field| {
        match name {
            "servicename" | "nodename" | "name" => it.name = field.string()?,
            "templatename" => template = field.string()?,
            "templatevariables" => it.name = identity(field)?.name,
            "datacenters" => it.datacenters = field.strings()?,
            "datacenter" if !field.is_unset() => it.datacenters = vec![field.string()?],
            _ => return Ok(name == "templateid" || field.is_unset()),
        }
        Ok(true)
    })?;
    Ok((template, it))
}

/// Removes the credential from the settings of an auth method.
fn take_credential(method: &mut AuthMethod) -> Option<Secret> {
    let mut config: Map<_, _> = serde_json::from_str(&method.config).unwrap_or_default();
    let mut credential = None;
    config.retain(|name, value| {
        let is_credential = name.eq_ignore_ascii_case(credential_field(method));
        if is_credential {
            credential = value.as_str().and_then(|it| secret(it.to_owned()));
        }
        !is_credential
    });
    method.config = Value::from(config).to_string();
    credential
}

fn validate(row: &Row) -> Result<(), Error> {
    let kind = row.kind();
    if matches!(kind, Kind::Policy | Kind::Role | Kind::AuthMethod) && row.id != READ_ONLY {
        require(!row.name.is_empty(), format!("Invalid {kind:?}: no Name is set"))?;
        require(is_name(&row.name), format!("Invalid {kind:?}: invalid Name. {NAME_RULE}"))?;
    }
    match &row.body {
        Body::Policy(policy) => {
            Rules::parse(&policy.rules).map(drop).map_err(|it| Error::bad(it.to_string()))
        }
        Body::Role(grants) | Body::Token(Token { grants, .. }) => validate_grants(grants),
        Body::AuthMethod(it) => {
            require(
                !it.is_oidc() || !it.token_ttl.is_zero(),
                "Invalid Auth Method: the type oidc needs MaxTokenTTL, because its tokens outlast the user's account",
            )?;
            let is_known = ["", "local", "global"].contains(&&*it.token_locality);
            require(
                is_known,
                "Invalid Auth Method: TokenLocality should be one of 'local' or 'global'",
            )
        }
        Body::BindingRule(it) => {
            require(!it.bind_name.is_empty(), "Invalid Binding Rule: no BindName is set")
        }
    }
}

/// Checks the identities and templated policies.
pub(crate) fn validate_grants(grants: &Grants) -> Result<(), Error> {
    for Identity { name, .. } in &grants.services {
        let is_valid = is_name(name) && *name == name.trim_matches(['-', '_']).to_ascii_lowercase();
        require(is_valid, format!("Service identity {name:?} has an invalid name. {NAME_RULE}"))?;
    }
    for Identity { name, datacenters } in &grants.nodes {
        require(
            name.split('.').all(is_name),
            format!("Node identity has an invalid name. {NAME_RULE}"),
        )?;
        require(datacenters.len() == 1, "Node identity is missing the datacenter field")?;
    }
    for (name, variable) in &grants.templates {
        let template = Template::find(name).ok_or_else(|| {
            Error::bad(format!("no such ACL templated policy with Name {name:?}"))
        })?;
        require(
            template.text_for(&variable.name).is_some(),
            format!("The templated policy {name:?} needs a valid Name"),
        )?;
    }
    Ok(())
}

pub(crate) fn is_name(text: &str) -> bool {
    (1..=256).contains(&text.len())
        && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
}

/// Refuses the request with this text unless the condition holds.
pub(crate) fn require(holds: bool, text: impl Into<String>) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Error::bad(text.into())) }
}

/// The setting of an auth method that is secret.
pub(crate) fn credential_field(method: &AuthMethod) -> &'static str {
    if method.is_oidc() { "OIDCClientSecret" } else { "ServiceAccountJWT" }
}

const NAME_RULE: &str = "Only alphanumeric characters, '-' and '_' are allowed";

/// The longest body. It has room for a policy of 64 KiB with the escapes of JSON.
const ROW_LEN_MAX: usize = 128 << 10;

/// The maximum number of policies, roles or identities of a token or role.
const LINKS_MAX: usize = 1_000;
