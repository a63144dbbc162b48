//! `/v1/operator/keyring`: the encryption keys of the gossip pools.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::ask::{Ask, parse_bool};
use crate::plan::{Plan, PoolCall};
use crate::wire::body::{self, Field};
use crate::wire::error::{self, Error};
use crate::wire::http::Response;
use crate::wire::json::{Json, object};

/// A request about the keys.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct KeyringCall {
    /// The operation that each member executes.
    pub operation: KeyringOperation,
    /// How many other members relay each response, up to 5.
    pub relays: usize,
    /// Whose members are asked.
    pub pools: Pools,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
}

/// The pools that a request is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Pools {
    /// The WAN pool, and those of all datacenters.
    All,
    /// The pool of this datacenter.
    Lan,
    /// The WAN pool.
    Wan,
}

/// An operation of a member on its keys. Keys are in base64, as the client sent them.
#[derive(Clone, Eq, PartialEq, Encode, Decode)]
pub enum KeyringOperation {
    /// List them.
    #[n(1)]
    List,
    /// Accept messages with this key too.
    #[n(2)]
    Install(#[n(0)] String),
    /// Encrypt with this key.
    #[n(3)]
    Use(#[n(0)] String),
    /// Remove this key.
    #[n(4)]
    Remove(#[n(0)] String),
}

/// The response of a member: its keys, the primary one first, or the reason of a failure.
pub type KeyringResult = Result<Vec<String>, String>;

/// The responses of a pool.
#[derive(Clone, Debug, Default, Eq, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct PoolKeys {
    /// Whether this is the pool of all datacenters' servers.
    #[n(1)]
    pub wan: bool,
    /// The datacenter of the pool, if it is not the WAN pool.
    #[n(2)]
    pub datacenter: String,
    /// How many members were alive when the request was sent.
    #[n(3)]
    pub members: usize,
    /// How many of them have responded, with success or a failure.
    #[n(4)]
    pub answered: usize,
    /// How many members have each key.
    #[n(5)]
    pub installed: BTreeMap<String, u64>,
    /// How many members encrypt with each key.
    #[n(6)]
    pub primary: BTreeMap<String, u64>,
    /// How many members failed.
    #[n(7)]
    pub failed: usize,
    /// The reasons of some failures and missing responses, by the name of the member.
    #[n(8)]
    pub failures: BTreeMap<String, String>,
}

impl KeyringOperation {
    /// The key of the request.
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::List => None,
            Self::Install(key) | Self::Use(key) | Self::Remove(key) => Some(key),
        }
    }
}

/// Omits the key, which must not appear in logs.
impl std::fmt::Debug for KeyringOperation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::List => "List",
            Self::Install(_) => "Install",
            Self::Use(_) => "Use",
            Self::Remove(_) => "Remove",
        })
    }
}

impl KeyringCall {
    /// The response to the client after all `pools` have finished. If one member failed or did not
    /// respond, the whole request fails: the client must not use a key that some members lack.
    pub fn answer(&self, pools: &[PoolKeys]) -> Response {
        let errors: Vec<_> = pools.iter().flat_map(PoolKeys::errors).collect();
        if !errors.is_empty() {
            return Error::Keyring(error::list(&errors)).into();
        }
        if self.operation != KeyringOperation::List {
            return Response::empty(200);
        }
        Json::of(pools).response(self.pretty)
    }

    /// The response if the request was not sent to any member, because it is invalid.
    pub fn refuse(&self, pools: &[PoolKeys], reason: &str) -> Response {
        let errors: Vec<_> =
            pools.iter().map(|it| format!("{} error: {reason}", it.name())).collect();
        Error::Keyring(error::list(&errors)).into()
    }
}

impl PoolKeys {
    /// Adds the response of a member. Each member responds once.
    pub fn add_response(&mut self, member: &str, answer: KeyringResult) {
        self.answered += 1;
        match answer {
            Ok(keys) => {
                if let Some(first) = keys.first() {
                    *self.primary.entry(first.clone()).or_default() += 1;
                }
                for key in keys {
                    *self.installed.entry(key).or_default() += 1;
                }
            }
            Err(reason) => {
                self.failed += 1;
                self.failures.insert(member.to_owned(), reason);
            }
        }
    }

    /// The result if the request could not be sent to this pool: a failure of `member`.
    #[must_use]
    pub fn unsent(mut self, member: &str, reason: impl Into<String>) -> Self {
        self.members = self.members.max(1);
        self.add_response(member, Err(reason.into()));
        self
    }

    fn name(&self) -> String {
        if self.wan { "WAN".to_owned() } else { format!("{} (LAN)", self.datacenter) }
    }

    fn errors(&self) -> Vec<String> {
        let Self { members, answered, failed, .. } = self;
        let name = self.name();
        let head = if *failed != 0 {
            format!("{name} error: {failed}/{members} nodes reported failure")
        } else if answered < members {
            format!("{name} error: {answered}/{members} nodes reported success")
        } else {
            return Vec::new();
        };
        let failures = self.failures.iter().map(|(node, reason)| format!("{node}: {reason}"));
        std::iter::once(head).chain(failures).collect()
    }
}

object! { PoolKeys, it =>
    "WAN": it.wan,
    "Datacenter": it.datacenter,
    "Segment": "",
    "Keys": it.installed,
    "PrimaryKeys": it.primary,
    "NumNodes": it.members,
}

