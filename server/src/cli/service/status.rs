//! `tribune services list` and `tribune services show`

use std::collections::BTreeMap;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribune_api::traffic::{Consumers, Refusal, Refusals};

use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::config::open;
use crate::cli::format::{Format, print_json};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use crate::cli::{age, consumers, counted};

/// List the services, with the number of their instances that DNS returns
#[derive(Args, Debug)]
pub(crate) struct List {
    /// List only the services that are down, and then those of which an instance fails, has a warning or is refused.
    #[arg(long)]
    failing: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

/// Show the instances of a service, whether DNS returns each or why not, and who uses the service
#[derive(Args, Debug)]
pub(crate) struct Show {
    /// Do not ask all agents who uses the service.
    #[arg(long)]
    no_consumers: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// The name of the service.
    #[arg(value_name = "NAME")]
    args: Vec<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Summary {
    name: String,
    #[serde(skip_serializing)]
    health: String,
    instances: usize,
    passing: usize,
    #[serde(rename = "InDNS")]
    in_dns: usize,
    reason: Option<Reason>,
    check: Option<Reason>,
    /// The instances whose registration or changes the servers refuse.
    #[serde(default)]
    refused: usize,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    name: String,
    agent: String,
    #[serde(rename = "DNSName")]
    dns_name: Option<String>,
    instances: Vec<Instance>,
    has_hidden_instances: bool,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    port: i64,
    zone: String,
    status: String,
    records: Vec<String>,
    reason: Option<Reason>,
    check: Option<Reason>,
    /// Why the servers refuse changes of an instance that is in the catalog.
    #[serde(default)]
    refusal: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Reason {
    kind: String,
    text: String,
    since: Option<String>,
}

impl List {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if let Some(first) = self.args.first() {
            return Err(
                format!("Unexpected argument {first:?}. Use `tribune services show NAME`").into()
            );
        }
        let client = open(&self.target, terminal)?;
        let failed = |error| format!("Error listing the services: {error}");
        let reply =
            read(&client, "/v1/dns/services", terminal).and_then(Reply::ok).map_err(failed)?;
        let listed: Vec<Summary> = reply.json().map_err(failed)?;
        let mut services: BTreeMap<_, _> =
            listed.into_iter().map(|it| (it.name.to_ascii_lowercase(), it)).collect();
        for refusal in refusals(&client, terminal) {
            let new = || Summary { name: refusal.service.clone(), ..Summary::default() };
            let service = services.entry(refusal.service.to_ascii_lowercase()).or_insert_with(new);
            service.refused += 1;
            service.reason = Some(Reason::refused(&refusal));
        }
        let mut services = Vec::from_iter(services.into_values());
        if self.failing {
            services.retain(|it| it.refused != 0 || it.check.is_some() && it.health != "ok");
            services.sort_by_key(|it| it.health != "down");
        }
        if self.format.is_json() {
            print_json(&services, terminal);
            return Ok(());
        }
        let remark = shared_remark(services.iter().map(|it| it.reason.as_ref()));
        let row = |it: &Summary| {
            let numbers = [it.instances, it.passing, it.in_dns].map(|it| it.to_string());
            let is_repeated = |reason: &Reason| {
                remark.is_some() || it.check.is_some() && reason.is_about_checks()
            };
            let reason = it.reason.as_ref().filter(|it| !is_repeated(it));
            let problems: Vec<_> = it.check.iter().chain(reason).map(|it| &*it.text).collect();
            let problem = (!problems.is_empty()).then(|| problems.join("; "));
            [it.name.clone()].into_iter().chain(numbers).chain(problem).collect()
        };
        let titles = ["Service", "Instances", "Passing", "In DNS", "First problem"];
        terminal
            .table_with_red(&titles, services.iter().map(row), |it| services[it].health == "down");
        print_remark(remark, terminal);
        Ok(())
    }
}

impl Show {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let name = match &self.args[..] {
            [name] if !name.is_empty() => name,
            _ => return Err(Failure::new("Name one service, after the flags")),
        };
        let client = open(&self.target, terminal)?;
        let service =
            read(&client, &format!("/v1/dns/service/{name}"), terminal).and_then(Reply::json);
        let mut service: Service =
            service.map_err(|error| format!("Error reading the service: {error}"))?;
        for refusal in refusals(&client, terminal) {
            service.add(refusal);
        }
        if service.has_hidden_instances {
            terminal
                .note("The service has instances on nodes for which this token lacks node:read.");
        }
        let is_unknown = service.instances.is_empty() && !service.has_hidden_instances;
        let is_json = self.format.is_json();
        if !is_json && !service.instances.is_empty() {
            service.print(terminal);
        }
        // A service that is gone may still have consumers.
        let used_by = (!self.no_consumers).then(|| used_by(&client, name));
        if is_json {
            let mut all = json!(service);
            all["UsedBy"] = json!(used_by.as_ref().and_then(|it| it.as_ref().ok()));
            print_json(&all, terminal);
        }
        match used_by {
            Some(Err(error)) if is_json || is_unknown => terminal.note(error),
            Some(Err(error)) => terminal.line(format!("\n{error}")),
            Some(Ok(found)) if is_json || is_unknown && found.consumers.is_empty() => {}
            Some(Ok(found)) => {
                terminal.line(if is_unknown { "Asked for by" } else { "\nUsed by" });
                consumers::print(&found, terminal);
            }
            None => {}
        }
        if is_unknown { Err(unknown(&client, name)) } else { Ok(()) }
    }
}

impl Service {
    /// Adds what an agent says about an instance, if that is one of this service.
    fn add(&mut self, refusal: Refusal) {
        if !refusal.service.eq_ignore_ascii_case(&self.name) {
            return;
        }
        let is_same =
            |it: &&mut Instance| it.id == refusal.id && it.node.eq_ignore_ascii_case(&refusal.node);
        if let Some(instance) = self.instances.iter_mut().find(is_same) {
            instance.refusal = Some(refusal.reason);
            return;
        }
        let reason = Some(Reason::refused(&refusal));
        self.instances.push(Instance {
            id: refusal.id,
            node: refusal.node,
            reason,
            ..Instance::default()
        });
    }

