//! Tests of watches with a real agent: `tribune watch` and configured handlers.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::Stdio;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::Running;

#[test]
#[ignore = "use .ci/run processes"]
fn a_handler_receives_every_change_of_a_key() {
    let agent = Agent::dev();
    let mut child = clean_command(binary());
    child.args(["watch", "-type=key", "-key=colour", "cat"]).stdout(Stdio::piped());
    child.env("CONSUL_HTTP_ADDR", agent.http.to_string());
    let mut watch = Running::start(&mut child);
    let mut lines = BufReader::new(watch.child.stdout.take().unwrap()).lines();
    let mut next = || lines.next().unwrap().unwrap();

    assert_eq!(next(), "null");
    for (value, base64) in [("red", "cmVk"), ("green", "Z3JlZW4="), ("blue", "Ymx1ZQ==")] {
        agent.put("/v1/kv/colour", value);
        let row = next();
        assert!(row.starts_with("{\"Key\":\"colour\",\"CreateIndex\":"), "{row}");
        assert!(row.contains(&format!("\"Value\":\"{base64}\"")), "{row}");
        assert!(row.ends_with("\"Session\":\"\"}"), "{row}");
    }
    agent.call("DELETE", "/v1/kv/colour", b"");
    assert_eq!(next(), "null");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_handler_runs_again_after_the_agent_was_restarted() {
    let mut agent = Agent::durable();
    let mut child = clean_command(binary());
    child.args(["watch", "-type=keyprefix", "-prefix=a/", "wc -c"]).stdout(Stdio::piped());
    child.env("CONSUL_HTTP_ADDR", agent.http.to_string()).stderr(Stdio::piped());
    let mut watch = Running::start(&mut child);
    let mut out = BufReader::new(watch.child.stdout.take().unwrap()).lines();
    let mut err = BufReader::new(watch.child.stderr.take().unwrap()).lines();
    assert_eq!(out.next().unwrap().unwrap().trim(), "5");
    agent.kill();
    let error = err.next().unwrap().unwrap();
    assert!(error.contains("Watch errored: type=keyprefix error="), "{error}");
    assert!(error.ends_with("retry=250ms"), "{error}");
    agent.spawn();
    agent.wait_until_ready();
    // The handler runs again after a failure, because a change may have been missed.
    assert_eq!(out.next().unwrap().unwrap().trim(), "5");
}

#[test]
#[ignore = "use .ci/run processes"]
fn configured_watches_run_programs_and_send_http_requests() {
    let (sender, requests) = mpsc::channel();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/changes", listener.local_addr().unwrap());
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut text = String::new();
            let mut reader = BufReader::new(stream.try_clone().unwrap());
            while !text.ends_with("\r\n\r\n") {
                assert_ne!(reader.read_line(&mut text).unwrap(), 0);
            }
            let lower = text.to_lowercase();
            let len = lower.split("content-length: ").nth(1).unwrap().lines().next().unwrap();
            let mut body = vec![0; len.parse().unwrap()];
            reader.read_exact(&mut body).unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
            if sender.send((text, String::from_utf8(body).unwrap())).is_err() {
                return;
            }
        }
    });

    let mut agent = Agent::prepare(&["-dev"]);
    let seen = agent.dir().join("seen");
    let watches = serde_json::json!({ "watches": [
        {
            "type": "service", "service": "web", "handler_type": "script",
            "args": ["sh", "-c", format!("cat >> {}; echo $CONSUL_INDEX", seen.display())],
        },
        {
            "type": "key", "key": "a", "handler_type": "http",
            "http_handler_config": {
                "path": url, "method": "PUT", "timeout": "5s", "header": { "X-Team": ["blue"] },
            },
        },
        { "type": "nodes", "args": ["/nope"] },
    ] });
    let file = agent.dir().join("watches.json");
    fs::write(&file, watches.to_string()).unwrap();
    agent.add_argument(format!("-config-file={}", file.display()));
    agent.spawn();
    agent.wait_until_ready();

    let wait_max = Duration::from_secs(60);
    let (head, body) = requests.recv_timeout(wait_max).unwrap();
    assert!(head.starts_with("PUT /changes HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("\r\nX-Team: blue\r\n"), "{head}");
    assert!(head.contains("\r\nContent-Type: application/json\r\n"), "{head}");
    assert_eq!(body, "null\n");
    agent.put("/v1/kv/a", "v");
    let (head, body) = requests.recv_timeout(wait_max).unwrap();
    let index = agent.get("/v1/kv/a").index();
    assert!(head.contains(&format!("\r\nX-Consul-Index: {index}\r\n")), "{head}");
    assert!(body.contains("\"Value\":\"dg==\""), "{body}");

    let text = || fs::read_to_string(&seen).unwrap_or_default();
    eventually("the handler receives an empty list", || text().starts_with("[]\n"));
    agent.put("/v1/agent/service/register", r#"{"Name": "web", "Port": 80}"#);
    eventually("the handler receives the service", || text().contains("\"Service\":\"web\""));
    eventually("the failure of the other handler is logged", || {
        agent.log().contains("fork/exec /nope: no such file or directory")
    });
    agent.signal("TERM");
    assert!(agent.wait().is_some());
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_refuses_to_start_with_an_invalid_watch() {
    let mut agent = Agent::prepare(&["-dev"]);
    agent.add_argument("-hcl=watches = [{ type = \"zz\", args = [\"x\"] }]");
    agent.spawn();
    assert_eq!(agent.wait(), Some(1));
    let log = agent.log();
    assert!(log.contains("Failed to parse watch: Unsupported watch type: zz"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_interrupt_ends_a_watch_with_success() {
    let agent = Agent::dev();
    let mut child = clean_command(binary());
    child.args(["watch", "-type=key", "-key=colour", "cat"]).stdout(Stdio::piped());
    let mut watch = Running::start(child.env("CONSUL_HTTP_ADDR", agent.http.to_string()));
    let mut lines = BufReader::new(watch.child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "null");
    watch.signal("INT");
    assert_eq!(watch.wait(), Some(0));
}
