//! `/v1/operator/kv/replication`: keys that the leader copies from another datacenter.
//!
//! The leader reads the keys of the source with ordinary requests for `/v1/kv/` and `/v1/changes/kv/`. This module
//! makes the requests and parses their responses. The core compares the keys and writes the differences.

use std::collections::BTreeMap;

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::Deserialize;
use tribune_acl::Permissions;
use tribune_base::cbor;
use tribune_base::id::Index;
use tribune_base::json::base64_decode;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::acl::ANONYMOUS;

use crate::v1::acl::internal::TokenRules;
use crate::v1::changes::LEN_MIN;
use crate::wire::error::Error;
use crate::wire::http::{FILTERED, Method, OwnedRequest, Response};
use crate::wire::json::{Json, object};

/// All keys with a prefix in the source datacenter.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Listing {
    /// The index of the list. Never zero.
    pub index: Index,
    /// The value and the flags of each key.
    pub entries: BTreeMap<Bytes, (Bytes, u64)>,
}

/// The changes of the keys with a prefix in the source datacenter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Changes {
    /// The index after which the next changes follow.
    pub index: Index,
    /// The changes, oldest first.
    pub rows: Vec<Change>,
    /// Whether the source has ended the list because of its length.
    pub is_full: bool,
}

/// The change of a key in the source datacenter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// When the key has changed.
    pub index: Index,
    /// The key.
    pub key: Bytes,
    /// Its new value and flags. `None`: it was deleted.
    pub content: Option<(Bytes, u64)>,
}

/// The progress of the replication.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Status {
    /// The source datacenter; empty if replication is disabled.
    pub source: String,
    /// The configured prefixes.
    pub prefixes: Vec<PrefixStatus>,
}

/// The progress for one prefix.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct PrefixStatus {
    /// The prefix.
    pub prefix: String,
    /// The newest index of the source whose keys this datacenter has. Zero: none yet.
    pub replicated: Index,
    /// The newest known index of the source.
    pub known: Index,
    /// How long this datacenter has been behind the known index, or has known none.
    pub lag: Duration,
    /// The time since the last response of the source. `None`: this leader has received none.
    pub last_contact: Option<Duration>,
    /// How many keys with this prefix the source has.
    pub keys: usize,
    /// How many keys this leader has written.
    pub written: u64,
    /// How many keys this leader has removed.
    pub removed: u64,
    /// How often the index of the source went backwards.
    pub resyncs: u64,
    /// How many requests failed or had an invalid response.
    pub errors: u64,
    /// The last error.
    pub last_error: String,
}

/// The cluster that answers for the source datacenter of a replica, or of `tribune template` and `tribune env`.
///
/// A request names the cluster that it expects. Another one answers with the status 409 and with its own name, so no
/// rows of an unknown cluster arrive. Earlier releases ignore the parameter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SourceCluster {
    /// When it was founded.
    pub founded: WallTime,
    /// Whether it has restored a backup.
    pub is_restored: bool,
}

impl SourceCluster {
    /// The parameter with the expected [`founded`](Self::founded).
    pub const PARAMETER: &str = "tribune-founded";

    /// The same request, only for the cluster that was founded then. `None`: the caller does not know it yet.
    pub fn expect(request: &OwnedRequest, founded: Option<WallTime>) -> OwnedRequest {
        request.for_next(&format!("{}={}", Self::PARAMETER, founded.unwrap_or_default().0))
    }

    /// The response of a server with this state, if the request with this query expects another cluster.
    pub fn refusal(query: &str, state: &Snapshot) -> Option<Response> {
        let expected =
            query.split('&').find_map(|it| it.strip_prefix(Self::PARAMETER)?.strip_prefix('='))?;
        let Some(founded) = state.founded() else { return Some(Error::NoClusterLeader.into()) };
        let text = || format!("{} {}", founded.0, state.restored_at() != Index(0));
        (expected.parse() != Ok(founded.0)).then(|| Response::text(409, text()))
    }

    /// Parses such a response.
    pub fn of_refusal(response: &Response) -> Option<Self> {
        let body = (response.status == 409).then_some(&response.body)?;
        let (founded, is_restored) = str::from_utf8(body).ok()?.trim().split_once(' ')?;
        Some(Self {
            founded: WallTime(founded.parse().ok()?),
            is_restored: is_restored.parse().ok()?,
        })
    }
}

/// The request for all keys with `prefix`. It waits up to `wait` for an index greater than `index`;
/// zero: it does not wait.
pub fn request(prefix: &[u8], index: Index, wait: Duration) -> OwnedRequest {
    let waiting = match index {
        Index(0) => String::new(),
        index => format!("&index={index}&wait={}s", wait.as_secs()),
    };
    OwnedRequest {
        method: Method::Get,
        path: format!("/v1/kv/{}", percent_encode(prefix, NON_ALPHANUMERIC)),
        query: format!("recurse{waiting}"),
        token: None,
        body: Bytes::new(),
        query_source: Default::default(),
        remote: None,
    }
}

/// The request for the changes of the keys with `prefix` after `index`. It waits up to `wait` for one.
pub fn changes_request(prefix: &[u8], index: Index, wait: Duration) -> OwnedRequest {
    OwnedRequest {
        path: format!("/v1/changes/kv/{}", percent_encode(prefix, NON_ALPHANUMERIC)),
        query: format!("index={index}&wait={}s", wait.as_secs()),
        ..request(prefix, index, wait)
    }
}

