//! `?cached` and `?stale`: when an agent may answer its client from a view, or with an earlier answer of the servers.
//!
//! The servers answer a request for a page, with `?near` or for another datacenter, a blocking query for a prefix
//! without keys, and a request whose token may not read the whole prefix, or the service and all nodes. An entry's
//! index does not go back when the agent changes its server. Access is checked for each token, but the data is stored
//! once. A server confirms the entries in use about once a second, with one call for the agent's whole cache.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::from_slice;
use tribune_base::secret::Digest;
use tribune_base::time::Duration;

use crate::endpoint::{Kind, Listing, Route};
use crate::plan::{self, Caller, Consistency, Context, Plan, Read};
use crate::repeated::lacks_datacenters;
use crate::v1::acl::{AgentToken, DownPolicy};
use crate::wire::error::{Error, Outcome};
use crate::wire::http::{Method, Request, Response};
use crate::wire::parameter::{decode, pairs, signed_duration};

/// How a request may use the views of a client agent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ViewTerms {
    /// Whether the request has `?cached`, so that its response has the header `X-Cache`.
    pub is_cached: bool,
    /// How far behind the leader the view may be.
    pub max_stale: Option<Duration>,
}

impl ViewTerms {
    /// The terms of a request with this plan. `None`: only a server may answer it.
    pub fn of(request: &Request<'_>, read: &Read, context: &Context) -> Option<Self> {
        let value = |name| pairs(request.query).find(|it| it.0 == name).map(|it| it.1);
        let is_cached = context.use_cache && value("cached").is_some();
        // Servers ignore this parameter for keys, as the original does.
        let asked = || signed_duration(&decode(value("max_stale")?))?;
        (read.consistency == Consistency::Stale || is_cached && value("leader").is_none())
            .then(|| Self { is_cached, max_stale: read.max_stale.or_else(asked) })
    }

    /// The parameters of a request with `?cached`, with the limits of its header `Cache-Control` among them. `None`:
    /// no view can answer the request.
    ///
    /// # Errors
    ///
    /// The header is invalid.
    pub fn parameters(
        request: &Request<'_>,
        cache_control: &str,
        context: &Context,
    ) -> Result<Option<String>, Error> {
        let Plan::Read(read) = plan::plan(request, &Caller::UNRESTRICTED, context) else {
            return Ok(None);
        };
        let is_cached = Self::of(request, &read, context).is_some_and(|it| it.is_cached);
        if !is_cached || read.query.subject().is_none() {
            return Ok(None);
        }
        let (fresh, fallback) = limits(cache_control)?;
        Ok(Some(match fresh.max(fallback).as_secs() {
            0 => format!("{}&leader", request.query),
            seconds => format!("{}&max_stale={}s", request.query, seconds.min(u32::MAX.into())),
        }))
    }
}

/// Requests share an answer only if their keys are equal.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Key {
    token: Option<Digest>,
    /// The path and the datacenter, the parameters that select rows there, and the other parameters.
    target: [Digest; 3],
    /// The address of the client, by which a prepared query may sort.
    client: Option<IpAddr>,
    listing: Listing,
}

/// Whether a body lists no rows. Decoding it as an empty list fails at its first row.
fn is_empty(listing: Listing, body: &[u8]) -> bool {
    type NoRows = Option<[IgnoredAny; 0]>;
    #[derive(Deserialize)]
    struct Execution {
        #[serde(rename = "Nodes")]
        _nodes: NoRows,
    }
    if listing == Listing::Execution {
        from_slice::<Execution>(body).is_ok()
    } else if matches!(listing, Listing::NodeServices | Listing::Intentions) {
        from_slice::<Option<BTreeMap<String, NoRows>>>(body).is_ok()
    } else {
        matches!(body.trim_ascii_end(), b"[]" | b"{}" | b"null")
    }
}

