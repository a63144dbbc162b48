//! When an agent tells systemd that it is ready. `tests/run-systemd` has the same restarts under a real systemd.

use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use tribune_tests::agent::{Agent, WAIT_MAX, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::{Running, Workplace};

/// An agent that runs as a unit with `Type=notify`.
struct Unit {
    process: Running,
    socket: UnixDatagram,
}

impl Unit {
    /// Starts a stopped agent with only this address to join.
    fn start(place: &Workplace, agent: &Agent, address: &str) -> Self {
        let path = agent.dir().join("notify");
        _ = std::fs::remove_file(&path);
        let socket = UnixDatagram::bind(&path).unwrap();
        let mut command = clean_command(&agent.binary);
        command.args(agent.arguments.iter().filter(|it| !it.starts_with("-retry-join")));
        command.arg(format!("-retry-join={address}")).env("NOTIFY_SOCKET", path);
        Self { process: place.start(&mut command), socket }
    }

    fn reports_within(&self, time: Duration) -> bool {
        self.socket.set_read_timeout(Some(time)).unwrap();
        let mut message = [0; 32];
        self.socket
            .recv(&mut message)
            .inspect(|len| assert_eq!(&message[..*len], b"READY=1"))
            .is_ok()
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_of_a_cluster_reports_once_although_its_address_to_join_is_silent() {
    let mut all = Datacenter::start(Mode::Secure);
    let place = Workplace::new(all.client.http);
    let first = all.servers[0].lan.to_string();
    eventually("the members are stored", || all.client.data().join("serf/local.snapshot").exists());
    all.client.kill();
    all.servers[0].kill();

    let mut client = Unit::start(&place, &all.client, &first);
    assert!(client.reports_within(WAIT_MAX));
    client.process.expect("at an address from before the restart");
    all.servers[0].spawn();
    client.process.expect("joined the pool: ");
    assert!(!client.reports_within(Duration::from_secs(1)));

    // All machines restart. The client agent has left, so it has stored no member.
    client.process.signal("TERM");
    assert_eq!(client.process.wait(), Some(0));
    all.servers.iter_mut().for_each(Agent::kill);
    let new = Agent::prepare_as("c2", &["-bind=127.0.0.1"]);
    let mut new = Unit::start(&place, &new, &first);
    let [client, server] = [&all.client, &all.servers[1]].map(|it| Unit::start(&place, it, &first));
    assert!(client.reports_within(WAIT_MAX) && server.reports_within(WAIT_MAX));
    server.process.expect("do not stop another server");
    assert!(!new.reports_within(Duration::from_secs(1)), "its address may be wrong");
    assert!(!new.process.has_ended());
}
