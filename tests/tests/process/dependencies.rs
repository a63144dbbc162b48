//! An outside dependency that hangs holds up only the work that needs it.

mod machine;
mod names;

use std::fs;
use std::io::ErrorKind;
use std::net::TcpListener;
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::Path;

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, SMALL_SEGMENTS, eventually};
use tribune_tests::dns::{answer_count, question};

use self::machine::Machine;

#[test]
#[ignore = "needs namespaces: use .ci/run processes"]
fn unrelated_work_goes_on_while_each_dependency_hangs() {
    hang_each(None, 256);
}

#[test]
#[ignore = "needs namespaces: use .ci/run processes"]
fn unrelated_work_goes_on_while_each_dependency_hangs_under_a_limit_of_memory() {
    hang_each(Some(512 << 20), 64);
}

/// `strace` delays each start of the program, as a network file system without its server would.
#[test]
#[ignore = "needs strace: use .ci/run processes"]
fn a_program_that_cannot_be_read_holds_up_only_its_own_checks() {
    let mut agent = Agent::prepare(&["-dev", "-enable-script-checks"]);
    let program = agent.dir().join("remote");
    fs::copy("/bin/true", &program).unwrap();
    let delay = "--trace=execve --inject=execve:delay_enter=90s";
    agent.use_strace(&format!("-P {} {delay}", program.display()));
    agent.spawn();
    agent.wait_until_ready();
    time_out(&agent, "remote", 100, |_| json!({ "Args": [program] }));
    register(&agent, "local", vec![json!({ "Args": ["true"] })], "30s");
    eventually("the other script passes", || is_in_dns(&agent, "local"));
    let threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap().flatten();
    let names = threads.flat_map(|it| fs::read_to_string(it.path().join("comm")));
    assert!(names.filter(|it| it == "spawn\n").count() <= 4);
    agent.signal("TERM");
    assert_eq!(agent.wait(), Some(0));
}