/// How a request that no view can answer may use the cache. The age of an answer counts from the request to the servers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Policy {
    /// Identifies the answer.
    pub key: Key,
    /// A younger answer is used without a request to the servers.
    pub fresh: Duration,
    /// A younger answer is used if the servers do not answer.
    pub fallback: Duration,
}

/// The earlier answers that a response proves wrong, whether or not its request has `?cached`.
#[derive(Clone, Debug)]
pub struct Retraction {
    /// The least of their keys.
    first: Key,
    /// How many parts of the target they have in common.
    depth: usize,
}

impl Key {
    /// Whether the response is like that for an unknown name, also from a template of prepared queries.
    pub fn lists_nothing(&self, response: &Response) -> bool {
        is_empty(self.listing, &response.body)
    }

    /// The key of a request, and whether any parameter selects rows.
    fn of(request: &Request<'_>, listing: Listing, context: &Context) -> (Self, bool) {
        let (mut parts, mut params) =
            ([vec![request.path], Vec::new(), Vec::new()], Vec::from_iter(pairs(request.query)));
        // The first one of a repeated parameter counts, so those keep their order.
        params.sort_by_key(|it| it.0);
        for (name, value) in params {
            match name {
                "dc" if ["", &*context.datacenter].contains(&value) => {}
                "dc" | "keys" | "recurse" => parts[0].extend([name, value]),
                _ => parts[1 + usize::from(UNSELECTIVE.contains(&name))].extend([name, value]),
            }
        }
        let default = || Some(context.acl.token(&[AgentToken::Default])?.digest);
        let key = Self {
            token: request.token.map(|it| it.digest()).or_else(default),
            target: parts.each_ref().map(|it| digest(it)),
            client: request
                .forwarded_for
                .or(request.remote)
                .filter(|_| listing == Listing::Execution),
            listing,
        };
        (key, !parts[1].is_empty())
    }
}

/// The digest of a list of texts. Most lists of parameters are empty.
fn digest(texts: &[&str]) -> Digest {
    // No text has this byte.
    let parts: Vec<&[u8]> = texts.iter().flat_map(|it| [it.as_bytes(), &[0xff]]).collect();
    if parts.is_empty() { Digest::default() } else { Digest::of(&parts) }
}

impl Retraction {
    /// A quick test that most responses fail.
    #[inline]
    pub fn is_possible(route: &Route, response: &Response) -> bool {
        let lists_nothing = |it| it != Listing::Keys && is_empty(it, &response.body);
        matches!(response.outcome(), Outcome::Denied | Outcome::NotFound)
            || response.outcome() == Outcome::Answered && route.cached.is_some_and(lists_nothing)
    }

    /// Finds out what a response proves wrong.
    pub fn of(request: &Request<'_>, response: &Response, context: &Context) -> Option<Self> {
        let is_doubtful = lacks_datacenters(response)
            || response.meta.is_some_and(|it| !it.known_leader)
            || response.headers.iter().any(|it| it.0 == "Age");
        let route = request.route();
        if is_doubtful || !Self::is_possible(&route, response) {
            return None;
        }
        let (mut first, selects) =
            Key::of(request, route.cached.unwrap_or(Listing::Other), context);
        let is_denied = response.outcome() == Outcome::Denied;
        // The refusal of a known token has its accessor. Other datacenters know no local token, and the endpoints of
        // access control may be about another token.
        let is_token_unknown = is_denied
            && response.accessor.is_none()
            && (!route.needs_acl || matches!(route.kind, Kind::OwnToken | Kind::AgentToken))
            && is_local(request, context);
        if first.token.is_some() && is_token_unknown {
            return Some(Self::of_token(first.token));
        }
        let depth = if selects && !is_denied { 2 } else { 1 };
        first.target[depth..].fill(Digest(Default::default()));
        (request.method == Method::Get)
            .then_some(Self { first: Key { client: None, ..first }, depth })
    }

    /// All answers of a token that the servers do not know.
    pub fn of_token(token: Option<Digest>) -> Self {
        let target = [Digest(Default::default()); 3];
        Self { first: Key { token, target, client: None, listing: Listing::Other }, depth: 0 }
    }

