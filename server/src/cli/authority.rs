//! `tribune join-token`, `evict` and `cluster-key`: the cluster's own certificate authority.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_api::federation::Status;
use tribune_base::secret::Digest;
use tribune_client::RequestError;
use tribune_core::ORDERS_WRITES_TAG;
use tribune_io::clock;
use tribune_io::tls::enroll;

use super::client::{Client, Reply};
use super::format::{Format, print_json};
use super::operator::connect;
use super::table;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

#[derive(Debug, Subcommand)]
pub(crate) enum JoinToken {
    Create(Create),
    /// List the join tokens that are still valid
    List(Show),
    /// Delete a join token, by the start of its ID or by its text. Nodes that have joined with it stay
    Delete(Named),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterKey {
    /// Replace the cluster key, and the certificates, gossip keys and management token that follow from it. This deletes all join tokens
    Rotate(Plain),
    /// Show how far a rotation is, and the nodes and datacenters that it waits for
    Status(Show),
}

/// Create a join token, and print it
#[derive(Args, Debug)]
pub(crate) struct Create {
    /// Admit servers instead of client agents. A server has full control of the cluster.
    #[arg(long)]
    server: bool,
    /// How long the token is valid.
    #[arg(long, default_value = "24h", value_name = "duration")]
    ttl: String,
    /// How many nodes may join. 0 means any number.
    #[arg(long, default_value_t = 0, value_name = "int")]
    uses: u64,
    /// The name of the node, or a prefix and *.
    #[arg(long, default_value = "*", value_name = "pattern")]
    node: String,
    /// Admit the first servers of a new datacenter with this name to the federation. They can read all global data.
    #[arg(long, value_name = "name", conflicts_with_all = ["server", "uses", "node"], value_parser = NonEmptyStringValueParser::new())]
    new_datacenter: Option<String>,
    #[command(flatten)]
    plain: Plain,
}

#[derive(Args, Debug)]
pub(crate) struct Plain {
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Show {
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    plain: Plain,
}

#[derive(Args, Debug)]
pub(crate) struct Named {
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "name")]
    args: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Keys {
    version: u64,
    stage: String,
    secure: bool,
    authorities: Vec<String>,
    nodes: Vec<Row>,
    registered_at: Option<u64>,
    #[serde(default)]
    datacenters: Vec<Member>,
}

/// A datacenter in the record of a secure federation.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    authorities: Vec<String>,
    retired: bool,
}

/// A join token or a node.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    role: String,
    expires: String,
    uses_left: Option<u64>,
    version: u64,
    evicted: bool,
}

impl JoinToken {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self {
            Self::Create(command) => command.run(terminal),
            Self::List(command) => command.join_tokens(terminal),
            Self::Delete(command) => command.delete_token(terminal),
        }
    }
}

impl Create {
    fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut client = self.plain.connect(terminal)?;
        let (role, uses) = (if self.server { "server" } else { "client" }, self.uses.to_string());
        let mut query = vec![("ttl", &*self.ttl)];
        let datacenter = self.new_datacenter.as_ref().map(|it| it.to_lowercase());
        if let Some(name) = &datacenter {
            let primary = federation_status(&client)?.primary;
            select_datacenter(&mut client, primary);
            // This names the remedy if the primary has an earlier release.
            federation_status(&client)?;
            query.extend([("role", "datacenter"), ("new-datacenter", name)]);
        } else {
            query.extend([("role", role), ("uses", &uses), ("node", &self.node)]);
        }
        let keys = keys(&client)?;
        // The servers refuse the token if they have no authority.
        let authority = keys.authorities.first().and_then(|it| Digest::parse(it));
        let mut token = enroll::JoinToken::generate(authority.unwrap_or_default());
        token.datacenter.clone_from(&datacenter);
        let created =
            client.put(&format!("/v1/operator/join-token/{}", token.secret.digest()), &query, "");
        created
            .and_then(Reply::ok)
            .map_err(|error| format!("Error creating join token: {error}"))?;
        if keys.stage == "requested" || keys.stage == "distributing" {
            terminal.note("The cluster key is being rotated, which will delete this token.");
        }
        terminal.line(token.text().0);
        Ok(())
    }
}

