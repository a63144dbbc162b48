//! What templates make of the data, and how their files are installed.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use tribune_tests::agent::{Agent, WAIT_MAX, eventually};
use tribune_tests::client::Client;
use tribune_tests::delivery::Workplace;
use tribune_tests::templates;

#[test]
#[ignore = "use .ci/run processes"]
fn templates_give_the_bytes_that_consul_template_gives() {
    let agent = Agent::dev();
    templates::prepare(|path, body| assert_eq!(agent.put(path, body).status, 200, "{path}"));
    let place = Workplace::new(agent.http);
    place.write("file", templates::FILE);
    let mut command = place.command("template -once -timeout=1m", &[]);
    for (name, text) in templates::read().1 {
        place.write(&format!("{name}.in"), text);
        command.arg(format!("-template={name}.in:out/{name}"));
    }
    let mut once = place.start(command.env("SHOP_COLOUR", "blue").env("SHOP_FILE", "file"));
    assert_eq!(once.wait(), Some(0));
    let outputs = templates::with_outputs(|name| place.read(&format!("out/{name}")));
    // Only the original may write the file.
    assert!(
        !tribune_golden::is_updating() || outputs == fs::read_to_string(templates::path()).unwrap()
    );
    tribune_golden::check(templates::path(), &outputs);
}

