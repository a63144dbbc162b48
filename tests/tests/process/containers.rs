//! The registration of containers and Docker checks, on a real engine.

mod mock;

use std::collections::BTreeMap;
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{env, io, thread};

use serde_json::{Value, json};
use tribune_base::rng::Rng;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::dns::{answer_count, question};
use tribune_tests::docker::{Docker, docker};

/// The instances of a service in the catalog, by the name of their container.
fn instances(agent: &Agent, service: &str) -> BTreeMap<String, Value> {
    let all: Vec<Value> =
        serde_json::from_slice(&agent.get(&format!("/v1/health/service/{service}")).body).unwrap();
    let container =
        |it: &Value| it["Service"]["ID"].as_str().unwrap().split(':').nth(1).unwrap().to_owned();
    all.into_iter().map(|it| (container(&it), it)).collect()
}

fn own_check(instance: &Value) -> &Value {
    instance["Checks"].as_array().unwrap().iter().find(|it| it["Name"] == "Container").unwrap()
}

#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn a_container_is_in_dns_while_it_is_healthy_and_a_bad_label_affects_only_its_own() {
    let (engine, agent) = (
        Docker::start(),
        Agent::start(&["-dev", "-containers", "-hcl", "check_update_interval = \"0s\""]),
    );
    let (service, label) = (&engine.name, format!("SERVICE_NAME={}", engine.name));
    let bad = engine.run("bad", &["-p", "80", "-l", &label, "-e", "SERVICE_CHECK_HTTP=x"], &[]);
    let health = ["--health-cmd=test -f /up", "--health-interval=200ms", "--health-retries=1"];
    let options = [
        &["-p", "80", "-l", &label, "-e", "SERVICE_CHECK_TCP=true", "-e", "SERVICE_KEY=hidden"],
        &health[..],
    ];
    let web = engine.run("web", &options.concat(), &["httpd", "-f"]);
    let is = |text: &str, count| {
        eventually(text, || {
            let says = instances(&agent, service)
                .get(&web)
                .is_some_and(|it| own_check(it)["Output"].as_str().unwrap().contains(text));
            says && answer_count(&agent.dns(&question(&format!("{service}.service.consul"))))
                == count
        });
    };
    is("HEALTHCHECK", 0);
    docker(&["exec", &web, "touch", "/up"]);
    is("passes its HEALTHCHECK", 1);
    let port = instances(&agent, service)[&web]["Service"]["Port"].to_string();
    assert!(docker(&["port", &web]).contains(&format!("0.0.0.0:{port}")));

    let listed = String::from_utf8(agent.cli(&["containers"]).stdout).unwrap();
    let problem = format!("{bad}: port 80: SERVICE_CHECK_HTTP must be a path");
    assert!(listed.contains(&format!("127.0.0.1:{port}")) && listed.contains(&problem), "{listed}");
    let node = instances(&agent, service)[&web]["Node"]["Node"].as_str().unwrap().to_owned();
    assert!(agent.get(&format!("/ui/dc1/nodes/{node}")).text().contains(&problem));
    assert!(!(agent.log() + agent.get("/v1/agent/services").text()).contains("hidden"));

    docker(&["pause", &web]);
    is("is paused", 0);
    docker(&["unpause", &web]);
    is("passes its HEALTHCHECK", 1);
    docker(&["kill", "--signal=TERM", &web]);
    is("is stopping", 0);
    docker(&["kill", &web]);
    eventually("a stopped container leaves", || instances(&agent, service).is_empty());

    let script = "until test -f /end; do sleep 0.1; done; exit 3";
    let job = engine.run("job", &["-p", "80", "-l", &label], &["sh", "-c", script]);
    eventually("the job is registered", || instances(&agent, service).contains_key(&job));
    // The container may end before the command does.
    clean_command("docker").args(["exec", &job, "touch", "/end"]).output().unwrap();
    eventually("a crash is shown", || {
        own_check(&instances(&agent, service)[&job])["Output"].to_string().contains("exit code 3")
    });
    docker(&["rm", &job]);
    eventually("a removed container leaves", || instances(&agent, service).is_empty());
}

#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn the_list_says_that_the_token_hides_a_service() {
    let acl = r#"-hcl=acl { enabled = true, default_policy = "deny"
        tokens { initial_management = "root", container_registration = "root", agent_recovery = "own" } }"#;
    let (engine, mut agent) = (Docker::start(), Agent::prepare(&["-dev", "-containers", acl]));
    agent.token = Some("root".to_owned());
    agent.spawn();
    agent.wait_until_ready();
    let service = engine.named("service");
    let web = engine.run("web", &["-p", "80", "-l", &format!("SERVICE_NAME={service}")], &[]);
    let list = |token| agent.run(&["containers", "-token", token]);
    eventually("the container is registered", || list("root").contains(&service));

    let hint = format!("{web}: it has a service for which your token lacks service:read");
    let hidden = list("own");
    assert!(hidden.contains(&hint) && !hidden.contains(&service), "{hidden}");
    assert!(!list("root").contains(&hint));
}

