//! `haproxy` as one line under `tribune template`, which is process 1. `TRIBUNE_ROUNDS` sets the number of changes.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::time::Duration;
use std::{env, fs, thread};

use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::{Running, Workplace};
use tribune_tests::docker::{Docker, docker, output};
use tribune_tests::ports::Ports;

const TEMPLATE: &str = r#"
global
  maxconn 100
  nbthread 1
listen web
  bind FRONT
  mode http
  timeout connect 3m
  timeout client 3m
  timeout server 3m
  http-request return status 200 content-type text/plain string v{{ keyOrDefault "n" "0" }} unless { path /slow }
  server slow BACK
"#;

/// `haproxy` drains after SIGUSR1, and not after SIGTERM.
const ARGUMENTS: [&str; 7] = [
    "template",
    "-template=in:out",
    "-exec=haproxy -W -f out",
    "-exec-reload-signal=SIGUSR2",
    "-kill-signal=SIGTERM",
    "-exec-kill-signal=SIGUSR1",
    "-exec-kill-timeout=3m",
];

fn request(front: SocketAddr, path: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect(front)?;
    stream.set_read_timeout(Some(Duration::from_secs(180)))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    Ok(stream)
}

/// Changes the file under load, twice in each round. Then one request is under way during SIGTERM.
fn check(start: impl FnOnce(&Workplace) -> Command, terminate: impl FnOnce(&Running)) {
    let (agent, ports, back) =
        (Agent::dev(), Ports::reserve(), TcpListener::bind("127.0.0.1:0").unwrap());
    let (place, front) =
        (Workplace::new(agent.http), SocketAddr::from(([127, 0, 0, 1], ports.list()[0])));
    let template = TEMPLATE.replace("BACK", &back.local_addr().unwrap().to_string());
    place.write("in", template.replace("FRONT", &front.to_string()));
    let mut running =
        place.start(start(&place).args(ARGUMENTS).arg(format!("-consul-addr={}", agent.http)));
    let get =
        || request(front, "/").and_then(io::read_to_string).unwrap_or_else(|it| it.to_string());
    let served = || {
        let answer = get();
        assert!(answer.contains(" 200 OK"), "a request is lost: {answer:?}");
        answer
    };
    eventually("HAProxy serves", || get().ends_with("v0"));
    thread::scope(|scope| {
        let (_changing, end) = mpsc::channel::<()>();
        scope.spawn(move || {
            while end.try_recv() == Err(TryRecvError::Empty) {
                served();
                thread::sleep(Duration::from_millis(1));
            }
        });
        for n in 1..=env::var("TRIBUNE_ROUNDS").map_or(8, |it| it.parse::<u32>().unwrap()) {
            // Such a pair of changes would bring the second signal during the reload.
            agent.put("/v1/kv/n", "0");
            thread::sleep(Duration::from_millis(10 * u64::from(n % 8)));
            agent.put("/v1/kv/n", n.to_string());
            eventually(&format!("change {n} is served"), || served().ends_with(&format!("v{n}")));
        }
    });
    let slow = request(front, "/slow").unwrap();
    let mut instance = back.accept().unwrap().0;
    assert_ne!(instance.read(&mut [0; 1024]).unwrap(), 0);
    terminate(&running);
    running.expect("Exiting Master process");
    instance.write_all(b"HTTP/1.0 200 OK\r\nContent-Length: 4\r\n\r\nlate").unwrap();
    assert!(io::read_to_string(slow).unwrap().ends_with("late"));
    assert_eq!(running.wait(), Some(12));
}

#[test]
#[ignore = "needs haproxy and namespaces: use .ci/run processes"]
fn haproxy_in_a_namespace_loses_no_request() {
    let start = |place: &Workplace| {
        let mut command = clean_command("unshare");
        command.args(["--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.arg(binary()).current_dir(&place.dir);
        command
    };
    check(start, |it| {
        _ = output(clean_command("pkill").args(["-P", &it.child.id().to_string()]));
    });
}

#[test]
#[ignore = "needs haproxy, a Docker engine and busybox-static: use .ci/run processes"]
fn haproxy_in_a_container_loses_no_request() {
    let engine = Docker::start();
    let (name, root) = (engine.named("proxy"), engine.dir().join("proxy"));
    let start = |place: &Workplace| {
        let script = r#"mkdir -p "$0/bin"; cp -L "$1" "$0/bin/tribune"; cp -L /bin/sh "$(command -v haproxy)" "$0/bin"
            for it in "$0"/bin/*; do ldd "$it"; done | grep -o '/[^ ]*' | sort -u | xargs cp --parents -L -t "$0""#;
        output(clean_command("sh").args(["-ec", script]).arg(&root).arg(binary()));
        fs::copy(place.dir.join("in"), root.join("in")).unwrap();
        engine.import(&root, &name, r#"ENTRYPOINT ["/bin/tribune"]"#);
        let mut command = clean_command("docker");
        command.args(["run", "--network=host", "--name", &name, &name]);
        command
    };
    check(start, |_| _ = docker(&["kill", "--signal=TERM", &name]));
}

/// `haproxy` blocks its signals for a reload, and then discards those that have arrived. That may take long on a busy machine.
#[test]
#[ignore = "needs python3: use .ci/run processes"]
fn a_stop_waits_for_a_reload_that_blocks_its_signals() {
    const PROGRAM: &str = r#"
import os, time
from signal import *

def reload(*_):
    pthread_sigmask(SIG_BLOCK, [SIGUSR1, SIGUSR2])
    os.write(1, b"the reload has begun\n")
    time.sleep(4)
    signal(SIGUSR1, SIG_IGN)
    signal(SIGUSR1, stop)
    pthread_sigmask(SIG_UNBLOCK, [SIGUSR1, SIGUSR2])

def stop(*_):
    os.write(1, b"the program drains\n")
    os._exit(0)

signal(SIGUSR1, stop)
signal(SIGUSR2, reload)
os.write(1, b"the program runs\n")
while True:
    time.sleep(1)
"#;
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", r#"{{ keyOrDefault "n" "0" }}"#);
    place.write("program.py", PROGRAM);
    let arguments = ARGUMENTS.join("\n").replace("haproxy -W -f out", "python3 program.py");
    let running = place.spawn("template", &Vec::from_iter(arguments.lines().skip(1)));
    running.expect("the program runs");
    agent.put("/v1/kv/n", "1");
    running.expect("the reload has begun");
    running.signal("TERM");
    running.ends(12, "the program drains");
}
