//! The addresses at which an agent listens.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

use tribune_tests::agent::Agent;
use tribune_tests::dns;

#[test]
#[ignore = "use .ci/run processes"]
fn a_wildcard_answers_from_the_address_that_was_asked() {
    let server = Agent::start(&["-dev", "-client=0.0.0.0"]);
    let join = format!("-retry-join={}", server.lan);
    let client = Agent::start_as("c1", &["-bind=127.0.0.1", "-client=0.0.0.0", &join]);
    // A machine without IPv6 has the agent on IPv4 alone.
    let ipv6 = TcpListener::bind("[::1]:0").is_ok().then_some("::1");
    for ip in
        ["127.0.0.1", "127.0.0.2"].into_iter().chain(ipv6).map(|it| it.parse::<IpAddr>().unwrap())
    {
        for agent in [&server, &client] {
            let http = SocketAddr::new(ip, agent.http.port());
            assert_eq!(Agent::call_at(http, "GET", "/v1/status/leader", b"").unwrap().status, 200);
            // A connected socket drops the packets of other addresses.
            let socket =
                UdpSocket::bind(if ip.is_ipv4() { "127.0.0.1:0" } else { "[::1]:0" }).unwrap();
            socket.connect((ip, agent.dns.port())).unwrap();
            socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
            let question = dns::question("consul.service.consul");
            (0..20).for_each(|_| _ = socket.send(&question).unwrap());
            (0..20).for_each(|_| {
                assert!(question.len() < socket.recv(&mut [0; 512]).unwrap(), "{ip}");
            });
        }
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_configuration_for_another_machine_is_valid_with_a_warning() {
    let mut agent = Agent::prepare(&[r#"-bind={{ GetInterfaceIP "absent0" }}"#]);
    let path = agent.dir().join("a.hcl");
    std::fs::write(&path, r#"data_dir = "d" bind_addr = "{{ GetInterfaceIP `absent0` }}""#)
        .unwrap();
    let output = agent.cli(&["validate", path.to_str().unwrap()]);
    assert!(
        output.status.success()
            && String::from_utf8_lossy(&output.stderr).contains("no such address"),
        "{output:?}"
    );
    agent.spawn();
    assert!(agent.wait() == Some(1) && agent.log().contains("no such address"), "{}", agent.log());
}
