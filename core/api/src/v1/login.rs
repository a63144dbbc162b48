//! `POST /v1/acl/login`: exchanges the credential of an auth method for a token.
//!
//! ```text
//!   Request ──> a server finds the method ──> Login ──> the shell verifies ──> Claims ──> rules ──> token
//! ```

mod binding;
mod claims;
mod config;
pub mod oidc;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use serde_json::{Value, json};
use tribune_acl::Caller;
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_state::acl::{AuthMethod, Body, Grants, Kind, LOGIN_DESCRIPTION, Row, Token};

pub use self::claims::{Claims, Person};
pub use self::config::{ClaimRules, Config, Keys, Site};
use crate::plan::Write;
use crate::v1::acl::Server;
use crate::v1::acl::draft::{credential_field, require};
use crate::wire::body::{self, Field};
use crate::wire::error::Error;

/// The body of a login.
#[derive(Clone, Debug)]
pub struct Request {
    /// The name of the auth method.
    pub method: String,
    /// The credential.
    pub bearer: Secret,
    /// The end of the token's description.
    meta: String,
    /// `None`: the client has a bearer token.
    oidc: Option<oidc::Request>,
}

/// A login whose credential the shell has to verify.
#[derive(Debug)]
pub struct Login {
    /// What the client has sent.
    pub request: Request,
    /// How to verify it.
    pub config: Config,
    /// The address of the client.
    pub address: Option<IpAddr>,
    /// The row from which `config` was read.
    method: Row,
    pretty: bool,
    oidc: Option<oidc::Step>,
}

impl Login {
    /// What the shell does instead of verifying a bearer token, for a method of the type `oidc`.
    pub const fn oidc(&self) -> Option<&oidc::Step> {
        self.oidc.as_ref()
    }
}

impl Request {
    pub(crate) fn parse(text: &[u8]) -> Result<Self, Error> {
        let (request, [bearer]) = Self::read(text, "structs.ACLLoginParams", ["bearertoken"])?;
        Ok(Self { bearer: Secret(bearer.trim()).owned(), ..request })
    }

    /// Reads the fields that all logins have, and the texts with these `names`.
    fn read<const N: usize>(
        text: &[u8],
        kind: &'static str,
        names: [&str; N],
    ) -> Result<(Self, [String; N]), Error> {
        if BODY_LEN_MAX < text.len() {
            return Err(Error::TooLarge(format!("The login has more than {BODY_LEN_MAX} bytes")));
        }
        let (mut method, mut meta, mut texts) = (String::new(), None, [const { String::new() }; N]);
        Field::body(&body::parse(text)?).each(kind, |name, field| {
            match name {
                "authmethod" => method = field.string()?,
                "meta" => meta = field.map()?.filter(|it| !it.is_empty()),
                _ if let Some(n) = names.iter().position(|it| *it == name) => {
                    texts[n] = field.string()?;
                }
                _ => return Ok(field.is_unset()),
            }
            Ok(true)
        })?;
        let meta = meta.map(|it| format!(": {}", json!(it))).unwrap_or_default();
        if META_LEN_MAX < meta.len() {
            return Err(Error::TooLarge(format!("Meta has more than {META_LEN_MAX} bytes")));
        }
        Ok((Self { method, bearer: Secret(String::new()), meta, oidc: None }, texts))
    }
}

