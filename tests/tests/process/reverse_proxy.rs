//! nginx and `haproxy` in front of the client agent of a secure datacenter.

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::proxy::ReverseProxy;

const FALLBACK: &str = "a proxy holds back the stream of changes";

/// Returns the logs of `template` and of `watch -stream`, after changes have reached both.
fn follow_changes(agent: &Agent, proxy: &ReverseProxy, buffers: bool) -> [String; 2] {
    let place = Workplace::new(proxy.addr);
    let start = |line: &str| {
        let mut command = place.command(line, &[]);
        place.start(command.env("CONSUL_HTTP_TOKEN", agent.token.as_ref().unwrap()))
    };
    place.write("in", "{{ key `app/a` }}");
    let template = start("template -template=in:out");
    let watch = start("watch -stream -type=keyprefix -prefix=app/");
    if buffers {
        // Writes before this could fill the buffer of the proxy, which then sends the start of the stream in time.
        template.expect(FALLBACK);
        watch.expect(FALLBACK);
    }
    let mut count = 0;
    eventually("the watch has begun", || {
        count += 1;
        agent.put("/v1/kv/app/a", count.to_string());
        watch.log().contains("\"Op\"")
    });
    let both = r#"[{"KV":{"Verb":"set","Key":"app/a","Value":"eA=="}},{"KV":{"Verb":"set","Key":"app/b"}}]"#;
    agent.put("/v1/txn", both);
    place.expect("out", "x");
    agent.call("DELETE", "/v1/kv/app/b", b"");
    watch.expect("\"delete\"");
    let log = watch.log();
    let last = log.lines().rev().take(2).map(|it| it.parse::<Value>().unwrap());
    assert_eq!(Vec::from_iter(last.map(|it| it.as_array().unwrap().len())), [1, 2]);
    [template.log(), log]
}

#[test]
#[ignore = "needs nginx and haproxy: use .ci/run processes"]
fn streams_pass_proxies_with_their_default_settings() {
    let all = Datacenter::start(Mode::Secure);
    for proxy in [ReverseProxy::nginx(all.client.http, ""), ReverseProxy::haproxy(all.client.http)]
    {
        for log in follow_changes(&all.client, &proxy, false) {
            assert!(!log.contains(FALLBACK) && !log.contains("silent"), "{log}");
        }
    }
}

#[test]
#[ignore = "needs nginx: use .ci/run processes"]
fn behind_a_proxy_that_buffers_clients_say_so_and_use_blocking_queries() {
    let all = Datacenter::start(Mode::Secure);
    let proxy = ReverseProxy::nginx(all.client.http, "proxy_ignore_headers X-Accel-Buffering;");
    for log in follow_changes(&all.client, &proxy, true) {
        assert_eq!(log.matches(FALLBACK).count(), 1, "{log}");
    }
}

#[test]
fn an_uptime_check_gets_the_head_of_a_page() {
    let agent = Agent::dev();
    for path in ["/ui/", "/ui/dc1/services"] {
        let [get, head] = ["GET", "HEAD"].map(|it| agent.call(it, path, b""));
        assert_eq!((head.status, head.body.len()), (get.status, 0), "{path}");
    }
}
