//! The changes that this datacenter has had and the primary has not, each with the request that repeats it.

use minicbor::{Decode, Encode};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};
use tribune_base::{bug, cbor, json};
use tribune_state::Snapshot;
use tribune_state::acl::{self, Body, Kind, Row};
use tribune_state::federation::{Command, Content, Federation, Lost, LostId, Name, Standing};

use super::{Query, datacenter};
use crate::ask::Ask;
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::http::{Method, OwnedRequest, Request};

/// The answer of `/v1/federation/lost`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LostChanges {
    /// Whether further changes follow the last one.
    pub has_more: bool,
    /// False while this datacenter compares its rows with those of the primary, and may find more.
    pub is_complete: bool,
    /// The next ones, those of access control first.
    pub changes: Vec<LostChange>,
}

/// One lost change.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct LostChange {
    /// For `DELETE /v1/federation/lost/:id`.
    #[serde(rename = "ID")]
    pub id: String,
    /// `token`, `policy`, `role`, `auth method`, `binding rule`, `datacenter`, `folder`, `key` or `member`.
    pub kind: String,
    /// The id of a row of access control, or the name of another row.
    pub name: String,
    /// The name or the description of a row of access control, or the standing of a datacenter.
    pub label: String,
    /// Whether the row was deleted here.
    pub is_deletion: bool,
    /// Whether the change may have taken permissions away, which are in force again.
    pub is_revocation: bool,
    /// Whether the primary has changed the row too. A repetition would undo that.
    pub is_contested: bool,
    /// When the change was made, in milliseconds since 1970, if that is known.
    pub at: Option<u64>,
    /// The request that repeats the change in the primary.
    pub repetition: Repetition,
}

/// A request for the primary datacenter.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Repetition {
    /// `PUT` or `DELETE`.
    pub method: String,
    /// The path, percent-encoded.
    pub path: String,
    /// The parameters.
    pub query: String,
    /// The body, in base64.
    pub body: String,
}

/// The body of `/v1/federation/acl-row`. It has the hash of a token's secret, which no other endpoint takes.
#[derive(Decode, Encode)]
struct AclRow {
    #[n(0)]
    row: Row,
    #[n(1)]
    exists: bool,
    /// The other endpoints delete an auth method by its name, which a local one may have too.
    #[cbor(n(2), default)]
    is_deletion: bool,
}

impl LostChanges {
    pub(super) fn of(state: &Snapshot, after: Option<&LostId>) -> Self {
        let Some(federation) = state.federation() else {
            return Self { is_complete: true, ..Self::default() };
        };
        let mut list = Self { is_complete: federation.is_whole(), ..Self::default() };
        let mut len = 0;
        for (id, lost) in federation.lost_after(after) {
            list.has_more = CHANGES_MAX <= list.changes.len() || LEN_MAX <= len;
            if list.has_more {
                break;
            }
            let change = LostChange::of(state, federation, id, lost);
            len += change.repetition.body.len();
            list.changes.push(change);
        }
        list
    }
}

/// A lost change of a row of access control that the primary has is a deletion, or has given it other rules or links.
fn is_revocation(state: &Snapshot, name: &Name, lost: &Lost) -> bool {
    matches!(name, Name::Acl(key) if state.all().acl_row(*key).is_some())
        || lost.content == Some(Content::Datacenter(Standing::Retired))
}

impl LostChange {
    fn of(state: &Snapshot, federation: &Federation, id: &LostId, lost: &Lost) -> Self {
        let (kind, name, label) = match &id.name {
            Name::Acl(key) => {
                let own =
                    if let Some(Content::Acl(row)) = &lost.content { Some(&**row) } else { None };
                let row = own.or_else(|| state.all().acl_row(*key));
                let label =
                    row.map(|it| if it.name.is_empty() { &it.description } else { &it.name });
                (key.0.name(), key.1.to_string(), label.cloned().unwrap_or_default())
            }
            Name::Datacenter(name) => {
                let standing = match lost.content {
                    Some(Content::Datacenter(Standing::Retired)) => "retired",
                    Some(_) => "drained",
                    None => "active",
                };
                ("datacenter", name.clone(), standing.to_owned())
            }
            Name::Member(name) => ("member", name.clone(), String::new()),
            Name::Folder(name) => ("folder", name.clone(), String::new()),
            Name::Key(key) => ("key", String::from_utf8_lossy(key).into_owned(), String::new()),
        };
        Self {
            id: json::base64_url(&cbor::encode(id)),
            kind: kind.to_owned(),
            name,
            label,
            is_deletion: lost.content.is_none(),
            is_revocation: is_revocation(state, &id.name, lost),
            is_contested: federation.version(&id.name).is_some_and(|it| lost.fork < it.number),
            at: lost.at.map(|it| it.0),
            repetition: Repetition::of(state, federation, &id.name, lost.content.as_ref()),
        }
    }
}

impl Repetition {
    /// The path, for a client that encodes it itself. `None`: it is not UTF-8.
    pub fn decoded_path(&self) -> Option<String> {
        percent_decode_str(&self.path).decode_utf8().ok().map(Into::into)
    }

