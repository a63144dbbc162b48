//! Reads the processes of a program from `/proc`.

use std::fs;

use rustix::process::{Pid, Signal};

use super::recipients::{Process, bit};

/// Some fields of `/proc/<id>/stat`.
struct Stat {
    id: Pid,
    parent: Option<Pid>,
    /// `None` if it has begun outside of this namespace.
    group: Option<Pid>,
    session: Option<Pid>,
    blocked: u64,
    ignored: u64,
    caught: u64,
}

/// The running processes of these groups. Adds the groups that they have started in the same session. `None` if `/proc`
/// is missing, or belongs to another namespace.
pub(super) fn members(groups: &mut Vec<Pid>) -> Option<Vec<Process>> {
    let own = Stat::read("self").filter(|it| it.id == rustix::process::getpid())?;
    let names =
        fs::read_dir("/proc").ok()?.flatten().filter_map(|it| it.file_name().into_string().ok());
    let all = names.filter(|it| it.parse::<u32>().is_ok()).filter_map(|it| Stat::read(&it));
    let mut others: Vec<_> =
        all.filter(|it| it.session == own.session && it.group != own.group).collect();
    let mut members = Vec::<Process>::new();
    while let Some(n) = others.iter().position(|stat| {
        stat.group.is_some_and(|it| groups.contains(&it))
            || members.iter().any(|it| Some(it.id) == stat.parent)
    }) {
        let stat = others.remove(n);
        groups.extend(stat.group.filter(|it| *it == stat.id && !groups.contains(it)));
        members.push(stat.process());
    }
    Some(members)
}

/// Whether this process ignores a signal.
pub(super) fn is_ignored(signal: Signal) -> bool {
    Stat::read("self").is_some_and(|it| it.ignored & bit(signal) != 0)
}

pub(super) fn is_shell(program: &str) -> bool {
    matches!(
        program.rsplit('/').next(),
        Some("sh" | "ash" | "bash" | "dash" | "ksh" | "mksh" | "zsh")
    )
}

impl Stat {
    /// `None` if the process has ended.
    fn read(name: &str) -> Option<Self> {
        let text = read(&format!("/proc/{name}/stat"));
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
            blocked: number(32)?,
            ignored: number(33)?,
            caught: number(34)?,
        })
    }

    fn process(&self) -> Process {
        let words = read(&format!("/proc/{}/cmdline", self.id.as_raw_pid()));
        let is_shell = words.split('\0').next().is_some_and(is_shell);
        // A server may block a signal to read it from a descriptor. A shell blocks all while it starts a command.
        let awaited = if is_shell { 0 } else { self.blocked & !self.ignored };
        let Self { id, parent, ignored, .. } = *self;
        Process { id, parent, is_shell, handled: self.caught | awaited, ignored }
    }
}

fn read(path: &str) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}
