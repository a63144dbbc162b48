//! `tribune operator tls`

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_base::time::WallTime;

use crate::cli::client::{Client, Reply};
use crate::cli::format::{Format, print_json};
use crate::cli::table;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Show how far each agent uses TLS, and the next step towards requiring it
#[derive(Args, Debug)]
pub(crate) struct Tls {
    /// List the servers of all datacenters.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    status: u8,
    tags: BTreeMap<String, String>,
}

impl Tls {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let query: &[_] = if self.wan { &[("wan", "1")] } else { &[] };
        let members = Client::local(&self.target, terminal)?
            .get("/v1/agent/members", query)
            .and_then(Reply::json);
        let mut members: Vec<Member> =
            members.map_err(|error| format!("Error retrieving members: {error}"))?;
        // A failed agent counts, because it may return with its old settings.
        members.retain(|it| it.status != LEFT);
        if members.is_empty() {
            return Err(Failure::new("No agent is visible: the token needs node:read."));
        }
        let lacking = |tag: &str| members.iter().filter(|it| !it.tags.contains_key(tag)).count();
        let next = STEPS.iter().find(|(tag, _)| 0 < lacking(tag)).map(|(tag, step)| {
            format!("{step} on {} of {} agents, and reload them", lacking(tag), members.len())
        });
        if self.format.is_json() {
            let agents = Vec::from_iter(members.iter().map(Member::to_json));
            print_json(&json!({ "Agents": agents, "Next": next }), terminal);
            return Ok(());
        }
        let titles = ["Node", "Outgoing", "Incoming", "Roles", "Certificate expires"];
        terminal.line(table::titled(&titles, members.iter().map(Member::row)) + "\n");
        terminal.line(match next {
            Some(next) => format!("Next: {next}."),
            None => "All agents require TLS and verify the roles of their peers.".to_owned(),
        });
        Ok(())
    }
}

impl Member {
    fn to_json(&self) -> Value {
        let names = ["Node", "Outgoing", "Incoming", "Roles", "CertificateExpires"];
        names.into_iter().zip(self.row().into_iter().map(|it| (it != "-").then_some(it))).collect()
    }

    fn row(&self) -> Vec<String> {
        let has = |tag| self.tags.contains_key(tag);
        let mode = |tag| match (has(tag), has("use_tls")) {
            (true, _) => "TLS",
            (false, true) => "TLS or plain",
            (false, false) => "plain",
        };
        let seconds = self.tags.get("tls_expires").and_then(|it| it.parse::<u64>().ok());
        let expires = seconds
            .map_or_else(|| "-".to_owned(), |it| WallTime(it.saturating_mul(1_000)).to_string());
        let roles = if has("tls_roles") && has("tls_in") { "verified" } else { "unverified" };
        [&self.name, mode("tls_out"), mode("tls_in"), roles, &expires].map(str::to_owned).into()
    }
}

/// The steps of a migration, each with the member tag of the agents that have taken it.
const STEPS: [(&str, &str); 3] = [
    ("use_tls", "set ca_file, cert_file and key_file"),
    ("tls_roles", "set verify_outgoing and verify_server_hostname"),
    ("tls_in", "set verify_incoming"),
];

/// The status of a member that has left.
const LEFT: u8 = 3;
