//! `tribune sync`

use std::cell::RefCell;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{ArgAction, Args, Subcommand};
use serde_json::json;
use tribune_client::blocking::block_on;
use tribune_cloud::sync::{self, Mapping, NodePortAddress, Options, Report, Selection, Settings};

use super::client::Client;
use super::format::{Format, print_json};
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::log;
use crate::signal::StopSignals;
use crate::text::one_line;

#[derive(Debug, Subcommand)]
pub(crate) enum Sync {
    /// Keep the Services of a Kubernetes cluster and their pods in the catalog, until a signal
    Kubernetes(Kubernetes),
    /// Remove the node of a Kubernetes cluster with all its instances
    Remove(Cluster),
    /// Show whether each Kubernetes cluster is followed, and the problems of its Services. The exit code is 2 if one
    /// is not followed
    Status(Status),
}

#[derive(Args, Debug)]
pub(crate) struct Kubernetes {
    /// The file with the address and the credentials of Kubernetes. [default: that of kubectl, or else the service
    /// account of this pod]
    #[arg(long, value_name = "path")]
    kubeconfig: Option<PathBuf>,
    /// Copy only the Services of this namespace. May be repeated. [default: all except kube-system and kube-public]
    #[arg(long, value_name = "name", value_delimiter = ',')]
    allow_namespace: Vec<String>,
    /// Copy no Service of this namespace. May be repeated.
    #[arg(long, value_name = "name", value_delimiter = ',')]
    deny_namespace: Vec<String>,
    /// Copy only Services whose annotation consul.hashicorp.com/service-sync is true.
    #[arg(long)]
    only_annotated: bool,
    /// End each name with its namespace, as in web-shop.
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value = "true", default_missing_value = "true")]
    add_k8s_namespace_suffix: bool,
    /// The tag of each instance.
    #[arg(long, value_name = "tag", default_value = "k8s")]
    k8s_tag: String,
    /// Which address of its node an instance of a `NodePort` gets.
    #[arg(long, value_name = "type", default_value = "ExternalFirst")]
    #[arg(value_parser = ["ExternalFirst", "ExternalOnly", "InternalOnly"])]
    node_port_sync_type: String,
    /// Give a `LoadBalancer` an instance for each pod, instead of its own address.
    #[arg(long)]
    sync_load_balancer_endpoints: bool,
    /// Answer liveness probes at this address, such as 0.0.0.0:8080. The status is 503 while this command cannot read
    /// Kubernetes or hold its lock.
    #[arg(long, value_name = "address")]
    listen: Option<SocketAddr>,
    #[command(flatten)]
    cluster: Cluster,
}

#[derive(Args, Debug)]
pub(crate) struct Cluster {
    /// The name of the Kubernetes cluster. Its instances are on the node kubernetes-NAME.
    #[arg(long, value_name = "name", default_value = "default")]
    cluster: String,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Sync {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (Self::Kubernetes(Kubernetes { cluster: Cluster { target, .. }, .. })
        | Self::Remove(Cluster { target, .. })
        | Self::Status(Status { target, .. })) = self;
        let client = Client::new(target, terminal).map_err(|it| it.to_string())?;
        let Client { api, runtime, .. } = &client;
        match self {
            Self::Kubernetes(command) => command.run(&client, terminal),
            Self::Remove(Cluster { cluster, .. }) => {
                let node = sync::node_name(cluster)?;
                block_on(runtime, sync::remove(api, &node)).map_err(|it| format!("Error: {it}"))?;
                terminal.line(format!("Removed the node {node}"));
                Ok(())
            }
            Self::Status(command) => {
                command.show(&block_on(runtime, sync::reports(api))?, terminal)
            }
        }
    }
}

impl Kubernetes {
    fn run(&self, client: &Client, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let selection = Selection {
            allowed: self.allow_namespace.clone(),
            denied: self.deny_namespace.clone(),
            needs_annotation: self.only_annotated,
        };
        let node = sync::node_name(&self.cluster.cluster)?;
        let settings = Settings { node, kubeconfig: self.kubeconfig.clone(), selection };
        let mapping = Mapping {
            adds_namespace: self.add_k8s_namespace_suffix,
            tag: self.k8s_tag.clone(),
            node_port_address: match &*self.node_port_sync_type {
                "ExternalOnly" => NodePortAddress::ExternalOnly,
                "InternalOnly" => NodePortAddress::InternalOnly,
                _ => NodePortAddress::ExternalFirst,
            },
            bypasses_load_balancers: self.sync_load_balancer_endpoints,
        };
        let options = Options { mapping, listen: self.listen };
        let terminal = RefCell::new(terminal);
        let note = |text: &str| {
            terminal.borrow_mut().note_with_hint(&format!("{} {}", log::now(), one_line(text)));
        };
        Ok(block_on(&client.runtime, async {
            let mut signals = StopSignals::new().map_err(|it| format!("Error starting: {it}"))?;
            sync::run(&client.api, &settings, &options, &note, async {
                _ = signals.next().await;
            })
            .await
        })?)
    }
}

impl Status {
    fn show(&self, reports: &[Report], terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if reports.is_empty() {
            return Err(Failure {
                code: 2,
                ..Failure::new("The token sees no node that a Kubernetes sync has created.")
            });
        }
        if self.format.is_json() {
            let report = |Report { node, counts, status }: &Report| json!({ "Node": node, "Instances": counts.0, "Passing": counts.1, "Sync": status });
            print_json(&Vec::from_iter(reports.iter().map(report)), terminal);
        } else {
            print(reports, terminal);
        }
        let is_followed = |it: &Report| it.status.as_ref().is_some_and(|it| it.obstacle.is_empty());
        if reports.iter().all(is_followed) { Ok(()) } else { Err(Failure::silent(2)) }
    }
}

fn print(reports: &[Report], terminal: &mut Terminal<'_>) {
    let row = |Report { node, counts, status }: &Report| {
        let state = match status {
            None => "not running".to_owned(),
            Some(it) if it.obstacle.is_empty() => "following".to_owned(),
            Some(it) => format!("waiting: {}", it.obstacle),
        };
        vec![node.clone(), counts.0.to_string(), counts.1.to_string(), state]
    };
    terminal.table(&["Node", "Instances", "Passing", "Sync"], reports.iter().map(row));
    for Report { node, status, .. } in reports {
        for problem in status.iter().flat_map(|it| &it.problems) {
            terminal.item(format!("{node}: {}: {}", problem.service, problem.text));
        }
    }
}