    fn print(&self, terminal: &mut Terminal<'_>) {
        let count = self.instances.iter().filter(|it| it.reason.is_none()).count();
        let (name, total) = (self.dns_name.as_ref().unwrap_or(&self.name), self.instances.len());
        let total = counted(total, "instance");
        terminal.item(format!("{name}: {count} of {total} in DNS at {}", self.agent));
        let titles = ["ID", "Node", "Address", "Zone", "Status", "In DNS"];
        terminal.line("");
        let remark = shared_remark(self.instances.iter().map(|it| it.reason.as_ref()));
        terminal.table(&titles, self.instances.iter().map(|it| it.row(remark.is_some())));
        print_remark(remark, terminal);
        for Instance { id, node, refusal, .. } in &self.instances {
            if let Some(reason) = refusal {
                terminal.item(format!("{id} on {node} may be out of date, because the servers refuse its changes: {reason}"));
            }
        }
    }
}

impl Instance {
    /// `has_remark`: its reason stands below the table.
    fn row(&self, has_remark: bool) -> Vec<String> {
        let address = match (self.port, &self.address) {
            (0, host) => host.clone(),
            (port, host) if host.contains(':') => format!("[{host}]:{port}"),
            (port, host) => format!("{host}:{port}"),
        };
        let mut in_dns = match &self.reason {
            Some(_) if has_remark => "no".to_owned(),
            Some(reason) => format!("no{}: {}", reason.duration(), reason.text),
            None if self.records == ["SRV"] => {
                "only in SRV records, because its address is a name".into()
            }
            None if self.records.iter().any(|it| it == "CNAME") => {
                "yes, as an alias, because its address is not an IP address".into()
            }
            None if !self.records.iter().any(|it| it == "SRV") => {
                "yes, but not in SRV records".into()
            }
            None if self.status == "critical" => {
                "yes, because too many instances have failed".into()
            }
            None => "yes".to_owned(),
        };
        if let Some(check) = &self.check
            && !self.reason.as_ref().is_some_and(Reason::is_about_checks)
        {
            in_dns = format!("{in_dns}; {}", check.text);
        }
        let cells = [
            self.id.clone(),
            self.node.clone(),
            address,
            self.zone.clone(),
            self.status.clone(),
            in_dns,
        ];
        cells.map(|it| if it.is_empty() { "-".to_owned() } else { it }).to_vec()
    }
}

impl Reason {
    fn refused(refusal: &Refusal) -> Self {
        let text = format!("the servers refuse the registration: {}", refusal.reason);
        Self { kind: "refused".to_owned(), text, since: None }
    }

