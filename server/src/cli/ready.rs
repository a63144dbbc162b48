//! `tribune ready`

use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use serde_json::Value;
use tokio::time::timeout;
use tribune_api::operator::{HALTED, UNSETTLED_VOTE_TAG};
use tribune_client::blocking::block_on;
use tribune_io::address::with_port;

use super::client::{Client, RequestError};
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// Succeed if the agent has a leader and answers with current data
#[derive(Args, Debug)]
pub(crate) struct Ready {
    /// Also require that the agent is a server with a vote. A new server also waits for the removal of its dead
    /// predecessor. This needs a token with `agent:read`, such as its recovery token.
    #[arg(long)]
    voter: bool,
    #[command(flatten)]
    target: Target,
}

impl Ready {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut client = if self.voter {
            Client::local(&self.target, terminal)?
        } else {
            Client::new(&self.target, terminal).map_err(|it| it.to_string())?
        };
        let not_ready = |error| format!("Not ready: {error}");
        let leader: String =
            client.get("/v1/status/leader", &[]).and_then(|it| it.json()).map_err(not_ready)?;
        // The servers do not know a recovery token.
        let headers = client.api.headers.clone();
        client.api.headers.retain(|it| !self.voter || it.0 != "X-Consul-Token");
        if leader.is_empty() {
            let reason = if has_halted(&client) { HALTED } else { "the agent knows no leader" };
            return Err(Failure::new(format!("Not ready: {reason}")));
        }
        // A server answers this when it has applied all committed entries. It needs no token, because access
        // control only filters the rows.
        client.get(SERVERS, &[("consistent", "")]).and_then(|it| it.ok()).map_err(not_ready)?;
        // Only now is the list of voters current. An earlier one may have a predecessor at this address.
        client.api.headers = headers;
        if self.voter
            && let Some(reason) = vote_problem(&client).map_err(not_ready)?
        {
            return Err(Failure::new(format!("Not ready: {reason}")));
        }
        terminal.line(format!("Ready. The leader is {leader}"));
        Ok(())
    }
}

/// A halted server refuses a read at once. Other agents may wait for a leader.
fn has_halted(client: &Client) -> bool {
    let read = client.api.request(&Method::GET, SERVERS, &[("stale", "")], Bytes::new());
    let reply = block_on(&client.runtime, async { timeout(REFUSAL_MAX, read).await });
    reply.is_ok_and(|it| it.and_then(|it| it.ok()).is_err_and(|it| it.to_string().contains(HALTED)))
}

/// Why the agent does not count as a voter.
fn vote_problem(client: &Client) -> Result<Option<&'static str>, RequestError> {
    // The tags are read last, so that they are not older than the vote.
    let voters: Vec<String> = client.get("/v1/status/peers", &[])?.json()?;
    let member = &client.get("/v1/agent/self", &[])?.json::<Value>()?["Member"];
    let port = member["Tags"]["port"].as_str().and_then(|it| it.parse().ok());
    let own = member["Addr"].as_str().zip(port).map(|(address, port)| with_port(address, port));
    if !own.is_some_and(|it| voters.contains(&it)) {
        return Ok(Some("the agent has no vote"));
    }
    let is_unsettled = member["Tags"][UNSETTLED_VOTE_TAG].is_string();
    Ok(is_unsettled.then_some(
        "the cluster does not survive another failure yet. If this lasts, remove its dead voter",
    ))
}

const SERVERS: &str = "/v1/catalog/service/consul";

const REFUSAL_MAX: Duration = Duration::from_millis(500);
