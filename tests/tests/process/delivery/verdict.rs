//! The exit code of `tribune kv apply` after sequences of faults, at the client agent of a secure datacenter.

use std::thread;
use std::time::Duration;

use tribune_tests::agent::eventually;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::{Running, Workplace};

use super::rolling::{expect_states, instance, starts};

/// A datacenter whose folder `shop/` equals the directory `c`.
pub(super) struct Shop {
    pub(super) all: Datacenter,
    pub(super) place: Workplace,
}

impl Shop {
    pub(super) fn start() -> Self {
        let all = Datacenter::start_with(Mode::Secure, |it| it.add_argument("-ui"));
        all.put_client_at_follower();
        let shop = Self { place: Workplace::new(all.client.http), all };
        shop.place.write("c/host", "a");
        shop.deploy("10", "").ends(0, "written");
        shop
    }

    pub(super) fn run(&self, line: &str) -> Running {
        self.place.spawn_at(&self.all.client, line, &[])
    }

    fn deploy(&self, pool: &str, flags: &str) -> Running {
        self.place.write("c/pool", pool);
        self.run(&format!("kv apply -prefix=shop {flags} c"))
    }

    pub(super) fn get(&self, key: &str) -> String {
        self.all.client.get(&format!("/v1/kv/{key}?raw")).text().to_owned()
    }

    /// Three supervisors. A pool below 10 gets one killed with its program, that many seconds after the start.
    fn start_instances(&self, flags: &str) -> [Running; 3] {
        let script = "[ $pool -lt 10 ] && sleep $pool && kill -KILL $PPID && exit; exec sleep 600";
        self.place.write("run", script);
        let flags = format!("-min-healthy-time=2s {flags}");
        let all = [1, 2, 3].map(|n| instance(&self.place, &self.all.client, n, &flags, "sh run"));
        expect_states(&self.all.client, "applied", 3);
        all
    }

