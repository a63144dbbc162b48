//! Decides which processes of a program get a signal.
//!
//! A shell around a server passes no signal on, and dies of most. A server tells its own workers. So a signal goes through
//! the shells, to the first processes below them.

use rustix::process::{Pid, Signal};

#[derive(Debug)]
pub(super) struct Process {
    pub(super) id: Pid,
    pub(super) parent: Option<Pid>,
    pub(super) is_shell: bool,
    /// A set of signals, with the lowest bit for signal 1.
    pub(super) handled: u64,
    pub(super) ignored: u64,
}

pub(super) const fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

impl Process {
    const fn handles(&self, signal: Signal) -> bool {
        self.handled & bit(signal) != 0
    }

    /// Whether it is a shell that is not known to have a trap. Shells catch SIGINT by themselves, and with a trap for its
    /// exit, bash catches all fatal signals.
    pub(super) fn is_wrapper(&self, signal: Signal) -> bool {
        self.is_shell
            && (!self.handles(signal) || signal == Signal::INT || self.handles(Signal::VTALARM))
    }

    /// A shell starts a command with `&` like this.
    const fn is_in_background(&self) -> bool {
        self.ignored & (bit(Signal::INT) | bit(Signal::QUIT)) != 0
    }
}

/// The shells and the first processes below them, parents first. A trap has to tell the commands in its background, but
/// it cannot run before the one in the foreground has ended.
fn reachable(all: &[Process], leader: Pid, signal: Signal) -> Vec<&Process> {
    let has_leader = all.iter().any(|it| it.id == leader);
    let is_orphan = |process: &Process| !all.iter().any(|it| Some(it.id) == process.parent);
    let mut found: Vec<_> =
        all.iter().filter(|it| it.id == leader || !has_leader && is_orphan(it)).collect();
    for n in 0..all.len() {
        let Some(shell) = found.get(n).copied().filter(|it| it.is_shell) else { continue };
        let children = all.iter().filter(|it| it.parent == Some(shell.id));
        found.extend(children.filter(|it| shell.is_wrapper(signal) || !it.is_in_background()));
    }
    found
}

pub(super) fn is_handled(all: &[Process], leader: Pid, signal: Signal) -> bool {
    reachable(all, leader, signal).iter().any(|it| it.handles(signal))
}

/// The recipients of a signal after which the program goes on. If one process handles it, no other dies of it.
pub(super) fn of_notice(all: &[Process], leader: Pid, signal: Signal) -> Vec<&Process> {
    let rank = |it: &Process| match (it.handles(signal), it.is_wrapper(signal)) {
        (true, false) => 3,
        (true, true) => 2,
        (false, _) => u8::from(it.ignored & bit(signal) != 0 && signal != Signal::QUIT),
    };
    let mut found = reachable(all, leader, signal);
    let best = found.iter().map(|it| rank(it)).max();
    found.retain(|it| Some(rank(it)) == best);
    found
}

/// The recipients of a request to end. The shells are among them, or a script would go on with its next command. A
/// helper such as `tee` stays while the server beside it drains.
pub(super) fn of_ending(all: &[Process], leader: Pid, signal: Signal) -> Vec<&Process> {
    let mut found = reachable(all, leader, signal);
    if found.iter().any(|it| !it.is_shell && it.handles(signal)) {
        found.retain(|it| it.is_shell || it.handles(signal));
    }
    found
}

#[test]
fn a_signal_goes_through_shells_but_not_to_workers() {
    // Each word is a process, after the position of its parent. `!` marks a handler.
    let cases = [
        ("0master! 1worker!", "1", "1"),
        ("0sh 1sh 2master! 3worker!", "3", "123"),
        ("0sh 1server! 1tee", "2", "12"),
        ("0sh 1server!&", "2", "12"),
        ("0sh 1sleep", "12", "12"),
        ("0sh! 1sleep", "1", "12"),
        ("0sh! 1server!&", "1", "1"),
        ("0sh! 1server!", "12", "12"),
        ("0bash-with-exit-trap! 1server!", "2", "12"),
        ("0bash-with-exit-trap! 1sleep", "1", "12"),
    ];
    for (tree, notice, ending) in cases {
        let process = |(word, id): (&str, i32)| {
            let mask = |mark, signal| if word.contains(mark) { bit(signal) } else { 0 };
            Process {
                id: Pid::from_raw(id).unwrap(),
                parent: Pid::from_raw(word[..1].parse().unwrap()),
                is_shell: word.contains("sh"),
                handled: mask("!", Signal::TERM) | mask("exit", Signal::VTALARM),
                ignored: mask("&", Signal::QUIT),
            }
        };
        let all: Vec<_> = tree.split(' ').zip(1..).map(process).collect();
        let ids = [of_notice, of_ending].map(|choose| {
            let chosen = choose(&all, Pid::INIT, Signal::TERM);
            chosen.iter().map(|it| it.id.as_raw_pid().to_string()).collect::<String>()
        });
        assert_eq!(ids, [notice, ending], "{tree}");
    }
}
