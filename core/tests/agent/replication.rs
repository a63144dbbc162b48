//! Replication of keys from one datacenter to another.

use serde_json::Value;
use tribune_api::http::Method::Get;
use tribune_base::time::Duration;
use tribune_core::config::KvReplication;
use tribune_state::{Command, kv};

use crate::world::{World, kv_set};

/// One server in `dc1`, and three in `dc2`, which replicates `config/` from `dc1`.
fn world() -> World {
    let mut world = World::of_datacenters(&[1, 3]);
    let (source, prefixes) = ("dc1".to_owned(), vec!["config/".to_owned()]);
    world.replication.insert(2, KvReplication { source, prefixes, token: None });
    for name in ["b1", "b2", "b3"] {
        world.stop(name);
        world.start(name);
    }
    // The clock of these tests begins at zero, so the first entries have no time that identifies the cluster.
    world.run(Duration::from_secs(2));
    write(&mut world, "n1", kv_set("other", "0"));
    world.join_wan("b1", "n1");
    world.run(Duration::from_secs(30));
    world
}

fn write(world: &mut World, at: &str, command: Command) {
    let written = world.write(at, command);
    world.run(Duration::from_millis(500));
    assert_eq!(world.reply(written).status, 200);
}

/// The keys that a server has.
fn keys(world: &World, at: &str) -> Vec<String> {
    let view = world.agent(at).view();
    let (_, rows) = view.snapshot.all().kv_list(b"");
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    rows.map(|(key, it)| format!("{}={}", text(key), text(it.value()))).collect()
}

/// The replication status, which `at` gets from its leader.
fn status(world: &mut World, at: &str) -> Value {
    let asked = world.ask(at, Get, "/v1/operator/kv/replication", "");
    world.run(Duration::from_millis(500));
    let response = world.reply(asked);
    assert_eq!(response.status, 200);
    serde_json::from_slice(&response.body).unwrap()
}

#[test]
fn replication_continues_after_a_leader_change_and_a_partition() {
    let mut world = world();
    write(&mut world, "n1", kv_set("config/a", "1"));
    write(&mut world, "n1", kv_set("other", "1"));
    write(&mut world, "b1", kv_set("mine", "1"));
    world.run(Duration::from_secs(2));
    for name in ["b1", "b2", "b3"] {
        assert_eq!(keys(&world, name), ["config/a=1", "mine=1"], "{name}");
        let status = status(&mut world, name);
        assert_eq!(status["Enabled"], true);
        assert_eq!(status["SourceDatacenter"], "dc1");
        let prefix = &status["Prefixes"][0];
        assert_eq!((&prefix["Prefix"], &prefix["Written"]), (&"config/".into(), &1.into()));
        assert_eq!((&prefix["LagIndex"], &prefix["LagSeconds"]), (&0.into(), &0.into()));
        assert_eq!(prefix["ReplicatedIndex"], prefix["SourceIndex"]);
    }
    assert_eq!(status(&mut world, "n1")["Enabled"], false);

    // Local changes under the prefix are refused, at the leader and through each follower.
    for name in ["b1", "b2", "b3"] {
        let refused = world.write(name, kv_set("config/a", "mine"));
        world.run(Duration::from_millis(500));
        assert_eq!(world.reply(refused).status, 400, "{name}");
    }
    world.run(Duration::from_secs(1));
    assert_eq!(keys(&world, "b3"), ["config/a=1", "mine=1"]);

    let leader = world.leader_of(2).unwrap();
    world.stop(&leader);
    write(&mut world, "n1", kv_set("config/c", "3"));
    world.run(Duration::from_secs(10));
    let next = world.leader_of(2).unwrap();
    assert_eq!(keys(&world, &next), ["config/a=1", "config/c=3", "mine=1"]);
    let prefix = status(&mut world, &next)["Prefixes"][0].clone();
    assert_eq!(prefix["Written"], 1, "only the missing key is written");

    world.isolate(1);
    write(&mut world, "n1", kv_set("config/d", "4"));
    let key = "config/a".into();
    write(&mut world, "n1", Command::Kv(kv::Command::Delete { key }));
    world.run(Duration::from_secs(80));
    let prefix = status(&mut world, &next)["Prefixes"][0].clone();
    assert_ne!(prefix["Errors"], 0);
    assert_ne!(prefix["LagSeconds"], 0);
    assert_ne!(prefix["LastError"], "");
    assert_eq!(keys(&world, &next), ["config/a=1", "config/c=3", "mine=1"]);
    world.reconnect(1);
    world.run(Duration::from_secs(60));
    assert_eq!(keys(&world, &next), ["config/c=3", "config/d=4", "mine=1"]);
    assert_eq!(status(&mut world, &next)["Prefixes"][0]["LagSeconds"], 0);
}
