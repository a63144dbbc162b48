use super::*;

#[test]
fn a_service_and_its_checks_are_sent_together() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"Name":"web","Check":{"TTL":"1h"},"Checks":[{"TTL":"1h"}]}"#);
    assert_eq!(agent.writes, 2, "not one write for the node and one for the service");
    agent.assert_converged();
}

#[test]
fn a_new_status_is_sent_at_once_and_a_new_output_later() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TTL":"1h"}"#);
    agent.update("c", Status::Passing, "1");
    let writes = agent.writes;
    for n in 2..100 {
        agent.update("c", Status::Passing, &n.to_string());
    }
    assert_eq!(agent.catalog_check("c").unwrap().output, "1");
    assert_eq!(agent.writes, writes);
    // A full comparison does not send it earlier.
    agent.advance(149);
    assert!(0 < agent.reads);
    assert_eq!(agent.catalog_check("c").unwrap().output, "1");
    agent.advance(301);
    assert_eq!(agent.catalog_check("c").unwrap().output, "99");
    assert_eq!(agent.writes, writes + 1);
}

#[test]
fn unchanged_registrations_are_not_sent() {
    let mut agent = TestAgent::new();
    let body = r#"{"Name":"web","Check":{"TTL":"1h","Status":"passing"}}"#;
    agent.register_service(body);
    let (writes, index) = (agent.writes, agent.index);
    for _ in 0..10 {
        agent.register_service(body);
        agent.advance(60);
    }
    assert_eq!((agent.writes, agent.index), (writes, index));
    assert!(5 <= agent.reads, "{} comparisons in ten minutes", agent.reads);
}

