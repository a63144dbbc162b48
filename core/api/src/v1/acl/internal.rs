//! The requests about access control that agents make to each other. Their answers are binary.

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Caller, Permissions, Rules};
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};
use tribune_base::{bug, cbor, json};
use tribune_state::Snapshot;
use tribune_state::acl::{ANONYMOUS_SECRET, Row, RowKey};
use tribune_state::federation::Name;

use super::{Mode, Query};
use crate::ask::Ask;
use crate::evaluate::{Answer, QueryContext};
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::http::{Content, Method, OwnedRequest, Request, Response};

/// The path for [`TokenRules`].
pub const RULES: &str = "/v1/acl/internal/rules";

/// The path for [`Changes`].
pub const CHANGES: &str = "/v1/acl/internal/changes";

/// What a token permits, for the endpoints that a client agent answers itself.
#[derive(Debug, Decode, Default, Encode)]
#[cbor(map)]
pub struct TokenRules {
    #[n(1)]
    accessor: Option<Uuid>,
    #[n(2)]
    rules: Rules,
    #[n(3)]
    default: Access,
    /// Whether the servers are in the permissive mode.
    #[n(4)]
    pub is_permissive: bool,
    /// When the token expires.
    #[n(5)]
    pub expires: Option<WallTime>,
    /// Whether the rules are from a log that no leader has confirmed. They apply only to
    /// [some plans](Plan::is_for_outages).
    #[cbor(n(6), default)]
    pub is_provisional: bool,
    /// See [`Self::version_of`]. Earlier releases have none.
    #[cbor(n(7), default)]
    pub version: u64,
}

/// The changes of the primary datacenter's global rows. They contain no secret, not even a sealed one.
#[derive(Debug, Decode, Encode)]
#[cbor(map)]
pub struct Changes {
    /// The new and the changed rows.
    #[n(1)]
    pub written: Vec<Row>,
    /// All global rows in their order, unless none was removed.
    #[n(2)]
    pub remaining: Option<Vec<RowKey>>,
}

/// A text that takes the place of a token in a request between agents. The receiver can find out what the
/// token permits, but cannot make requests with it.
pub fn reference(token: Digest) -> Secret {
    Secret(json::base64(&token.0))
}

/// The token that a [`reference()`] stands for. An invalid one stands for a token that does not exist.
pub fn referenced(reference: Secret<&str>) -> Digest {
    Digest(
        json::base64_decode(reference.0).ok().and_then(|it| it.try_into().ok()).unwrap_or_default(),
    )
}

impl TokenRules {
    /// The request of the agent of `node`.
    pub fn request(node: &str, token: Option<Digest>) -> OwnedRequest {
        OwnedRequest {
            token: token.map(reference),
            ..Request::new(Method::Get, RULES, "", Bytes::new()).to_owned(node)
        }
    }

    pub(super) fn answer(token: Option<Digest>, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let it = Self::of(token, cx.snapshot.snapshot(), cx.context.acl.mode)?;
        Ok(Answer::new(Content::None, cbor::encode(&it)))
    }

    /// The response of a server that has had no leader since its start. `state` has the tokens of its log.
    pub fn provisional(token: Option<Digest>, state: &Snapshot, mode: Mode) -> Response {
        let body = Self::of(token, state, mode)
            .map(|it| cbor::encode(&Self { is_provisional: true, ..it }));
        body.map_or_else(Response::from, |body| Response { body, ..Response::empty(200) })
    }

    fn of(token: Option<Digest>, state: &Snapshot, mode: Mode) -> Result<Self, Error> {
        let mut it = Self {
            is_permissive: mode == Mode::Permissive,
            version: mode as u64,
            ..Self::default()
        };
        if let Some(token) = token {
            it.version = Self::version_of(Some(token), state, mode);
            let (row, _) = state.token(&token).ok_or(Error::UnknownToken)?;
            (it.accessor, it.expires) = (Some(row.id), row.token().and_then(|it| it.expires));
            if let Some(rules) = row.grants().and_then(|it| state.rules_of(it)) {
                (it.rules, it.default) = (rules, state.acl_status().settings.default);
            }
        }
        Ok(it)
    }

    /// A number that changes when the rules of this token, or of the anonymous one, may have. Without access control,
    /// it is zero.
    pub fn version_of(token: Option<Digest>, state: &Snapshot, mode: Mode) -> u64 {
        if mode == Mode::Off {
            return 0;
        }
        state.token_version(&token.unwrap_or_else(|| ANONYMOUS_SECRET.digest())) ^ mode as u64
    }

    /// The caller with the token.
    pub fn caller(&self) -> Caller {
        let caller = Caller {
            accessor: self.accessor,
            ..Permissions::new(&self.rules, self.default).into()
        };
        if self.is_permissive { caller.lenient() } else { caller }
    }
}

impl Changes {
    /// The request of the server `node`, which waits for changes after an index. After zero, all rows are new.
    pub fn request(
        node: &str,
        token: Option<Secret>,
        after: Index,
        wait: Duration,
    ) -> OwnedRequest {
        let query = format!("index={after}&wait={}ms", wait.as_millis());
        OwnedRequest {
            token,
            ..Request::new(Method::Get, CHANGES, &query, Bytes::new()).to_owned(node)
        }
    }

    pub(super) fn answer(after: Index, cx: &QueryContext<'_>) -> Answer {
        let state = cx.snapshot.snapshot();
        // Such an index is one of an earlier cluster.
        let after =
            if (state.restored_at()..=state.index()).contains(&after) { after } else { Index(0) };
        // Only a datacenter that follows the record of the federation gets auth methods.
        let is_copied =
            |it: &&Row| it.is_global() && (it.token().is_some() || it.global_method().is_none());
        let global = || cx.snapshot.acl_rows().filter(|it| is_copied(it) || bug!(A10));
        // The caller has no record, so it could not list a revocation that such a row would undo.
        let is_lost =
            |it: &Row| state.federation().is_some_and(|own| own.undoes_lost(&Name::Acl(it.key())));
        let written = global()
            .filter(|it| after < it.modify && !is_lost(it))
            .map(Row::without_sealed)
            .collect();
        let remaining = (after == Index(0) || after < state.acl_status().removed)
            .then(|| global().map(Row::key).collect());
        Answer::new(Content::None, cbor::encode(&Self { written, remaining }))
    }
}

pub(super) fn rules(ask: &Ask<'_>) -> Result<Plan, Error> {
    for_agents(ask, Query::Rules(ask.caller.token))
}

pub(super) fn changes(ask: &Ask<'_>) -> Result<Plan, Error> {
    for_agents(ask, Query::Changes(ask.waiting()?.0))
}

fn for_agents(ask: &Ask<'_>, query: Query) -> Result<Plan, Error> {
    if ask.request.agent.is_some() { ask.read(query) } else { Err(Error::UnknownPath) }
}
