//! What commands do with data that their token may not see, and which permissions they need.

use tribune_tests::delivery::Workplace;

use super::Token;
use crate::accidents::start;

#[test]
#[ignore = "use .ci/run processes"]
fn no_command_takes_forbidden_data_for_missing() {
    let all = start();
    for (key, value) in [("common/currency", "EUR"), ("north/currency", "NOK")] {
        all.client.run(&["kv", "put", key, value]);
    }
    let token = Token::new(
        &all.client,
        r#"key_prefix "" { policy = "read" } key_prefix "north/" { policy = "deny" }"#,
    );
    let place = Workplace::new(all.client.http);
    let start = |line: &str, secret: &str| {
        place.start(place.command(line, &[]).env("CONSUL_HTTP_TOKEN", secret))
    };
    place.write("two", "{{ ls `common/` }}{{ ls `north/` }}");
    // So many keys are read as folders.
    place.write("many", "{{ range loop 200 }}{{ keyOrDefault (print `common/` .) `` }}{{ end }}{{ keyOrDefault `north/currency` `` }}");
    for (line, code) in [
        ("env -once -prefix=common/ -prefix=north/ touch out", 14),
        ("template -once -template=two:out", 14),
        ("template -once -template=many:out", 14),
        ("watch -type=keyprefix -prefix=north/ touch out", 1),
        ("watch -type=service -service=web touch out", 1),
        ("watch -stream -type=keyprefix -prefix=north/", 1),
        ("kv export north/", 1),
    ] {
        for secret in [&token.secret, ""] {
            let mut running = start(line, secret);
            assert_eq!(running.wait(), Some(code), "{line} with {secret:?}");
            assert!(running.log().contains("token") && !place.dir.join("out").exists(), "{line}");
        }
    }
    let mut running =
        start("env -once -prefix=common/ -prefix=unused/ printenv currency", &token.secret);
    assert_eq!((running.wait(), &*running.log()), (Some(0), "EUR\n"));

    let wide = Token::new(&all.client, r#"key_prefix "" { policy = "read" }"#);
    place.write("program", "echo $currency >> out; exec sleep 1000");
    let running = start("env -prefix=common/ -prefix=north/ sh program", &wide.secret);
    place.expect("out", "NOK\n");
    wide.set_rules(&all.client, r#"key_prefix "common/" { policy = "read" }"#);
    all.client.run(&["kv", "put", "common/other", "1"]);
    running.expect("hide all of it");
    assert_eq!(place.read("out"), "NOK\n");
}

#[test]
#[ignore = "use .ci/run processes"]
fn locks_watches_and_backups_need_no_permission_for_the_agent() {
    let all = start();
    let place = Workplace::new(all.client.http);
    let locks = r#"key_prefix "" { policy = "write" } session "c1" { policy = "write" }"#;
    for (line, rules, want) in [
        ("lock job echo held", locks, "held"),
        ("elect job true", locks, "Elected"),
        ("watch -type=key -key=config/colour", locks, "config/colour"),
        ("snapshot agent -interval=0", r#"acl = "write""#, "dc1"),
    ] {
        let token = Token::new(&all.client, rules);
        let mut running =
            place.start(place.command(line, &[]).env("CONSUL_HTTP_TOKEN", token.secret));
        assert!(running.wait() == Some(0) && running.log().contains(want), "{line}");
    }
}
