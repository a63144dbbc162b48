use super::*;

#[test]
fn a_registration_takes_effect_without_a_server() {
    let mut agent = TestAgent::new();
    agent.leader = false;
    let seq = agent.register_service(r#"{"Name":"web","Port":80,"Check":{"TTL":"30s"}}"#);
    assert!(agent.local.service("web").is_some(), "the service is missing without a leader");
    assert_eq!(agent.local.is_settled(seq), Settled { saved: true, synced: false });
    agent.leader = true;
    agent.advance(30);
    assert_eq!(agent.local.is_settled(seq), Settled { saved: true, synced: true });
}

#[test]
fn rows_have_the_values_that_follow_from_the_definition() {
    let mut agent = TestAgent::new();
    agent.register_service(
        r#"{"ID":"w2","Name":"web","Tags":["a"],"Port":80,"Address":"10.0.0.9","Meta":{"k":"v"},
            "Check":{"TTL":"30s","Status":"passing","Notes":"no"}}"#,
    );
    let row = agent.local.service("w2").unwrap();
    let tagged: Vec<_> = row.tagged_addresses.iter().flatten().map(|(tag, _)| tag).collect();
    assert_eq!(tagged, ["lan_ipv4", "wan_ipv4"]);
    let check = agent.local.check("service:w2").unwrap();
    assert_eq!((check.name.as_str(), check.kind.as_str()), ("Service 'web' check", "ttl"));
    assert_eq!((check.service_name.as_str(), &check.service_tags[..]), ("web", &["a".into()][..]));
    assert_eq!((check.node.as_str(), check.notes.as_str()), ("n1", "no"));
    assert_eq!(check.status, Status::Passing);
    agent.assert_converged();
}

