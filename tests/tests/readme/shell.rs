//! Runs the examples of a page.

use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

use tribune_tests::agent::{binary, root, scratch, simulator};
use tribune_tests::child::clean_command;
use tribune_tests::docker::Docker;

use crate::example::Example;
use crate::page::{Block, Page};

/// Runs the blocks of a page in their order, in one shell.
pub(crate) fn run(page: &Page) {
    let (blocks, dir) = (page.blocks(), checkout());
    let uses = |text| blocks.iter().flat_map(Block::visible_commands).any(|it| it.contains(text));
    if uses("-p tribune-sim") {
        symlink(simulator(), dir.join("bin/simulator")).unwrap();
        symlink(root().join("sim"), dir.join("sim")).unwrap();
    }
    let engine = uses("docker ").then(Docker::start);
    let mut shell = Shell::start(&dir, engine.as_ref());
    for block in &blocks {
        if !shell.run_block(block) {
            break;
        }
    }
    let problems = shell.finish();
    let mut logs = clean_command("sh");
    let logs = logs.args(["-c", "tail -n 10 *.log data/*.log"]).current_dir(&dir).output().unwrap();
    let logs = String::from_utf8_lossy(&logs.stdout);
    assert!(problems.is_empty(), "\n{}\n{logs}", problems.join("\n"));
    fs::remove_dir_all(dir).unwrap();
}

/// A Bash that runs one step after the other, and prints the exit code of each.
struct Shell {
    child: Child,
    statuses: Lines<BufReader<ChildStdout>>,
    dir: PathBuf,
    /// The machine on which steps run, if not in this shell.
    host: Option<String>,
    step_count: usize,
    problems: Vec<String>,
}

impl Shell {
    fn start(dir: &Path, engine: Option<&Docker>) -> Self {
        let mut command = isolated("timeout");
        command.args(["300", "bash"]).current_dir(dir);
        command.env("PYTHONPATH", root().join("target/grpcio")).env("CURL_HOME", dir);
        command.env("REPOSITORY", root()).env("PAGE_DIR", dir);
        if let Some(engine) = engine {
            // Dropping the engine removes all that has this name.
            command.env("COMPOSE_PROJECT_NAME", &engine.name);
        }
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child = child.spawn().expect("`timeout` and `bash` are installed");
        let statuses = BufReader::new(child.stdout.take().unwrap()).lines();
        let (dir, problems) = (dir.to_owned(), Vec::new());
        let mut this = Self { child, statuses, dir, host: None, step_count: 0, problems };
        this.run_script("set -m -o pipefail; PATH=$PWD/bin:$PWD/target/release:$PATH");
        this
    }

    /// Returns whether the page can go on.
    fn run_block(&mut self, block: &Block) -> bool {
        match block {
            Block::Commands(commands) | Block::Hidden(commands) => self.run_script(commands),
            // Use a subshell, because the reader uses a second terminal, which numbers its jobs separately.
            Block::Background(commands) => {
                self.run_script(&format!("({commands}) > background.log 2>&1 & disown\n{READY}"))
            }
            Block::Console(examples) => examples.iter().all(|it| self.run_example(it)),
            Block::File { path, text } => self.run_script(&save(path, text)),
            Block::Configuration(text) => self.run_script(&(save("block.hcl", text) + VALIDATE)),
            Block::Skipped(_) | Block::Shown => true,
            Block::On { hosts, block } => hosts.iter().all(|it| self.run_on(it, block)),
            Block::After(path) => {
                let page = Page::all().into_iter().find(|it| it.path == *path).expect(path);
                page.blocks().iter().all(|it| self.run_block(it))
            }
        }
    }

    fn run_on(&mut self, host: &str, block: &Block) -> bool {
        assert!(can_isolate(), "the hosts of this page need user namespaces");
        self.host = Some(host.to_owned());
        let goes_on = self.run_block(block);
        self.host = None;
        goes_on
    }

    /// Each command must succeed, or the shell ends. On a host, only the shell of this step ends.
    fn run_script(&mut self, script: &str) -> bool {
        let (status, output) = self.run_step(&format!("set -e\n{script}\nset +e"));
        if status != Some(0) {
            self.problems.push(format!("This has failed or not ended:\n{script}\n{output}"));
        }
        status == Some(0)
    }

