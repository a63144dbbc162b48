//! Commands that act on other nodes, and commands whose target does not exist.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

/// Each command that changes something which it names, with its exit code and a part of what it says. One that succeeds
/// says it on standard error, unless `out:` precedes the text.
const ABSENT: &[(&str, i32, &str)] = &[
    ("acl auth-method delete -name=none", 0, "nothing was deleted"),
    ("acl auth-method update -name=none", 1, "not found"),
    ("acl binding-rule delete -id=none", 1, "No such binding rule"),
    ("acl binding-rule update -id=none", 1, "No such binding rule"),
    ("acl policy delete -name=none", 1, "No such policy"),
    ("acl policy delete -id=11111111-1111-4111-8111-111111111111", 0, "nothing was deleted"),
    ("acl policy update -name=none", 1, "No such policy"),
    ("acl role delete -name=none", 1, "No such role"),
    ("acl role delete -id=11111111-1111-4111-8111-111111111111", 0, "nothing was deleted"),
    ("acl role update -name=none", 1, "No such role"),
    ("acl set-agent-token none secret", 1, "Unknown token type"),
    ("acl token clone -id=none", 1, "No such token"),
    ("acl token delete -id=11111111-1111-4111-8111-111111111111", 0, "nothing was deleted"),
    ("acl token update -id=none", 1, "No such token"),
    ("acl token update -id=anonymous", 0, "nothing was changed"),
    ("config delete -kind=service-defaults -name=none", 0, "nothing was deleted"),
    ("datacenter drain none", 1, "no datacenter none"),
    ("datacenter drain -undo dc1", 0, "nothing was changed"),
    ("datacenter lost -discard none", 1, "No lost change has such a name"),
    ("datacenter promote none", 1, "no datacenter none"),
    ("datacenter retire none", 1, "no datacenter none"),
    ("datacenter retire -undo dc1", 0, "nothing was changed"),
    ("datacenter share -undo none/", 0, "nothing was changed"),
    ("delivery resume none", 0, "out:No failure halts none"),
    ("event -name=a -node=none", 0, "-node matches nothing"),
    ("event -name=a -service=none", 0, "-service matches nothing"),
    ("evict none", 1, "none"),
    ("evict none", 1, "`tribune cluster-key status` lists"),
    ("flags import empty.json", 0, "nothing was imported"),
    ("force-leave none", 1, "No node found"),
    ("force-leave c1", 0, "listed as alive"),
    ("force-leave -prune c1", 0, "listed as alive"),
    ("intention delete none none", 1, "not found"),
    ("join-token delete none", 1, "0 tokens match"),
    ("keyring -remove=AAAAAAAAAAAAAAAAAAAAAA==", 0, "no such key"),
    ("keyring -use=AAAAAAAAAAAAAAAAAAAAAA==", 1, "error"),
    ("kv delete none", 0, "nothing was deleted"),
    ("kv delete app", 0, "The keys in the folder app/ stay"),
    ("kv delete app/", 0, "-recurse deletes them"),
    ("kv delete -recurse none/", 0, "No key has this prefix"),
    ("kv delete -cas -modify-index=1 app/a", 1, "CAS failed"),
    ("kv import []", 0, "nothing was imported"),
    ("kv put -release -session=11111111-1111-4111-8111-111111111111 none", 1, "Error"),
    ("kv rollback -to=1 租户", 1, "\"租户\" has no history"),
    ("maint -disable", 0, "was disabled already"),
    ("maint -disable -node=c1", 0, "was disabled already"),
    ("maint -enable -node=none", 1, "`tribune members` lists the agents"),
    ("maint -enable -node=", 1, "-node is empty"),
    ("maint -enable -service=none", 1, "`tribune services show NAME`"),
    ("maint -enable -service=web-1", 1, "-node=c1 -service=web-1"),
    ("operator autopilot set-config", 0, "nothing was changed"),
    ("operator raft remove-peer -address=127.0.0.1:1", 1, "not found"),
    ("operator raft transfer-leader -id=none", 1, "not found"),
    ("operator resume-replication", 0, "out:A paused replication"),
    ("services deregister -id=none", 0, "was not deregistered"),
    ("services deregister -id=web", 0, "-node=c1 -id=web-1"),
    ("services deregister -id=web-1", 0, "-node=c1 -id=web-1"),
    ("services deregister -node=c1 -id=web", 1, "-node=c1 -id=web-1"),
    ("services deregister -node=none -id=web-1", 1, "no service with the id"),
    ("services deregister -node=n1 -id=consul", 1, "the leader registers"),
    ("snapshot restore none.snap", 1, "no such file"),
    ("sync remove -cluster=none", 1, "none"),
];

fn start() -> Datacenter {
    let all = Datacenter::start(Mode::Secure);
    all.client.run(&["services", "register", "-name=web", "-id=web-1"]);
    all.client.run(&["kv", "put", "app/a", "1"]);
    all
}

