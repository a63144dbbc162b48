//! Tests of the first step of requests.

mod lists;

use std::sync::Arc;

use bytes::Bytes;
use tribune_acl::Visibility;
use tribune_api::http::Method;
use tribune_api::plan::{Consistency, Query, WriteAnswer};
use tribune_state::catalog::{Deregistration, Registration};
use tribune_state::{Command, Service, Store, kv};

use super::*;
use crate::view::Freshness;
use crate::view::render::{RenderJob, Rendered, Uncached};

/// The view of an agent `n1` in `dc1`. If it is a server, it is the leader.
fn view(is_server: bool) -> View {
    let lease_until = Some(Instant::NEVER);
    let freshness = Freshness { leads: true, lease_until, current_as_of: Some(Instant::START) };
    let view = View::new(Arc::new(Context::new("dc1", "n1")));
    if is_server { View { is_server, freshness, ..view } } else { view }
}

fn step(request: &Request<'_>, from: Option<&Recipient>, view: &View, id: Uuid) -> Step {
    Arrival { from, view, now: Instant::START, answers: &Uncached }.step(
        request,
        &mut Attempt::default(),
        &mut || id,
    )
}

/// The step in a few words.
fn take(method: Method, target: &str, from: Option<Recipient>, is_server: bool) -> String {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let request = Request::new(method, path, query, Bytes::new());
    match step(&request, from.as_ref(), &view(is_server), Uuid(7)) {
        Step::Done(answer) => {
            let text = String::from_utf8_lossy(&answer.response.body).into_owned();
            format!("{} {text}", answer.response.status)
        }
        Step::Submit(Call::Forward { forward, wait }) => {
            format!("forward to {:?}, waits {wait:?}", forward.recipient)
        }
        Step::Submit(Call::Operator { request, .. }) => {
            format!("operator call, may be forwarded: {}", request.is_some())
        }
        Step::Submit(call) => {
            let text = format!("{call:?}");
            text.split(|it: char| !it.is_alphanumeric()).next().unwrap_or_default().to_owned()
        }
        step @ (Step::Join { .. } | Step::Download(_) | Step::Login(_)) => format!("{step:?}"),
    }
}

#[test]
fn a_request_takes_the_step_that_fits_its_agent_and_its_sender() {
    use Method::{Get, Put};
    let any = || Some(Recipient::AnyServer);
    let leader = || Some(Recipient::Leader);
    let across = || Some(Recipient::Datacenter("dc1".to_owned()));
    let (kv, peers) = ("/v1/kv/a", "/v1/operator/raft/configuration");
    let to_server = "forward to AnyServer, waits 0ns";
    let cases = [
        ("server", Get, kv, None, true, "404 "),
        ("server", Put, kv, None, true, "Write"),
        ("server", Get, "/v1/kv/a?index=9&wait=5s", None, true, "Read"),
        ("server", Get, "/v1/kv/a?dc=dc2", None, true, "forward to Datacenter(\"dc2\"), waits 0ns"),
        ("server", Get, peers, None, true, "operator call, may be forwarded: true"),
        ("server", Put, "/v1/agent/reload", None, true, "Agent"),
        ("server", Put, "/v1/agent/join/n2", None, true, "Join { address: \"n2\", pool: Lan }"),
        ("client agent", Get, kv, None, false, to_server),
        ("client agent", Put, kv, None, false, to_server),
        (
            "client agent",
            Get,
            "/v1/kv/a?index=9&wait=5s",
            None,
            false,
            "forward to AnyServer, waits 5s",
        ),
        ("client agent", Get, "/v1/kv/a?dc=dc2", None, false, to_server),
        ("client agent", Get, "/v1/agent/services", None, false, "Agent"),
        ("forwarded", Get, kv, any(), true, "404 "),
        (
            "forwarded",
            Get,
            "/v1/kv/a?dc=dc2",
            any(),
            true,
            "forward to Datacenter(\"dc2\"), waits 0ns",
        ),
        (
            "forwarded",
            Get,
            "/v1/agent/services",
            any(),
            true,
            "404 Invalid URL path: not a recognized HTTP API endpoint",
        ),
        ("for the leader", Get, peers, leader(), true, "operator call, may be forwarded: false"),
        ("from another datacenter", Put, "/v1/event/fire/e", across(), true, "FireEvent"),
        (
            "from another datacenter",
            Get,
            "/v1/kv/a?dc=dc3",
            across(),
            true,
            "500 No path to datacenter",
        ),
    ];
    for (name, method, target, from, is_server, want) in cases {
        assert_eq!(take(method, target, from, is_server), want, "{name}: {target}");
    }
}

