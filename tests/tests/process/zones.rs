//! DNS and HTTP keep calls in the zone of the client agent.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{addresses, question};

const WEB: &str = "web.service.consul";

/// Registers an instance with the address `10.0.ZONE.NUMBER`.
fn register(server: &Agent, zone: u8, number: u8, status: &str) {
    let instance = json!({
        "Node": format!("n{zone}-{number}"), "Address": format!("10.0.{zone}.{number}"),
        "Service": { "Service": "web", "Locality": { "Region": "eu", "Zone": zone.to_string() } },
        "Check": { "Name": "up", "ServiceID": "web", "Status": status },
    });
    assert_eq!(server.put("/v1/catalog/register", instance.to_string()).status, 200);
}

fn client_in(all: &Datacenter, zone: u8) -> Agent {
    let mut client = all.add_client(&format!("z{zone}"));
    client.kill();
    client.add_argument(format!(r#"-hcl=locality {{ region = "eu" zone = "{zone}" }}"#));
    client.spawn();
    client.wait_until_ready();
    client
}

fn first_address(agent: &Agent) -> Ipv4Addr {
    addresses(&agent.dns(&question(WEB)))[0]
}

#[test]
#[ignore = "use .ci/run processes"]
fn lookups_stay_in_their_zone_until_it_has_too_few_instances() {
    let all = Datacenter::start(Mode::Secure);
    let server = &all.servers[all.leader()];
    (0..3).for_each(|zone| (0..100).for_each(|number| register(server, zone, number, "passing")));
    let clients = [0, 1, 2].map(|zone| client_in(&all, zone));
    let entry =
        r#"{"Kind":"service-resolver","Name":"web","PrioritizeByLocality":{"Mode":"failover"}}"#;
    assert_eq!(server.put("/v1/config", entry).status, 200);
    for (zone, client) in (0..).zip(&clients) {
        eventually("all calls stay", || {
            (0..500).all(|_| first_address(client).octets()[2] == zone)
        });
        for mode in ["stale", "consistent", "cached"] {
            let listed =
                client.get(&format!("/v1/health/service/web?passing&prefer-zone&{mode}")).json();
            let zones =
                listed.as_array().unwrap().iter().map(|it| &it["Service"]["Locality"]["Zone"]);
            assert_eq!(Vec::from_iter(zones), [&json!(zone.to_string()); 100], "{mode}");
        }
    }
    for failed in 0..100 {
        register(server, 0, failed, "critical");
        if failed % 20 != 19 {
            first_address(&clients[0]);
            continue;
        }
        let left = 299 - usize::from(failed);
        eventually("the agent knows", || {
            clients[0].get("/v1/health/service/web?passing&stale").json()[left].is_null()
        });
        // With a mean of 150, chance adds less than two fifths to the 1.4 times that the rule allows.
        let mut loads = BTreeMap::<_, usize>::new();
        for client in clients.iter().cycle().take(150 * left) {
            *loads.entry(first_address(client)).or_default() += 1;
        }
        assert_eq!(loads.len(), left);
        assert!(loads.values().all(|it| *it <= 300), "{loads:?}");
    }
    clients[1].put("/v1/agent/service/register", r#"{"Name":"own"}"#);
    let own = clients[1].get("/v1/agent/service/own").json();
    assert_eq!(own["Locality"], json!({ "Region": "eu", "Zone": "1" }));
}
