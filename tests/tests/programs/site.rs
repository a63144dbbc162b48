//! A secure cluster, and the programs beside its client agent.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use serde_json::Value;
use tribune_tests::agent::{Agent, Response, root, scratch, target};
use tribune_tests::child::clean_command;
use tribune_tests::dns;
use tribune_tests::secure::{self, Founder};

/// A server, a client agent, and the directory in which programs run.
pub(crate) struct Site {
    pub(crate) founder: Founder,
    pub(crate) client: Agent,
    pub(crate) dir: PathBuf,
}

/// A program that runs until the value is dropped. If the test fails, the end of its log is shown.
pub(crate) struct Daemon {
    child: Child,
    log: PathBuf,
}

impl Site {
    pub(crate) fn start() -> Self {
        let founder = Founder::start();
        let site = Self { client: founder.join_client("c1"), founder, dir: scratch() };
        let token = site.founder.new_token(
            r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "read" }"#,
        );
        site.call("PUT", "/v1/agent/token/dns", &format!(r#"{{"Token":"{token}"}}"#));
        site
    }

    /// Starts another client agent, which serves HTTPS.
    pub(crate) fn join_with_https(&self, name: &str) -> Agent {
        let mut agent = secure::prepare(name, &[&self.founder.join[0], &self.founder.join[1]]);
        agent.arguments.retain(|it| !it.starts_with("-https-port"));
        agent.use_https();
        agent.spawn();
        self.founder.wait_for(&agent);
        agent
    }

    /// Sends a request with the management token to the client agent, which must accept it.
    pub(crate) fn call(&self, method: &str, path: &str, body: &str) -> Response {
        let separator = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{separator}token={}", self.founder.token);
        let response = self.client.call(method, &path, body.as_bytes());
        assert_eq!(response.status, 200, "{method} {path}: {}", response.text());
        response
    }

    pub(crate) fn read(&self, path: &str) -> Value {
        self.call("GET", path, "").text().parse().unwrap()
    }

    /// Returns whether the client agent has an address for this name.
    pub(crate) fn resolves(&self, name: &str) -> bool {
        0 < dns::answer_count(&self.client.dns(&dns::question(name)))
    }

    pub(crate) fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.join(file), text).unwrap();
    }

    /// Prepares a [`program`] that uses the client agent.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = program(&self.dir, line);
        command.env("DOCKER_HOST", self.no_docker());
        command.env("CONSUL_HTTP_ADDR", self.client.http.to_string());
        command
    }

    /// The address of a socket that does not exist.
    pub(crate) fn no_docker(&self) -> String {
        format!("unix://{}/no-docker.sock", self.dir.display())
    }

    pub(crate) fn spawn(&self, line: &str) -> Daemon {
        Daemon::start(&mut self.command(line))
    }
}

/// Prepares an installed program that runs in `dir`. `line` has its name and its arguments. It inherits no environment.
pub(crate) fn program(dir: &Path, line: &str) -> Command {
    let mut words = line.split(' ');
    let program = installed().join("bin").join(words.next().unwrap());
    assert!(program.exists(), "{} is missing: use tests/run-programs", program.display());
    let mut command = clean_command(program);
    command.args(words).current_dir(dir).stdin(Stdio::null()).env_clear();
    command.env("PATH", "/usr/bin:/bin").env("HOME", dir).env("TMPDIR", dir);
    command.env("CHECKPOINT_DISABLE", "1");
    command
}

impl Daemon {
    pub(crate) fn start(command: &mut Command) -> Self {
        let log = command.get_current_dir().unwrap().join("daemon.log");
        let file = File::create(&log).unwrap();
        Self { child: command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap(), log }
    }
}

impl Drop for Daemon {
    #[allow(clippy::print_stderr, reason = "the log explains the failure of a test")]
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        if thread::panicking() {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let lines: Vec<_> = log.lines().collect();
            eprintln!("{}", lines[lines.len().saturating_sub(60)..].join("\n"));
        }
    }
}

/// Runs a command that must succeed, and returns its output.
#[track_caller]
pub(crate) fn output(command: &mut Command) -> String {
    let ended = command.output().unwrap();
    let [out, err] = [ended.stdout, ended.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(ended.status.success(), "{:?}: {}\n{out}\n{err}", command.get_args(), ended.status);
    out
}

/// The directory into which `tests/run-programs` installs.
pub(crate) fn installed() -> PathBuf {
    target().join("programs")
}

/// The code of the first block that contains `text`, on a page of the book.
pub(crate) fn code_block(page: &str, text: &str) -> String {
    let page = fs::read_to_string(root().join(page)).unwrap();
    let block = page.split("```").skip(1).step_by(2).find(|it| it.contains(text)).unwrap();
    block.split_once('\n').unwrap().1.to_owned()
}