    /// Whether all answers of a token, or of the anonymous one, are wrong.
    pub const fn is_of_token(&self) -> bool {
        self.depth == 0
    }

    /// The token, if all its answers are wrong.
    pub fn token(&self) -> Option<Digest> {
        self.first.token.filter(|_| self.depth == 0)
    }

    /// The wrong ones among these answers.
    pub fn among<'a, T>(
        &self,
        all: &'a BTreeMap<Key, T>,
    ) -> impl Iterator<Item = (&'a Key, &'a T)> {
        let Self { first, depth } = self;
        all.range(first..).take_while(|(it, _)| {
            it.token == first.token && it.target.starts_with(&first.target[..*depth])
        })
    }
}

/// Whether a request may have the parameter `cached`.
pub fn may_be_asked(query: &str) -> bool {
    !query.is_empty() && query.contains("cached")
}

/// Whether a request names no other datacenter.
pub(crate) fn is_local(request: &Request<'_>, context: &Context) -> bool {
    pairs(request.query).all(|it| it.0 != "dc" || ["", &*context.datacenter].contains(&it.1))
}

impl Policy {
    /// The policy for a request with this header `Cache-Control`. `None`: the request does not concern the cache.
    ///
    /// # Errors
    ///
    /// The header is invalid.
    pub fn of(
        request: &Request<'_>,
        cache_control: &str,
        context: &Context,
        is_server: bool,
    ) -> Result<Option<Self>, Error> {
        let Some(listing) = request.route().cached else { return Ok(None) };
        let params = crate::wire::parameter::parse(request.query);
        let has = |name: &str| params.iter().any(|it| it.0 == name);
        let is_key = listing == Listing::Keys;
        let is_cacheable = !is_key || !(is_server || has("consistent") || has("leader"));
        if !(context.use_cache && request.method == Method::Get && is_cacheable && has("cached")) {
            return Ok(None);
        }
        let (mut fresh, mut fallback) = limits(cache_control)?;
        // A program sees its own writes.
        if is_key {
            fresh = Duration::ZERO;
        }
        // Only the servers know whether a token is still valid, and what it may see.
        if request.token.is_some() || context.acl.is_on() {
            fresh = fresh.min(if is_server { Duration::ZERO } else { FRESH });
            if is_server || context.acl.down_policy == DownPolicy::Deny {
                fallback = Duration::ZERO;
            }
        }
        if params.iter().any(|it| it.0 == "index" && it.1 != "0") {
            (fresh, fallback) = (Duration::ZERO, Duration::ZERO);
        }
        Ok(Some(Self { key: Key::of(request, listing, context).0, fresh, fallback }))
    }
}

/// The values for [`Policy::fresh`] and [`Policy::fallback`] that a client asks for.
fn limits(cache_control: &str) -> Result<(Duration, Duration), Error> {
    let (mut max_age, mut if_error, mut revalidates) = (None, None, false);
    for directive in cache_control.to_ascii_lowercase().split(',').map(str::trim) {
        let (name, value) = directive.split_once('=').unwrap_or((directive, ""));
        let seconds = || {
            value
                .parse()
                .map(Duration::from_secs)
                .map_err(|_| Error::bad("Invalid Cache-Control header."))
        };
        match name {
            "max-age" => max_age = Some(seconds()?),
            "stale-if-error" => if_error = Some(seconds()?),
            "must-revalidate" | "no-cache" => revalidates = true,
            _ => {}
        }
    }
    let max_age = if revalidates { Some(Duration::ZERO) } else { max_age };
    Ok((max_age.unwrap_or(FRESH), if_error.or(max_age).unwrap_or(FALLBACK)))
}

/// The parameters that cannot make a list empty.
const UNSELECTIVE: [&str; 10] = [
    "cached",
    "consistent",
    "index",
    "leader",
    "max_stale",
    "near",
    "pretty",
    "raw",
    "stale",
    "wait",
];

