//! Decides which processes of a program get a signal.
//!
//! A shell or `flock` around a server passes no signal on, and dies of most. A server tells its own workers. So a signal
//! goes through the wrappers, to the first processes that handle it.

use rustix::process::{Pid, Signal};

#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) id: Pid,
    pub(crate) parent: Option<Pid>,
    pub(crate) kind: Kind,
    /// Whether it looks like a command that a shell has started with `&`.
    pub(crate) is_in_background: bool,
    /// A set of signals, with the lowest bit for signal 1.
    pub(crate) handled: u64,
    pub(crate) ignored: u64,
    /// The signals that it blocks, or has yet to take.
    pub(crate) deferred: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Kind {
    Shell,
    /// It goes on after SIGINT if its command handles that.
    Bash,
    /// It passes signals on badly. `timeout` doubles them. `su` and `runuser` block most, and kill soon after SIGTERM.
    Relay,
    Other,
}

/// What a reload signal would do.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Readiness {
    Ready,
    /// It would wait. The program either reads its signals from a descriptor, or is busy.
    Deferred,
    Unknown,
    /// It would kill a wrapper with its current step.
    Starting,
}

/// How a process is asked to end.
#[derive(Debug, PartialEq)]
pub(super) enum Request {
    Send(Signal),
    /// Suspend it, and send the signal when these processes have ended.
    Hold(Signal, Vec<Pid>),
    /// It ends with its command.
    Await,
}

pub(crate) const fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

impl Process {
    const fn is_shell(&self) -> bool {
        matches!(self.kind, Kind::Shell | Kind::Bash)
    }

    fn catches(&self, signal: Signal) -> bool {
        self.handled & bit(signal) != 0 && self.kind != Kind::Relay
    }

    const fn ignores(&self, signal: Signal) -> bool {
        self.ignored & bit(signal) != 0
    }

    /// With such a trap, bash catches all fatal signals.
    fn has_exit_trap(&self) -> bool {
        self.is_shell() && self.catches(Signal::VTALARM)
    }

    /// Whether it is known to have a handler or a trap. Shells catch SIGINT by themselves.
    fn handles(&self, signal: Signal) -> bool {
        let is_unclear = self.has_exit_trap() || self.is_shell() && signal == Signal::INT;
        self.catches(signal) && !is_unclear
    }

    /// What it gets if a stop with `signal` has not reached it.
    pub(super) fn last_call(&self, signal: Signal) -> Option<Signal> {
        let signal = if self.handles(signal) { signal } else { Signal::TERM };
        (self.kind != Kind::Relay).then_some(signal)
    }
}

/// The wrappers and the first processes below them, parents first. A trap has to tell the commands in its background, but
/// it cannot run before the one in the foreground has ended.
fn reachable(
    all: &[Process],
    leader: Pid,
    signal: Signal,
    has_trap: fn(&Process, Signal) -> bool,
) -> Vec<&Process> {
    let has_leader = all.iter().any(|it| it.id == leader);
    let is_orphan = |process: &Process| !all.iter().any(|it| Some(it.id) == process.parent);
    let mut found: Vec<_> =
        all.iter().filter(|it| it.id == leader || !has_leader && is_orphan(it)).collect();
    for n in 0..all.len() {
        let Some(parent) = found.get(n).copied() else { break };
        let children = all.iter().filter(|it| it.parent == Some(parent.id));
        found.extend(children.filter(|child| match parent.kind {
            Kind::Shell | Kind::Bash => !has_trap(parent, signal) || !child.is_in_background,
            Kind::Relay => true,
            Kind::Other => !parent.catches(signal) && !parent.ignores(signal),
        }));
    }
    found
}

/// The descendants of `top` in a list that has parents first.
fn below<'a>(found: &[&'a Process], top: &'a Process) -> Vec<&'a Process> {
    let mut family = vec![top];
    for process in found {
        if family.iter().any(|it| Some(it.id) == process.parent) {
            family.push(process);
        }
    }
    family.split_off(1)
}

pub(super) fn readiness(all: &[Process], leader: Pid, signal: Signal) -> Readiness {
    let found = reachable(all, leader, signal, Process::handles);
    let is_meant_to_end = [Signal::INT, Signal::TERM, Signal::KILL].contains(&signal);
    let is_wrapped = found.iter().any(|it| it.id != leader || it.kind != Kind::Other);
    let takes_it = |it: &&Process| it.handles(signal) || is_meant_to_end && it.catches(signal);
    if found.iter().any(|it| takes_it(it) && it.deferred & bit(signal) != 0) {
        Readiness::Deferred
    } else if found.iter().any(takes_it) {
        Readiness::Ready
    } else if is_wrapped && !is_meant_to_end && !found.iter().any(|it| it.catches(signal)) {
        Readiness::Starting
    } else {
        Readiness::Unknown
    }
}

