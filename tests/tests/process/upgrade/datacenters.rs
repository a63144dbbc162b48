//! Rolling upgrades of three secure datacenters, which copy the tokens and some keys of dc1.

use std::path::Path;

use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::federation::{self, accepts, create_token, wait_for_tokens};

use super::{old_binary, start};

macro_rules! in_each_order {
    ($($name:ident $order:expr),+) => {
        mod are_upgraded_and_rolled_back {$(
            #[test]
            #[ignore = "needs an earlier release: use tests/check-release upgrades"]
            fn $name() {
                super::upgrade($order);
            }
        )+}
    };
}

in_each_order!(
    dc1_dc2_dc3 [0, 1, 2],
    dc1_dc3_dc2 [0, 2, 1],
    dc2_dc1_dc3 [1, 0, 2],
    dc2_dc3_dc1 [1, 2, 0],
    dc3_dc1_dc2 [2, 0, 1],
    dc3_dc2_dc1 [2, 1, 0]
);

fn upgrade(order: [usize; 3]) {
    let old = old_binary().expect("TRIBUNE_OLD_BINARY is set");
    let mut all = start_old(&old);
    // The first datacenter goes back after it has refused commands in the new release.
    let [first, second, third] = order;
    let new = binary();
    let steps = [(first, new), (second, new), (third, new), (first, &*old), (first, new)];
    for (step, (position, build)) in steps.into_iter().enumerate() {
        replace(&mut all, position, build);
        expect_replication(&all, step);
        if all.iter().any(|it| it.binary == old) {
            expect_sharing_to_be_refused(&all);
        }
    }

    let output = all[third].run(&["datacenter", "share", "config/"]);
    assert!(output.contains("shared by dc1, dc2, dc3"), "{output}");
    all[2].run(&["kv", "put", "config/a", "before"]);
    expect_everywhere(&all, "config/a", "before");
    assert!(all[first].run(&["datacenter", "promote", "dc2"]).contains("in epoch 2"));
    all[0].run(&["kv", "put", "config/a", "after"]);
    expect_everywhere(&all, "config/a", "after");
    expect_replication(&all, steps.len());
    assert_eq!(all[0].run(&["datacenter", "lost"]), "No change is lost\n");
}

fn start_old(old: &Path) -> [Agent; 3] {
    const READER: &str = "5ec2e700-0000-4000-8000-000000000002";
    let all = federation::start_with(|position, server| {
        old.clone_into(&mut server.binary);
        if position != 0 {
            server.add_argument(format!(
                r#"-hcl=kv_replication {{ source_datacenter = "dc1", prefixes = ["copy/"], token = "{READER}" }}"#
            ));
        }
    });
    let rules = r#"-rules=key_prefix "copy/" { policy = "read" }"#;
    all[0].run(&["acl", "policy", "create", "-name=copy", rules]);
    all[0].run(&["acl", "token", "create", "-policy-name=copy", &format!("-secret={READER}")]);
    all[0].run(&["kv", "put", "copy/step", "none"]);
    expect_everywhere(&all, "copy/step", "none");
    all
}

/// Restarts a server with this build, and waits until all know its release.
fn replace(all: &mut [Agent; 3], position: usize, build: &Path) {
    let server = &mut all[position];
    server.signal("TERM");
    assert_eq!(server.wait(), Some(0), "{}", server.log());
    start(server, build);
    wait_for_tokens(server);
    let upgraded = all.iter().filter(|it| it.binary == binary()).count();
    for server in &*all {
        eventually("the WAN pool has all servers with their formats", || {
            let members = server.get("/v1/agent/members?wan=1").json();
            let alive: Vec<_> =
                members.as_array().unwrap().iter().filter(|it| it["Status"] == 1).collect();
            let new = alive.iter().filter(|it| it["Tags"]["format"] == "5").count();
            (alive.len(), new) == (3, upgraded)
        });
    }
}

/// Each datacenter reads the keys of the others, and gets the changes of tokens and of copied keys.
fn expect_replication(all: &[Agent; 3], step: usize) {
    let value = step.to_string();
    for (n, owner) in (1..).zip(all) {
        assert_eq!(owner.put(&format!("/v1/kv/own/{n}"), &value).text(), "true");
        for reader in all {
            eventually("another datacenter is read", || {
                reader.get(&format!("/v1/kv/own/{n}?raw&dc=dc{n}")).text() == value
            });
        }
    }
    for writer in all {
        let (accessor, secret) = create_token(writer, &value);
        eventually("all have the token", || all.iter().all(|it| accepts(it, &secret)));
        writer.run(&["acl", "token", "delete", &format!("-id={accessor}")]);
        eventually("none has the token", || !all.iter().any(|it| accepts(it, &secret)));
    }
    all[0].run(&["kv", "put", "copy/step", &value]);
    expect_everywhere(all, "copy/step", &value);
}

fn expect_sharing_to_be_refused(all: &[Agent; 3]) {
    for server in all {
        for force in ["-force=false", "-force"] {
            let output = server.cli(&["datacenter", "share", force, "config/"]);
            let error = String::from_utf8_lossy(&output.stderr);
            let has_reason = error.contains("release") || error.contains("format 5");
            assert!(!output.status.success() && has_reason, "{output:?}");
        }
    }
    for server in all.iter().filter(|it| it.binary == binary()) {
        assert_eq!(server.get("/v1/federation/status").json()["Epoch"], 0);
        assert!(!server.log().contains("the data has format 5"), "{}", server.log());
    }
}

fn expect_everywhere(all: &[Agent; 3], key: &str, value: &str) {
    for server in all {
        eventually(&format!("{key} is {value} everywhere"), || {
            server.get(&format!("/v1/kv/{key}?raw")).text() == value
        });
    }
}
