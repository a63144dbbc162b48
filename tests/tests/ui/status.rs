//! What the pages mark as needing a person.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

use crate::accessibility::{violations, with_axe};
use crate::browser::{Browser, ENTER};

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn only_a_failure_is_red_and_only_where_it_is() {
    let agent = Agent::dev();
    let register = |check: serde_json::Value| {
        let node = json!({ "Node": "n9", "Address": "10.0.0.9", "Service": { "Service": "web" }, "Check": check });
        assert_eq!(agent.put("/v1/catalog/register", node.to_string()).status, 200);
    };
    let of_service = |status: &str, output: &str| json!({ "CheckID": "c", "ServiceID": "web", "Type": "http", "Status": status, "Output": output });
    let browser = Browser::start(&agent, true);
    let shows = |page: &str, selector: &str, counts: serde_json::Value| {
        browser.open(&format!("dc1/{page}"));
        browser.wait_until(&format!("document.querySelector({selector:?})"));
        let found = "[...document.querySelectorAll('.side .count')].map(it => it.parentNode.innerText.replace(/\\s/g, ''))";
        assert_eq!(browser.eval(found), counts, "{page}");
    };
    register(of_service("critical", ""));
    shows("services", "#s-web[data-state=none]:not(:has(.c, .crit)) .day .g", json!([]));
    register(of_service("passing", "ok"));
    shows("services", "#s-web[data-state=pass]:not(:has(.c, .crit)) .day .g", json!([]));
    register(of_service("critical", "refused"));
    shows("services", "#s-web[data-state=crit] .day .c", json!(["Services1"]));
    shows("nodes", "#n-n9[data-state=pass] .why", json!(["Services1"]));
    shows("nodes/n9", "h1 .pass", json!(["Services1"]));
    register(json!({ "CheckID": "disk", "Status": "critical", "Output": "full" }));
    shows("nodes", "#n-n9[data-state=crit]", json!(["Services1", "Nodes1"]));
}

#[test]
#[ignore = "needs Chromium and axe-core: use .ci/run processes"]
fn a_halted_rollout_is_on_each_page_until_it_is_resumed_or_corrected() {
    let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let set = |value: &str| _ = agent.run(&["kv", "put", "shop/pool", value]);
    let wait_for_state = |state: &str| {
        eventually(&format!("two instances are {state}"), || {
            agent.run(&["delivery", "status", "shop"]).matches(state).count() == 2
        });
    };
    set("1");
    let line = "env -prefix=shop/ -report=shop -max-parallel=1 -min-healthy-time=1s -fall-back -exec-kill-signal=SIGTERM";
    let program = ["--", "sh", "-c", r#"[ -e "ok-$pool" ] && exec sleep 600"#];
    place.write("ok-1", "");
    let instances = [(); 2].map(|()| place.spawn_at(agent, line, &program));
    wait_for_state("applied");
    let browser = with_axe(agent);
    browser.open("sign-in");
    browser.wait_until("document.activeElement.matches('#token')");
    browser.press(&format!("{}{ENTER}", agent.token.as_ref().unwrap()));
    browser.wait_for("h1", "Status");

    set("2");
    wait_for_state("failed");
    for page in [
        "services",
        "services/consul",
        "nodes/c1",
        "kv/shop/",
        "flags/",
        "locks",
        "cluster",
        "acls/tokens",
    ] {
        browser.open(&format!("dc1/{page}"));
        browser.wait_for(".note.crit", "The rollout of shop is halted.");
    }
    assert_eq!(violations(&browser, "halted"), [""; 0]);
    let other = agent.new_token("other", r#"service_prefix "" { policy = "read" }"#);
    let reader = agent.new_token("reader", r#"key_prefix "" { policy = "read" }"#);
    let page_for = |token: &str| {
        Agent::call_at(agent.http, "GET", &format!("/ui/dc1/services?token={token}"), b"").unwrap()
    };
    assert!(!page_for(&other).text().contains("halted"));
    assert!(
        page_for(&reader).text().contains("halted") && !page_for(&reader).text().contains("Resume")
    );

    place.write("ok-2", "");
    browser.choose("Resume the rollout of shop");
    browser.wait_for(".note.pass", "Resumed.");
    wait_for_state("applied");
    browser.wait_until(
        "location.pathname.endsWith('/kv/shop/') && !document.querySelector('.note.crit')",
    );

    set("3");
    browser.wait_for("#instances ~ table p code", "tribune delivery resume shop");
    browser.wait_for(".note.crit", "halted");
    set("1");
    browser.wait_until("!document.querySelector('.note.crit')");

    wait_for_state("applied");
    set("3");
    wait_for_state("failed");
    drop(instances);
    browser.wait_for(".note.warn", "No instance runs now.");
    set("1");
    browser.wait_until("!document.querySelector('.note.warn')");
}