const FRESH: Duration = Duration::from_secs(1);
const FALLBACK: Duration = Duration::from_secs(72 * 3_600);

#[test]
fn a_client_with_a_token_gets_only_its_own_answers_and_older_ones_only_in_an_outage() {
    let policy = |token: Option<&str>, query, header, is_server| {
        let request = Request::new(Method::Get, "/v1/catalog/services", query, Default::default());
        let request = Request { token: token.map(tribune_base::secret::Secret), ..request };
        Policy::of(&request, header, &Context::new("dc1", "n1"), is_server).unwrap().unwrap()
    };
    let seconds = |it: Policy| (it.fresh.as_secs(), it.fallback.as_secs());
    let long = "max-age=60, stale-if-error=90";
    assert_eq!(seconds(policy(None, "cached", "", false)), (1, 259_200));
    assert_eq!(seconds(policy(None, "cached", long, false)), (60, 90));
    assert_eq!(seconds(policy(None, "cached", "must-revalidate", false)), (0, 0));
    assert_eq!(seconds(policy(None, "cached&index=5", long, false)), (0, 0));
    assert_eq!(seconds(policy(Some("a"), "cached", long, false)), (1, 90));
    assert_eq!(seconds(policy(Some("a"), "cached", long, true)), (0, 0));
    let keys = [None, Some("a"), Some("b")].map(|it| policy(it, "cached", "", false).key);
    assert_eq!(std::collections::BTreeSet::from(keys).len(), 3);
}

#[test]
fn with_access_control_and_the_policy_deny_no_answer_outlasts_the_servers() {
    let mut context = Context::new("dc1", "n1");
    (context.acl.mode, context.acl.down_policy) =
        (crate::v1::acl::Mode::Enforcing, DownPolicy::Deny);
    let request = Request::new(Method::Get, "/v1/catalog/nodes", "cached", Default::default());
    let policy = Policy::of(&request, "max-age=60", &context, false).unwrap().unwrap();
    assert_eq!((policy.fresh, policy.fallback), (FRESH, Duration::ZERO));
}

#[test]
fn a_refusal_or_an_empty_list_retracts_the_answers_that_it_contradicts() {
    fn get(target: &str) -> Request<'_> {
        let (path, query) = target.split_once('?').unwrap();
        let token = Some(tribune_base::secret::Secret("a"));
        Request { token, ..Request::new(Method::Get, path, query, Default::default()) }
    }
    let context = Context::new("dc1", "n1");
    let web = |it| format!("/v1/health/service/web?{it}");
    let stored =
        [web("cached"), web("cached&tag=a&passing"), web("dc=dc2"), "/v1/kv/a?keys".into()];
    let key = |it: Request<'_>| Key::of(&it, it.route().cached.unwrap(), &context).0;
    let all = stored.iter().map(|it| key(get(it))).zip(0..).collect();
    let unknown = "ACL not found";
    for (target, status, body, want) in [
        (&*web("dc=dc1"), 200, "[]", &[0, 1][..]),
        (&web("passing&stale&tag=a"), 200, "[]", &[1]),
        (&web("tag=b"), 200, "[]", &[]),
        (&web(""), 200, "[1]", &[]),
        (&web("dc=dc2"), 403, unknown, &[2]),
        ("/v1/kv/a?", 404, "", &[]),
        ("/v1/kv/a?keys", 403, "Permission denied", &[3]),
        ("/v1/acl/policy/x?", 403, unknown, &[]),
        ("/v1/agent/self?", 403, unknown, &[0, 1, 2, 3]),
    ] {
        let accessor = (body != unknown).then_some(tribune_base::id::Uuid(1));
        let response = Response { accessor, ..Response::text(status, body) };
        let found = Retraction::of(&get(target), &response, &context);
        let mut got: Vec<u8> = found.iter().flat_map(|it| it.among(&all)).map(|it| *it.1).collect();
        got.sort_unstable();
        assert_eq!(got, want, "{target}");
    }
}
