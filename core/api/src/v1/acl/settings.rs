//! The settings of access control, and the caller that follows from them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tribune_acl::{Access, Caller, Permissions, Resource, Rules, Scope};
use tribune_base::bug;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::acl::{ANONYMOUS, ANONYMOUS_SECRET, Row};

/// The block `acl` of an agent's configuration. A reload can change it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Settings {
    /// Whether rules are enforced.
    pub mode: Mode,
    /// The configured mode, while a server enforces the rules only because its datacenter does.
    pub postponed_mode: Option<Mode>,
    /// Whether the configuration says if there is access control. Otherwise a server follows the others.
    pub is_explicit: bool,
    /// The access where there is no rule. The leader stores one value for the whole datacenter.
    pub default: Access,
    /// Whether the configuration lacks `default`, so that the datacenter keeps its value.
    pub keeps_default: bool,
    /// Whether a connection without an intention is allowed. `None`: `default` decides.
    pub allows_connections: Option<bool>,
    /// What applies while tokens cannot be confirmed.
    pub down_policy: DownPolicy,
    /// With [`DownPolicy::Deny`]: how old the copy of the primary datacenter's tokens may be.
    pub token_ttl: Duration,
    /// The latest expiry of a new token that has one.
    pub token_lifetime_max: Duration,
    /// Whether a list of keys needs the access `list` to its prefix.
    pub key_list_policy: bool,
    /// Whether an auth method may fetch its keys from another machine without TLS.
    pub plain_key_sets: bool,
    /// Whether the state keeps sealed copies of new secrets.
    pub readable_secrets: bool,
    /// Whether tokens that clients give to the agent are written to [`Self::TOKENS_FILE`].
    pub persists_tokens: bool,
    /// The setting `primary_datacenter`, if it names another one. See [`primary_in`](Self::primary_in).
    pub primary: Option<String>,
    /// The secret of the management token that a new cluster gets.
    pub initial_management: Option<Credential>,
    /// The tokens of the agent.
    pub tokens: BTreeMap<AgentToken, Credential>,
    /// Those that clients have set. They replace the configured ones, and an empty one removes it.
    pub set_tokens: BTreeMap<AgentToken, Credential>,
    /// The file with which an operator permits another bootstrap.
    pub reset_file: Option<PathBuf>,
}

/// Whether rules are enforced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// There is no access control.
    Off,
    /// Requests that the rules forbid are logged and executed. Tokens and policies are protected.
    Permissive,
    /// Requests that the rules forbid are refused.
    Enforcing,
}

/// What a client agent permits while it reaches no server.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum DownPolicy {
    /// What each token has last permitted.
    ExtendCache,
    /// Only what the recovery token permits.
    Deny,
    /// Everything.
    Allow,
}

/// The purpose of one of the agent's own tokens.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum AgentToken {
    /// For requests without a token.
    Default,
    /// For the rows of the agent's node.
    Agent,
    /// Gives control over this agent, also without servers.
    Recovery,
    /// For the copy of the primary datacenter's rows.
    Replication,
    /// For services and checks in configuration files.
    ConfigFile,
    /// For DNS.
    Dns,
    /// For the services of containers.
    Container,
}

/// The secret of a token with its digest.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Credential {
    /// The secret.
    pub secret: Secret,
    /// Its digest.
    pub digest: Digest,
}

impl From<&str> for Credential {
    fn from(secret: &str) -> Self {
        Self { secret: Secret(secret).owned(), digest: Secret(secret).digest() }
    }
}

impl AgentToken {
    /// All purposes, each with its name and then its earlier names.
    pub const ALL: [(Self, &[&str]); 7] = [
        (Self::Default, &["default", "acl_token"]),
        (Self::Agent, &["agent", "acl_agent_token"]),
        (Self::Recovery, &["agent_recovery", "agent_master", "acl_agent_master_token"]),
        (Self::Replication, &["replication", "acl_replication_token"]),
        (Self::ConfigFile, &["config_file_service_registration"]),
        (Self::Dns, &["dns"]),
        (Self::Container, &["container_registration"]),
    ];

    /// The purpose with this name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.1.contains(&name)).map(|it| it.0)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            mode: Mode::Off,
            postponed_mode: None,
            is_explicit: false,
            default: Access::Write,
            keeps_default: false,
            allows_connections: None,
            down_policy: DownPolicy::ExtendCache,
            token_ttl: Duration::from_secs(30),
            token_lifetime_max: Duration::from_hours(24),
            key_list_policy: false,
            plain_key_sets: false,
            readable_secrets: true,
            persists_tokens: false,
            primary: None,
            initial_management: None,
            tokens: BTreeMap::new(),
            set_tokens: BTreeMap::new(),
            reset_file: None,
        }
    }
}

impl Settings {
    /// The file in the data directory of a secure agent with its recovery token, unless one is configured.
    pub const RECOVERY_FILE: &str = "recovery.token";

    /// The file in the data directory with [`set_tokens`](Self::set_tokens).
    pub const TOKENS_FILE: &str = "acl-tokens.json";

    /// An empty file in the data directory of an agent that [is closed](Self::is_closed). It keeps the agent
    /// closed if its configuration is lost.
    pub const CLOSED_FILE: &str = "acl-closed";

    /// Whether requests are refused unless a rule permits them.
    pub fn is_closed(&self) -> bool {
        self.mode == Mode::Enforcing && self.default == Access::Deny
    }

