//! Tests of `tribune lock`, `tribune elect` and `tribune exec`.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Child, ChildStdout, Stdio};

use tribune_tests::agent::{Agent, binary, eventually, signal};
use tribune_tests::child::clean_command;

/// A command that is killed when the value is dropped.
struct Background {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Background {
    fn start(agent: &Agent, args: &[&str]) -> Self {
        let mut command = clean_command(binary());
        command.args(args).env("CONSUL_HTTP_ADDR", agent.http.to_string());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        Self { lines: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    /// `None`: the command and all its children have ended.
    fn line(&mut self) -> Option<String> {
        self.lines.next().map(Result::unwrap)
    }

    fn token(&mut self) -> u64 {
        self.line().unwrap().parse().unwrap()
    }

    fn exit_code(mut self) -> Option<i32> {
        assert_eq!(self.line(), None);
        self.child.wait().unwrap().code()
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

/// Prints the token, and starts a process that tells if it was not stopped.
const WORK: &str = "echo $TRIBUNE_FENCING_TOKEN; (sleep 60; echo survived) & wait";

/// Starts an agent, and waits until its node can have sessions.
fn agent(args: &[&str]) -> Agent {
    let agent = Agent::start(&[&["-dev"], args].concat());
    eventually("the node is registered", || agent.get("/v1/catalog/nodes").text().contains("n1"));
    agent
}

#[track_caller]
fn check(agent: &Agent, line: &str, code: i32, text: &str) {
    let output = agent.cli(&line.split(' ').collect::<Vec<_>>());
    let all = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.code() == Some(code) && all.contains(text),
        "{line}: {}: {all}",
        output.status
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn lock_reports_the_results_of_its_command_and_cleans_up() {
    let agent = agent(&[]);
    check(&agent, "lock l", 1, "Key prefix and child command must be specified");
    check(&agent, "lock -n=0 l true", 1, "Lock holder limit must be positive");
    check(&agent, "lock -try=1ms l printenv CONSUL_LOCK_HELD", 0, "true");
    check(&agent, "lock l false", 1, "Error running handler: exit status 1");
    check(&agent, "lock -n=2 -child-exit-code l false", 2, "exit status 1");
    check(&agent, "lock -shell=false l /nope", 1, "no such file");
    assert_eq!(agent.get("/v1/kv/l?recurse").status, 404);
    assert_eq!(agent.get("/v1/session/list").text().trim(), "[]");
    // A failed release does not hide the code of the command.
    let line = format!("kill -KILL {}; exit 7", agent.pid());
    assert_eq!(agent.cli(&["lock", "l", &line]).status.code(), Some(7));
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_command_of_a_killed_holder_ends_and_the_next_one_gets_a_greater_token() {
    let agent = agent(&[]);
    let mut first = Background::start(&agent, &["lock", "-ttl=4s", "-lock-delay=0s", "l", WORK]);
    let token = first.token();
    check(&agent, "lock -timeout=50ms l true", 1, "timeout during lock acquisition");
    check(&agent, "lock -n=2 l true", 1, "does not match semaphore use");
    let mut second = Background::start(&agent, &["lock", "l", WORK]);
    signal(&first.child, "KILL");
    assert_eq!(first.exit_code(), None);
    assert!(token < second.token());
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_command_is_killed_if_the_session_cannot_be_renewed() {
    let agent = agent(&[]);
    let args = ["lock", "-ttl=2s", "-lock-delay=1s", "-shell", "l", "trap '' TERM;", WORK];
    let mut holder = Background::start(&agent, &args);
    holder.token();
    agent.signal("STOP");
    assert_eq!(holder.exit_code(), Some(1));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_semaphore_has_no_more_holders_than_its_limit() {
    let agent = agent(&[]);
    let start = || Background::start(&agent, &["lock", "-n=2", "s", WORK]);
    let mut holders = [start(), start()];
    assert!(holders.iter_mut().all(|it| it.line().is_some()));
    let mut third = start();
    check(&agent, "lock -n=2 -timeout=50ms s true", 1, "timeout during lock acquisition");
    check(&agent, "lock -n=3 s true", 1, "semaphore limit conflict (lock: 2, local: 3)");
    check(&agent, "lock s true", 1, "does not match lock use");
    signal(&holders[0].child, "TERM");
    assert!(third.line().is_some());
    // The job is not done, but systemd must not see a failed stop.
    assert_eq!(holders[0].child.wait().unwrap().signal(), Some(15));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_leader_whose_session_ends_stops_its_command_and_is_elected_again() {
    let agent = agent(&[]);
    let args = ["elect", "-id=one", "-lock-delay=0s", "db", "--", "sh", "-c", WORK];
    let mut leader = Background::start(&agent, &args);
    let token = leader.token();
    eventually("the leader is shown", || {
        agent.cli(&["elect", "db"]).stdout.starts_with(b"one has led db since 2")
    });
    let sessions: serde_json::Value =
        serde_json::from_slice(&agent.get("/v1/session/list").body).unwrap();
    agent.put(&format!("/v1/session/destroy/{}", sessions[0]["ID"].as_str().unwrap()), "");
    assert!(token < leader.token());
    signal(&leader.child, "INT");
    assert_eq!(leader.exit_code(), Some(0));
    check(&agent, "elect db", 2, "db has no leader");
    check(&agent, "elect db -- false", 1, "Elected: n1 (pid ");
}

#[test]
#[ignore = "use .ci/run processes"]
fn only_agents_that_allow_it_execute_remote_commands() {
    let agent = agent(&["-hcl=disable_remote_exec=false"]);
    let _other = Agent::start_as("n2", &["-bind=127.0.0.1", &format!("-join={}", agent.lan)]);
    let mut exec = Background::start(&agent, &["exec", "-wait=4s", "-"]);
    exec.child.stdin.take().unwrap().write_all(b"seq 30000; printf end >&2; exit 3").unwrap();
    for n in 1..=30_000 {
        assert_eq!(exec.line().unwrap(), format!("    n1: {n}"));
    }
    for want in [
        "    n1: end",
        "==> n1: finished with exit code 3",
        "1 / 1 node(s) completed / acknowledged",
    ] {
        assert_eq!(exec.line().unwrap(), want);
    }
    assert_eq!(exec.exit_code(), Some(2));
    assert_eq!(agent.get("/v1/kv/_rexec?recurse").status, 404);
}
