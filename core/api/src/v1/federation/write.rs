//! The write of a client on its way to the primary datacenter, and the answer for the server that has passed it on.
//!
//! The request is that of the client with one more parameter. The primary checks its token like that of any request.

use minicbor::{Decode, Encode};
use tribune_base::id::Index;
use tribune_base::time::{Duration, WallTime};
use tribune_base::{cbor, json};
use tribune_state::federation::{Epoch, Version};
use tribune_state::txn::Row;
use tribune_state::{Outcome, Reply, Snapshot, has_failed, kv};

use super::Query;
use crate::evaluate::Evaluate as _;
use crate::held;
use crate::plan::{Consistency, Read, WriteAnswer};
use crate::v1::ui;
use crate::wire::error::Error;
use crate::wire::http::{OwnedRequest, PRIMARY_ANSWER, Request, Response};

/// What a server adds to a write that it passes on.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct PassedWrite {
    /// The epoch of that server. The write is executed in this epoch, or not at all.
    #[n(1)]
    pub epoch: Epoch,
    /// See [`Snapshot::export_conditions`].
    #[n(2)]
    pub conditions: Vec<Option<Version>>,
}

/// A point that the record of a datacenter reaches sooner or later.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Progress {
    /// The number of an epoch.
    #[n(0)]
    pub epoch: u64,
    /// The number of a change.
    #[n(1)]
    pub number: u64,
}

/// The answer to a [`PassedWrite`]. An error that is the same in each datacenter is an ordinary response instead.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct PrimaryAnswer {
    /// What the sender waits for before it responds, or sends the write again.
    #[n(1)]
    pub progress: Progress,
    /// `None`: the write was not executed, because the record of its sender is outdated.
    #[n(2)]
    pub execution: Option<Execution>,
}

