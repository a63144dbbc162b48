//! From a client's change to a command.

use tribune_acl::Caller;
use tribune_base::duration;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::acl::{ANONYMOUS, Body, Command, Grants, Kind, Row, Token};

use super::draft::{Draft, require};
use super::{Target, Written};
use crate::plan::{Context, Write, WriteAnswer};
use crate::v1::login::{self, Login};
use crate::wire::error::Error;

/// A change of access control that a client requests.
#[derive(Clone, Debug)]
pub enum Change {
    /// Create the first management token, with this secret or a new one.
    Bootstrap(Option<Secret>),
    /// Add a row.
    Create(Draft),
    /// Replace a row.
    Update(Target, Draft),
    /// Add a token like the one with this accessor. A description that is not empty replaces its own.
    Clone(Uuid, String),
    /// Remove a row.
    Delete(Target),
    /// Add a token for the credential of an auth method.
    Login(login::Request),
    /// Remove the caller's token, which a login has created.
    Logout,
}

impl Change {
    /// Whether a secondary datacenter without a record of its federation passes the change on, in some state.
    pub fn may_be_global(&self) -> bool {
        match self {
            Self::Bootstrap(_) | Self::Clone(..) | Self::Logout => true,
            Self::Create(draft) => draft.row.is_global(),
            Self::Update(target, _) | Self::Delete(target) => {
                !matches!(target.kind(), Kind::AuthMethod | Kind::BindingRule)
            }
            Self::Login(_) => false,
        }
    }

    /// Whether the change is about a global row. `caller` is the accessor of the request's token. A token that is not here
    /// may be a new one of the primary.
    pub fn is_global(&self, state: &Snapshot, caller: Option<Uuid>) -> bool {
        let target = match self {
            Self::Create(draft) if draft.row.kind() == Kind::BindingRule => {
                &Target::Name(Kind::AuthMethod, draft.row.auth_method().to_owned())
            }
            Self::Bootstrap(_) | Self::Create(_) | Self::Login(_) => return self.may_be_global(),
            Self::Update(target, _) | Self::Delete(target) => target,
            Self::Clone(id, _) => &Target::Id(Kind::Token, *id),
            Self::Logout => &Target::Id(Kind::Token, caller.unwrap_or_default()),
        };
        target.find(state.all()).map_or_else(|| self.may_be_global(), Row::is_global)
    }
}

/// The server that prepares a change.
pub struct Server<'a> {
    /// Its state, which the leader has confirmed.
    pub state: &'a Snapshot,
    /// Its settings.
    pub context: &'a Context,
    /// Its clock.
    pub now: WallTime,
    /// The index in its file [`reset_file`](super::Settings::reset_file), or zero.
    pub reset: Index,
    /// Returns unpredictable ids.
    pub new_id: &'a mut dyn FnMut() -> Uuid,
}

/// What a server does for a [`Change`].
#[derive(Debug)]
pub enum Prepared {
    /// Commit a command.
    Write(Box<Write>),
    /// Verify a credential, then call [`Server::finish_login`].
    Verify(Box<Login>),
    /// Forward the request to the primary datacenter.
    Primary,
}

