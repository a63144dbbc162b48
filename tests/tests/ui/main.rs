//! Tests of the web interface in a browser, which they use with the keyboard alone. The HTML itself is tested
//! in `core/ui` and `core/api`.

#![allow(clippy::unwrap_used)]

mod access;
mod accessibility;
mod actions;
mod browser;
mod commands;
mod flags;
mod status;
mod team;

use serde_json::{Value, json};
use tribune_tests::agent::Agent;

use browser::{Browser, ENTER, TAB};

/// The setting that keeps the history of the keys in `app/`.
const HISTORY: &str = r#"-hcl=kv_history = [{ prefix = "app/" }]"#;

/// Registers `service` with a check of this status, on a node without an agent.
fn register(agent: &Agent, service: &str, status: &str) {
    let check =
        json!({ "CheckID": service, "Status": status, "Output": "refused", "ServiceID": service });
    let node = json!({ "Node": "n9", "Address": "10.0.0.9", "Service": { "Service": service, "Port": 80 },
        "Check": check });
    assert_eq!(agent.put("/v1/catalog/register", node.to_string()).status, 200);
}

/// Locks `jobs/report` with a new session.
fn lock(agent: &Agent) {
    let session = agent.put("/v1/session/create", r#"{ "Name": "reporter", "TTL": "1h" }"#);
    let session: Value = serde_json::from_slice(&session.body).unwrap();
    let path = format!("/v1/kv/jobs/report?acquire={}", session["ID"].as_str().unwrap());
    assert_eq!(agent.put(&path, "").text().trim(), "true");
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_row_follows_the_health_of_its_service_and_keeps_the_focus() {
    let mut agent = Agent::dev();
    let browser = Browser::start(&agent, true);
    ["api", "web"].iter().for_each(|it| register(&agent, it, "passing"));
    browser.open("dc1/services");
    let is_compressed = "performance.getEntriesByType('navigation').map((it) => it.encodedBodySize < it.decodedBodySize)";
    assert_eq!(browser.eval(is_compressed), json!([true]));
    browser.tab_to("web");
    register(&agent, "web", "critical");
    browser.wait_until(
        "document.querySelector('tbody').matches('#s-web[data-state=crit]:focus-within')",
    );
    browser.wait_for("#s-web", "refused");

    browser.press("fap");
    browser.wait_until("location.search == '?filter=ap' && !document.querySelector('#s-web')");

    browser.open("dc1/cluster");
    browser.press(&format!("/api{ENTER}"));
    browser.wait_for("h1", "api");
    browser.press("jx");
    register(&agent, "api", "warning");
    browser.wait_until("document.querySelector('[data-state=warn] :checked')");

    agent.kill();
    browser.wait_for(".live", "Not live since");
    browser.wait_for("h1", "api");
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_value_that_two_users_edit_is_not_overwritten() {
    let agent = Agent::dev();
    for has_scripts in [true, false] {
        let browser = Browser::start(&agent, has_scripts);
        let stored = || agent.get("/v1/kv/a/b?raw").text().to_owned();
        agent.put("/v1/kv/a/b", "one\ntwo\n");
        browser.open("dc1/kv/a/b/edit");
        browser.wait_until("document.activeElement.matches('textarea')");
        browser.press("my ");
        agent.put("/v1/kv/a/b", "one\nthree\n");
        browser.choose("Save");
        browser.wait_until(
            "location.search == '?do=review' && document.activeElement.matches('textarea')",
        );
        browser.wait_for(".note", "Another user");
        assert_eq!(stored(), "one\nthree\n");
        assert_eq!(browser.eval("document.querySelector('textarea').value"), "my one\ntwo\n");
        browser.choose("Replace the new value");
        browser.wait_for(".note", "Saved.");
        assert_eq!(stored(), "my one\ntwo\n");
        browser.choose("Undo");
        browser.wait_for(".note", "Restored.");
        assert_eq!(stored(), "one\nthree\n");
    }
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn the_editor_indents_and_the_search_finds_an_instance_by_its_address() {
    let agent = Agent::dev();
    let browser = Browser::start(&agent, true);
    browser.open("dc1/kv/a/edit");
    browser.wait_until("document.activeElement.matches('textarea')");
    browser.press(&format!("db:{ENTER}{TAB}host: a{ENTER}pool: 1"));
    browser.choose("Save");
    browser.wait_for(".note", "Saved.");
    assert_eq!(agent.get("/v1/kv/a?raw").text(), "db:\n  host: a\n  pool: 1");

    register(&agent, "web", "passing");
    browser.press(&format!("/10.0.0.9:80{ENTER}"));
    browser.wait_until("location.pathname.endsWith('/services/web/instances/n9/web')");
}