impl Server<'_> {
    pub(crate) fn begin_login(
        &mut self,
        mut request: Request,
        address: Option<IpAddr>,
        pretty: bool,
    ) -> Result<Login, Error> {
        let (step, name) = (request.oidc.take(), &request.method);
        let found = self.auth_method(name);
        if step.is_some() && !found.is_some_and(|it| it.1.is_oidc()) {
            return Err(Error::Denied(format!(
                "there is no auth method {name:?} of the type oidc"
            )));
        }
        let (row, method) = found.ok_or(Error::UnknownToken)?;
        let ((config, client), method) = (self.config(row.id, method)?, row.clone());
        let oidc = match (client, step) {
            (Some(client), Some(step)) => {
                Some(self.oidc_step(method.id, client, step, &mut request.meta)?)
            }
            (Some(_), None) => {
                return Err(Error::bad(
                    "This auth method takes no bearer token: log in with -type=oidc",
                ));
            }
            (None, _) => None,
        };
        Ok(Login { request, config, address, method, pretty, oidc })
    }

    /// Returns the write that creates the token for a verified credential, and the token's accessor.
    ///
    /// # Errors
    ///
    /// No binding rule grants anything, a claim makes an invalid name, or the auth method has changed.
    pub fn finish_login(&mut self, login: &Login, claims: &Claims) -> Result<(Write, Uuid), Error> {
        let (state, name) = (self.state.all(), &login.method.name);
        let unchanged = self.auth_method(name).filter(|it| it.0.same(&login.method));
        let (_, method) = unchanged.ok_or_else(|| {
            Error::Refused("The auth method has just changed; try again".to_owned())
        })?;
        let rows = state.acl_rows_of(Kind::BindingRule).filter(|it| it.belongs_to(&login.method));
        let rules: Vec<_> = rows
            .filter_map(|it| if let Body::BindingRule(it) = &it.body { Some(it) } else { None })
            .collect();
        let mut grants = claims.grants(&rules, &self.context.datacenter).map_err(Error::Denied)?;
        for (kind, links) in [(Kind::Policy, &mut grants.policies), (Kind::Role, &mut grants.roles)]
        {
            links.retain(|it| state.acl_row_named(kind, &it.name).is_some());
        }
        if grants == Grants::default() {
            claims.require_all().map_err(Error::Denied)?;
            let client = claims.person().map_or("this credential", |it| &it.name);
            return Err(Error::Denied(format!("no binding rule grants anything to {client}")));
        }
        let token = Token {
            grants,
            // A login must not depend on another datacenter.
            is_local: method.token_locality != "global"
                || self.context.acl.primary_in(self.state).is_some(),
            global_method: login.method.global_method(),
            auth_method: name.clone(),
            expires: (!method.token_ttl.is_zero()).then(|| self.now + method.token_ttl),
            ..Token::default()
        };
        let accessor = (self.new_id)();
        let description =
            [claims.person().map_or(LOGIN_DESCRIPTION, |it| &it.name), &login.request.meta]
                .concat();
        let (command, answer) =
            self.add(Row::new(accessor, &description, Body::Token(token)), None)?;
        Ok((
            Write {
                entry: command.into(),
                caller: Caller::UNRESTRICTED,
                answer,
                pretty: login.pretty,
            },
            accessor,
        ))
    }

    /// Checks that logins can use `row`, if it is an auth method or a binding rule.
    pub(crate) fn check_for_logins(&self, row: &Row) -> Result<(), Error> {
        if let Body::AuthMethod(method) = &row.body {
            self.config(row.id, method)?;
        } else if let Body::BindingRule(rule) = &row.body
            && let Some((owner, method)) = self.auth_method(&rule.auth_method)
        {
            self.config(owner.id, method)?.0.check_rule(rule)?;
        }
        Ok(())
    }

    /// Checks that an update which keeps the stored credential does not send it to another server.
    pub(crate) fn check_same_recipient(
        &self,
        id: Uuid,
        old: &AuthMethod,
        new: &AuthMethod,
    ) -> Result<(), Error> {
        let recipient = |method| {
            self.config(id, method).map(|it| match it {
                (Config::Kubernetes(site, _), _) => Some((site, "Config.Host or Config.CACert")),
                (Config::Jwt(..), client) => client
                    .map(|it| (it.issuer, "Config.OIDCDiscoveryURL or Config.OIDCDiscoveryCACert")),
            })
        };
        let Some((site, fields)) = recipient(new)? else { return Ok(()) };
        require(
            matches!(recipient(old), Ok(Some((before, _))) if before == site),
            format!(
                "Invalid Auth Method: a new {fields} needs Config.{} again",
                credential_field(new)
            ),
        )
    }

    fn auth_method(&self, name: &str) -> Option<(&Row, &AuthMethod)> {
        let row = self.state.all().acl_row_named(Kind::AuthMethod, name)?;
        if let Body::AuthMethod(method) = &row.body { Some((row, method)) } else { None }
    }

    fn config(
        &self,
        id: Uuid,
        method: &AuthMethod,
    ) -> Result<(Config, Option<oidc::Client>), Error> {
        require(
            method.token_locality != "global"
                || self.state.federation().is_some()
                || self.context.acl.primary_in(self.state).is_none(),
            "Invalid Auth Method: TokenLocality 'global' can only be used in the primary datacenter",
        )?;
        let mut config = Value::Object(serde_json::from_str(&method.config).unwrap_or_default());
        if method.needs_credential() {
            let field = credential_field(method);
            let secret = self.context.reveal_credential(id, method).ok_or_else(|| {
                Error::Refused(format!(
                    "This server cannot decrypt the {field} of the auth method; set it again"
                ))
            })?;
            config[field] = secret.0.into();
        }
        Config::parse(&method.kind, &config, &self.context.acl)
    }
}

pub(crate) const PATH: &str = "/v1/acl/login";

const BODY_LEN_MAX: usize = 64 << 10;

/// The metadata stays in the replicated state for the life of the token.
const META_LEN_MAX: usize = 2 << 10;