/// What the primary has made of a write.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub enum Execution {
    /// The response for the client.
    #[n(1)]
    Response(#[n(0)] Box<Response>),
    /// The outcomes of a write whose response has indexes, and the version of each key in them.
    #[n(2)]
    Outcomes(#[n(0)] Vec<Outcome>, #[n(1)] Vec<Option<Version>>),
}

impl PassedWrite {
    /// What another server has added to a request, if it has passed it on.
    pub fn of(request: &Request<'_>) -> Option<Result<Self, Error>> {
        let text = request.query.strip_prefix(PARAMETER)?.split('&').next()?;
        let decoded = json::base64_url_decode(text).and_then(|it| cbor::decode(&it).ok());
        Some(decoded.ok_or_else(|| Error::bad("The parameter to-primary is only for servers")))
    }

    /// The request for the primary. `node` is the node of this server.
    pub fn request(&self, request: &Request<'_>, node: &str) -> OwnedRequest {
        let primary = &self.epoch.primary.datacenter;
        let mut query =
            format!("{PARAMETER}{}&dc={primary}", json::base64_url(&cbor::encode(self)));
        for pair in request.query.split('&').filter(|it| !it.is_empty()) {
            // This server needs the whole answer.
            if !held::is_offered(&Request { query: pair, ..request.clone() }) {
                query.extend(["&", pair]);
            }
        }
        let path = ui::in_datacenter(request.path, primary);
        OwnedRequest { path, query, ..request.to_owned(node) }
    }

    /// Whether this is the cluster that the write was meant for, and not one that has replaced it.
    pub fn is_for(&self, state: &Snapshot) -> bool {
        let own = state.federation().map(|it| it.position().own.founded);
        own.or_else(|| state.founded()).unwrap_or_default() == self.epoch.primary.founded
    }
}

impl Progress {
    /// The beginning of an epoch.
    pub const fn of_epoch(epoch: &Epoch) -> Self {
        Self { epoch: epoch.number, number: 0 }
    }

    /// Whether a datacenter has come so far, and is not just becoming the primary.
    pub fn is_reached(self, state: &Snapshot) -> bool {
        let Some(federation) = state.federation() else { return false };
        let (epoch, position) = (federation.epoch(), federation.position());
        let is_settled = epoch.primary != position.own || federation.is_primary();
        self.epoch <= epoch.number && self.number <= position.complete && is_settled
    }

    /// The read that ends with the next change of the record after `state`, or after `wait`.
    pub fn next_change(state: &Snapshot, wait: Duration) -> Read {
        let query = Query::Status { now: WallTime(0) };
        let min_index = query.version(state).max(Index(1));
        Read { consistency: Consistency::Stale, min_index, wait, ..Read::new(query) }
    }
}

impl PrimaryAnswer {
    /// The answer to a write that was not executed. Its sender should have this progress.
    pub const fn outdated(progress: Progress) -> Self {
        Self { progress, execution: None }
    }

    /// The answer to a write that `state` includes.
    pub fn executed(
        state: &Snapshot,
        mut outcomes: Vec<Outcome>,
        answer: WriteAnswer,
        pretty: bool,
    ) -> Self {
        let execution = if matches!(answer, WriteAnswer::Txn | WriteAnswer::Form(_)) {
            outcomes.iter_mut().for_each(remove_indexes);
            let versions = keys(&mut outcomes).map(|it| state.version_at(it.key(), it.modify()));
            let versions = versions.collect();
            Execution::Outcomes(outcomes, versions)
        } else {
            Execution::Response(answer.response(state.index(), outcomes, pretty).into())
        };
        let number = state.federation().map_or(0, |it| it.position().complete);
        Self { progress: Progress { epoch: 0, number }, execution: Some(execution) }
    }

    /// The answer in a response of the primary, if it has one.
    pub fn of(response: &Response) -> Option<Self> {
        response.headers.iter().find(|it| it.0 == PRIMARY_ANSWER)?;
        cbor::decode(&response.body).ok()
    }
}

/// The status serves the audit log and the metrics of the primary.
impl From<PrimaryAnswer> for Response {
    fn from(answer: PrimaryAnswer) -> Self {
        let status = match &answer.execution {
            Some(Execution::Response(response)) => response.status,
            Some(Execution::Outcomes(outcomes, _)) if outcomes.iter().any(has_failed) => 409,
            Some(Execution::Outcomes(..)) => 200,
            None => 421,
        };
        let response = Self { body: cbor::encode(&answer), ..Self::empty(status) };
        response.with_header(PRIMARY_ANSWER, String::new())
    }
}

impl Execution {
    /// The response for the client, with the indexes of the datacenter that has this state.
    pub fn response(self, state: &Snapshot, answer: WriteAnswer, pretty: bool) -> Response {
        let index = state.index_of(&Query::Status { now: WallTime(0) }.topic());
        let response = match self {
            Self::Response(response) => *response,
            Self::Outcomes(mut outcomes, versions) => {
                for (row, version) in keys(&mut outcomes).zip(versions) {
                    *row = match version.and_then(|it| state.key_in(row.key(), it)) {
                        Some(copy) => row.with_indexes(copy.create(), copy.modify()),
                        None => row.with_indexes(OUTDATED, OUTDATED),
                    };
                }
                answer.response(index, outcomes, pretty)
            }
        };
        Response { committed: Some(index), ..response }
    }
}

/// The rows of the keys that exist.
fn keys(outcomes: &mut [Outcome]) -> impl Iterator<Item = &mut kv::Entry> {
    let lists = outcomes
        .iter_mut()
        .filter_map(|it| if let Ok(Reply::Rows(rows)) = it { Some(rows) } else { None });
    let keys =
        lists.flatten().filter_map(|it| if let Row::Key(row) = it { Some(row) } else { None });
    keys.filter(|it| it.modify() != Index(0))
}

/// A failed `check-index` names two indexes, which would mean nothing to the client.
fn remove_indexes(outcome: &mut Outcome) {
    if let Err(refusal) = outcome
        && refusal.text.starts_with("failed index check")
        && let Some((start, _)) = refusal.text.rsplit_once(", current modify index ")
    {
        refusal.text = format!("{start}, index is stale");
    }
}

const PARAMETER: &str = "to-primary=";

/// The index of a version that this datacenter does not have now. No key has it, so no condition holds with it.
const OUTDATED: Index = Index(1);
