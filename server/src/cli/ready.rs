//! `tribune ready`

use clap::Args;
use serde_json::Value;
use tribune_io::join::with_port;

use super::client::{Client, RequestError};
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Succeed if the agent has a leader and answers with current data
#[derive(Args, Debug)]
pub(crate) struct Ready {
    /// Also require that the agent is a server with a vote. This needs a token with `agent:read`, such as its
    /// recovery token.
    #[arg(long)]
    voter: bool,
    #[command(flatten)]
    target: Target,
}

impl Ready {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut client = Client::new(&self.target, terminal).map_err(|it| it.to_string())?;
        let not_ready = |error| format!("Not ready: {error}");
        let leader: String =
            client.get("/v1/status/leader", &[]).and_then(|it| it.json()).map_err(not_ready)?;
        if leader.is_empty() {
            return Err(Failure::new("Not ready: the agent knows no leader"));
        }
        if self.voter && !has_vote(&client).map_err(not_ready)? {
            return Err(Failure::new("Not ready: the agent has no vote"));
        }
        // The servers do not know a recovery token.
        client.api.headers.retain(|it| !self.voter || it.0 != "X-Consul-Token");
        // A server answers this when it has applied all committed entries. It needs no token, because access
        // control only filters the rows.
        client
            .get("/v1/catalog/service/consul", &[("consistent", "")])
            .and_then(|it| it.ok())
            .map_err(not_ready)?;
        terminal.line(format!("Ready. The leader is {leader}"));
        Ok(())
    }
}

fn has_vote(client: &Client) -> Result<bool, RequestError> {
    let member = &client.get("/v1/agent/self", &[])?.json::<Value>()?["Member"];
    let port = member["Tags"]["port"].as_str().and_then(|it| it.parse().ok());
    let own = member["Addr"].as_str().zip(port).map(|(address, port)| with_port(address, port));
    let voters: Vec<String> = client.get("/v1/status/peers", &[])?.json()?;
    Ok(own.is_some_and(|it| voters.contains(&it)))
}