/// Each dependency still hangs during the later steps, and during the shutdown.
fn hang_each(memory: Option<u64>, threads_max: usize) {
    let (machine, mut agent) = (Machine::create(), prepare());
    memory.inspect(|it| agent.limit_memory(*it));
    machine.spawn(&mut agent);
    agent.wait_until_ready();
    let dir = agent.dir().to_owned();
    let works = |step: &str, new_name: &str| {
        unrelated_work(&agent, step, new_name);
        let threads = fs::read_dir(format!("/proc/{}/task", agent.pid())).unwrap().count();
        assert!(threads <= threads_max, "{threads} threads after the step {step}");
    };
    works("start", "good.example");

    time_out(&agent, "names", 300, |n| json!({ "HTTP": format!("http://silent{n}.example/") }));
    works("resolver", "good.other.example");
    time_out(&agent, "domains", 300, |n| json!({ "TCP": format!("silent.{n}.example:80") }));
    works("more-domains", "good.example");

    let _engine = UnixListener::bind(dir.join("engine")).unwrap();
    time_out(
        &agent,
        "docker",
        10,
        |n| json!({ "DockerContainerID": n.to_string(), "Args": ["true"] }),
    );
    works("engine", "good.example");

    let _syslog = full_socket(&dir.join("syslog"));
    works("syslog", "good.example");

    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", target.local_addr().unwrap());
    time_out(&agent, "targets", 20, |_| json!({ "HTTP": url }));
    works("target", "good.example");

    time_out(&agent, "scripts", 10, |_| json!({ "Args": ["sleep", "120"] }));
    works("script", "good.example");

    assert_eq!(agent.put("/v1/kv/hang", "1").status, 200);
    let handler = || fs::read_to_string(dir.join("handler")).unwrap_or_default();
    eventually("the handler runs", || handler().ends_with('\n'));
    works("handler", "good.example");

    fs::write(dir.join("agent.json"), r#"{ "recursors": ["recursor.example"] }"#).unwrap();
    agent.signal("HUP");
    eventually("the reload waits for a name", || machine.was_asked("recursor"));
    works("reload", "good.example");

    agent.signal("TERM");
    assert_eq!(agent.wait(), Some(0), "{}", agent.log());
    eventually("the handler has ended", || {
        let status = fs::read_to_string(format!("/proc/{}/status", handler().trim()));
        status.map_or(true, |it| it.contains("State:\tZ"))
    });
}

/// A server with an engine, syslog, and two watches. The handler for the key `hang` hangs once that key exists.
fn prepare() -> Agent {
    let flags = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", "-enable-script-checks"];
    let mut agent = Agent::prepare(&[&flags[..], &["-syslog", SMALL_SEGMENTS]].concat());
    let dir = agent.dir().display().to_string();
    let watch = |key, script| json!({ "type": "key", "key": key, "args": ["sh", "-c", script] });
    let config = json!({
        "containers": { "enabled": true, "endpoint": format!("unix://{dir}/engine") },
        "watches": [
            watch("hang", format!("grep -q Value || exit 0; echo $$ > {dir}/handler; exec sleep 120")),
            watch("step", format!("cat >> {dir}/steps")),
        ],
    });
    fs::write(agent.dir().join("agent.json"), config.to_string()).unwrap();
    agent.add_argument(format!("-config-file={dir}/agent.json"));
    agent
}

/// Registers a service, which must pass its checks and appear in DNS, and writes a key, which a watch must report.
fn unrelated_work(agent: &Agent, step: &str, new_name: &str) {
    let port = agent.http.port();
    let hosts = ["127.0.0.1", "localhost", "listed.example", "good.example", new_name];
    let mut checks = Vec::from(hosts.map(|it| json!({ "TCP": format!("{it}:{port}") })));
    checks.push(json!({ "Args": ["true"] }));
    register(agent, step, checks, "30s");
    eventually(&format!("the service {step} is in DNS"), || is_in_dns(agent, step));
    assert_eq!(agent.put(&format!("/v1/agent/service/deregister/{step}"), "").status, 200);

    assert_eq!(agent.put("/v1/kv/step", step).status, 200);
    let value = agent.get("/v1/kv/step").json()[0]["Value"].to_string();
    eventually(&format!("the watch reports {step}"), || {
        fs::read_to_string(agent.dir().join("steps")).is_ok_and(|it| it.contains(&value))
    });
}

fn is_in_dns(agent: &Agent, service: &str) -> bool {
    answer_count(&agent.dns(&question(&format!("{service}.service.consul")))) == 1
}

/// Registers a service with `count` checks, and waits until each has timed out.
fn time_out(agent: &Agent, service: &str, count: usize, check: impl Fn(usize) -> Value) {
    register(agent, service, (0..count).map(check).collect(), "1s");
    eventually(&format!("the checks of {service} time out"), || {
        let checks = agent.get(&format!("/v1/agent/checks?filter=ServiceName=={service}")).json();
        let outputs = checks.as_object().unwrap().values().map(|it| it["Output"].to_string());
        let is_timeout = |it: &String| it.contains("imeout") || it.contains("Timed out");
        outputs.filter(is_timeout).count() == count
    });
}

fn register(agent: &Agent, service: &str, mut checks: Vec<Value>, timeout: &str) {
    for check in &mut checks {
        (check["Interval"], check["Timeout"]) = ("1s".into(), timeout.into());
    }
    let service = json!({ "Name": service, "Checks": checks });
    let response = agent.put("/v1/agent/service/register", service.to_string());
    assert_eq!(response.status, 200, "{}", response.text());
}

/// A socket for datagrams that has no room for another one.
fn full_socket(path: &Path) -> UnixDatagram {
    let socket = UnixDatagram::bind(path).unwrap();
    loop {
        let sender = UnixDatagram::unbound().unwrap();
        sender.set_nonblocking(true).unwrap();
        if let Err(error) = sender.send_to(&[0; 1_024], path) {
            assert_eq!(error.kind(), ErrorKind::WouldBlock);
            return socket;
        }
    }
}
