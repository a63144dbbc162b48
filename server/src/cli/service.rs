//! `tribune services`, and its commands that register and deregister with the local agent.

mod status;
pub(super) mod unknown_id;

use std::path::Path;

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};
use tribune_base::hcl::Format;
use tribune_base::text::is_dns_label;
use tribune_state::catalog::SERVERS_SERVICE;

use super::assignment;
use super::client::{Client, Reply};
use super::config::open;
use super::target::Target;
use super::terminal::{Failure, Terminal, describe};
use crate::config;

/// List and show services, and register them with the local agent
#[derive(Debug, Subcommand)]
pub(crate) enum Services {
    Deregister(Deregister),
    List(status::List),
    Register(Register),
    Show(status::Show),
}

impl Services {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Deregister(command) => command.run(terminal),
            Self::List(command) => command.run(terminal),
            Self::Register(command) => command.run(terminal),
            Self::Show(command) => command.run(terminal),
        }
    }
}

/// Register services with the local agent
#[derive(Args, Debug)]
pub(crate) struct Register {
    /// The address of the service. [default: the address of the node]
    #[arg(long, value_name = "string")]
    address: Option<String>,
    /// The id of the service, unique on this agent. [default: its name]
    #[arg(long, value_name = "string")]
    id: Option<String>,
    /// The kind of the service.
    #[arg(long, value_name = "string")]
    kind: Option<String>,
    /// Metadata of the service. Can be repeated.
    #[arg(long, value_name = "key=value", value_parser = assignment)]
    meta: Vec<(String, String)>,
    /// The name of the service.
    #[arg(long, value_name = "string")]
    name: Option<String>,
    /// The port of the service.
    #[arg(long, value_name = "int")]
    port: Option<u16>,
    /// The path of the service's Unix socket, instead of an address and a port.
    #[arg(long, value_name = "string")]
    socket: Option<String>,
    /// A tag of the service. Can be repeated.
    #[arg(long, value_name = "string")]
    tag: Vec<String>,
    /// A tagged address, as name=address or name=address:port. Can be repeated.
    #[arg(long, value_name = "name=address", value_parser = assignment)]
    tagged_address: Vec<(String, String)>,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "FILE", conflicts_with_all = [
        "address", "kind", "meta", "port", "socket", "tag", "tagged_address",
    ])]
    args: Vec<String>,
}

impl Register {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let by_flags = self.name.is_some() || self.id.is_some();
        let services = match (by_flags, self.args.is_empty()) {
            (false, true) => {
                let message = "Service registration requires at least one argument or flags.";
                return Err(Failure::new(message));
            }
            (true, false) => {
                let message = "Service registration requires arguments or -id, not both.";
                return Err(Failure::new(message));
            }
            (true, true) => vec![self.definition()?],
            (false, false) => read(&self.args, terminal)?,
        };
        let client = Client::local(&self.target, terminal)?;
        for service in services {
            let name = text(&service, "name");
            let body = service.to_string();
            let registered =
                client.put("/v1/agent/service/register", &[], body).and_then(|it| it.ok());
            registered.map_err(|error| format!("Error registering service {name:?}: {error}"))?;
            terminal.line(format!("Registered service: {name}"));
            if !is_dns_label(name) {
                terminal.note(format!("Warning: DNS cannot return {name:?}. {DNS_NAMES}"));
            }
        }
        Ok(())
    }

    /// Returns the service that the flags define.
    fn definition(&self) -> Result<Value, Failure> {
        let mut service = Map::new();
        let mut set = |name: &str, value: Value| _ = service.insert(name.to_owned(), value);
        for (name, value) in [
            ("Kind", &self.kind),
            ("ID", &self.id),
            ("Name", &self.name),
            ("Address", &self.address),
            ("SocketPath", &self.socket),
        ] {
            if let Some(value) = value {
                set(name, value.as_str().into());
            }
        }
        if !self.tag.is_empty() {
            set("Tags", self.tag.as_slice().into());
        }
        if let Some(port) = self.port {
            set("Port", port.into());
        }
        if !self.meta.is_empty() {
            set("Meta", self.meta.iter().cloned().collect());
        }
        let mut addresses = Map::new();
        for (name, text) in &self.tagged_address {
            addresses.insert(name.clone(), tagged_address(text)?);
        }
        if !addresses.is_empty() {
            set("TaggedAddresses", Value::Object(addresses));
        }
        Ok(Value::Object(service))
    }
}

