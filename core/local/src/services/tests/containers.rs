//! Tests of the services of containers, with an engine that answers at once.
//!
//! The engine is Docker, unless a test says otherwise. Its events come from these files of moby:
//!
//! | Action | Event | Sender |
//! | --- | --- | --- |
//! | `Changed` | `start`, `health_status` | `daemon/start.go`, `daemon/health.go` |
//! | `Signalled` | `kill` | `daemon/kill.go` |
//! | `Died` | `die` | `daemon/monitor.go` |
//! | `Removed` | `destroy` | `daemon/delete.go` |
//!
//! Podman sends `start`, `die` and `stop` in `libpod/container_internal.go`.

use serde_json::{Value, json};

use super::*;
use crate::container::engine::{self, Action, EngineTime, Inspection, Listed, Report, Request};
use crate::container::tests::{inspection, labels};
use crate::container::{self, LIST_INTERVAL};

struct Machine {
    agent: TestAgent,
    containers: BTreeMap<String, Inspection>,
    is_engine_up: bool,
    is_podman: bool,
    /// The container that Podman is stopping.
    stopping: Option<&'static str>,
}

impl Machine {
    fn new() -> Self {
        let mut this = Self {
            agent: TestAgent::new(),
            containers: BTreeMap::new(),
            is_engine_up: true,
            is_podman: false,
            stopping: None,
        };
        this.restart("boot");
        this
    }

    fn podman() -> Self {
        let mut this = Self { is_podman: true, ..Self::new() };
        this.restart("boot");
        this
    }

    fn restart(&mut self, boot_id: &str) {
        let keep_failed = Duration::from_secs(60);
        let containers =
            Some(container::Config { keep_failed, boot_id: boot_id.into(), ..Default::default() });
        let TestAgent { local, now, files, .. } = &mut self.agent;
        let files = files.clone().into_iter().map(|(name, bytes)| PersistedFile {
            name,
            bytes,
            age: Duration::ZERO,
        });
        *local = LocalServices::new(Config { containers, ..config() }, 1, *now);
        local.restore(*now, files.collect(), Vec::new(), Vec::new());
        self.advance(1);
    }

    /// Changes a container, and sends an event about it.
    fn set(&mut self, id: &str, action: Action, changes: &[(&str, Value)]) {
        self.put(id, changes);
        self.send(id, action, EngineTime(i64::MAX));
    }

    fn put(&mut self, id: &str, changes: &[(&str, Value)]) {
        self.containers.insert(id.into(), Inspection { name: id.into(), ..inspection(changes) });
    }

    fn send(&mut self, id: &str, action: Action, at: EngineTime) {
        let event = engine::Event { id: id.into(), action, at };
        self.agent.local.on_engine(self.agent.now, Report::Event(event));
        self.advance(1);
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.agent.drain_outputs();
            self.agent.advance(1);
            while let Some(request) = self.agent.engine.pop() {
                let listed = self.containers.keys().map(|id| Listed {
                    id: id.clone(),
                    networks: BTreeMap::new(),
                    is_stopping: self.stopping == Some(id.as_str()),
                });
                let report = match request {
                    Request::Connect { connection } if self.is_engine_up => {
                        Report::Connected { connection, is_podman: self.is_podman }
                    }
                    Request::Connect { connection } => {
                        Report::Lost { connection, reason: "down".into() }
                    }
                    Request::List => Report::Listed(Ok(listed.collect())),
                    Request::ListStopping => {
                        assert!(self.is_podman, "Docker refuses this filter");
                        Report::ListedStopping(Ok(listed.collect()))
                    }
                    Request::Inspect { id } => Report::Inspected {
                        result: Ok(self.containers.get(&id).cloned().map(Box::new)),
                        id,
                    },
                };
                self.agent.local.on_engine(self.agent.now, report);
                self.agent.drain_outputs();
            }
        }
    }

    /// The checks in the catalog, as `id=status`.
    fn catalog(&self) -> String {
        let checks =
            self.agent.rows("n1").checks.into_iter().map(|it| format!("{}={}", it.id, it.status));
        checks.collect::<Vec<_>>().join(" ")
    }
}

