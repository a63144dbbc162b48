//! The rows of access control.

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Resource, Sealed};
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};

/// A token, policy, role, auth method or binding rule.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Row {
    /// Unique among the rows of one kind. That of a token is public, and is called its accessor.
    #[n(0)]
    pub id: Uuid,
    /// Unique among the rows of one kind, in any case. Tokens and binding rules have none.
    #[n(1)]
    pub name: String,
    /// A text for people.
    #[n(2)]
    pub description: String,
    /// The fields that depend on the kind.
    #[n(3)]
    pub body: Body,
    /// Ignored in a command.
    #[n(4)]
    pub create: Index,
    /// Ignored in a command.
    #[n(5)]
    pub modify: Index,
}

/// The kind of a [`Row`]. A row links only to rows of earlier kinds.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(index_only)]
#[allow(missing_docs)] // See `Body`.
pub enum Kind {
    #[n(0)]
    Policy,
    #[n(1)]
    Role,
    #[n(2)]
    AuthMethod,
    #[n(3)]
    BindingRule,
    #[n(4)]
    Token,
}

/// Identifies a [`Row`].
pub type RowKey = (Kind, Uuid);

/// The fields of a [`Row`] that depend on its kind.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Body {
    /// Rules with a name.
    #[n(0)]
    Policy(#[n(0)] Policy),
    /// Policies and identities with a name.
    #[n(1)]
    Role(#[n(0)] Grants),
    /// An issuer of credentials with which clients can log in.
    #[n(2)]
    AuthMethod(#[n(0)] AuthMethod),
    /// What some clients get when they log in.
    #[n(3)]
    BindingRule(#[n(0)] BindingRule),
    /// A secret, and what its holder may do.
    #[n(4)]
    Token(#[n(0)] Token),
}

/// See [`Body::Policy`].
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Policy {
    /// The text, as the client wrote it.
    #[n(0)]
    pub rules: String,
    /// Where the rules apply. Empty: everywhere.
    #[n(1)]
    pub datacenters: Vec<String>,
}

/// See [`Body::Token`]. Only `grants` can change.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Token {
    /// The secret.
    #[n(0)]
    pub secret: StoredSecret,
    /// The sources of its rules.
    #[n(1)]
    pub grants: Grants,
    /// Whether it is valid in this datacenter only.
    #[n(2)]
    pub is_local: bool,
    /// The auth method that has issued it, if any.
    #[n(3)]
    pub auth_method: String,
    /// When it was created.
    #[n(4)]
    pub created: WallTime,
    /// When the leader deletes it.
    #[n(5)]
    pub expires: Option<WallTime>,
    /// The accessor as the client wrote it, if it had capital letters. Clients compare it as text.
    #[n(6)]
    pub spelling: Option<String>,
    /// The id of its auth method, if that is global. It needs format 5.
    #[n(7)]
    pub global_method: Option<Uuid>,
}

/// The secret of a token, in a form that a thief of the state cannot use.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct StoredSecret {
    /// To recognise the secret.
    #[n(0)]
    pub digest: Digest,
    /// To show it. It is sealed for the digest.
    #[n(1)]
    pub sealed: Option<Sealed>,
}

/// The sources of the rules of a token or role.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Grants {
    /// Policies.
    #[n(0)]
    pub policies: Vec<Link>,
    /// Roles. A role has none.
    #[n(1)]
    pub roles: Vec<Link>,
    /// Service identities.
    #[n(2)]
    pub services: Vec<Identity>,
    /// Node identities, each for one datacenter.
    #[n(3)]
    pub nodes: Vec<Identity>,
    /// Templated policies: the name of each template, and its variable.
    #[n(4)]
    pub templates: Vec<(String, Identity)>,
}

/// A reference to a policy or role. A command has the id or the name, the table only the id, and an answer
/// both. A link to a deleted row has no effect, and is not shown.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Link {
    /// Zero: not given.
    #[n(0)]
    pub id: Uuid,
    /// Empty: not given.
    #[n(1)]
    pub name: String,
}

/// The name of a service or node, from which rules follow.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Identity {
    /// The name.
    #[n(0)]
    pub name: String,
    /// Where the rules apply. Empty: everywhere.
    #[n(1)]
    pub datacenters: Vec<String>,
}