/// Runs a command that must succeed without a warning.
fn quiet(agent: &Agent, line: &str) -> String {
    let output = agent.cli(&Vec::from_iter(line.split(' ')));
    assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_command_that_does_nothing_says_so() {
    let all = start();
    let (server, mut wrong) = (&all.servers[0], Vec::new());
    fs::write(server.dir().join("empty.json"), r#"{ "flags": {} }"#).unwrap();
    for &(line, code, text) in ABSENT {
        let output = server
            .command(&Vec::from_iter(line.split(' ')))
            .current_dir(server.dir())
            .output()
            .unwrap();
        let (stream, text) =
            text.strip_prefix("out:").map_or((&output.stderr, text), |it| (&output.stdout, it));
        if output.status.code() != Some(code) || !String::from_utf8_lossy(stream).contains(text) {
            wrong.push(format!("{line}: {output:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(quiet(server, "catalog services").contains("web"));
    assert_eq!(quiet(server, "kv get app/a"), "1\n");
}

/// The agent accepts each write, and never answers a reading for a hint, as if its servers were frozen.
#[test]
#[ignore = "use .ci/run processes"]
fn a_hint_that_gets_no_answer_holds_up_no_command_and_claims_nothing() {
    for (line, answer, first, code) in [
        ("services deregister -id=gone", "200 OK\r\nX-Unchanged: true", "PUT", 0),
        ("services deregister -id=web", "200 OK", "PUT", 0),
        ("maint -enable", "200 OK", "PUT", 0),
        ("maint -enable -service=gone", "404 Not Found", "PUT", 1),
        ("force-leave c1", "200 OK", "PUT", 0),
        ("event -name=a -node=b -service=c", "200 OK", "PUT", 0),
        // Only a reading before these writes can tell that they have no effect.
        ("kv delete app/", "200 OK", "GET", 0),
        ("config delete -kind=service-defaults -name=web", "200 OK", "GET", 0),
        ("acl policy delete -id=11111111-1111-4111-8111-111111111111", "200 OK", "GET", 0),
        ("keyring -remove=AAAAAAAAAAAAAAAAAAAAAA==", "200 OK", "GET", 0),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let agent = thread::spawn(move || {
            let (mut methods, mut open) = (Vec::new(), Vec::new());
            for mut stream in listener.incoming().map(Result::unwrap) {
                let head = BufReader::new(&stream).lines().map_while(Result::ok);
                let Some(request) = head.take_while(|it| !it.is_empty()).reduce(|it, _| it) else {
                    break;
                };
                let body = if request.starts_with("DELETE") { "true" } else { r#"{"ID":"1"}"# };
                let is_greeting = request.contains("/agent/self");
                if is_greeting || !request.starts_with("GET") {
                    let head = format!("HTTP/1.1 {answer}\r\nContent-Length: {}", body.len());
                    write!(stream, "{head}\r\n\r\n{body}").unwrap();
                }
                methods
                    .extend(request.split(' ').next().filter(|_| !is_greeting).map(str::to_owned));
                open.push(stream);
            }
            methods
        });
        let (got, log) = Workplace::new(address).run(line, &[]);
        _ = std::net::TcpStream::connect(address);
        let methods = agent.join().unwrap();
        assert_eq!((got, &*methods[0]), (Some(code), first), "{line}: {log}");
        let readings = methods.iter().filter(|it| *it == "GET").count();
        assert!(readings <= 1 && methods.len() == readings + 1, "{line}: {methods:?}");
        assert_eq!(log.contains("Warning"), answer.contains("X-Unchanged"), "{line}: {log}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_act_on_any_node_and_warn_of_nothing_that_has_worked() {
    let all = start();
    let server = &all.servers[0];
    quiet(server, "maint -enable -node=c1 -reason=disk");
    quiet(server, "maint -enable -node=c1 -service=web-1");
    assert!(quiet(&all.client, "maint").contains("Reason: disk"));
    let listed: Value = serde_json::from_str(&quiet(server, "maint -all -format=json")).unwrap();
    assert_eq!(listed[0], json!({ "Node": "c1", "ServiceID": "", "Reason": "disk" }));
    assert_eq!(listed[1]["ServiceID"], "web-1");
    quiet(&all.client, "maint -disable");
    quiet(server, "maint -disable -node=c1 -service=web-1");
    assert_eq!(quiet(server, "maint -node=c1"), "Node  Service  Reason\n");

    quiet(server, "services deregister -node=c1 -id=web-1");
    assert_eq!(all.client.get("/v1/agent/services").text(), "{}");
    quiet(&all.client, "services register -name=db");
    quiet(&all.client, "event -name=a -service=^d -node=c.");
    let rules = r#"event_prefix "" { policy = "write" } agent_prefix "" { policy = "read" }"#;
    let without_catalog = all.client.new_token("events", rules);
    quiet(&all.client, &format!("event -token={without_catalog} -name=a -service=^d -node=c."));
    quiet(&all.client, "services deregister -id=db");
    quiet(server, "kv delete app/a");

    let session = all.client.put("/v1/session/create", r#"{ "Name": "nightly" }"#).json();
    all.client.put(&format!("/v1/kv/jobs/a?acquire={}", session["ID"].as_str().unwrap()), "");
    eventually("the lists have the session", || {
        ["sessions", "sessions -node=c1", "locks", "locks jobs/"]
            .iter()
            .all(|it| quiet(server, it).contains("nightly"))
    });
    assert!(!quiet(server, "locks other/").contains("nightly"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_setting_lets_tokens_live_longer_and_a_flag_prints_only_the_secret() {
    let agent =
        Agent::start(&["-dev", r#"-hcl=acl { enabled = true, max_token_lifetime = "2160h" }"#]);
    let mut root = String::new();
    eventually("there is a token", || {
        root = String::from_utf8(agent.cli(&["acl", "bootstrap", "-secret-only"]).stdout).unwrap();
        !root.is_empty()
    });
    let create = format!(
        "acl token create -token={} -secret-only -service-identity=web -expires-ttl=",
        root.trim_end()
    );
    let secret = quiet(&agent, &format!("{create}2160h"));
    assert!(
        quiet(&agent, &format!("acl token read -self -token={}", secret.trim_end()))
            .contains("Expiration Time")
    );
    assert!(!agent.cli(&Vec::from_iter(format!("{create}2161h").split(' '))).status.success());
}
