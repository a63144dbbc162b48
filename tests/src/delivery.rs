//! Runs `tribune template` and `tribune env` in a directory of their own.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::thread;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::agent::{Agent, binary, eventually, scratch, signal};
use crate::child::clean_command;

/// A directory, and the agent for the commands that run in it. Dropping it deletes the directory.
#[derive(Debug)]
pub struct Workplace {
    /// The directory.
    pub dir: PathBuf,
    http: SocketAddr,
}

/// A command that runs until the value is dropped. If the test fails, its log is shown.
#[derive(Debug)]
pub struct Running {
    /// The process.
    pub child: Child,
    log: Option<PathBuf>,
}

impl Workplace {
    /// Creates the directory.
    pub fn new(http: SocketAddr) -> Self {
        Self { dir: scratch(), http }
    }

    /// Writes a file, and creates its folders.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.dir.join(name);
        fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| fs::write(path, content))
            .expect("the directory is writable");
    }

    /// Returns the text of a file, or an empty one.
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name)).unwrap_or_default()
    }

    /// Waits until a file has this text.
    #[track_caller]
    pub fn expect(&self, name: &str, text: &str) {
        eventually(&format!("{name} is {text:?}"), || self.read(name) == text);
    }

    /// Prepares `tribune` with the words of `line`, and then with `more`.
    pub fn command(&self, line: &str, more: &[&str]) -> Command {
        let mut command = clean_command(binary());
        command.args(line.split(' ')).args(more).current_dir(&self.dir).stdin(Stdio::null());
        command.env("CONSUL_HTTP_ADDR", self.http.to_string());
        command
    }

    /// Runs such a command to its end. Returns its exit code, and its output with its errors.
    pub fn run(&self, line: &str, more: &[&str]) -> (Option<i32>, String) {
        let mut running = self.spawn(line, more);
        (running.wait(), running.log())
    }

    /// Starts such a command.
    pub fn spawn(&self, line: &str, more: &[&str]) -> Running {
        self.start(&mut self.command(line, more))
    }

    /// Like [`spawn`](Self::spawn), with the HTTPS address and the token of an agent.
    pub fn spawn_at(&self, agent: &Agent, line: &str, more: &[&str]) -> Running {
        let words: Vec<_> = line.split_whitespace().collect();
        self.start(agent.command(&words).args(more).current_dir(&self.dir).stdin(Stdio::null()))
    }

    /// Starts any command.
    pub fn start(&self, command: &mut Command) -> Running {
        let mut logs = (0..).map(|n| self.dir.join(format!("log-{n}")));
        let log = logs.find(|it| !it.exists()).expect("the names have no end");
        let file = File::create(&log).expect("the directory is writable");
        command.stdout(file.try_clone().expect("a handle can be cloned")).stderr(file);
        Running { child: command.spawn().expect("the program is installed"), log: Some(log) }
    }
}

impl Drop for Workplace {
    fn drop(&mut self) {
        _ = fs::remove_dir_all(&self.dir);
    }
}

impl Running {
    /// Starts a command that keeps its own outputs, and so has no log.
    pub fn start(command: &mut Command) -> Self {
        Self { child: command.spawn().expect("the program is installed"), log: None }
    }

    /// Its output and its errors.
    pub fn log(&self) -> String {
        let bytes = self.log.as_ref().and_then(|it| fs::read(it).ok());
        String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
    }

    /// Waits until the log has this text.
    #[track_caller]
    pub fn expect(&self, text: &str) {
        eventually(&format!("the log has {text:?}"), || self.log().contains(text));
    }

    /// Sends a signal by its name.
    pub fn signal(&self, name: &str) {
        signal(&self.child, name);
    }

    /// Kills the programs that the command runs now.
    pub fn kill_children(&self) {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id()));
        for thread in threads.expect("the process is a child of this one").flatten() {
            let ids = fs::read_to_string(thread.path().join("children")).unwrap_or_default();
            for id in ids.split_whitespace().flat_map(str::parse) {
                // It may just have ended.
                _ = kill(Pid::from_raw(id), Signal::SIGKILL);
            }
        }
    }

    /// Waits for the end, and returns the exit code.
    #[track_caller]
    pub fn wait(&mut self) -> Option<i32> {
        eventually("the command ends", || self.has_ended());
        self.child.wait().expect("it has ended").code()
    }

    /// Waits for the end, which must have this exit code and this text in the log. Returns the log.
    #[track_caller]
    pub fn ends(mut self, code: i32, text: &str) -> String {
        assert_eq!(self.wait(), Some(code));
        assert!(self.log().contains(text), "the log lacks {text:?}");
        self.log()
    }

    /// Whether it has ended.
    pub fn has_ended(&mut self) -> bool {
        self.child.try_wait().expect("the process is a child of this one").is_some()
    }

    /// Counts the established TCP connections of the process.
    pub fn connections(&self) -> usize {
        let folder = format!("/proc/{}", self.child.id());
        let files = fs::read_dir(format!("{folder}/fd")).expect("the process runs").flatten();
        let targets: Vec<_> = files.filter_map(|it| fs::read_link(it.path()).ok()).collect();
        let table = fs::read_to_string(format!("{folder}/net/tcp")).expect("the process runs");
        let inodes = table.lines().filter_map(|it| it.split_whitespace().nth(9));
        inodes.filter(|it| targets.contains(&format!("socket:[{it}]").into())).count()
    }
}

impl Drop for Running {
    #[allow(clippy::print_stderr, reason = "the log explains the failure of a test")]
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}", self.log());
        }
        // SIGTERM lets it end its own children.
        if !self.has_ended() {
            self.signal("TERM");
            for _ in 0..500 {
                if !self.has_ended() {
                    thread::sleep(crate::agent::POLL_INTERVAL);
                }
            }
        }
        _ = self.child.kill();
        _ = self.child.wait();
    }
}
