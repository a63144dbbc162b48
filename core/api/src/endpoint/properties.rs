//! What the table of endpoints says about a request before it is planned.

use crate::traffic::Targets;
use crate::wire::parameter;

/// How an agent treats the requests for an endpoint. Most endpoints have the [default](Self::DEFAULT).
#[derive(Clone, Copy, Debug)]
pub struct Properties {
    /// Sets the endpoint apart, if other code has to know it.
    pub kind: Kind,
    /// How the work of a request grows.
    pub cost: Cost,
    /// Which limits a request yields to.
    pub priority: Priority,
    /// How the body is read.
    pub body: BodyFormat,
    /// How many bytes it may have, unless its format says otherwise.
    pub body_len_max: u32,
    /// What an answer lists, if an agent may keep it for `?cached`.
    pub cached: Option<Listing>,
    /// Whether a request waits for changes even without an index.
    pub always_blocks: bool,
    /// Whether the endpoint refuses all requests while access control is off.
    pub needs_acl: bool,
    /// Whether a request presents a credential, so that its failures are limited.
    pub is_login: bool,
    /// Finds the service or the keys that a request is counted for. `None`: it is counted for the endpoint.
    pub(crate) targets: Option<Targets>,
}

/// The endpoints that code outside their own module tells apart.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// Any other endpoint.
    General,
    /// A key, which may also be a lock.
    Key,
    /// The services, checks or numbers of this agent, which its own thread collects.
    AgentState,
    /// A backup, or a piece of a list that a server [holds](crate::held).
    Backup,
    /// The evaluation of feature flags. It is a read, although its method is `POST`.
    Flags,
    /// The renewal of a session, which may be sent twice.
    SessionRenewal,
    /// The transfer of leadership.
    LeaderTransfer,
    /// The creation of the first token.
    Bootstrap,
    /// The token of the request itself.
    OwnToken,
    /// A token that this agent uses.
    AgentToken,
    /// The rules of a token, for a client agent.
    TokenRules,
    /// The changes of tokens, for a client agent.
    TokenChanges,
    /// A page or a form of the web interface.
    Page,
    /// A step of the sign-in to the web interface.
    SignIn,
    /// The sign-out from the web interface.
    SignOut,
    /// What DNS returns, which depends on the [settings](crate::v1::dns::with_settings) of the client's agent.
    DnsStatus,
}

/// How the work of a request grows.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Cost {
    /// A request is about one key, unless it asks for a list. It is short enough to run on Raft's thread.
    Key,
    /// The work grows only with the body.
    Body,
    /// A read can grow with the state.
    Rows,
    /// Even a write can have a long answer.
    Transaction,
}

/// Which limits a request yields to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Priority {
    /// All of them.
    Normal,
    /// All but the rate limit of a server as a whole, which protects the replicated state.
    ExemptFromServerRate,
    /// Neither that limit nor the queues of costly and large requests. Operators need these endpoints under overload.
    Essential,
}

/// The format of a request's body.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum BodyFormat {
    /// JSON, with limits on its values and its depth.
    Json,
    /// The same, but mostly one text: the output of a check.
    CheckOutput,
    /// The fields of an HTML form, with a limit on their number.
    Form,
    /// The value of a key, of up to `limits.kv_max_value_size`.
    Value,
    /// An archive of any length, which is read while it is restored.
    Archive,
    /// The endpoint checks the body itself.
    Other,
}

/// What an answer lists.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Listing {
    /// Rows that say nothing about the health or the address of an instance.
    Other,
    /// A key, or the keys below a prefix.
    Keys,
    /// Intentions, by the name that they match.
    Intentions,
    /// Instances without their checks.
    Instances,
    /// Instances with their checks.
    Health,
    /// The instances that a prepared query has found. Their order may depend on the client.
    Execution,
    /// The services of one node.
    NodeServices,
    /// Checks with any status.
    Checks,
    /// The checks with one status.
    ChecksInState,
}

impl Properties {
    /// The properties of an endpoint that names none.
    pub const DEFAULT: Self = Self {
        kind: Kind::General,
        cost: Cost::Rows,
        priority: Priority::Normal,
        body: BodyFormat::Json,
        body_len_max: 4 << 20,
        cached: None,
        always_blocks: false,
        needs_acl: false,
        is_login: false,
        targets: None,
    };

    /// The same properties for an endpoint whose requests are counted for these targets.
    pub(crate) const fn counted_for(self, targets: Targets) -> Self {
        Self { targets: Some(targets), ..self }
    }

    /// The properties of a list that `?cached` applies to.
    pub(crate) const fn cached(listing: Listing) -> Self {
        Self { cached: Some(listing), ..Self::DEFAULT }
    }

    /// Whether the endpoint belongs to the web interface.
    pub const fn is_web_interface(&self) -> bool {
        matches!(self.kind, Kind::Page | Kind::SignIn | Kind::SignOut)
    }

    /// Whether a request with these parameters looks like a blocking query or a stream.
    pub fn may_block(&self, query: &str) -> bool {
        let mut parameters = parameter::pairs(query);
        self.always_blocks
            || parameters
                .any(|it| matches!(it, ("index" | "hash", value) if !matches!(value, "" | "0")))
    }

    /// Whether a request with these parameters looks like one that waits in the queue of a lock.
    pub fn may_queue(&self, query: &str) -> bool {
        self.kind == Kind::Key
            && query.contains("acquire=")
            && (query.contains("wait=") || query.contains("queue="))
    }
}
