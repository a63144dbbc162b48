//! The images and the Compose example in `server/packaging`, on a real engine.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use tribune_base::rng::Rng;
use tribune_tests::agent::{binary, root};
use tribune_tests::child::clean_command;
use tribune_tests::docker::{Docker, docker, output};

fn build_image(engine: &Docker, options: &[&str]) -> Command {
    let mut build = clean_command(root().join("server/packaging/build-image"));
    build.env("ENGINE", "docker").env("VERSION", &engine.name).args(options).arg(binary());
    build
}

/// Runs a command until its output is as wanted. Containers start slowly on a busy machine.
fn wait_for(command: &mut Command, is_wanted: impl Fn(&str) -> bool) {
    let start = Instant::now();
    loop {
        let output = command.output().unwrap();
        if is_wanted(&String::from_utf8_lossy(&output.stdout)) {
            return;
        }
        assert!(start.elapsed() < Duration::from_secs(120), "{command:?}: {output:?}");
        thread::sleep(Duration::from_millis(500));
    }
}

/// Makes an image of this machine's programs, since no registry need be reachable.
fn base_image(engine: &Docker) -> String {
    let (root, image) = (engine.dir().join("base"), engine.named("base"));
    let script = r#"mkdir -p "$0/bin" "$0/usr/bin" "$0/tmp" && cp "$(command -v docker-init)" "$0/usr/bin/tini" &&
        cp /bin/sh "$0/bin" && cp /bin/busybox "$0/usr/bin/wget" && chmod 1777 "$0/tmp" && for name in "$@"; do
            program=$(readlink -f "$(command -v "$name")") && cp "$program" "$0/usr/bin/$name" || exit
            ldd "$program" | grep -o '/[^ ]*' | xargs cp --parents -nL -t "$0"
        done; true"#;
    let programs = ["chown", "curl", "grep", "id", "ln", "mkdir", "setpriv", "stat"];
    output(clean_command("sh").args(["-c", script]).arg(&root).args(programs));
    fs::copy(binary(), root.join("program")).unwrap();
    output(clean_command("sh").args(["-c", r#"ldd "$0/program" | grep -o '/[^ ]*' | xargs cp --parents -L -t "$0"; rm "$0/program""#]).arg(&root));
    engine.import(&root, &image, "CMD []");
    image
}

#[test]
#[ignore = "needs a Docker engine and busybox-static: use .ci/run processes"]
fn the_second_image_has_the_conventions_of_consuls() {
    let engine = Docker::start();
    let image = output(build_image(&engine, &["--consul"]).env("BASE", base_image(&engine)));
    let [config, data] = ["config", "data"].map(|it| engine.dir().join(it));
    [&config, &data].iter().for_each(|it| fs::create_dir(it).unwrap());
    fs::write(config.join("web.json"), r#"{"service": {"name": "web"}}"#).unwrap();
    let mounts = [
        format!("-v={}:/consul/config:ro", config.display()),
        format!("-v={}:/consul/data", data.display()),
    ];
    let variables =
        ["-e=CONSUL_BIND_INTERFACE=eth0", r#"-e=CONSUL_LOCAL_CONFIG={"datacenter": "eu"}"#];
    let server = [
        "agent",
        "-server",
        "-bootstrap-expect",
        "1",
        "-data-dir=/consul/data",
        "-config-dir=/consul/config",
    ];
    let cases: [(&[&str], &[&str], &[&str]); 3] = [
        (&[], &[], &[r#""DevMode": true"#]),
        (&[], &["consul", "agent", "-dev"], &[r#""DevMode": true"#]),
        (
            &[&mounts[0], &mounts[1], variables[0], variables[1]],
            &server,
            &[r#""Datacenter": "eu""#, r#""Services": "1""#],
        ),
    ];
    for (n, (options, arguments, wanted)) in cases.into_iter().enumerate() {
        let name = engine.named(&n.to_string());
        docker(&[&["run", "-d", "--name", &name], options, &[&image], arguments].concat());
        let exec = |line: &str| {
            let mut command = clean_command("docker");
            command.args(["exec", &name, "sh", "-c", line]);
            command
        };
        let mut itself = exec("curl -s 127.0.0.1:8500/v1/agent/self?pretty");
        wait_for(&mut itself, |it| {
            wanted.iter().all(|text| it.to_lowercase().contains(&text.to_lowercase()))
        });
        wait_for(&mut exec("consul members"), |it| it.contains("alive"));
        wait_for(&mut exec(ATTEMPT), |it| it == "truefalse");
        let processes = docker(&["top", &name, "-o", "uid,pid,comm"]);
        assert!(
            processes.lines().any(|it| it.trim().starts_with("100 ") && it.ends_with("tribune")),
            "{processes}"
        );
        docker(&["stop", &name]);
        assert_eq!(docker(&["inspect", "--format={{.State.ExitCode}}", &name]), "0");
    }
    let run = |arguments: &[&str]| {
        docker(&[&["run", "--rm", "--name", &engine.named("once"), &image], arguments].concat())
    };
    assert!(run(&["version"]).starts_with("Tribune v"));
    assert_eq!(run(&["id", "-u"]), "0");
}

/// Two sessions try one lock. The second attempt does not wait for an hour.
const ATTEMPT: &str = r#"cd /tmp; for n in 1 2; do
    id=$(curl -sX PUT 127.0.0.1:8500/v1/session/create | grep -o '[0-9a-f-]\{36\}') || exit
    printf %s $(curl -m 20 -sX PUT "127.0.0.1:8500/v1/kv/lock$$?acquire=$id&wait=1h")
done"#;

/// Each container gets the lowest free address, so the server that had the lowest one starts last.
fn order_for_other_addresses<'a>(
    mut servers: [(&'a str, String); 3],
    rng: &mut Rng,
) -> [&'a str; 3] {
    servers.sort_by(|a, b| b.1.cmp(&a.1));
    rng.shuffle(&mut servers[..2]);
    servers.map(|it| it.0)
}

/// `COMPOSE_ROUNDS` sets how often all containers are replaced, and `COMPOSE` the program.
#[test]
#[ignore = "needs a Docker engine, docker-compose and busybox-static: use .ci/run processes"]
fn the_compose_example_finds_its_service_and_keeps_its_data_and_voters_at_other_addresses() {
    let engine = Docker::start();
    let (image, dir) = (output(&mut build_image(&engine, &[])), engine.dir().join("compose"));
    fs::create_dir(&dir).unwrap();
    for file in ["compose.yaml", "up"] {
        fs::copy(root().join("server/packaging/compose").join(file), dir.join(file)).unwrap();
    }
    let busybox = engine.named("etc");
    fs::create_dir(engine.dir().join("busybox/etc")).unwrap();
    engine.import(&engine.dir().join("busybox"), &busybox, "CMD []");
    let program = env::var("COMPOSE").unwrap_or_else(|_| "docker-compose".into());
    let net = format!("10.85.{}", 1 + std::process::id() % 250);
    let variables = [
        ("COMPOSE", &*program),
        ("COMPOSE_PROJECT_NAME", &engine.name),
        ("NET", &net),
        ("UI_PORT", "0"),
        ("TRIBUNE_IMAGE", &image),
        ("BUSYBOX_IMAGE", &busybox),
    ];
    let command = |program: &Path, arguments: &[&str]| {
        let mut command = clean_command(program);
        command.current_dir(&dir).envs(variables).args(arguments);
        command
    };
    let compose = |arguments: &[&str]| output(&mut command(Path::new(&program), arguments));
    let exec = |service: &str, arguments: &[&str]| {
        let token = "-e=CONSUL_HTTP_TOKEN_FILE=/var/lib/tribune/management.token";
        command(
            Path::new("docker"),
            &[&["exec", token, &compose(&["ps", "-q", service])], arguments].concat(),
        )
    };
    let addresses_once_ready = || {
        wait_for(&mut exec("client", &["nslookup", "-type=a", "web.service.consul"]), |it| {
            it.matches(&format!("Address: {net}.")).count() == 3
        });
        let addresses = ["server1", "server2", "server3"].map(|it| {
            let format = "--format={{range .NetworkSettings.Networks}}{{.IPAddress}}:8300{{end}}";
            (it, docker(&["inspect", format, &compose(&["ps", "-q", it])]))
        });
        wait_for(&mut exec("server1", &["tribune", "operator", "raft", "list-peers"]), |list| {
            let is_voter = |(name, address): &(&str, String)| {
                list.lines()
                    .any(|it| it.starts_with(name) && it.contains(address) && it.contains("true"))
            };
            addresses.iter().all(is_voter) && list.lines().count() == 4
        });
        addresses
    };
    output(&mut command(&dir.join("up"), &[]));
    let (mut addresses, mut rng) = (addresses_once_ready(), Rng::new(1));
    for round in 0..env::var("COMPOSE_ROUNDS").map_or(1, |it| it.parse().unwrap()) {
        wait_for(
            &mut exec("server2", &["tribune", "kv", "put", &format!("round/{round}"), "kept"]),
            |it| it.contains("Success"),
        );
        // `down` would also remove the empty network, which Docker sometimes refuses (moby/moby#43286).
        compose(&["rm", "--stop", "--force"]);
        assert_eq!(compose(&["ps", "--all", "-q"]), "");
        for server in order_for_other_addresses(addresses.clone(), &mut rng) {
            compose(&["up", "-d", server]);
        }
        compose(&["up", "-d"]);
        let moved = addresses_once_ready();
        assert_ne!(moved, addresses);
        addresses = moved;
        wait_for(&mut exec("server3", &["tribune", "kv", "get", "-recurse", "round/"]), |it| {
            it.matches("kept").count() == round + 1
        });
    }
}
