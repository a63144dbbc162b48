//! The watches in the agent's configuration. Each sends blocking queries to this agent and calls its
//! handler.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use serde_json::Value;
use tokio::task::{AbortHandle, JoinSet};
use tracing::{debug, error};

use crate::client::{ApiClient, Endpoint};
use crate::config::{Config, Definition, Listen};
use crate::watch::{Configured, Handler, Step, Watcher};

/// The running watches. Dropping this stops them and the programs that they run.
#[derive(Debug)]
pub(super) struct Watches {
    /// Sends requests to this agent. `None` if it has no HTTP listener.
    api: Option<ApiClient>,
    running: Vec<(Value, AbortHandle)>,
    tasks: JoinSet<()>,
}

impl Watches {
    /// Starts all watches in the configuration.
    pub(super) fn start(config: &Config) -> Self {
        let mut watches =
            Self { api: api_client(config), running: Vec::new(), tasks: JoinSet::new() };
        watches.set(&config.watches);
        watches
    }

    /// Replaces the watches. Unchanged ones continue to run, so that their handlers are not called again
    /// for the same data.
    pub(super) fn set(&mut self, definitions: &[Definition]) {
        let mut before = std::mem::take(&mut self.running);
        for Definition { value, .. } in definitions {
            if let Some(at) = before.iter().position(|it| it.0 == *value) {
                self.running.push(before.swap_remove(at));
                continue;
            }
            // A configuration with watches is valid only if it has an HTTP listener.
            let Some(api) = self.api.clone() else { continue };
            let Configured { plan, handler } =
                Configured::parse(value).expect("the configuration was validated");
            let task = self.tasks.spawn(run(Watcher::new(api, plan), handler));
            self.running.push((value.clone(), task));
        }
        before.iter().for_each(|(_, task)| task.abort());
        while self.tasks.try_join_next().is_some() {}
    }
}

async fn run(mut watcher: Watcher, handler: Handler) {
    loop {
        match watcher.step().await {
            Step::Failed { error, retry } => error!("{}", watcher.describe_failure(&error, retry)),
            Step::Changed(change) => {
                let (output, result) = handler.notify(&change).await;
                let name = handler.name();
                if let Err(error) = result {
                    error!(watch_handler = name, %error, "Failed to run watch handler");
                }
                // The output may repeat stored values, which readers of the log and of debug bundles must not see.
                debug!(watch_handler = name, output_bytes = output.len(), "watch handler has run");
            }
        }
    }
}

/// Returns a client for this agent's HTTP API, if it has an HTTP listener.
pub(super) fn api_client(config: &Config) -> Option<ApiClient> {
    let own = config.https_listen.first().map(|_| Endpoint::Own);
    config.http_listen.first().map(endpoint).or(own).map(ApiClient::new)
}

/// Returns the endpoint at which this machine reaches the listener.
fn endpoint(listen: &Listen) -> Endpoint {
    match listen {
        Listen::Unix(path) => Endpoint::Unix(path.to_string_lossy().into_owned()),
        Listen::Tcp(addr) => {
            let ip = match addr.ip() {
                IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
                IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
                ip @ (IpAddr::V4(_) | IpAddr::V6(_)) => ip,
            };
            Endpoint::Tcp(SocketAddr::new(ip, addr.port()).to_string())
        }
    }
}

#[test]
fn the_endpoint_of_a_wildcard_listener_is_loopback() {
    let cases = [
        ("127.0.0.1:1", "127.0.0.1:1"),
        ("0.0.0.0:1", "127.0.0.1:1"),
        ("[::]:1", "[::1]:1"),
        ("10.0.0.1:1", "10.0.0.1:1"),
    ];
    for (addr, want) in cases {
        let listen = Listen::Tcp(addr.parse().unwrap());
        assert_eq!(endpoint(&listen), Endpoint::Tcp(want.into()), "{addr}");
    }
    let listen = Listen::Unix("/run/t.sock".into());
    assert_eq!(endpoint(&listen), Endpoint::Unix("/run/t.sock".into()));
}