/// Parses the response to [`changes_request`]. `None`: the source no longer has all of these changes.
pub fn changes(response: &Response) -> Result<Option<Changes>, String> {
    let index = match (response.status, response.meta) {
        (410, _) => return Ok(None),
        (200, Some(meta)) => meta.index,
        _ => return Err(error_text(response)),
    };
    let rows: Vec<ChangedRow> =
        serde_json::from_slice(&response.body).map_err(|it| it.to_string())?;
    let change = |ChangedRow { index, key, new }| {
        let content = new.map(Row::entry).transpose()?.map(|it| it.1);
        Ok(Change { index: Index(index), key: key.into(), content })
    };
    let rows = rows.into_iter().map(change).collect::<Result<_, String>>()?;
    Ok(Some(Changes { index, rows, is_full: LEN_MIN <= response.body.len() }))
}

/// Parses the response to [`request`].
pub fn listing(response: &Response) -> Result<Listing, String> {
    let index = response.meta.map(|it| it.index).ok_or_else(|| error_text(response))?;
    match response.status {
        404 => Ok(Listing { index, ..Listing::default() }),
        200 => {
            let rows: Vec<Row> =
                serde_json::from_slice(&response.body).map_err(|it| it.to_string())?;
            let entries = rows.into_iter().map(Row::entry).collect::<Result<_, String>>()?;
            Ok(Listing { index, entries })
        }
        _ => Err(error_text(response)),
    }
}

/// Whether a response may lack keys that the token may not read. A caller without a token is never told.
pub fn may_hide_keys(response: &Response) -> bool {
    response.accessor == Some(ANONYMOUS) || response.headers.iter().any(|it| it.0 == FILTERED)
}

/// Parses the response to [`TokenRules::request`].
pub fn permissions(response: &Response) -> Result<Permissions, String> {
    let rules = cbor::decode::<TokenRules>(&response.body).ok().filter(|_| response.status == 200);
    Ok(rules.ok_or_else(|| error_text(response))?.caller().permissions)
}

/// The text of an error response.
fn error_text(response: &Response) -> String {
    format!("{}: {}", response.status, String::from_utf8_lossy(&response.body))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    key: String,
    flags: u64,
    /// In base64; `null` if empty.
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ChangedRow {
    index: u64,
    key: String,
    new: Option<Row>,
}

impl Row {
    fn entry(self) -> Result<(Bytes, (Bytes, u64)), String> {
        let value = base64_decode(self.value.as_deref().unwrap_or_default());
        let value = value.map_err(|_| format!("the value of {:?} is not base64", self.key))?;
        Ok((self.key.into(), (value.into(), self.flags)))
    }
}

/// The response that describes the progress.
pub fn status(status: &Status, pretty: bool) -> Response {
    let document = object! {
        "Enabled": !status.source.is_empty(),
        "SourceDatacenter": status.source,
        "Prefixes": status.prefixes,
    };
    Json::of(&document).response(pretty)
}

object! { PrefixStatus, it =>
    "ReplicatedIndex": it.replicated,
    "SourceIndex": it.known,
    "LagIndex": it.known.0.saturating_sub(it.replicated.0),
    "LagSeconds": it.lag.as_secs(),
    "Keys": it.keys,
    "Written": it.written,
    "Removed": it.removed,
    "Resyncs": it.resyncs,
    "Errors": it.errors,
    "LastError": it.last_error,
    "LastContactSeconds": it.last_contact.map(|ago| ago.as_secs()),
    "Prefix": it.prefix,
}

#[test]
fn the_response_of_the_source_is_parsed() {
    use crate::wire::http::ReadMeta;

    let meta = |index| {
        let (known_leader, last_contact) = (true, Duration::ZERO);
        Some(ReadMeta { index: Index(index), known_leader, last_contact, effective: None })
    };
    let body = r#"[{"LockIndex":0,"Key":"a/b","Flags":7,"Value":"aGk=","CreateIndex":3,"ModifyIndex":4},
                   {"LockIndex":0,"Key":"a/c","Flags":0,"Value":null,"CreateIndex":5,"ModifyIndex":5}]"#;
    let response = Response { meta: meta(9), ..Response::json(200, body) };
    let entries = [("a/b", ("hi", 7)), ("a/c", ("", 0))];
    let entries = entries.map(|(key, (value, flags))| (key.into(), (value.into(), flags)));
    let want = Listing { index: Index(9), entries: entries.into() };
    assert_eq!(listing(&response), Ok(want));
    let gone = Response { meta: meta(12), ..Response::empty(404) };
    assert_eq!(listing(&gone), Ok(Listing { index: Index(12), ..Listing::default() }));
    assert_eq!(
        listing(&Response::text(500, "No cluster leader")),
        Err("500: No cluster leader".into())
    );
    let odd = Response { meta: meta(9), ..Response::json(200, "{}") };
    assert!(listing(&odd).is_err());

    let sent = request(b"a b/", Index(9), Duration::from_secs(60));
    assert_eq!((&*sent.path, &*sent.query), ("/v1/kv/a%20b%2F", "recurse&index=9&wait=60s"));
    assert_eq!(request(b"", Index(0), Duration::ZERO).query, "recurse");
}

#[test]
fn a_server_that_does_not_know_its_cluster_yet_answers_no_replicator() {
    let first = SourceCluster::expect(&request(b"a/", Index(0), Duration::ZERO), None);
    let refusal = SourceCluster::refusal(&first.query, &Snapshot::default());
    assert_eq!(refusal.map(|it| it.status), Some(500));
}