    fn is_about_checks(&self) -> bool {
        matches!(&*self.kind, "check" | "node")
    }

    /// For how long it has been so, after a comma. Empty if that is unknown.
    fn duration(&self) -> String {
        self.since.as_deref().and_then(age).map(|it| format!(", for {it}")).unwrap_or_default()
    }
}

/// The problem with the token for DNS, if several rows have one and the same.
fn shared_remark<'a>(reasons: impl Iterator<Item = Option<&'a Reason>>) -> Option<&'a str> {
    let texts = reasons.map(|it| it.filter(|it| it.kind == "token").map(|it| &*it.text));
    match &texts.collect::<Vec<_>>()[..] {
        [first, others @ ..] if !others.is_empty() && others.iter().all(|it| it == first) => *first,
        _ => None,
    }
}

fn print_remark(remark: Option<&str>, terminal: &mut Terminal<'_>) {
    if let Some(text) = remark {
        terminal.line("");
        terminal.item(format!("DNS omits each of these: {text}."));
    }
}

/// Reads the newest state. Without a leader, it reads the last one that a server knows.
fn read(client: &Client, path: &str, terminal: &mut Terminal<'_>) -> Result<Reply, RequestError> {
    let leader = client.get("/v1/status/leader", &[]).and_then(Reply::json::<String>);
    if !leader?.is_empty() {
        return client.get(path, &[]);
    }
    terminal.note(NO_LEADER);
    client.get(path, &[("stale", "")])
}

/// The instances that agents have and the servers refuse. A note says if there may be others.
fn refusals(client: &Client, terminal: &mut Terminal<'_>) -> Vec<Refusal> {
    const LACKING: &str = "The answer may lack registrations that the servers refuse";
    match client.get("/v1/catalog/refused", &[]).and_then(Reply::json::<Refusals>) {
        Ok(found) => {
            if found.missing_agents != 0 {
                terminal
                    .note(format!("{LACKING}: {} agents have not answered.", found.missing_agents));
            } else if found.truncated {
                terminal.note(format!("{LACKING}: there are too many."));
            }
            found.instances
        }
        Err(error) => {
            terminal.note(format!("{LACKING}: {error}"));
            Vec::new()
        }
    }
}

fn used_by(client: &Client, service: &str) -> Result<Consumers, String> {
    let reply = client.get(&format!("/v1/operator/consumers/service/{service}"), &[]);
    reply.and_then(Reply::json).map_err(|error| match error.is_forbidden() {
        true => "Its consumers are unknown: only a token with operator:read sees them.".to_owned(),
        false => format!("Its consumers are unknown: {error}"),
    })
}

/// The failure for a name without instances. It suggests the most similar names.
fn unknown(client: &Client, name: &str) -> Failure {
    let services = client.get_for_hint("/v1/catalog/services", &[]).and_then(|it| it.json().ok());
    let services: BTreeMap<String, serde_json::Value> = services.unwrap_or_default();
    let wanted = name.to_lowercase();
    let mut similar = Vec::new();
    for candidate in services.keys() {
        let lower = candidate.to_lowercase();
        let score = strsim::jaro_winkler(&wanted, &lower);
        if 0.8 < score || lower.contains(&wanted) || wanted.starts_with(&format!("{lower}.")) {
            similar.push((score, format!("{candidate:?}")));
        }
    }
    similar.sort_by(|a, b| b.0.total_cmp(&a.0));
    let similar: Vec<_> = similar.into_iter().take(3).map(|it| it.1).collect();
    let hint = match &similar[..] {
        [] => "`tribune services list` shows all.".to_owned(),
        names => format!("Did you mean {}?", names.join(" or ")),
    };
    format!("No service has the name {name:?}. {hint}").into()
}

const NO_LEADER: &str = "The cluster has no leader, so this is the last state that a server knows. DNS may differ: a client \
    agent also applies its own checks, and the failures of nodes that it has seen since.";
