//! `tribune import -services` between two clusters of Tribune, of which one has the role of Consul.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, binary, eventually, signal};
use tribune_tests::child::clean_command;

use super::{SHOP, closed, command, get, import, value};

/// A process that is stopped when the test ends.
pub(super) struct Follower {
    child: Child,
    log: PathBuf,
}

impl Follower {
    pub(super) fn start(mut command: Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        Self { child: command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap(), log }
    }

    pub(super) fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    pub(super) fn says(&self, text: &str) {
        eventually(text, || self.log().contains(text));
    }

    pub(super) fn signal(&self, name: &str) {
        signal(&self.child, name);
    }

    pub(super) fn stop(&mut self, name: &str) -> Option<i32> {
        self.signal(name);
        self.child.wait().unwrap().code()
    }
}

impl Drop for Follower {
    #[allow(clippy::print_stdout)] // The output of a failed test is shown.
    fn drop(&mut self) {
        if self.child.try_wait().unwrap().is_none() {
            self.signal("CONT");
            self.stop("TERM");
        }
        if std::thread::panicking() {
            println!("{}", self.log());
        }
    }
}

pub(super) fn follow(target: &Agent, flags: &str) -> Follower {
    Follower::start(command(target, &format!("{flags} -follow")), target.dir().join("import.log"))
}

pub(super) fn put(agent: &Agent, path: &str, body: &Value) -> Value {
    let response = agent.put(&format!("/v1/{path}?token=root"), body.to_string());
    assert_eq!(response.status, 200, "{path}: {}", response.text());
    response.text().parse().unwrap_or_default()
}

pub(super) fn register(agent: &Agent, node: &str, service: &str, status: &str) {
    let check = json!({ "Name": service, "ServiceID": service, "Status": status });
    let service = json!({ "Service": service, "Port": 80 });
    let body = json!({ "Node": node, "Address": "192.0.2.1", "Service": service, "Check": check });
    put(agent, "catalog/register", &body);
}

/// The nodes with a healthy instance. A star marks a copy.
pub(super) fn healthy(agent: &Agent, service: &str) -> String {
    let all = get(agent, &format!("health/service/{service}?passing"));
    let name = |it: &Value| {
        let is_copy = it["Service"]["Meta"].get("tribune-copy").is_some();
        format!("{}{}", it["Node"]["Node"].as_str().unwrap(), if is_copy { "*" } else { "" })
    };
    let mut names: Vec<_> = all.as_array().unwrap().iter().map(name).collect();
    names.sort();
    names.join(" ")
}

