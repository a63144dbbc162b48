use super::*;

/// Restarts an agent with its files after `seconds`, with these services and checks in its configuration.
fn restart(before: &TestAgent, seconds: u64, services: &[&str], checks: &[&str]) -> TestAgent {
    let mut agent = TestAgent::with(config(), Store::default());
    agent.files = before.files.clone();
    let age = Duration::from_secs(seconds);
    let file = |(name, bytes): (&String, &bytes::Bytes)| PersistedFile {
        name: name.clone(),
        bytes: bytes.clone(),
        age,
    };
    let files = before.files.iter().map(file).collect();
    let services = services.iter().map(|it| ServiceDefinition::from_json(it.as_bytes()).unwrap());
    let checks = checks.iter().map(|it| CheckDefinition::from_json(it.as_bytes()).unwrap());
    agent.local.restore(agent.now, files, services.collect(), checks.collect());
    agent.drain_outputs();
    agent
}

#[test]
fn registrations_survive_a_restart() {
    let mut before = TestAgent::new();
    let seq =
        before.register_service(r#"{"Name":"web","Port":80,"Token":"t","Check":{"TTL":"30s"}}"#);
    before.register_check(r#"{"Name":"disk","TTL":"1h"}"#);
    before.local.set_node_maintenance(before.now, Some("why"));
    before.drain_outputs();
    assert!(before.local.is_settled(seq).saved);

    let after = restart(&before, 1, &[], &[]);
    let ids: Vec<_> = after.local.checks().map(|it| it.id.as_str()).collect();
    assert_eq!(ids, ["_node_maintenance", "disk", "service:web"]);
    assert_eq!(after.local.service("web").unwrap().port, 80);
    assert_eq!(after.local.tables.services.get("web").unwrap().definition.token, "t");
    assert_eq!(after.local.check("_node_maintenance").unwrap().notes, "why");
    assert_eq!(before.files, after.files);
    after.assert_converged();
}

#[test]
fn a_saved_check_with_a_reserved_id_stays_with_its_service() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Check":{"CheckID":"otherCheck","TTL":"30s"}}"#);
    for bytes in before.files.values_mut() {
        *bytes = str::from_utf8(bytes).unwrap().replace("otherCheck", "serfHealth").into();
    }
    let after = restart(&before, 1, &[], &[]);
    assert_eq!(after.local.check("serfHealth").unwrap().service_id, "web");
}

#[test]
fn deregistration_removes_all_files_of_a_service() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Check":{"TTL":"30s"}}"#);
    before.update("service:web", Status::Passing, "");
    before.local.set_service_maintenance(before.now, "web", Some("")).unwrap();
    before.local.deregister_service(before.now, "web").unwrap();
    before.drain_outputs();
    assert!(before.files.is_empty(), "{:?}", before.files);
}

