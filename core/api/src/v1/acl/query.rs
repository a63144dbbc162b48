//! Queries about access control.

use std::fmt;

use tribune_acl::{Access, Needs, Permissions, Resource, Template};
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_state::acl::{self, Grants, Kind, Link, Row};
use tribune_state::{Reader, Snapshot, Topic};

use super::internal;
use super::render::{self, Shown};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::Context;
use crate::wire::error::Error;
use crate::wire::json::{Map, object};

/// A query about access control.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are the parameters of the API.
pub enum Query {
    /// The rows of one kind that link to all of the given ones.
    List {
        kind: Kind,
        policy: Option<Uuid>,
        role: Option<Uuid>,
        auth_method: Option<String>,
        service: Option<String>,
    },
    /// One row. `expanded`: a token with its policies and roles.
    One { target: Target, expanded: bool },
    /// The token with the caller's secret.
    Own(Option<Secret>),
    /// The progress of the copy from the primary datacenter.
    Replication,
    /// Whether a token has a permission, and which rule decides.
    Explain { accessor: Uuid, resource: Resource, name: String, access: Access },
    /// All templated policies.
    Templates,
    /// The templated policy with this name.
    Template(&'static str),
    /// These rules of a templated policy, in the form of a policy.
    Preview(String),
    /// For a client agent: the rules of the caller's token.
    Rules(Option<Digest>),
    /// For another datacenter: the changes of global rows after this index.
    Changes(Index),
}

/// The row that a request names.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Target {
    /// By its id.
    Id(Kind, Uuid),
    /// By its name.
    Name(Kind, String),
}

/// Why a token has some access to an object.
#[derive(Debug)]
pub struct Explanation {
    /// The access.
    pub access: Access,
    /// The policy or identity that decides.
    pub source: String,
    /// Its rule. Empty: no rule applies.
    pub rule: String,
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        acl::Topic.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        if !matches!(self, Self::Own(_) | Self::Replication | Self::Rules(_)) {
            needs.read(Resource::Acl, "");
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let state = cx.snapshot.snapshot();
        let json = match self {
            Self::List { kind, policy, role, auth_method, service } => {
                let has = |links: &[Link], id: &Option<Uuid>| {
                    id.is_none_or(|id| links.iter().any(|it| it.id == id))
                };
                let fits = |it: &Grants| {
                    let has_service = service
                        .as_ref()
                        .is_none_or(|name| it.services.iter().any(|it| it.name == *name));
                    has(&it.policies, policy) && has(&it.roles, role) && has_service
                };
                let rows = cx.snapshot.acl_rows_of(*kind).filter(|it| it.grants().is_none_or(fits));
                let rows = rows.filter(|row| {
                    auth_method.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(row.auth_method()))
                });
                cx.json(&rows.map(|it| Shown::in_list(it, cx)).collect::<Vec<_>>())
            }
            Self::One { target, expanded } => match target.find(cx.snapshot) {
                Some(row) => render::one(row, *expanded, cx),
                None if target.kind() == Kind::Token => return Err(Error::UnknownToken),
                None if target.kind() == Kind::Policy => {
                    return Err(Error::not_found("Requested policy does not exist: ACL not found"));
                }
                None => return Ok(Answer::absent()),
            },
            Self::Own(secret) => {
                let (row, _) = secret
                    .as_ref()
                    .and_then(|it| state.token(&it.digest()))
                    .ok_or(Error::UnknownToken)?;
                cx.json(&Shown::whole(state.with_names(row), secret.clone()))
            }
            Self::Replication => render::replication(state, cx.context),
            Self::Explain { accessor, resource, name, access } => {
                let row = cx.snapshot.acl_row((Kind::Token, *accessor));
                let it = row
                    .and_then(|it| Explanation::of(state, it, *resource, name))
                    .ok_or(Error::UnknownToken)?;
                cx.json(&object! {
                    "Allowed": *access <= it.access,
                    "Access": it.access.name(),
                    "Source": it.source,
                    "Rule": it.rule,
                })
            }
            Self::Templates => cx.json(&Map(Template::ALL.iter().map(|it| (it.name, it)))),
            Self::Template(name) => cx.json(&Template::find(name)),
            Self::Preview(rules) => cx.json(
                &object! { "ID": "", "Name": "synthetic-policy-preview", "Description": "What the templated policy grants", "Rules": rules },
            ),
            Self::Rules(token) => return internal::TokenRules::answer(*token, cx),
            Self::Changes(after) => return Ok(internal::Changes::answer(*after, cx)),
        };
        Ok(json.into())
    }

    /// Answers contain secrets, and depend on the settings of the server.
    fn is_cacheable(&self) -> bool {
        false
    }

    fn may_hide_changes(&self) -> bool {
        !matches!(self, Self::Changes(_))
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Target {
    pub(super) const fn kind(&self) -> Kind {
        let (Self::Id(kind, _) | Self::Name(kind, _)) = self;
        *kind
    }

    /// The row, if it exists.
    pub fn find<'a>(&self, rows: Reader<'a>) -> Option<&'a Row> {
        match self {
            Self::Id(kind, id) => rows.acl_row((*kind, *id)),
            Self::Name(kind, name) => rows.acl_row_named(*kind, name),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(kind, id) => write!(f, "{} {id}", kind.name()),
            Self::Name(kind, name) => write!(f, "{} {name:?}", kind.name()),
        }
    }
}

impl Explanation {
    /// Explains the access of a token to the object `name`. `None`: the row is not a token.
    pub fn of(state: &Snapshot, row: &Row, resource: Resource, name: &str) -> Option<Self> {
        Self::of_grants(state, &row.token()?.grants, resource, name)
    }

    /// Explains the access of a token that has these grants. `None`: some rules are of a later release.
    pub(crate) fn of_grants(
        state: &Snapshot,
        grants: &Grants,
        resource: Resource,
        name: &str,
    ) -> Option<Self> {
        let (rules, default) = (state.rules_of(grants)?, state.acl_status().settings.default);
        let access = Permissions::new(&rules, default).access(resource, name.as_bytes());
        let Some(rule) = rules.deciding(resource, name.as_bytes()) else {
            return Some(Self {
                access,
                source: "the default policy".to_owned(),
                rule: String::new(),
            });
        };
        let (source, _) =
            state.rule_sources(grants)?.into_iter().find(|it| it.1.contains(&rule))?;
        Some(Self { access, source, rule: rule.to_string() })
    }
}