#[test]
fn services_are_sent_when_a_leader_is_reported() {
    let mut agent = TestAgent::new();
    agent.leader = false;
    let first = agent.register_service(r#"{"Name":"web"}"#);
    agent.advance(5);
    let second = agent.register_service(r#"{"Name":"db"}"#);
    assert!(!agent.local.is_settled(second).synced);
    agent.leader = true;
    agent.local.retry_sync(agent.now);
    agent.drain_outputs();
    assert!(agent.local.is_settled(first).synced && agent.local.is_settled(second).synced);
    agent.assert_converged();
}

#[test]
fn failed_exchanges_are_repeated_without_a_report_of_a_leader() {
    let mut agent = TestAgent::new();
    agent.leader = false;
    agent.register_service(r#"{"Name":"web"}"#);
    agent.advance(60);
    let failures = agent.events.iter().filter(|it| matches!(it, Event::SyncFailed { .. })).count();
    assert!((2..=5).contains(&failures), "{failures} attempts in a minute");
    agent.leader = true;
    agent.advance(30);
    agent.assert_converged();
}

#[test]
fn the_agent_undoes_changes_of_its_rows_by_other_clients() {
    let mut agent = TestAgent::new();
    agent.register_service(
        r#"{"Name":"web","Tags":["a"],"Check":{"TTL":"10h","Status":"passing"}}"#,
    );
    agent.register_service(r#"{"Name":"db"}"#);
    let node = || "n1".to_owned();
    let changes = [
        Command::from(Deregistration { node: node(), ..Deregistration::default() }),
        Command::from(Registration {
            node: node(),
            address: "10.6.6.6".into(),
            services: vec![Service { id: "web".into(), name: "web".into(), ..Service::default() }],
            ..Registration::default()
        }),
        Command::from(Registration {
            node: node(),
            address: "10.0.0.1".into(),
            services: vec![Service { id: "zombie".into(), name: "z".into(), ..Service::default() }],
            ..Registration::default()
        }),
    ];
    for change in changes {
        assert!(agent.apply(&change).is_ok());
        agent.advance(120);
        agent.assert_converged();
    }
    assert!(agent.events.contains(&Event::ServiceForgotten { service: "zombie".into() }));
}

#[test]
fn tags_from_the_catalog_are_kept_if_the_service_allows_it() {
    let mut agent = TestAgent::new();
    agent.register_service(
        r#"{"Name":"web","Tags":["a"],"EnableTagOverride":true,"Check":{"TTL":"1h"}}"#,
    );
    let mut row = agent.rows("n1").services.remove(0);
    row.tags = vec!["b".into()];
    let node =
        Registration { node: "n1".into(), address: "10.0.0.1".into(), ..Registration::default() };
    agent.apply(&Command::from(Registration { services: vec![row], ..node })).unwrap();
    // An update of the check does not restore the old tags.
    agent.update("service:web", Status::Passing, "");
    assert_eq!(agent.rows("n1").services[0].tags, ["b"]);
    agent.advance(120);
    assert_eq!(agent.local.service("web").unwrap().tags, ["b"]);
    assert_eq!(agent.local.check("service:web").unwrap().service_tags, ["b"]);
    agent.assert_converged();
}

#[test]
fn services_and_checks_from_servers_are_not_removed() {
    let mut agent = TestAgent::new();
    let check = |id: &str, service: &str| Check {
        id: id.into(),
        name: id.into(),
        service_id: service.into(),
        status: Status::Passing,
        ..Check::default()
    };
    agent
        .apply(&Command::from(Registration {
            node: "n1".into(),
            address: "10.0.0.1".into(),
            services: vec![Service {
                id: "consul".into(),
                name: "consul".into(),
                ..Service::default()
            }],
            checks: vec![check("serfHealth", ""), check("raft", "consul"), check("other", "")],
            ..Registration::default()
        }))
        .unwrap();
    agent.advance(120);
    let rows = agent.rows("n1");
    assert_eq!(rows.services.len(), 1);
    let ids: Vec<_> = rows.checks.iter().map(|it| it.id.as_str()).collect();
    assert_eq!(ids, ["raft", "serfHealth"]);
}

#[test]
fn the_rows_of_another_node_with_the_same_name_are_not_changed() {
    let mut agent = TestAgent::with(config(), {
        let mut store = Store::default();
        let taken = Command::from(Registration {
            id: Some(THEIRS),
            node: "n1".into(),
            address: "10.0.0.2".into(),
            services: vec![Service { id: "theirs".into(), name: "t".into(), ..Service::default() }],
            checks: vec![Check {
                id: "serfHealth".into(),
                status: Status::Passing,
                ..Check::default()
            }],
            ..Registration::default()
        });
        store.apply(Index(1), &taken.into());
        store
    });
    let before = agent.rows("n1");
    assert_eq!(before.services.len(), 1, "the first exchange has removed the service");
    agent.register_service(r#"{"Name":"web"}"#);
    agent.advance(600);
    assert_eq!(agent.rows("n1"), before);
    assert!(agent.events.iter().any(|it| matches!(it, Event::SyncRefused { .. })));
    // After the other node has left, this one gets the name.
    agent
        .apply(&Command::from(Deregistration { node: "n1".into(), ..Deregistration::default() }))
        .unwrap();
    agent.advance(200);
    agent.assert_converged();
}

#[test]
fn many_changes_are_sent_in_several_batches() {
    let mut config = config();
    config.sync_batch_max = 3;
    let mut agent = TestAgent::with(config, Store::default());
    agent.leader = false;
    agent.advance(1);
    for n in 0..10 {
        agent.register_service(&format!(r#"{{"Name":"s{n}","Check":{{"TTL":"1h"}}}}"#));
    }
    agent.leader = true;
    agent.advance(120);
    agent.assert_converged();
    agent.leader = false;
    for n in 0..10 {
        agent.local.deregister_service(agent.now, &format!("s{n}")).unwrap();
        agent.drain_outputs();
    }
    agent.leader = true;
    agent.advance(120);
    agent.assert_converged();
    assert_eq!(agent.rows("n1").services, []);
}

/// A change of the agent, of the catalog or of the time.
#[derive(Clone, Debug)]
enum Step {
    Service { id: u8, tag: u8, checks: u8, tag_override: bool },
    DropService(u8),
    Check { id: u8, service: u8 },
    DropCheck(u8),
    Report { id: u8, status: Status, output: u8 },
    Maintenance(Option<u8>, bool),
    Leader(bool),
    Pass(u8),
    Foreign(Foreign),
}

/// A change of the catalog by an API client. `ours` selects this node or another one.
#[derive(Clone, Debug)]
enum Foreign {
    Service { ours: bool, id: u8, tag: u8 },
    Check { ours: bool, id: u8 },
    Drop { ours: bool, id: u8 },
    ForgetNode,
}

fn any_step() -> impl Strategy<Value = Step> {
    let statuses =
        prop_oneof![Just(Status::Passing), Just(Status::Warning), Just(Status::Critical)];
    prop_oneof![
        (0..4_u8, 0..2_u8, 0..3_u8, any::<bool>()).prop_map(|(id, tag, checks, tag_override)| {
            Step::Service { id, tag, checks, tag_override }
        }),
        (0..4_u8).prop_map(Step::DropService),
        (0..4_u8, 0..5_u8).prop_map(|(id, service)| Step::Check { id, service }),
        (0..4_u8).prop_map(Step::DropCheck),
        (0..4_u8, statuses, 0..3_u8).prop_map(|(id, status, output)| Step::Report {
            id,
            status,
            output
        }),
        (prop::option::of(0..4_u8), any::<bool>()).prop_map(|(id, on)| Step::Maintenance(id, on)),
        any::<bool>().prop_map(Step::Leader),
        (0..100_u8).prop_map(Step::Pass),
        any_foreign().prop_map(Step::Foreign),
        any_foreign().prop_map(Step::Foreign),
    ]
}

fn any_foreign() -> impl Strategy<Value = Foreign> {
    prop_oneof![
        (any::<bool>(), 0..6_u8, 0..2_u8).prop_map(|(ours, id, tag)| Foreign::Service {
            ours,
            id,
            tag
        }),
        (any::<bool>(), 0..6_u8).prop_map(|(ours, id)| Foreign::Check { ours, id }),
        (any::<bool>(), 0..6_u8).prop_map(|(ours, id)| Foreign::Drop { ours, id }),
        Just(Foreign::ForgetNode),
    ]
}

impl TestAgent {
    fn apply_step(&mut self, step: &Step) {
        let now = self.now;
        match step {
            Step::Service { id, tag, checks, tag_override } => {
                let checks: Vec<_> = (0..*checks)
                    .map(|n| format!(r#"{{"CheckID":"c{id}{n}","TTL":"1000h"}}"#))
                    .collect();
                self.register_service(&format!(
                    r#"{{"Name":"s{id}","Tags":["{tag}"],"EnableTagOverride":{tag_override},
                        "Checks":[{}]}}"#,
                    checks.join(",")
                ));
            }
            Step::DropService(id) => _ = self.local.deregister_service(now, &format!("s{id}")),
            Step::Check { id, service } => {
                let service = if *service == 4 { String::new() } else { format!("s{service}") };
                if service.is_empty() || self.local.service(&service).is_some() {
                    self.register_check(&format!(
                        r#"{{"Name":"c{id}0","ServiceID":"{service}","TTL":"1000h"}}"#
                    ));
                }
            }
            Step::DropCheck(id) => _ = self.local.deregister_check(now, &format!("c{id}0")),
            Step::Report { id, status, output } => {
                let id = format!("c{id}0");
                _ = self.local.update_check(now, &id, *status, &output.to_string());
            }
            Step::Maintenance(id, on) => {
                let reason = on.then_some("");
                match id {
                    None => _ = self.local.set_node_maintenance(now, reason),
                    Some(id) => {
                        let id = format!("s{id}");
                        _ = self.local.set_service_maintenance(now, &id, reason);
                    }
                }
            }
            Step::Leader(leader) => {
                self.leader = *leader;
                if *leader {
                    self.local.retry_sync(now);
                }
            }
            Step::Pass(seconds) => self.advance(u64::from(*seconds)),
            Step::Foreign(foreign) => self.apply_foreign(foreign),
        }
        self.drain_outputs();
    }

    fn apply_foreign(&mut self, foreign: &Foreign) {
        let name = |ours: bool| if ours { "n1" } else { "n2" }.to_owned();
        let registration = |ours: bool| Registration {
            node: name(ours),
            address: "10.0.0.3".into(),
            ..Registration::default()
        };
        let command = match foreign {
            Foreign::Service { ours, id, tag } => {
                let id = format!("s{id}");
                let tags = vec![tag.to_string()];
                let row = Service { name: id.clone(), id, tags, ..Service::default() };
                Command::from(Registration { services: vec![row], ..registration(*ours) })
            }
            Foreign::Check { ours, id } => {
                let id = format!("c{id}0");
                let row = Check { name: id.clone(), id, ..Check::default() };
                Command::from(Registration { checks: vec![row], ..registration(*ours) })
            }
            Foreign::Drop { ours, id } => Command::from(Deregistration {
                node: name(*ours),
                service_id: format!("s{id}"),
                ..Deregistration::default()
            }),
            Foreign::ForgetNode => {
                let node = name(true);
                Command::from(Deregistration { node, ..Deregistration::default() })
            }
        };
        _ = self.apply(&command);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    /// CH-4: after any changes, one full comparison makes the agent and the catalog equal. The agent does
    /// not change the rows of the other node.
    #[test]
    fn the_catalog_converges_and_other_nodes_are_not_changed(
        steps in prop::collection::vec(any_step(), 0..40),
    ) {
        let mut agent = TestAgent::new();
        let mut reference = TestAgent::new();
        for step in &steps {
            agent.apply_step(step);
            if let Step::Foreign(foreign) = step {
                reference.apply_foreign(foreign);
            }
        }
        agent.apply_step(&Step::Leader(true));
        agent.advance(130);
        agent.assert_converged();
        prop_assert!(agent.local.is_settled(agent.local.change).synced);

        let (theirs, want) = (agent.rows("n2"), reference.rows("n2"));
        prop_assert_eq!(theirs.services.len(), want.services.len());
        for (row, want) in theirs.services.iter().zip(&want.services) {
            prop_assert!(row.same(want), "{:?} {:?}", row, want);
        }
        prop_assert_eq!(theirs.checks.len(), want.checks.len());
        for (row, want) in theirs.checks.iter().zip(&want.checks) {
            prop_assert!(row.same(want), "{:?} {:?}", row, want);
        }
    }
}
