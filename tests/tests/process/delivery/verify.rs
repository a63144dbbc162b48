//! `tribune kv apply -verify` and `-service`.

use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;

use super::rolling::{expect_states, instance};

#[test]
#[ignore = "use .ci/run processes"]
fn a_failing_check_or_a_signal_rolls_a_change_back_but_never_a_later_edit() {
    let all = Datacenter::start(Mode::Secure);
    let (agent, place) = (&all.client, Workplace::new(all.client.http));
    let apply = |flags: &str| {
        place.spawn_at(agent, &format!("kv apply -prefix=shop -prune {flags} c"), &[])
    };
    let set_health = |status: &str| {
        let check = format!(r#"{{"Name":"up","ServiceID":"web","Status":"{status}"}}"#);
        agent.put("/v1/catalog/register", format!(r#"{{"Node":"m","Address":"127.0.0.1","Service":{{"Service":"web"}},"Check":{check}}}"#));
    };
    agent.put("/v1/kv/shop/pool", "10");
    agent.put("/v1/kv/shop/old?flags=7", "x");
    let export = || agent.run(&["kv", "export", "shop/"]);
    let before = export();
    place.write("c/pool", "20");
    place.write("c/new", "y");

    set_health("passing");
    let running = apply("-service=web -grace=1s");
    running.expect("web: 1 of 1 passing; watching");
    set_health("critical");
    running.ends(2, "web on m has been missing or unhealthy");
    assert_eq!(export(), before);

    set_health("passing");
    let _instance = instance(&place, agent, 1, "-min-healthy-time=1s", "sleep 600");
    expect_states(agent, "applied", 1);
    let running = apply("-verify=shop -soak=10m");
    running.expect("1 of 1 applied; watching");
    running.signal("INT");
    running.ends(2, "The changes are rolled back");
    assert_eq!(export(), before);

    let running = apply("-service=web");
    running.expect("watching");
    agent.put("/v1/kv/shop/pool", "30");
    running.signal("TERM");
    running.ends(1, "NOT rolled back: another writer has changed shop/pool");
    assert_eq!(agent.run(&["kv", "get", "-recurse", "shop/"]), "shop/new:y\nshop/pool:30\n");
    apply("-verify=shop -service=web -soak=1s").ends(0, "Success!");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_change_is_no_success_if_it_is_unread_replaced_or_fails_later() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let apply = |flags: &str| place.spawn(&format!("kv apply -verify=shop -prefix={flags} c"), &[]);
    agent.put("/v1/kv/shop/pool", "10");
    agent.put("/v1/kv/shop/size", "1");
    place.write("c/pool", "20");
    place.write("in", "{{ key `shop/pool` }} {{ key `shop/size` }}");
    let program = "-exec=until [ -e crash ]; do sleep 0.1; done; exit 3";
    let all = [("a", program), ("b", "-exec=")].map(|(id, it)| {
        place.spawn(&format!("template -report=shop -min-healthy-time=0s -template=in:{id}"), &[it])
    });
    expect_states(&agent, "applied", 2);
    apply("shpo").ends(1, "check -prefix");

    let running = apply("shop -prune");
    running.expect(r#"the key "shop/size" is deleted"#);
    agent.put("/v1/kv/shop/size", "2");
    running.ends(1, "not verified, and not rolled back: another writer has changed shop/size");

    place.write("c/pool", "30");
    let running = apply("shop -soak=10m -grace=10m");
    running.expect("2 of 2 applied; watching");
    place.write("crash", "");
    running.ends(2, "exit status 3");
    drop(all);
}