impl Server<'_> {
    /// Prepares the change of a caller that has the permissions for it.
    ///
    /// # Errors
    ///
    /// The change does not fit the state.
    pub fn prepare(
        &mut self,
        change: Change,
        mut caller: Caller,
        pretty: bool,
    ) -> Result<Prepared, Error> {
        let own = Target::Id(Kind::Token, caller.accessor.unwrap_or_default());
        let is_global = change.is_global(self.state, caller.accessor);
        if self.context.acl.primary_in(self.state).is_some() && is_global {
            return Ok(Prepared::Primary);
        }
        // These changes need no permission, so the server answers for them.
        if matches!(change, Change::Bootstrap(_) | Change::Logout) {
            caller.token = None;
        }
        let (command, answer) = match change {
            Change::Bootstrap(secret) => self.bootstrap(secret)?,
            Change::Login(request) => {
                return Ok(Prepared::Verify(
                    self.begin_login(request, caller.address, pretty)?.into(),
                ));
            }
            Change::Create(draft) => self.create(draft)?,
            Change::Update(target, draft) => self.update(&target, draft)?,
            Change::Clone(id, description) => self.clone_token(id, description)?,
            Change::Delete(target) => {
                if target == own {
                    let text = "Deletion of the request's authorization token is not permitted";
                    return Err(Error::Refused(text.to_owned()));
                }
                let id = target.find(self.state.all()).map_or(Uuid(0), |it| it.id);
                (Command::Delete((target.kind(), id)), WriteAnswer::Bool)
            }
            Change::Logout if caller.accessor == Some(ANONYMOUS) => {
                return Err(Error::UnknownToken);
            }
            Change::Logout => {
                let issued = own.find(self.state.all()).filter(|it| !it.auth_method().is_empty());
                let row = issued.ok_or_else(|| {
                    Error::Denied("only tokens of a login can log out".to_owned())
                })?;
                (Command::Delete(row.key()), WriteAnswer::Bool)
            }
        };
        if is_global && self.state.is_secondary() {
            return Err(Error::Refused(format!(
                "The leader copies tokens and policies from another datacenter, and would undo this change. Give the \
                 server {} the same primary_datacenter as the others",
                self.context.node
            )));
        }
        if let Command::Create(row) | Command::Update(row) = &command {
            self.check_for_logins(row)?;
        }
        Ok(Prepared::Write(Write { entry: command.into(), caller, answer, pretty }.into()))
    }

    /// The form of the response to a change that a server has [prepared](Self::prepare) earlier, with the same ids.
    pub fn recall(&mut self, change: Change) -> WriteAnswer {
        let mut secret = |id: Uuid, chosen: Option<Secret>| {
            if id == Uuid(0) {
                (self.new_id)();
            }
            let secret = chosen.unwrap_or_else(|| Secret((self.new_id)().to_string()));
            Written::with_secret(Some(&secret))
        };
        WriteAnswer::Acl(match change {
            Change::Delete(_) | Change::Logout => return WriteAnswer::Bool,
            Change::Bootstrap(chosen) => secret(Uuid(0), chosen).of_bootstrap(),
            Change::Clone(..) | Change::Login(_) => secret(Uuid(0), None),
            Change::Create(it) if it.row.kind() == Kind::Token => secret(it.row.id, it.secret),
            Change::Create(_) => Written::default(),
            Change::Update(target, _) => {
                let token = target.find(self.state.all()).and_then(Row::token);
                let secret = token.and_then(|it| self.context.reveal_secret(&it.secret));
                Written::with_secret(secret.as_ref())
            }
        })
    }

    fn bootstrap(&mut self, secret: Option<Secret>) -> Result<(Command, WriteAnswer), Error> {
        let reset = self.state.bootstrap_reset_index();
        if ![Index(0), self.reset].contains(&reset) {
            return Err(Error::Denied(format!(
                "ACL bootstrap no longer allowed (reset index: {reset})"
            )));
        }
        let token = Body::Token(Token { grants: Grants::management(), ..Token::default() });
        let (row, written) =
            self.identify(Row::new(Uuid(0), "Bootstrap Token (Global Management)", token), secret)?;
        let previous = self.state.acl_status().bootstrapped;
        Ok((Command::Bootstrap(row, previous), WriteAnswer::Acl(written.of_bootstrap())))
    }

    fn create(
        &mut self,
        Draft { mut row, secret, ttl }: Draft,
    ) -> Result<(Command, WriteAnswer), Error> {
        if let Body::Token(token) = &mut row.body {
            require(
                token.auth_method.is_empty(),
                "AuthMethod field is disallowed outside of Login",
            )?;
            if !ttl.is_zero() {
                require(
                    token.expires.is_none(),
                    "Token Expiration TTL and Expiration Time cannot both be set",
                )?;
                token.expires = Some(self.now + ttl);
            }
            token.expires.map_or(Ok(()), |at| {
                let lifetime = Duration::from_millis(at.0.saturating_sub(self.now.0));
                check_lifetime(lifetime, self.context.acl.token_lifetime_max)
            })?;
        }
        require(
            row.kind() != Kind::BindingRule || !row.auth_method().is_empty(),
            "Invalid Binding Rule: no AuthMethod is set",
        )?;
        if let Body::BindingRule(rule) = &mut row.body {
            let method = self.state.all().acl_row_named(Kind::AuthMethod, &rule.auth_method);
            rule.global_method = method.and_then(Row::global_method);
        } else if row.kind() == Kind::AuthMethod {
            // Clients of the original also replace an auth method by creating it again.
            let same_name = Target::Name(Kind::AuthMethod, row.name.clone());
            if let Some(old) = same_name.find(self.state.all()) {
                require(old.is_global() == row.is_global(), GLOBAL_IS_IMMUTABLE)?;
                return self.update(&same_name, Draft { row, secret, ttl });
            }
            let own = &self.context.datacenter;
            require(
                !row.is_global() || self.state.federation().is_some(),
                format!(
                    "Invalid Auth Method: Global needs a record of the federation. Create that with `tribune \
                     datacenter promote {own}`"
                ),
            )?;
        }
        self.add(row, secret)
    }

    fn clone_token(
        &mut self,
        id: Uuid,
        description: String,
    ) -> Result<(Command, WriteAnswer), Error> {
        let row = self.state.all().acl_row((Kind::Token, id)).ok_or(Error::UnknownToken)?;
        require(row.auth_method().is_empty(), "Cannot clone a token created from an auth method")?;
        let description =
            if description.is_empty() { row.description.clone() } else { description };
        self.add(Row { id: Uuid(0), description, ..self.state.with_names(row) }, None)
    }

    /// The command that adds a valid row.
    pub(crate) fn add(
        &mut self,
        row: Row,
        secret: Option<Secret>,
    ) -> Result<(Command, WriteAnswer), Error> {
        let (row, written) = self.identify(row, secret)?;
        Ok((Command::Create(row), WriteAnswer::Acl(written)))
    }

    /// Gives a new row its id and its secret, unless the client has chosen them.
    fn identify(
        &mut self,
        mut row: Row,
        secret: Option<Secret>,
    ) -> Result<(Box<Row>, Written), Error> {
        if row.id == Uuid(0) {
            row.id = (self.new_id)();
        }
        let Body::Token(token) = &mut row.body else {
            self.seal_credential(&mut row, secret.as_ref())?;
            return Ok((row.into(), Written::default()));
        };
        // A clone has another accessor.
        token.spelling.take_if(|it| it.parse().ok() != Some(row.id));
        let secret = secret.unwrap_or_else(|| Secret((self.new_id)().to_string()));
        let as_id = secret
            .0
            .parse()
            .map_err(|_| Error::bad("Invalid Token: SecretID is not a valid UUID"))?;
        // Accessors are public, so none may be a secret.
        require(
            as_id != row.id && self.state.all().acl_row((Kind::Token, as_id)).is_none(),
            "Invalid Token: SecretID is already in use",
        )?;
        require(
            self.state.token(&Secret(row.id.to_string()).digest()).is_none(),
            "Invalid Token: AccessorID is already in use",
        )?;
        (token.secret, token.created) = (self.context.store_secret(secret.borrowed()), self.now);
        Ok((row.into(), Written::with_secret(Some(&secret))))
    }

    fn update(
        &self,
        target: &Target,
        Draft { mut row, secret, ttl }: Draft,
    ) -> Result<(Command, WriteAnswer), Error> {
        let old = target
            .find(self.state.all())
            .ok_or_else(|| Error::Refused(format!("cannot find {target}")))?;
        let (id, mut written) = (old.id, Written::default());
        row.id = id;
        match (&old.body, &mut row.body) {
            (Body::Token(old), Body::Token(new)) => {
                let is_same = secret.as_ref().is_none_or(|it| it.digest() == old.secret.digest);
                require(is_same, "Changing a tokens SecretID is not permitted")?;
                require(old.is_local == new.is_local, format!("cannot toggle local mode of {id}"))?;
                require(
                    ttl.is_zero() && [None, old.expires].contains(&new.expires),
                    format!("Cannot change expiration time of {id}"),
                )?;
                written = Written::with_secret(self.context.reveal_secret(&old.secret).as_ref());
            }
            (Body::AuthMethod(old), Body::AuthMethod(new)) => {
                // Clients of the original do not know the field.
                require(old.global.is_some() || new.global.is_none(), GLOBAL_IS_IMMUTABLE)?;
                new.global = old.global;
                new.credential.clone_from(&old.credential);
                if secret.is_none() && old.kind == new.kind {
                    self.check_same_recipient(id, old, new)?;
                }
            }
            (Body::BindingRule(old), Body::BindingRule(new)) => {
                new.global_method = old.global_method;
                if new.auth_method.is_empty() {
                    new.auth_method.clone_from(&old.auth_method);
                }
            }
            _ => {}
        }
        self.seal_credential(&mut row, secret.as_ref())?;
        Ok((Command::Update(row.into()), WriteAnswer::Acl(written)))
    }

    fn seal_credential(&self, row: &mut Row, credential: Option<&Secret>) -> Result<(), Error> {
        if let (Body::AuthMethod(method), Some(credential)) = (&mut row.body, credential) {
            method.credential = Some(self.context.seal_credential(row.id, credential)?);
            if let Some(global) = &mut method.global {
                global.credential_set = Some(self.now);
            }
        }
        Ok(())
    }
}

fn check_lifetime(lifetime: Duration, max: Duration) -> Result<(), Error> {
    let text = |side, limit| {
        format!(
            "ExpirationTime cannot be {side} than {} in the future (was {})",
            duration::format(limit),
            duration::format(lifetime)
        )
    };
    require(LIFETIME_MIN <= lifetime, text("less", LIFETIME_MIN))?;
    require(lifetime <= max, text("more", max))
}

const LIFETIME_MIN: Duration = Duration::from_secs(60);

const GLOBAL_IS_IMMUTABLE: &str = "Invalid Auth Method: one with this name exists, and its field Global cannot change. Use another name, or delete it first";
