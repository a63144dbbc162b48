//! A marked secret goes into each input that can hold one, and must appear in no text.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tribune_base::json::base64;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::web::Web;

use super::Token;
use crate::tls::text;

const MARK: &str = "5ec2e75e";
const TOKEN: &str = "5ec2e75e-0000-4000-8000-000000000001";

/// Mistakes in files, with `@@` for the secret.
const MISTAKES: [&str; 10] = [
    "acl { tokens { default = @@ } }",
    "encrypt = a@@",
    r#"encrypt = "@@""#,
    r#"join_token = ["@@"]"#,
    r#"acl { tokens { defalt = "@@" } }"#,
    r#"{ "acl": { "tokens": { "default": @@ } } }"#,
    r#"retry_join = ["provider=aws secret_access_key= @@"]"#,
    r#"service { name = "a" token = "@@" check { http = "http://u:@@@127.0.0.1:1" } }"#,
    r#"watches = [{ type = "key" token = "@@" args = ["true", "@@"] }]"#,
    "consul { token = a@@ }",
];

/// URLs that fail to connect, answer, fail with a status, and are invalid.
fn urls(good: &Web, bad: &Web) -> Vec<String> {
    let hosts = [
        "127.0.0.1:1".to_owned(),
        good.addr.to_string(),
        bad.addr.to_string(),
        "127.0.0.1:x".to_owned(),
    ];
    hosts.iter().map(|it| format!("http://u:{MARK}@{it}/h?token={MARK}")).collect()
}

fn configure_watches(agent: &Agent, urls: &[String]) {
    let hooks = urls.iter().map(|it| json!({ "handler_type": "http", "http_handler_config": { "path": it.replace("/h?", &format!("/{MARK}?")), "header": { "Authorization": [MARK] } } }));
    let programs =
        [json!({ "args": ["cat", "-", MARK] }), json!({ "handler": format!("KEY={MARK} false") })];
    let watch = |mut it: Value| {
        (it["type"], it["key"], it["token"]) = ("key".into(), "password".into(), TOKEN.into());
        it
    };
    let settings = json!({ "watches": hooks.chain(programs).map(watch).collect::<Value>(), "acl": { "tokens": { "default": MARK } } });
    fs::write(agent.dir().join("secrets.json"), settings.to_string()).unwrap();
    agent.run(&["reload"]);
}

/// The errors of commands and requests that have the secret.
fn errors(agent: &Agent) -> Vec<String> {
    let file = agent.dir().join("mistake.hcl").display().to_string();
    let mut all = Vec::new();
    for mistake in MISTAKES {
        fs::write(&file, mistake.replace("@@", MARK)).unwrap();
        for line in [
            &["validate", &file][..],
            &["reload"],
            &["services", "register", &file],
            &["template", "-config", &file],
        ] {
            all.push(text(agent.cli(line)));
        }
    }
    fs::remove_file(file).unwrap();
    for line in [
        "kv get -token=@@ a",
        "kv get -tokn=@@ a",
        "kv get -http-addr=http://u:@@@127.0.0.1:1 a",
        "keyring -install=@@",
        "acl token create -secret=@@",
        "import -dry-run -consul=http://u:@@@127.0.0.1:1",
    ] {
        let output = agent.cli(&Vec::from_iter(line.replace("@@", MARK).split(' ')));
        assert!(!output.status.success(), "{line}");
        all.push(text(output));
    }
    let method = json!({ "Name": "m", "Type": "jwt", "Config": { "JWKSURL": format!("http://u:{MARK}@127.0.0.1:1/") } });
    agent.put("/v1/acl/auth-method", method.to_string());
    let login =
        json!({ "AuthMethod": "m", "BearerToken": format!("eyJhbGciOiJSUzI1NiJ9.e30.{MARK}") });
    all.push(agent.call("POST", "/v1/acl/login", login.to_string().as_bytes()).text().to_owned());
    all.push(agent.get(&format!("/v1/acl/info/{TOKEN}")).text().to_owned());
    all
}

