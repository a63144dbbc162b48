//! Settings and names mean what they mean in consul-template and envconsul, or are refused.

use std::os::unix::fs::MetadataExt as _;

use serde_json::json;
use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::Workplace;

/// Settings, flags, and the variables that they give.
#[rustfmt::skip]
const VARIABLES: &[[&str; 3]] = &[
    [r#"prefix { path = "app/{{ env `STAGE` }}" }"#, "", "A=1 PIN_1=2"],
    [r#"Prefix { Path = "app//test", Format = "x{{ key | replaceKey `A` `B` }}" }"#, "", "xB=1 xPIN_1=2"],
    [r#"exec { env { denylist = ["PIN_[0-9]"] } }"#, "-prefix=app/test", "A=1"],
    [r#"exec { env { denylist = "B,?" } }"#, "-prefix=app/test -splay=1s -retry=1s -token=t -ssl=false", "PIN_1=2"],
    ["", "-prefix=/app/test -no-prefix=false", "app_test_A=1 app_test_PIN_1=2"],
    ["", "-prefix=app/test/PIN_", "1=2"],
    [r#"service { query = "db", format_port = "PG{{ key }}" }"#, "-upcase -sanitize",
        "DB_ADDRESS=host2 DB_ID=db DB_NAME=db DB_TAG=a,t2 PGPORT=2"],
    ["", "-service-query=t1.db -service-format-port=P -service-query=db -service-format-port=Q -exec-env-allowlist=?",
        "P=1 Q=2"],
];

/// Settings, and a part of their error.
const REFUSED: &[[&str; 2]] = &[
    [r#"prefix { path = "{{ env `UNSET` }}" }"#, "UNSET is not set"],
    [r#"prefix { path = "a", format = "{{ kye }}" }"#, "prefix.format"],
    [r#"service { query = "db:80" }"#, "service.query"],
    [r#"exec { env { denylist = ["A["] } }"#, "malformed"],
    [r#"secret { path = "a" }"#, "Vault's agent"],
];

#[test]
#[ignore = "use .ci/run processes"]
fn the_settings_of_envconsul_give_its_variables() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    for (n, key) in [(1, "A"), (2, "PIN_1")] {
        agent.put(&format!("/v1/kv/app/test/{key}"), n.to_string());
        let service = json!({ "Service": "db", "Address": format!("host{n}"), "Port": n, "Tags": [format!("t{n}"), "a"] });
        let node = json!({ "Node": format!("x{n}"), "Address": "10.0.0.1", "Service": service });
        agent.put("/v1/catalog/register", node.to_string());
    }
    let run = |settings: &str, flags: &str| {
        place.write("settings", settings);
        let mut command =
            place.command(format!("env -once -pristine -config=settings {flags}").trim(), &["env"]);
        let mut running = place.start(command.env("STAGE", "test"));
        (running.wait(), running.log().trim().replace('\n', " "))
    };
    for [settings, flags, want] in VARIABLES {
        assert_eq!(run(settings, flags), (Some(0), (*want).to_owned()), "{settings} {flags}");
    }
    for [settings, want] in REFUSED {
        let (code, log) = run(settings, "");
        assert!(code == Some(15) && log.contains(want), "{settings}: {log}");
    }
    let log =
        run(r#"prefix { path = "app/{{env `STAGE`}}", no_prefix = false }"#, "-prefix=app/test").1;
    for part in ["in envconsul with app___env__STAGE____", "only the last", " A=1", "app_test_A=1"]
    {
        assert!(log.contains(part), "{part}: {log}");
    }
    assert!(run("", "-prefix=app/test echo $A").1.contains("no shell"));
    assert_eq!(run("", "-prefix=app/test -exec=printenv false").0, Some(15));
    assert_eq!(place.run("env -v", &[]), place.run("version", &[]));
    assert_eq!(place.run("kv get app//test/A", &[]).1, "1\n");
    assert_eq!(place.run("kv get -keys app//test/A", &[]).1, "app/test/A\n");
    agent.put("/v1/kv/app/tester/password", "other");
    let log = run("", "-prefix=app/test").1;
    assert!(log.ends_with(r#"folders such as "app/tester" A=1 PIN_1=2"#), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn folders_the_log_and_a_dry_run_are_those_of_consul_template() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write(
        "settings",
        format!(
            r#"consul = "{}", template {{ Contents = "1", Destination = "new/out" }}"#,
            agent.http
        ),
    );
    let line = "umask 0; CONSUL_TEMPLATE_LOG_LEVEL=info \"$0\" template -once -config=settings";
    place
        .start(clean_command("sh").args(["-c", line]).arg(binary()).current_dir(&place.dir))
        .expect("new/out is installed");
    assert_eq!(place.dir.join("new").metadata().unwrap().mode() & 0o777, 0o755);
    assert_eq!(place.run("template -once -dry -config=settings", &[]), (Some(0), String::new()));
    std::os::unix::fs::symlink("new", place.dir.join("link")).unwrap();
    for path in ["./new//out", "link/out", "none/../new/out"] {
        let (code, log) =
            place.run(&format!("template -once -config=settings -template=settings:{path}"), &[]);
        assert!(code == Some(15) && log.contains("two templates have"), "{path}: {log}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_file_about_the_own_node_stays_while_the_agent_restarts() {
    let server = Agent::dev();
    let join = format!("-join={}", server.lan);
    let mut client =
        Agent::start_as("n2", &["-bind=127.0.0.1", &join, r#"-hcl=service { name = "a" }"#]);
    eventually("the service is registered", || {
        server.get("/v1/catalog/service/a").text().contains("n2")
    });
    let place = Workplace::new(client.http);
    place.write("in", "{{ with node }}{{ range .Services }}{{ .ID }}{{ end }}{{ end }};");
    let _running = place.spawn("template", &["-template=in:out:cat out >> all"]);
    place.expect("all", "a;");
    client.signal("TERM");
    client.wait();
    client.spawn();
    client.wait_until_ready();
    client.put("/v1/agent/service/register", r#"{"Name":"b"}"#);
    eventually("the new service arrives", || place.read("all").contains('b'));
    assert_eq!(place.read("all"), "a;ab;");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_file_keeps_the_metadata_of_the_own_node_until_the_agent_has_written_it() {
    let server = Agent::dev();
    let join = format!("-join={}", server.lan);
    let client = Agent::start_as("n2", &["-bind=127.0.0.1", &join, "-node-meta=rack:r1"]);
    eventually("the node is written", || server.get("/v1/catalog/node/n2").text().contains("r1"));
    let place = Workplace::new(client.http);
    place.write("in", "{{ with node }}{{ .Node.Meta.rack }}{{ end }};");
    let _running = place.spawn("template", &["-template=in:out:cat out >> all"]);
    place.expect("all", "r1;");
    // These are the rows that a restart gives, but each lasts long enough to be seen.
    let rows = [
        ("deregister", json!({ "Node": "n2" })),
        ("register", json!({ "Node": "n2", "Address": "127.0.0.1" })),
        ("register", json!({ "Node": "n2", "Address": "127.0.0.1", "NodeMeta": { "rack": "r2" } })),
    ];
    for (verb, row) in rows {
        assert_eq!(server.put(&format!("/v1/catalog/{verb}"), row.to_string()).status, 200);
        std::thread::sleep(std::time::Duration::from_secs(2));
    }
    assert!(!place.read("all").contains(";;"), "{}", place.read("all"));
}

#[test]
#[ignore = "needs Consul: use tests/check-release bridge"]
fn a_template_follows_the_keys_of_consul() {
    let mut consul =
        Agent::prepare(&["-dev", "-hcl=disable_update_check = true, ports { grpc = -1 }"]);
    consul.binary = std::env::var_os("TRIBUNE_CONSUL_BINARY").unwrap().into();
    consul.spawn();
    consul.wait_until_ready();
    let place = Workplace::new(consul.http);
    place.write("in", "{{ key `a` }} {{ keyOrDefault `b/c` `none` }} {{ len (ls `b`) }}");
    consul.put("/v1/kv/a", "1");
    let _running = place.spawn("template -template=in:out", &[]);
    place.expect("out", "1 none 0");
    consul.put("/v1/kv/b/c", "2");
    place.expect("out", "1 2 1");
}
