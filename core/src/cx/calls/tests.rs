//! Which server gets a call, and when it is sent again.

use bytes::Bytes;
use tribune_api::dns::{Config, ForwardedQuestion};
use tribune_api::http::{Method, OwnedRequest, Response};

use super::*;
use crate::wire::rpc::Recipient;
use crate::wire::server_tags::ServerTags;

/// Calls of an agent that knows servers 1 and 2 of its datacenter and 3 and 4 of another one, the nearest
/// one first. Server 1 is the leader.
struct Setup {
    calls: Calls,
    directory: ServerDirectory,
    now: Instant,
}

impl Setup {
    fn start(call: Call, target: Target) -> Self {
        let now = Instant::START;
        let mut directory = ServerDirectory::new("dc1", now, &mut Rng::new(1));
        directory.set_leader(Some(ServerId(1)));
        let mut this = Self { calls: Calls::new(1), directory, now };
        (1..=4).for_each(|id| this.insert(id));
        let (origin, deadline) = (Origin::Client(RequestId(5)), now + SECOND * 10);
        this.with_calls(|now, calls, servers| {
            calls.start(now, servers, call, target, origin, (Duration::ZERO, deadline));
        });
        this
    }

    fn insert(&mut self, id: u128) {
        let (name, datacenter) = (id.to_string().into(), if id < 3 { "dc1" } else { "dc2" });
        let tags = ServerTags { address: id.to_string(), ..ServerTags::default() };
        self.directory.insert(ServerId(id), (&name, datacenter), tags, &mut Rng::new(1));
        let distance =
            |name: &str| name.parse().ok().map(|it: u64| Duration::from_millis(it * 100));
        self.directory.set_distances(distance);
    }

    fn with_calls(&mut self, act: impl FnOnce(Instant, &mut Calls, &mut ServerDirectory)) {
        act(self.now, &mut self.calls, &mut self.directory);
    }

    /// The servers that calls were sent to since the last time.
    fn receivers(&mut self) -> Vec<String> {
        let to = |it| if let Output::Call { to, .. } = it { Some(to.to_string()) } else { None };
        self.calls.take_outputs().filter_map(to).collect()
    }

    fn respond(&mut self, id: u64, result: Result<Reply, RpcError>) {
        self.with_calls(|now, calls, servers| {
            calls.on_response(now, servers, CallId(id), result);
        });
    }

    fn wait(&mut self, time: Duration) {
        self.now = self.now + time;
        self.with_calls(|now, calls, servers| calls.handle_timeout(now, servers));
    }

    fn result(&mut self) -> Option<Result<Reply, RpcError>> {
        self.calls.poll_result().map(|it| it.result)
    }
}

fn request(method: Method) -> Call {
    let request = OwnedRequest {
        method,
        path: "/v1/kv/a".into(),
        query: String::new(),
        token: None,
        body: Bytes::new(),
        query_source: Default::default(),
        remote: None,
    };
    Call::Forward(Forward { request: Request::Http(request), recipient: Recipient::AnyServer })
}

#[test]
fn a_read_moves_to_the_next_server_when_its_connection_breaks() {
    let mut setup = Setup::start(request(Method::Get), Target::AnyServer);
    setup.respond(1, Err(RpcError::ConnectionLost));
    assert_eq!(setup.receivers(), ["1", "2"]);
    let reply = Reply::Response(Box::new(Response::empty(200)));
    setup.respond(2, Ok(reply.clone()));
    assert_eq!(setup.result(), Some(Ok(reply)));
}

#[test]
fn only_the_current_attempt_of_a_call_has_an_origin() {
    let mut setup = Setup::start(request(Method::Get), Target::AnyServer);
    let client = Origin::Client(RequestId(5));
    assert_eq!(setup.calls.origin(CallId(1)), Some(&client));

    setup.with_calls(|now, calls, servers| calls.on_server_failed(now, servers, ServerId(1)));
    assert_eq!(setup.calls.origin(CallId(1)), None);
    assert_eq!(setup.calls.origin(CallId(2)), Some(&client));

    setup.wait(SECOND * 10);
    assert_eq!(setup.calls.origin(CallId(2)), None);
}

#[test]
fn a_write_is_not_repeated_when_a_server_may_have_executed_it() {
    for error in [RpcError::ConnectionLost, RpcError::LeadershipLost, RpcError::DeadlineExceeded] {
        let mut setup = Setup::start(request(Method::Put), Target::AnyServer);
        setup.respond(1, Err(error));
        assert_eq!(setup.receivers(), ["1"]);
        assert_eq!(setup.result(), Some(Err(error)));
    }
}

