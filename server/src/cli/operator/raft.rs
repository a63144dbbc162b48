//! `tribune operator raft`: the servers of the Raft configuration.

use std::fs::File;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use tribune_base::id::Index;
use tribune_state::restore::{Difference, written_after};

use super::super::format::Format;
use super::super::snapshot;
use super::super::target::Target;
use super::super::terminal::{Failure, Terminal};
use super::connect;

/// Show and change the servers of the Raft configuration
#[derive(Debug, Subcommand)]
pub(crate) enum Raft {
    Abandon(Abandon),
    ListPeers(ListPeers),
    RemovePeer(RemovePeer),
    TransferLeader(TransferLeader),
}

impl Raft {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Abandon(command) => command.run(terminal),
            Self::ListPeers(command) => command.run(terminal),
            Self::RemovePeer(command) => command.run(terminal),
            Self::TransferLeader(command) => command.run(terminal),
        }
    }
}

/// Give up the agent's side of a cluster that a recovery has split
///
/// Saves a backup of that side, halts its servers, and lists the writes that only this side has. Its client agents
/// go over to the other side.
#[derive(Args, Debug)]
pub(crate) struct Abandon {
    #[command(flatten)]
    target: Target,
    /// The file for the backup.
    file: PathBuf,
}

impl Abandon {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = connect(&self.target, terminal)?;
        // The file may be the backup of the other side.
        if self.file.exists() {
            return Err(Failure::new(format!(
                "Error saving snapshot: {} exists",
                self.file.display()
            )));
        }
        snapshot::save(&client, &self.file, terminal)?;
        let done = client.put("/v1/operator/raft/abandon", &[], "").and_then(|it| it.ok());
        let done = done.map_err(|error| format!("Error abandoning the cluster: {error}"))?;
        // A server of an earlier release responds without a body.
        let shared = done.json().ok().filter(|it| *it != 0).map(Index);
        terminal.line(
            "The servers of this side halt. Leave them running until the other side accepts writes, and their client \
             agents have gone over",
        );
        self.list_writes(shared, terminal)
    }

    /// Lists the writes in the backup that follow the index `shared`.
    fn list_writes(
        &self,
        shared: Option<Index>,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let path = self.file.display();
        let compare = format!(
            "`tribune snapshot restore -dry-run {path}` at the other side shows all differences"
        );
        let Some(shared) = shared else {
            terminal.line(format!(
                "The servers cannot tell which writes the other side lacks. {compare}"
            ));
            return Ok(());
        };
        let file =
            File::open(&self.file).map_err(|error| format!("Error reading {path}: {error}"))?;
        let writes = written_after(&snapshot::load(file)?.1, shared);
        terminal.line(format!("Writes after index {shared} that are given up: {}", writes.len()));
        for Difference { action, kind, name } in writes {
            terminal.item(format!("{action} {kind} {name}"));
        }
        terminal.line(format!(
            "This list lacks checks, and all deletions but recent ones of keys. {compare}"
        ));
        Ok(())
    }
}

/// List the servers of the Raft configuration
#[derive(Args, Debug)]
pub(crate) struct ListPeers {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Configuration {
    servers: Vec<Peer>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Peer {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    leader: bool,
    voter: bool,
    protocol_version: String,
}

impl ListPeers {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = connect(&self.target, terminal)?;
        let servers = client.get("/v1/operator/raft/configuration", &[]).and_then(|it| it.json());
        let configuration: Configuration = servers.map_err(|error| {
            format!("Error getting peers: Failed to retrieve raft configuration: {error}")
        })?;
        self.format.print(terminal, configuration.servers, |servers, terminal| {
            terminal.table(HEADING, servers.into_iter().map(Peer::row));
        });
        Ok(())
    }
}

impl Peer {
    fn row(self) -> Vec<String> {
        let state = if self.leader { "leader" } else { "follower" };
        let [state, voter] = [state.to_owned(), self.voter.to_string()];
        vec![self.node, self.id, self.address, state, voter, self.protocol_version]
    }
}

/// Remove a server that will not return from the Raft configuration
#[derive(Args, Debug)]
pub(crate) struct RemovePeer {
    /// The address of the server to remove, as `ip:port` with its server port.
    #[arg(long, default_value = "", value_name = "string")]
    address: String,
    /// The id of the server to remove.
    #[arg(long, default_value = "", value_name = "string")]
    id: String,
    #[command(flatten)]
    target: Target,
}

impl RemovePeer {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = connect(&self.target, terminal)?;
        let (kind, name) = match (self.id.as_str(), self.address.as_str()) {
            ("", "") => {
                let why = "an address or id is required for the peer to remove";
                return Err(Failure::new(format!("Error removing peer: {why}")));
            }
            (id, "") => ("id", id),
            ("", address) => ("address", address),
            (_, _) => {
                let why = "cannot give both an address and id";
                return Err(Failure::new(format!("Error removing peer: {why}")));
            }
        };
        let removed = client.delete("/v1/operator/raft/peer", &[(kind, name)]);
        removed.and_then(|it| it.ok()).map_err(|error| format!("Error removing peer: {error}"))?;
        terminal.line(format!("Removed peer with {kind} {name:?}"));
        Ok(())
    }
}

/// Transfer leadership to another server
#[derive(Args, Debug)]
pub(crate) struct TransferLeader {
    /// The id of the new leader. [default: the server with the most complete log]
    #[arg(long, default_value = "", value_name = "string")]
    id: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Transferred {
    success: bool,
}

impl TransferLeader {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = connect(&self.target, terminal)?;
        let to = [("id", self.id.as_str())];
        let query = if self.id.is_empty() { &[][..] } else { &to };
        let done = client.put("/v1/operator/raft/transfer-leader", query, "");
        let done: Transferred = done
            .and_then(|it| it.json())
            .map_err(|error| format!("Error transferring leadership: {error}"))?;
        if !done.success {
            return Err(Failure::new("Error transferring leadership: no server took over"));
        }
        terminal.line("Success");
        Ok(())
    }
}

const HEADING: &[&str] = &["Node", "ID", "Address", "State", "Voter", "RaftProtocol"];
