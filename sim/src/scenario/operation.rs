//! What the operator of a scenario does, as the blocks `action` describe it.
//!
//! Without `on`, the command goes to the first server of the named datacenter, for `share` to that of the first
//! datacenter, and for `retire` to that of the first other one. An action waits for the end of the previous one. If it
//! fails, the report has a warning, and the run goes on. A `share` without a time is done before the clients start.

use tribune_base::time::Duration;

use super::block::{Block, Mistake, Span, position};
use super::fault::{Effect, Fault, Start, Target};
use super::topology::{Machines, Topology};
use super::workload::is_key;

/// A command of the operator. Each number is that of a datacenter.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Operation {
    Promote {
        target: usize,
        may_force: bool,
    },
    Share(String),
    Drain(usize),
    Retire(usize),
    Backup(usize),
    /// Restores the last backup of this datacenter.
    Restore(usize),
}

/// A folder that is shared before the clients start.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    pub(super) name: String,
    pub(super) line: usize,
}

/// Reads the blocks `action`. Those with a time join the faults, in the order of the file. Returns the others.
pub(super) fn read_actions(
    file: &Block<'_>,
    topology: &Topology,
    faults: &mut Vec<Fault>,
) -> Result<Vec<Folder>, Mistake> {
    let (mut folders, mut saved) = (Vec::new(), Vec::new());
    for block in file.blocks("action")? {
        let (operation, line) = (Operation::read(&block, topology)?, block.line);
        match &operation {
            Operation::Share(name) if block.members.len() == 1 => {
                folders.push(Folder { name: name.clone(), line });
                continue;
            }
            Operation::Backup(datacenter) => saved.push(*datacenter),
            Operation::Restore(datacenter) if !saved.contains(datacenter) => {
                return Err(block.mistake("restore", "needs a backup of its datacenter above it"));
            }
            Operation::Promote { .. }
            | Operation::Share(_)
            | Operation::Drain(_)
            | Operation::Retire(_)
            | Operation::Restore(_) => {}
        }
        faults.push(Fault {
            line,
            targets: vec![Target::Machines(operation.machine(&block, topology)?)],
            subject: operation.describe(topology),
            start: Start::read(&block)?,
            length: Some(Span::exactly(Duration::ZERO)),
            in_turn: None,
            flap: None,
            effect: Effect::Action(operation),
        });
    }
    faults.sort_by_key(|it| it.line);
    Ok(folders)
}

impl Operation {
    fn read(block: &Block<'_>, topology: &Topology) -> Result<Self, Mistake> {
        const COMMON: [&str; 2] = ["at", "after"];
        const VERBS: [&str; 6] = ["promote", "share", "drain", "retire", "backup", "restore"];
        block.allow(&[&VERBS[..], &COMMON, &["on", "force"]].concat())?;
        let verb = block.one_of(&VERBS)?;
        let options: &[&str] = if verb == "promote" { &["on", "force"] } else { &["on"] };
        block.allow(&[&[verb][..], &COMMON, options].concat())?;
        let subject = block.required_text(verb)?;
        let datacenter = || position(subject, topology.datacenter_names(), block.line_of(verb));
        Ok(match verb {
            "promote" => Self::Promote { target: datacenter()?, may_force: block.flag("force")? },
            "drain" => Self::Drain(datacenter()?),
            "retire" if topology.datacenters.len() == 1 => {
                return Err(block.mistake(verb, "needs another datacenter"));
            }
            "retire" => Self::Retire(datacenter()?),
            "backup" => Self::Backup(datacenter()?),
            "restore" => Self::Restore(datacenter()?),
            _ if is_key(subject) && subject.ends_with('/') => Self::Share(subject.to_owned()),
            _ => return Err(block.mistake(verb, "must be a folder, such as \"config/\"")),
        })
    }

    /// The machine whose agent gets the command.
    fn machine(&self, block: &Block<'_>, topology: &Topology) -> Result<Machines, Mistake> {
        let datacenter = match *self {
            Self::Promote { target: it, .. }
            | Self::Drain(it)
            | Self::Backup(it)
            | Self::Restore(it) => it,
            Self::Share(_) => 0,
            Self::Retire(it) => usize::from(it == 0),
        };
        let servers: Machines = topology.servers(datacenter).collect();
        if !block.has("on") {
            return Ok(servers.into_iter().take(1).collect());
        }
        let machines = topology.selected(block, "on")?;
        if machines.len() != 1 {
            return Err(block.mistake("on", "must be one machine"));
        }
        if matches!(self, Self::Backup(_) | Self::Restore(_)) && !machines.is_subset(&servers) {
            return Err(block.mistake("on", "must be a server of this datacenter"));
        }
        Ok(machines)
    }

    fn describe(&self, topology: &Topology) -> String {
        let name = |it: &usize| &topology.datacenters[*it];
        match self {
            Self::Promote { target, may_force: false } => format!("promotion of {}", name(target)),
            Self::Promote { target, .. } => format!("forced promotion of {}", name(target)),
            Self::Share(folder) => format!("sharing of {folder}"),
            Self::Drain(it) => format!("drain of {}", name(it)),
            Self::Retire(it) => format!("retirement of {}", name(it)),
            Self::Backup(it) => format!("backup of {}", name(it)),
            Self::Restore(it) => format!("restore of {}", name(it)),
        }
    }
}