fn exited(code: u8) -> [(&'static str, Value); 4] {
    let no_ports = ("/NetworkSettings/Ports", Value::Null);
    [
        labels("NAME=web ID=w"),
        ("/State/Status", json!("exited")),
        ("/State/ExitCode", json!(code)),
        no_ports,
    ]
}

#[test]
fn a_container_is_critical_from_its_stop_signal_until_it_leaves_or_ignores_it() {
    let (mut machine, web) =
        (Machine::new(), [labels("NAME=web ID=w"), ("/Config/StopSignal", json!("SIGQUIT"))]);
    machine.set("a", Action::Signalled(15), &web);
    assert_eq!(machine.catalog(), "container:w=passing", "SIGTERM is not its stop signal");
    machine.set("a", Action::Signalled(3), &web);
    machine.advance(14 * 60);
    assert_eq!(machine.catalog(), "container:w=critical");
    machine.advance(60);
    assert_eq!(machine.catalog(), "container:w=passing");
    machine.set("a", Action::Signalled(9), &web);
    machine.set("a", Action::Died, &exited(137));
    assert_eq!((machine.catalog(), machine.agent.files.len()), (String::new(), 0));
}

/// A running container whose `HEALTHCHECK` has this status. Its run began at the second `started`. The log has
/// a probe for each second from 10 on, with these exit codes.
fn probed(status: &str, started: u8, codes: &[u8]) -> [(&'static str, Value); 3] {
    let time = |second: u8| json!(format!("2027-01-01T00:00:{second:02}.5Z"));
    let probe = |(at, code): (u8, &u8)| json!({ "Start": time(at), "ExitCode": code });
    let log: Value = (10..).zip(codes).map(probe).collect();
    let health = json!({ "Status": status, "Log": log });
    [labels("NAME=web ID=w"), ("/State/Health", health), ("/State/StartedAt", time(started))]
}

/// A restored container is `starting`, and no event says so (`daemon/daemon.go`). Its log is that of the last change of
/// its state, because probes are not written to the disk (`daemon/health.go`).
#[test]
fn a_run_keeps_its_health_when_docker_restarts_even_if_the_agent_restarts_too() {
    // What the agent has seen of the run that began at 1, and then the run and the log after the restart.
    let cases: [(_, _, &[u8], _); 11] = [
        ("starting healthy", 1, &[], "passing"),
        ("starting healthy", 1, &[0, 1, 1], "passing"),
        ("starting healthy", 1, &[0, 1, 1, 1], "critical"),
        ("starting healthy", 20, &[], "critical"),
        ("starting healthy", 20, &[0], "critical"),
        ("healthy unhealthy", 1, &[0], "critical"),
        ("starting", 1, &[], "critical"),
        ("", 1, &[1, 0, 1], "passing"),
        ("", 1, &[0, 1, 1, 1], "critical"),
        ("", 11, &[0, 1], "critical"),
        ("", 1, &[], "critical"),
    ];
    for (seen, started, log, want) in cases {
        for restarts_agent in [false, true] {
            let mut machine = Machine::new();
            for status in seen.split_whitespace() {
                machine.set("a", Action::Changed, &probed(status, 1, &[]));
            }
            machine.put("a", &probed("starting", started, log));
            if restarts_agent {
                machine.restart("boot");
            }
            machine.advance(LIST_INTERVAL.as_secs());
            let case = format!("{seen:?} {started} {log:?} {restarts_agent}");
            assert_eq!(machine.catalog(), format!("container:w={want}"), "{case}");
            machine.set("a", Action::Changed, &probed("unhealthy", started, log));
            assert_eq!(machine.catalog(), "container:w=critical", "{case}");
        }
    }
}

/// The first event of a stop is `die` or `stop`, and `stop` is left out if the process is found dead before it
/// (`libpod/container_internal.go`). Since 5.6, an inspection says `running` (`pkg/api/handlers/compat/containers.go`).
#[test]
fn a_container_that_podman_stops_is_critical_within_seconds_and_has_not_crashed() {
    for status in ["stopping", "running"] {
        let mut machine = Machine::podman();
        machine.set("a", Action::Changed, &[labels("NAME=web ID=w")]);
        machine.set("b", Action::Changed, &[labels("NAME=web ID=x")]);
        machine.put("a", &[labels("NAME=web ID=w"), ("/State/Status", json!(status))]);
        machine.stopping = Some("a");
        machine.advance(1);
        for _ in 0..60 {
            machine.advance(1);
            assert_eq!(machine.catalog(), "container:w=critical container:x=passing", "{status}");
        }
        machine.stopping = None;
        machine.set("a", Action::Died, &exited(137));
        assert_eq!(machine.catalog(), "container:x=passing", "{status}");
    }
}

#[test]
fn the_run_after_a_restart_by_podman_passes() {
    let mut machine = Machine::podman();
    machine.set("a", Action::Changed, &probed("healthy", 1, &[]));
    machine.stopping = Some("a");
    machine.advance(2);
    assert_eq!(machine.catalog(), "container:w=critical");
    machine.stopping = None;
    machine.set("a", Action::Changed, &probed("healthy", 20, &[]));
    assert_eq!(machine.catalog(), "container:w=passing");
}

#[test]
fn the_event_of_a_stop_ends_a_crash_only_of_its_own_run() {
    for (at, want) in [(2_000_000_000, ""), (1_000_000_000, "container:w=critical")] {
        let mut machine = Machine::podman();
        machine.set("a", Action::Changed, &[labels("NAME=web ID=w")]);
        machine.set("a", Action::Died, &exited(137));
        assert_eq!(machine.catalog(), "container:w=critical");
        machine.send("a", Action::Stopped, EngineTime(at));
        assert_eq!(machine.catalog(), want);
    }
}

#[test]
fn a_crashed_container_stays_critical_for_a_while_or_until_another_takes_its_id() {
    let mut machine = Machine::new();
    for id in ["a", "b"] {
        machine.set(id, Action::Changed, &[labels("NAME=web ID=w")]);
    }
    assert_eq!(machine.agent.output("containers"), "b: the id \"w\" belongs to the container a");
    machine.set("a", Action::Died, &exited(1));
    assert_eq!(machine.catalog(), "container:w=passing");
    machine.set("b", Action::Died, &exited(1));
    machine.advance(58);
    assert_eq!(machine.agent.output("container:w"), "The container b has ended with exit code 1");
    machine.advance(3);
    assert_eq!(
        (machine.catalog(), machine.agent.local.containers()),
        (String::new(), Some(Vec::new()))
    );
}

#[test]
fn a_request_replaces_the_service_of_a_container_but_not_the_reverse() {
    let mut machine = Machine::new();
    machine.set("a", Action::Changed, &[labels("NAME=web ID=w CHECK_TTL=1m")]);
    let own =
        ServiceDefinition { id: "w".into(), name: "own".into(), ..ServiceDefinition::default() };
    machine.agent.local.register_service(machine.agent.now, own, Origin::Api, false).unwrap();
    machine.advance(LIST_INTERVAL.as_secs());
    assert_eq!((&*machine.catalog(), machine.agent.files.len()), ("containers=passing", 1));
    assert_eq!(machine.agent.rows("n1").services[0].name, "own");
    machine.set("a", Action::Removed, &[]);
    assert_eq!((&*machine.catalog(), machine.agent.rows("n1").services.len()), ("", 1));
}

#[test]
fn services_and_statuses_survive_a_restart_of_the_agent_without_an_engine_but_not_of_the_kernel() {
    let mut machine = Machine::new();
    machine.set("a", Action::Changed, &[labels("NAME=web ID=w CHECK_TCP=1 CHECK_INTERVAL=1h")]);
    machine.advance(1);
    let (_, run) = machine.agent.runs.pop().expect("the first run does not wait for the interval");
    machine.agent.local.checked(
        machine.agent.now,
        run,
        CheckOutcome { status: Status::Passing, output: "up".into() },
    );
    machine.agent.local.set_service_maintenance(machine.agent.now, "w", Some("")).unwrap();
    machine.advance(1);
    let before = machine.catalog();
    assert_eq!(before, "_service_maintenance:w=critical container:w=passing service:w=passing");
    machine.is_engine_up = false;
    machine.restart("boot");
    machine.advance(200);
    assert_eq!(machine.catalog().replace("containers=passing ", ""), before);
    machine.restart("other");
    machine.advance(5);
    assert_eq!((&*machine.catalog(), machine.agent.files.len()), ("containers=passing", 0));
}

#[test]
fn the_file_of_a_service_is_read_by_all_later_releases() {
    let mut machine = Machine { is_engine_up: false, ..Machine::new() };
    let file = r#"{"Version":2,"Container":"a","BootID":"boot","Service":{"ID":"w","Name":"web","Port":1},"Checks":[{"Name":"","TTL":"1m0s"}]}"#;
    machine.agent.files.insert(persist::container_path("w"), file.into());
    machine.restart("boot");
    assert_eq!(machine.catalog(), "container:w=critical containers=passing service:w=critical");
}

#[test]
fn a_container_follows_the_addresses_of_the_one_whose_networks_it_uses() {
    let mut machine = Machine::new();
    machine.set(
        "b",
        Action::Changed,
        &[
            labels("80_NAME=web ID=w"),
            ("/HostConfig/NetworkMode", json!("container:a")),
            ("/NetworkSettings", Value::Null),
        ],
    );
    assert_eq!(
        machine.agent.output("containers"),
        "b: the container whose networks it uses does not run"
    );
    machine.set("a", Action::Changed, &[]);
    assert_eq!(
        (&*machine.catalog(), machine.agent.rows("n1").services[0].port),
        ("container:w=passing", 32_000)
    );
}