    fn set_health(&self, id: u8, status: &str) {
        let check = format!(r#"{{"Name":"up{id}","ServiceID":"web{id}","Status":"{status}"}}"#);
        let service = format!(r#"{{"Service":"web","ID":"web{id}"}}"#);
        let node =
            format!(r#"{{"Node":"m","Address":"127.0.0.1","Service":{service},"Check":{check}}}"#);
        assert_eq!(self.all.client.put("/v1/catalog/register", node).status, 200);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_correction_of_a_typo_passes_and_the_typo_is_never_restored() {
    let shop = Shop::start();
    shop.place.write("in", "{{ key `shop/pool` }}\n");
    let _instances = [1, 2, 3].map(|n| {
        let line = "template -report=shop -max-parallel=1 -min-healthy-time=1s -wait=1s";
        let template =
            format!("-template=in:out{n}:cat out{n} >> starts; grep -qx '[0-9]*' out{n}");
        shop.place.spawn_at(&shop.all.client, line, &[&template])
    });
    expect_states(&shop.all.client, "applied", 3);
    shop.deploy("2O", "").ends(0, "written");
    expect_states(&shop.all.client, "waiting", 2);
    shop.deploy("3O", "-verify=shop").ends(1, "no instance of shop worked on the earlier keys");
    assert_eq!(shop.get("shop/pool"), "3O");
    shop.deploy("20", "-verify=shop").ends(0, "3 of 3 applied");
    assert_eq!(starts(&shop.place, "20"), 3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_tenant_that_was_broken_before_does_not_prevent_the_rollback_for_another() {
    let shop = Shop::start();
    let _instances = shop.start_instances("-fall-back");
    let line = "env -prefix=shop/ -report=south -report-id=s -min-healthy-time=1s -fall-back";
    shop.place.write("south", r#"[ "$host" = a ] && exec sleep 600"#);
    let _south = shop.place.spawn_at(&shop.all.client, line, &["sh", "south"]);
    let south_is = |state: &str| {
        eventually(state, || shop.all.client.run(&["delivery", "status", "south"]).contains(state));
    };
    south_is("applied");
    shop.place.write("c/host", "b");
    shop.deploy("10", "").ends(0, "written");
    south_is("failed");
    expect_states(&shop.all.client, "applied", 3);

    // The good instances take their time to fail, so the broken one reports first.
    shop.deploy("3", "-verify=south -verify=shop -grace=1s").ends(2, "Error! shop: i");
    assert_eq!(shop.get("shop/pool"), "10");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_value_that_kills_instances_after_their_trial_is_rolled_back() {
    let shop = Shop::start();
    let _instances = shop.start_instances("-max-parallel=1 -fall-back");
    let deployment = shop.deploy("3", "-verify=shop -grace=1s");
    deployment.expect("written");
    let status = shop.run("delivery status -wait -instances=3 -timeout=15s shop");
    deployment.ends(2, "The changes are rolled back");
    assert_eq!(shop.get("shop/pool"), "10");
    status.ends(2, "The time is up");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_value_that_kills_instances_at_once_is_rolled_back() {
    let shop = Shop::start();
    let _instances = shop.start_instances("");
    shop.deploy("0", "-verify=shop -grace=1s").ends(2, "The changes are rolled back");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_correction_is_written_while_only_the_reports_of_killed_instances_are_left() {
    let shop = Shop::start();
    let mut instances = shop.start_instances("");
    shop.deploy("3", "").ends(0, "written");
    eventually("all are killed", || instances.iter_mut().all(Running::has_ended));
    let correction = shop.deploy("20", "-verify=shop -grace=1s");
    correction.expect("shop: 0 of 0 applied");
    let _returned = instance(&shop.place, &shop.all.client, 4, "-min-healthy-time=1s", "sleep 600");
    correction.ends(0, "i1 has ended before it tried the keys");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_correction_is_written_while_no_instance_runs() {
    let shop = Shop::start();
    shop.set_health(1, "critical");
    let late = shop.deploy("15", "-verify=shop -timeout=1s");
    late.ends(1, "not rolled back: the time is up: shop has 0 of at least 1 instances");
    assert_eq!(shop.get("shop/pool"), "15");
    let correction = shop.deploy("20", "-verify=shop -service=web -soak=0s");
    correction.expect("written");
    shop.set_health(1, "passing");
    let _returned = instance(&shop.place, &shop.all.client, 1, "-min-healthy-time=1s", "sleep 600");
    correction.ends(0, "no instance runs with -report=shop");
}

#[test]
#[ignore = "use .ci/run processes"]
fn earlier_crashes_prevent_a_rollback_only_until_the_instance_has_lasted() {
    let shop = Shop::start();
    shop.place.write("run", "until [ -e crash ]; do sleep 0.1; done; rm crash; exit 3");
    let start = |id| {
        let running = instance(&shop.place, &shop.all.client, id, "-min-healthy-time=1s", "sh run");
        expect_states(&shop.all.client, "applied", 1);
        running
    };
    for (ids, has_lasted) in [([1, 1, 1], false), ([2, 3, 4], false), ([5, 6, 6], true)] {
        let earlier = format!("1{}", ids[0]);
        shop.deploy(&earlier, "").ends(0, "written");
        for id in &ids[..2] {
            let running = start(*id);
            shop.place.write("crash", "");
            running.ends(3, "");
        }
        let _running = start(ids[2]);
        if has_lasted {
            thread::sleep(Duration::from_secs(20));
            shop.deploy("bad", "-verify=shop").ends(2, "The changes are rolled back");
            assert_eq!(shop.get("shop/pool"), earlier);
        } else {
            // Each crash is more recent than this soak, also on a slow machine.
            let correction = shop.deploy("20", "-verify=shop -soak=1m");
            correction.expect("its failure will not restore them");
            correction.expect("1 of 1 applied");
            shop.place.write("crash", "");
            correction.ends(1, "not rolled back");
            assert_eq!(shop.get("shop/pool"), "20");
        }
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_replacement_undoes_no_good_value_and_a_liveness_probe_hides_no_bad_one() {
    let shop = Shop::start();
    let mut instances = shop.start_instances("");
    let mut replace = |n: usize, id| {
        instances[n].signal("TERM");
        instances[n].wait();
        instances[n] =
            instance(&shop.place, &shop.all.client, id, "-min-healthy-time=1s", "sh run");
        expect_states(&shop.all.client, "applied", 3);
    };
    let good = shop.deploy("20", "-verify=shop -instances=3 -timeout=10s");
    good.expect("3 of 3 applied");
    (0..3).for_each(|n| replace(n, 4 + n as u8));
    good.ends(0, "Success!");

    let mut bad = shop.deploy("30", "-verify=shop -timeout=10s");
    bad.expect("3 of 3 applied");
    eventually("it ends", || {
        replace(0, 4);
        replace(1, 5);
        bad.has_ended()
    });
    bad.ends(2, "not all instances of shop last");
    assert_eq!(shop.get("shop/pool"), "20");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_number_of_instances_holds_for_a_name_that_reads_no_changed_key() {
    let shop = Shop::start();
    shop.place.write("in", "{{ key `shop/host` }}");
    let _running = shop.run("template -report=shop -min-healthy-time=0s -template=in:out");
    expect_states(&shop.all.client, "applied", 1);
    let short = shop.deploy("20", "-verify=shop -instances=3 -timeout=1s");
    short.ends(1, "not rolled back: the time is up: shop has 1 of at least 3 instances");
    shop.deploy("30", "-verify=shop -timeout=1s").ends(0, "no instance reads the keys that change");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_correction_stays_if_most_instances_have_failed_before_it() {
    let shop = Shop::start();
    for (pool, is_interrupted) in [("20", false), ("30", true)] {
        (1..=3).for_each(|id| shop.set_health(id, "passing"));
        shop.deploy("bad", "").ends(0, "written");
        (1..=2).for_each(|id| shop.set_health(id, "critical"));
        let correction = shop.deploy(pool, "-service=web -grace=1s");
        correction.expect("watching");
        if is_interrupted {
            correction.signal("INT");
        } else {
            shop.set_health(3, "critical");
        }
        correction.ends(1, "but most instances of web have failed on the earlier keys");
        assert_eq!(shop.get("shop/pool"), pool);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_change_of_a_key_outside_the_directory_does_not_prevent_a_rollback() {
    let shop = Shop::start();
    shop.all.client.put("/v1/kv/common/code", "0");
    shop.place.write("run", "[ $code = 0 ] && exec sleep 600");
    let flags = "-prefix=common/ -fall-back -min-healthy-time=1s";
    let _running = instance(&shop.place, &shop.all.client, 1, flags, "sh run");
    expect_states(&shop.all.client, "applied", 1);
    let deployment = shop.deploy("20", "-verify=shop -soak=10m");
    deployment.expect("watching");
    shop.all.client.put("/v1/kv/common/code", "1");
    deployment.ends(2, "The changes are rolled back");
    assert_eq!([shop.get("shop/pool"), shop.get("common/code")], ["10", "1"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_cancelled_deployment_and_its_successor_agree_about_the_folder() {
    let shop = Shop::start();
    let _instances = shop.start_instances("");
    let first = shop.deploy("20", "-verify=shop");
    first.expect("written");
    let same = shop.deploy("20", "-verify=shop");
    same.expect("applied");
    first.signal("TERM");
    first.ends(2, "The changes are rolled back");
    same.ends(1, "another writer has changed shop/pool");

    let first = shop.deploy("20", "-verify=shop");
    first.expect("applied");
    shop.place.write("c/host", "b");
    let next = shop.deploy("20", "-verify=shop");
    next.expect("written");
    first.signal("TERM");
    first.ends(1, "another writer has changed shop/host");
    next.ends(0, "Success!");
    assert_eq!([shop.get("shop/host"), shop.get("shop/pool")], ["b", "20"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn of_two_applies_at_once_each_success_leaves_its_whole_directory() {
    let shop = Shop::start();
    for round in 0..10 {
        let (host, pool) = (shop.get("shop/host"), shop.get("shop/pool"));
        let new = format!("new{round}");
        let directories = [("x", [&new, &pool]), ("y", [&host, &new])];
        for (name, [host, pool]) in directories {
            shop.place.write(&format!("{name}/host"), host);
            shop.place.write(&format!("{name}/pool"), pool);
        }
        let running = directories.map(|it| shop.run(&format!("kv apply -prefix=shop {}", it.0)));
        let codes = running.map(|mut it| it.wait());
        let stored = [shop.get("shop/host"), shop.get("shop/pool")];
        let winner = directories.iter().position(|it| it.1 == stored.each_ref());
        assert_eq!(winner.map(|it| codes[it]), Some(Some(0)), "{stored:?}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_killed_deployment_that_runs_again_finds_the_unhealthy_instances() {
    let shop = Shop::start();
    for id in 1..=3 {
        shop.set_health(id, "passing");
    }
    let killed = shop.deploy("20", "-service=web");
    killed.expect("3 of 3 passing");
    killed.signal("KILL");
    let early = shop.deploy("20", "-service=web -grace=1s");
    early.expect("3 of 3 passing; watching for 1m");
    shop.set_health(1, "critical");
    shop.set_health(2, "critical");
    early.ends(1, "has been missing or unhealthy");
    let repeat =
        || shop.deploy("20", "-service=web -soak=1s -grace=3s").ends(1, "web: 1 of 3 passing");
    repeat();
    repeat();
    shop.all.client.put("/v1/kv/shop/other", "1");
    repeat();
    for id in 1..=2 {
        let old = format!(r#"{{"Node":"m","ServiceID":"web{id}"}}"#);
        shop.all.client.put("/v1/catalog/deregister", old);
        shop.set_health(id + 3, "critical");
    }
    repeat();

    // They were unhealthy before these keys, so neither run counts them.
    for _ in 0..2 {
        shop.deploy("30", "-service=web -soak=1s").ends(0, "except 2 that fail their checks");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn dead_registrations_and_an_idle_service_do_not_prevent_a_rollback() {
    let shop = Shop::start();
    for id in 1..=5 {
        shop.set_health(id, if id <= 2 { "passing" } else { "critical" });
    }
    let watched = "-service=web -service=worker -grace=1s";
    shop.deploy("20", &format!("{watched} -soak=1s"))
        .ends(0, "no instance, and are not verified: worker");
    let bad = shop.deploy("2O", watched);
    bad.expect("watching");
    shop.set_health(1, "critical");
    shop.set_health(2, "critical");
    bad.ends(2, "The changes are rolled back");
    assert_eq!(shop.get("shop/pool"), "20");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_instance_that_fails_after_its_maintenance_causes_a_rollback() {
    let shop = Shop::start();
    for id in 1..=3 {
        shop.set_health(id, "passing");
    }
    let bad = shop.deploy("2O", "-service=web -grace=1s");
    bad.expect("watching");
    let id = "_service_maintenance:web1";
    let check = format!(r#"{{"CheckID":"{id}","ServiceID":"web1","Status":"critical"}}"#);
    let node = format!(r#"{{"Node":"m","Address":"127.0.0.1","Check":{check}}}"#);
    shop.all.client.put("/v1/catalog/register", node);
    bad.expect("2 of 2 passing");
    shop.set_health(1, "critical");
    shop.all.client.put("/v1/catalog/deregister", format!(r#"{{"Node":"m","CheckID":"{id}"}}"#));
    bad.ends(2, "The changes are rolled back");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_good_change_passes_while_instances_stop_and_start() {
    let shop = Shop::start();
    let [first, second, _third] = shop.start_instances("");
    shop.place.write("in", "{{ key `shop/host` }}");
    let south = shop.run("template -report=south -template=in:out");
    eventually("it reports", || {
        shop.run("delivery status south").wait() == Some(0) && shop.place.read("out") == "a"
    });
    let deployment = shop.deploy("20", "-verify=shop -verify=south -verify=idle -grace=1s");
    deployment.expect("3 of 3 applied; watching");
    first.signal("TERM");
    south.signal("KILL");
    deployment.expect("2 of 2 applied");
    let _new = instance(&shop.place, &shop.all.client, 4, "-min-healthy-time=1s", "sleep 600");
    second.signal("INT");
    deployment.ends(0, "Success!");
    assert_eq!(shop.get("shop/pool"), "20");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_run_without_changes_does_not_watch_instances_that_have_lasted() {
    let shop = Shop::start();
    shop.set_health(1, "passing");
    shop.set_health(2, "passing");
    shop.set_health(3, "critical");
    shop.deploy("20", "-service=web -soak=3s").ends(0, "watching");
    shop.deploy("20", "-service=web -soak=1m -grace=0s").expect("2 of 3 passing; watching");
    eventually("they have lasted", || {
        let mut run = shop.deploy("20", "-service=web -soak=3s -grace=0s");
        run.wait() == Some(0) && !run.log().contains("watching")
    });
    // Only the number tells a dead registration from a successor that fails.
    shop.set_health(4, "critical");
    shop.deploy("20", "-service=web -soak=3s -grace=0s").ends(1, "web4 on m");
    let log = shop.deploy("20", "-service=web -soak=3s -grace=0s -instances=2").ends(0, "Success!");
    assert!(!log.contains("watching"), "{log}");
    shop.all.client.put("/v1/kv/shop/extra", "1");
    shop.deploy("20", "-prune").ends(0, "1 to delete");
    shop.deploy("20", "-service=web -soak=3s -instances=2").ends(0, "watching");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_progress_of_many_tenants_is_one_sum() {
    let shop = Shop::start();
    let names = String::from_iter((0..200).map(|it| format!("-verify=tenant-{it} ")));
    let deployment = shop.deploy("20", &names);
    deployment.expect("0 of 200 applications and services are healthy; tenant-0: ");
    assert!(deployment.log().len() < 2_000, "{}", deployment.log());
}
