//! The global rows of the clients, and the requests that read and write them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::Value as Json;
use tribune_api::federation::LostChange;
use tribune_api::http::{Method, OwnedRequest};
use tribune_base::id::Uuid;
use tribune_base::json;
use tribune_base::secret::Secret;
use tribune_state::Snapshot;
use tribune_state::acl::Kind;

use super::site::{Site, request, text_of};

/// A key in the shared folder, or a global token.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Row {
    Key(u64),
    Token(u64),
}

/// The number in a key, or that of a token. No two clients write the same one. `None`: the row is deleted.
pub(super) type Value = Option<u64>;

/// The rows that exist.
pub(super) type Rows = BTreeMap<Row, u64>;

/// The answer to the read of a row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found {
    pub(super) value: Value,
    /// For `cas`.
    pub(super) index: u64,
}

impl Row {
    /// Reads the row in the datacenter of a server. A token is read by using it.
    pub(super) async fn read(self, site: &Site, server: usize) -> Option<Found> {
        let missing = Found { value: None, index: 0 };
        match self {
            Self::Key(number) => {
                let answer = site.get(server, &format!("/v1/kv/{}", key_name(number))).await?;
                if answer.status != 200 {
                    return (answer.status == 404).then_some(missing);
                }
                let row = &parse(&answer.body)[0];
                let index = row["ModifyIndex"].as_u64().expect("a key has an index");
                Some(Found { value: Some(decode(&row["Value"])), index })
            }
            Self::Token(number) => {
                let mut request = request(Method::Get, "/v1/acl/token/self", Bytes::new());
                request.token = Some(Secret(secret(number).to_string()));
                let answer = site.read(server, request).await?;
                if answer.status != 200 {
                    return text_of(&answer).contains("ACL not found").then_some(missing);
                }
                Some(Found { value: Some(number), index: 0 })
            }
        }
    }

    /// The request that gives the row a value. With `cas`, a key must have this index.
    pub(super) fn write(self, value: Value, cas: Option<u64>) -> OwnedRequest {
        let cas = cas.map(|it| format!("?cas={it}")).unwrap_or_default();
        let (target, body) = match (self, value) {
            (Self::Key(number), _) => {
                (format!("/v1/kv/{}{cas}", key_name(number)), value.map(|it| it.to_string()))
            }
            (Self::Token(number), Some(_)) => {
                let (accessor, secret) = (accessor(number), secret(number));
                let body = format!(r#"{{"AccessorID":"{accessor}","SecretID":"{secret}"}}"#);
                ("/v1/acl/token".to_owned(), Some(body))
            }
            (Self::Token(number), None) => (format!("/v1/acl/token/{}", accessor(number)), None),
        };
        let method = if body.is_some() { Method::Put } else { Method::Delete };
        request(method, &target, body.unwrap_or_default().into())
    }

    /// The row and the value of a lost change, if it is about a row of the clients.
    pub(super) fn of_lost(change: &LostChange) -> Option<(Self, Value)> {
        let exists = !change.is_deletion;
        match &*change.kind {
            "key" => {
                let body = Json::from(&*change.repetition.body);
                Some((Self::key(&change.name)?, exists.then(|| decode(&body))))
            }
            "token" => token_number(&change.name).map(|it| (Self::Token(it), exists.then_some(it))),
            _ => None,
        }
    }

    /// Its value in a backup.
    pub(super) fn value_in(self, backup: &Snapshot) -> Value {
        match self {
            Self::Key(number) => {
                let row = backup.all().kv_get(key_name(number).as_bytes()).1?;
                Some(number_in(row.value()))
            }
            Self::Token(number) => {
                backup.all().acl_row((Kind::Token, accessor(number))).map(|_| number)
            }
        }
    }

    fn key(name: &str) -> Option<Self> {
        let number = name.strip_prefix(KEYS)?.parse();
        Some(Self::Key(number.expect("the name of a key is a number")))
    }
}

/// The operation of a transaction that gives a key a value. With `cas`, the key must have this index.
pub(super) fn operation(key: u64, value: Value, cas: Option<u64>) -> Json {
    let verb = match (value, cas) {
        (Some(_), Some(_)) => "cas",
        (Some(_), None) => "set",
        (None, Some(_)) => "delete-cas",
        (None, None) => "delete",
    };
    let value = value.map(|it| json::base64(it.to_string().as_bytes()));
    let (key, index) = (key_name(key), cas.unwrap_or(0));
    serde_json::json!({ "KV": { "Verb": verb, "Key": key, "Value": value, "Index": index } })
}

/// Reads all rows in the datacenter of a server.
pub(super) async fn read_all(site: &Site, server: usize) -> Option<Rows> {
    let mut rows = Rows::new();
    let keys = site.get(server, &format!("/v1/kv/{KEYS}?recurse")).await?;
    if keys.status == 200 {
        for row in json::items(&parse(&keys.body)) {
            rows.insert(Row::key(row["Key"].as_str()?)?, decode(&row["Value"]));
        }
    } else if keys.status != 404 {
        return None;
    }
    if site.plan.has_acl {
        let tokens = site.get(server, "/v1/acl/tokens").await.filter(|it| it.status == 200)?;
        for token in json::items(&parse(&tokens.body)) {
            rows.extend(token_number(token["AccessorID"].as_str()?).map(|it| (Row::Token(it), it)));
        }
    }
    Some(rows)
}

fn parse(body: &[u8]) -> Json {
    serde_json::from_slice(body).expect("the answer is JSON")
}

fn decode(value: &Json) -> u64 {
    number_in(&json::base64_decode(value.as_str().unwrap_or_default()).unwrap_or_default())
}

/// Zero, which no client writes, stands for all that is no number.
fn number_in(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).parse().unwrap_or(0)
}

fn key_name(number: u64) -> String {
    format!("{KEYS}{number}")
}

fn accessor(number: u64) -> Uuid {
    Uuid(ACCESSORS + u128::from(number))
}

fn secret(number: u64) -> Uuid {
    Uuid(SECRETS + u128::from(number))
}

fn token_number(accessor: &str) -> Option<u64> {
    let Uuid(id) = accessor.parse().ok()?;
    id.checked_sub(ACCESSORS)?.try_into().ok()
}

pub(super) const FOLDER: &str = "shared/";

/// The keys of which the history knows.
const KEYS: &str = "shared/keys/";

const ACCESSORS: u128 = 0xacce_5500 << 96;
const SECRETS: u128 = 0x5ec2_e700 << 96;