    /// Refuses requests unless a rule permits them.
    pub const fn close(&mut self) {
        (self.mode, self.default, self.keeps_default) = (Mode::Enforcing, Access::Deny, false);
        self.postponed_mode = None;
    }

    /// The mode that this agent asks for.
    pub fn own_mode(&self) -> Mode {
        self.postponed_mode.unwrap_or(self.mode)
    }

    /// Enforces the rules if the datacenter does, and otherwise takes the [own mode](Self::own_mode).
    pub fn follow_datacenter(&mut self, is_enforced: bool) {
        let own = self.own_mode();
        self.mode = if is_enforced { Mode::Enforcing } else { own };
        self.postponed_mode = (self.mode != own).then_some(own);
    }

    /// The default policy, if this agent has access control and asks for one.
    pub fn own_default(&self) -> Option<Access> {
        (self.is_on() && !self.keeps_default).then_some(self.default)
    }

    /// Whether there is access control.
    pub fn is_on(&self) -> bool {
        self.mode != Mode::Off
    }

    /// The first of these tokens that the agent has.
    pub fn token(&self, purposes: &[AgentToken]) -> Option<&Credential> {
        let mut tokens = purposes
            .iter()
            .filter_map(|it| self.set_tokens.get(it).or_else(|| self.tokens.get(it)));
        tokens.find(|it| !it.secret.0.is_empty())
    }

    /// The token for the DNS clients of this agent.
    pub fn dns_token(&self) -> Option<&Credential> {
        self.token(&[AgentToken::Dns, AgentToken::Default])
    }

    /// The content of [`Self::TOKENS_FILE`].
    pub fn tokens_file(&self) -> Vec<u8> {
        let tokens = self
            .set_tokens
            .iter()
            .map(|(of, it)| (AgentToken::ALL[*of as usize].1[0], &it.secret.0));
        serde_json::to_vec(&tokens.collect::<BTreeMap<_, _>>()).expect("all keys are texts")
    }

    /// The caller with this token, or the anonymous one, at a server whose clock shows `now`. `None`: the token
    /// is not valid in this state.
    pub fn caller(&self, state: &Snapshot, token: Option<Digest>, now: WallTime) -> Option<Caller> {
        let find = |token: Option<Digest>| {
            let token = token.unwrap_or_else(|| ANONYMOUS_SECRET.digest());
            let (row, permissions) =
                state.token(&token).filter(|it| self.is_valid(state, it.0, now))?;
            Some(Caller {
                accessor: Some(row.id),
                token: Some(token),
                ..permissions.clone().into()
            })
        };
        match self.mode {
            Mode::Off => Some(Caller::UNRESTRICTED),
            Mode::Enforcing => find(token),
            Mode::Permissive => Some(find(token).unwrap_or_else(Caller::powerless).lenient()),
        }
    }

    /// The caller with the recovery token at the agent of `node`, if this is that token.
    pub fn recovery(&self, token: Option<Digest>, node: &str) -> Option<Caller> {
        self.token(&[AgentToken::Recovery]).filter(|it| Some(it.digest) == token)?;
        Some(operator_of(node, Access::Write))
    }

    /// The caller with the first management token at the server `node`, while `state` has no tokens yet. It may
    /// see why the cluster does not begin.
    pub fn founder(&self, state: &Snapshot, token: Option<Digest>, node: &str) -> Option<Caller> {
        let initial = self
            .initial_management
            .as_ref()
            .filter(|_| self.primary.is_none() && !state.has_acl())?;
        (Some(initial.digest) == token).then(|| operator_of(node, Access::Read))
    }

    /// The datacenter in which global rows are written, unless this one writes them now. The record of the federation
    /// overrides the configuration. It names this datacenter while that is about to become the primary.
    pub fn primary_in<'a>(&'a self, state: &'a Snapshot) -> Option<&'a str> {
        let Some(federation) = state.federation() else { return self.primary.as_deref() };
        (!federation.is_primary()).then(|| &*federation.epoch().primary.datacenter)
    }

    fn is_valid(&self, state: &Snapshot, row: &Row, now: WallTime) -> bool {
        let margin = if bug!(A11) { Duration::ZERO } else { CLOCK_ERROR_MAX };
        let is_expired = row.token().and_then(|it| it.expires).is_some_and(|at| at + margin <= now);
        let is_copy = self.primary_in(state).is_some() && row.is_global() && row.id != ANONYMOUS;
        let is_outdated = self.down_policy == DownPolicy::Deny
            && is_copy
            && state.acl_status().copied.1 + self.token_ttl < now;
        !is_expired && !is_outdated
    }
}

/// A caller with `access` to the agent of `node`, which may also list the members and ask for a diagnosis.
fn operator_of(node: &str, access: Access) -> Caller {
    let mut rules = Rules::default();
    rules.add(Resource::Agent, node.as_bytes(), Scope::Exact, access);
    rules.add(Resource::Node, b"", Scope::Prefix, Access::Read);
    rules.add(Resource::Operator, b"", Scope::Exact, Access::Read);
    Permissions::new(&rules, Access::Deny).into()
}

/// The leader deletes a token when it expires. Without a leader, a server's own clock ends it this much later.
const CLOCK_ERROR_MAX: Duration = Duration::from_secs(60);
