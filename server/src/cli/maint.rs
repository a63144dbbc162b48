//! `tribune maint`

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;
use serde_json::json;

use super::client::Client;
use super::format::{Format, print_json};
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::text::one_line;

/// Show and change maintenance mode of this node or one of its services
#[derive(Args, Debug)]
pub(crate) struct Maint {
    /// End maintenance mode.
    #[arg(long)]
    disable: bool,
    /// Start maintenance mode: DNS and health queries leave the node or service out.
    #[arg(long)]
    enable: bool,
    /// The reason, which other users see.
    #[arg(long, default_value = "", value_name = "string")]
    reason: String,
    /// The id of a service of this agent. Without it, the whole node is meant.
    #[arg(long, default_value = "", value_name = "serviceID")]
    service: String,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(default)]
    notes: String,
    #[serde(rename = "ServiceID", default)]
    service_id: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentInfo {
    config: AgentConfig,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AgentConfig {
    node_name: String,
}

impl Maint {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.enable && self.disable {
            return Err(Failure::new("Only one of -enable or -disable may be provided"));
        }
        if !self.enable && !self.reason.is_empty() {
            return Err(Failure::new("Reason may only be provided with -enable"));
        }
        if !self.enable && !self.disable && !self.service.is_empty() {
            return Err(Failure::new("Service requires either -enable or -disable"));
        }
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        if self.enable || self.disable {
            self.switch(&client, terminal)
        } else {
            list(&client, &self.format, terminal)
        }
    }

    fn switch(&self, client: &Client, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (query, verb, done): (Vec<_>, _, _) = if self.enable {
            (vec![("enable", "true"), ("reason", self.reason.as_str())], "enabling", "enabled")
        } else {
            (vec![("enable", "false")], "disabling", "disabled")
        };
        let service = &self.service;
        let (path, what) = if service.is_empty() {
            ("/v1/agent/maintenance".to_owned(), "node")
        } else {
            (format!("/v1/agent/service/maintenance/{service}"), "service")
        };
        let switched = client.put(&path, &query, "").and_then(|it| it.ok());
        switched.map_err(|error| format!("Error {verb} {what} maintenance: {error}"))?;
        terminal.line(if service.is_empty() {
            format!("Node maintenance is now {done}")
        } else {
            format!("Service maintenance is now {done} for {service:?}")
        });
        Ok(())
    }
}

fn list(client: &Client, format: &Format, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
    let failed = |error| format!("Error querying Consul agent: {error}");
    let info: AgentInfo =
        client.get("/v1/agent/self", &[]).and_then(|it| it.json()).map_err(failed)?;
    let checks: BTreeMap<String, Check> =
        client.get("/v1/agent/checks", &[]).and_then(|it| it.json()).map_err(failed)?;
    let name = &info.config.node_name;
    let mut entries = Vec::new();
    for check in checks.values() {
        let reason = one_line(&check.notes);
        let text = if check.id == "_node_maintenance" {
            format!("Node:\n  Name:   {name}\n  Reason: {reason}\n")
        } else if check.id.starts_with("_service_maintenance:") {
            format!("Service:\n  ID:     {}\n  Reason: {reason}\n", one_line(&check.service_id))
        } else {
            continue;
        };
        if format.is_json() {
            entries.push(
                json!({ "Node": name, "ServiceID": check.service_id, "Reason": check.notes }),
            );
        } else {
            terminal.line(text);
        }
    }
    if format.is_json() {
        print_json(&entries, terminal);
    }
    Ok(())
}