impl ClusterKey {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = match self {
            Self::Rotate(command) => command.connect(terminal)?,
            Self::Status(command) => return command.cluster_key(terminal),
        };
        let keys = keys(&client)?;
        let failed = |error| format!("Error rotating cluster key: {error}");
        let datacenters =
            client.get("/v1/catalog/datacenters", &[]).and_then(Reply::json::<Vec<String>>);
        if keys.secure {
            require_members(&keys, &datacenters.map_err(failed)?)?;
            require_upgraded_servers(&client)?;
        }
        let of_chart =
            client.get("/v1/catalog/service/consul", &[("node-meta", "tribune-managed-by:helm")]);
        if of_chart.and_then(Reply::json::<Vec<Value>>).is_ok_and(|it| !it.is_empty()) {
            return Err(Failure::new(
                "The Helm chart manages this key. Rotate it with `helm upgrade --set rotation=trust`, as the guide for Kubernetes describes.",
            ));
        }
        client
            .put("/v1/operator/cluster-key/rotate", &[], "")
            .and_then(Reply::ok)
            .map_err(failed)?;
        terminal.line("The rotation has begun. `tribune cluster-key status` shows its progress.");
        if 1 < keys.datacenters.len() {
            terminal.line(NEW_TOKEN_IN_FEDERATION);
        } else if keys.secure {
            terminal.line(NEW_TOKEN);
        }
        Ok(())
    }
}

/// Fails if one of these datacenters would not learn of a new authority.
fn require_members(keys: &Keys, datacenters: &[String]) -> Result<(), Failure> {
    if datacenters.len() < 2 {
        return Ok(());
    }
    if keys.datacenters.is_empty() {
        return Err(Failure::new(
            "The key cannot be rotated: other datacenters would not trust the new CA. They learn it from the record of the \
             federation. To create that, run `tribune datacenter promote` with the name of the present primary, and wait \
             until `tribune datacenter list` shows its epoch everywhere. With that record, you cannot go back to 0.4.0.",
        ));
    }
    for name in datacenters {
        let member = keys.datacenters.iter().find(|it| it.name == *name);
        if member.is_none_or(|it| !it.retired && it.authorities.is_empty()) {
            return Err(Failure::new(format!(
                "The key cannot be rotated: {name} has not registered its CA, and would be cut off. `tribune datacenter list` \
                 shows whether it follows the primary. If it is gone for good, run `tribune datacenter retire {name}`."
            )));
        }
    }
    Ok(())
}

/// The other members, each with whether it trusts exactly the present authorities of this datacenter.
fn other_members(mut client: Client, keys: &Keys) -> Result<Vec<(String, bool)>, String> {
    let mut members = Vec::new();
    if keys.datacenters.is_empty() {
        return Ok(members);
    }
    let own = federation_status(&client)?;
    for member in keys.datacenters.iter().filter(|it| !it.retired && it.name != own.datacenter) {
        select_datacenter(&mut client, member.name.clone());
        let theirs = federation_status(&client).ok().filter(|it| it.has_epoch_of(&own));
        let has_copied = theirs.zip(keys.registered_at).is_some_and(|(it, at)| at <= it.copied);
        members.push((member.name.clone(), has_copied && !member.authorities.is_empty()));
    }
    Ok(members)
}

/// Sends all further requests to this datacenter.
fn select_datacenter(client: &mut Client, name: String) {
    client.api.shared.retain(|it| it.0 != "dc");
    client.api.shared.push(("dc", name));
}

