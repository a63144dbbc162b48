//! The requests of users. Each version of a row has a unique number, as the flags of a key or the port of an
//! instance, so the numbers in a response say which rows it has.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

use tribune_api::dns::ForwardedQuestion;
use tribune_api::http::Method::{self, Delete, Get, Put};
use tribune_api::http::{self, OwnedRequest, Response};
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_state::acl::Kind;

use super::secrets::MARK;
use crate::time::SimTime;
use crate::world::host::config::DATACENTERS;
use crate::world::host::dns;

/// A token, by the order of creation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::world) struct Token(pub(super) usize);

impl Token {
    /// The management token, which never changes.
    pub(super) const ROOT: Self = Self(0);

    /// The number of tokens at the start.
    pub(super) const FIRST_COUNT: usize = 5;

    pub(super) const fn for_dns(host: usize) -> Self {
        Self(host % Self::FIRST_COUNT)
    }

    pub(super) const fn accessor(self) -> Uuid {
        Uuid(0xacce_5500 << 96 | self.0 as u128)
    }

    pub(super) fn secret(self) -> Secret {
        Secret(format!("{MARK}-0000-4000-8000-{:012}", self.0))
    }
}

type Name = &'static str;

/// What a client asks for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Action {
    Get(Name),
    List(Name),
    /// A piece of the stream of changed keys, after this index.
    Changes(Index),
    Health(Name),
    Dns(Name),
    /// Executes one of [`QUERIES`].
    Execute(usize),
    Tokens,
    /// Asks the agent of this node for its version.
    Version(String),
    Set(Name),
    DeleteTree(Name),
    /// Sets two keys in a transaction.
    SetBoth(Name, Name),
    /// Registers an instance on a node in the catalog.
    Register(Name, Name),
    RegisterAtAgent(Name),
    /// Writes one of [`QUERIES`] again.
    Define(usize),
    Manage(Change),
}

/// A change of a token, policy or role.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Change {
    pub(super) kind: Kind,
    /// `None`: the row is new.
    pub(super) id: Option<Uuid>,
    /// The members of a JSON object. `None`: the row is deleted.
    pub(super) fields: Option<String>,
    /// The row, if it is a token.
    pub(super) token: Option<Token>,
}

/// A request, and what the oracles know about it.
#[derive(Clone, Debug)]
pub(super) struct Request {
    pub(super) serial: usize,
    pub(super) host: usize,
    /// The datacenter that the request names.
    pub(super) datacenter: usize,
    pub(super) token: Option<Token>,
    pub(super) action: Action,
    /// `stale`, `consistent`, or empty.
    pub(super) consistency: Name,
    /// The setting of this name, for a DNS question.
    pub(super) max_stale: Option<Duration>,
    pub(super) blocks: bool,
    pub(super) sent: SimTime,
    /// The newest indexes of the datacenters at that time.
    pub(super) indexes: [Index; 2],
    /// Whether a server was in the permissive mode since then.
    pub(super) may_be_permissive: bool,
    /// The index of the oldest state in which a server has made an attempt.
    pub(super) oldest: Index,
    /// The indexes of the states from which servers have answered.
    pub(super) sources: Vec<Index>,
    pub(super) is_committed: bool,
    /// What the new servers of a rebuilt primary datacenter have answered.
    pub(super) verdicts_after_rebuild: Vec<Verdict>,
}

/// The meaning of a response.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Verdict {
    UnknownToken,
    Denied,
    /// With the numbers of the rows.
    Permitted(BTreeSet<u64>),
}

impl Action {
    pub(super) const fn is_at_agent(&self) -> bool {
        matches!(self, Self::Version(_) | Self::RegisterAtAgent(_))
    }

    /// Whether it causes an entry that names its client.
    pub(super) const fn is_write(&self) -> bool {
        matches!(
            self,
            Self::Set(_)
                | Self::DeleteTree(_)
                | Self::SetBoth(..)
                | Self::Register(..)
                | Self::Define(_)
        )
    }

