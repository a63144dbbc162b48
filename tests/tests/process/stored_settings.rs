//! Servers that differ in the settings which a leader stores for all of them.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::cluster::Cluster;

use crate::tls::text;

fn configure(server: &Agent, settings: &str) {
    fs::write(server.dir().join("own.hcl"), settings).unwrap();
}

/// Starts three servers, each with its settings.
fn start(settings: [&str; 3]) -> Cluster {
    let mut cluster = Cluster { servers: Vec::new() };
    for own in settings {
        let n = cluster.prepare(&["-bootstrap-expect=3"]);
        let server = &mut cluster.servers[n];
        configure(server, own);
        server.add_argument(format!("-config-file={}", server.dir().join("own.hcl").display()));
        server.token = own.contains("acl").then(|| "root".to_owned());
        server.spawn();
    }
    cluster.wait_until_ready();
    cluster
}

fn restart(cluster: &mut Cluster, n: usize, settings: &str) {
    cluster.servers[n].kill();
    configure(&cluster.servers[n], settings);
    cluster.servers[n].spawn();
    cluster.wait_until_ready();
}

fn reload(server: &Agent, settings: &str) {
    configure(server, settings);
    server.run(&["reload"]);
}

/// Lets a server lead for longer than it takes to review its settings.
fn lead(cluster: &Cluster, n: usize) {
    let id = fs::read_to_string(cluster.servers[n].data().join("node-id")).unwrap();
    eventually("it leads", || {
        cluster.servers[n].put(&format!("/v1/operator/raft/transfer-leader?id={id}"), "");
        cluster.leader() == n
    });
    sleep(Duration::from_secs(3));
}

fn expect_status(server: &Agent, sentence: &str) {
    eventually(sentence, || {
        let status = server.cli(&["status"]);
        let words: Vec<_> = text(status.clone()).split_whitespace().map(str::to_owned).collect();
        !status.status.success() && words.join(" ").contains(sentence)
    });
}

fn acl(more: &str) -> String {
    format!(r#"acl {{ enabled = true {more} tokens {{ initial_management = "root" }} }}"#)
}

fn is_open(server: &Agent) -> bool {
    server.put("/v1/kv/a?token=anonymous", "").status == 200
}

const DENY: &str = r#"default_policy = "deny""#;
const ALLOW: &str = r#"default_policy = "allow""#;

#[test]
#[ignore = "use .ci/run processes"]
fn one_leader_does_not_open_the_cluster_but_all_running_voters_do() {
    let mut cluster = start([&acl(DENY), &acl(DENY), &acl("")]);
    lead(&cluster, 2);
    assert!(!cluster.servers.iter().any(is_open));
    expect_status(&cluster.servers[0], "acl.default_policy of n3 differs from that of n1, n2");

    // A key that is not set asks for nothing.
    cluster.servers[..2].iter().for_each(|it| reload(it, &acl("")));
    reload(&cluster.servers[2], &acl(ALLOW));
    lead(&cluster, 2);
    assert!(!cluster.servers.iter().any(is_open));

    cluster.servers[0].kill();
    reload(&cluster.servers[1], &acl(ALLOW));
    eventually("the dead voter has no say", || is_open(&cluster.servers[1]));

    reload(&cluster.servers[1], &acl(DENY));
    eventually("one voter closes the cluster", || !is_open(&cluster.servers[2]));
}

#[test]
#[ignore = "use .ci/run processes"]
fn one_leader_does_not_erase_the_history_but_all_voters_do() {
    let mut cluster = start([r#"kv_history { prefix = "app/" }"#; 3]);
    let versions = |cluster: &Cluster, key: &str| {
        let response = cluster.servers[0].get(&format!("/v1/history/versions/{key}"));
        (response.status == 200).then(|| response.json().as_array().unwrap().len())
    };
    eventually("there is a history", || {
        cluster.servers[0].get("/v1/history/versions/app/a").status != 400
    });
    for value in ["1", "2", "3"] {
        cluster.servers[0].run(&["kv", "put", "app/a", value]);
    }
    let mistakes = r#"kv_history = [{ prefix = "apps/" }, { prefix = "app/a", max_versions = 2 }]"#;
    restart(&mut cluster, 2, mistakes);
    expect_status(&cluster.servers[0], "kv_history of n3 differs from that of n1, n2");
    lead(&cluster, 2);
    cluster.servers[0].run(&["kv", "put", "apps/a", "1"]);
    assert_eq!([versions(&cluster, "app/a"), versions(&cluster, "apps/a")], [Some(3), Some(1)]);

    restart(&mut cluster, 0, "kv_history = []");
    lead(&cluster, 0);
    restart(&mut cluster, 1, "kv_history = []");
    assert_eq!(versions(&cluster, "app/a"), Some(3));
    restart(&mut cluster, 2, "kv_history = []");
    eventually("the history is gone", || versions(&cluster, "app/a").is_none());
    eventually("all is well", || cluster.servers[0].cli(&["status"]).status.success());
}
