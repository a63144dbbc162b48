//! The loss of all servers, or of the disk of a client agent.

use super::*;

#[test]
#[ignore = "use .ci/run processes"]
fn a_restore_on_new_servers_brings_back_services_and_evictions_and_keeps_the_token_on_disk() {
    let mut founder = Founder::start();
    let [kept, _evicted] = ["c1", "c2"].map(|it| founder.join_client(it));
    let key = |it: &Founder| fs::read_to_string(it.server.data().join("cluster.key")).unwrap();
    let first_key = key(&founder);
    founder.cli("cluster-key rotate", &[]);
    eventually("the old key is gone", || !key(&founder).contains(&first_key));
    // The backup is to lack the token that the new servers derive.
    founder.token = secret(&founder.server, "management.token");
    let derived = founder.server.get(&format!("/v1/acl/token/self?token={}", founder.token)).json();
    let own = "11111111-2222-4333-8444-555555555555";
    founder.cli(
        "acl token create",
        &["-secret", own, "-policy-name=global-management", "-description=Operators"],
    );
    own.clone_into(&mut founder.token);
    founder.cli("acl token delete", &["-id", derived["AccessorID"].as_str().unwrap()]);
    let web = founder.new_token(r#"service "web" { policy = "write" }"#);
    let registered =
        kept.put(&format!("/v1/agent/service/register?token={web}"), r#"{"Name":"web"}"#);
    assert_eq!(registered.status, 200);
    assert!(founder.cli("evict", &["c2"]).starts_with("Evicted c2."));
    let [backup, key_file] =
        ["backup", "key"].map(|it| founder.server.dir().join(it).display().to_string());
    founder.cli("snapshot save", &[&backup]);

    founder.server.kill();
    fs::write(&key_file, key(&founder)).unwrap();
    fs::remove_dir_all(founder.server.data()).unwrap();
    founder.server.add_argument(format!("-cluster-key-file={key_file}"));
    founder.server.spawn();
    eventually("there is a new token", || founder.server.data().join("management.token").exists());
    founder.token = secret(&founder.server, "management.token");
    eventually("both clients are back", || {
        let nodes = founder.cli("catalog nodes", &[]);
        lists(&nodes, "c1") && lists(&nodes, "c2") && kept.log().contains("ACL not found")
    });

    let preview = founder.cli("snapshot restore", &["-dry-run", &backup]);
    assert!(
        preview.contains("create eviction c2") && !preview.contains("delete acl token"),
        "{preview}"
    );
    assert!(preview.contains(r#""Operators""#), "{preview}");
    let replaced = founder.new_token(r#"acl = "write""#);
    let restored = text(founder.server.cli(&["snapshot", "restore", "-token", &replaced, &backup]));
    assert!(
        restored.starts_with("Restored snapshot\n") && restored.contains("bootstrap -reset"),
        "{restored}"
    );
    let nodes = founder.cli("catalog nodes", &[]);
    assert!(lists(&nodes, "c1") && !lists(&nodes, "c2"), "{nodes}");
    // Without a reason, an agent compares its rows with the catalog after a minute or more.
    let is_back = |_| {
        std::thread::sleep(std::time::Duration::from_millis(100));
        founder.cli("catalog services", &[]).contains("web")
    };
    assert!((0..200).any(is_back), "{}", kept.log());
    assert_eq!(founder.cli("snapshot restore", &[&backup]), "Restored snapshot\n");
    let status = founder.cli("cluster-key status", &[]);
    assert!(status.lines().any(|it| it.contains("c2") && it.contains("evicted")), "{status}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_client_agent_that_restarts_at_once_with_an_empty_disk_waits_for_its_name() {
    let founder = Founder::start();
    let mut client = founder.join_client("c1");
    eventually("c1 is alive", || lists(&founder.cli("catalog nodes", &[]), "c1"));
    let exact = founder.cli("join-token create", &["-node=c1", "-uses=1"]);
    // A token for all names never takes a name, so its agent does not wait.
    let mut twin = spawn("c1", &[&founder.join[0], &founder.join[1]]);
    assert_eq!(twin.wait(), Some(1));
    assert!(twin.log().contains("is in use"), "{}", twin.log());

    client.kill();
    fs::remove_dir_all(client.data()).unwrap();
    client.arguments.retain(|it| !it.starts_with("-join-token"));
    client.add_argument(format!("-join-token={}", exact.trim()));
    client.spawn();
    eventually("the agent is admitted again", || {
        client.assert_runs();
        client.log().matches("the cluster has admitted this agent").count() == 2
    });
    founder.wait_for(&client);
}
