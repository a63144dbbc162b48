//! `tribune operator usage`

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};

use crate::cli::client::Reply;
use crate::cli::format::{Format, print_json};
use crate::cli::table;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

#[derive(Debug, Subcommand)]
pub(crate) enum Usage {
    Instances(Instances),
}

/// Count the services and their instances
#[derive(Args, Debug)]
pub(crate) struct Instances {
    /// Count only the instances of applications, without proxies, gateways and servers.
    #[arg(long)]
    billable: bool,
    /// Count only the instances in the service mesh.
    #[arg(long)]
    connect: bool,
    /// Count those of all datacenters.
    #[arg(long)]
    all_datacenters: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    usage: BTreeMap<String, Counts>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Counts {
    services: u64,
    connect_service_instances: BTreeMap<String, u64>,
    billable_service_instances: u64,
}

impl Instances {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.billable && self.connect {
            return Err(Failure::new("Cannot specify both -billable and -connect flags"));
        }
        let usage = self.fetch(terminal)?;
        if self.format.is_json() {
            print_json(&usage, terminal);
            return Ok(());
        }
        if !self.connect {
            let total: u64 = usage.values().map(|it| it.billable_service_instances).sum();
            terminal.line(format!("Billable Service Instances Total: {total}"));
            for (datacenter, it) in &usage {
                terminal.line(format!(
                    "{datacenter} Billable Service Instances: {}",
                    it.billable_service_instances
                ));
            }
            let rows = usage
                .iter()
                .map(|(name, it)| (name, it.services.to_string(), it.billable_service_instances));
            terminal.line(format!("\nBillable Services\n{}\n", self.table("Services", rows)));
        }
        if !self.billable {
            let rows = usage.iter().flat_map(|(name, it)| {
                it.connect_service_instances
                    .iter()
                    .map(move |(kind, count)| (name, kind.clone(), *count))
            });
            terminal.line(format!("Connect Services\n{}", self.table("Type", rows)));
        }
        Ok(())
    }

    /// The counts by datacenter.
    fn fetch(&self, terminal: &Terminal<'_>) -> Result<BTreeMap<String, Counts>, Failure> {
        let failed = |error| format!("Error fetching usage information: {error}");
        let mut datacenters = vec![self.target.datacenter.clone()];
        if self.all_datacenters {
            let reply = super::connect(&self.target, terminal)?.get("/v1/catalog/datacenters", &[]);
            datacenters = reply.and_then(Reply::json).map_err(failed)?;
        }
        let mut usage = BTreeMap::new();
        for datacenter in datacenters {
            let client = super::connect(&Target { datacenter, ..self.target.clone() }, terminal)?;
            let report: Report =
                client.get("/v1/operator/usage", &[]).and_then(Reply::json).map_err(failed)?;
            usage.extend(report.usage);
        }
        Ok(usage)
    }

    /// Formats rows of a datacenter, a cell for the column `title`, and a number of instances.
    fn table(
        &self,
        title: &str,
        rows: impl Iterator<Item = (impl ToString, String, u64)>,
    ) -> String {
        let first = usize::from(!self.all_datacenters);
        let rows = rows.map(|(name, cell, count)| {
            [name.to_string(), cell, count.to_string()][first..].to_vec()
        });
        table::titled(&["Datacenter", title, "Service instances"][first..], rows)
    }
}