    fn of(
        state: &Snapshot,
        federation: &Federation,
        name: &Name,
        content: Option<&Content>,
    ) -> Self {
        if let (Name::Acl(key @ (Kind::AuthMethod, _)), None) = (name, content)
            && let Some(row) = state.all().acl_row(*key)
        {
            return Self::of_row(&AclRow {
                row: row.without_sealed(),
                exists: true,
                is_deletion: true,
            });
        }
        let below =
            |path: &str, name: &[u8]| format!("{path}{}", percent_encode(name, NON_ALPHANUMERIC));
        let path = match name {
            Name::Acl((kind, id)) => format!("/v1/acl/{}/{id}", kind.name().replace(' ', "-")),
            Name::Datacenter(name)
                if content == Some(&Content::Datacenter(Standing::Retired))
                    || content.is_none() && federation.is_retired(name) =>
            {
                below("/v1/federation/retire/", name.as_bytes())
            }
            Name::Datacenter(name) => below("/v1/federation/drain/", name.as_bytes()),
            Name::Member(name) => below("/v1/federation/member/", name.as_bytes()),
            Name::Folder(name) => below("/v1/federation/folder/", name.as_bytes()),
            Name::Key(key) => below("/v1/kv/", key),
        };
        let (mut query, mut body) = (String::new(), String::new());
        match content {
            Some(Content::Acl(row)) => {
                let exists = state.all().acl_row(row.key()).is_some();
                let row = without_dead_links(state, federation, row);
                return Self::of_row(&AclRow { row, exists, is_deletion: false });
            }
            Some(Content::Key(value, flags)) => {
                (query, body) = (format!("flags={flags}"), json::base64(value));
            }
            Some(Content::Member(member)) => body = json::base64(&cbor::encode(member)),
            Some(Content::Datacenter(_) | Content::Folder) | None => {}
        }
        let method = if content.is_some() || bug!(F13) { "PUT" } else { "DELETE" }.to_owned();
        Self { method, path, query, body }
    }

    fn of_row(row: &AclRow) -> Self {
        Self {
            method: "PUT".to_owned(),
            path: ACL_ROW.to_owned(),
            query: String::new(),
            body: json::base64(&cbor::encode(row)),
        }
    }
}

/// A link outlasts the deletion of its policy or role, but a client cannot write such a link.
fn without_dead_links(state: &Snapshot, federation: &Federation, row: &Row) -> Row {
    let is_alive = |key| state.all().acl_row(key).is_some() || federation.has_lost(&Name::Acl(key));
    let mut row = row.clone();
    if let Body::Role(grants) | Body::Token(acl::Token { grants, .. }) = &mut row.body {
        grants.policies.retain(|it| is_alive((Kind::Policy, it.id)));
        grants.roles.retain(|it| is_alive((Kind::Role, it.id)));
    }
    row
}

pub(super) fn list(ask: &Ask<'_>) -> Result<Plan, Error> {
    let after = ask.param("after").map(parse_id).transpose()?;
    ask.read(Query::Lost(after))
}

pub(super) fn discard(ask: &Ask<'_>) -> Result<Plan, Error> {
    ask.commit(Command::Discard(parse_id(&ask.rest_text())?))
}

fn parse_id(text: &str) -> Result<Box<LostId>, Error> {
    let id = json::base64_url_decode(text).and_then(|it| cbor::decode(&it).ok());
    id.ok_or_else(|| Error::bad("Invalid ID of a lost change"))
}

pub(super) fn write_member(ask: &Ask<'_>) -> Result<Plan, Error> {
    let member = cbor::decode(&ask.request.body).map_err(|_| Error::bad(NOT_LOST))?;
    ask.commit(Command::Register(datacenter(ask)?, member))
}

/// The request of the server `node` that creates or deletes a global row. `None`: the command does neither.
pub fn acl_row_request(
    state: &Snapshot,
    command: &acl::Command,
    node: &str,
) -> Option<OwnedRequest> {
    let (row, is_deletion) = if let acl::Command::Create(row) = command {
        (row.without_sealed(), false)
    } else if let acl::Command::Delete(key) = command {
        (state.all().acl_row(*key)?.without_sealed(), true)
    } else {
        return None;
    };
    let body = cbor::encode(&AclRow { row, exists: is_deletion, is_deletion });
    Some(Request::new(Method::Put, ACL_ROW, "", body).to_owned(node))
}

pub(super) fn write_acl_row(ask: &Ask<'_>) -> Result<Plan, Error> {
    if !ask.context.acl.is_on() {
        return Err(Error::NoAcl);
    }
    let body = cbor::decode::<AclRow>(&ask.request.body).ok().filter(|it| it.row.is_global());
    let AclRow { row, exists, is_deletion } = body.ok_or_else(|| Error::bad(NOT_LOST))?;
    // A sealed credential must not be combined with another issuer.
    let row = row.without_sealed();
    ask.commit(if is_deletion {
        acl::Command::Delete(row.key())
    } else if exists {
        acl::Command::Update(row.into())
    } else {
        acl::Command::Create(row.into())
    })
}

const ACL_ROW: &str = "/v1/federation/acl-row";

const NOT_LOST: &str = "The body is not that of a lost change";

/// An answer that has reached one of these limits gets no further change.
const CHANGES_MAX: usize = 1_000;
const LEN_MAX: usize = 1 << 20;
