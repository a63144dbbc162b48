//! Delivery under access control.

use tribune_tests::delivery::Workplace;
use tribune_tests::secure::Founder;

#[test]
#[ignore = "use .ci/run processes"]
fn a_token_gets_what_it_may_read_and_a_refusal_is_never_empty_data() {
    let founder = Founder::start_with(&["-hcl=acl { enable_key_list_policy = true }"]);
    let put = |path: &str, body: &str| {
        assert_eq!(
            founder.server.put(&format!("{path}?token={}", founder.token), body).status,
            200
        );
    };
    for key in ["app/a", "app/secret", "b", "c", "other/a"] {
        put(&format!("/v1/kv/{key}"), "1");
    }
    put("/v1/catalog/register", r#"{"Node":"x","Address":"10.0.0.1","Service":{"Service":"web"}}"#);
    let token = founder.new_token(
        r#"key_prefix "app/" { policy = "list" } key "app/secret" { policy = "deny" }
           key "b" { policy = "read" } key "c" { policy = "read" }"#,
    );
    let place = Workplace::new(founder.server.http);
    let once = "template -once -timeout=1m -template=in:out -consul-token";
    for action in [
        "keyOrDefault `other/a` ``",
        "keyExists `app/secret`",
        "tree `other`",
        "service `web`",
        "services",
        "nodes",
    ] {
        for (token, beside) in [(&*token, "{{ key `b` }}"), (&token, ""), ("", "")] {
            place.write("in", format!("{beside}{{{{ {action} }}}}"));
            let (code, log) = place.run(once, &[token]);
            assert!(
                code == Some(14) && log.contains("out: cannot read the "),
                "{action} {token:?}: {log}"
            );
        }
    }
    assert!(!place.dir.join("out").exists());

    place.write(
        "in",
        "{{ range tree `app/` }}{{ .Key }}{{ .Value }}{{ end }}{{ key `b` }}{{ key `c` }}",
    );
    let flags = "template -template=in:out -cache-dir=cache -consul-token";
    let running = place.spawn(flags, &[&token]);
    place.expect("out", "a111");
    for (key, want) in [("app/a", "a211"), ("c", "a212")] {
        put(&format!("/v1/kv/{key}"), "2");
        place.expect("out", want);
    }
    drop(running);
    let (code, log) = place.run(&flags.replace("template -", "template -once -"), &["unknown"]);
    assert!(code == Some(14) && log.contains("403") && !log.contains("copy"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_hidden_list_inside_of_an_answer_fails_only_the_templates_that_use_it() {
    let founder = Founder::start();
    let node = r#"{"Node":"x","Address":"10.0.0.1","Service":{"Service":"web"}}"#;
    for path in ["catalog/register", "kv/a/key", "kv/a/open/in/key", "kv/b/", "kv/b/key"] {
        let reply = founder.server.put(&format!("/v1/{path}?token={}", founder.token), node);
        assert_eq!(reply.status, 200);
    }
    let token = founder.new_token(
        r#"node "x" { policy = "read" } key_prefix "a/open/" { policy = "read" } key "b/" { policy = "read" }"#,
    );
    let place = Workplace::new(founder.server.http);
    let run = |text: &str| {
        place.write("in", format!("{{{{ {text} }}}}"));
        place.run("template -once -template=in:out -consul-token", &[&token])
    };
    run("print (node `x`).Node.Address (len (tree `a/`)) (ls `a/open`)");
    for text in ["not (node `x`).Services", "toJSON (node `x`)", "ls `a/`", "ls `a`", "tree `b`"] {
        let (code, log) = run(text);
        assert!(code == Some(14) && log.contains("rules of the token hide"), "{text}: {log}");
    }
    assert_eq!(place.read("out"), "10.0.0.11 []");
}
