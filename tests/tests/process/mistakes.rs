//! Everyday mistakes, each made with every command that it applies to, at the client agent of a secure datacenter.

use std::process::Stdio;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::Workplace;
use tribune_tests::ports::Ports;

/// A mistake in the variables of a command.
struct Mistake {
    variable: &'static str,
    /// `None`: the variable is not set.
    value: Option<String>,
    hint: String,
    /// The commands that do not notice it.
    exempt: &'static [&'static str],
}

fn mistakes(agent: &Agent, closed_port: u16) -> Vec<Mistake> {
    let https = agent.https_url().unwrap();
    let address = |value: String, hint: String| Mistake {
        variable: "CONSUL_HTTP_ADDR",
        value: Some(value),
        hint,
        exempt: &[],
    };
    vec![
        address(
            format!("127.0.0.1:{closed_port}"),
            format!("No agent listens at 127.0.0.1:{closed_port}. Start one"),
        ),
        address(
            "127.0.0.1:85000".into(),
            "Check the port in -http-addr or CONSUL_HTTP_ADDR.".into(),
        ),
        address(
            https.replace("https://", ""),
            format!("This port probably expects HTTPS. Write {https} in"),
        ),
        address(
            format!("https://{}", agent.http),
            format!("This port does not use TLS. Write http://{} in", agent.http),
        ),
        address(
            format!("{https}/ui/"),
            "Write the address in -http-addr or CONSUL_HTTP_ADDR without a path.".into(),
        ),
        Mistake {
            variable: "CONSUL_CACERT",
            value: None,
            hint: "Name the file of the cluster's CA in -ca-file or CONSUL_CACERT.".into(),
            exempt: &[],
        },
        Mistake {
            variable: "CONSUL_HTTP_TOKEN",
            value: None,
            hint: "No token was sent".into(),
            exempt: NEED_NO_TOKEN,
        },
        Mistake {
            variable: "CONSUL_HTTP_TOKEN",
            value: Some("mistyped".into()),
            hint: "The token is mistyped, expired or deleted.".into(),
            exempt: NEED_NO_TOKEN,
        },
    ]
}

/// These need no permission, or fail for another reason before the agent checks it.
const NEED_NO_TOKEN: &[&str] = &[
    "acl bootstrap",
    "catalog datacenters",
    "login",
    "operator raft remove-peer",
    "ready",
    "xds bootstrap",
    "xds status",
];

