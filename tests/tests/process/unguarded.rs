//! Test that an agent does not start if a protection in its configuration would be off.

use std::fs;
use std::net::TcpStream;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::ports::Ports;

use crate::tls::{files, text};

#[test]
fn an_agent_refuses_to_start_without_a_configured_protection() {
    let mut agent = Agent::prepare(&["-dev", "-hcl=auto_config { enabled = true }"]);
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    let log = agent.log();
    assert!(log.contains("auto_config is not supported yet"), "{log}");
    assert!(log.contains("allow_unguarded = true"), "{log}");

    agent.add_argument("-hcl=allow_unguarded = true");
    agent.spawn();
    agent.wait_until_ready();
    agent.expect_log("[ERROR] agent: auto_config is not supported yet");
}

/// An agent whose directory `conf` has a file with these settings.
fn prepare(file: &str, settings: &str) -> Agent {
    let mut agent = Agent::prepare(&[]);
    let dir = agent.dir().join("conf");
    fs::create_dir(&dir).unwrap();
    let base = r#"data_dir = "unused" server = true bootstrap = true bind_addr = "127.0.0.1" advertise_addr = "127.0.0.1""#;
    fs::write(dir.join("a.hcl"), base).unwrap();
    fs::write(dir.join(file), settings).unwrap();
    agent.add_argument(format!("-config-dir={}", dir.display()));
    agent
}

/// Whether the configuration is valid, and what the command has printed.
fn validate(agent: &Agent) -> (bool, String) {
    let output = agent.cli(&["validate", agent.dir().join("conf").to_str().unwrap()]);
    (output.status.success(), text(output))
}

const CLOSED: &str = r#"acl { enabled = true, default_policy = "deny" } bind_addr = "0.0.0.0""#;

