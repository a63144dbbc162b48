//! A leader whose machine is suspended. The process is frozen, and a preloaded library hides that pause from its
//! monotonic clock.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tribune_tests::agent::{Agent, WAIT_MAX, eventually, root};
use tribune_tests::child::clean_command;
use tribune_tests::client::Client;
use tribune_tests::cluster::Cluster;
use tribune_tests::network::Network;

/// Starts three servers with the library.
fn start(network: &Network) -> Cluster {
    let mut cluster = Cluster::start_at(&network.places);
    for server in &mut cluster.servers {
        server.kill();
        let (library, pause) = (server.dir().join("suspend.so"), server.dir().join("pause"));
        let mut cc = clean_command("cc");
        cc.args(["-shared", "-fPIC", "-o"]).arg(&library);
        let source = root().join("tests/tests/process/testdata/suspend.c");
        assert!(cc.arg(source).status().unwrap().success());
        fs::write(&pause, [0; 8]).unwrap();
        let start = [
            format!("LD_PRELOAD={}", library.display()),
            format!("SUSPEND_FILE={}", pause.display()),
            server.binary.display().to_string(),
        ];
        server.arguments.splice(..0, start);
        server.binary = PathBuf::from("env");
        server.spawn();
    }
    cluster.wait_until_ready();
    cluster
}

/// Suspends an agent for the time of `meanwhile`.
fn suspend(agent: &Agent, meanwhile: impl FnOnce()) {
    agent.signal("STOP");
    let is_frozen = || {
        let mut threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap().flatten();
        threads.all(|it| {
            fs::read_to_string(it.path().join("stat")).is_ok_and(|it| it.contains(") T "))
        })
    };
    eventually("all threads are frozen", is_frozen);
    let start = Instant::now();
    meanwhile();
    let nanos = u64::try_from(start.elapsed().as_nanos()).unwrap();
    let file = File::options().write(true).open(agent.dir().join("pause")).unwrap();
    file.write_all_at(&nanos.to_ne_bytes(), 0).unwrap();
    agent.signal("CONT");
}

#[test]
#[ignore = "needs network namespaces: use .ci/run processes"]
fn a_leader_that_wakes_from_a_suspend_gives_no_outdated_answer() {
    let network = Network::create(3);
    let cluster = start(&network);
    let position = cluster.leader();
    let (leader, other) = (&cluster.servers[position], &cluster.servers[(position + 1) % 3]);
    assert_eq!(leader.put("/v1/kv/a", "old").text(), "true");
    let mut readers = [(); 8].map(|()| Client::new(leader.http, WAIT_MAX));
    for reader in &mut readers {
        assert_eq!(reader.call("GET", "/v1/kv/a?raw", b"").unwrap().text(), "old");
    }

    suspend(leader, || {
        network.isolate(position);
        eventually("the others write", || other.put("/v1/kv/a", "new").status == 200);
        for reader in &mut readers {
            reader.send("GET", "/v1/kv/a?raw", b"").unwrap();
        }
    });
    readers[0].has_response(Duration::from_millis(500));
    network.heal();
    for reader in &mut readers {
        let response = reader.receive().unwrap();
        assert!(response.status == 500 || response.text() == "new", "{}", response.text());
    }
    eventually("it has the new value", || leader.get("/v1/kv/a?raw").text() == "new");
}

#[test]
#[ignore = "needs network namespaces: use .ci/run processes"]
fn servers_that_are_suspended_together_end_no_session_and_fail_no_member() {
    let network = Network::create(3);
    let cluster = start(&network);
    let [one, two, three] = &cluster.servers[..] else { unreachable!() };
    let create = || one.put("/v1/session/create", r#"{"TTL": "10s"}"#);
    eventually("the node can have a session", || create().status == 200);
    let facts = || {
        let failures = cluster.servers.iter().map(|it| it.log().matches("member failed").count());
        (one.get("/v1/session/list").json(), failures.sum::<usize>())
    };
    let before = facts();
    // Longer than a session lasts without a renewal.
    let pause = || std::thread::sleep(Duration::from_secs(22));
    suspend(one, || suspend(two, || suspend(three, pause)));
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(facts(), before);
}
