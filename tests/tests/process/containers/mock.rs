//! What tests cannot do with the machine's engine: a restart of Docker, and Podman. The comments name the source files
//! of moby and Podman that the mock follows.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};

/// An engine with the one container `a`.
#[derive(Default)]
struct Engine {
    is_podman: bool,
    is_stopping: bool,
    /// The field `State` of an inspection.
    state: Value,
    /// The published TCP port.
    port: u16,
    subscribers: Vec<UnixStream>,
}

impl Engine {
    fn answer(&mut self, mut stream: UnixStream, path: &str) {
        // Podman: `pkg/api/server/handler_api.go`.
        let podman = if self.is_podman { "Libpod-API-Version: 5.6.0\r\n" } else { "" };
        _ = write!(stream, "HTTP/1.1 200 OK\r\n{podman}Connection: close\r\n\r\n");
        let body = if path.starts_with("/events") {
            return self.subscribers.push(stream);
        } else if path.starts_with("/containers/json") {
            // Podman lists a stopping container only with this filter: `pkg/api/handlers/compat/containers.go`.
            let has_filter = path.ends_with("?filters=%7B%22status%22%3A%5B%22stopping%22%5D%7D");
            let status = if self.is_stopping { "Stopping" } else { "Up 2 minutes" };
            let is_listed = self.state["Status"] == "running" && has_filter == self.is_stopping;
            if is_listed { json!([{ "Id": "a", "Status": status }]) } else { json!([]) }
        } else {
            let labels = json!({ "SERVICE_53_NAME": "dns", "SERVICE_53_ID": "d", "SERVICE_CHECK_TCP": "true" });
            let ports = json!({ "53/tcp": [{ "HostPort": self.port.to_string() }], "53/udp": [{ "HostPort": "1" }] });
            json!({ "Name": "/a", "State": self.state, "Config": { "Labels": labels },
                "NetworkSettings": { "Ports": ports } })
        };
        _ = write!(stream, "{body}");
    }

    fn send(&mut self, action: &str) {
        let event = json!({ "Type": "container", "Action": action, "Actor": { "ID": "a" }, "timeNano": 9_000_000_000_u64 });
        self.subscribers.iter_mut().for_each(|it| _ = writeln!(it, "{event}"));
    }
}

/// Starts an engine whose container is healthy, and an agent that has registered it.
fn start(is_podman: bool) -> (Arc<Mutex<Engine>>, Agent) {
    let mut agent = Agent::prepare(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"]);
    let socket = agent.dir().join("engine.sock");
    let state = json!({ "Status": "running", "StartedAt": "1970-01-01T00:00:01Z", "Health": { "Status": "healthy" } });
    let engine = Arc::new(Mutex::new(Engine {
        is_podman,
        state,
        port: agent.http.port(),
        ..Engine::default()
    }));
    let (listener, shared) = (UnixListener::bind(&socket).unwrap(), Arc::clone(&engine));
    thread::spawn(move || {
        for stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: String = lines.take_while(|it| !it.is_empty()).collect();
            shared.lock().unwrap().answer(stream, head.split(' ').nth(1).unwrap_or_default());
        }
    });
    agent.add_argument(format!("-hcl=containers {{ enabled = true  endpoint = {socket:?} }}"));
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(state_at(&agent), "healthy");
    (engine, agent)
}

/// The state of the container, as soon as the agent has inspected it.
fn state_at(agent: &Agent) -> Value {
    let state = || agent.get("/v1/agent/containers").json()["Containers"][0]["State"].clone();
    eventually("the container is inspected", || state().as_str().is_some_and(|it| it != "unknown"));
    state()
}

/// Docker resets the health (`daemon/daemon.go`), and has not stored its probes (`daemon/health.go`).
#[test]
#[ignore = "use .ci/run processes"]
fn a_healthy_run_stays_healthy_if_docker_and_the_agent_restart_together() {
    let (engine, mut agent) = start(false);
    // The agent writes its files in order, so those of the container are there after this response.
    assert_eq!(agent.put("/v1/agent/service/register", r#"{"Name":"db"}"#).status, 200);
    agent.kill();
    engine.lock().unwrap().state["Health"] = json!({ "Status": "starting", "Log": null });
    agent.spawn();
    agent.wait_until_ready();
    assert_eq!(state_at(&agent), "healthy");

    engine.lock().unwrap().state["StartedAt"] = json!("1970-01-01T00:00:08Z");
    engine.lock().unwrap().send("start"); // `daemon/start.go`
    eventually("a new run must pass its own probe", || state_at(&agent) == "starting");
}

#[test]
#[ignore = "use .ci/run processes"]
fn both_services_of_a_port_for_tcp_and_udp_are_registered_and_pass() {
    let (_engine, agent) = start(false);
    for id in ["d", "d:udp"] {
        let path = format!("/v1/agent/health/service/id/{id}");
        eventually(id, || agent.get(&path).status == 200);
    }
}

/// The first event comes when the process has ended (`libpod/container_internal.go`).
#[test]
#[ignore = "use .ci/run processes"]
fn a_container_that_podman_stops_is_critical_without_an_event_and_has_not_crashed() {
    let (engine, agent) = start(true);
    engine.lock().unwrap().is_stopping = true;
    eventually("the stop is noticed", || state_at(&agent) == "stopping");
    let mut engine = engine.lock().unwrap();
    (engine.state["Status"], engine.is_stopping) = (json!("exited"), false);
    engine.state["ExitCode"] = json!(137);
    engine.send("die");
    drop(engine);
    eventually("the service leaves", || agent.get("/v1/agent/services").json() == json!({}));
}
