//! What the commands print for people and for programs: the report of a recursive delete, JSON, colours, completion, and
//! the start of an agent.

mod defaults;
mod options;

use std::process::{Command, Output};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

/// Prepares another program, with the variables for the commands of `agent`, and with `tribune` in its path.
fn beside(agent: &Agent, program: &str) -> Command {
    let (mut command, own) = (clean_command(program), agent.command(&[]));
    command.envs(own.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let path =
        format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    command.env("PATH", path).env("LC_ALL", "C.UTF-8").current_dir(agent.dir());
    command
}

fn texts(output: &Output) -> [String; 2] {
    assert!(output.status.success(), "{output:?}");
    [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it).into_owned())
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_recursive_delete_says_what_it_has_removed_and_how_to_undo_that() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(
            r#"-hcl=kv_history = [{ prefix = "host" }, { prefix = "app/it's 订单/" }]"#,
        );
    });
    let agent = &all.client;
    for key in
        ["host1/a", "host1/b", "host10/a", "host11", "host2/a", "app/it's 订单/a", "app/lost"]
    {
        agent.run(&["kv", "put", key, key]);
    }
    let delete =
        |words: &[&str]| texts(&agent.cli(&[&["kv", "delete", "-recurse"], words].concat()));
    let stored = || agent.run(&["kv", "get", "-recurse"]);
    let undo = |report: &str| {
        let line = report
            .lines()
            .find_map(|it| it.strip_prefix("To undo this and all later changes there: "))
            .unwrap();
        texts(&beside(agent, "bash").args(["-c", line]).output().unwrap());
    };
    let before = stored();
    let preview = "Would delete 4 keys.\nThe history can restore 4 keys.\n";
    assert_eq!(
        delete(&["-dry-run", "-partial", "host1"]),
        ["host1/a\nhost1/b\nhost10/a\nhost11\n", preview]
    );
    assert_eq!(agent.run(&["kv", "delete", "-dry-run", "host11"]), "host11\n");
    assert_eq!(stored(), before);

    let [out, report] = delete(&["-partial", "host1"]);
    assert_eq!(out, "Success! Deleted keys with prefix: host1\n");
    assert!(report.starts_with("Deleted 4 keys.\nTo undo this "), "{report}");
    assert_eq!(delete(&["host1"]), [&out, "No key has this prefix.\n"]);
    undo(&report);
    assert_eq!(stored(), before);

    let [_, report] = delete(&["host2"]);
    agent.run(&["kv", "put", "host20/a", ""]);
    undo(&report);
    assert_eq!(agent.run(&["kv", "get", "-keys", "host2"]), "host2/\nhost20/\n");
    agent.run(&["kv", "delete", "host20/a"]);

    let [_, report] = delete(&["app/"]);
    assert!(
        report.starts_with("Deleted 2 keys.\nTo undo")
            && report.ends_with("No history was found for 1 key.\n"),
        "{report}"
    );
    undo(&report);
    assert_eq!(stored(), before.replace("app/lost:app/lost\n", ""));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_commands_that_list_or_show_print_json() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=kv_history { prefix = "" }"#);
    });
    let agent = &all.client;
    for line in [
        "kv put a/b 订单",
        "services register -name=web -tag=v1",
        "intention create a web",
        "maint -enable -service=web",
    ] {
        agent.run(&Vec::from_iter(line.split(' ')));
    }
    agent.put("/v1/config", r#"{"Kind":"service-defaults","Name":"web"}"#);
    let created = agent.get("/v1/kv/a/b").index();
    agent.run(&["kv", "put", "a/c", ""]);
    let cases = [
        ("catalog datacenters", "", "/0", json!("dc1")),
        ("catalog nodes", "", "/0/Node", json!("c1")),
        ("catalog services", "", "/web", json!(["v1"])),
        ("cluster-key status", "", "/Nodes/0/State", json!("current")),
        ("config list", "-kind=service-defaults", "/0/Name", json!("web")),
        ("config read", "-kind=service-defaults -name=web", "/Name", json!("web")),
        ("delivery status", "shop", "", json!([])),
        ("info", "", "/agent/services", json!("1")),
        ("intention get", "a web", "/Action", json!("allow")),
        ("intention list", "", "/0/SourceName", json!("a")),
        ("intention match", "web", "/0/SourceName", json!("a")),
        ("join-token list", "", "/0/Role", json!("client")),
        (
            "keyring",
            &format!("-list -http-addr={}", all.servers[0].http),
            "/0/Datacenter",
            json!("dc1"),
        ),
        ("kv get", "a/b", "/Value", json!("6K6i5Y2V")),
        ("kv get", "-recurse a/", "/1/Key", json!("a/c")),
        ("kv get", "-keys a/", "", json!(["a/b", "a/c"])),
        ("kv get", "-recurse none/", "", json!([])),
        ("kv history", "a/b", "/0/Index", json!(created)),
        ("kv diff", &format!("-recurse -from={created} a/"), "/0/Key", json!("a/c")),
        ("kv replication", "", "/Enabled", json!(false)),
        ("maint", "", "/0/ServiceID", json!("web")),
        ("members", "", "/0/Status", json!("alive")),
        ("operator autopilot get-config", "", "/CleanupDeadServers", json!(true)),
        ("operator autopilot health", "", "/FailureTolerance", json!(1)),
        ("operator raft list-peers", "", "/2/Voter", json!(true)),
        ("operator tls", "", "/Agents/3/Outgoing", json!("TLS")),
        ("operator usage instances", "", "/dc1/BillableServiceInstances", json!(1)),
        ("rtt", "-wan n1.dc1 n1.dc1", "/Pool", json!("WAN")),
    ];
    for (command, arguments, pointer, want) in cases {
        let line = format!("{command} -format=json {arguments}");
        let words = Vec::from_iter(line.split_whitespace());
        eventually(&format!("{line} has {want} at {pointer}"), || {
            let output = agent.cli(&words);
            let json = serde_json::from_slice::<Value>(&output.stdout)
                .ok()
                .filter(|_| output.status.success());
            json.is_some_and(|it| it.pointer(pointer) == Some(&want))
        });
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_a_terminal_gets_colours_and_other_words() {
    let agent = Agent::dev();
    let in_terminal = |line: &str| {
        let output = beside(&agent, "script")
            .args(["-qec", line, "/dev/null"])
            .env("TERM", "xterm")
            .env_remove("NO_COLOR")
            .output();
        String::from_utf8(output.unwrap().stdout).unwrap().replace('\r', "")
    };
    let plain = agent.run(&["members"]);
    assert_eq!(in_terminal("tribune members"), plain.replace("alive", "\x1b[32malive\x1b[0m"));
    for line in ["NO_COLOR=1 tribune members", "TERM=dumb tribune members", "tribune members | cat"]
    {
        assert_eq!(in_terminal(line), plain, "{line}");
    }
    assert!(
        !in_terminal("tribune version").contains("Protocol")
            && agent.run(&["version"]).contains("Protocol")
    );
    let line = "tribune kv get -datacenter=none a";
    assert!(in_terminal(line).starts_with("Error querying the agent: "));
    assert!(
        in_terminal(&format!("{line} 2>&1 | cat")).starts_with("Error querying Consul agent: ")
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn bash_completes_keys_services_and_nodes_as_they_must_be_typed() {
    let all = Datacenter::start(Mode::Secure);
    let agent = &all.client;
    for key in ["app/db/host", "app/a b;$(c)", "app/x:y", "app/订单"] {
        agent.run(&["kv", "put", key, "1"]);
    }
    assert_eq!(
        agent.put("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"app/new\nline"}}]"#).status,
        200
    );
    agent.run(&["services", "register", "-name=web", "-id=web-1"]);
    // Any server may answer a completion.
    eventually("each server has the service", || {
        all.servers.iter().all(|it| it.get("/v1/catalog/services?stale").text().contains("web"))
    });
    // Each line has the text that bash replaces.
    let cases = [
        ("kv get ap", "ap", "app/"),
        ("kv delete -recurse app/", "app/", r"app/a\ b\;\$\(c\) app/db/ app/x:y app/订单"),
        (r"kv get app/a\ ", r"app/a\ ", r"app/a\ b\;\$\(c\)"),
        ("kv get app/x:", "", "y"),
        ("kv get /app/d", "/app/d", "/app/db/"),
        ("kv put app/x a", "a", ""),
        ("kv get -token=mistyped ap", "ap", ""),
        ("kv get -token=$CONSUL_HTTP_TOKEN ap", "ap", "app/"),
        ("services show w", "w", "web"),
        ("catalog nodes -service w", "w", "web"),
        ("maint -enable -service=w", "w", "web-1"),
        ("force-leave ", "", "c1 n1 n2 n3"),
        ("members -datacenter=", "", "dc1"),
        ("members -format=j", "j", "json"),
    ];
    let script = r#"source <(tribune completion bash); COMP_LINE="tribune $1"; COMP_POINT=${#COMP_LINE}
        _tribune tribune "$2"; printf %s "${COMPREPLY[*]}""#;
    for (line, word, want) in cases {
        let output =
            beside(agent, "bash").args(["-c", script, "bash", line, word]).output().unwrap();
        assert_eq!(texts(&output), [want, ""], "{line}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_agent_for_development_starts_with_its_addresses_and_without_warnings() {
    let agent = Agent::dev();
    agent.expect_log("the data has format");
    let log = agent.log();
    let summary = log.split("\n\n").next().unwrap();
    assert!(summary.starts_with("==> Starting Tribune "), "{log}");
    for line in [format!("Web interface: http://{}/ui/", agent.http), format!("DNS: {}", agent.dns)]
    {
        assert!(summary.contains(&line), "{log}");
    }
    for word in ["[WARN]", "[ERROR]", "cannot", "not written", "data directory"] {
        assert!(!log.contains(word), "{log}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn chinese_names_work_or_get_a_warning() {
    let agent = Agent::dev();
    let [_, warning] = texts(&agent.cli(&["services", "register", "-name=订单服务", "-port=80"]));
    assert!(warning.starts_with("Warning: DNS cannot return \"订单服务\"."), "{warning}");
    let template = agent.dir().join("in");
    std::fs::write(&template, r#"{{ range service "订单服务" }}port {{ .Port }}{{ end }}"#)
        .unwrap();
    let flag = format!("-template={}:out", template.display());
    assert!(agent.run(&["template", "-once", "-dry", &flag]).contains("port 80"));

    agent.run(&["kv", "put", "app/欢迎语", "你好"]);
    let [_, log] = texts(&agent.cli(&["env", "-once", "-sanitize", "-prefix=app/", "true"]));
    assert!(log.contains("so \"欢迎语\" becomes ___"), "{log}");
    agent.run(&["kv", "put", "app/数据库密码", "hunter2"]);
    let folder = agent.get("/ui/dc1/kv/app/");
    assert!(folder.text().contains("你好") && !folder.text().contains("hunter2"));
    let refused = agent.cli(&["services", "register", "-name=web", "-meta=区=1"]);
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("allowed: ASCII letters"),
        "{refused:?}"
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_service_can_have_a_socket_and_an_entry_is_deleted_by_its_file() {
    let agent = Agent::dev();
    agent.run(&["services", "register", "-name=web", "-socket=/run/web.sock"]);
    assert_eq!(agent.get("/v1/agent/service/web").json()["SocketPath"], "/run/web.sock");

    let (file, path) = (agent.dir().join("web.hcl"), "/v1/config/service-defaults/web");
    std::fs::write(&file, "kind = \"service-defaults\"\nname = \"web\"").unwrap();
    agent.run(&["config", "write", file.to_str().unwrap()]);
    let flag = format!("-filename={}", file.display());
    assert!(!agent.cli(&["config", "delete", &flag, "-name=db"]).status.success());
    assert_eq!(agent.get(path).status, 200);
    agent.run(&["config", "delete", &flag]);
    assert_eq!(agent.get(path).status, 404);
}