/// `TRANSACTIONS` sets their number.
#[test]
#[ignore = "use .ci/run processes"]
fn no_file_shows_half_a_transaction() {
    let count = std::env::var("TRANSACTIONS").map_or(1_000, |it| it.parse().unwrap());
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    // These are read by one transaction, by its folders, and by separate requests.
    let others = ["", "{{range loop 130}}{{keyOrDefault (print \"b/\" .) \"\"}}{{end}}"];
    let others = [others[0].to_owned(), others[1].to_owned(), others[1].replace("b/", "b")];
    let spawn = |(n, other)| {
        place.write(&format!("{n}.in"), format!(r#"{{{{key "a/left"}}}}{other} {{{{key "z"}}}}"#));
        place.spawn(&format!("template -template={n}.in:{n}"), &[])
    };
    let _all: Vec<_> = others.iter().enumerate().map(spawn).collect();
    let mut client = Client::new(agent.http, WAIT_MAX);
    let mut write = |n: u32| {
        let value = BASE64_STANDARD.encode(n.to_string());
        let both =
            ["a/left", "z"].map(|it| json!({ "KV": { "Verb": "set", "Key": it, "Value": value } }));
        assert_eq!(
            client.call("PUT", "/v1/txn", json!(both).to_string().as_bytes()).unwrap().status,
            200
        );
    };
    let expect = |n| ["0", "1", "2"].map(|it| place.expect(it, &format!("{n} {n}")));
    write(0);
    expect(0);
    let is_done = AtomicBool::new(false);
    let seen = thread::scope(|scope| {
        let reader = scope.spawn(|| {
            let mut seen = BTreeSet::new();
            while !is_done.load(Ordering::SeqCst) {
                seen.extend(["0", "1", "2"].map(|it| place.read(it)));
                thread::sleep(std::time::Duration::from_micros(200));
            }
            seen
        });
        (1..=count).for_each(&mut write);
        is_done.store(true, Ordering::SeqCst);
        reader.join().unwrap()
    });
    expect(count);
    assert!(2 < seen.len(), "the files have changed meanwhile: {seen:?}");
    for text in seen {
        assert!(text.split_once(' ').is_some_and(|it| it.0 == it.1), "{text:?}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_bad_value_leaves_the_old_file_and_runs_no_command() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write(
        "settings.hcl",
        r#"template {
          contents = "port\n{{ key `port` | parseInt }}", destination = "it's here/out"
          check = "! grep 13 {}", command = "echo >> runs", perms = 0640, backup = true
        }"#,
    );
    agent.put("/v1/kv/port", "1");
    let running = place.spawn("template -config=settings.hcl", &[]);
    place.expect("runs", "\n");
    for (value, error) in
        [("x", "line 2: parseInt: the text is not an integer"), ("13", "exit status 1\n13")]
    {
        agent.put("/v1/kv/port", value);
        running.expect(error);
        assert_eq!(place.read("it's here/out"), "port\n1");
    }
    agent.put("/v1/kv/port", "2");
    place.expect("runs", "\n\n");
    assert_eq!(
        [place.read("it's here/out"), place.read("it's here/out.bak")],
        ["port\n2", "port\n1"]
    );
    assert_eq!(fs::metadata(place.dir.join("it's here/out")).unwrap().mode() & 0o777, 0o640);
    // The mark of the owed command stays until the command has ended.
    eventually("no draft is left", || {
        fs::read_dir(place.dir.join("it's here")).unwrap().count() == 2
    });
    assert_eq!(place.run("template -once -config=settings.hcl", &[]), (Some(0), String::new()));
    assert_eq!(place.read("runs"), "\n\n", "equal bytes run no command");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_missing_key_is_named_and_a_shared_command_waits_for_all_its_files() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("a.in", "a");
    place.write("b.in", r#"{{ key "late" }}{{ safeLs "none" | len }}"#);
    let both = ["-template=a.in:a:cat a b >> runs", "-template=b.in:b:cat a b >> runs"];
    let missing = r#"b waits for the key "late", the keys under "none""#;
    let (code, log) = place.run("template -once -timeout=1s", &both[1..]);
    assert!(code == Some(14) && log.contains(&format!("the time is up: {missing}")), "{log}");
    let running = place.spawn("template", &both);
    running.expect(missing);
    place.expect("a", "a");
    agent.put("/v1/kv/late", "b");
    agent.put("/v1/kv/none/1", "");
    place.expect("runs", "ab1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn mistakes_are_refused_at_the_start_with_their_place() {
    let place = Workplace::new(([127, 0, 0, 1], 1).into());
    place.write("in", "a\n{{ if false }}\n{{ with secret \"x\" }}{{ end }}{{ end }}");
    let refusals = [
        (
            r#"template { source = "in", destination = "out" }"#,
            r#"in: line 3: Tribune has no function "secret""#,
        ),
        (r#"template { contents = "{{ if }}", destination = "out" }"#, "line 1: empty command"),
        (r#"template { contents = "a", destinaton = "out" }"#, "has no destination"),
        (
            r#"template { contents = "a", destination = "out", perms = 644 }"#,
            "template.perms: expected an octal",
        ),
        (
            r#"template { contents = "a", destination = "out", check = "true" }"#,
            "template.check: expected {}",
        ),
        (
            r#"template { contents = "{{ env `A` }}", function_denylist = ["e*"] }"#,
            "is in function_denylist",
        ),
        (r#"consul { adress = "a" }"#, "consul.adress: Tribune has no such setting"),
        (r#"wait = "5s:1s""#, "the maximum is less than the minimum"),
        ("template {", "settings: line 1"),
    ];
    for (settings, error) in refusals {
        place.write("settings", settings);
        let (code, log) = place.run("template -config=settings", &[]);
        assert!(code == Some(15) && log.contains(error), "{settings}: {log}");
    }
    place.write(
        "settings",
        "# Old line ends.\rvault { address = \"a\" }\rtemplate { contents = \"a\", destination = \"b\" }",
    );
    let (code, log) = place.run("template -once -dry -dedup -config=settings", &[]);
    assert!(
        code == Some(0) && log.ends_with("the setting deduplicate has no effect\n> b\na"),
        "{log}"
    );
    assert!(log.contains("the setting vault has no effect") && !place.dir.join("b").exists());
}

#[test]
#[ignore = "use .ci/run processes"]
fn templates_and_values_keep_their_bytes_in_any_encoding() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/a", b"\xff\0");
    let text = "\u{feff}é\r\n{{ key \"a\" }}";
    let wide: Vec<_> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (latin, clean): (&[u8], &[u8]) = (b"\xe9\r\n{{ key \"a\" }}", b"\xc3\xa9\r\n\xff\0");
    for (saved, want) in [(text.as_bytes(), clean), (&wide, clean), (latin, b"\xe9\r\n\xff\0")] {
        place.write("in", saved);
        assert_eq!(place.run("template -once -template=in:out", &[]).0, Some(0));
        assert_eq!(fs::read(place.dir.join("out")).unwrap(), want);
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_reload_reads_the_templates_again_and_keeps_them_after_a_mistake() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", r#"{{ file "part" }}"#);
    place.write("part", "1");
    let mut running = place.spawn("template -template=in:out -pid-file=pid", &[]);
    place.expect("out", "1");
    assert_eq!(place.read("pid"), running.child.id().to_string());
    place.write("in", "{{ nope }}");
    running.signal("HUP");
    running.expect("the old settings stay");
    place.write("part", "2");
    place.expect("out", "2");
    place.write("in", "3");
    running.signal("HUP");
    place.expect("out", "3");
    running.signal("INT");
    assert_eq!((running.wait(), place.dir.join("pid").exists()), (Some(12), false));
}

#[test]
#[ignore = "use .ci/run processes"]
fn many_keys_and_services_are_followed_over_three_connections() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let keys = r#"{{ range loop 300 }}{{ keyOrDefault (print "app/" .) "" }}{{ end }}"#;
    let services = r#"{{ range services }}{{ range service .Name }}{{ .Port }} {{ end }}{{ end }}"#;
    place.write("in", format!("{keys} {services}"));
    let running = place.spawn("template -template=in:out", &[]);
    for n in 1..=20 {
        agent.put(
            "/v1/agent/service/register",
            json!({ "Name": format!("s{n:02}"), "Port": n }).to_string(),
        );
    }
    agent.put("/v1/kv/app/299", "last");
    eventually("all are in the file", || {
        place.read("out").starts_with("last") && place.read("out").ends_with("19 20 ")
    });
    agent.put("/v1/agent/service/maintenance/s19?enable=true", "");
    eventually("one leaves", || place.read("out").ends_with("18 20 "));
    eventually("two streams and one for reads", || running.connections() == 3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_general_wait_holds_for_a_template_whose_own_has_no_minimum() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let settings = r#"wait = "1h"
        template { source = "in", destination = "held", wait = "0s:5s" }
        template { source = "in", destination = "exempt", wait = "0s" }"#;
    place.write("settings", settings);
    place.write("in", r#"{{ key "k" }}"#);
    agent.run(&["kv", "put", "k", "1"]);
    let _running = place.spawn("template -config=settings", &[]);
    place.expect("held", "1");
    for value in ["2", "3"] {
        agent.run(&["kv", "put", "k", value]);
        place.expect("exempt", value);
    }
    assert_eq!(place.read("held"), "1");
}