/// Fails if a running server does not replace what follows from a key, or if the token may hide such a server.
fn require_upgraded_servers(client: &Client) -> Result<(), Failure> {
    let failed = |error: RequestError| format!("Error listing the members: {error}");
    let reply = client.get("/v1/agent/members", &[]).map_err(failed)?;
    let is_filtered = reply.is_filtered;
    for member in reply.json::<Vec<Value>>().map_err(failed)? {
        let (is_alive, tags) = (member["Status"] == 1, &member["Tags"]);
        if is_alive && tags["role"] == "consul" && tags[ORDERS_WRITES_TAG].is_null() {
            let name = member["Name"].as_str().unwrap_or_default();
            return Err(Failure::new(format!(
                "The key cannot be rotated yet: {name} has an earlier release, and would not get the new management token. Upgrade all servers first."
            )));
        }
    }
    if is_filtered {
        return Err(Failure::new(
            "This token hides some members, so it is unknown whether all servers are upgraded. Use a token with node:read for all nodes.",
        ));
    }
    Ok(())
}

impl Show {
    fn join_tokens(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let mut tokens = join_tokens(&self.plain.connect(terminal)?)?;
        // The datacenter that has used a token may use it again.
        tokens
            .retain(|it| !it.has_expired() && (it.uses_left != Some(0) || it.role == "datacenter"));
        if self.format.is_json() {
            let token = |it: &Row| json!({ "ID": it.id, "Role": it.role, "Node": it.node, "UsesLeft": it.uses_left, "Expires": it.expires });
            print_json(&Vec::from_iter(tokens.iter().map(token)), terminal);
            return Ok(());
        }
        let rows = tokens.into_iter().map(|it| {
            let uses = it.uses_left.map_or_else(|| "any".to_owned(), |it| it.to_string());
            vec![format!("{:.12}", it.id), it.role, it.node, uses, it.expires]
        });
        terminal.table(&["ID", "Role", "Node", "Uses", "Expires"], rows);
        Ok(())
    }

    fn cluster_key(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let client = self.plain.connect(terminal)?;
        let explain = |error: String| {
            if error.contains("ACL not found") {
                format!("{error}\nA rotation may have ended. {NEW_TOKEN}")
            } else {
                error
            }
        };
        let keys = keys(&client).map_err(explain)?;
        let members = other_members(client, &keys).map_err(explain)?;
        let member_state = |is_current| if is_current { "current" } else { "awaited" };
        let Keys { version, stage, authorities, mut nodes, .. } = keys;
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        let state = |it: &Row| match it {
            Row { evicted: true, .. } => "evicted",
            _ if it.has_expired() => "expired",
            _ if it.version == version => "current",
            _ => "awaited",
        };
        if self.format.is_json() {
            let node = |it: &Row| json!({ "Node": it.node, "Role": it.role, "State": state(it), "Expires": it.expires });
            let nodes = Vec::from_iter(nodes.iter().map(node));
            let mut all = json!({ "Stage": stage, "Version": version, "Authorities": authorities, "Nodes": nodes });
            if !members.is_empty() {
                let member = |it: &(String, bool)| json!({ "Datacenter": it.0, "State": member_state(it.1) });
                all["Datacenters"] = members.iter().map(member).collect();
            }
            print_json(&all, terminal);
            return Ok(());
        }
        let pairs = [
            ("Stage", stage),
            ("Version", version.to_string()),
            ("Authorities", authorities.join(" ")),
        ];
        terminal.line(table::pairs(&pairs, 2) + "\n");
        let row = |it: &Row| [&it.node, &it.role, state(it), &it.expires].map(str::to_owned).into();
        terminal.table(&["Node", "Role", "State", "Expires"], nodes.iter().map(row));
        if !members.is_empty() {
            terminal.line("");
            let rows = members.iter().map(|it| vec![it.0.clone(), member_state(it.1).to_owned()]);
            terminal.table(&["Datacenter", "State"], rows);
        }
        if members.iter().any(|it| !it.1) {
            terminal.note(AWAITED_MEMBERS);
        }
        Ok(())
    }
}

