//! Containers on the machine's Docker engine. A test touches only those that it has created, and removes them.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use crate::agent::scratch;
use crate::child::clean_command;

/// The containers and images of one test. Dropping it removes them.
#[derive(Debug)]
pub struct Docker {
    /// The beginning of their names, and the name of an image with only `busybox`.
    pub name: String,
    dir: PathBuf,
}

impl Docker {
    /// Builds the image. Its program ignores SIGTERM, as process 1 does without a handler.
    pub fn start() -> Self {
        let dir = scratch();
        // With the letter at its end, no name begins with that of another test.
        let this =
            Self { name: format!("{}x", dir.file_name().unwrap_or_default().display()), dir };
        let context = this.dir().join("busybox");
        fs::create_dir_all(context.join("bin")).expect("the directory is writable");
        fs::copy("/bin/busybox", context.join("bin/busybox")).expect("busybox-static is installed");
        for program in ["httpd", "nslookup", "rm", "sh", "sleep", "test", "touch", "wget"] {
            std::os::unix::fs::symlink("busybox", context.join("bin").join(program))
                .expect("a link");
        }
        this.import(&context, &this.name, r#"CMD ["sleep", "100000"]"#);
        this
    }

    /// A directory for the files of the test.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Makes an image of the files in `root`, with one instruction of a Dockerfile.
    pub fn import(&self, root: &Path, image: &str, instruction: &str) {
        let line = r#"tar -c -C "$0" . | docker import --change "$1" - "$2""#;
        output(with_time_limit("sh").args(["-c", line]).arg(root).args([instruction, image]));
    }

    /// The full name of a container or an image of this test.
    pub fn named(&self, name: &str) -> String {
        format!("{}-{name}", self.name)
    }

    /// Starts a container of `busybox`, and returns its full name.
    pub fn run(&self, name: &str, options: &[&str], command: &[&str]) -> String {
        let name = self.named(name);
        docker(&[&["run", "--detach", "--name", &name], options, &[&self.name], command].concat());
        name
    }

    /// Returns a command that runs a program of this machine in a container with `memory` bytes and no swap. It
    /// shares the machine's network and temporary directory.
    pub(crate) fn confine(&self, program: &Path, memory: u64) -> Command {
        let mut command = clean_command("docker");
        command.args(["run", "--rm", "--network=host", "--read-only", "--name", &self.name]);
        command.args(["--memory", "--memory-swap"].map(|it| format!("{it}={memory}")));
        let files =
            [Path::new("/lib"), Path::new("/lib64"), program].into_iter().filter(|it| it.exists());
        command.args(files.map(|it| format!("--volume={0}:{0}:ro", it.display())));
        command.arg(format!("--volume={0}:{0}", env::temp_dir().display()));
        command.arg(&self.name).arg(program);
        command
    }

    /// The id of the process that [`confine`](Self::confine) has started.
    pub(crate) fn confined_pid(&self) -> u32 {
        docker(&["inspect", "--format={{.State.Pid}}", &self.name])
            .parse()
            .expect("the id is a number")
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        let script = r#"docker ps -aq --filter "name=$0" | xargs -r docker rm -fv
            docker network ls -q --filter "name=$0" | xargs -r docker network rm
            docker volume ls -q --filter "name=$0" | xargs -r docker volume rm
            docker images --format '{{.Repository}}:{{.Tag}}' | grep -F "$0" | xargs -r docker rmi"#;
        _ = with_time_limit("sh").args(["-c", script, &self.name]).stdout(Stdio::null()).status();
        _ = fs::remove_dir_all(&self.dir);
    }
}

/// Runs `docker`, which must succeed, and returns its output.
pub fn docker(arguments: &[&str]) -> String {
    output(with_time_limit("docker").args(arguments))
}

/// Docker's client waits without end for an engine that hangs. This command ends, and says why on its standard error.
fn with_time_limit(program: &str) -> Command {
    let mut command = clean_command("timeout");
    command.args(["--verbose", "--kill-after=5", "180", program]);
    command
}

/// Runs a command, which must succeed, and returns its output without the white space at its ends.
pub fn output(command: &mut Command) -> String {
    let output = command.output().expect("the program can be started");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}
