//! `tribune join`

use clap::Args;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

/// Make the agent join a cluster
#[derive(Args, Debug)]
pub(crate) struct Join {
    /// Join the WAN pool, which connects the servers of all datacenters.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    target: Target,
    /// Addresses of members of the cluster.
    #[arg(value_name = "address")]
    args: Vec<String>,
}

impl Join {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.args.is_empty() {
            let message = "At least one address to join must be specified.";
            return Err(Failure::new(message).with_usage(Usage::Err));
        }
        if self.args.iter().any(|it| tribune_cloud::join::Provider::is_named_in(it)) {
            return Err(Failure::new(
                "This command takes only addresses. Put providers into retry_join.",
            ));
        }
        let client = Client::local(&self.target, terminal)?;
        let query: &[_] = if self.wan { &[("wan", "1")] } else { &[] };
        let mut joined = 0;
        for address in &self.args {
            let join = client.put(&format!("/v1/agent/join/{address}"), query, "");
            match join.and_then(|it| it.ok()) {
                Ok(_) => joined += 1,
                Err(error) => terminal.note(format!("Error joining address '{address}': {error}")),
            }
        }
        // One reachable member is enough, because it sends the list of all members.
        if joined == 0 {
            return Err(Failure::silent(1));
        }
        terminal.line(format!("Successfully joined cluster by contacting {joined} nodes."));
        Ok(())
    }
}