#[test]
fn a_report_stays_valid_over_a_restart_until_its_ttl_has_passed() {
    let mut before = TestAgent::new();
    before.register_check(r#"{"Name":"c","TTL":"30s"}"#);
    before.update("c", Status::Passing, "fine");
    let mut after = restart(&before, 20, &[], &[]);
    assert_eq!((after.status("c"), after.output("c")), (Status::Passing, "fine"));
    after.advance(9);
    assert_eq!(after.status("c"), Status::Passing);
    after.advance(1);
    assert_eq!(after.status("c"), Status::Critical);

    let after = restart(&before, 30, &[], &[]);
    assert_eq!(after.status("c"), Status::Critical);
    assert_eq!(after.files.len(), 1, "the expired report is still there: {:?}", after.files);
}

#[test]
fn the_recent_status_of_a_probe_survives_a_restart_until_a_prompt_run() {
    let mut before = TestAgent::new();
    before.register_check(r#"{"Name":"c","TCP":"db:1","Interval":"10s"}"#);
    before.register_check(r#"{"Name":"alias","AliasNode":"n1"}"#);
    before.advance(10);
    before.finish_run(Status::Passing, "fine");
    let mut after = restart(&before, 600, &[], &[]);
    assert_eq!(["c", "alias"].map(|it| after.status(it)), [Status::Passing; 2]);
    after.advance(0);
    after.finish_run(Status::Critical, "refused");
    assert_eq!(restart(&after, 1, &[], &[]).status("c"), Status::Critical);
    assert_eq!(restart(&before, 610, &[], &[]).status("c"), Status::Critical);
}

#[test]
fn a_result_counts_only_for_the_definition_that_gave_it() {
    let tcp = r#"{"Name":"c","TCP":"db:1","Interval":"1s"}"#;
    let mut before = restart(&TestAgent::new(), 0, &[], &[tcp]);
    before.advance(1);
    before.finish_run(Status::Passing, "fine");
    let definitions = [tcp, &tcp.replace("db", "other"), r#"{"Name":"c","TTL":"1h"}"#];
    let statuses = definitions.map(|it| restart(&before, 1, &[], &[it]).status("c"));
    assert_eq!(statuses, [Status::Passing, Status::Critical, Status::Critical]);
}

#[test]
fn the_alias_of_another_node_keeps_its_status_while_the_agent_joins() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Token":"t","Check":{"AliasNode":"n2"}}"#);
    before.advance(60);
    before.finish_run(Status::Passing, "fine");
    let mut after = restart(&before, 1, &[], &[]);
    after.advance(1);
    assert_eq!((after.status("service:web"), after.runs.len()), (Status::Passing, 0));
}

#[test]
fn a_steady_status_is_saved_every_five_minutes() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TCP":"db:1","Interval":"1m"}"#);
    let saving = (0..11).filter(|_| {
        agent.advance(60);
        agent.finish_run(Status::Passing, "fine");
        agent.files.remove(&persist::state_path("c")).is_some()
    });
    assert_eq!(Vec::from_iter(saving), [0, 5, 10]);
}

#[test]
fn the_configuration_takes_precedence_over_files() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Port":80}"#);
    before.register_check(r#"{"Name":"disk","TTL":"1h","Notes":"old"}"#);
    let check = r#"{"Name":"disk","TTL":"1h","Notes":"new"}"#;
    let script = r#"{"Name":"script","Args":["true"],"Interval":"1s"}"#;
    let after = restart(&before, 1, &[r#"{"Name":"web","Port":81}"#], &[check, script]);
    assert_eq!(after.local.service("web").unwrap().port, 81);
    assert_eq!(after.local.check("disk").unwrap().notes, "new");
    assert!(after.local.check("script").is_some(), "the configuration may not start programs");
    assert!(after.files.is_empty(), "{:?}", after.files);
    let purged = after.events.iter().filter(|it| matches!(it, Event::FilePurged { .. }));
    assert_eq!(purged.count(), 2);
}

#[test]
fn an_invalid_file_is_reported_and_kept() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web"}"#);
    before.files.insert("services/junk".into(), "{".into());
    before.files.insert("services/later".into(), r#"{"Version":9,"Service":{"Name":"x"}}"#.into());
    let after = restart(&before, 1, &[], &[]);
    let skipped = after.events.iter().filter(|it| matches!(it, Event::FileSkipped { .. }));
    assert_eq!(skipped.count(), 2);
    assert!(after.local.service("web").is_some());
    assert_eq!(after.files, before.files);
}

#[test]
fn the_checks_of_a_service_stay_on_disk_as_long_as_its_file() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Check":{"TTL":"30s"}}"#);
    before.local.set_service_maintenance(before.now, "web", Some("")).unwrap();
    before.drain_outputs();
    let path = persist::service_path("web");
    for text in ["{", r#"{"Version":1,"Service":{"Name":"web","Meta":{"a b":""}}}"#] {
        before.files.insert(path.clone(), text.into());
        let after = restart(&before, 1, &[], &[]);
        assert_eq!(after.local.checks().count(), 0, "{text}");
        assert_eq!(after.files, before.files);
    }
    before.files.remove(&path);
    assert!(restart(&before, 1, &[], &[]).files.is_empty());
}

#[test]
fn no_files_are_written_in_development_mode() {
    let mut config = config();
    config.persist = false;
    let mut agent = TestAgent::with(config, Store::default());
    let seq = agent.register_service(r#"{"Name":"web","Check":{"TTL":"30s"}}"#);
    agent.update("service:web", Status::Passing, "");
    assert!(agent.files.is_empty() && agent.local.is_settled(seq).saved);
}

#[test]
fn a_sidecar_keeps_its_port_and_ends_with_its_service() {
    let mut before = TestAgent::new();
    before.register_service(r#"{"Name":"web","Connect":{"SidecarService":{}}}"#);
    let db = r#"{"name":"db","connect":{"sidecar_service":{}}}"#;
    let mut after = restart(&before, 1, &[db], &[]);
    assert_eq!(after.local.service("web-sidecar-proxy"), before.local.service("web-sidecar-proxy"));
    after.local.deregister_service(after.now, "web");
    for (definition, want) in [(db, &[0, 21_001][..]), (r#"{"name":"db"}"#, &[0])] {
        let services = vec![ServiceDefinition::from_json(definition.as_bytes()).unwrap()];
        after.local.reload(after.now, Reload { services, ..Reload::default() });
        assert_eq!(after.local.services().map(|it| it.port).collect::<Vec<_>>(), want);
    }
}

#[test]
fn only_a_report_with_another_status_waits_for_the_disk_and_the_catalog() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TTL":"30s"}"#);
    agent.update("c", Status::Passing, "fine");
    agent.advance(5);
    let report = |agent: &mut TestAgent, status, output| {
        let change = agent.local.update_check(agent.now, "c", status, output).unwrap();
        agent.local.is_settled(change) == Settled { saved: true, synced: true }
    };
    assert!(report(&mut agent, Status::Passing, "fine"));
    assert!(report(&mut agent, Status::Passing, "still fine"));
    assert!(!agent.local.is_saved());
    agent.drain_outputs();
    assert!(agent.local.is_saved());
    assert_eq!(restart(&agent, 1, &[], &[]).output("c"), "still fine");

    assert!(!report(&mut agent, Status::Critical, "down"));
    // Its client may have given up, and repeats it.
    assert!(!report(&mut agent, Status::Critical, "down"));
    agent.drain_outputs();
    assert!(report(&mut agent, Status::Critical, "down"));
    assert_eq!(agent.catalog_check("c").unwrap().status, Status::Critical);
}

#[test]
fn equal_reports_renew_their_file_once_in_a_second() {
    let mut agent = TestAgent::new();
    agent.register_check(r#"{"Name":"c","TTL":"30s"}"#);
    let mut is_saved_after = |seconds| {
        agent.advance(seconds);
        agent.files.clear();
        agent.update("c", Status::Passing, "fine");
        !agent.files.is_empty()
    };
    assert_eq!([0, 0, 1, 0, 9].map(&mut is_saved_after), [true, false, true, false, true]);
}