/// The arguments without which a command sends no request. The first matching start of its name counts.
const ARGUMENTS: &[(&str, &str)] = &[
    ("acl explain", "key:read a"),
    ("acl set-agent-token", "default a"),
    ("acl templated-policy list", ""),
    ("acl templated-policy", "-name=builtin/dns"),
    ("acl token create", "-service-identity=web"),
    ("acl token list", ""),
    ("acl token", "-id=00000000-0000-0000-0000-000000000009"),
    ("acl auth-method create", "-type=jwt -name=a -config={}"),
    ("acl binding-rule create", "-method=a -bind-type=service -bind-name=a"),
    ("acl binding-rule list", ""),
    ("acl binding-rule", "-id=00000000-0000-0000-0000-000000000009"),
    ("acl bootstrap", ""),
    ("acl auth-method list", ""),
    ("acl policy list", ""),
    ("acl role create", "-name=a -service-identity=web"),
    ("acl role list", ""),
    ("acl", "-name=a"),
    ("config list", "-kind=service-defaults"),
    ("config write", "entry.hcl"),
    ("config", "-kind=service-defaults -name=web"),
    ("datacenter list", ""),
    ("datacenter lost", ""),
    ("datacenter share", "a/"),
    ("datacenter", "dc1"),
    ("delivery", "shop"),
    ("elect", "a true"),
    ("env", "-prefix=a/ true"),
    ("event", "-name=a"),
    ("evict", "n9"),
    ("exec", "true"),
    ("flags import", "flags.json"),
    ("force-leave", "n9"),
    ("intention list", ""),
    ("intention match", "a"),
    ("intention", "a b"),
    ("join-token delete", "a"),
    ("join-token", ""),
    ("join", "127.0.0.1:1"),
    ("keyring", "-list"),
    ("kv apply", "-prefix=a/ config"),
    ("kv diff", "-from=1 app/a"),
    ("kv import", r#"[{"key":"a"}]"#),
    ("kv replication", ""),
    ("kv rollback", "-to=1 app/a"),
    ("kv", "app/a"),
    ("locks", ""),
    ("lock", "a true"),
    ("login", "-method=a -bearer-token-file=flags.json -token-sink-file=token"),
    ("operator raft remove-peer", "-id=a"),
    ("rtt", "n1 n2"),
    ("services deregister", "-id=web"),
    ("operator raft abandon", "abandoned.snap"),
    ("services register", "-name=web"),
    ("services show", "web"),
    ("snapshot restore", "backup.snap"),
    ("snapshot save", "new.snap"),
    ("import", "-snapshot=consul.snap"),
    ("template", "-template=in:out"),
    ("watch", "-type=key -key=a"),
];

/// These ask Kubernetes first.
const NEED_KUBERNETES: [&str; 3] = ["chart configure", "chart stop", "sync kubernetes"];

/// The commands below `parent` that call an agent, each with the text of its help.
fn commands(agent: &Agent, parent: &[&str]) -> Vec<(String, String)> {
    let help = agent.run(&[&["help"], parent].concat());
    if !help.lines().next().unwrap().contains("command>") {
        let calls_agent = help.contains("-http-addr <") || help.contains("-consul-addr <");
        return Vec::from_iter(calls_agent.then(|| (parent.join(" "), help)));
    }
    let names = agent.run(&[&["completion", "-suggest", "--"], parent, &[""]].concat());
    let names = names.lines().map(|it| it.split('\t').next().unwrap());
    names.flat_map(|it| commands(agent, &[parent, &[it]].concat())).collect()
}

fn words_of(command: &str) -> Vec<&str> {
    let arguments = ARGUMENTS.iter().find(|it| command.starts_with(it.0)).map_or("", |it| it.1);
    command.split(' ').chain(arguments.split_whitespace()).collect()
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_command_says_what_to_do_about_each_mistake() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(r#"-hcl=kv_history { prefix = "app/" }"#);
    });
    let (agent, place, ports) = (&all.client, Workplace::new(all.client.http), Ports::reserve());
    place.write("entry.hcl", r#"Kind = "service-defaults", Name = "web""#);
    place.write(
        "flags.json",
        r#"{"flags":{"a":{"state":"ENABLED","variants":{"on":true},"defaultVariant":"on"}}}"#,
    );
    place.write("config/a", "1");
    place.write("in", r#"{{ key "a" }}"#);
    place.write("consul.snap", include_bytes!("import/consul-1.8.7.snap"));
    agent.run(&["services", "register", "-name=web"]);
    agent.run(&["intention", "create", "a", "b"]);
    agent.run(&["snapshot", "save", place.dir.join("backup.snap").to_str().unwrap()]);
    let mut commands = commands(agent, &[]);
    commands.retain(|it| !NEED_KUBERNETES.contains(&&*it.0));
    assert!(100 < commands.len(), "{}", commands.len());
    let mut wrong = Vec::new();
    for Mistake { variable, value, hint, exempt } in mistakes(agent, ports.list()[0]) {
        for (name, _) in commands.iter().filter(|it| !exempt.contains(&&*it.0)) {
            let mut command = agent.command(&words_of(name));
            command.current_dir(&place.dir).stdin(Stdio::null()).env_remove(variable);
            let mut running = place.start(command.envs(value.iter().map(|it| (variable, it))));
            // Some commands keep trying.
            eventually(&format!("{name} ends, or gives a hint"), || {
                running.has_ended() || running.log().contains("Hint: ")
            });
            let log = running.log();
            if !log.contains(&format!("Hint: {hint}")) || log.matches("Hint: ").count() != 1 {
                wrong.push(format!("{name}, instead of {hint:?}: {log:.300}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_command_explains_a_mistyped_flag_and_one_after_the_arguments() {
    let agent = Agent::dev();
    let (place, closed) = (Workplace::new(agent.http), Ports::reserve());
    let commands = commands(&agent, &[]).into_iter();
    for (name, help) in
        commands.filter(|it| it.1.contains(" -token <") && !NEED_KUBERNETES.contains(&&*it.0))
    {
        let typo = place.run(&name, &["-tokne=a"]);
        let code = if name == "status" { 3 } else { 1 };
        assert_eq!(
            typo,
            (Some(code), "flag provided but not defined: -tokne. Did you mean -token?\n".into()),
            "{name}"
        );
        // The words after the name of a program are its own.
        let usage = help.lines().next().unwrap();
        if ["[options] [command]", "[options] [child]"].iter().any(|it| usage.ends_with(it)) {
            continue;
        }
        let address = format!("-http-addr=127.0.0.1:{}", closed.list()[0]);
        let (_, log) = place.run(&name, &[&address, "a", "-token=secret"]);
        assert!(
            log.starts_with("Error! The flag -token stands after an argument\n"),
            "{name}: {log}"
        );
    }
    for words in
        [&["kv", "put", "--", "a", "-token=secret"][..], &["lock", "a", "true", "-token=secret"]]
    {
        assert_eq!(String::from_utf8_lossy(&agent.cli(words).stderr), "");
    }
    let (_, log) = place.run("kv get", &[]);
    assert!(
        log.starts_with(
            "Error! Missing KEY argument\nHint: An example is \"tribune kv get app/colour\"."
        ),
        "{log}"
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_list_that_a_token_shortens_says_so_and_keeps_its_output() {
    let all = Datacenter::start(Mode::Secure);
    let agent = &all.client;
    for key in ["own/a", "other/a"] {
        agent.run(&["kv", "put", key, "1"]);
    }
    let token = agent.new_token("tenant", r#"key_prefix "own/" { policy = "write" }"#);
    let cases = [
        ("kv get -recurse", Some(0), "own/a:1\n", "key:read on the whole prefix"),
        ("kv delete -recurse -dry-run /", Some(0), "own/a\n", "key:read on the whole prefix"),
        ("members", Some(2), "", "node:read"),
        ("catalog nodes -format=json", Some(0), "[]\n", "node:read"),
        ("catalog services", Some(0), "", "service:read and node:read"),
    ];
    for (line, code, out, permission) in cases {
        let words = Vec::from_iter(line.split(' '));
        let output = agent.command(&words).env("CONSUL_HTTP_TOKEN", &token).output().unwrap();
        assert_eq!(
            (output.status.code(), &*String::from_utf8_lossy(&output.stdout)),
            (code, out),
            "{line}"
        );
        let hint = format!(
            "may hide some of the result. To see all of it, use a token with {permission}.\n"
        );
        assert!(String::from_utf8_lossy(&output.stderr).ends_with(&hint), "{line}: {output:?}");
        assert!(!String::from_utf8_lossy(&agent.cli(&words).stderr).contains("Hint"), "{line}");
    }
    let own = agent
        .command(&["kv", "get", "-recurse", "own/"])
        .env("CONSUL_HTTP_TOKEN", &token)
        .output()
        .unwrap();
    assert_eq!((&own.stdout[..], &own.stderr[..]), (&b"own/a:1\n"[..], &b""[..]));
}
