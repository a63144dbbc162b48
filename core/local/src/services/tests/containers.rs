//! Tests of the services of containers, with an engine that answers at once.

use serde_json::{Value, json};

use super::*;
use crate::container::engine::{self, Action, EngineTime, Inspection, Listed, Report, Request};
use crate::container::tests::{inspection, labels};
use crate::container::{self, LIST_INTERVAL};

struct Machine {
    agent: TestAgent,
    containers: BTreeMap<String, Inspection>,
    is_engine_up: bool,
}

impl Machine {
    fn new() -> Self {
        let mut this =
            Self { agent: TestAgent::new(), containers: BTreeMap::new(), is_engine_up: true };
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
        self.containers.insert(id.into(), Inspection { name: id.into(), ..inspection(changes) });
        let event = engine::Event { id: id.into(), action, at: EngineTime(i64::MAX) };
        self.agent.local.on_engine(self.agent.now, Report::Event(event));
        self.advance(1);
    }

    fn advance(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.agent.drain_outputs();
            self.agent.advance(1);
            while let Some(request) = self.agent.engine.pop() {
                let listed = self
                    .containers
                    .keys()
                    .map(|id| Listed { id: id.clone(), networks: BTreeMap::new() });
                let report = match request {
                    Request::Connect { connection } if self.is_engine_up => {
                        Report::Connected { connection }
                    }
                    Request::Connect { connection } => {
                        Report::Lost { connection, reason: "down".into() }
                    }
                    Request::List => Report::Listed(Ok(listed.collect())),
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
    machine.set("a", Action::Signalled(9), &exited(137));
    assert_eq!((machine.catalog(), machine.agent.files.len()), (String::new(), 0));
}

#[test]
fn a_container_that_podman_kills_after_its_stop_timeout_has_not_crashed() {
    let mut machine = Machine::new();
    machine.set("a", Action::Changed, &[labels("NAME=web ID=w")]);
    machine.set(
        "a",
        Action::Changed,
        &[labels("NAME=web ID=w"), ("/State/Status", json!("stopping"))],
    );
    assert_eq!(machine.catalog(), "container:w=critical");
    machine.set("a", Action::Died, &exited(137));
    assert_eq!(machine.catalog(), "");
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
