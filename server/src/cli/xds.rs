//! `tribune xds`

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use tribune_client::Endpoint;
use tribune_xds::bootstrap::{self, Address, Tls};
use tribune_xds::status::{self, Listener, State};
use tribune_xds::{ENTRY_KINDS, problems_of};

use super::client::{Client, Reply};
use super::format::Format;
use super::target::Target;
use super::terminal::{Failure, Terminal, describe};
use crate::text::one_line;

#[derive(Debug, Subcommand)]
pub(crate) enum Xds {
    /// Print the value of `GRPC_XDS_BOOTSTRAP_CONFIG`, or a configuration for Envoy. It contains the token
    Bootstrap(Bootstrap),
    /// List the clients of the agent with their names and problems. The exit code is 2 if a name has no endpoints, waits, or
    /// was rejected
    Status(Status),
}

#[derive(Args, Debug)]
pub(crate) struct Bootstrap {
    /// Print a configuration for Envoy, with a cluster for each NAME.
    #[arg(long)]
    envoy: bool,
    /// With -envoy and TLS: write files into this directory, with which Envoy reloads a new CA or certificate.
    #[arg(long, value_name = "path", requires = "envoy")]
    sds_dir: Option<PathBuf>,
    /// Names the client in the status. [default: the name of this host]
    #[arg(long, value_name = "string")]
    id: Option<String>,
    /// The zone of the client. [default: that of the agent]
    #[arg(long, value_name = "string")]
    zone: Option<String>,
    /// The region of that zone.
    #[arg(long, value_name = "string")]
    region: Option<String>,
    /// Where the client reaches the agent: `host:port`, `https://host:port` or `unix:///path`. [default: the address
    /// that the agent reports]
    #[arg(long, value_name = "address")]
    xds_addr: Option<String>,
    #[command(flatten)]
    target: Target,
    /// A name to follow, such as web or v2.web.
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Xds {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Bootstrap(command) => command.run(terminal),
            Self::Status(command) => command.run(terminal),
        }
    }
}