/// The recipients of a signal after which the program goes on. If one process handles it, no other dies of it.
pub(super) fn of_notice(all: &[Process], leader: Pid, signal: Signal) -> Vec<&Process> {
    let rank = |it: &Process| {
        (it.handles(signal), it.catches(signal), it.ignores(signal) && signal != Signal::QUIT)
    };
    let mut found = reachable(all, leader, signal, Process::handles);
    let best = found.iter().map(|it| rank(it)).max();
    found.retain(|it| Some(rank(it)) == best);
    found
}

/// The recipients of a request to end. The wrappers are among them, or a script would go on with its next command. A
/// helper such as `tee` stays while the server beside it drains.
pub(super) fn of_ending(all: &[Process], leader: Pid, signal: Signal) -> Vec<(Pid, Request)> {
    let found = reachable(all, leader, signal, Process::catches);
    let has_handler = |list: &[&Process]| list.iter().any(|it| it.handles(signal));
    let mut chosen = found.clone();
    if has_handler(&found) {
        // A trap for SIGINT is invisible, so the one for SIGTERM stands for it.
        let is_wanted = |it: &&Process| {
            it.handles(signal) || it.is_shell() && it.catches(signal) && it.handles(Signal::TERM)
        };
        chosen.retain(|it| is_wanted(it) || below(&found, it).iter().any(is_wanted));
    } else {
        chosen.retain(|it| it.id == leader || !it.is_in_background || !it.ignores(signal));
    }
    let request = |process| {
        let inner = below(&chosen, process);
        let goes_on =
            process.ignores(signal) || process.kind == Kind::Bash && signal == Signal::INT;
        let fatal = if goes_on { Signal::TERM } else { signal };
        match (process.kind, has_handler(&inner)) {
            (Kind::Relay, _) if !inner.is_empty() => Request::Await,
            (_, true) if process.has_exit_trap() => {
                Request::Hold(fatal, inner.iter().map(|it| it.id).collect())
            }
            (_, true) => Request::Send(fatal),
            (_, false) => Request::Send(signal),
        }
    };
    chosen.iter().map(|it| (it.id, request(it))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a process, after the position of its parent. `!` marks a handler of the signal.
    fn processes(tree: &str, signal: Signal) -> Vec<Process> {
        let kinds = [("bash", Kind::Bash), ("sh", Kind::Shell), ("timeout", Kind::Relay)];
        let process = |(word, id): (&str, i32)| {
            let mask = |mark, signal| if word.contains(mark) { bit(signal) } else { 0 };
            Process {
                id: Pid::from_raw(id).unwrap(),
                parent: Pid::from_raw(word[..1].parse().unwrap()),
                kind: kinds.iter().find(|it| word.contains(it.0)).map_or(Kind::Other, |it| it.1),
                is_in_background: word.contains('&'),
                handled: mask("!", signal) | mask("exit", Signal::VTALARM),
                ignored: 0,
                deferred: mask("-blocks", signal),
            }
        };
        tree.split(' ').zip(1..).map(process).collect()
    }

    #[test]
    fn a_signal_goes_through_wrappers_but_not_to_workers() {
        let cases = [
            ("0master! 1worker!", "1", "1"),
            ("0sh 1sh 2master! 3worker!", "3", "123"),
            ("0sh 1server! 1tee 1sh", "2", "12"),
            ("0sh 1server!&", "2", "12"),
            ("0sh 1sleep", "12", "12"),
            ("0sh! 1sleep", "1", "1"),
            ("0sh! 1server!&", "1", "1"),
            ("0sh! 1server!", "12", "12"),
            ("0flock 1timeout! 2server!", "3", "13"),
            ("0bash-with-exit-trap! 1server!", "2", "(1)2"),
            ("0bash-with-exit-trap! 1sleep", "1", "12"),
        ];
        let show = |(id, request): (Pid, Request)| match request {
            Request::Send(_) => id.as_raw_pid().to_string(),
            Request::Hold(..) => format!("({})", id.as_raw_pid()),
            Request::Await => String::new(),
        };
        for (tree, notice, ending) in cases {
            let all = processes(tree, Signal::TERM);
            let told = of_notice(&all, Pid::INIT, Signal::TERM);
            let told: String = told.iter().map(|it| it.id.as_raw_pid().to_string()).collect();
            let asked = of_ending(&all, Pid::INIT, Signal::TERM).into_iter().map(show).collect();
            assert_eq!([told, asked], [notice, ending], "{tree}");
        }
    }

    #[test]
    fn a_reload_spares_a_start_step() {
        let found = ["0sh 1sleep", "0server", "0flock 1server!"]
            .map(|it| readiness(&processes(it, Signal::HUP), Pid::INIT, Signal::HUP));
        assert_eq!(found, [Readiness::Starting, Readiness::Unknown, Readiness::Ready]);
    }

    #[test]
    fn only_the_recipient_defers_a_reload() {
        let found = ["0sh 1server!-blocks", "0master! 1worker!-blocks"]
            .map(|it| readiness(&processes(it, Signal::HUP), Pid::INIT, Signal::HUP));
        assert_eq!(found, [Readiness::Deferred, Readiness::Ready]);
    }
}
