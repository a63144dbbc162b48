//! `tribune operator`: commands that inspect and change the servers of a cluster.

mod autopilot;
mod diagnose;
mod raft;
mod replication;
mod settings;
mod tls;
mod usage;

use clap::Subcommand;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Inspect and change the servers of the cluster. A mistake can make the cluster lose its quorum or data
#[derive(Debug, Subcommand)]
pub(crate) enum Operator {
    /// Show the health of the servers, and the settings of autopilot
    #[command(subcommand)]
    Autopilot(autopilot::Autopilot),
    Diagnose(diagnose::Diagnose),
    /// Show and change the servers of the Raft configuration
    #[command(subcommand)]
    Raft(raft::Raft),
    ResumeReplication(replication::ResumeReplication),
    Tls(tls::Tls),
    /// Show how much of the cluster is in use
    #[command(subcommand)]
    Usage(usage::Usage),
}

impl Operator {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Autopilot(command) => command.run(terminal),
            Self::Tls(command) => command.run(terminal),
            Self::Diagnose(command) => command.run(terminal),
            Self::ResumeReplication(command) => command.run(terminal),
            Self::Raft(command) => command.run(terminal),
            Self::Usage(usage::Usage::Instances(command)) => command.run(terminal),
        }
    }
}

pub(super) fn connect(target: &Target, terminal: &Terminal<'_>) -> Result<Client, Failure> {
    let client = Client::new(target, terminal);
    Ok(client.map_err(|error| format!("Error initializing client: {error}"))?)
}