pub(crate) fn list(ask: &Ask<'_>) -> Result<Plan, Error> {
    plan(ask, |_| Ok(KeyringOperation::List))
}

/// The plan for an `operation` about the key in the body.
pub(crate) fn change(
    ask: &Ask<'_>,
    operation: fn(String) -> KeyringOperation,
) -> Result<Plan, Error> {
    plan(ask, |ask| key(ask).map(operation))
}

fn plan(
    ask: &Ask<'_>,
    operation: impl FnOnce(&Ask<'_>) -> Result<KeyringOperation, Error>,
) -> Result<Plan, Error> {
    let relays = ask.filled("relay-factor").map_or(Ok(0), relay_factor)?;
    let local_only = match ask.filled("local-only") {
        Some(text) => parse_bool(text).ok_or_else(|| {
            let reason = format!("strconv.ParseBool: parsing {text:?}: invalid syntax");
            Error::bad(format!("Bad request: Error parsing local-only: {reason}"))
        })?,
        None => false,
    };
    let operation = operation(ask)?;
    if local_only && operation != KeyringOperation::List {
        return Err(Error::bad(
            "Bad request: Invalid use of local-only: local-only can only be set for list requests",
        ));
    }
    let pretty = ask.pretty();
    let pools = if local_only { Pools::Lan } else { Pools::All };
    Ok(Plan::Pool(PoolCall::Keyring(KeyringCall { operation, relays, pools, pretty })))
}

fn relay_factor(text: &str) -> Result<usize, Error> {
    let Ok(relays) = text.parse::<i64>() else {
        let reason = format!("strconv.Atoi: parsing {text:?}: invalid syntax");
        return Err(Error::bad(format!("Bad request: Error parsing relay factor: {reason}")));
    };
    usize::try_from(relays).ok().filter(|it| *it <= RELAYS_MAX).ok_or_else(|| {
        let range = format!("[0, {RELAYS_MAX}]");
        let what = "Invalid relay-factor: Relay factor must be in range:";
        Error::bad(format!("Bad request: {what} {range}"))
    })
}

fn key(ask: &Ask<'_>) -> Result<String, Error> {
    let read = || {
        let (body, mut key) = (body::parse(&ask.request.body)?, String::new());
        Field::body(&body).each("keyringArgs", |name, field| {
            if name == "key" {
                key = field.string()?;
            }
            Ok(name == "key")
        })?;
        Ok(key)
    };
    read().map_err(|error: Error| Error::bad(format!("Bad request: {error}")))
}

const RELAYS_MAX: usize = 5;

#[cfg(test)]
mod tests {
    use super::*;

    fn call(operation: KeyringOperation) -> KeyringCall {
        KeyringCall { operation, relays: 0, pools: Pools::All, pretty: false }
    }

    fn pool(wan: bool, members: usize, answers: &[(&str, KeyringResult)]) -> PoolKeys {
        let datacenter = "dc1".to_owned();
        let mut pool = PoolKeys { wan, datacenter, members, ..PoolKeys::default() };
        answers.iter().for_each(|(name, it)| pool.add_response(name, it.clone()));
        pool
    }

    fn keys(keys: &[&str]) -> KeyringResult {
        Ok(keys.iter().map(|it| (*it).to_owned()).collect())
    }

    fn text(response: &Response) -> String {
        String::from_utf8(response.body.to_vec()).unwrap()
    }

    #[test]
    fn the_list_counts_the_members_with_properties_from_key() {
        let lan = pool(false, 2, &[("a", keys(&["x", "y"])), ("b", keys(&["y", "x"]))]);
        let wan = pool(true, 1, &[("a.dc1", keys(&["x"]))]);
        let response = call(KeyringOperation::List).answer(&[wan, lan]);
        assert_eq!(
            text(&response),
            r#"[{"WAN":true,"Datacenter":"dc1","Segment":"","Keys":{"x":1},"PrimaryKeys":{"x":1},"NumNodes":1},{"WAN":false,"Datacenter":"dc1","Segment":"","Keys":{"x":2,"y":2},"PrimaryKeys":{"x":1,"y":1},"NumNodes":2}]"#
        );
    }

    #[test]
    fn a_failure_of_one_member_fails_the_request() {
        let reason = Err("Removing the primary key is not allowed".to_owned());
        let lan = pool(false, 2, &[("a", reason), ("b", keys(&[]))]);
        let response = call(KeyringOperation::Remove("x".to_owned())).answer(&[lan]);
        assert_eq!(response.status, 500);
        assert_eq!(
            text(&response),
            "2 errors occurred:\n\t* dc1 (LAN) error: 1/2 nodes reported failure\n\t* a: Removing \
             the primary key is not allowed\n\n"
        );
    }

    #[test]
    fn a_member_without_a_response_fails_the_request() {
        let lan = pool(false, 3, &[("a", keys(&[])), ("b", keys(&[]))]);
        let response = call(KeyringOperation::Install("x".to_owned())).answer(&[lan]);
        let want = "1 error occurred:\n\t* dc1 (LAN) error: 2/3 nodes reported success\n\n";
        assert_eq!((response.status, text(&response)), (500, want.to_owned()));
    }

    #[test]
    fn the_debug_text_omits_the_key() {
        assert_eq!(format!("{:?}", KeyringOperation::Install("secret".to_owned())), "Install");
    }
}
