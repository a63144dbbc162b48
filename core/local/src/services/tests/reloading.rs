use super::*;

/// A configuration with these services and checks, which are in JSON.
fn configuration(services: &[&str], checks: &[&str]) -> Reload {
    let services = services.iter().map(|it| ServiceDefinition::from_json(it.as_bytes()).unwrap());
    let checks = checks.iter().map(|it| CheckDefinition::from_json(it.as_bytes()).unwrap());
    Reload { services: services.collect(), checks: checks.collect(), ..Reload::default() }
}

fn reload(agent: &mut TestAgent, reload: Reload) {
    agent.local.reload(agent.now, reload);
    agent.drain_outputs();
    agent.assert_converged();
}

fn ids(agent: &TestAgent) -> (Vec<&str>, Vec<&str>) {
    let services = agent.local.services().map(|it| it.id.as_str()).collect();
    (services, agent.local.checks().map(|it| it.id.as_str()).collect())
}

#[test]
fn a_reload_removes_only_what_the_old_configuration_had_registered() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"Name":"api","Check":{"TTL":"30s"}}"#);
    let web = r#"{"Name":"web","Port":80,"Check":{"TTL":"30s"}}"#;
    reload(
        &mut agent,
        configuration(&[web, r#"{"Name":"db"}"#], &[r#"{"Name":"disk","TTL":"30s"}"#]),
    );
    assert_eq!(ids(&agent).0, ["api", "db", "web"]);
    assert_eq!(ids(&agent).1, ["disk", "service:api", "service:web"]);

    reload(&mut agent, configuration(&[r#"{"Name":"web","Port":81}"#], &[]));
    assert_eq!(ids(&agent), (vec!["api", "web"], vec!["service:api"]));
    assert_eq!(agent.local.service("web").unwrap().port, 81);
}

#[test]
fn a_check_keeps_its_status_and_its_ttl_over_a_reload() {
    let mut agent = TestAgent::new();
    let web = |port: u16| format!(r#"{{"Name":"web","Port":{port},"Check":{{"TTL":"30s"}}}}"#);
    reload(&mut agent, configuration(&[&web(80)], &[]));
    agent.update("service:web", Status::Passing, "fine");
    let writes = agent.writes;
    reload(&mut agent, configuration(&[&web(80)], &[]));
    assert_eq!(agent.writes, writes, "an unchanged configuration was written");
    reload(&mut agent, configuration(&[&web(81)], &[]));
    assert_eq!(
        (agent.status("service:web"), agent.output("service:web")),
        (Status::Passing, "fine")
    );
    agent.advance(29);
    assert_eq!(agent.status("service:web"), Status::Passing);
    agent.advance(1);
    assert_eq!(agent.status("service:web"), Status::Critical, "the reload counted as a report");
}

#[test]
fn a_new_status_in_the_configuration_does_not_change_existing_checks() {
    let mut agent = TestAgent::new();
    let web = |check: &str| format!(r#"{{"Name":"web","Check":{check}}}"#);
    let disk = |check: &str| format!(r#"{{"Name":"disk",{}"#, &check[1..]);
    let mut load = |check: &str| {
        reload(&mut agent, configuration(&[&web(check)], &[&disk(check)]));
        for id in ["service:web", "disk"] {
            if agent.local.check(id).unwrap().output.is_empty() {
                agent.update(id, Status::Passing, "hi");
            }
            assert_eq!((agent.status(id), agent.output(id)), (Status::Passing, "hi"), "{check}");
        }
    };
    load(r#"{"TTL":"60s"}"#);
    load(r#"{"TTL":"60s","Status":"warning"}"#);
    load(r#"{"TCP":"a:1","Interval":"60s","Status":"critical"}"#);
}

#[test]
fn a_refused_definition_keeps_the_old_registration() {
    let mut agent = TestAgent::new();
    reload(&mut agent, configuration(&[], &[r#"{"Name":"disk","TTL":"30s","Notes":"old"}"#]));
    let orphan = r#"{"Name":"disk","ServiceID":"none","TTL":"30s","Notes":"new"}"#;
    reload(&mut agent, configuration(&[], &[orphan]));
    assert_eq!(agent.local.check("disk").unwrap().notes, "old");
    let refused = |it: &&Event| matches!(it, Event::DefinitionRefused { id, .. } if id == "disk");
    assert_eq!(agent.events.iter().filter(refused).count(), 1);
}

#[test]
fn a_registration_that_the_configuration_has_replaced_is_not_restored() {
    let mut agent = TestAgent::new();
    agent.register_service(r#"{"Name":"web","Port":80}"#);
    assert_eq!(agent.files.len(), 1);
    reload(&mut agent, configuration(&[r#"{"Name":"web","Port":81}"#], &[]));
    assert!(agent.files.is_empty(), "{:?}", agent.files);
    reload(&mut agent, configuration(&[], &[]));
    assert!(agent.local.service("web").is_none());
}

#[test]
fn new_metadata_of_the_node_reaches_the_catalog() {
    let mut agent = TestAgent::new();
    let meta = BTreeMap::from([("rack".to_owned(), "7".to_owned())]);
    reload(&mut agent, Reload { meta: meta.clone(), ..Reload::default() });
    assert_eq!(agent.store.view().all().node("n1").1.unwrap().meta, Some(meta));
}
