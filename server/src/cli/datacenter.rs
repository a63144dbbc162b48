//! `tribune datacenter`: the primary datacenter, and the data that all datacenters share.

mod folder;
mod list;
mod lost;
mod promote;
mod retire;
mod share;
mod survey;

use clap::Subcommand;

pub(super) use self::survey::{ABSENT, absent_members, reason};
use super::terminal::{Failure, Terminal};

#[derive(Debug, Subcommand)]
pub(crate) enum Datacenter {
    Drain(share::Drain),
    List(list::List),
    Lost(lost::Lost),
    Promote(promote::Promote),
    Retire(retire::Retire),
    Share(share::Share),
}

impl Datacenter {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Drain(command) => command.run(terminal),
            Self::List(command) => command.run(terminal),
            Self::Lost(command) => command.run(terminal),
            Self::Promote(command) => command.run(terminal),
            Self::Retire(command) => command.run(terminal),
            Self::Share(command) => command.run(terminal),
        }
    }
}