impl Bootstrap {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if !self.envoy && !self.args.is_empty() {
            return Err(Failure::new("Only -envoy takes names. A gRPC program dials xds:///NAME."));
        }
        if self.target.datacenter.is_some() {
            return Err(Failure::new(
                "A client asks its own agent. For another datacenter, use the name NAME.service.DATACENTER.",
            ));
        }
        let mut target = self.target.clone();
        if self.xds_addr.is_some() {
            // No request is needed, and these files may exist only where the client runs.
            (target.ca_file, target.client_cert, target.client_key) = (None, None, None);
        }
        // The flags for TLS may be for xDS alone.
        let client = Client::api(&target, terminal)
            .and_then(Client::of)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let listener = match &self.xds_addr {
            Some(text) => {
                let (tls, plain) = (text.strip_prefix("https://"), text.strip_prefix("http://"));
                Listener {
                    address: tls.or(plain).unwrap_or(text).to_owned(),
                    has_tls: tls.is_some(),
                }
            }
            None => choose(listeners(&client)?, &client.api.endpoint)?,
        };
        let address = Address::parse(&listener.address).ok_or_else(|| {
            format!("{:?} is not host:port, https://host:port or unix:///path", listener.address)
        })?;
        let has_tls = listener.has_tls || matches!(client.api.endpoint, Endpoint::Tls(_));
        if self.target.has_tls_flags() && !has_tls {
            return Err(format!("{} has no TLS, so omit the flags for it", listener.address).into());
        }
        let Target { ca_file, client_cert, client_key, .. } = &self.target;
        let file = |flag: &Option<String>, variable| {
            let path =
                flag.as_deref().or_else(|| terminal.env(variable)).filter(|it| !it.is_empty());
            // The client may have another working directory. Links stay, because a renewal may change them.
            let path = path.map(std::path::absolute).transpose().map_err(|it| describe(&it))?;
            Ok::<_, String>(path.map(|it| it.display().to_string()))
        };
        let ca_file = file(ca_file, "CONSUL_CACERT")?;
        let identity =
            file(client_cert, "CONSUL_CLIENT_CERT")?.zip(file(client_key, "CONSUL_CLIENT_KEY")?);
        let tls = match ca_file.as_deref() {
            _ if !listener.has_tls => None,
            Some(ca_file) => Some(Tls {
                ca_file,
                identity: identity.as_ref().map(|(certificate, key)| (&**certificate, &**key)),
                server_name: Some(client.api.tls.server_name.as_str()).filter(|it| !it.is_empty()),
            }),
            None => return Err(format!("{} uses TLS. {NEEDS_AUTHORITY}", listener.address).into()),
        };
        if !self.envoy && tls.as_ref().is_some_and(|it| it.server_name.is_some()) {
            terminal.note(format!("Warning: gRPC ignores -tls-server-name, so the agent's certificate must be valid for {}", listener.address));
        }
        let id = self.id.clone().unwrap_or_else(|| crate::config::Host::probe().name);
        let token = client.api.headers.iter().find(|it| it.0 == "X-Consul-Token");
        let bootstrap =
            bootstrap::Bootstrap { address, id: &id, token: token.map(|it| it.1.as_str()), tls };
        let mut config =
            if self.envoy { self.for_envoy(&bootstrap, terminal)? } else { bootstrap.for_grpc() };
        for (field, name) in [("region", &self.region), ("zone", &self.zone)] {
            if let Some(name) = name {
                config["node"]["locality"][field] = name.as_str().into();
            }
        }
        terminal.line(config.to_string());
        Ok(())
    }

    fn for_envoy(
        &self,
        bootstrap: &bootstrap::Bootstrap<'_>,
        terminal: &mut Terminal<'_>,
    ) -> Result<serde_json::Value, String> {
        let names = Vec::from_iter(BTreeSet::from_iter(self.args.iter().cloned()));
        let Some(directory) = &self.sds_dir else {
            if bootstrap.tls.is_some() {
                terminal.note(
                    "Warning: without -sds-dir, Envoy must restart to load a new CA or certificate",
                );
            }
            return Ok(bootstrap.for_envoy(&names));
        };
        let failed = |it| format!("Error writing to {}: {}", directory.display(), describe(&it));
        let absolute = std::path::absolute(directory).map_err(failed)?;
        let (config, files) = bootstrap.for_envoy_with_sds(&names, &absolute.to_string_lossy());
        fs::create_dir_all(directory).map_err(failed)?;
        for (path, content) in files {
            fs::write(path, content.to_string()).map_err(failed)?;
        }
        Ok(config)
    }
}

fn listeners(client: &Client) -> Result<Vec<Listener>, Failure> {
    let reply = client.get("/v1/agent/xds/listeners", &[]).and_then(Reply::json::<Vec<Listener>>);
    match reply.map_err(|error| format!("Error asking the agent for its xDS address: {error}"))? {
        all if all.is_empty() => {
            Err(Failure::new("This agent serves no xDS. Start it with -xds-port=18000."))
        }
        all => Ok(all),
    }
}

/// The listener that a program reaches on the same way as this command has reached the API.
fn choose(listeners: Vec<Listener>, api: &Endpoint) -> Result<Listener, String> {
    let host = match api {
        Endpoint::Tcp(address) | Endpoint::Tls(address) => {
            address.rsplit_once(':').map_or(address.as_str(), |it| it.0).trim_matches(['[', ']'])
        }
        Endpoint::Unix(_) | Endpoint::Own => "127.0.0.1",
    };
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
    let ranked = listeners.into_iter().filter_map(|mut it| {
        let rank = match Address::parse(&it.address)? {
            Address::Tcp(own, port) if own.parse().is_ok_and(|it: IpAddr| it.is_unspecified()) => {
                it.address = if host.contains(':') {
                    format!("[{host}]:{port}")
                } else {
                    format!("{host}:{port}")
                };
                1
            }
            Address::Tcp(own, _) if own == host => 1,
            Address::Tcp(own, _) if !is_loopback(own) => 3,
            Address::Tcp(..) => is_loopback(host).then_some(2)?,
            Address::Unix(_) => is_loopback(host).then_some(0)?,
        };
        Some((rank, it))
    });
    let elsewhere = "The agent serves xDS only to its own machine. Run this command there, or name an address with -xds-addr.";
    ranked.min_by_key(|it| it.0).map(|it| it.1).ok_or_else(|| elsewhere.to_owned())
}

