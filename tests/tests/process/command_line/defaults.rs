//! Without options, a command reports a failure, destroys only what it names, and keeps secrets.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use serde_json::json;
use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::delivery::{Running, Workplace};

/// An agent with access control and a history, and a directory for commands.
pub(super) struct Desk {
    pub(super) agent: Agent,
    pub(super) place: Workplace,
}

impl Desk {
    pub(super) fn start(arguments: &[&str]) -> Self {
        let acl =
            format!(r#"-hcl=acl {{ enabled = true, tokens {{ initial_management = "{ROOT}" }} }}"#);
        let own = ["-dev", &acl, r#"-hcl=kv_history { prefix = "" }"#];
        let mut agent = Agent::start(&[&own, arguments].concat());
        agent.token = Some(ROOT.to_owned());
        eventually("the token works, and the node is registered", || {
            agent.get("/v1/catalog/nodes").text().contains("n1")
        });
        Self { place: Workplace::new(agent.http), agent }
    }

    pub(super) fn run(&self, line: &str) -> Running {
        self.run_with(line, &[])
    }

    fn run_with(&self, line: &str, more: &[&str]) -> Running {
        self.place.spawn_at(&self.agent, line, more)
    }

    fn put(&self, keys: &str, value: &str) {
        for key in keys.split(' ') {
            assert_eq!(self.agent.put(&format!("/v1/kv/{key}"), value).status, 200);
        }
    }

    /// All keys with their values.
    fn stored(&self) -> String {
        let all = self.agent.run(&["kv", "get", "-recurse"]).replace("__ready:\n", "");
        all.trim_end().replace('\n', " ")
    }

    fn index(&self) -> u64 {
        self.agent.get("/v1/kv/?keys").index()
    }

    fn destroy_session(&self, name: &str) {
        let all = self.agent.get("/v1/session/list").json();
        let session = all.as_array().unwrap().iter().find(|it| it["Name"] == name).unwrap();
        self.agent.put(&format!("/v1/session/destroy/{}", session["ID"].as_str().unwrap()), "");
    }
}

pub(super) const ROOT: &str = "5ec2e700-0000-4000-8000-000000000001";

#[test]
#[ignore = "use .ci/run processes"]
fn several_words_are_a_program_with_its_arguments_and_one_is_a_line() {
    let desk = Desk::start(&["-hcl=disable_remote_exec=false"]);
    for (command, code) in [("lock {} a", 0), ("exec -wait=1s {}", 0), ("watch -type=nodes {}", 1)]
    {
        let run = |flag, words: &[&str]| desk.run_with(&command.replace("{}", flag), words);
        // A watch ends when its handler fails.
        let end = format!("; exit {code}");
        let script = format!(r#"printf '<%s>\n' "$@"{end}"#);
        run("", &["sh", "-c", &script, "sh", "a b", "x; y"]).ends(code, "<x; y>");
        run("", &[&format!("echo $((6 * 7)){end}")]).ends(code, "42");
        run("-shell", &["true", "&&", "echo", "$((6 * 7))", &end]).ends(code, "42");
        run("-shell=false", &["sh", "-c", &script, "sh", "&&"]).ends(code, "<&&>");
        for operator in ["&&", "|", ">", "2>&1", ">log", "$HOME"] {
            run("", &["true", operator, "true"]).ends(1, "quote the whole command as one word");
        }
        for word in ["--token=${TOKEN}", "$(date +%Y)", "`date`", "~/a", "logs/*.log", "a;"] {
            run("", &["true", word]).ends(1, "quote the whole command as one word");
        }
        let literal = ["*.log", "--exclude=a/*", "http://a/?b&c", "{print $NF}", "^a$", "$1"];
        let script = format!(r#"all=$(echo "$*"); echo "<$all>"{end}"#);
        run("", &[&["sh", "-c", &script, "sh"], &literal[..]].concat())
            .ends(code, &format!("<{}>", literal.join(" ")));
        run("", &["A=1", "true"]).ends(1, "quote the whole command as one word");
        run("", &["wc", "-c", "$FILE"]).ends(1, "quote the whole command as one word");
        let script = format!("$(echo echo) $((6 * 7)){end}");
        run("", &["env", "/bin/sh", "-e", "-c", &script]).ends(code, "42");
        for group in ["-ec", "-ce"] {
            run("", &["sh", group, &script]).ends(code, "42");
        }
        run("", &["sh", "deploy.sh", "-c", "$FILE"]).ends(1, "quote the whole command as one word");
    }
    desk.run("env -once -prefix=a/ true && true").ends(15, "Quote the whole command as one word");
}

#[test]
#[ignore = "use .ci/run processes"]
fn lock_and_exec_fail_unless_their_command_has_succeeded() {
    let desk = Desk::start(&[]);
    for (flag, code) in [("", 7), ("-child-exit-code", 2), ("-child-exit-code=false", 0)] {
        desk.run_with(&format!("lock {flag} a"), &["exit 7"]).ends(code, "exit status 7");
    }
    desk.run("lock a ./missing").ends(127, "");
    let script = desk.agent.dir().join("script");
    fs::write(&script, "true").unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    desk.run(&format!("lock a {} word", script.display())).ends(1, "such as #!/bin/sh");
    desk.run("lock a true").ends(0, "");
    for (flag, code) in [("", 1), ("-child-exit-code", 2), ("-child-exit-code=false", 1)] {
        let job = "trap 'exit 0' TERM; echo runs; sleep 60 & wait";
        let holder = desk.run_with(&format!("lock -name=job {flag} lost{code}{flag}"), &[job]);
        holder.expect("runs");
        desk.destroy_session("job");
        holder.ends(code, "Lock lost");
    }
    desk.run("exec -wait=100ms true").ends(2, "No node responded");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_slot_stays_taken_for_the_lock_delay_unless_it_was_released() {
    let desk = Desk::start(&[]);
    let start = |name: &str, delay: &str| {
        let job = format!(
            "trap 'sleep 1; echo {name} ends >> log; exit' TERM; echo {name} >> log; sleep 170 & wait"
        );
        desk.run_with(&format!("lock -n=2 -name={name} -lock-delay={delay} s"), &[&job])
    };
    let _a = start("a", "60s");
    desk.place.expect("log", "a\n");
    let b = start("b", "6s");
    desk.place.expect("log", "a\nb\n");
    let c = start("c", "60s");
    desk.destroy_session("a");
    desk.place.expect("log", "a\nb\na ends\nc\n");

    // This holder cannot release its slot.
    b.signal("STOP");
    desk.destroy_session("b");
    desk.run("lock -n=2 -timeout=10ms s true").ends(1, "timeout during lock acquisition");
    desk.run("lock -n=2 s true").ends(0, "");

    let _d = start("d", "60s");
    eventually("both slots are taken", || desk.place.read("log").ends_with("d\n"));
    c.signal("TERM");
    desk.run("lock -n=2 -timeout=30s s true").ends(0, "");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_export_fails_if_the_token_hides_a_part() {
    let desk = Desk::start(&[]);
    let flag = json!({ "state": "ENABLED", "variants": { "on": true }, "defaultVariant": "on" });
    desk.put("shop/a shop/hidden open/a flags/a flags/hidden flags/set/a", &flag.to_string());
    let rules = r#"key "shop/hidden" { policy = "deny" } key "flags/hidden" { policy = "deny" }"#;
    let token = desk.agent.new_token("narrow", rules);
    let run = |command: &str, rest: &str| desk.run(&format!("{command} -token={token} {rest}"));
    for (command, rest) in
        [("kv export", "shop/"), ("kv export", "-dir=d shop/"), ("flags export", "")]
    {
        let log = run(command, rest).ends(1, "add -partial");
        assert!(!log.contains('{') && !desk.place.dir.join("d").exists(), "{log}");
    }
    run("kv export", "-partial shop/").ends(0, "shop/a");
    run("flags export", "-partial").ends(0, "defaultVariant");
    run("kv export", "open/").ends(0, "open/a");
    run("kv export", "none/").ends(0, "[]");
    run("flags export", "-set=set").ends(0, "defaultVariant");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_export_without_a_token_does_not_count_as_complete() {
    let mut agent = Agent::prepare(&[
        "-dev",
        r#"-hcl=acl { enabled = true, default_policy = "deny", tokens { initial_management = "root" } }"#,
    ]);
    agent.token = Some("root".to_owned());
    agent.spawn();
    agent.wait_until_ready();
    let rules =
        r#"-rules=key_prefix "app/" { policy = "read" } key "app/hidden" { policy = "deny" }"#;
    agent.run(&["acl", "policy", "create", "-name=p", rules]);
    agent.run(&["acl", "token", "update", "-id=anonymous", "-policy-name=p"]);
    for key in ["app/a", "app/hidden"] {
        agent.run(&["kv", "put", key, "1"]);
    }
    let place = Workplace::new(agent.http);
    place.spawn("kv export app/", &[]).ends(1, "add -partial");
    place.spawn("kv export -partial app/", &[]).ends(0, "app/a");
    place.spawn("kv export -token=root -token-file= app/", &[]).ends(0, "app/hidden");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_secret_is_no_id_and_is_printed_only_on_request() {
    let desk = Desk::start(&[]);
    let secret = desk.agent.new_token("app", r#"key "a" { policy = "read" }"#);
    let own = desk.agent.caller().with_token(&secret).call("GET", "/v1/acl/token/self", b"");
    let id = own.unwrap().json()["AccessorID"].as_str().unwrap().to_owned();
    for line in [
        "acl token list".to_owned(),
        "acl token list -format=json".to_owned(),
        format!("acl token update -id={id} -description=a"),
    ] {
        let log = desk.run(&line).ends(0, &id);
        assert!(!log.contains(&secret) && !log.contains(ROOT), "{log}");
    }
    assert!(desk.agent.get("/v1/acl/tokens").text().contains(&secret));
    desk.run(&format!("acl token read -id={id}")).ends(0, &secret);
    let log = desk.run(&format!("acl token delete -id={secret}")).ends(1, &format!("-id={id}"));
    assert!(!log.contains(&secret), "{log}");
    for _ in 0..2 {
        desk.run(&format!("acl token delete -id={id}")).ends(0, "deleted successfully");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn secrets_stay_out_of_names_logs_values_and_readable_files() {
    let desk = Desk::start(&[]);
    let program = binary().display();
    desk.place.write("list", format!("exec {program} sessions"));
    for (line, name) in [("sh list --password=hunter2", "'sh'"), ("P='a hunter2' sh list", "'sh'")]
    {
        let log = desk.run_with("lock a", &[line]).ends(0, name);
        assert!(!log.contains("hunter2"), "{log}");
    }

    desk.place.write("c/db_password", "hunter2");
    desk.place.write("c/pool", "plain");
    let before = desk.index();
    let in_terminal = format!("{program} kv apply -prefix=a -dry-run c");
    let mut script = super::beside(&desk.agent, "script");
    script.args(["-qec", &in_terminal, "/dev/null"]).current_dir(&desk.place.dir);
    let logs = [
        desk.place.start(script.stdin(std::process::Stdio::null())).ends(2, "+plain"),
        desk.run("kv apply -prefix=a c").ends(0, "create a/db_password\ncreate a/pool\n"),
        desk.run("kv history -recurse a/").ends(0, "plain"),
        desk.run(&format!("kv rollback -dry-run -recurse -to={before} a/"))
            .ends(0, "delete a/pool"),
    ];
    assert!(!logs.concat().contains("hunter2"), "{logs:?}");
    desk.run("kv apply -prefix=b -show-values c").ends(0, "+hunter2");
    desk.run("kv history -show-values a/db_password").ends(0, "hunter2");
    desk.run("kv get a/db_password").ends(0, "hunter2");

    desk.run("kv export -dir=c b/").ends(0, "");
    desk.run("kv export -dir=new b/").ends(0, "");
    let mode = |name| fs::metadata(desk.place.dir.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["new/pool", "c/pool"].map(mode), [0o600, 0o644]);

    desk.run("kv put key -token=hunter2").ends(1, "put -- before");
    assert_eq!(desk.agent.get("/v1/kv/key").status, 404);
    desk.run("kv put key -5").ends(0, "Success!");
    desk.run("kv put -- key -token=text").ends(0, "Success!");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_condition_without_its_switch_is_refused() {
    let desk = Desk::start(&[]);
    desk.put("a", "1");
    for line in [
        "kv delete -modify-index=1 a",
        "kv delete -recurse -modify-index=1 a",
        "kv put -modify-index=1 a 2",
    ] {
        desk.run(line).ends(1, "Cannot specify -modify-index without -cas!");
    }
    desk.run("kv put -session=s a 2").ends(1, "without -acquire or -release");
    desk.run("kv put -acquire -cas -modify-index=1 -session=s a 2")
        .ends(1, "both -acquire and -cas");
    desk.run("maint -enable web").ends(1, "Too many arguments");
    assert_eq!(desk.stored(), "a:1");
    desk.run(&format!("kv delete -cas -modify-index={} a", desk.index())).ends(0, "Success!");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_delete_refuses_a_prefix_with_two_meanings() {
    let desk = Desk::start(&[]);
    desk.put("app/a apple/x db db/a tmp-1/a web.bak web/a x/db_a x/db_ab x/db_b", "");
    let all = desk.stored();
    for (prefix, neighbour) in [("app", "apple/"), ("web", "web.bak"), ("tmp-", "tmp-1/")] {
        let log = desk.run(&format!("kv delete -recurse {prefix}")).ends(1, neighbour);
        assert!(log.contains(&format!("write {prefix}/")) && log.contains("-partial"), "{log}");
    }
    desk.run("kv delete -recurse x/db_a").ends(1, "x/db_ab");
    desk.run("kv delete -recurse").ends(1, "For all keys, write /");
    desk.run_with("kv delete -recurse", &[""]).ends(1, "For all keys, write /");
    assert_eq!(desk.stored(), all);
    for rest in ["app/", "db", "x/db_", "-partial tmp-"] {
        desk.run(&format!("kv delete -recurse {rest}")).ends(0, "Success!");
    }
    desk.run("kv delete -recurse app").ends(1, "apple/");
    desk.agent.call("DELETE", "/v1/kv/web?recurse", b"");
    assert_eq!(desk.stored(), "apple/x:");
    desk.run("kv delete -recurse /").ends(0, "Success!");
    assert_eq!(desk.stored(), "");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_rollback_refuses_a_prefix_with_two_meanings() {
    let desk = Desk::start(&[]);
    desk.put("app/a apple/x db/a web.bak web/a", "1");
    let to = desk.index();
    desk.put("db/a web.bak", "2");
    desk.agent.call("DELETE", "/v1/kv/apple/x", b"");
    let changed = desk.stored();
    let request = |rest| desk.agent.put(&format!("/v1/history/rollback/{rest}recurse&to={to}"), "");
    desk.run_with(&format!("kv rollback -recurse -to={to}"), &[""]).ends(1, "write /");
    for (prefix, neighbour) in [("app", "apple/"), ("web", "web.bak")] {
        desk.run(&format!("kv rollback -recurse -to={to} {prefix}")).ends(1, neighbour);
        let refusal = request(format!("{prefix}?"));
        assert!(refusal.status == 400 && refusal.text().contains(neighbour), "{}", refusal.text());
    }
    assert_eq!(desk.stored(), changed);
    desk.run(&format!("kv rollback -recurse -to={to} db")).ends(0, "Success!");
    desk.run(&format!("kv rollback -recurse -partial -to={to} app")).ends(0, "Success!");
    assert_eq!(request("web?partial&".to_owned()).status, 200);
    assert_eq!(desk.stored(), "app/a:1 apple/x:1 db/a:1 web.bak:1 web/a:1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_apply_uploads_no_local_secret_unless_a_pattern_names_it() {
    let desk = Desk::start(&[]);
    let apply = |flags: &str| desk.run(&format!("kv apply -prefix=a -expand {flags} c"));
    desk.place.write("c/.git/HEAD", "");
    desk.place.write("c/.gitignore", "/.env\nbuilt/\n");
    desk.place.write("c/.env", "PASSWORD=hunter2");
    desk.place.write("c/built/n", "1");
    desk.place.write("c/id_rsa", "-----BEGIN OPENSSH PRIVATE KEY-----");
    desk.place.write("c/web/.env", "POOL=2");
    desk.place.write("c/ca", "-----BEGIN CERTIFICATE-----");
    let log = apply("").ends(1, "c/id_rsa: this file has a private key");
    assert!(log.contains("c/.env: git ignores") && log.contains("-exclude='!/built/n'"), "{log}");
    assert_eq!(desk.stored(), "");
    apply("-exclude=/.env -exclude=!built -exclude=id_rsa").ends(0, "written");
    assert_eq!(desk.stored(), "a/built/n:1 a/ca:-----BEGIN CERTIFICATE----- a/web/POOL:2");
}

#[test]
#[ignore = "needs git: use .ci/run processes"]
fn an_apply_takes_a_committed_file_that_a_pattern_matches_and_knows_the_patterns_of_the_user() {
    let desk = Desk::start(&[]);
    desk.place.write("c/.gitignore", "*.conf\n");
    desk.place.write("c/web/pool.conf", "1");
    for line in ["init --quiet", "add --force web"] {
        let mut git = tribune_tests::child::clean_command("git");
        assert!(
            git.args(line.split(' '))
                .current_dir(desk.place.dir.join("c"))
                .status()
                .unwrap()
                .success()
        );
    }
    let mut in_hook = desk.place.command("kv apply -prefix=a c/web", &[]);
    desk.place.start(in_hook.env("GIT_DIR", ".git")).ends(0, "written");

    desk.place.write("home/.config/git/ignore", "*.local\n");
    desk.place.write("c/web/db.local", "hunter2");
    desk.place.write("c/web/db.conf", "hunter2");
    let mut apply = desk.place.command("kv apply -prefix=a c/web", &[]);
    apply.env("HOME", desk.place.dir.join("home")).env_remove("XDG_CONFIG_HOME");
    let log = desk.place.start(&mut apply).ends(1, "db.local: git ignores");
    assert!(log.contains("db.conf: git ignores this file. To skip"), "{log}");

    let log = desk.place.start(apply.env("PATH", "/nonexistent")).ends(1, "git cannot be run");
    assert!(log.contains("pool.conf: git ignores this file unless it is committed"), "{log}");
    desk.place.write("c/.git/index", "damaged");
    desk.run("kv apply -prefix=a c/web").ends(1, "`git ls-files` fails with");
    assert_eq!(desk.stored(), "a/pool.conf:1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn bench_refuses_the_options_of_a_fleet_that_it_does_not_run() {
    let desk = Desk::start(&[]);
    for option in ["-agents=5", "-services=5", "-views=5", "-confirm"] {
        desk.run(&format!("bench {option}")).ends(1, "need the workload fleet");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_apply_refuses_a_mass_deletion_an_empty_file_and_a_locked_key() {
    let desk = Desk::start(&[]);
    let apply = |rest: &str| desk.run(&format!("kv apply -prefix=a -expand -prune {rest}"));
    desk.put("a/db/pool a/x a/y", "1");
    desk.place.write("wrong/README", "1");
    apply("wrong").ends(1, "add -max-deletes=3");
    for (name, content) in [("c/db.yml", ""), ("c/x", "1"), ("c/y", "1")] {
        desk.place.write(name, content);
    }
    apply("-max-deletes=9 c").ends(1, "db.yml is empty");
    fs::remove_file(desk.place.dir.join("c/db.yml")).unwrap();
    apply("c").ends(0, "1 to delete");
    fs::remove_file(desk.place.dir.join("c/y")).unwrap();
    apply("c").ends(0, "1 to delete");

    let session = desk.agent.put("/v1/session/create", "").json();
    desk.put(&format!("a/x?acquire={}", session["ID"].as_str().unwrap()), "1");
    apply("c").ends(0, "No changes");
    desk.place.write("c/x", "2");
    apply("c").ends(1, "a session has locked a/x");
    assert_eq!(desk.stored(), "a/x:1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_command_for_one_agent_takes_only_its_own_datacenter() {
    let acl =
        format!(r#"-hcl=acl {{ enabled = true, tokens {{ initial_management = "{ROOT}" }} }}"#);
    let mut one = Agent::start_server("n1", "dc2", &[&acl]);
    let two = Agent::start_server("m1", "dc1", &[&format!("-retry-join-wan={}", one.wan)]);
    one.token = Some(ROOT.to_owned());
    eventually("both are joined", || one.get("/v1/kv/none?dc=dc1").status == 404);
    let place = Workplace::new(one.http);
    let run = |line: &str| place.spawn_at(&one, line, &[]);
    for command in ["leave", "maint -enable", "services register -name=web", "members"] {
        run(&format!("{command} -datacenter=dc1")).ends(1, "name an agent of dc1 with -http-addr");
    }
    run("maint -enable -node=m1 -datacenter=dc1").ends(0, "enabled");
    assert!(two.run(&["maint"]).contains("m1") && one.run(&["maint"]).is_empty());
    run("snapshot save -append-filename=dc -datacenter=dc1 a.snap").ends(0, "Saved");
    assert!(place.dir.join("a-dc1.snap").exists());

    let token = one.new_token("blind", r#"agent_prefix "" { policy = "deny" }"#);
    run(&format!("services register -name=web -token={token} -datacenter=dc1"))
        .ends(1, "-http-addr");
    run(&format!("services register -name=web -token={token} -datacenter=dc2"))
        .ends(0, "Registered");
    let mut alone = Agent::prepare(&["-bind=127.0.0.1"]);
    alone.spawn();
    eventually("it answers without servers", || {
        alone.cli(&["members", "-datacenter=dc1"]).status.success()
    });
}