/// Settings without their switch, the advice, and a line with which they are valid.
const WITHOUT_SWITCH: [[&str; 3]; 13] = [
    [r#"acl { default_policy = "deny" }"#, "acl { enabled = true }", "acl { enabled = false }"],
    [
        r#"acl_default_policy = "deny""#,
        "acl { enabled = true }",
        "server = false bootstrap = false",
    ],
    [r#"acl { tokens { initial_management = "a" } }"#, "enabled = true", "acl { enabled = true }"],
    [r#"acl { tokens { master = "a" } }"#, "enabled = true", r#"acl_datacenter = "dc1""#],
    [r#"acl { mode = "enforcing" }"#, "enabled = true", "acl { enabled = true }"],
    [
        "limits { request_limits { write_rate = 1 } }",
        r#"mode = "enforcing""#,
        r#"limits { request_limits { mode = "disabled" } }"#,
    ],
    [
        "limits { per_token { read_rate = 1 } }",
        r#"mode = "enforcing""#,
        r#"limits { per_token { mode = "enforcing" } }"#,
    ],
    [
        r#"audit { sink "f" { path = "a" } }"#,
        "audit { enabled = true }",
        "audit { enabled = false }",
    ],
    [
        r#"verify_incoming_https = true client_addr = "0.0.0.0""#,
        "ports { https = 8501 }",
        "verify_incoming_https = false",
    ],
    [
        r#"config_entries { bootstrap { kind = "service-intentions" name = "db"
            sources = [{ name = "web", permissions = [{ action = "deny", http { path_prefix = "/" } }] }] } }"#,
        "allow_unguarded = true",
        "allow_unguarded = true",
    ],
    [CLOSED, "encrypt = ", KEY],
    [CLOSED, "allow_unguarded = true", "allow_unguarded = true"],
    [CLOSED, "verify_incoming", r#"bind_addr = "127.0.0.1""#],
];

const KEY: &str = r#"encrypt = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s=""#;

#[test]
#[ignore = "use .ci/run processes"]
fn no_protection_starts_without_its_switch() {
    let rows =
        WITHOUT_SWITCH.map(|[settings, advice, line]| ("b.hcl", settings, advice, Some(line)));
    let misspelt = ("b.HCL", "acl { enabled = true }", "lower case", None);
    for (file, settings, advice, line) in rows.into_iter().chain([misspelt]) {
        let mut agent = prepare(file, settings);
        let (is_valid, problems) = validate(&agent);
        assert!(!is_valid && problems.contains(advice), "{settings}: {problems}");
        assert!(problems.contains(file), "{problems}");
        agent.spawn();
        assert_eq!(agent.wait(), Some(1), "{settings}");
        assert!(agent.log().contains(advice), "{}", agent.log());
        if let Some(line) = line {
            fs::write(agent.dir().join("conf/c.hcl"), line).unwrap();
            assert!(validate(&agent).0, "{settings} {line}: {}", validate(&agent).1);
        }
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_reload_with_a_protection_without_its_switch_changes_nothing() {
    let mut agent = prepare("b.hcl", "");
    agent.spawn();
    agent.wait_until_ready();
    let settings = r#"service { name = "web" } acl { default_policy = "deny" }"#;
    fs::write(agent.dir().join("conf/b.hcl"), settings).unwrap();
    let refusal = agent.cli(&["reload"]);
    assert!(!refusal.status.success() && text(refusal).contains("acl { enabled = true }"));
    assert_eq!(agent.get("/v1/agent/services").text(), "{}");

    let audit =
        r#"service { name = "web" } audit { enabled = true, sink "f" { path = "unused" } }"#;
    fs::write(agent.dir().join("conf/b.hcl"), audit).unwrap();
    assert!(text(agent.cli(&["reload"])).contains("audit.enabled needs a restart"));
    assert_eq!(agent.get("/v1/agent/services").text(), "{}");
    fs::write(agent.dir().join("conf/b.hcl"), settings).unwrap();

    // A server that has been closed stays so without the switch.
    let switch = agent.dir().join("conf/c.hcl");
    fs::write(&switch, "acl { enabled = true }").unwrap();
    agent.run(&["reload"]);
    eventually("it has marked that", || agent.data().join("acl-closed").exists());
    agent.kill();
    fs::remove_file(switch).unwrap();
    agent.spawn();
    eventually("it refuses", || {
        agent.try_call("GET", "/v1/kv/a", b"").is_ok_and(|it| it.status == 403)
    });
}

#[test]
#[ignore = "use .ci/run processes"]
fn status_names_the_steps_of_a_change_that_leave_a_server_open() {
    let steps = [
        ("verify_outgoing = true verify_server_hostname = true", "without a certificate"),
        ("verify_incoming = true verify_server_hostname = false", "any certificate as a server"),
        (r#"acl { enabled = true, mode = "permissive" }"#, "refuse no request"),
        ("verify_incoming = true verify_outgoing = true", "All is well"),
    ];
    for (settings, sentence) in steps {
        let mut agent = prepare("b.hcl", &(files("server") + settings));
        agent.spawn();
        agent.wait_until_ready();
        eventually(sentence, || {
            let status = agent.cli(&["status"]);
            let is_right = status.status.success() == (sentence == "All is well");
            is_right && Vec::from_iter(text(status).split_whitespace()).join(" ").contains(sentence)
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn with_verify_incoming_only_the_certificate_of_a_server_makes_a_server() {
    let settings = files("cli").replace("dc1-server-consul-0.pem", "dc1-cli-consul-0.pem");
    let agent = prepare("b.hcl", &(settings + "verify_incoming = true verify_outgoing = true"));
    let (is_valid, problems) = validate(&agent);
    assert!(!is_valid && problems.contains("verify_server_hostname = false"), "{problems}");
    fs::write(agent.dir().join("conf/c.hcl"), "verify_server_hostname = false").unwrap();
    assert!(validate(&agent).0);
}

#[test]
#[ignore = "use .ci/run processes"]
fn plain_http_does_not_lead_around_the_certificates_of_https() {
    let ports = Ports::reserve();
    let settings = format!(
        r#"{} client_addr = "0.0.0.0" ports {{ https = {} }}"#,
        files("server"),
        ports.list()[0]
    );
    let mut agent = prepare("b.hcl", &settings);
    // This address is not the one of loopback to which the agent retreats.
    let is_open = |it: &Agent| TcpStream::connect(("127.0.0.2", it.http.port())).is_ok();
    agent.spawn();
    agent.wait_until_ready();
    assert!(is_open(&agent));
    let file = agent.dir().join("conf/c.hcl");
    fs::write(&file, "verify_incoming_https = true").unwrap();
    assert!(text(agent.cli(&["reload"])).contains("restart"));

    for (more, stays_open) in [("", false), (r#"addresses { http = "0.0.0.0" }"#, true)] {
        agent.kill();
        fs::write(&file, format!("verify_incoming_https = true {more}")).unwrap();
        agent.spawn();
        agent.wait_until_ready();
        assert_eq!(is_open(&agent), stays_open);
    }
}