    /// The page goes on after a wrong output, so that one run shows all of them.
    fn run_example(&mut self, example: &Example) -> bool {
        let patience = Duration::from_secs(if self.problems.is_empty() { 60 } else { 5 });
        let deadline = Instant::now() + patience;
        loop {
            let (status, output) = self.run_step(&example.command);
            if status.is_some_and(|it| example.accepts(it, &output)) {
                return true;
            }
            if status.is_none() || !example.retries || deadline < Instant::now() {
                let Example { command, output: shown, .. } = example;
                self.problems.push(format!(
                    "$ {command}The page shows:\n{shown}With the exit code {status:?}, it prints:\n{output}"
                ));
                return status.is_some();
            }
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Returns the exit code and the output. There is no code if the shell has ended.
    fn run_step(&mut self, commands: &str) -> (Option<u8>, String) {
        // Each step has its own output, because its jobs may go on writing there.
        self.step_count += 1;
        let script = self.dir.join(format!("bin/step-{}", self.step_count));
        let output = script.with_extension("out");
        fs::write(&script, commands).unwrap();
        let program = match &self.host {
            Some(host) => format!("\"$REPOSITORY/tests/tests/readme/hosts\" {host}"),
            None => "source".to_owned(),
        };
        let line = format!("{program} {script:?} < /dev/null > {output:?} 2>&1; echo $?\n");
        let sent = self.child.stdin.as_mut().unwrap().write_all(line.as_bytes());
        let status = sent.ok().and_then(|()| self.statuses.next()?.ok()?.parse().ok());
        (status, String::from_utf8_lossy(&fs::read(output).unwrap_or_default()).into_owned())
    }

    fn finish(mut self) -> Vec<String> {
        // This closes the input, which ends the shell.
        self.child.wait().unwrap();
        self.problems
    }
}

fn save(path: &str, text: &str) -> String {
    format!("mkdir -p \"$(dirname {path})\"; cat > {path} <<'END OF FILE'\n{text}END OF FILE\n")
}

/// Creates a directory that looks like the repository after a build, with the binary under test.
fn checkout() -> PathBuf {
    let dir = scratch();
    fs::create_dir_all(dir.join("target/release")).unwrap();
    symlink(binary(), dir.join("target/release/tribune")).unwrap();
    symlink("release", dir.join("target/debug")).unwrap();
    fs::write(dir.join("required.hcl"), r#"data_dir = "data" bind_addr = "127.0.0.1""#).unwrap();
    // Like `curl` in a terminal.
    fs::write(dir.join(".curlrc"), "no-progress-meter").unwrap();
    fs::create_dir(dir.join("bin")).unwrap();
    let cargo = dir.join("bin/cargo");
    fs::write(&cargo, CARGO).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

/// Returns a command that runs `program` in its own network namespace, because the pages use the default
/// ports. All child processes end with the command. Without the necessary privileges, the program runs in
/// the network of the test, where the default ports must be unused.
fn isolated(program: &str) -> Command {
    if can_isolate() { unshared(program) } else { clean_command(program) }
}

pub(crate) fn can_isolate() -> bool {
    unshared("true").output().is_ok_and(|it| it.status.success())
}

fn unshared(program: &str) -> Command {
    let namespaces = ["--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"];
    // Ordinary users may lack `ip` in their path.
    let loopback = "PATH=$PATH:/usr/sbin ip link set lo up && exec \"$0\" \"$@\"";
    let mut command = clean_command("unshare");
    command.args(namespaces).args(["sh", "-c", loopback, program]);
    command
}

/// A replacement for `cargo` that runs the existing binaries, because an optimised build takes minutes.
const CARGO: &str = r#"#!/bin/sh
case "$*" in
'build --release -p tribune-server') ;;
'run -p tribune-server -- '*) shift 4; exec tribune "$@" ;;
'run --profile sim -p tribune-sim -- '*) shift 6; exec simulator "$@" ;;
# For the notices in an image. This script's directory is the first one in the path.
'metadata '* | 'tree '*) PATH=${PATH#*:} exec cargo "$@" ;;
*) exit 64 ;;
esac
"#;

const VALIDATE: &str = "tribune validate required.hcl block.hcl";

/// Waits until the agent has a leader, as a reader would before typing the next command.
const READY: &str =
    "until curl -sf localhost:8500/v1/status/leader | grep 8300; do sleep 0.1; done";
