//! Tests that run the commands of the READMEs in their order.

#![allow(clippy::unwrap_used)]

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::PathBuf;
use std::process::Command;

use tribune_tests::agent::{binary, root, scratch};

#[test]
fn the_commands_of_the_first_steps_succeed() {
    run("README.md");
}

#[test]
fn the_commands_for_the_history_of_keys_succeed() {
    run("docs/history.md");
}

#[test]
fn the_commands_for_access_control_succeed() {
    run("docs/acl.md");
}

#[test]
fn the_commands_for_backups_succeed() {
    run("docs/backups.md");
}

#[test]
fn the_commands_for_moving_succeed() {
    run("docs/moving.md");
}

#[test]
fn the_commands_for_clusters_succeed() {
    run("server/README.md");
}

#[test]
fn the_commands_for_limits_succeed() {
    run("docs/limits.md");
}

#[test]
fn the_commands_for_tls_succeed() {
    run("docs/tls.md");
}

#[test]
fn the_commands_for_configuration_succeed() {
    run("docs/configuration.md");
}

#[test]
fn the_commands_for_monitoring_succeed() {
    run("docs/monitoring.md");
}

#[test]
fn the_commands_for_troubleshooting_succeed() {
    run("docs/troubleshooting.md");
}

#[test]
fn the_commands_for_health_checks_succeed() {
    run("docs/checks.md");
}

#[test]
fn the_commands_for_the_service_mesh_succeed() {
    run("docs/mesh.md");
}

#[test]
fn the_commands_for_logins_succeed() {
    run("docs/login.md");
}

#[test]
fn the_commands_for_locks_succeed() {
    run("docs/locks.md");
}

#[test]
fn the_commands_for_remote_execution_succeed() {
    run("docs/exec.md");
}

#[test]
fn the_commands_for_the_web_interface_succeed() {
    run("docs/ui.md");
}

/// Runs the shell blocks of a page. A block with the mark `background` continues to run during the next ones.
fn run(page: &str) {
    let text = fs::read_to_string(root().join(page)).unwrap();
    // Stop at the first failing command, and print each command before its output.
    let mut script = "set -exm -o pipefail\n".to_owned();
    let blocks = text.split("\n```sh").skip(1).map(|it| it.split("\n```").next().unwrap());
    for block in blocks {
        let (mark, commands) = block.split_once('\n').unwrap();
        match mark.trim() {
            "" => writeln!(script, "{commands}").unwrap(),
            // Use a subshell, because the reader uses a second terminal, which numbers its jobs separately.
            "background" => {
                writeln!(script, "(PATH=$PWD:$PATH; {commands}) > background.log 2>&1 & disown")
                    .unwrap();
                writeln!(script, "{READY}").unwrap();
            }
            other => panic!("{page}: a block is marked {other:?}"),
        }
    }
    assert!(script.contains("tribune"), "{page} has no commands");

    let dir = checkout();
    let ended = isolated("timeout").args(["120", "bash", "-c", &script]).current_dir(&dir).output();
    let ended = ended.expect("`timeout` and `bash` are installed");
    let mut logs = Command::new("sh");
    let logs = logs.args(["-c", "tail -n 20 *.log data/*.log"]).current_dir(&dir).output().unwrap();
    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
    let (out, err, logs) = (text(&ended.stdout), text(&ended.stderr), text(&logs.stdout));
    assert!(ended.status.success(), "{page}: {}\n{out}\n{err}\n{logs}", ended.status);
    fs::remove_dir_all(dir).unwrap();
}

/// Creates a directory that looks like the repository after a release build, with the binary under test.
fn checkout() -> PathBuf {
    let dir = scratch();
    fs::create_dir_all(dir.join("target/release")).unwrap();
    symlink(binary(), dir.join("target/release/tribune")).unwrap();
    let cargo = dir.join("cargo");
    fs::write(&cargo, CARGO).unwrap();
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

/// Returns a command that runs `program` in its own network namespace, because the pages use the default
/// ports. All child processes end with the command. Without the necessary privileges, the program runs in
/// the network of the test, where the default ports must be unused.
fn isolated(program: &str) -> Command {
    let namespaces = ["--user", "--map-root-user", "--net", "--pid", "--fork", "--kill-child"];
    let loopback = "ip link set lo up && exec \"$0\" \"$@\"";
    let unshare = |program| {
        let mut command = Command::new("unshare");
        command.args(namespaces).args(["sh", "-c", loopback, program]);
        command
    };
    let allowed = unshare("true").status().is_ok_and(|it| it.success());
    if allowed { unshare(program) } else { Command::new(program) }
}

/// A replacement for `cargo` that runs the existing binary, because a release build takes minutes.
const CARGO: &str = "#!/bin/sh
[ \"$1 $2 $3 $4 $5\" = 'run --release -p tribune-server --' ] || exit 64
shift 5
exec target/release/tribune \"$@\"
";

/// Waits until the agent has a leader, as a reader would before typing the next command.
const READY: &str =
    "until curl -sf localhost:8500/v1/status/leader | grep 8300; do sleep 0.1; done";