impl Status {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = Client::local(&self.target, terminal)?;
        listeners(&client)?;
        let clients =
            client.get("/v1/agent/xds/clients", &[]).and_then(Reply::json::<Vec<status::Client>>);
        let clients = clients.map_err(|error| format!("Error listing the xDS clients: {error}"))?;
        self.format.print(terminal, &clients[..], print_clients);
        let mut names = clients.iter().flat_map(|it| &it.names);
        if names.any(|it| it.endpoints == 0 || matches!(it.state, State::Waiting | State::Rejected))
        {
            Err(Failure::silent(2))
        } else {
            Ok(())
        }
    }
}

fn print_clients(clients: &[status::Client], terminal: &mut Terminal<'_>) {
    let (mut rows, mut problems) = (Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for status::Client { id, address, program, rejections, problems: own, names } in clients {
        let row = |cells: [&str; 3]| {
            let all = [&**id, address, program].into_iter().chain(cells).map(str::to_owned);
            all.chain([rejections.to_string()]).collect()
        };
        rows.extend(names.is_empty().then(|| row(["-"; 3])));
        let mut found = own.clone();
        for it in names {
            rows.push(row([&it.name, &it.endpoints.to_string(), it.state.name()]));
            found.extend(it.problems.iter().map(|problem| format!("{}: {problem}", it.name)));
        }
        for problem in found {
            problems.entry(problem).or_default().push((id, address));
        }
    }
    let titles = ["Client", "Address", "Program", "Name", "Endpoints", "State", "Rejections"];
    terminal.table(&titles, rows.into_iter());
    for (problem, clients) in problems {
        let ((id, address), others) = (clients[0], clients.len() - 1);
        let more = if others == 0 { String::new() } else { format!(", and {others} more") };
        terminal.item(format!("{problem} ({id} at {address}{more})"));
    }
}

/// Names what gRPC programs and Envoy do not get of the entries of a service, after the change of one. `entry` is its
/// kind and its name.
pub(super) fn warn_of_entries(client: &Client, entry: &str, terminal: &mut Terminal<'_>) {
    let Some((_, service)) = entry.split_once('/').filter(|it| ENTRY_KINDS.contains(&it.0)) else {
        return;
    };
    let lists =
        ENTRY_KINDS.map(|kind| client.get(&format!("/v1/config/{kind}"), &[]).and_then(Reply::ok));
    if let Some(error) = lists.iter().find_map(|it| it.as_ref().err()) {
        return terminal.note(format!(
            "Warning: the entries could not be checked for gRPC and Envoy: {error}"
        ));
    }
    let bodies = lists.each_ref().map(|it| it.as_ref().map_or(&[][..], |it| &it.body));
    for problem in problems_of(service, bodies) {
        terminal.note(one_line(&format!("Warning: for gRPC and Envoy, {problem}")));
    }
}

const NEEDS_AUTHORITY: &str = "Name the file of its CA with -ca-file or CONSUL_CACERT. A secure agent has it in \
    its data directory, as tls/ca.pem.";

#[test]
fn the_listener_is_one_that_the_caller_reaches() {
    let chosen = |all: &str, api: &str| {
        let all = all.split(' ').map(|it| Listener { address: it.to_owned(), has_tls: false });
        choose(all.collect(), &Endpoint::parse(api).unwrap())
            .map(|it| it.address)
            .unwrap_or_default()
    };
    assert_eq!(chosen("unix:///x 127.0.0.1:1 10.0.0.1:1", "localhost:8500"), "unix:///x");
    assert_eq!(chosen("unix:///x 127.0.0.1:1 10.0.0.1:1", "agent:8500"), "10.0.0.1:1");
    assert_eq!(chosen("10.0.0.1:1 127.0.0.1:1 127.0.0.2:1", "127.0.0.2:8500"), "127.0.0.2:1");
    assert_eq!(chosen("0.0.0.0:1", "https://[fd00::1]:8501"), "[fd00::1]:1");
    assert_eq!(chosen("[::]:1", "unix:///api"), "127.0.0.1:1");
    assert_eq!(chosen("unix:///x 127.0.0.1:1", "10.0.0.1:8500"), "");
}
