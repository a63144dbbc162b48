//! Decides what a change, a signal and the end of the program lead to.

use std::time::Duration;

use rustix::process::Signal;

use crate::child::Command;
use crate::process::INTERRUPTED;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Program {
    pub(crate) command: Command,
    pub(crate) reload: Reload,
    pub(crate) kill_signal: Option<Signal>,
    pub(crate) kill_timeout: Duration,
    /// The longest random pause before a change reaches it.
    pub(crate) splay: Duration,
}

/// How a program learns of new files.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Reload {
    Restart,
    Signal(Signal),
    ByItself,
}

/// The signals that are meant for this process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnSignals {
    pub(crate) reload: Option<Signal>,
    pub(crate) stop: Option<Signal>,
}

impl OwnSignals {
    pub(crate) fn all(self) -> impl Iterator<Item = Signal> {
        self.reload.into_iter().chain(self.stop)
    }
}

#[derive(Debug, PartialEq)]
pub(crate) enum Action {
    /// Start the program, and call [`Supervisor::on_end`] when it has ended.
    Start(Program),
    Pass(Signal),
    Reload(Signal),
    /// Ask it to end with the signal, and kill its processes after this time.
    Stop(Option<Signal>, Duration),
    ReadSettings,
    Exit(u8),
}

impl Action {
    /// Whether the program gets a signal.
    pub(crate) const fn signals(&self) -> bool {
        matches!(self, Self::Pass(_) | Self::Reload(_) | Self::Stop(..))
    }
}

#[derive(Debug)]
pub(crate) struct Supervisor {
    own: OwnSignals,
    /// The exit code after SIGTERM if no program runs.
    terminated: u8,
    running: Option<Program>,
    phase: Phase,
    was_told_to_stop: bool,
}

#[derive(Debug, PartialEq)]
enum Phase {
    Steady,
    /// After SIGTERM, the program decides when to end, and no change restarts it.
    Draining,
    /// The program was told to stop. This action follows its end.
    Stopping(Action),
}

impl Supervisor {
    pub(crate) const fn new(own: OwnSignals, terminated: u8) -> Self {
        Self { own, terminated, running: None, phase: Phase::Steady, was_told_to_stop: false }
    }

    /// Whether a signal has asked this process to end.
    pub(crate) const fn was_told_to_stop(&self) -> bool {
        self.was_told_to_stop
    }

    /// Whether [`on_run`](Self::on_run) may be called.
    pub(crate) fn is_steady(&self) -> bool {
        self.phase == Phase::Steady
    }

    /// This program has to run. `has_changes`: its files are new.
    pub(crate) fn on_run(&mut self, program: Program, has_changes: bool) -> Option<Action> {
        match (self.running.as_ref() == Some(&program), has_changes, program.reload) {
            (true, false, _) | (true, true, Reload::ByItself) => None,
            (true, true, Reload::Signal(signal)) => Some(Action::Reload(signal)),
            (true, true, Reload::Restart) | (false, ..) => self.after_stop(Action::Start(program)),
        }
    }

    pub(crate) fn on_exit(&mut self, code: u8) -> Option<Action> {
        self.after_stop(Action::Exit(code))
    }

    pub(crate) fn on_signal(&mut self, signal: Signal) -> Option<Action> {
        let is_listening = self.running.is_some() && !matches!(self.phase, Phase::Stopping(_));
        let is_stop = matches!(signal, Signal::TERM | Signal::INT | Signal::QUIT)
            || Some(signal) == self.own.stop;
        self.was_told_to_stop |= is_stop && Some(signal) != self.own.reload;
        match signal {
            _ if Some(signal) == self.own.reload => Some(Action::ReadSettings),
            _ if Some(signal) == self.own.stop => self.on_exit(INTERRUPTED),
            Signal::TERM if is_listening => {
                self.phase = Phase::Draining;
                Some(Action::Pass(signal))
            }
            _ if is_listening => Some(Action::Pass(signal)),
            Signal::TERM => {
                let Some(program) = &self.running else { return self.on_exit(self.terminated) };
                if let Phase::Stopping(Action::Start(_)) = self.phase {
                    self.phase = Phase::Draining;
                }
                (program.kill_signal != Some(signal))
                    .then_some(Action::Stop(Some(signal), Duration::MAX))
            }
            Signal::INT | Signal::QUIT => self.on_exit(INTERRUPTED),
            _ => None,
        }
    }

    pub(crate) fn on_end(&mut self, code: u8) -> Option<Action> {
        self.running = None;
        match std::mem::replace(&mut self.phase, Phase::Steady) {
            Phase::Stopping(action) => self.after_stop(action),
            Phase::Steady | Phase::Draining => Some(Action::Exit(code)),
        }
    }

    /// The program has ended by itself, and the next order starts it again.
    pub(crate) fn on_fall_back(&mut self) -> Option<Action> {
        self.running = None;
        None
    }

    /// Returns the action if no program runs. Otherwise it has to wait, and the first exit wins.
    fn after_stop(&mut self, action: Action) -> Option<Action> {
        let Some(program) = &self.running else {
            if let Action::Start(program) = &action {
                self.running = Some(program.clone());
            }
            return Some(action);
        };
        let stop = match self.phase {
            Phase::Stopping(Action::Exit(_)) => return None,
            Phase::Stopping(_) => None,
            Phase::Steady | Phase::Draining => {
                Some(Action::Stop(program.kill_signal, program.kill_timeout))
            }
        };
        self.phase = Phase::Stopping(action);
        stop
    }
}

#[test]
fn each_event_has_its_action() {
    let time = Duration::from_secs(30);
    let command = Command { words: vec!["a".into()], timeout: time, environment: [].into() };
    let cases = [
        (Reload::Restart, "SIGUSR1:none SIGHUP:ReadSettings SIGTERM:Exit(0)"),
        (Reload::Restart, "new:Start same:none new:Stop end:Start end:Exit(7)"),
        (Reload::Restart, "new:Start new:Stop SIGTERM:none end:Exit(7)"),
        (Reload::Restart, "new:Start SIGINT:Stop SIGTERM:none SIGINT:none end:Exit(12)"),
        (Reload::Restart, "new:Start SIGTERM:Pass SIGINT:Stop end:Exit(12)"),
        (Reload::Signal(Signal::USR2), "new:Start new:Reload SIGTERM:Pass end:Exit(7)"),
        (Reload::ByItself, "new:Start new:none SIGTTIN:Pass"),
    ];
    for (reload, steps) in cases {
        let (command, kill_signal) = (command.clone(), Some(Signal::TERM));
        let program = Program { command, reload, kill_signal, kill_timeout: time, splay: time };
        let own = OwnSignals { reload: Some(Signal::HUP), stop: Some(Signal::INT) };
        let mut supervisor = Supervisor::new(own, 0);
        for (event, want) in steps.split(' ').map(|it| it.split_once(':').unwrap()) {
            let action = match tribune_client::supervisor::signals::parse(event) {
                Some(signal) => supervisor.on_signal(signal),
                None if event == "end" => supervisor.on_end(7),
                None => supervisor.on_run(program.clone(), event == "new"),
            };
            let action = action.map_or_else(|| "none".to_owned(), |it| format!("{it:?}"));
            assert!(action.starts_with(want), "{steps}: {event}: {action}");
        }
    }
}
