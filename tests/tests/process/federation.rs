//! Three secure datacenters whose primary moves.

mod drill;
mod lost;
mod members;
mod secure;

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::Workplace;
use tribune_tests::federation::{accepts, create_token, start_with, wait_for_tokens};

use crate::accidents::finding;
use crate::compat::assert_described;

/// One server each for dc1, dc2 and dc3. The primary has no replication token.
fn federation() -> [Agent; 3] {
    start_with(|_, _| {})
}

fn run(server: &Agent, line: &str) -> String {
    server.run(&Vec::from_iter(line.split(' ')))
}

/// The standard error of a command that fails.
fn refusal(server: &Agent, line: &str) -> String {
    let output = server.cli(&Vec::from_iter(line.split(' ')));
    assert!(!output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn status(server: &Agent) -> Value {
    server.get("/v1/federation/status").json()
}

fn value(server: &Agent, key: &str) -> String {
    server.get(&format!("/v1/kv/{key}?raw")).text().to_owned()
}

#[test]
#[ignore = "use .ci/run processes"]
fn planned_promotions_fail_no_write_and_lose_none() {
    let all = federation();
    run(&all[1], "datacenter share config/");
    let is_over = AtomicBool::new(false);
    let counts = thread::scope(|scope| {
        let write = |n: usize| {
            let (caller, path, mut count) = (all[n].caller(), format!("/v1/kv/config/{n}"), 0);
            while !is_over.load(Ordering::Relaxed) {
                count += 1;
                let response = caller.call("PUT", &path, count.to_string().as_bytes()).unwrap();
                assert_eq!(response.text(), "true");
                let response = caller.call("GET", &format!("{path}?raw"), b"").unwrap();
                assert_eq!(response.text(), count.to_string());
            }
            count
        };
        let writers = [0, 1, 2].map(|n| scope.spawn(move || write(n)));
        let outputs = ["dc2", "dc3", "dc1"].map(|it| all[2].cli(&["datacenter", "promote", it]));
        is_over.store(true, Ordering::Relaxed);
        assert!(outputs.iter().all(|it| it.status.success()), "{outputs:?}");
        writers.map(|it| it.join().unwrap())
    });
    for server in &all {
        for (n, count) in counts.iter().enumerate() {
            eventually("all have the last write", || {
                value(server, &format!("config/{n}")) == count.to_string()
            });
        }
        eventually("all have the epoch", || status(server)["Epoch"] == 4);
    }
    assert_eq!(run(&all[0], "datacenter lost"), "No change is lost\n");
    assert!(run(&all[0], "datacenter promote dc1").contains("in epoch 4"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_old_primary_steps_down_and_its_lost_changes_are_applied() {
    for has_record in [true, false] {
        let [mut one, mut two, mut three] = federation();
        if has_record {
            run(&one, "datacenter share config/");
            for key in ["config/a", "config/both"] {
                run(&one, &format!("kv put {key} first"));
            }
        }
        let (accessor, revoked) = create_token(&one, "revoked");
        eventually("all have the token", || accepts(&two, &revoked) && accepts(&three, &revoked));
        two.kill();
        three.kill();
        run(&one, &format!("acl token delete -id={accessor}"));
        let (_, late) = create_token(&one, "late");
        for key in ["config/a", "config/both"] {
            run(&one, &format!("kv put {key} lost"));
        }
        one.kill();
        for server in [&mut two, &mut three] {
            server.spawn();
            wait_for_tokens(server);
        }
        eventually("they have met", || run(&two, "catalog datacenters").contains("dc3"));

        assert!(refusal(&two, "datacenter promote dc2").contains("may be lost"));
        assert!(run(&two, "datacenter promote -force dc2").contains("in epoch"));
        assert!(refusal(&two, "datacenter lost").contains("dc1 may have lost further changes"));
        run(&two, "kv put config/both new");
        assert_eq!(
            two.caller().with_token("").call("PUT", "/v1/acl/bootstrap", b"").unwrap().status,
            403
        );
        one.spawn();
        finding(&one, "changes_lost");
        eventually("the list is complete", || one.cli(&["datacenter", "lost"]).status.success());
        let lost = run(&one, "datacenter lost");
        assert!(
            lost.lines().nth(1).unwrap().contains(&format!("token deleted  {accessor}")),
            "{lost}"
        );
        assert_eq!(lost.lines().count(), if has_record { 5 } else { 3 }, "{lost}");
        assert_described(&one, "GET /v1/federation/lost", one.get("/v1/federation/lost").text());
        assert!(accepts(&one, &revoked) && !accepts(&one, &late));

        if has_record {
            assert!(refusal(&one, "datacenter lost -apply").contains("\"config/both\" stays"));
            assert_eq!(run(&one, "datacenter lost -discard config/"), "Discarded 1 change\n");
            eventually("the key is back", || value(&three, "config/a") == "lost");
            assert_eq!(value(&one, "config/both"), "new");
        } else {
            assert_eq!(run(&one, "datacenter lost -apply"), "Applied 2 changes\n");
        }
        for server in [&one, &two, &three] {
            eventually("the tokens are right", || {
                !accepts(server, &revoked) && accepts(server, &late)
            });
        }
        assert_eq!(run(&one, "datacenter lost"), "No change is lost\n");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_forced_promotion_takes_the_newest_copy() {
    let [mut one, mut two, three] = federation();
    run(&one, "datacenter share config/");
    two.kill();
    run(&one, "kv put config/a newest");
    eventually("dc3 has the key", || value(&three, "config/a") == "newest");
    one.kill();
    two.spawn();
    wait_for_tokens(&two);
    eventually("they have met", || two.get("/v1/federation/status?dc=dc3").status == 200);
    let output = run(&two, "datacenter promote -force dc2");
    assert!(output.contains("the copy of dc3 counts"), "{output}");
    assert_eq!(
        (value(&two, "config/a"), &status(&two)["IsPrimary"]),
        ("newest".to_owned(), &true.into())
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn sharing_replaces_the_keys_of_another_datacenter_only_by_force_and_keeps_them() {
    let [one, two, three] = federation();
    for (server, line) in
        [(&one, "config/a 1"), (&two, "config/a 2"), (&two, "configs 2"), (&three, "config/a 1")]
    {
        run(server, &format!("kv put {line}"));
    }
    assert!(refusal(&one, "datacenter share config/").contains("dc2 has keys that dc1 lacks"));
    assert_eq!(status(&one)["Epoch"], 0);
    assert!(run(&one, "datacenter share -force config/").contains("dc1, dc2, dc3"));
    assert_eq!([value(&two, "config/a"), value(&two, "configs")], ["1", "2"]);
    let lost: Value = serde_json::from_str(&run(&one, "datacenter lost -format=json")).unwrap();
    assert_eq!(
        (&lost[0]["Datacenter"], &lost[0]["Repetition"]["Body"], &lost[1]),
        (&"dc2".into(), &"Mg==".into(), &Value::Null)
    );

    run(&three, "datacenter share -undo config/");
    run(&two, "kv put config/a own");
    assert_eq!([value(&one, "config/a"), value(&two, "config/a")], ["1", "own"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rollout_is_judged_by_the_instances_of_all_datacenters_that_answer() {
    let [one, two, mut three] = federation();
    run(&one, "datacenter share shop/");
    run(&two, "kv put shop/pool 10");
    let place = Workplace::new(one.http);
    let instance = |agent: &Agent, id: &str, pool_max: u8| {
        let line = format!(
            "env -prefix=shop/ -report=shop -report-id={id} -min-healthy-time=1s -fall-back -cache-dir={id}"
        );
        let running = place.spawn_at(
            agent,
            &line,
            &["sh", "-c", &format!("[ $pool -le {pool_max} ] && exec sleep 600")],
        );
        eventually("it runs", || run(agent, "delivery status shop").contains("applied"));
        running
    };
    let _instances = [instance(&one, "a", 99), instance(&two, "b", 15)];
    let apply = |agent: &Agent, pool: &str| {
        place.write("c/pool", pool);
        place.spawn_at(agent, "kv apply -prefix=shop/ -verify=shop c", &[])
    };
    apply(&one, "20").ends(2, "shop in dc2: b has failed");
    eventually("the value is back", || value(&two, "shop/pool") == "10");
    eventually("the instance is back", || run(&two, "delivery status shop").contains("applied"));

    three.kill();
    let log = apply(&two, "12").ends(0, "Those in dc3 are not verified");
    assert!(log.contains("shop in dc1: 1 of 1 applied"), "{log}");
}