#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn a_docker_check_has_the_exit_code_and_the_output_of_its_program_and_runs_one_at_a_time() {
    let (engine, agent) = (Docker::start(), Agent::start(&["-dev", "-enable-script-checks"]));
    let name = engine.run("app", &["--network=none"], &[]);
    let cases = [
        (&*name, "echo out; echo err >&2", "20s", "passing", "out\n"),
        (&name, "echo why >&2; exit 1", "20s", "warning", "why\n"),
        (&name, "exit 2", "20s", "critical", ""),
        (&name, "sleep 777", "2s", "critical", "has timed out, and has not ended"),
        (&engine.named("absent"), "exit 0", "20s", "critical", "there is no such container"),
    ];
    for (container, script, timeout, ..) in cases {
        let check = json!({ "Name": script, "DockerContainerID": container, "Args": ["sh", "-c", script],
            "Interval": "1s", "Timeout": timeout, "Status": "warning" });
        assert_eq!(agent.put("/v1/agent/check/register", check.to_string()).status, 200);
    }
    for (_, script, _, status, output) in cases {
        eventually(script, || {
            let checks: Value =
                serde_json::from_slice(&agent.get("/v1/agent/checks").body).unwrap();
            checks[script]["Status"] == status
                && checks[script]["Output"].as_str().unwrap().contains(output)
        });
    }
    assert_eq!(docker(&["top", &name]).matches("sleep 777").count(), 1);
}

/// `CONTAINER_OPERATIONS` sets the number of operations.
#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn the_catalog_equals_the_engines_list_after_crashes_of_the_agent_and_cut_connections() {
    let engine = Docker::start();
    let socket = engine.dir().join("engine.sock");
    let proxy = Proxy::start(&socket);
    let settings =
        format!("containers {{ enabled = true  endpoint = {socket:?}  keep_failed = \"1s\" }}");
    let mut agent =
        Agent::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", "-hcl", &settings]);
    let (service, label) = (&engine.name, format!("SERVICE_NAME={}", engine.name));
    let start = |name: String| engine.run(&name, &["--init", "-p", "80", "-l", &label], &[]);
    let steady: Vec<_> = (0..2).map(|n| start(format!("steady{n}"))).collect();
    let changing: Vec<_> = (0..5).map(|n| start(n.to_string())).collect();
    let versions = |agent: &Agent| {
        let all = instances(agent, service);
        let version =
            |it: &Value| [&it["Service"], own_check(it)].map(|it| it["ModifyIndex"].clone());
        steady.iter().map(|it| all.get(it).map(version)).collect::<Vec<_>>()
    };
    eventually("all are registered", || instances(&agent, service).len() == 7);
    let (before, mut rng) = (versions(&agent), Rng::new(1));

    for n in 0..env::var("CONTAINER_OPERATIONS").map_or(20, |it| it.parse().unwrap()) {
        match n % 20 {
            3 => agent.kill(),
            7 => agent.spawn(),
            12 => proxy.set_open(false),
            18 => {
                agent.wait_until_ready();
                eventually("the diagnosis names the engine", || {
                    agent.get("/v1/operator/diagnose").text().contains("engine_unreachable")
                });
                proxy.set_open(true);
            }
            _ => {}
        }
        let name = &changing[rng.below(5) as usize];
        let operations: &[_] = match &*docker(&["inspect", "--format={{.State.Status}}", name]) {
            "running" => &["stop", "kill", "pause", "restart"],
            "paused" => &["unpause"],
            _ => &["start"],
        };
        docker(&[operations[rng.below(operations.len() as u64) as usize], name]);
    }
    let line = |it: &str| {
        let port = it.split_once("0.0.0.0:").unwrap().1.split_once("->").unwrap().0;
        format!("{} {port} {}", it.split(' ').next().unwrap(), it.ends_with("running"))
    };
    let listed = docker(&[
        "ps",
        &format!("--filter=name={service}"),
        "--format={{.Names}} {{.Ports}} {{.State}}",
    ]);
    let mut listed: Vec<_> = listed.lines().map(line).collect();
    listed.sort();
    eventually(&format!("the catalog has {listed:?}"), || {
        let line = |(name, it): (String, Value)| {
            format!("{name} {} {}", it["Service"]["Port"], own_check(&it)["Status"] == "passing")
        };
        instances(&agent, service).into_iter().map(line).eq(listed.iter().cloned())
    });
    assert_eq!(versions(&agent), before, "the rows of healthy containers have changed");
}

/// Passes connections on to the engine while it is open. It then has those that it must cut.
struct Proxy(Arc<Mutex<Option<Vec<UnixStream>>>>);

impl Proxy {
    fn start(path: &Path) -> Self {
        let (listener, shared) =
            (UnixListener::bind(path).unwrap(), Arc::new(Mutex::new(Some(Vec::new()))));
        let this = Self(Arc::clone(&shared));
        thread::spawn(move || {
            for client in listener.incoming().map(Result::unwrap) {
                let Some(open) = &mut *shared.lock().unwrap() else { continue };
                let engine = UnixStream::connect("/var/run/docker.sock").unwrap();
                for (from, to) in [(&client, &engine), (&engine, &client)] {
                    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                    thread::spawn(move || {
                        _ = io::copy(&mut from, &mut to);
                        _ = to.shutdown(Shutdown::Both);
                    });
                }
                open.push(client);
            }
        });
        this
    }

    fn set_open(&self, is_open: bool) {
        let connections = std::mem::replace(&mut *self.0.lock().unwrap(), is_open.then(Vec::new));
        connections.into_iter().flatten().for_each(|it| _ = it.shutdown(Shutdown::Both));
    }
}
