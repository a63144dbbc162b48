//! The commands with a member that is down, retired or rebuilt, and with a datacenter of another federation.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::Workplace;

use super::{federation, refusal, run, status, value, wait_for_tokens};
use crate::accidents::finding;

/// The datacenters after all have registered.
fn members() -> [Agent; 3] {
    let all = federation();
    run(&all[0], "datacenter share shop/");
    for server in &all {
        eventually("all have registered", || status(server)["Members"][2] == "dc3");
    }
    all
}

fn restart(server: &mut Agent) {
    server.kill();
    server.spawn();
    wait_for_tokens(server);
}

/// The exit code of `status -all`, and the row of a datacenter.
fn row(server: &Agent, name: &str) -> (Option<i32>, String) {
    let output = server.cli(&["status", "-all", "-format=json"]);
    let answer: Value = serde_json::from_slice(&output.stdout).unwrap();
    let mut rows = answer["Datacenters"].as_array().into_iter().flatten();
    let row = rows.find(|it| it["Datacenter"] == name);
    (output.status.code(), row.map(Value::to_string).unwrap_or_default())
}

/// The standard output and error of a command, whether it fails or not.
fn output(server: &Agent, line: &str) -> String {
    let output = server.cli(&Vec::from_iter(line.split(' ')));
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_member_that_the_pool_has_forgotten_is_named_until_it_is_retired() {
    let [mut one, mut two, mut three] = members();
    three.kill();
    two.kill();
    one.add_argument("-ui");
    restart(&mut one);
    restart(&mut two);
    eventually("they have met", || one.get("/v1/federation/status?dc=dc2").status == 200);
    assert!(!run(&one, "catalog datacenters").contains("dc3"));

    let (code, third) = row(&one, "dc3");
    assert!(code == Some(2) && third.contains("not in the WAN pool"), "{code:?} {third}");
    assert!(one.get("/ui/dc1/status").text().contains(r#"id="absent-dc3""#));
    assert!(output(&one, "datacenter list").contains("not in the WAN pool"));
    assert!(refusal(&one, "datacenter lost").contains("dc3 may have lost"));
    assert!(refusal(&one, "datacenter share more/").contains("The keys of dc3 are unknown"));
    assert!(output(&one, "datacenter promote dc2").contains("dc3 has not answered"));
    assert!(run(&one, "datacenter drain dc3").contains("drained for dc1, dc2"));
    let place = Workplace::new(one.http);
    place.write("c/pool", "1");
    let apply = || {
        let line = "kv apply -prefix=shop/ -service=consul -soak=0s c";
        place.spawn_at(&one, line, &[]).ends(0, "")
    };
    assert!(apply().contains("dc3"));

    assert!(refusal(&one, "datacenter retire dc4").contains("no datacenter dc4"));
    assert!(refusal(&one, "datacenter retire -force dc2").contains("is the primary"));
    assert!(refusal(&one, "datacenter retire -force dc1").contains("-http-addr"));
    assert_eq!(status(&two)["Retired"][0], Value::Null);
    let text = output(&one, "datacenter retire dc3");
    assert!(text.contains("never listed") && text.contains("retired for dc1, dc2"), "{text}");
    assert_eq!(row(&one, "dc3").1, "");
    assert!(!one.get("/ui/dc1/status").text().contains("absent-dc3"));
    assert!(run(&one, "datacenter list").contains("retired"));
    assert_eq!(run(&one, "datacenter lost"), "No change is lost\n");
    assert_eq!(output(&one, "datacenter share more/"), "Success! more/ is shared by dc1, dc2\n");
    place.write("c/pool", "2");
    assert!(!apply().contains("dc3"));

    one.kill();
    assert!(refusal(&two, "datacenter retire dc1").contains("tokens that it has revoked"));
    assert!(run(&two, "datacenter retire -force dc1").contains("retired for dc2"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_running_datacenter_is_retired_once_it_has_no_callers_and_can_return() {
    let [one, two, three] = members();
    let is_over = AtomicBool::new(false);
    let refused = thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                two.get("/v1/kv/a?dc=dc3");
                thread::sleep(Duration::from_millis(200));
            }
        });
        let refused = output(&one, "datacenter retire dc3");
        is_over.store(true, Ordering::Relaxed);
        refused
    });
    assert!(refused.contains("It has callers") && refused.contains("at n2"), "{refused}");
    assert!(run(&one, "datacenter retire dc3").contains("Stop its servers"));
    assert!(run(&two, "datacenter retire dc3").contains("retired for dc1, dc2"));

    for server in [&one, &two] {
        for line in ["members -wan", "catalog datacenters", "keyring -list"] {
            let text = run(server, line);
            assert!(!text.contains("dc3") && !text.contains("/3]"), "{text}");
        }
        assert!(refusal(server, "kv get -datacenter=dc3 a").contains("dc3 is retired"));
    }
    assert!(refusal(&two, "datacenter promote -force dc3").contains("dc3 is retired"));
    refusal(&three, "kv put shop/a 1");
    run(&two, "kv put shop/b 1");
    assert!(finding(&three, "global_copy_failed").contains("retire -undo dc3"));
    assert_eq!([value(&one, "shop/a"), value(&three, "shop/b")], ["", ""]);

    assert!(run(&two, "datacenter retire -undo dc3").contains("no longer retired for dc1, dc2"));
    eventually("it copies again", || value(&three, "shop/b") == "1");
    assert!(run(&one, "keyring -list").contains("dc3"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rebuilt_primary_is_not_well_and_is_promoted_only_after_the_remedy() {
    let [mut one, two, three] = members();
    run(&one, "kv put shop/a 1");
    eventually("dc2 has the key", || value(&two, "shop/a") == "1");
    let backup = two.dir().join("backup.snap");
    run(&one, &format!("snapshot save {}", backup.display()));
    one.kill();
    fs::remove_dir_all(one.data()).unwrap();
    restart(&mut one);
    for server in [&one, &two] {
        eventually("all answer", || server.cli(&["datacenter", "list"]).status.success());
    }
    let (code, second) = row(&two, "dc2");
    assert!(code == Some(2) && second.contains("dc1 was rebuilt"), "{code:?} {second}");
    for line in ["datacenter promote -force dc1", "datacenter drain dc3"] {
        assert!(refusal(&two, line).contains("Restore its backup"));
    }
    assert_eq!([&one, &two, &three].map(|it| status(it)["Epoch"].clone()), [0, 1, 1]);

    run(&one, &format!("snapshot restore -force {}", backup.display()));
    eventually("dc1 follows", || status(&one)["Epoch"] == 1);
    assert!(run(&two, "datacenter promote -force dc1").contains("dc1 is the primary"));
    assert_eq!(value(&one, "shop/a"), "1");
}

/// dc1, and dc2 with these arguments. Neither has TLS.
fn pair(of_second: &str) -> [Agent; 2] {
    let one = Agent::start_server("n1", "dc1", &[]);
    let join = format!("-retry-join-wan={}", one.wan);
    let arguments = ["-server", "-bootstrap", "-bind=127.0.0.1", "-datacenter=dc2"];
    let mut two = Agent::prepare_as("n2", &[&arguments[..], &[&join, of_second]].concat());
    two.spawn();
    eventually("dc2 has a leader", || {
        one.get("/v1/status/leader?dc=dc2").text().contains("127.0.0.1")
    });
    [one, two]
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_datacenter_of_another_federation_fails_no_command() {
    let [one, mut two] = pair(r#"-hcl=acl { enabled = true default_policy = "deny" }"#);
    eventually("dc2 has announced it", || status(&one)["Unrelated"][0] == "dc2");
    for folder in ["a/", "b/"] {
        assert!(run(&one, "datacenter list").contains("dc2"));
        assert_eq!(run(&one, "datacenter lost"), "No change is lost\n");
        assert!(run(&one, &format!("datacenter share {folder}")).contains("shared by dc1"));
        two.kill();
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_promotion_ends_at_once_if_a_server_lacks_the_format() {
    let [one, _two] = pair("-hcl=max_format = 4");
    let start = Instant::now();
    assert!(refusal(&one, "datacenter promote dc1").contains("does not support the format 5"));
    assert!(start.elapsed() < Duration::from_secs(30));
}

#[test]
#[ignore = "use .ci/run processes"]
fn without_a_record_the_configured_primary_is_named_also_after_a_timeout() {
    let alone = Agent::start_server("n2", "dc2", &[r#"-hcl=primary_datacenter = "dc1""#]);
    let (code, first) = row(&alone, "dc1");
    assert!(code == Some(2) && first.contains("not in the WAN pool"), "{code:?} {first}");
    let text = refusal(&alone, "datacenter promote -timeout=1ms dc1");
    assert!(text.contains("the primary datacenter is dc1 now"), "{text}");
}