/// See [`Body::AuthMethod`].
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct AuthMethod {
    /// `jwt` or `kubernetes`.
    #[n(0)]
    pub kind: String,
    /// A name for people.
    #[n(1)]
    pub display_name: String,
    /// The lifetime of its tokens. Zero: unlimited.
    #[n(2)]
    pub token_ttl: Duration,
    /// `global` for tokens that are valid in all datacenters.
    #[n(3)]
    pub token_locality: String,
    /// Its settings as a JSON object, without `credential`.
    #[n(4)]
    pub config: String,
    /// The secret with which servers call the issuer. It is sealed for the id of the row.
    #[n(5)]
    pub credential: Option<Sealed>,
    /// `None`: only this datacenter has the method. Anything else needs format 5.
    #[n(6)]
    pub global: Option<GlobalMethod>,
}

/// What an [`AuthMethod`] has in addition if all datacenters have it.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct GlobalMethod {
    /// When its credential was set, if it has one. Each datacenter seals that with its own key, so they compare this.
    #[n(0)]
    pub credential_set: Option<WallTime>,
}

/// See [`Body::BindingRule`].
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct BindingRule {
    /// The name of the auth method.
    #[n(0)]
    pub auth_method: String,
    /// A filter for the claims of a credential. Empty: all match.
    #[n(1)]
    pub selector: String,
    /// `service`, `node`, `role`, `policy` or `templated-policy`.
    #[n(2)]
    pub bind_type: String,
    /// The name of what the token gets, with variables.
    #[n(3)]
    pub bind_name: String,
    /// The variable of a templated policy.
    #[n(4)]
    pub bind_variable: String,
    /// The id of the auth method, if that is global. The rule is then global too, and needs format 5.
    #[n(5)]
    pub global_method: Option<Uuid>,
}

impl Kind {
    /// The name for people.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Policy => "policy",
            Self::Role => "role",
            Self::AuthMethod => "auth method",
            Self::BindingRule => "binding rule",
            Self::Token => "token",
        }
    }

    /// The maximum number of rows.
    pub(super) const fn count_max(self) -> usize {
        match self {
            Self::Policy | Self::Role => 10_000,
            Self::AuthMethod => 100,
            Self::BindingRule => 1_000,
            Self::Token => 200_000,
        }
    }
}

impl Grants {
    /// The grants of a token that may do everything.
    pub fn management() -> Self {
        Self { policies: vec![Link { id: MANAGEMENT, name: String::new() }], ..Self::default() }
    }
}

impl AuthMethod {
    /// Whether people log in with it, in a browser.
    pub fn is_oidc(&self) -> bool {
        self.kind == "oidc"
    }

    /// Whether it was given a credential. A copy lacks that if its source could not decrypt it.
    pub fn needs_credential(&self) -> bool {
        self.credential.is_some() || self.global.is_some_and(|it| it.credential_set.is_some())
    }
}

/// How the description of a token begins if its login had no name to give it.
pub const LOGIN_DESCRIPTION: &str = "token created via login";

impl Row {
    /// The description of a token from a login, if single sign-on or an operator has replaced the default.
    pub(crate) fn login_name(&self) -> Option<&str> {
        self.token().filter(|it| !it.auth_method.is_empty())?;
        Some(&*self.description).filter(|it| !it.is_empty() && !it.starts_with(LOGIN_DESCRIPTION))
    }

    /// A row without a name.
    pub fn new(id: Uuid, description: impl Into<String>, body: Body) -> Self {
        Self {
            id,
            name: String::new(),
            description: description.into(),
            body,
            create: Index(0),
            modify: Index(0),
        }
    }

    /// The kind of the row.
    pub const fn kind(&self) -> Kind {
        match self.body {
            Body::Policy(_) => Kind::Policy,
            Body::Role(_) => Kind::Role,
            Body::AuthMethod(_) => Kind::AuthMethod,
            Body::BindingRule(_) => Kind::BindingRule,
            Body::Token(_) => Kind::Token,
        }
    }

    /// The kind and the id.
    pub const fn key(&self) -> RowKey {
        (self.kind(), self.id)
    }

    /// The token, if the row is one.
    pub const fn token(&self) -> Option<&Token> {
        if let Body::Token(token) = &self.body { Some(token) } else { None }
    }

    /// The grants of a token or role.
    pub const fn grants(&self) -> Option<&Grants> {
        if let Body::Role(grants) | Body::Token(Token { grants, .. }) = &self.body {
            Some(grants)
        } else {
            None
        }
    }

