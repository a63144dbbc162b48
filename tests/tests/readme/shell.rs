//! Runs the examples of a page.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use tribune_tests::agent::{binary, root, scratch, simulator};
use tribune_tests::child::clean_command;

use crate::page::{Block, Page};

/// Runs the blocks of a page in their order, in one shell.
pub(crate) fn run(page: &Page) {
    // Stop at the first failing command, and print each command before its output.
    let mut script = "set -exm -o pipefail; PATH=$PWD/bin:$PWD/target/release:$PATH\n".to_owned();
    for block in page.blocks() {
        script += &match block {
            Block::Commands(commands) => commands,
            // Use a subshell, because the reader uses a second terminal, which numbers its jobs separately.
            Block::Background(commands) => {
                format!("({commands}) > background.log 2>&1 & disown\n{READY}\n")
            }
            Block::Configuration(text) => {
                format!("cat > block.hcl <<'END'\n{text}END\n{VALIDATE}\n")
            }
            Block::Skipped(_) | Block::Shown => continue,
        };
    }

    let dir = checkout();
    if script.contains("-p tribune-sim") {
        symlink(simulator(), dir.join("bin/simulator")).unwrap();
    }
    let mut shell = isolated("timeout");
    shell.args(["300", "bash", "-c", &script]).env("PYTHONPATH", root().join("target/grpcio"));
    let ended = shell.current_dir(&dir).output().expect("`timeout` and `bash` are installed");
    let mut logs = clean_command("sh");
    let logs = logs.args(["-c", "tail -n 20 *.log data/*.log"]).current_dir(&dir).output().unwrap();
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    let (out, err, logs) = (text(&ended.stdout), text(&ended.stderr), text(&logs.stdout));
    assert!(ended.status.success(), "{}\n{out}\n{err}\n{logs}", ended.status);
    fs::remove_dir_all(dir).unwrap();
}

/// Creates a directory that looks like the repository after a build, with the binary under test.
fn checkout() -> PathBuf {
    let dir = scratch();
    fs::create_dir_all(dir.join("target/release")).unwrap();
    symlink(binary(), dir.join("target/release/tribune")).unwrap();
    symlink("release", dir.join("target/debug")).unwrap();
    fs::write(dir.join("required.hcl"), r#"data_dir = "data" bind_addr = "127.0.0.1""#).unwrap();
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
*) exit 64 ;;
esac
"#;

const VALIDATE: &str = "tribune validate required.hcl block.hcl";

/// Waits until the agent has a leader, as a reader would before typing the next command.
const READY: &str =
    "until curl -sf localhost:8500/v1/status/leader | grep 8300; do sleep 0.1; done";
