use tribune_base::id::{NodeId, Uuid};
use tribune_state::{Deregistration, Registration, Service, Store};

use super::*;

struct Leader {
    checks: ExternalChecks,
    store: Store,
    now: Instant,
}

impl Leader {
    /// A leader whose catalog has an external service with a TCP check, after `change`.
    fn new(change: fn(&mut Registration)) -> Self {
        let definition = Definition {
            tcp: "db:1".into(),
            deregister_critical_service_after: Duration::from_secs(70),
            ..Definition::default()
        };
        let mut registration = Registration {
            node: "db".into(),
            node_meta: Some([("external-node".into(), "true".into())].into()),
            services: vec![Service { id: "db".into(), name: "db".into(), ..Service::default() }],
            checks: vec![Check {
                id: "up".into(),
                service_id: "db".into(),
                definition: Some(definition.into()),
                ..Check::default()
            }],
            ..Registration::default()
        };
        change(&mut registration);
        let (mut config, now) = (Config::new("n1", NodeId(Uuid(1)), ""), Instant::START);
        config.script_checks.remote = true;
        let mut leader =
            Self { checks: ExternalChecks::new(config, 1, now), store: Store::default(), now };
        leader.apply(registration.into());
        leader.checks.scan(now, leader.store.view());
        leader
    }

    fn apply(&mut self, command: Command) {
        self.store.apply(self.store.index().next(), &command.into());
    }

    /// The runs that start after one interval.
    fn runs(&mut self) -> Vec<RunId> {
        self.now = self.now + INTERVAL_DEFAULT;
        std::iter::from_fn(|| self.checks.poll_run(self.now, self.store.view()))
            .map(|it| it.0)
            .collect()
    }

    fn result(&mut self, status: Status) -> Option<Command> {
        let run = self.runs()[0];
        let outcome = CheckOutcome { status, output: format!("{run:?}") };
        self.checks.checked(self.now, run, &outcome, self.store.view())
    }

    fn status(&self) -> Option<Status> {
        self.store.view().all().node_checks("db").1.first().map(|it| it.status)
    }
}

#[test]
fn a_service_gets_the_results_and_is_removed_after_a_long_failure() {
    let mut leader = Leader::new(|_| {});
    for status in [Status::Passing, Status::Critical] {
        let command = leader.result(status).unwrap();
        leader.apply(command);
        assert_eq!(leader.status(), Some(status));
        assert_eq!([leader.result(status), leader.result(status)], [None, None]);
    }
    let command = leader.result(Status::Critical).unwrap();
    leader.apply(command);
    assert_eq!(leader.store.view().service_count(), 0);
}

#[test]
fn a_late_result_does_not_restore_a_removed_check() {
    let mut leader = Leader::new(|_| {});
    let late = leader.result(Status::Passing).unwrap();
    leader.apply(
        Deregistration { node: "db".into(), check_id: "up".into(), ..Default::default() }.into(),
    );
    leader.apply(late);
    assert_eq!((leader.status(), leader.runs()), (None, vec![]));
}

#[test]
fn scripts_and_the_checks_of_other_nodes_are_not_run() {
    let changes: [fn(&mut Registration); _] = [
        |it| it.node_meta = None,
        |it| it.checks.push(Check { id: SERF_HEALTH.into(), ..Check::default() }),
        |it| {
            let script = Definition { script_args: vec!["true".into()], ..Definition::default() };
            it.checks[0].definition = Some(script.into());
        },
    ];
    for change in changes {
        assert_eq!(Leader::new(change).runs(), []);
    }
}

#[test]
fn the_number_of_runs_in_progress_is_limited() {
    let mut leader = Leader::new(|it| {
        it.checks =
            (0..=RUNS_MAX).map(|n| Check { id: n.to_string(), ..it.checks[0].clone() }).collect();
    });
    assert_eq!([leader.runs().len(), leader.runs().len()], [RUNS_MAX, 0]);
}

fn external(node: &str, target: &str) -> Command {
    let definition = Some(Definition { tcp: target.into(), ..Definition::default() }.into());
    Command::from(Registration {
        node: node.into(),
        node_meta: Some([("external-node".into(), "true".into())].into()),
        checks: vec![Check { id: "up".into(), definition, ..Check::default() }],
        ..Registration::default()
    })
}

#[test]
fn only_the_nodes_that_have_changed_are_read_again() {
    let mut leader = Leader::new(|_| {});
    let targets = |leader: &Leader| -> Vec<String> {
        leader.checks.checks.values().map(|it| it.definition.tcp.clone()).collect()
    };
    for target in ["cache:1", "cache:2"] {
        leader.apply(external("Cache", target));
        assert_eq!(leader.checks.changed_nodes(leader.store.view()), ["cache".to_owned()].into());
        leader.runs();
        leader.runs();
        assert_eq!(targets(&leader), [target, "db:1"]);
        assert_eq!((leader.checks.runs.len(), leader.checks.timers.len()), (2, 0));
    }
    leader.apply(Deregistration { node: "CACHE".into(), ..Default::default() }.into());
    leader.runs();
    assert_eq!((targets(&leader), leader.checks.runs.len()), (vec!["db:1".to_owned()], 1));
}

#[test]
fn all_nodes_are_read_again_if_the_change_log_has_overflowed() {
    let mut leader = Leader::new(|_| {});
    leader.apply(Deregistration { node: "db".into(), ..Default::default() }.into());
    leader.apply(external("cache", "cache:1"));
    let changed = leader.store.index();
    while leader.store.view().catalog_changes().covers(changed) {
        let address = leader.store.index().to_string();
        leader.apply(Registration { node: "busy".into(), address, ..Default::default() }.into());
    }
    leader.runs();
    assert!(leader.checks.checks.keys().map(|it| &it.0).eq(["cache"]));
    assert_eq!(leader.checks.timers.len() + leader.checks.runs.len(), 1);
}
