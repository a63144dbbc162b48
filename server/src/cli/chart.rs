//! `tribune chart`

use std::cell::RefCell;

use clap::{Args, Subcommand};
use tribune_client::blocking::block_on;
use tribune_cloud::{chart, sync};

use super::client::Client;
use super::config::open;
use super::target::Target;
use super::terminal::{Failure, Terminal};

#[derive(Debug, Subcommand)]
pub(crate) enum Chart {
    /// Create the tokens for DNS and for the Kubernetes sync, and the auth method
    Configure(Configure),
    /// Store the cluster key, the tokens and the CA in Kubernetes
    Prepare(Prepare),
    /// Wait until a server gets no more requests, and make it leave if its StatefulSet has shrunk
    Stop(Stop),
}

#[derive(Args, Debug)]
pub(crate) struct Configure {
    /// The directory with the secrets of the tokens, and the credentials for reviewing service accounts.
    #[arg(long, value_name = "path")]
    files: String,
    /// The name of the Kubernetes cluster, if it has a sync.
    #[arg(long, value_name = "name")]
    cluster: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub(crate) struct Prepare {
    #[command(flatten)]
    release: Release,
    /// The datacenter of the servers.
    #[arg(long, value_name = "name")]
    datacenter: String,
    /// Refuse to replace an installation with this name.
    #[arg(long, value_name = "name")]
    former_name: Option<String>,
    /// Also take this step of a rotation of the cluster key.
    #[arg(long, value_name = "step", value_parser = ["trust", "switch", "finish"])]
    rotation: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Stop {
    #[command(flatten)]
    release: Release,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct Release {
    /// The name of the StatefulSet.
    #[arg(long, value_name = "name")]
    name: String,
    /// Its namespace in Kubernetes.
    #[arg(long, value_name = "name")]
    kubernetes_namespace: String,
}

impl Chart {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let Client { api, runtime, .. } = match self {
            Self::Configure(it) => open(&it.target, terminal)?,
            Self::Prepare(_) => open(&Target::default(), terminal)?,
            Self::Stop(it) => Client::local(&it.target, terminal)?,
        };
        let terminal = RefCell::new(terminal);
        let note = |text: &str| terminal.borrow_mut().note(text);
        Ok(block_on(&runtime, async {
            match self {
                Self::Configure(Configure { files, cluster, .. }) => {
                    let node = cluster.as_deref().map(sync::node_name).transpose()?;
                    chart::configure(&api, files, node.as_deref(), &note).await
                }
                Self::Prepare(it) => it.run(&note).await,
                Self::Stop(it) => it.release.parts().stop(&api).await,
            }
        })?)
    }
}

impl Prepare {
    async fn run(&self, log: &dyn Fn(&str)) -> Result<(), String> {
        let release = self.release.parts();
        if let Some(former) = &self.former_name {
            release.check_name(former).await?;
        }
        release.prepare(&self.datacenter).await?;
        let step = match self.rotation.as_deref() {
            None => return Ok(()),
            Some("trust") => chart::Step::Trust,
            Some("switch") => chart::Step::Switch,
            Some(_) => chart::Step::Finish,
        };
        release.rotate(step, &self.datacenter, log).await
    }
}

impl Release {
    fn parts(&self) -> chart::Release {
        chart::Release { name: self.name.clone(), namespace: self.kubernetes_namespace.clone() }
    }
}
