//! Cloned machines.

use tribune_tests::agent::{Agent, Place, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

use super::{fill, finding, has_service, prepare_successor, start};

/// Prepares an agent with a copy of the data directory and of the settings of a running one.
fn prepare_copy(original: &Agent, place: Place, name: &str) -> Agent {
    original.signal("STOP");
    let copy = prepare_successor(original, place, name);
    original.signal("CONT");
    copy
}

#[track_caller]
fn assert_is_refused(copy: &mut Agent) {
    copy.spawn();
    assert_eq!(copy.wait(), Some(1), "{}", copy.log());
    copy.expect_log("has the same node id");
    copy.expect_log("give it its own node_name");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_copy_of_a_server_stops_and_no_write_is_lost() {
    let mut all = start();
    let (a, b) = (all.leader(), all.follower());
    let (c, name) = (3 - a - b, format!("n{}", b + 1));
    let mut copies = [&name, "clone"].map(|it| prepare_copy(&all.servers[b], Place::here(), it));
    copies.iter_mut().for_each(assert_is_refused);
    assert!(finding(&all.client, "copy_refused").contains(&name));

    all.servers[c].kill();
    (0..20).for_each(|it| assert_eq!(all.client.put(&format!("/v1/kv/k/{it}"), "").status, 200));
    all.servers[a].kill();
    all.servers[c].spawn();
    // A supervisor starts the copy again.
    assert_is_refused(&mut copies[0]);
    all.client.wait_until_ready();
    assert_eq!(all.client.get("/v1/kv/k/?keys").json().as_array().unwrap().len(), 20);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_copy_of_a_client_agent_stops_and_the_original_keeps_its_session() {
    let all = start();
    let session = all.client.put("/v1/session/create", "").json()["ID"].clone();
    let node = || all.servers[0].get("/v1/catalog/node/c1").json();
    let (before, elsewhere) = (node(), Place { ip: [127, 0, 0, 9].into(), namespace: None });
    let mut copies = [(); 3].map(|()| prepare_copy(&all.client, elsewhere.clone(), "c1"));
    assert_is_refused(&mut copies[0]);
    // The image of an earlier release has no stored address.
    std::fs::remove_dir_all(copies[1].data().join("identity")).unwrap();
    assert_is_refused(&mut copies[1]);
    // The configuration in an image may name the address of the original.
    copies[2].add_argument("-advertise=127.0.0.1");
    copies[2].add_argument(format!("-serf-lan-port={}", all.client.lan.port()));
    assert_is_refused(&mut copies[2]);

    assert_eq!(node(), before);
    assert_eq!(all.client.get("/v1/session/list").json()[0]["ID"], session);
    assert!(has_service(&all.client));
}

#[test]
#[ignore = "use .ci/run processes"]
fn copies_stop_although_they_cannot_reach_their_originals() {
    let network = Network::create(6);
    let mut all = Datacenter::start_at(Mode::Secure, &network.places, |_| {});
    fill(&all);
    let (follower, peers) = (all.follower(), all.client.get("/v1/status/peers").json());
    let name = format!("n{}", follower + 1);
    for (original, name, place) in [(follower, &*name, 4), (3, "c1", 5)] {
        network.partition(original, place);
        let original = all.agents().nth(original).unwrap();
        assert_is_refused(&mut prepare_copy(original, network.places[place].clone(), name));
    }
    all.wait_until_ready();
    assert_eq!(all.client.get("/v1/status/peers").json(), peers);
    eventually("the catalog has the original", || {
        all.client.get("/v1/catalog/node/c1").json()["Node"]["Address"]
            == all.client.lan.ip().to_string()
    });
}
