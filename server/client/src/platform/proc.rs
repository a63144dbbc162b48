//! Reads the processes of a program from `/proc`.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal};
use tribune_io::platform::{proc_path, read_proc};

use crate::supervisor::recipients::{Kind, Process, bit};

/// Some fields of `/proc/<id>/stat`.
struct Stat {
    id: Pid,
    parent: Option<Pid>,
    /// `None` if it has begun outside of this namespace.
    group: Option<Pid>,
    session: Option<Pid>,
    is_suspended: bool,
    blocked: u64,
    ignored: u64,
    caught: u64,
}

/// The running processes of these groups. Adds the groups that they have started, but no new session except that of a
/// relay's command. `None` if `/proc` is missing, or belongs to another namespace.
pub(crate) fn members(groups: &mut Vec<Pid>) -> Option<Vec<Process>> {
    let own = Stat::read("self").filter(|it| it.id == rustix::process::getpid())?;
    let names = fs::read_dir(proc_path("")?)
        .ok()?
        .flatten()
        .filter_map(|it| it.file_name().into_string().ok());
    let all = names.filter(|it| it.parse::<u32>().is_ok()).filter_map(|it| Stat::read(&it));
    let mut others: Vec<_> = all.filter(|it| it.group != own.group).collect();
    let mut members = Vec::<(Process, Option<Pid>)>::new();
    while let Some(n) = others.iter().position(|stat| {
        stat.group.is_some_and(|it| groups.contains(&it))
            || members.iter().any(|(it, session)| {
                Some(it.id) == stat.parent && (*session == stat.session || it.kind == Kind::Relay)
            })
    }) {
        let stat = others.remove(n);
        groups.extend(stat.group.filter(|it| *it == stat.id && !groups.contains(it)));
        members.push((stat.process(), stat.session));
    }
    Some(members.into_iter().map(|it| it.0).collect())
}

/// Whether this process ignores a signal.
pub(crate) fn is_ignored(signal: Signal) -> bool {
    // A child inherits an ignored signal, and so survives it.
    let ask_child = || {
        let script = format!("kill -{} $$", signal.as_raw());
        Command::new("/bin/sh").args(["-c", &script]).status().is_ok_and(|it| it.success())
    };
    Stat::read("self").map_or_else(ask_child, |it| it.ignored & bit(signal) != 0)
}

/// Whether a process has not yet taken a signal that was sent to it.
pub(crate) fn is_pending(id: Pid, signal: Signal) -> bool {
    pending(id) & bit(signal) != 0 && status(id).is_none()
}

/// The set of those signals.
fn pending(id: Pid) -> u64 {
    let text = read(&format!("{}/status", id.as_raw_pid()));
    let set = text.lines().find_map(|it| it.strip_prefix("ShdPnd:\t"));
    set.and_then(|it| u64::from_str_radix(it, 16).ok()).unwrap_or(0)
}

/// Whether the standard input is `/dev/null`, opened only for reading. A shell gives that to a command with `&`.
pub(crate) fn has_background_input(name: &str) -> bool {
    let Some(path) = proc_path(format!("{name}/fd/0")) else { return false };
    fs::read_link(&path).is_ok_and(|it| it.as_os_str() == "/dev/null")
        && fs::symlink_metadata(&path).is_ok_and(|it| it.mode() & 0o200 == 0)
}

/// The raw status of a process that has ended, until its parent collects it.
pub(crate) fn status(id: Pid) -> Option<i32> {
    let text = read(&format!("{}/stat", id.as_raw_pid()));
    text.rsplit_once(") Z ")?.1.split_whitespace().nth(52 - 4)?.parse().ok()
}

pub(crate) fn is_shell(program: &str) -> bool {
    matches!(
        program.trim_start_matches('-').rsplit('/').next(),
        Some("sh" | "ash" | "bash" | "dash" | "ksh" | "mksh" | "zsh")
    )
}

impl Stat {
    /// `None` if the process has ended.
    fn read(name: &str) -> Option<Self> {
        let text = read(&format!("{name}/stat"));
        let fields: Vec<_> = text.rsplit_once(") ")?.1.split(' ').collect();
        // The fields have their numbers in proc(5).
        let number = |n: usize| fields.get(n - 3)?.parse::<u64>().ok();
        let id = |n| Pid::from_raw(number(n)?.try_into().ok()?);
        if fields[0] == "Z" && number(20)? <= 1 {
            return None;
        }
        Some(Self {
            id: Pid::from_raw(text.split_once(' ')?.0.parse().ok()?)?,
            parent: id(4),
            group: id(5),
            session: id(6),
            is_suspended: fields[0] == "T",
            blocked: number(32)?,
            ignored: number(33)?,
            caught: number(34)?,
        })
    }

    fn process(&self) -> Process {
        let Self { id, parent, ignored, .. } = *self;
        let name = id.as_raw_pid().to_string();
        let words = read(&format!("{name}/cmdline"));
        let program = words.split('\0').next().unwrap_or_default();
        let is_bash = || {
            proc_path(format!("{name}/exe"))
                .and_then(|it| it.read_link().ok())
                .is_some_and(|it| it.ends_with("bash"))
        };
        // A server may block a signal to read it from a descriptor. A shell blocks all while it starts a command.
        let (kind, awaited) = match program.rsplit('/').next() {
            _ if is_shell(program) => (if is_bash() { Kind::Bash } else { Kind::Shell }, 0),
            Some("timeout") => (Kind::Relay, 0),
            // Only root may signal their commands.
            Some("su" | "runuser") if rustix::process::geteuid().is_root() => (Kind::Relay, 0),
            // This call unblocks the signals for which it waits.
            _ if read(&format!("{name}/wchan")).contains("sigtimedwait") => (Kind::Other, u64::MAX),
            _ => (Kind::Other, self.blocked),
        };
        // bash always ignores SIGQUIT.
        let marks = bit(Signal::INT) | if kind == Kind::Other { bit(Signal::QUIT) } else { 0 };
        let is_in_background = ignored & marks != 0 || has_background_input(&name);
        Process {
            id,
            parent,
            kind,
            is_in_background,
            handled: self.caught | (awaited & !ignored),
            ignored,
            // A suspended process may wait for SIGCONT, which must not be held back for it.
            deferred: if self.is_suspended { 0 } else { self.blocked | pending(id) },
        }
    }
}

fn read(path: &str) -> String {
    read_proc(path).unwrap_or_default()
}
