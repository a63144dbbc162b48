//! Long lists that other agents pass on.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use tribune_tests::agent::{Agent, WAIT_MAX, binary, eventually, parse};

/// A client that has read the beginning of a response, and nothing since.
struct Reader {
    stream: TcpStream,
    read: Vec<u8>,
}

impl Reader {
    fn new(agent: &Agent, path: &str) -> Self {
        let mut stream = TcpStream::connect(agent.http).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        // With HTTP/1.0, the body has no chunks.
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        let mut read = vec![0; 12];
        stream.read_exact(&mut read).unwrap();
        assert_eq!(String::from_utf8_lossy(&read), "HTTP/1.0 200", "{path}");
        Self { stream, read }
    }

    fn finish(mut self) -> Vec<u8> {
        self.stream.read_to_end(&mut self.read).unwrap();
        parse(&self.read).unwrap().body
    }
}

/// Writes keys whose list has about `count` times 0.5 MB.
fn fill(agent: &Agent, count: usize, token: &str) {
    for n in 0..count {
        let response = agent.put(&format!("/v1/kv/big/{n}%2B%26?{token}"), vec![n as u8; 375_000]);
        assert_eq!(response.status, 200, "{}", response.text());
    }
}

fn start(node: &str, binary: &Path, arguments: &[&str]) -> Agent {
    let mut agent = Agent::prepare_as(node, &[&["-bind=127.0.0.1"], arguments].concat());
    binary.clone_into(&mut agent.binary);
    agent.spawn();
    agent.wait_until_ready();
    agent
}

#[test]
#[ignore = "use .ci/run processes"]
fn stalled_readers_at_a_client_agent_need_little_memory_and_get_one_state() {
    let server = Agent::start_server("n1", "dc1", &[]);
    let client = start("c1", binary(), &[&format!("-retry-join={}", server.lan)]);
    fill(&server, 60, "");
    let path = "/v1/kv/big/?recurse";
    let (list, before) = (Reader::new(&server, path).finish(), client.resident());
    let mut readers: Vec<_> = (0..6).map(|_| Reader::new(&client, path)).collect();
    let growth = client.resident().saturating_sub(before) as usize;
    assert!(
        growth < readers.len() * list.len() / 2,
        "the client agent has grown by {growth} bytes"
    );

    assert_eq!(client.call("DELETE", path, b"").status, 200);
    assert!(readers.remove(0).finish() == list, "the list has changed");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_list_from_another_datacenter_passes_access_control_and_a_rate_limit() {
    let acl = r#"acl { enabled = true, default_policy = "deny", tokens { initial_management = "root", replication = "root" } }
                 primary_datacenter = "dc2""#;
    let audit = r#"audit { enabled = true, sink "file" { path = "audit.json" } }"#;
    let limit = r#"limits { per_token { mode = "enforcing", read_rate = 0.2 } }"#;
    let server = ["-server", "-bootstrap", "-bind=127.0.0.1", "-hcl", acl];
    let mut source = Agent::prepare_as("m1", &[&server[..], &["-datacenter=dc2"]].concat());
    source.spawn();
    let join = format!("-retry-join-wan={}", source.wan);
    let mut relay = Agent::prepare_as("n1", &[&server[..], &[&join]].concat());
    let log = relay.dir().join("audit.json");
    for settings in [limit, &audit.replace("audit.json", log.to_str().unwrap())] {
        relay.add_argument(format!("-hcl={settings}"));
    }
    relay.spawn();
    let join = format!("-retry-join={}", relay.lan);
    let mut client = Agent::prepare_as("c1", &["-bind=127.0.0.1", &join, "-hcl", acl]);
    client.spawn();
    eventually("the agents are joined", || {
        client.try_call("GET", "/v1/catalog/nodes?dc=dc2", b"").is_ok_and(|it| it.status == 200)
    });
    fill(&source, 6, "token=root");
    let path = "/v1/kv/big/?recurse&pretty&dc=dc2&token=root";
    assert!(Reader::new(&client, path).finish() == Reader::new(&source, path).finish());
    let log = || std::fs::read_to_string(&log).unwrap();
    eventually("the limit is in the log", || log().contains(r#""status":"429""#));
    assert!(log().contains("/v1/internal/list-piece") && !log().contains("/v1/snapshot"));
}

#[test]
#[ignore = "needs an earlier release: use tests/check-release upgrades"]
fn a_list_passes_any_mix_of_releases() {
    let old = PathBuf::from(std::env::var_os("TRIBUNE_OLD_BINARY").unwrap());
    for (first, second) in [(&*old, binary()), (binary(), &*old)] {
        let source = start("m1", first, &["-server", "-bootstrap", "-datacenter=dc2"]);
        let join = format!("-retry-join-wan={}", source.wan);
        let relay = start("n1", second, &["-server", "-bootstrap", &join]);
        let join = format!("-retry-join={}", relay.lan);
        let clients = [start("c1", first, &[&join]), start("c2", second, &[&join])];
        eventually("the datacenters are joined", || relay.get("/v1/kv/a?dc=dc2").status == 404);
        for (server, dc) in [(&source, "dc2"), (&relay, "dc1")] {
            fill(server, 8, "");
            let path = format!("/v1/kv/big/?recurse&dc={dc}");
            let list = Reader::new(server, &path).finish();
            for agent in clients.iter().chain([&relay]) {
                assert!(Reader::new(agent, &path).finish() == list, "{dc}");
            }
        }
    }
}