fn files(dir: &Path) -> Vec<String> {
    fs::read_dir(dir).unwrap().map(|it| fs::read_to_string(it.unwrap().path()).unwrap()).collect()
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_log_output_error_metric_or_bundle_has_a_secret() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(format!("-config-dir={}", it.dir().display()));
        it.arguments.extend(["-log-level=trace", "-enable-script-checks"].map(str::to_owned));
    });
    let (client, good, bad, place) =
        (&all.client, Web::start(), Web::start(), Workplace::new(all.client.http));
    bad.answer("500 Failed", "");
    let token = Token::with(
        client,
        r#"service "zebra" { policy = "write" } key "password" { policy = "read" }"#,
        json!({ "SecretID": TOKEN }),
    );
    let parts = ["agent", "host", "members", "cluster", "metrics", "logs"]
        .map(|it| format!("-capture={it}"));
    let record = |name| {
        place.start(
            client
                .command(&["debug", "-archive=false", "-interval=1s", "-output", name])
                .args(&parts)
                .current_dir(&place.dir),
        )
    };
    let mut first = record("first");
    eventually("the log is recorded", || !place.read("first/agent.log").is_empty());

    let urls = urls(&good, &bad);
    let mut checks = Vec::from_iter(urls.iter().map(
        |it| json!({ "HTTP": it, "Header": { "X-Key": [MARK] }, "Body": MARK, "Interval": "1s" }),
    ));
    checks.push(json!({ "Args": ["/none", MARK], "Interval": "1s" }));
    token.register(client, &json!({ "Name": "zebra", "Checks": checks }));
    client.run(&["kv", "put", "password", MARK]);
    configure_watches(client, &urls);
    eventually("the handlers have failed", || {
        5 <= place.read("first/agent.log").matches("Failed to run watch").count()
    });
    eventually("all checks have run", || {
        !client.get("/v1/agent/checks").text().contains(r#""Output":"""#)
    });
    let mut texts = errors(client);
    first.signal("INT");
    let mut second = record("second");
    eventually("the settings are recorded", || !place.read("second/autopilot.json").is_empty());
    second.signal("INT");
    assert_eq!([first.wait(), second.wait()], [Some(0); 2]);

    let outputs = client.get("/v1/health/checks/zebra").text().to_owned();
    assert!(outputs.contains("http://u:***@127.0.0.1"), "{outputs}");
    texts.push(outputs);
    for agent in all.agents() {
        let paths =
            ["agent/self", "agent/metrics", "agent/checks", "agent/services", "operator/diagnose"];
        texts.extend(paths.map(|it| agent.get(&format!("/v1/{it}")).text().to_owned()));
        texts.push(agent.log());
    }
    texts.extend(["first", "second"].iter().flat_map(|it| files(&place.dir.join(it))));
    let leaks: Vec<_> = texts
        .iter()
        .flat_map(|it| it.lines())
        .filter(|it| it.contains(MARK) || it.contains(&base64(MARK.as_bytes())))
        .collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_alias_shows_neither_the_name_nor_the_output_of_another_tenants_check() {
    let all = Datacenter::start(Mode::Secure);
    let alpha = Token::new(&all.client, r#"service "alpha" { policy = "write" }"#);
    alpha.register(&all.client, &json!({ "Name": "alpha", "Check": { "AliasService": "zebra" } }));
    all.client.put(
        "/v1/agent/service/register",
        json!({ "Name": "zebra", "Check": { "Name": MARK, "TTL": "1h" } }).to_string(),
    );
    all.client.put(&format!("/v1/agent/check/warn/service:zebra?note={MARK}"), "");
    let seen = all.client.get(&format!("/v1/agent/checks?token={}", alpha.secret));
    assert!(seen.text().contains("warning") && !seen.text().contains(MARK), "{}", seen.text());
}