    /// Whether the request needs a log entry of its own.
    pub(super) const fn is_logged(&self) -> bool {
        self.is_write() || matches!(self, Self::Manage(_) | Self::Define(_))
    }

    pub(super) const fn may_block(&self) -> bool {
        matches!(self, Self::Get(_) | Self::List(_) | Self::Health(_))
    }

    /// Whether it finds its rows in the secondary datacenter.
    pub(super) fn fails_over(&self) -> bool {
        matches!(self, Self::Execute(n) if QUERIES[*n].0 == FAR)
    }

    /// The method, path, query and body. Written rows get this number, and the next one.
    pub(super) fn http(&self, number: u64, has_tokens: bool) -> (Method, String, String, String) {
        let set =
            |key, flags| format!(r#"{{"KV":{{"Verb":"set","Key":"{key}","Flags":{flags}}}}}"#);
        let empty = String::new();
        let (method, target, body) = match self {
            Self::Get(key) => (Get, format!("kv/{key}"), empty),
            Self::List(prefix) => (Get, format!("kv/{prefix}?recurse"), empty),
            Self::Changes(after) => {
                (Get, format!("changes/kv/p/?stream=more&index={after}&wait={WAIT}"), empty)
            }
            Self::Health(service) => (Get, format!("health/service/{service}"), empty),
            Self::Dns(_) => unreachable!("a DNS question is no HTTP request"),
            Self::Execute(n) => (Get, format!("query/q{n}/execute"), empty),
            Self::Tokens => (Get, "acl/tokens".into(), empty),
            Self::Version(_) => (Get, "agent/version".into(), empty),
            Self::Set(key) => (Put, format!("kv/{key}?flags={number}"), empty),
            Self::DeleteTree(prefix) => (Delete, format!("kv/{prefix}?recurse"), empty),
            Self::SetBoth(a, b) => {
                (Put, "txn".into(), format!("[{},{}]", set(a, number), set(b, number + 1)))
            }
            Self::Register(node, service) => {
                let node =
                    format!(r#""Node":"{node}","ID":"{}","Address":"10.9.9.9""#, node_id(node));
                let body =
                    format!(r#"{{{node},"Service":{{"Service":"{service}","Port":{number}}}}}"#);
                (Put, "catalog/register".into(), body)
            }
            Self::RegisterAtAgent(name) => (
                Put,
                "agent/service/register".into(),
                format!(r#"{{"Name":"{name}","Port":{number}}}"#),
            ),
            Self::Define(n) => {
                let (service, token) = QUERIES[*n];
                let (token, others) = (
                    token.filter(|_| has_tokens).map_or(empty, |it| it.secret().0),
                    u8::from(service == FAR),
                );
                let rules =
                    format!(r#"{{"Service":"{service}","Failover":{{"NearestN":{others}}}}}"#);
                let body = format!(r#"{{"Name":"q{n}","Token":"{token}","Service":{rules}}}"#);
                (Put, format!("query/{}", Uuid(*n as u128 + 1)), body)
            }
            Self::Manage(Change { kind, id, fields, .. }) => {
                let target = format!(
                    "acl/{}{}",
                    kind.name(),
                    id.map_or_else(String::new, |it| format!("/{it}"))
                );
                match fields {
                    Some(it) => (Put, target, format!(r#"{{"Description":"{number}",{it}}}"#)),
                    None => (Delete, target, empty),
                }
            }
        };
        let (path, query) = target.split_once('?').unwrap_or((&target, ""));
        (method, format!("/v1/{path}"), query.into(), body)
    }
}

impl Request {
    /// The number of the row that the request writes. Lower ones are those of the first rows.
    pub(super) const fn number(&self) -> u64 {
        100 + 2 * self.serial as u64
    }

    /// The address of the client. It identifies the request in other agents and in the log.
    pub(super) fn address(&self) -> IpAddr {
        Ipv4Addr::from(FIRST_ADDRESS + self.serial as u32).into()
    }

    pub(super) fn http(&self, has_tokens: bool) -> OwnedRequest {
        let (method, path, mut query, body) = self.action.http(self.number(), has_tokens);
        query += &format!("&dc={}&{}", DATACENTERS[self.datacenter], self.consistency);
        if self.blocks {
            query += &format!("&index={}&wait={WAIT}", self.indexes[self.datacenter]);
        }
        let request = http::Request::new(method, &path, &query, body.into()).to_owned("");
        OwnedRequest {
            token: self.token.map(Token::secret),
            remote: Some(self.address()),
            ..request
        }
    }

    pub(super) fn question(&self, service: &str) -> ForwardedQuestion {
        let name = format!("{service}.service.{}", DATACENTERS[self.datacenter]);
        let mut question = dns::question(name, self.address());
        question.token =
            self.token.filter(|it| *it != Token::for_dns(self.host)).map(Token::secret);
        question.zone.allow_stale = self.consistency == "stale";
        question.zone.max_stale = self.max_stale;
        question
    }

    /// `None`: the request has failed for another reason than its token.
    pub(super) fn verdict(&self, response: &Response) -> Option<Verdict> {
        let text = String::from_utf8_lossy(&response.body);
        let numbers = |field| {
            let digits =
                text.split(field).skip(1).filter_map(|it: &str| it.split([',', '}']).next());
            digits.filter_map(|it| it.parse().ok()).collect()
        };
        let rows = match (response.status, &self.action) {
            (403, _) if text == "ACL not found" => return Some(Verdict::UnknownToken),
            (403 | 409, _) if text.contains("Permission denied") => return Some(Verdict::Denied),
            (200, _) if text.starts_with("event: compacted") => return None,
            (200 | 404, Action::Get(_) | Action::List(_) | Action::Changes(_)) => {
                numbers(r#""Flags":"#)
            }
            (200, Action::Health(_) | Action::Execute(_)) => numbers(r#""Port":"#),
            (200, Action::Dns(_)) => {
                text.split(['[', ',', ' ', ']']).filter_map(|it| it.parse().ok()).collect()
            }
            (200, _) => BTreeSet::new(),
            _ => return None,
        };
        Some(Verdict::Permitted(rows))
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { serial, host, token, action, consistency, .. } = self;
        let (datacenter, blocks) =
            (DATACENTERS[self.datacenter], if self.blocks { "blocking" } else { "" });
        write!(
            f,
            "#{serial} {action:?} {consistency} {blocks} for {datacenter} at n{} with {token:?}",
            host + 1
        )
    }
}

/// The serial number of a user's request from this address. `None`: the client is no user.
pub(in crate::world) fn user_at(address: Option<IpAddr>) -> Option<usize> {
    let IpAddr::V4(address) = address? else { return None };
    Some(address.to_bits().checked_sub(FIRST_ADDRESS)? as usize)
}

/// The id of one of [`NODES`].
pub(super) fn node_id(name: &str) -> Uuid {
    Uuid(name.bytes().map(u128::from).sum())
}

/// The rows of users have other names than those of scripts.
pub(super) const KEYS: [Name; 4] = ["p/a/1", "p/a/2", "p/a/b/1", "p/c"];
pub(super) const PREFIXES: [Name; 3] = ["p/", "p/a/", "p/a/b/"];
pub(super) const SERVICES: [Name; 2] = ["wiki", "SQL"];

/// The services that users register at agents.
pub(super) const AGENT_SERVICES: [Name; 2] = ["worker", "mail"];

/// The nodes without an agent.
pub(super) const NODES: [Name; 2] = ["e1", "E2"];

/// The service that only the secondary datacenter has.
pub(super) const FAR: Name = "far";

/// The service and the token of each prepared query.
pub(super) const QUERIES: [(Name, Option<Token>); 3] =
    [("wiki", None), ("SQL", Some(Token(1))), (FAR, None)];

/// How long a blocking query waits.
const WAIT: &str = "800ms";

/// The address of the operator, and of the clients with scripts.
pub(in crate::world) const SCRIPT_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

const FIRST_ADDRESS: u32 = Ipv4Addr::new(172, 16, 0, 0).to_bits();
