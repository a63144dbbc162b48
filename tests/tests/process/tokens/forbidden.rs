//! What commands do with data that their token may not see, and which permissions they need.

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::Workplace;

use super::{SERVICES, Token};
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
    let running =
        start("env -once -prefix=common/ -prefix=unused/ printenv currency", &token.secret);
    assert_eq!(running.ends(0, "there are no keys under \"unused/\"\nEUR\n").lines().count(), 2);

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
fn a_selection_of_instances_is_empty_only_if_none_is_hidden() {
    let all = start();
    for (node, tag, status) in [("open", "a", "critical"), ("closed", "b", "passing")] {
        let (service, check) =
            (json!({ "Service": "db", "Tags": [tag] }), json!({ "Name": "up", "Status": status }));
        let body =
            json!({ "Node": node, "Address": "10.0.0.1", "Service": service, "Check": check });
        assert_eq!(all.client.put("/v1/catalog/register", body.to_string()).status, 200);
    }
    let token =
        Token::new(&all.client, &format!(r#"{SERVICES} node "closed" {{ policy = "deny" }}"#));
    let place = Workplace::new(all.client.http);
    // The variables of a service do not depend on its health.
    for (query, codes) in [("db", [14, 0]), ("b.db", [14, 14]), ("b.web", [0, 0])] {
        place.write("in", format!("{{{{ len (service `{query}`) }}}}"));
        let lines =
            ["template -once -template=in:out", &format!("env -once -service-query={query} true")];
        let run = |line| {
            place.start(place.command(line, &[]).env("CONSUL_HTTP_TOKEN", &token.secret)).wait()
        };
        assert_eq!(lines.map(run), codes.map(Some), "{query}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn running_commands_report_a_key_that_becomes_forbidden_and_catch_up_afterwards() {
    const RULES: &str = r#"key_prefix "" { policy = "read" } key "app/other" { policy = "deny" }"#;
    let (all, target) = (start(), Agent::dev());
    let (client, place) = (&all.client, Workplace::new(all.client.http));
    let put = |key: &str, value| _ = client.run(&["kv", "put", &format!("app/{key}"), value]);
    ["a", "b", "c", "other"].into_iter().for_each(|it| put(it, "1"));
    let token = Token::new(client, RULES);
    place.write("program", "echo $a,$b,$c >> out; exec sleep 1000");
    let import = format!(
        "import -http-addr={} -consul={} -source-token={} -only=kv -follow -interval=200ms",
        target.http, client.http, token.secret
    );
    let [env, watch, stream, import] = [
        "env -prefix=app/ sh program",
        "watch -type=keyprefix -prefix=app/ cat",
        "watch -stream -type=keyprefix -prefix=app/",
        &import,
    ]
    .map(|it| place.start(place.command(it, &[]).env("CONSUL_HTTP_TOKEN", &token.secret)));
    place.expect("out", "1,1,1\n");
    watch.expect("app/c");
    import.expect("the source hides some of kv");
    client.run(&["kv", "delete", "app/c"]);
    place.expect("out", "1,1,1\n1,1,\n");

    token.set_rules(client, &format!(r#"{RULES} key "app/b" {{ policy = "deny" }}"#));
    put("b", "2");
    [&env, &watch].into_iter().for_each(|it| it.expect("may no longer read"));
    stream.expect("lacks changes");
    token.set_rules(client, RULES);
    place.expect("out", "1,1,1\n1,1,\n1,2,\n");
    watch.expect("Mg==");
    eventually("the import has the value", || target.get("/v1/kv/app/b?raw").text() == "2");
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