    /// The links to policies and to roles, each with that kind.
    pub(super) fn links_mut(&mut self) -> Vec<(Kind, &mut Vec<Link>)> {
        let (Body::Role(grants) | Body::Token(Token { grants, .. })) = &mut self.body else {
            return Vec::new();
        };
        vec![(Kind::Policy, &mut grants.policies), (Kind::Role, &mut grants.roles)]
    }

    /// The name of the auth method to which a token or binding rule belongs. Empty: none.
    pub fn auth_method(&self) -> &str {
        match &self.body {
            Body::Token(Token { auth_method, .. })
            | Body::BindingRule(BindingRule { auth_method, .. }) => auth_method,
            Body::Policy(_) | Body::Role(_) | Body::AuthMethod(_) => "",
        }
    }

    /// The id of the global auth method that the row is, or belongs to.
    pub const fn global_method(&self) -> Option<Uuid> {
        match &self.body {
            Body::AuthMethod(AuthMethod { global: Some(_), .. }) => Some(self.id),
            Body::Token(Token { global_method, .. })
            | Body::BindingRule(BindingRule { global_method, .. }) => *global_method,
            Body::Policy(_) | Body::Role(_) | Body::AuthMethod(_) => None,
        }
    }

    /// Whether the row is a token or a binding rule of this auth method. A local method may have the name of a global one.
    pub fn belongs_to(&self, method: &Self) -> bool {
        self.auth_method().eq_ignore_ascii_case(&method.name)
            && self.global_method() == method.global_method()
    }

    /// Whether the row is written in the primary datacenter and copied to the others.
    pub const fn is_global(&self) -> bool {
        match &self.body {
            Body::Policy(_) | Body::Role(_) => true,
            Body::Token(token) => !token.is_local,
            Body::AuthMethod(_) | Body::BindingRule(_) => self.global_method().is_some(),
        }
    }

    /// The row for another datacenter, which could not decrypt the secrets in it.
    #[must_use]
    pub fn without_sealed(&self) -> Self {
        let mut row = self.clone();
        if let Body::Token(Token { secret: StoredSecret { sealed, .. }, .. })
        | Body::AuthMethod(AuthMethod { credential: sealed, .. }) = &mut row.body
        {
            *sealed = None;
        }
        row
    }

    /// Whether each cluster has the row.
    pub const fn is_built_in(&self) -> bool {
        matches!(self.key(), (Kind::Policy, MANAGEMENT | READ_ONLY) | (Kind::Token, ANONYMOUS))
    }

    /// Whether all fields but the indexes are equal.
    pub fn same(&self, other: &Self) -> bool {
        (self.id, &self.name, &self.description, &self.body)
            == (other.id, &other.name, &other.description, &other.body)
    }

    /// The rows that each cluster has.
    pub(super) fn built_in() -> [Self; 3] {
        let policy = |id, name: &str, description, access: Access| {
            let rule = |(block, resource): (&str, Resource)| match resource.is_named() {
                true if resource == Resource::Intention => format!(
                    "service_prefix \"\" {{ policy = {0:?} intentions = {0:?} }}\n",
                    access.name()
                ),
                true if resource == Resource::Service => String::new(),
                true => format!("{block}_prefix \"\" {{ policy = {:?} }}\n", access.name()),
                false => format!("{block} = {:?}\n", access.name()),
            };
            let policy =
                Policy { rules: Resource::ALL.map(rule).concat(), datacenters: Vec::new() };
            Self { name: name.to_owned(), ..Self::new(id, description, Body::Policy(policy)) }
        };
        let secret = StoredSecret { digest: ANONYMOUS_SECRET.digest(), sealed: None };
        [
            policy(
                MANAGEMENT,
                "global-management",
                "Builtin Policy that grants unlimited access",
                Access::Write,
            ),
            policy(
                READ_ONLY,
                "builtin/global-read-only",
                "Builtin Policy that permits all reads",
                Access::Read,
            ),
            Self::new(
                ANONYMOUS,
                "Anonymous Token",
                Body::Token(Token { secret, ..Token::default() }),
            ),
        ]
    }
}

/// The id of the policy that permits everything.
pub const MANAGEMENT: Uuid = Uuid(1);

/// The id of the policy that permits all reads.
pub const READ_ONLY: Uuid = Uuid(2);

/// The description of the management token that a new cluster gets, and of its successors.
pub const INITIAL_MANAGEMENT: &str = "Initial Management Token";

/// The accessor of the token for requests without one.
pub const ANONYMOUS: Uuid = Uuid(2);

/// The secret of that token.
pub const ANONYMOUS_SECRET: Secret<&str> = Secret("anonymous");