#[track_caller]
pub(super) fn shows(agent: &Agent, service: &str, want: &str) {
    eventually(&format!("{service} on {want:?}"), || healthy(agent, service) == want);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_node_with_a_capital_umlaut_is_followed_as_soon_as_any_other() {
    let (old, new) = (Agent::start_as("old", &["-dev"]), Agent::start_as("new", &["-dev"]));
    let _bridge = follow(&new, &format!("-consul={} -only=services -write-to-consul", old.http));
    for (n, (status, want)) in
        [("passing", "Ü*"), ("critical", ""), ("passing", "Ü*")].into_iter().enumerate()
    {
        register(&new, "Ü", "web", status);
        // The second of these is sent after all earlier changes have arrived.
        for later in [format!("a{n}"), format!("b{n}")] {
            register(&new, "m", &later, "passing");
            shows(&old, &later, "m*");
        }
        assert_eq!(healthy(&old, "web"), want);
    }
}

#[test]
fn a_machine_changes_sides_under_its_own_name_and_back() {
    let (old, new) = (Agent::start_as("old", &["-dev"]), Agent::start_as("new", &["-dev"]));
    let machine = |server: &Agent| {
        let service = r#"-hcl=services { name = "web", port = 80 }"#;
        Agent::start_as("m", &["-bind=127.0.0.1", service, &format!("-retry-join={}", server.lan)])
    };
    let flags = format!("-consul={}", old.http);
    let mut on_old = machine(&old);
    let mut bridge = follow(&new, &format!("{flags} -only=services -write-to-consul"));
    shows(&new, "web", "m*");
    assert_eq!([&old, &new].map(|it| healthy(it, "consul")), ["old", "new"]);

    // The new agent finds the copy under its name.
    on_old.kill();
    let mut on_new = machine(&new);
    shows(&new, "web", "m");
    shows(&old, "web", "m-tribune*");
    let node = get(&new, "internal/ui/node/m").to_string();
    assert!(!node.contains("copy"), "{node}");

    let session = put(&old, "session/create", &json!({ "Name": "nightly" }));
    old.put(&format!("/v1/kv/job?acquire={}", session["ID"].as_str().unwrap()), "");
    let mut status = String::new();
    // Until the old side had noticed the failure, its `m` had a copy too, which the bridge deletes a moment later.
    eventually("only the running agent has a copy", || {
        let printed = import(&new, &format!("{flags} -status"), 0);
        status = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        status.contains("m Consul failed 1 m Tribune alive 1 m-tribune")
    });
    assert!(status.contains("both ways") && status.contains("job old nightly"), "{status}");

    on_new.kill();
    on_old.spawn();
    shows(&old, "web", "m");
    shows(&new, "web", "m-consul*");
    new.put("/v1/agent/force-leave/m", "");
    shows(&new, "web", "m*");

    let remove = format!("{flags} -remove-copies -write-to-consul");
    assert!(import(&new, &remove, 1).contains("A bridge is running"));
    let is_reported = || new.get("/v1/operator/diagnose").text().contains("bridge_gone");
    assert!(!is_reported());
    assert_eq!(bridge.stop("INT"), Some(0));
    eventually("the finding", is_reported);
    assert!(import(&new, &format!("{flags} -status"), 2).contains("not running"));
    import(&new, &remove, 0);
    assert!(!is_reported());
    for side in [&old, &new] {
        assert!(!get(side, "internal/ui/nodes").to_string().contains("copy"));
    }
    assert_eq!(healthy(&old, "web"), "m");
}

#[test]
#[ignore = "use .ci/run processes"]
fn hidden_rows_an_outage_and_a_crash_remove_nothing() {
    let (old, new) = (closed(), Agent::start_as("new", &["-dev"]));
    let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#;
    let policy = put(&old, "acl/policy", &json!({ "Name": "bridge", "Rules": rules }));
    put(&old, "acl/token", &json!({ "SecretID": SHOP[1], "Policies": [{ "Name": "bridge" }] }));
    for (side, node, service) in [(&old, "a", "db"), (&old, "b", "web"), (&new, "c", "mail")] {
        register(side, node, service, "passing");
    }
    let flags = format!("-consul={} -source-token={} -only=services", old.http, SHOP[1]);
    let mut first = follow(&new, &flags);
    shows(&new, "db", "a*");
    shows(&new, "web", "b*");
    first.stop("KILL");

    let rules = format!(r#"{rules} service "db" {{ policy = "deny" }}"#);
    let path = format!("acl/policy/{}", policy["ID"].as_str().unwrap());
    put(&old, &path, &json!({ "Name": "bridge", "Rules": rules }));
    put(&old, "catalog/deregister", &json!({ "Node": "b" }));
    let mut elect = clean_command(binary());
    elect
        .args(["elect", "bridge", "--"])
        .arg(binary())
        .args(["import", "-follow"])
        .args(flags.split(' '));
    elect.env("CONSUL_HTTP_ADDR", new.http.to_string());
    let second = Follower::start(elect, new.dir().join("second.log"));
    second.says("hides rows");
    shows(&new, "web", "");
    assert_eq!([healthy(&new, "db"), healthy(&old, "mail")], ["a*", ""]);

    drop(old);
    second.says("cannot read Consul");
    assert_eq!(healthy(&new, "db"), "a*");
}

#[test]
#[ignore = "use .ci/run processes"]
fn external_nodes_become_permanent_and_keys_are_followed_in_parts() {
    let (old, new) = (Agent::start_as("old", &["-dev"]), Agent::start_as("new", &["-dev"]));
    for n in 0..6 {
        let set = |it| json!({ "KV": { "Verb": "set", "Key": format!("app/{n}/{it}"), "Value": "MQ==" } });
        put(&old, "txn", &(0..60).map(set).collect());
    }
    let flags = format!("-consul={} -services -write-to-consul -interval=100ms", old.http);
    let mut follower = follow(&new, &format!("{flags} -prefix=p/ -overwrite"));
    follower.says("Following");
    register(&old, "rds", "db", "passing");
    register(&new, "own", "mail", "passing");
    shows(&new, "db", "rds");
    shows(&old, "mail", "own*");
    register(&new, "own", "mail", "critical");
    shows(&old, "mail", "");

    // A pass over all keys would undo this.
    new.put("/v1/kv/p/app/1/1", "own");
    old.put("/v1/kv/app/2/1", "2");
    old.call("DELETE", "/v1/kv/app/3/?recurse", b"");
    eventually("the keys", || {
        value(&new, "p/app/2/1") == "2" && value(&new, "p/app/3/9").is_empty()
    });
    assert_eq!(value(&new, "p/app/1/1"), "own");
    assert_eq!(follower.stop("INT"), Some(0), "{}", follower.log());
    assert_eq!(value(&new, "p/app/1/1"), "1");
    import(&new, "-remove-copies", 0);
    assert_eq!([healthy(&new, "db"), healthy(&old, "db")], ["rds", "rds"]);
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_flags_of_the_bridge_name_what_they_need() {
    let target = Agent::prepare(&["-dev"]);
    let consul = format!("-consul={}", target.http);
    for (flags, want) in [
        (format!("{consul} -services"), "needs -follow"),
        (format!("{consul} -follow -write-to-consul"), "needs -services"),
        ("-status".to_owned(), "Must specify -consul"),
        ("-remove-copies -dry-run".to_owned(), "cannot be combined"),
    ] {
        assert!(import(&target, &flags, 1).contains(want), "{flags}");
    }
}
