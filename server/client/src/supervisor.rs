//! Supervises the programs of `template`, `env`, `lock`, `elect` and `watch`.
//!
//! A program is a whole [`ProcessGroup`], whether it was given as words, as a line or as a start script. `life` decides
//! when it gets which signal and when it has ended, and `recipients` which of its processes get a signal. Both are pure.

pub mod init;
mod life;
pub(crate) mod recipients;
pub mod signals;
pub mod terminal;

use std::fs::File;
use std::io::{self, IsTerminal as _, PipeWriter, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

pub use rustix::process::Signal;
use rustix::process::{
    Pid, WaitOptions, kill_process, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};

use crate::platform::{adopt_orphans, proc};
use life::{Census, Life, Step};
use recipients::{Kind, Process, Readiness, Request};
use signals::{STOPPING, Signals};
use terminal::Terminal;

/// A running program with all processes that it starts. They are killed if the value is dropped before the
/// program has ended, and also if this process is killed.
#[derive(Debug)]
pub struct ProcessGroup {
    leader: Child,
    /// The leader's id, and then the groups that its descendants have started, as `timeout` does.
    groups: Vec<Pid>,
    /// Whether the leader was started as a shell. It decides if `/proc` cannot be read.
    is_shell: bool,
    life: Life,
    /// The processes that were asked to end.
    draining: Vec<Pid>,
    /// The last signal that has asked them.
    ending: Option<Signal>,
    /// The shells that are suspended, each with its [`Request::Hold`].
    held: Vec<(Pid, Signal, Vec<Pid>)>,
    /// The status of such a process that has outlived its shell.
    orphan_status: Option<ExitStatus>,
    adopts_orphans: bool,
    guard: Option<Guard>,
    terminal: Option<Terminal>,
}

/// How a command runs its program.
#[derive(Clone, Copy, Debug, Default)]
pub struct Terms {
    /// Whether it has the standard input of this process. Other programs get the terminal only when they use it.
    pub has_input: bool,
    /// How long the processes that it leaves behind have between SIGTERM and SIGKILL. `None`: they may stay
    /// if it ends by itself.
    pub leftover_grace: Option<Duration>,
}

/// Why [`ProcessGroup::attend`] has returned.
#[derive(Clone, Copy, Debug)]
pub enum Outcome {
    Ended(ExitStatus),
    /// The caller has to stop the program.
    Interrupted(Signal),
}

/// The standard input of this process, or an empty one. It never looks like that of a command in the background.
pub fn input(is_inherited: bool) -> io::Result<Stdio> {
    if is_inherited && !proc::has_background_input("self") {
        return Ok(Stdio::inherit());
    }
    File::options().read(true).write(true).open("/dev/null").map(Stdio::from)
}

impl ProcessGroup {
    /// Starts a program that never gets the terminal, and may leave daemons behind.
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        let guard = Guard::spawn()?;
        // The program leads the group, so it stays there if it starts a group of its own.
        let leader = command.process_group(0).spawn()?;
        let id = leader.id().and_then(|it| Pid::from_raw(it.cast_signed()));
        let mut group = Self {
            leader,
            groups: vec![id.expect("a new process has an id")],
            is_shell: proc::is_shell(&command.as_std().get_program().to_string_lossy()),
            life: Life::new(None),
            draining: Vec::new(),
            ending: None,
            held: Vec::new(),
            orphan_status: None,
            adopts_orphans: false,
            guard,
            terminal: None,
        };
        if let Some(guard) = &mut group.guard {
            writeln!(guard.input, "{}", group.groups[0].as_raw_pid())?;
        }
        Ok(group)
    }

    /// Starts a program that shares the terminal of this process.
    pub fn start(command: Command, terms: Terms) -> io::Result<Self> {
        let mut group = Self::spawn(command)?;
        group.life = Life::new(terms.leftover_grace);
        // A script or a pipeline around this process needs the terminal too.
        let is_whole_job =
            nix::unistd::getpgrp() == nix::unistd::getpid() && io::stdout().is_terminal();
        group.terminal = Terminal::open(
            group.groups[0],
            terms.has_input && is_whole_job && io::stdin().is_terminal(),
        );
        Ok(group)
    }

    /// The process that was started, with its pipes.
    pub const fn leader(&mut self) -> &mut Child {
        &mut self.leader
    }

    /// Whether Ctrl-C reaches the program, instead of this process.
    pub fn has_terminal(&self) -> bool {
        self.terminal.as_ref().is_some_and(Terminal::is_lent)
    }

    /// Whether its time to stop has run out.
    pub const fn was_killed(&self) -> bool {
        self.life.was_killed
    }

    /// Passes a signal on. After SIGTERM and SIGINT, the program takes as long as it wants.
    pub fn pass(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            return self.broadcast(signal);
        }
        if STOPPING.contains(&signal) {
            self.ask_to_end(signal);
        } else {
            self.tell(signal);
        }
    }

    /// Lets [`wait`](Self::wait) send a signal as soon as the program can handle it.
    pub fn reload(&mut self, signal: Signal) {
        self.life.on_reload(signal, Instant::now());
    }

    /// Says that the program has just started, and loads its files as after a [reload](Self::reload).
    pub fn begin_loading(&mut self) {
        self.life.on_start(Instant::now());
    }

    /// Waits until the program has loaded its files. Until then it may drop signals, also the one to stop.
    pub async fn finish_loading(&mut self) {
        while matches!(self.leader.try_wait(), Ok(None)) {
            let readiness = self.life.awaited_handler().map(|it| self.readiness(it));
            if !self.life.poll_loading(readiness, Instant::now()) {
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Asks the program to end. [`wait`](Self::wait) then asks the other processes, and kills all after `grace`.
    pub fn begin_stop(&mut self, signal: Option<Signal>, grace: Duration) {
        self.life.on_stop(grace, Instant::now());
        if let Some(signal) = signal {
            self.ask_to_end(signal);
        }
    }

    /// Stops the program with SIGTERM, and kills the processes that still run when `grace` completes.
    pub async fn stop(mut self, grace: impl Future) -> io::Result<ExitStatus> {
        self.begin_stop(Some(Signal::TERM), Duration::MAX);
        tokio::select! {
            biased;
            status = self.wait() => return status,
            _ = grace => {}
        }
        self.begin_stop(None, Duration::ZERO);
        self.wait().await
    }

    /// Waits for the end of the program. Cancel safe.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.wait_for(false).await
    }

    /// Like [`wait`](Self::wait), which has to follow, but returns while processes are left behind.
    pub async fn wait_for_leader(&mut self) -> io::Result<ExitStatus> {
        self.wait_for(true).await
    }

    async fn wait_for(&mut self, only_leader: bool) -> io::Result<ExitStatus> {
        loop {
            self.release_shells();
            let status = self.leader.try_wait()?;
            if let Some(status) = status.filter(|_| only_leader) {
                return Ok(status);
            }
            let has_leader = status.inspect(|it| self.life.on_leader_end(it.code())).is_none();
            let census = self.census(has_leader);
            match self.life.next(census, Instant::now()) {
                Step::Tell(signal) => self.tell(signal),
                Step::Sweep => self.sweep(),
                Step::Broadcast(signal) => self.broadcast(signal),
                Step::End => return self.finish().await,
                step @ (Step::Wait | Step::Poll | Step::Doze) => tokio::select! {
                    _ = self.leader.wait(), if has_leader => {}
                    () = sleep(POLL_INTERVAL), if step == Step::Poll || !self.held.is_empty() => {}
                    () = sleep(DOZE_INTERVAL), if step == Step::Doze => {}
                    never = Terminal::serve(self.terminal.as_mut()) => never,
                },
            }
        }
    }

    /// Passes signals on until the program ends, or until SIGINT or SIGTERM arrives. Cancel safe.
    pub async fn attend(&mut self, signals: &mut Signals) -> io::Result<Outcome> {
        loop {
            let signal = tokio::select! {
                biased;
                status = self.wait() => return status.map(Outcome::Ended),
                signal = signals.next() => signal,
                // Once a shell is killed, nothing leads to the groups that it has started.
                () = sleep(SURVEY_INTERVAL) => {
                    self.members();
                    continue;
                }
            };
            if STOPPING.contains(&signal) {
                return Ok(Outcome::Interrupted(signal));
            }
            // A suspended job would keep its lock for ever.
            if signal != Signal::TSTP {
                self.pass(signal);
            }
        }
    }

    async fn finish(&mut self) -> io::Result<ExitStatus> {
        let status = self.leader.wait().await?;
        if let Some(mut guard) = self.guard.take() {
            guard.shell.start_kill()?;
        }
        // A shell that a signal has ended says nothing about the program in it.
        Ok(self.orphan_status.filter(|_| status.signal().is_some()).unwrap_or(status))
    }

    /// What a reload signal would do. Without `/proc`, the program counts as ready.
    fn readiness(&mut self, signal: Signal) -> Readiness {
        match self.members() {
            Some(all) => recipients::readiness(&all, self.groups[0], signal),
            None => Readiness::Ready,
        }
    }

    fn census(&mut self, has_leader: bool) -> Census {
        if has_leader {
            let reload = self.life.reload();
            return Census::Leader(reload.map_or(Readiness::Ready, |it| self.readiness(it)));
        }
        let census = match self.members() {
            Some(all) if all.is_empty() => Census::Empty,
            Some(all) if !all.iter().any(|it| self.draining.contains(&it.id)) => Census::Leftovers,
            None if !self.adopts_orphans || !self.is_shell => Census::Leftovers,
            Some(_) | None => Census::Draining,
        };
        for group in self.groups.clone() {
            while let Ok(Some((id, status))) = waitpgid(group, WaitOptions::NOHANG) {
                if self.draining.contains(&id) {
                    self.note_status(status.as_raw());
                }
            }
        }
        census
    }

    /// Keeps the first failure. A death by the request to end is none.
    fn note_status(&mut self, raw: i32) {
        let is_requested =
            self.ending.into_iter().chain([Signal::TERM]).any(|it| it.as_raw() == raw);
        if !is_requested && self.orphan_status.is_none_or(|it| it.success()) {
            self.orphan_status = Some(ExitStatus::from_raw(raw));
        }
    }

    /// The processes that run. `None`: there are some, but `/proc` does not show them.
    fn members(&mut self) -> Option<Vec<Process>> {
        // The id of a group that has ended may be used again.
        let leader = self.groups[0];
        self.groups.retain(|it| *it == leader || test_kill_process_group(*it).is_ok());
        if self.groups.iter().all(|it| test_kill_process_group(*it).is_err()) {
            return Some(Vec::new());
        }
        proc::members(&mut self.groups)
    }

    // Signals fail if their processes have already ended.

    /// When their shell ends, the processes that drain become children of this process, which so learns their exit codes.
    fn ask_to_end(&mut self, signal: Signal) {
        self.ending = Some(signal);
        self.adopts_orphans = adopt_orphans(true);
        let Some(members) = self.members().filter(|it| !it.is_empty()) else {
            return self.tell(signal);
        };
        if let Some(guard) = &mut self.guard {
            // It cannot find a group whose parent has ended.
            self.groups[1..].iter().for_each(|it| _ = writeln!(guard.input, "{}", it.as_raw_pid()));
        }
        for (id, request) in recipients::of_ending(&members, self.groups[0], signal) {
            self.draining.push(id);
            match request {
                Request::Send(signal) => send(id, signal),
                Request::Hold(signal, awaited) => {
                    _ = kill_process(id, Signal::STOP);
                    self.held.retain(|it| it.0 != id);
                    self.held.push((id, signal, awaited));
                }
                Request::Await => {}
            }
        }
    }

    fn release_shells(&mut self) {
        for (id, signal, awaited) in std::mem::take(&mut self.held) {
            let members = self.members().unwrap_or_default();
            if members.iter().any(|it| awaited.contains(&it.id)) {
                self.held.push((id, signal, awaited));
            } else {
                awaited.into_iter().filter_map(proc::status).for_each(|it| self.note_status(it));
                _ = kill_process(id, signal).and_then(|()| kill_process(id, Signal::CONT));
                // `su` suspends itself with its command.
                let parent = members.iter().find(|it| it.id == id).and_then(|it| it.parent);
                let relay =
                    members.iter().find(|it| Some(it.id) == parent && it.kind == Kind::Relay);
                _ = relay.map(|it| kill_process(it.id, Signal::CONT));
            }
        }
    }

    fn sweep(&mut self) {
        let Some(signal) = self.ending else { return };
        let Some(members) = self.members() else { return self.broadcast(Signal::TERM) };
        for process in members.iter().filter(|it| !self.draining.contains(&it.id)) {
            _ = process.last_call(signal).map(|it| kill_process(process.id, it));
        }
    }

    fn tell(&mut self, signal: Signal) {
        match self.members().filter(|it| !it.is_empty()) {
            Some(members) => {
                for process in recipients::of_notice(&members, self.groups[0], signal) {
                    send(process.id, signal);
                }
            }
            None if self.is_shell || self.leader.id().is_none() => self.broadcast(signal),
            None => _ = kill_process(self.groups[0], signal),
        }
    }

    fn broadcast(&mut self, signal: Signal) {
        // This finds the newest groups.
        self.members();
        self.groups.iter().for_each(|it| _ = kill_process_group(*it, signal));
        if signal == Signal::KILL {
            // The leader may have left its group.
            _ = self.leader.start_kill();
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        if !self.life.has_ended() {
            self.broadcast(Signal::KILL);
        }
        if self.adopts_orphans {
            adopt_orphans(false);
        }
    }
}

/// Sends a signal, and warns if it does not arrive. A wrapper that blocks it looks like a server that reads it from a
/// descriptor.
fn send(id: Pid, signal: Signal) {
    let is_denied = kill_process(id, signal) == Err(rustix::io::Errno::PERM);
    tokio::spawn(async move {
        sleep(ARRIVAL_WAIT).await;
        if is_denied || proc::is_pending(id, signal) {
            let why =
                if is_denied { "belongs to another user" } else { "blocks it or is suspended" };
            let name = nix::sys::signal::Signal::try_from(signal.as_raw())
                .map_or("A signal", nix::sys::signal::Signal::as_str);
            let line =
                format!("{name} has not reached the program: process {} {why}\n", id.as_raw_pid());
            terminal::from_background(|| _ = io::stderr().write_all(line.as_bytes()));
        }
    });
}

const SURVEY_INTERVAL: Duration = Duration::from_secs(1);

const ARRIVAL_WAIT: Duration = Duration::from_secs(2);

/// A shell that reads the ids of groups, and kills them at the end of its standard input.
#[derive(Debug)]
struct Guard {
    shell: Child,
    input: PipeWriter,
}

impl Guard {
    /// `None` in an image without a shell.
    fn spawn() -> io::Result<Option<Self>> {
        let (reader, input) = io::pipe()?;
        let mut shell = Command::new("/bin/sh");
        shell
            .args(["-c", "eval \"$GUARD\""])
            .env("GUARD", include_str!("supervisor/guard.sh"))
            .process_group(0);
        match shell.stdin(reader).stdout(Stdio::null()).stderr(Stdio::null()).spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            shell => Ok(Some(Self { shell: shell?, input })),
        }
    }
}

/// How often a group is examined. No event reports a new handler, or the end of its last process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The same while a start script runs, which may take long.
const DOZE_INTERVAL: Duration = Duration::from_millis(500);

#[tokio::test]
async fn the_children_of_a_stopped_program_get_sigterm_and_time_to_clean_up() {
    use std::io::Read as _;

    let job = "sh -c 'trap \"sleep 0.1; echo done; exit\" TERM; echo; for i in 1 2 3 4 5; do sleep 1; done'";
    for line in [format!("{job}; true"), format!("exec timeout 60 {job}")] {
        let (mut output, writer) = io::pipe().unwrap();
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &line]).stdout(writer).stderr(Stdio::null());
        let group = ProcessGroup::spawn(command).unwrap();
        output.read_exact(&mut [0]).unwrap();
        group.stop(sleep(Duration::from_secs(10))).await.unwrap();
        assert!(io::read_to_string(output).unwrap().starts_with("done"), "{line}");
    }
}