#[test]
fn a_write_moves_to_the_next_server_when_the_first_one_refused_it() {
    for error in [RpcError::Unsent, RpcError::Overloaded, RpcError::ShuttingDown] {
        let mut setup = Setup::start(request(Method::Put), Target::AnyServer);
        setup.respond(1, Err(error));
        assert_eq!(setup.receivers(), ["1", "2"], "{error}");
    }
}

#[test]
fn a_call_that_all_servers_refused_is_tried_again_after_a_pause() {
    let mut setup = Setup::start(request(Method::Put), Target::AnyServer);
    setup.respond(1, Err(RpcError::Unsent));
    setup.respond(2, Err(RpcError::Unsent));
    assert_eq!(setup.receivers(), ["1", "2"]);
    setup.wait(RETRY * 2);
    assert_eq!(setup.receivers(), ["1"]);
    setup.wait(SECOND * 10);
    assert_eq!(setup.result(), Some(Err(RpcError::DeadlineExceeded)));
}

#[test]
fn a_read_counts_as_slow_only_if_its_last_server_had_time_to_report_another_cause() {
    for (failure_after, was_slow) in [(1, true), (7, false)] {
        let mut setup = Setup::start(request(Method::Get), Target::AnyServer);
        setup.wait(SECOND * failure_after);
        setup.respond(1, Err(RpcError::NoLeader));
        setup.wait(SECOND * 10);
        assert_eq!(setup.calls.poll_result().map(|it| it.was_slow), Some(was_slow));
    }
}

#[test]
fn a_dns_question_fails_soon_if_all_servers_are_silent() {
    let question = ForwardedQuestion {
        packet: Bytes::new(),
        tcp: false,
        client: [10, 0, 0, 9].into(),
        node: "c1".into(),
        zone: Config::new("dc1"),
        translate_wan_addrs: false,
        token: None,
    };
    let forward =
        Forward { request: Request::Dns(question.into()), recipient: Recipient::AnyServer };
    for (error, fails) in [(RpcError::Unsent, true), (RpcError::Overloaded, false)] {
        let mut setup = Setup::start(Call::Forward(forward.clone()), Target::AnyServer);
        setup.respond(1, Err(RpcError::Unsent));
        setup.respond(2, Err(error));
        setup.wait(CUT_OFF_MAX);
        assert_eq!(setup.result().is_some(), fails, "{error:?}");
    }
}

#[test]
fn a_call_waits_until_a_server_joins() {
    let mut setup = Setup::start(request(Method::Get), Target::AnyServer);
    setup.directory.remove(ServerId(1));
    setup.directory.remove(ServerId(2));
    setup.respond(1, Err(RpcError::ConnectionLost));
    assert_eq!(setup.receivers(), ["1"]);
    setup.insert(1);
    setup.with_calls(|now, calls, servers| calls.on_server_joined(now, servers));
    assert_eq!(setup.receivers(), ["1"]);
}

#[test]
fn a_call_to_the_leader_fails_when_the_leader_cannot_be_reached() {
    let mut setup = Setup::start(Call::Propose(vec![Bytes::new().into()]), Target::Leader);
    setup.respond(1, Err(RpcError::Unsent));
    assert_eq!(setup.receivers(), ["1"]);
    assert_eq!(setup.result(), Some(Err(RpcError::Unsent)));
}

#[test]
fn a_proposal_fails_when_another_server_becomes_the_leader() {
    let mut setup = Setup::start(Call::Propose(vec![Bytes::new().into()]), Target::Leader);
    let elect = |setup: &mut Setup, id| {
        let leader = Some(ServerId(id));
        setup.with_calls(|now, calls, servers| calls.on_leader_changed(now, servers, leader));
    };
    elect(&mut setup, 1);
    assert_eq!(setup.result(), None);
    elect(&mut setup, 2);
    assert_eq!(setup.result(), Some(Err(RpcError::LeadershipLost)));
}

/// The server may be healthy although its connection broke.
#[test]
fn a_server_of_another_datacenter_is_retried_once() {
    let mut setup = Setup::start(request(Method::Get), Target::Datacenter("dc2".into()));
    for id in 1..=3 {
        setup.respond(id, Err(RpcError::ConnectionLost));
    }
    assert_eq!(setup.receivers(), ["3", "4", "3"]);
    assert_eq!(setup.result(), Some(Err(RpcError::Unsent)));
}

#[test]
fn a_cancelled_call_has_no_result() {
    let mut setup = Setup::start(request(Method::Get), Target::AnyServer);
    setup.calls.cancel(RequestId(5));
    let outputs: Vec<_> = setup.calls.take_outputs().collect();
    assert!(matches!(outputs[..], [Output::Call { .. }, Output::CancelCall { .. }]));
    setup.respond(1, Err(RpcError::ConnectionLost));
    assert_eq!(setup.result(), None);
    assert_eq!(setup.calls.poll_timeout(), Instant::NEVER);
}

const SECOND: Duration = Duration::from_secs(1);
