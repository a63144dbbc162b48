use tribune_base::id::Index;
use tribune_state::Status::{Critical, Passing};
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH};
use tribune_state::mass_failure::{self, Settings};
use tribune_state::{Check, Command, Deregistration, Registration, Service, Store};

use super::*;

/// A server that examines its state every five seconds.
#[derive(Default)]
struct Server {
    store: Store,
    tracker: OutageTracker,
    now: Instant,
    /// Whether clients look up `web`.
    has_clients: bool,
}

impl Server {
    fn apply(&mut self, command: impl Into<Command>) {
        self.store.apply(Index(self.store.view().index().0 + 1), &command.into().into());
    }

    /// Sets the check `http` of `web` on each of these nodes.
    fn set(&mut self, nodes: &str, status: Status) {
        self.set_check(nodes, "http", status);
    }

    fn set_check(&mut self, nodes: &str, id: &str, status: Status) {
        for node in nodes.chars().map(String::from) {
            let service = Service { id: "web".into(), name: "Web".into(), ..Service::default() };
            let check = Check {
                id: id.into(),
                service_id: if id == "http" { "web" } else { "" }.into(),
                status,
                output: format!("GET 10.0.0.{node}: refused\nsecond line"),
                ..Check::default()
            };
            let (services, checks) = (vec![service], vec![check]);
            self.apply(Registration { node, services, checks, ..Registration::default() });
        }
    }

    fn remove(&mut self, nodes: &str) {
        for node in nodes.chars().map(String::from) {
            self.apply(Deregistration { node, ..Deregistration::default() });
        }
    }

    /// Lets time pass. Returns for how many of its seconds there was a finding.
    fn run(&mut self, seconds: u64) -> u64 {
        let missed = self.has_clients.then(|| fold("web")).into_iter().collect();
        let mut with_finding = 0;
        for _ in 0..seconds / 5 {
            self.tracker.update(self.now, &DownServices::find(self.store.view()), &missed);
            with_finding += if self.findings().is_empty() { 0 } else { 5 };
            self.now = self.now + Duration::from_secs(5);
        }
        with_finding
    }

    fn findings(&self) -> Vec<Finding> {
        self.tracker.findings(self.now, self.store.view())
    }

    fn with_healthy_instances() -> Self {
        let mut server = Self::default();
        server.set("123", Passing);
        assert_eq!(server.run(60), 0);
        server
    }
}

#[test]
fn a_failed_service_is_named_with_its_most_common_output_until_one_instance_passes() {
    let mut server = Server::with_healthy_instances();
    server.set("12", Critical);
    assert_eq!(server.run(60), 0);
    server.set_check("3", SERF_HEALTH, Critical);
    assert_eq!(server.run(60), 50);
    let [finding] = &server.findings()[..] else { panic!("{:?}", server.findings()) };
    assert_eq!(
        (&*finding.kind, &*finding.subject, finding.severity),
        ("service_down", "web", Notice)
    );
    let cause =
        r#"2 of 3 instances fail alike. On 1, the check "http" says: GET 10.0.0.1: refused."#;
    assert_eq!(
        finding.problem,
        format!("The service web has no healthy instance. {cause} Clients get no instance.")
    );
    let hidden = format!("{:?}", finding.clone().shown_to(Permissions::none()));
    assert!(!hidden.contains("refused") && !hidden.contains("web"), "{hidden}");
    server.set("1", Passing);
    assert_eq!(server.findings(), []);
}

#[test]
fn deployments_batch_jobs_and_maintenance_give_no_finding() {
    let mut server = Server::with_healthy_instances();
    server.has_clients = true;
    server.remove("123");
    let mut seconds = server.run(20);
    server.set("45", Critical);
    seconds += server.run(30);
    server.set("45", Passing);
    seconds += server.run(60);
    server.set_check("45", NODE_MAINTENANCE, Critical);
    server.set("45", Critical);
    seconds += server.run(600);
    server.remove("45");
    seconds += server.run(30);
    server.has_clients = false;
    assert_eq!(seconds + server.run(600), 0);
}

#[test]
fn a_job_that_fails_briefly_at_each_run_gives_no_finding() {
    for first in [Passing, Critical] {
        let mut server = Server::default();
        for _ in 0..30 {
            server.set("1", first);
            server.set("1", Critical);
            assert_eq!(server.run(10), 0);
            server.remove("1");
            assert_eq!(server.run(10), 0);
        }
    }
}

#[test]
fn instances_that_stop_before_their_successors_start_give_no_finding() {
    let mut server = Server::with_healthy_instances();
    let (window, duration) = (Duration::from_secs(30), Duration::from_secs(300));
    let settings = Settings { keeps: false, percent: 50, instances_min: 3, window, duration };
    server.apply(mass_failure::Command::Configure(Some(settings)));
    server.set("123", Critical);
    assert_eq!(server.run(10), 0);
    server.remove("123");
    server.set("456", Critical);
    assert_eq!(server.run(40), 0);

    server.set("456", Passing);
    server.run(5);
    server.set("456", Critical);
    assert_eq!(server.run(20), 10);
    assert!(server.findings().iter().map(|it| &it.kind).eq([SERVICE_DOWN, MASS_FAILURE]));
}

#[test]
fn new_instances_that_never_pass_are_named_also_if_they_keep_restarting() {
    let mut server = Server::with_healthy_instances();
    let mut seconds = [0; 12];
    for with_finding in &mut seconds {
        server.remove("123");
        *with_finding += server.run(5);
        server.set("123", Critical);
        *with_finding += server.run(15);
    }
    assert_eq!(seconds, [0, 0, 0, 0, 0, 5, 20, 20, 20, 20, 20, 20]);
    assert!(server.findings()[0].advice.contains("the last deployment"));
}

#[test]
fn the_removal_of_failed_instances_ends_the_finding_only_if_no_client_needs_them() {
    for (has_clients, seconds) in [(true, 600), (false, 25)] {
        let mut server = Server::with_healthy_instances();
        server.set("123", Critical);
        server.run(60);
        server.remove("123");
        server.has_clients = has_clients;
        assert_eq!(server.run(600), seconds);
    }
}

#[test]
fn lookups_count_only_for_a_service_that_has_had_instances() {
    let mut server = Server { has_clients: true, ..Server::default() };
    assert_eq!(server.run(600), 0);
    server.set("1", Passing);
    server.remove("1");
    assert_eq!(server.run(600), 540);
}

#[test]
fn many_failed_services_share_one_finding() {
    let mut server = Server::default();
    let service = |n| Service { id: format!("s{n}"), name: format!("s{n}"), ..Service::default() };
    let checks = vec![Check { id: SERF_HEALTH.into(), status: Critical, ..Check::default() }];
    let services = (0..1_000).map(service).collect();
    server.apply(Registration { node: "n".into(), services, checks, ..Registration::default() });
    server.run(15);
    let findings = server.findings();
    assert_eq!(findings.len(), FINDINGS_MAX + 1);
    assert!(findings[0].problem.contains("On n, the agent has failed."));
    assert!(findings[FINDINGS_MAX].problem.ends_with("and 960 more."));
}
