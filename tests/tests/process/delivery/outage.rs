//! Delivery while the cluster is down.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;
use tribune_tests::delivery::Workplace;

#[test]
#[ignore = "use .ci/run processes"]
fn programs_start_from_the_last_good_copy_and_catch_up() {
    let mut agent = Agent::durable();
    let place = Workplace::new(agent.http);
    place.write("in", "{{ key (key `pointer`) | parseInt }} {{ len (service `web`) }}");
    agent.put("/v1/kv/pointer", "app/n");
    agent.put("/v1/kv/app/n", "1");
    let files = "template -cache-dir=cache -template=in:out";
    let variables = "env -once -cache-dir=cache -prefix=app/ printenv n";
    assert_eq!(place.run(variables, &[]), (Some(0), "1\n".to_owned()));
    let first = place.spawn(files, &[]);
    place.expect("out", "1 0");
    agent.put("/v1/kv/app/n", "bad");
    first.expect("is not an integer");
    agent.kill();
    first.expect("no answer, trying again");
    drop(first);

    for copy in fs::read_dir(place.dir.join("cache")).unwrap() {
        assert_eq!(copy.unwrap().metadata().unwrap().mode() & 0o777, 0o600);
    }
    fs::remove_file(place.dir.join("out")).unwrap();
    let second = place.spawn(files, &[]);
    place.expect("out", "1 0");
    second.expect("using the last good copy, which was written ");
    let (code, log) = place.run(variables, &[]);
    assert!(code == Some(0) && log.ends_with("ago\n1\n"), "{log}");
    let (code, log) = place.run("env -once -consul-retry-attempts=1 -prefix=app/ true", &[]);
    assert!(code == Some(14) && log.contains("giving up"), "{log}");

    agent.spawn();
    agent.wait_until_ready();
    agent.put("/v1/kv/app/n", "2");
    place.expect("out", "2 0");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rebuilt_cluster_changes_nothing_until_it_has_a_backup_or_keys() {
    let mut agent = Agent::durable();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "1");
    assert_eq!(place.run("snapshot save before.snap", &[]).0, Some(0));
    agent.put("/v1/kv/shop/size", "9");
    place.write("in", "{{ keyOrDefault `shop/size` `none` }} {{ keyOrDefault `shop/pool` `none` }} {{ len (ls `empty`) }}");
    let (line, program) =
        ("env -prefix=shop/ -prefix=empty/ sh -c", "echo pool=$pool >> starts; exec sleep 100");
    let once = "env -once -cache-dir=cache -prefix=shop/ printenv pool";
    let running = [place.spawn(line, &[program]), place.spawn("template -template=in:out", &[])];
    place.expect("starts", "pool=1\n");
    place.expect("out", "9 1 0");
    assert_eq!(place.run(once, &[]), (Some(0), "1\n".to_owned()));

    let rebuild = |agent: &mut Agent| {
        agent.kill();
        fs::remove_dir_all(agent.data()).unwrap();
        agent.spawn();
        agent.wait_until_ready();
    };
    rebuild(&mut agent);
    agent.put("/v1/kv/other", "1");
    for command in &running {
        command.expect("the servers have another cluster");
    }
    let (code, log) = place.run(once, &[]);
    assert!(code == Some(0) && log.contains("another cluster") && log.ends_with("\n1\n"), "{log}");
    assert_eq!([place.read("starts"), place.read("out")], ["pool=1\n", "9 1 0"]);
    assert_eq!(place.run("snapshot restore before.snap", &[]).0, Some(0));
    place.expect("out", "none 1 0");

    rebuild(&mut agent);
    agent.put("/v1/kv/shop/pool", "2");
    place.expect("out", "none 2 0");
    eventually("the program has the new setting", || place.read("starts").ends_with("pool=2\n"));
    agent.call("DELETE", "/v1/kv/shop/pool", b"");
    place.expect("out", "none none 0");
    eventually("the program has no setting", || place.read("starts").ends_with("pool=\n"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_keeps_its_instances_in_a_rebuilt_cluster_only_until_that_has_some() {
    let mut agent = Agent::durable();
    let place = Workplace::new(agent.http);
    let register = |agent: &Agent, port: u16| {
        agent.put("/v1/agent/service/register", format!(r#"{{"Name": "web", "Port": {port}}}"#))
    };
    agent.put("/v1/kv/app/a", "");
    register(&agent, 1);
    place.write("in", "{{ range service `web` }}{{ .Port }}{{ end }} {{ len (ls `app`) }}");
    let running = place.spawn("template -template=in:out", &[]);
    place.expect("out", "1 1");

    agent.kill();
    fs::remove_dir_all(agent.data()).unwrap();
    agent.spawn();
    running.expect(r#"without the service "web""#);
    assert_eq!(place.read("out"), "1 1");
    register(&agent, 2);
    place.expect("out", "2 1");
    agent.put("/v1/agent/service/deregister/web", "");
    place.expect("out", " 1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_copy_is_set_aside_when_all_keys_vanish() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let line = "env -once -cache-dir=cache -prefix=app/ true";
    agent.put("/v1/kv/app/n", "1");
    assert_eq!(place.run(line, &[]), (Some(0), String::new()));
    let copy = fs::read_dir(place.dir.join("cache")).unwrap().next().unwrap().unwrap().path();
    let (good, aside) = (fs::read(&copy).unwrap(), copy.with_added_extension("bak"));
    agent.call("DELETE", "/v1/kv/app/n", b"");
    let (code, log) = place.run(line, &[]);
    assert!(code == Some(0) && log.contains(".json.bak"), "{log}");
    agent.put("/v1/kv/other", "2");
    assert_eq!(place.spawn(line, &[]).ends(0, "there are no keys").lines().count(), 1);
    agent.put("/v1/kv/app/new", "2");
    assert_eq!(place.run(line, &[]), (Some(0), String::new()));
    assert_eq!(fs::read(&aside).unwrap(), good);
    assert_eq!(aside.metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_damaged_copy_is_named_and_replaced() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let line = "env -once -cache-dir=cache -prefix=app/ true";
    agent.put("/v1/kv/app/n", "1");
    assert_eq!(place.run(line, &[]), (Some(0), String::new()));
    let copy = fs::read_dir(place.dir.join("cache")).unwrap().next().unwrap().unwrap();
    fs::write(copy.path(), "{").unwrap();
    let (code, log) = place.run(line, &[]);
    assert!(code == Some(0) && log.contains("is unusable"), "{log}");
    assert_eq!(place.run(line, &[]), (Some(0), String::new()));
}

#[test]
#[ignore = "use .ci/run processes"]
fn max_stale_lets_a_start_succeed_without_a_leader() {
    let mut cluster = Cluster::start(2);
    let (leader, follower) = (cluster.leader(), cluster.follower());
    cluster.servers[leader].put("/v1/kv/app/n", "1");
    eventually("the follower has the key", || {
        cluster.servers[follower].get("/v1/kv/app/n?stale").status == 200
    });
    cluster.servers[leader].kill();
    let place = Workplace::new(cluster.servers[follower].http);
    let (code, log) =
        place.run("env -once -max-stale=10m -prefix=app/ -prefix=none/ printenv n", &[]);
    assert!(code == Some(0) && log.ends_with("\n1\n"), "{log}");
}