/// Deregister services with the local agent, or on another node
#[derive(Args, Debug)]
pub(crate) struct Deregister {
    /// The id of the service.
    #[arg(long, value_name = "string")]
    id: Option<String>,
    /// The node of the service. If no agent runs there, it is removed from the catalog. [default: this agent's]
    #[arg(long, value_name = "name")]
    node: Option<String>,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Deregister {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let services = match (&self.id, self.args.is_empty()) {
            (None, true) => {
                let message = "Service deregistration requires at least one argument or -id.";
                return Err(Failure::new(message));
            }
            (Some(_), false) => {
                let message = "Service deregistration requires arguments or -id, not both.";
                return Err(Failure::new(message));
            }
            (Some(id), true) => vec![json!({ "ID": id })],
            (None, false) => read(&self.args, terminal)?,
        };
        let client = match self.node {
            Some(_) => open(&self.target, terminal)?,
            None => Client::local(&self.target, terminal)?,
        };
        for service in services {
            let name = text(&service, "name");
            let id = Some(text(&service, "id")).filter(|it| !it.is_empty()).unwrap_or(name);
            if let Some(node) = &self.node {
                deregister_on(&client, node, id, terminal)?;
                continue;
            }
            let deregistered = client.put(&deregistration(id), &[], "").and_then(Reply::ok);
            // The original writes `registering` here too, and programs compare the text.
            let reply = deregistered
                .map_err(|error| format!("Error registering service {name:?}: {error}"))?;
            terminal.line(format!("Deregistered service: {id}"));
            if reply.is_unchanged {
                terminal.note(format!(
                    "Warning: {id:?} was not deregistered. This agent has no service with this id."
                ));
                terminal.hint(unknown_id::hint(&client, id, "id"));
            }
        }
        Ok(())
    }
}

fn deregistration(id: &str) -> String {
    format!("/v1/agent/service/deregister/{id}")
}

/// Deregisters an instance at the agent of its node, or else in the catalog.
fn deregister_on(
    client: &Client,
    node: &str,
    id: &str,
    terminal: &mut Terminal<'_>,
) -> Result<(), Failure> {
    let failed = |error| format!("Error deregistering service {id:?} on {node:?}: {error}");
    if node.is_empty() {
        return Err(Failure::new("Error: -node is empty"));
    }
    if id == SERVERS_SERVICE {
        return Err(format!(
            "Error: the leader registers {id} on each server. `tribune leave` removes a server"
        )
        .into());
    }
    let listed =
        client.get(&format!("/v1/catalog/node/{node}"), &[]).and_then(Reply::ok).map_err(failed)?;
    let is_hidden = terminal.hints.for_result().is_some();
    let listed: Value = listed.json().map_err(failed)?;
    let is_listed = listed["Services"].get(id).is_some();
    // The agent may have an instance that the servers refuse.
    let at_agent = client.put(&deregistration(id), &[("agent", node)], "").map_err(failed)?;
    let has_agent = at_agent.status != 404;
    if has_agent {
        at_agent.ok().map_err(failed)?;
    }
    if !is_listed && !is_hidden {
        let message = format!("Error: the catalog has no service with the id {id:?} on {node:?}");
        client.api.hints().explain(&message, &unknown_id::hint(client, id, "id"));
        return Err(message.into());
    }
    if !has_agent {
        let row = json!({ "Node": node, "ServiceID": id }).to_string();
        client.put("/v1/catalog/deregister", &[], row).and_then(Reply::ok).map_err(failed)?;
        terminal.note(
            "No agent runs on that node. If one returns with this service, it registers it again.",
        );
    }
    terminal.item(format!("Deregistered service: {id}"));
    if !is_listed {
        terminal.note(
            "This token may not read the node, so it cannot tell whether the instance existed.",
        );
    }
    Ok(())
}

/// Reads the services that the files define, in the order of the files.
fn read(paths: &[String], terminal: &mut Terminal<'_>) -> Result<Vec<Value>, Failure> {
    let mut services = Vec::new();
    for path in paths {
        let text = crate::text::read(path).map_err(|error| {
            let reason = describe(&error);
            format!("Error: config: Open failed on {path}. open {path}: {reason}")
        })?;
        let json = Path::new(path).extension().is_some_and(|it| it == "json");
        let format = if json { Format::Json } else { Format::Hcl };
        let (found, warnings) = config::services_in(path, &text, format)
            .map_err(|error| format!("Error: failed to parse {path}: {error}"))?;
        warnings.iter().for_each(|it| terminal.note(format!("Warning: {it}")));
        services.extend(found);
    }
    if services.is_empty() {
        return Err(format!("Error: no `service` or `services` in {}", paths.join(", ")).into());
    }
    Ok(services)
}

/// Parses `address` or `address:port`.
fn tagged_address(text: &str) -> Result<Value, Failure> {
    let Some((address, port)) = text.rsplit_once(':').filter(|_| !text.ends_with(']')) else {
        return Ok(json!({ "Address": text }));
    };
    let port = port
        .parse::<u16>()
        .map_err(|_| Failure::new(format!("Error: address {text}: invalid port {port:?}")))?;
    Ok(json!({ "Address": address, "Port": port }))
}

/// Returns the string value of the field `name`, ignoring case. Empty if the field is missing.
fn text<'a>(service: &'a Value, name: &str) -> &'a str {
    let fields = service.as_object().into_iter().flatten();
    let mut found = fields.filter(|it| it.0.eq_ignore_ascii_case(name));
    found.next().and_then(|it| it.1.as_str()).unwrap_or_default()
}

const DNS_NAMES: &str =
    "That needs a name of at most 63 ASCII characters, without dots and spaces.";