#[test]
fn no_check_replaces_those_for_the_liveness_and_the_maintenance_of_the_node() {
    let mut agent = TestAgent::new();
    for id in ["serfHealth", "_node_maintenance", "_service_maintenance:db"] {
        let body = format!(r#"{{"Name":"web","Check":{{"CheckID":"{id}","TTL":"1h"}}}}"#);
        let service = ServiceDefinition::from_json(body.as_bytes()).unwrap();
        let refusal = agent.local.register_service(agent.now, service, Origin::Api, false);
        assert_eq!(refusal, Err(RegisterError::ReservedCheck(id.into())));
    }
    let check = CheckDefinition::from_json(br#"{"Name":"serfHealth","TTL":"1h"}"#).unwrap();
    let refusal = agent.local.register_check(agent.now, check, Origin::Api);
    assert_eq!(refusal, Err(RegisterError::ReservedCheck("serfHealth".into())));
    assert_eq!((agent.local.services().count(), agent.local.checks().count()), (0, 0));

    agent.register_service(
        r#"{"Name":"web","Check":{"CheckID":"_service_maintenance:web","TTL":"1h"}}"#,
    );
    agent.register_check(r#"{"Name":"_node_maintenance","TTL":"1h"}"#);
    assert_eq!(agent.local.checks().count(), 2);
}

#[test]
fn other_checks_of_a_service_stay_unless_all_are_replaced() {
    let mut agent = TestAgent::new();
    agent.register_service(
        r#"{"Name":"x","Checks":[{"CheckID":"a","TTL":"1h"},{"CheckID":"b","TTL":"1h"}]}"#,
    );
    agent.update("b", Status::Passing, "fine");
    agent.register_service(r#"{"Name":"x","Check":{"CheckID":"b","TTL":"2h"}}"#);
    let ids = |agent: &TestAgent| agent.local.checks().map(|it| it.id.clone()).collect::<Vec<_>>();
    assert_eq!(ids(&agent), ["a", "b"]);
    assert_eq!(agent.output("b"), "fine", "the check has lost its output");

    let body = br#"{"Name":"x","Check":{"CheckID":"b","TTL":"2h"}}"#;
    let definition = ServiceDefinition::from_json(body).unwrap();
    agent.local.register_service(agent.now, definition, Origin::Api, true).unwrap();
    agent.drain_outputs();
    assert_eq!(ids(&agent), ["b"]);
    agent.assert_converged();
}

#[test]
fn the_status_in_a_definition_is_only_for_new_checks() {
    let mut agent = TestAgent::new();
    let known = |agent: &TestAgent, id: &str| {
        let check = agent.local.check(id).unwrap();
        (check.status, check.output.clone(), check.kind.clone())
    };
    let hi = |kind: &str| (Status::Passing, "hi".to_owned(), kind.to_owned());
    let registrations = [
        (r#"{"TTL":"60s"}"#, "ttl"),
        (r#"{"TTL":"60s","Status":"critical"}"#, "ttl"),
        (r#"{"TTL":"60s","Status":"warning","Notes":"n"}"#, "ttl"),
        (r#"{"TCP":"a:1","Interval":"60s","Status":"critical"}"#, "tcp"),
        (r#"{"TCP":"a:1","Interval":"60s"}"#, "tcp"),
    ];
    for (n, (check, kind)) in registrations.into_iter().enumerate() {
        agent.register_service(&format!(r#"{{"Name":"web","Check":{check}}}"#));
        agent.register_check(&format!(r#"{{"Name":"own",{}"#, &check[1..]));
        if n == 0 {
            agent.update("service:web", Status::Passing, "hi");
            agent.update("own", Status::Passing, "hi");
        }
        assert_eq!(known(&agent, "service:web"), hi(kind), "{check}");
        assert_eq!(known(&agent, "own"), hi(kind), "{check}");
        agent.assert_converged();
    }
    // After a deregistration, the check is new again.
    agent.local.deregister_check(agent.now, "own").unwrap();
    agent.register_check(r#"{"Name":"own","TTL":"60s","Status":"warning"}"#);
    assert_eq!(agent.status("own"), Status::Warning);
}

#[test]
fn without_the_switches_for_scripts_a_docker_check_is_refused_or_in_a_file_stays_critical() {
    let mut agent = TestAgent::with(
        Config { script_checks: ScriptChecks::default(), ..config() },
        Store::default(),
    );
    let body =
        br#"{"Name":"c","DockerContainerID":"a","Args":["b"],"Interval":"1s","Status":"passing"}"#;
    let mut register = |origin| {
        agent.local.register_check(agent.now, CheckDefinition::from_json(body).unwrap(), origin)
    };
    assert_eq!(register(Origin::Api), Err(RegisterError::RemoteScripts));
    register(Origin::Config).unwrap();
    agent.advance(5);
    assert_eq!((agent.status("c"), agent.runs.len()), (Status::Critical, 0));
    assert!(agent.output("c").contains("needs enable_local_script_checks"));
}

#[test]
fn a_service_is_refused_together_with_its_sidecar() {
    let mut agent = TestAgent::with(Config { sidecar_ports: 0..=0, ..config() }, Store::default());
    let script = r#"{"Port":1,"Check":{"Args":["true"],"Interval":"1s"}}"#;
    for (sidecar, want) in [("{}", "no port provided"), (script, "Scripts are disabled")] {
        let body = format!(r#"{{"Name":"web","Connect":{{"SidecarService":{sidecar}}}}}"#);
        let definition = ServiceDefinition::from_json(body.as_bytes()).unwrap();
        let result = agent.local.register_service(agent.now, definition, Origin::Api, false);
        assert!(result.unwrap_err().to_string().starts_with(want), "{sidecar}");
        assert_eq!(agent.local.services().count(), 0);
    }
}

#[test]
fn refused_requests_change_nothing() {
    let mut agent = TestAgent::new();
    let now = agent.now;
    let cases = [
        (r#"{"TTL":"10s"}"#, "Missing check name"),
        (r#"{"Name":"c","TTL":"10s","Status":"zz"}"#, "Bad check status"),
        (r#"{"Name":"c","ServiceID":"none","TTL":"10s"}"#, r#"ServiceID "none" does not exist"#),
        (
            r#"{"Name":"c","Args":["true"],"Interval":"10s"}"#,
            "Scripts are disabled on this agent from remote calls; to enable, configure \
             'enable_script_checks' to true",
        ),
        (
            r#"{"Name":"c","TTL":"10s","HTTP":"http://x","Interval":"1s"}"#,
            "Invalid check: Interval and TTL cannot both be specified",
        ),
    ];
    for (body, want) in cases {
        let definition = CheckDefinition::from_json(body.as_bytes()).unwrap();
        let error = agent.local.register_check(now, definition, Origin::Api).unwrap_err();
        assert_eq!(error.to_string(), want, "{body}");
    }
    let error = agent.local.update_check(now, "zz", Status::Passing, "").unwrap_err();
    assert_eq!(error.to_string(), r#"CheckID "zz" does not have associated TTL"#);
    let error = agent.local.set_service_maintenance(now, "none", Some("")).unwrap_err();
    assert_eq!(error.to_string(), r#"No service registered with ID "none""#);
    assert_eq!(agent.local.deregister_service(now, "none"), None);
    assert_eq!(agent.local.deregister_check(now, "none"), None);
    assert_eq!(agent.local.checks().count(), 0);
}

#[test]
fn the_numbers_of_services_and_checks_are_limited() {
    let mut config = config();
    config.service_count_max = 1;
    config.check_count_max = 1;
    let mut agent = TestAgent::with(config, Store::default());
    agent.register_service(r#"{"Name":"a","Check":{"TTL":"1s"}}"#);
    let register = |agent: &mut TestAgent, body: &str| {
        let definition = ServiceDefinition::from_json(body.as_bytes()).unwrap();
        agent.local.register_service(agent.now, definition, Origin::Api, false)
    };
    assert_eq!(register(&mut agent, r#"{"Name":"b"}"#), Err(RegisterError::TooManyServices(1)));
    let two = r#"{"Name":"a","Check":{"TTL":"1s"},"Checks":[{"TTL":"1s"}]}"#;
    assert_eq!(register(&mut agent, two), Err(RegisterError::TooManyChecks(1)));
    assert!(register(&mut agent, r#"{"Name":"a","Check":{"TTL":"1s"}}"#).is_ok());
}

#[test]
fn the_memory_of_services_and_checks_is_limited() {
    let mut agent = TestAgent::with(Config { memory_max: 112_000, ..config() }, Store::default());
    let long = "x".repeat(12_000);
    let service = |name| format!(r#"{{"Name":"{name}","Tags":["{long}"],"Check":{{"TTL":"1h"}}}}"#);
    let check = |name| format!(r#"{{"Name":"{name}","Notes":"{long}","TTL":"1h"}}"#);
    let fit = |agent: &TestAgent, [of_service, of_check]: [&'static str; 2]| {
        let service = ServiceDefinition::from_json(service(of_service).as_bytes()).unwrap();
        let check = CheckDefinition::from_json(check(of_check).as_bytes()).unwrap();
        [
            agent.local.admit_service(&service, false).is_ok(),
            agent.local.admit_check(&check).is_ok(),
        ]
    };
    agent.register_service(&service("a"));
    assert_eq!(fit(&agent, ["b", "c"]), [false, true]);
    agent.register_check(&check("c"));
    assert_eq!(fit(&agent, ["b", "d"]), [false, false]);

    // An agent that has more than fits, from before a restart, still accepts the same registrations.
    agent.register_service(&service("b"));
    assert_eq!(fit(&agent, ["b", "c"]), [true, true]);
    for id in ["a", "b"] {
        agent.local.deregister_service(agent.now, id).unwrap();
    }
    assert_eq!(fit(&agent, ["e", "d"]), [true, true]);
}

#[test]
fn a_check_without_a_report_becomes_critical_and_quotes_the_last_one() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TTL":"10s"}"#);
    assert_eq!(agent.status("c"), Status::Critical);
    agent.update("c", Status::Passing, "fine");
    agent.advance(9);
    agent.update("c", Status::Warning, "hm");
    agent.advance(9);
    assert_eq!(agent.status("c"), Status::Warning);
    agent.advance(1);
    assert_eq!(agent.status("c"), Status::Critical);
    assert_eq!(agent.output("c"), "TTL expired (last output before timeout follows): hm");
    assert_eq!(agent.catalog_check("c").unwrap().status, Status::Critical);
}

#[test]
fn a_long_report_is_truncated() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TTL":"10s","OutputMaxSize":10}"#);
    agent.update("c", Status::Passing, "abcdefghijklmnopqrstuvwxyz");
    assert_eq!(agent.output("c"), "abcdefghij ... (captured 10 of 26 bytes)");
}

#[test]
fn the_next_run_starts_an_interval_after_the_end_of_the_last_one() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TCP":"a:1","Interval":"10s"}"#);
    assert!(agent.runs.is_empty(), "the first run has started at once");
    agent.advance(100);
    assert_eq!(agent.runs.len(), 1, "two runs at a time");
    agent.finish_run(Status::Passing, "ok");
    assert_eq!(agent.status("c"), Status::Passing);
    agent.advance(9);
    assert!(agent.runs.is_empty());
    agent.advance(1);
    assert_eq!(agent.runs.len(), 1);
}

#[test]
fn the_result_of_a_replaced_or_removed_check_is_ignored() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TCP":"a:1","Interval":"10s"}"#);
    agent.advance(10);
    let (_, run) = agent.runs[0];
    agent.register_check(r#"{"Name":"c","TCP":"b:1","Interval":"10s"}"#);
    assert_eq!(agent.stopped, [run]);
    agent.finish_run(Status::Passing, "stale");
    assert_eq!(agent.status("c"), Status::Critical);
    agent.advance(10);
    agent.finish_run(Status::Passing, "fresh");
    assert_eq!(agent.status("c"), Status::Passing);
    agent.advance(10);
    agent.local.deregister_check(agent.now, "c").unwrap();
    agent.drain_outputs();
    agent.finish_run(Status::Critical, "stale");
    assert_eq!(agent.local.checks().count(), 0);
}

#[test]
fn intervals_below_the_minimum_are_raised_and_reported() {
    let mut agent = TestAgent::new();
    agent.register_check(
        r#"{"Name":"c","TCP":"a:1","Interval":"100ms","DeregisterCriticalServiceAfter":"1s"}"#,
    );
    let second = Duration::from_secs(1);
    let raised = [
        Event::DeregisterAfterRaised { check: "c".into(), from: second, to: second * 60 },
        Event::IntervalRaised { check: "c".into(), from: second / 10, to: second },
    ];
    for event in raised {
        assert!(agent.events.contains(&event), "{event:?} in {:?}", agent.events);
    }
}

#[test]
fn a_service_is_deregistered_after_it_was_critical_for_too_long() {
    let mut agent = TestAgent::new();
    agent.register_service(
        r#"{"Name":"web","Check":{"TTL":"10s","Status":"passing",
            "DeregisterCriticalServiceAfter":"90s"}}"#,
    );
    agent.advance(95);
    assert!(agent.local.service("web").is_some(), "deregistered too early");
    agent.advance(40);
    assert!(agent.local.service("web").is_none());
    let reaped = Event::Reaped { service: "web".into(), check: "service:web".into() };
    assert!(agent.events.contains(&reaped));
    agent.assert_converged();
}

#[test]
fn the_time_until_the_deregistration_begins_with_the_first_result_after_each_registration() {
    let body = |notes| {
        format!(
            r#"{{"Name":"web","Check":{{"TTL":"100s","Notes":"{notes}","DeregisterCriticalServiceAfter":"90s"}}}}"#
        )
    };
    let mut agent = TestAgent::new();
    for notes in ["same", "same", "new"] {
        agent.register_service(&body(notes));
        agent.advance(100 + 85);
        assert!(agent.local.service("web").is_some(), "after {notes}");
    }
    agent.advance(40);
    assert!(agent.local.service("web").is_none());
}

#[test]
fn a_second_registration_restarts_the_ttl() {
    let mut agent = TestAgent::new();
    for _ in 0..3 {
        agent.register_check(r#"{"Name":"c","TTL":"10s","Status":"passing"}"#);
        agent.advance(9);
        assert_eq!(agent.status("c"), Status::Passing);
    }
    agent.advance(2);
    assert_eq!(agent.status("c"), Status::Critical);
}

#[test]
fn maintenance_adds_a_check_to_the_node_or_service() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"Name":"web"}"#);
    agent.local.set_node_maintenance(agent.now, Some("why"));
    agent.drain_outputs();
    assert_eq!(agent.local.check("_node_maintenance").unwrap().notes, "why");
    let health = agent.local.health_of_service("web").unwrap();
    assert_eq!(health.status, Status::Maintenance);
    agent.local.set_node_maintenance(agent.now, None);
    agent.local.set_service_maintenance(agent.now, "web", Some("")).unwrap();
    agent.drain_outputs();
    let notes = &agent.local.check("_service_maintenance:web").unwrap().notes;
    assert!(notes.starts_with("Maintenance mode is enabled for this service, but no reason"));
    agent.assert_converged();
    agent.local.set_service_maintenance(agent.now, "web", None).unwrap();
    agent.drain_outputs();
    assert_eq!(agent.local.health_of_service("web").unwrap().status, Status::Passing);
    agent.assert_converged();
}

#[test]
fn an_alias_has_the_worst_status_of_its_target() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"ID":"al","Name":"al","AliasService":"web"}"#);
    assert_eq!(agent.output("al"), "Service web could not be found on node n1");
    agent.register_service(r#"{"Name":"web"}"#);
    assert_eq!((agent.status("al"), agent.output("al")), (Status::Passing, "No checks found."));
    agent.register_check(r#"{"ID":"a","Name":"A","ServiceID":"web","TTL":"1h"}"#);
    agent.register_check(r#"{"ID":"b","Name":"B","ServiceID":"web","TTL":"1h"}"#);
    agent.update("a", Status::Passing, "");
    agent.update("b", Status::Warning, "hm");
    let want = (Status::Warning, r#"Aliased check "B" failing: hm"#);
    assert_eq!((agent.status("al"), agent.output("al")), want);
    agent.update("b", Status::Passing, "");
    assert_eq!((agent.status("al"), agent.output("al")), (Status::Passing, "All checks passing."));
    agent.local.deregister_service(agent.now, "web").unwrap();
    agent.drain_outputs();
    assert_eq!(agent.status("al"), Status::Critical);
    agent.assert_converged();
}

#[test]
fn aliases_of_each_other_have_the_status_of_the_other_checks() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"Name":"a"}"#);
    agent.register_service(r#"{"Name":"b","Check":{"CheckID":"b","TTL":"1h","Status":"warning"}}"#);
    agent.register_check(r#"{"ID":"x","Name":"x","ServiceID":"a","AliasService":"b"}"#);
    agent.register_check(r#"{"ID":"y","Name":"y","ServiceID":"b","AliasService":"a"}"#);
    assert_eq!((agent.status("x"), agent.status("y")), (Status::Warning, Status::Warning));
    agent.update("b", Status::Passing, "");
    assert_eq!((agent.status("x"), agent.status("y")), (Status::Passing, Status::Passing));
}

#[test]
fn the_health_of_services_is_found_by_id_and_by_name() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"ID":"w1","Name":"web","Check":{"TTL":"1h","Status":"passing"}}"#);
    agent.register_service(r#"{"ID":"w2","Name":"Web","Check":{"TTL":"1h","Status":"critical"}}"#);
    agent.register_check(r#"{"Name":"disk","TTL":"1h","Status":"warning"}"#);
    let statuses: Vec<_> =
        agent.local.health_of_services_named("web").iter().map(|it| it.status).collect();
    assert_eq!(statuses, [Status::Warning, Status::Critical]);
    assert_eq!(agent.local.health_of_service("w1").unwrap().checks.len(), 2);
    assert_eq!(agent.local.health_of_service("none"), None);
}