impl Plain {
    pub(super) fn connect(&self, terminal: &Terminal<'_>) -> Result<Client, Failure> {
        if !self.args.is_empty() {
            return Err(Failure::new("This command takes no arguments.").with_usage(Usage::Err));
        }
        connect(&self.target, terminal)
    }
}

impl Named {
    pub(crate) fn evict(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let name = self.name("node name")?;
        let evicted =
            connect(&self.target, terminal)?.put(&format!("/v1/operator/evict/{name}"), &[], "");
        evicted.and_then(Reply::ok).map_err(|error| format!("Error evicting node: {error}"))?;
        terminal.line(format!("Evicted {name}. {AFTER_EVICTION}"));
        Ok(())
    }

    fn delete_token(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (name, client) = (self.name("join token")?, connect(&self.target, terminal)?);
        let id = enroll::JoinToken::parse(name)
            .map_or_else(|| name.to_owned(), |it| it.secret.digest().to_string());
        let mut tokens = join_tokens(&client)?;
        tokens.retain(|it| it.id.starts_with(&id));
        let [token] = &tokens[..] else {
            return Err(format!("Error deleting join token: {} tokens match", tokens.len()).into());
        };
        let deleted = client.delete(&format!("/v1/operator/join-token/{}", token.id), &[]);
        deleted
            .and_then(Reply::ok)
            .map_err(|error| format!("Error deleting join token: {error}"))?;
        terminal.line(format!("Deleted join token {:.12}", token.id));
        Ok(())
    }

    fn name(&self, what: &str) -> Result<&str, Failure> {
        match &self.args[..] {
            [name] if !name.is_empty() => Ok(name),
            _ => {
                Err(Failure::new(format!("A single {what} must be specified."))
                    .with_usage(Usage::Err))
            }
        }
    }
}

impl Row {
    /// The texts of times sort like the times.
    fn has_expired(&self) -> bool {
        self.expires <= clock::wall().to_string()
    }
}

fn keys(client: &Client) -> Result<Keys, String> {
    let keys = client.get("/v1/operator/cluster-key", &[]).and_then(Reply::json);
    keys.map_err(|error| format!("Error reading cluster key: {error}"))
}

fn federation_status(client: &Client) -> Result<Status, String> {
    let status = client.get_within(STATUS_MAX, "/v1/federation/status", &[]).and_then(Reply::json);
    status.map_err(|error| {
        let reason = match error {
            RequestError::Status { status: 404, .. } => {
                client.api.hints().clear();
                "An agent has an earlier release. Upgrade all datacenters first".to_owned()
            }
            RequestError::Status { .. }
            | RequestError::Transport { .. }
            | RequestError::Body(_) => error.to_string(),
        };
        format!("Error reading the status of the federation: {reason}")
    })
}

fn join_tokens(client: &Client) -> Result<Vec<Row>, String> {
    let tokens = client.get("/v1/operator/join-tokens", &[]).and_then(Reply::json);
    tokens.map_err(|error| format!("Error listing join tokens: {error}"))
}

/// How long a datacenter may take to answer.
const STATUS_MAX: Duration = Duration::from_secs(10);

const NEW_TOKEN: &str = "It replaces the first management token, unless that has outlived a rotation by 0.4.0: the new one is in \
     management.token on each server.";

const NEW_TOKEN_IN_FEDERATION: &str = "If this datacenter has created the first management token, the new one is in \
     management.token on each of its servers.";

const AWAITED_MEMBERS: &str = "An awaited datacenter has not copied the CAs of this one, or does not answer. If it is gone for \
     good, run `tribune datacenter retire` with its name.";

const AFTER_EVICTION: &str = "The machine still knows these secrets:
  * its join token: see `tribune join-token list` and `delete`
  * the gossip key: replace it with `tribune keyring -install`, `-use` and `-remove`
  * the ACL tokens that were used on it
  * if it was a server, the cluster key: replace it with `tribune cluster-key rotate`";
