//! The requests that a client agent only relays: it passes them to a server or to its own thread, and the response back.

use tribune_api::endpoint::{Cost, Kind, Route};
use tribune_api::http::Method;
use tribune_api::memory::CONNECTION_LEN;
use tribune_api::plan::Context;
use tribune_api::query_pairs;

/// Whether a client agent relays such a request, with little work and without a wait for a change. `body_len` is `None`
/// if the client has not announced it. In doubt, the answer is no.
pub fn is_relayed(
    route: &Route,
    method: Method,
    query: &str,
    body_len: Option<u64>,
    context: &Context,
) -> bool {
    // With this setting, the agent renders plain lookups itself.
    let is_lookup =
        route.cached.is_some() && method == Method::Get && context.discovery_max_stale.is_zero();
    (route.cost != Cost::Rows || route.kind == Kind::AgentState || is_lookup)
        && body_len.is_some_and(|it| it <= CONNECTION_LEN as u64)
        && query.len() <= QUERY_LEN_MAX
        && query_pairs(query).all(|(name, _)| PARAMETERS.contains(&name))
}

/// The parameters that leave all work to the server, unlike `stale`, `cached`, `index` or `filter`.
const PARAMETERS: [&str; 14] = [
    "acquire",
    "cas",
    "consistent",
    "dc",
    "flags",
    "keys",
    "note",
    "passing",
    "raw",
    "recurse",
    "release",
    "replace-existing-checks",
    "tag",
    "token",
];

const QUERY_LEN_MAX: usize = 1_000;

#[test]
fn a_request_is_relayed_unless_the_agent_may_render_parse_or_wait() {
    let relayed = |context: &Context, method, target: &str, body_len| {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        is_relayed(&Route::of(method, path), method, query, body_len, context)
    };
    let usual = Context::new("dc1", "n1");
    let cases = [
        (Method::Get, "/v1/kv/a", Some(0), true),
        (Method::Put, "/v1/kv/a?cas=7&dc=dc2", Some(256), true),
        (Method::Get, "/v1/health/service/web?passing=1", Some(0), true),
        (Method::Put, "/v1/kv/a", Some(500_000), false),
        (Method::Put, "/v1/kv/a", None, false),
        (Method::Put, "/v1/kv/a?acquire=s&wait=5s", Some(0), false),
        (Method::Get, "/v1/kv/a?index=7", Some(0), false),
        (Method::Get, "/v1/kv/a?recurse&stale", Some(0), false),
        (Method::Get, "/v1/health/service/web?cached", Some(0), false),
        (Method::Get, "/v1/health/service/web?%73tale", Some(0), false),
        (Method::Get, "/v1/health/service/web?filter=a", Some(0), false),
        (Method::Get, "/v1/health/service/web?tag=a;stale", Some(0), false),
        (Method::Get, "/v1/kv/a?raw=1;index=7", Some(0), false),
        (Method::Put, "/v1/txn", Some(256), true),
        (Method::Put, "/v1/txn", Some(20_000), false),
        (Method::Put, "/v1/agent/check/pass/web?note=ok", Some(0), true),
        (Method::Get, "/v1/agent/services", Some(0), true),
        (Method::Get, "/v1/agent/services?filter=a", Some(0), false),
        (Method::Get, "/v1/agent/service/web?hash=a", Some(0), false),
        (Method::Get, "/v1/agent/metrics", Some(0), true),
        (Method::Get, "/v1/operator/diagnose", Some(0), false),
        (Method::Get, "/ui/services", Some(0), false),
    ];
    for (method, target, body_len, want) in cases {
        assert_eq!(relayed(&usual, method, target, body_len), want, "{target} {body_len:?}");
    }

    let stale = Context { discovery_max_stale: std::time::Duration::from_secs(5), ..usual };
    assert!(!relayed(&stale, Method::Get, "/v1/health/service/web", Some(0)));
    assert!(relayed(&stale, Method::Get, "/v1/kv/a", Some(0)));
}
