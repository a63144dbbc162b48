//! Tests of the first steps of a new user: registering a service, checking its health, finding it, and
//! storing keys.

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns;
use tribune_tests::web::Web;

#[test]
fn a_secure_datacenter_finds_services_and_keeps_keys_after_the_loss_of_its_leader() {
    let mut all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument("-hcl=performance { raft_multiplier = 3 }");
    });
    all.client.run(&["kv", "put", "app/colour", "blue"]);
    let without_token = Agent::call_at(all.client.http, "GET", "/v1/kv/app/colour", b"");
    assert_eq!(without_token.unwrap().status, 403);

    let leader = all.leader();
    all.servers[leader].kill();
    all.client.wait_until_ready();
    assert_eq!(all.client.run(&["kv", "get", "app/colour"]), "blue\n");
    follow_health(&all.client, register_web(&all.client));
}

#[test]
fn a_service_is_found_while_its_check_passes() {
    let agent = Agent::dev();
    let web = register_web(&agent);
    // After the registration was acknowledged, the catalog shows the service.
    let services = agent.get("/v1/catalog/services");
    assert!(services.text().contains("\"web\""), "{}", services.text());
    follow_health(&agent, web);
}

fn register_web(agent: &Agent) -> Web {
    let web = Web::start();
    let definition = format!(
        r#"{{"Name": "web", "Port": {}, "Check": {{"HTTP": "http://{}/", "Interval": "1s"}}}}"#,
        web.addr.port(),
        web.addr
    );
    let registered = agent.put("/v1/agent/service/register", definition);
    assert_eq!(registered.status, 200, "{}", registered.text());
    web
}

/// Checks that DNS and HTTP follow the service through a failure, a recovery and its removal.
fn follow_health(agent: &Agent, mut web: Web) {
    let found = || {
        let answer = agent.dns(&dns::question("web.service.consul"));
        dns::rcode(&answer) == 0 && dns::answer_count(&answer) == 1
    };
    let passing =
        || agent.get("/v1/health/service/web?passing").json()[0]["Service"]["Service"] == "web";
    eventually("the check passes", || found() && passing());
    web.stop();
    eventually("the check fails", || !found() && !passing());
    web.restart();
    eventually("the check passes again", || found() && passing());

    assert_eq!(agent.put("/v1/agent/service/deregister/web", "").status, 200);
    eventually("the service is removed from the catalog", || {
        !agent.get("/v1/catalog/services").text().contains("web")
    });
}

#[test]
fn a_key_and_a_registration_survive_kill_nine() {
    let mut agent = Agent::durable();
    assert_eq!(agent.put("/v1/kv/app/colour", "blue").text(), "true");
    let registered = agent.put("/v1/agent/service/register", r#"{"Name": "db", "Port": 5432}"#);
    assert_eq!(registered.status, 200);
    eventually("the catalog has it", || {
        agent.get("/v1/catalog/service/db").text().contains("5432")
    });
    agent.kill();
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(agent.get("/v1/kv/app/colour?raw").text(), "blue");
    assert!(agent.get("/v1/agent/services").text().contains("5432"));
    assert!(agent.get("/v1/catalog/service/db").text().contains("5432"));
}

#[test]
fn a_blocking_query_for_a_key_returns_when_the_key_changes() {
    let agent = Agent::dev();
    agent.put("/v1/kv/flag", "off");
    let index = agent.get("/v1/kv/flag").index();
    let path = format!("/v1/kv/flag?raw&index={index}&wait=60s");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| agent.get(&path));
        // Neither of these writes changes `flag`.
        agent.put("/v1/kv/flag", "off");
        agent.put("/v1/kv/flagpole", "high");
        agent.put("/v1/kv/flag", "on");
        let woken = waiting.join().unwrap();
        assert_eq!(woken.text(), "on");
        assert!(index < woken.index());
    });
}

#[test]
fn a_development_agent_prints_the_address_of_its_web_interface() {
    let agent = Agent::start(&["-dev", "-ui-content-path=/web/"]);
    let line = format!("The web interface is at http://{}/web/\n", agent.http);
    eventually("the agent prints the address", || agent.log().contains(&line));
    assert!(agent.get("/web/").status < 400);
}

#[test]
fn the_command_line_reads_what_it_writes() {
    let agent = Agent::dev();
    let put = agent.cli(&["kv", "put", "app/colour", "blue"]);
    assert_eq!(String::from_utf8_lossy(&put.stdout), "Success! Data written to: app/colour\n");
    let get = agent.cli(&["kv", "get", "app/colour"]);
    assert_eq!(String::from_utf8_lossy(&get.stdout), "blue\n");
    let members = agent.cli(&["members"]);
    assert!(String::from_utf8_lossy(&members.stdout).contains("n1"), "{members:?}");
}

#[test]
fn an_idle_agent_uses_little_memory() {
    let agent = Agent::dev();
    assert!(agent.resident() < 16 << 20, "{} bytes are resident", agent.resident());
}
