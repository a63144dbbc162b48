//! Actions that involve several agents.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

use crate::browser::{Browser, ENTER};
use crate::{HISTORY, lock};

/// Starts a client agent with the web interface.
fn client(name: &str, datacenter: &str, server: &Agent) -> Agent {
    let (datacenter, join) =
        (format!("-datacenter={datacenter}"), format!("-retry-join={}", server.lan));
    Agent::start_as(name, &["-ui", "-bind=127.0.0.1", &datacenter, &join])
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_client_agent_changes_objects_of_another_datacenter() {
    let one = Agent::start_server("n1", "dc1", &[]);
    let mut two =
        Agent::start_server("m1", "dc2", &[&format!("-retry-join-wan={}", one.wan), HISTORY]);
    let (here, mut owner) = (client("c1", "dc1", &one), client("c2", "dc2", &two));
    eventually("the datacenters are joined", || here.get("/v1/kv/none?dc=dc2").status == 404);
    let browser = Browser::start(&here, true);
    change_instances(&browser, &owner);
    change_keys(&browser, &two);

    lock(&two);
    browser.open("dc2/locks");
    browser.press("jjxa");
    browser.act("End sessions", "", "have ended");
    assert_eq!(two.get("/v1/session/list").text(), "[]");

    browser.open("dc2/nodes?filter=c2");
    browser.press("jxa");
    browser.act("Start maintenance", "", "has started");
    assert!(owner.get("/v1/agent/checks").text().contains("_node_maintenance"));
    owner.kill();
    browser.open("dc2/nodes/c2");
    browser.press("a");
    browser.act("Remove from the pool", "", "Removed.");
    browser.wait_for("h1", "No node");
    browser.press("gc");
    browser.wait_for("main", "c2 left");

    two.kill();
    browser.wait_for(".note", "dc2 does not answer");
}

fn change_instances(browser: &Browser, owner: &Agent) {
    for id in ["web/1", "web/2"] {
        owner.put("/v1/agent/service/register", format!(r#"{{ "Name": "web", "ID": "{id}" }}"#));
    }
    browser.open("dc2/services/web");
    browser.wait_for("main", "2 instances");
    browser.press("a");
    browser.act("Start maintenance", "new disk", "has started");
    assert_eq!(owner.get("/v1/agent/checks").text().matches("new disk").count(), 2);
    browser.press("a");
    browser.act("End maintenance", "", "has ended");
    assert_eq!(owner.get("/v1/agent/checks").text(), "{}");
    browser.wait_for(".facts", "2 of 2");
    browser.press("jxa");
    browser.act("Deregister", "", "Deregistered.");
    let services = owner.get("/v1/agent/services");
    assert_eq!(["web/1", "web/2"].map(|it| services.text().contains(it)), [false, true]);
}

fn change_keys(browser: &Browser, server: &Agent) {
    let stored = |datacenter| server.get(&format!("/v1/kv/app/colour?raw&dc={datacenter}")).body;
    browser.open("dc2/kv/#main");
    browser.choose("New key");
    browser.wait_for("dialog", "Name");
    browser.press(&format!("app/colour{ENTER}"));
    browser.wait_until("document.activeElement.matches('textarea')");
    browser.press("blue");
    browser.choose("Save");
    browser.wait_for(".note", "Saved.");

    server.put("/v1/kv/app/colour", "red");
    browser.wait_for("#value", "red");
    browser.press("j");
    browser.choose("Revert");
    browser.wait_for(".diff", "blue");
    browser.choose("Restore this value");
    browser.wait_for(".note", "Restored.");
    assert_eq!(stored("dc2"), b"blue");

    browser.press("a");
    browser.act("Copy to another datacenter", "", "Copied.");
    assert_eq!(stored("dc1"), b"blue");
    browser.press("a");
    browser.act("Delete the key", "", "Deleted.");
    assert_eq!(stored("dc1"), b"");

    browser.open("dc2/kv/app/");
    browser.press("a");
    browser.act("Delete the folder", "", "Deleted.");
    assert_eq!(stored("dc2"), b"");
    browser.choose("Undo");
    browser.wait_for(".note", "Restored.");
    assert_eq!(stored("dc2"), b"blue");
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn an_operator_changes_the_servers_and_sees_the_loss_of_the_leader() {
    let mut cluster = Cluster { servers: Vec::new() };
    for _ in 0..3 {
        let server = cluster.prepare(&["-bootstrap-expect=3", "-ui"]);
        cluster.servers[server].spawn();
    }
    cluster.wait_until_ready();
    // The questions select the first follower by name, so the last server remains.
    let here = &cluster.servers[2];
    let browser = Browser::start(here, true);
    browser.open("dc1/cluster");
    browser.press("a");
    // The cursor is in front of `200ms`.
    browser.act("Change autopilot settings", "5", "Saved.");
    assert!(here.get("/v1/operator/autopilot/configuration").text().contains("5.2s"));

    browser.wait_for("main", "1 of the 3 servers can fail");
    let leader = cluster.leader();
    browser.press("a");
    browser.act("Transfer leadership", "", "was transferred");
    assert_ne!(cluster.leader(), leader);
    // The next question would select a server that the new leader has not yet found healthy.
    eventually("all servers are healthy", || {
        here.get("/v1/operator/autopilot/health").status == 200
    });

    browser.press("a");
    browser.act("Remove a server", "", "Removed.");
    eventually("two voters remain", || cluster.voters(2) == 2);
    browser.wait_for("main", "does not survive");

    cluster.servers[..2].iter_mut().for_each(Agent::kill);
    browser.wait_for(".note", "No leader in dc1");
    browser.wait_until("!document.querySelector('#actions')");
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn a_form_cannot_use_a_blocked_endpoint() {
    let blocked = r#"-hcl=http_config { block_endpoints = ["/v1/agent/maintenance"] }"#;
    let agent = Agent::start_as("n1", &["-dev", blocked]);
    let browser = Browser::start(&agent, true);
    browser.open("dc1/nodes/n1#main");
    browser.act("Start maintenance", "", "blocked");
    assert_eq!(agent.get("/v1/agent/checks").text().trim(), "{}");
}

#[test]
#[ignore = "needs Chromium and its driver: use .ci/run processes"]
fn pages_say_who_uses_a_service_or_a_folder_and_each_instance_has_one() {
    let server = Agent::start_server("n1", "dc1", &[]);
    let (here, mut other) = (client("c1", "dc1", &server), client("c2", "dc1", &server));
    let instance = r#"{ "Name": "web", "ID": "web/1", "Meta": { "rack": "r7" }, "Weights": { "Passing": 37, "Warning": 1 } }"#;
    here.put("/v1/agent/service/register", instance);
    here.put("/v1/kv/shop/db/host", "a");
    other.get("/v1/health/service/web");
    other.get("/v1/kv/shop/db/host");
    let browser = Browser::start(&here, true);
    browser.open("dc1/services/web");
    browser.wait_for(".consumers", "c2");
    browser.choose("web/1");
    browser.wait_for(".facts", "37");
    browser.wait_for("main", "rack=r7");
    browser.press("a");
    browser.act("Start maintenance", "new disk", "has started");
    browser.wait_for("main", "new disk");

    browser.open("dc1/kv/shop/");
    browser.wait_for(".consumers", "keys in shop/db/");
    browser.press("a");
    browser.choose("Delete the folder");
    browser.wait_for("dialog .consumers", "127.0.0.1");
    other.kill();
    browser.open("dc1/kv/shop/?ask=delete-all");
    browser.wait_for("#question .note", "Unknown");
    browser.wait_for("#question .note", "Missing: c2");
}