#[test]
fn an_agent_accepts_maintenance_from_a_server_and_refuses_other_requests() {
    let named = || Some(Recipient::Agent("n1".to_owned()));
    let (own, other) =
        ("/v1/agent/maintenance?enable=1&agent=n1", "/v1/agent/maintenance?enable=1&agent=c2");
    let cases = [
        (other, None, false, "forward to AnyServer"),
        (other, Some(Recipient::AnyServer), true, "forward to Agent(\"c2\")"),
        (own, Some(Recipient::AnyServer), true, "Agent"),
        (own, named(), false, "Agent"),
        ("/v1/agent/maintenance?enable=1&agent=n1&dc=dc2", None, true, "forward to Datacenter"),
        // Clients add their datacenter to all requests.
        ("/v1/agent/maintenance?enable=1&dc=dc2", None, true, "Agent"),
        (other, named(), true, "404"),
        ("/v1/agent/leave?agent=n1", named(), false, "404"),
        ("/v1/kv/a", named(), false, "404"),
    ];
    for (target, from, is_server, want) in cases {
        let step = take(Method::Put, target, from, is_server);
        assert!(step.starts_with(want), "{target}: {step}");
    }
}

/// The client has seen a newer state at another server. If a later change restores the state that this
/// server has now, the client must receive it.
#[test]
fn a_lagging_server_does_not_assume_that_the_client_has_its_answer() {
    let mut store = Store::default();
    let mut next = |command: Command| {
        let index = store.index().next();
        store.apply(index, &command.into());
        (index, View { snapshot: store.snapshot(), ..view(true) })
    };
    // This name could begin the id of any node, so the query compares its answers.
    let node = "ab".to_owned();
    let alone =
        Registration { node: node.clone(), address: "10.0.0.1".into(), ..Registration::default() };
    let services = vec![Service { id: "web".into(), name: "web".into(), ..Service::default() }];
    let (one, lags) = next(alone.clone().into());
    let (both, knows) = next(Registration { services, ..alone }.into());
    let removal = Deregistration {
        node: node.clone(),
        service_id: "web".into(),
        ..Deregistration::default()
    };
    let (again, reverted) = next(removal.into());

    let query = Query::from(tribune_api::catalog::Query::Node {
        node,
        selection: tribune_api::plan::Selection::default(),
    });
    let ask = |view: &View, min_index| {
        let (consistency, wait) = (Consistency::Stale, Duration::from_secs(1));
        let query = query.clone();
        let (visibility, max_stale, pretty) = (Visibility::All, None, false);
        let read = Read {
            query,
            visibility,
            consistency,
            max_stale,
            min_index,
            wait,
            pretty,
            caller: None,
        };
        match super::read(read, view, Instant::START, &Uncached) {
            Step::Submit(Call::Read { seen, .. }) => seen,
            step @ (Step::Done(_)
            | Step::Download(_)
            | Step::Login(_)
            | Step::Join { .. }
            | Step::Submit(_)) => {
                panic!("{step:?}")
            }
        }
    };
    let tell = |view: &View, seen| {
        let (query, visibility) = (query.clone(), Visibility::All);
        let (ids, consistency, pretty) = (Vec::new(), Consistency::Stale, false);
        let job =
            RenderJob { ids, query, visibility, pretty, consistency, seen, callers: Vec::new() };
        job.run(view, Instant::START, &Uncached)
    };
    assert!(
        matches!(tell(&reverted, ask(&lags, both)), Rendered::Answer(_)),
        "the client had the node with its service, so the node alone is a change"
    );
    assert!(matches!(tell(&reverted, ask(&lags, one)), Rendered::Unchanged(it) if it == again));
    assert!(matches!(tell(&reverted, ask(&knows, both)), Rendered::Answer(_)));
}

#[test]
fn a_new_row_gets_the_id_that_the_shell_draws() {
    let body = Bytes::from_static(br#"{"Name":"a","Service":{"Service":"web"}}"#);
    let request = Request::new(Method::Post, "/v1/query", "", body);
    let (view, id) = (view(true), Uuid::from_entropy(7));
    let step = step(&request, None, &view, id);
    let Step::Submit(Call::Write(write)) = step else { panic!("{step:?}") };
    assert_eq!(write.answer, WriteAnswer::Id(id));
}
