//! Builds the configuration of each agent from the blocks `settings`, with the agent's own checks.

use serde_json::{Map, Value, json};
use tribune_agent::config::{BuildError, Config, Host, Sources};
use tribune_base::hcl;
use tribune_base::id::{NodeId, Uuid};

use super::block::{Block, Mistake, position};
use super::topology::{Machines, Topology};
use crate::turmoil::client::TOKEN;

/// The settings of all agents.
#[derive(Clone, Debug)]
pub struct Settings {
    /// By machine.
    pub(super) configs: Vec<Config>,
    /// For each machine, the fragments from which a real agent gets the same settings.
    pub fragments: Vec<Vec<Value>>,
    /// Whether the file has `secure = true`.
    pub is_secure: bool,
    /// The settings that the simulation does not model, each with its line.
    pub(super) left_out: Vec<(String, usize)>,
}

/// A block `settings`.
struct Group<'a> {
    machines: Machines,
    block: Block<'a>,
    modelled: Value,
}

impl Settings {
    /// `defaults` has a lower priority than the file.
    pub(super) fn read(
        file: &Block<'_>,
        topology: &Topology,
        defaults: Value,
    ) -> Result<Self, Mistake> {
        let mut this = Self {
            configs: Vec::new(),
            fragments: Vec::new(),
            is_secure: false,
            left_out: Vec::new(),
        };
        let mut groups = Vec::new();
        for (selector, block) in file.labelled("settings")? {
            let machines = topology.select(&selector, block.line)?;
            check_keys(&block)?;
            let mut left_out = Vec::new();
            let modelled = modelled("", block.members.clone(), &mut left_out);
            check_datacenters(&block, &modelled, topology)?;
            let has_server = machines.iter().any(|it| topology.machines[*it].is_server);
            if !has_server && block.has("kv_replication") {
                return Err(block.mistake("kv_replication", "has an effect only on servers"));
            }
            for path in left_out {
                let line = block.line_of(&path);
                let is_secure = path == "secure" && block.flag("secure")?;
                this.is_secure |= is_secure;
                this.left_out.push((if is_secure { SECURE.to_owned() } else { path }, line));
            }
            groups.push(Group { machines, block, modelled });
        }
        for machine in 0..topology.machines.len() {
            let own: Vec<_> = groups.iter().filter(|it| it.machines.contains(&machine)).collect();
            let mut fragments = vec![identity(topology, machine), defaults.clone()];
            fragments.extend(own.iter().map(|it| it.modelled.clone()));
            let config = this.build(machine, &fragments);
            this.configs.push(config.map_err(|it| locate(&it, &own, topology.name(machine)))?);
            this.fragments.push(fragments);
        }
        Ok(this)
    }

    fn build(&self, machine: usize, fragments: &[Value]) -> Result<Config, BuildError> {
        let mut tokens = json!({ "agent": TOKEN, "dns": TOKEN, "replication": TOKEN });
        if self.is_secure || fragments.iter().any(|it| !it["acl"]["enabled"].is_null()) {
            tokens["initial_management"] = json!(TOKEN);
        }
        let mut sources = Sources::new(None);
        sources.flags(&json!({ "data_dir": "/nonexistent", "bind_addr": "127.0.0.1", "acl": { "tokens": tokens } }));
        if self.is_secure {
            sources.flags(&json!({ "acl": { "enabled": true, "default_policy": "deny" } }));
        }
        for fragment in fragments {
            sources.flags(fragment);
            if fragment.get("kv_replication").is_some() {
                sources.flags(&json!({ "kv_replication": { "token": TOKEN } }));
            }
        }
        let mut config = sources.build(&Host::default())?;
        config.node_id = Some(NodeId(Uuid::from_entropy(machine as u128 + 1)));
        Ok(config)
    }
}

/// The settings that follow from the block `datacenter`.
fn identity(topology: &Topology, machine: usize) -> Value {
    let own = &topology.machines[machine];
    let datacenter = &topology.datacenters[own.datacenter];
    let mut settings = json!({ "node_name": own.name, "datacenter": datacenter });
    if own.is_server {
        settings["server"] = json!(true);
        settings["bootstrap_expect"] = json!(topology.servers(own.datacenter).count());
    }
    if let Some(zone) = &own.zone {
        settings["locality"] = json!({ "region": datacenter, "zone": zone });
    }
    settings
}

/// Refuses the names and types that an agent would refuse, also those of settings that are left out.
fn check_keys(block: &Block<'_>) -> Result<(), Mistake> {
    let mut sources = Sources::new(None);
    sources.flags(&block.members.clone().into());
    match sources.build(&Host::default()) {
        Err(BuildError::Unreadable(problems, _)) => {
            let cause = &problems[0].message;
            Err(Mistake::at(line_in(block, cause).unwrap_or(block.line), cause))
        }
        Ok(_) | Err(BuildError::Invalid(_)) => Ok(()),
    }
}

/// Refuses the name of a datacenter that the file lacks. An agent cannot know that, and would wait for it.
fn check_datacenters(
    block: &Block<'_>,
    settings: &Value,
    topology: &Topology,
) -> Result<(), Mistake> {
    for path in ["primary_datacenter", "kv_replication.source_datacenter"] {
        if let Some(name) = path.split('.').fold(settings, |it, name| &it[name]).as_str() {
            position(&name.to_ascii_lowercase(), topology.datacenter_names(), block.line_of(path))?;
        }
    }
    Ok(())
}

/// Returns the members that the simulation models, and adds the paths of the others to `left_out`.
fn modelled(prefix: &str, members: Map<String, Value>, left_out: &mut Vec<String>) -> Value {
    let mut kept = Map::new();
    for (name, value) in members {
        let name = name.to_ascii_lowercase();
        let (path, group) = (format!("{prefix}{name}"), format!("{prefix}{name}."));
        if MODELLED.contains(&path.as_str()) {
            kept.insert(name, value);
        } else if MODELLED.iter().any(|it| it.starts_with(&group))
            && let Value::Object(members) = hcl::one_block(value)
        {
            kept.insert(name, modelled(&group, members, left_out));
        } else {
            left_out.push(path);
        }
    }
    kept.into()
}

/// Finds the line for the first problem of the settings that `groups` give to a machine.
fn locate(error: &BuildError, groups: &[&Group<'_>], machine: &str) -> Mistake {
    let (BuildError::Unreadable(problems, _) | BuildError::Invalid(problems)) = error;
    let cause = &problems[0].message;
    let named = groups.iter().rev().find_map(|it| line_in(&it.block, cause));
    let line = named.or_else(|| groups.last().map(|it| it.block.line));
    Mistake { line, cause: format!("{cause} (on {machine})") }
}

/// The line of the first setting that a message names by its path, if the block has it.
fn line_in(block: &Block<'_>, message: &str) -> Option<usize> {
    let words = message.split(|it: char| !it.is_alphanumeric() && !"_.".contains(it));
    let mut paths = words.map(|it| it.trim_end_matches('.'));
    let path = paths.find(|path| block.has(path.split('.').next().unwrap_or_default()))?;
    Some(block.line_of(path))
}

/// What the report says about `secure = true`.
const SECURE: &str = "secure, except for its access control";

/// The settings and groups of settings that have their real effect. The book lists them.
pub(super) const MODELLED: &[&str] = &[
    "acl.default_policy",
    "acl.down_policy",
    "acl.enabled",
    "acl.token_ttl",
    "autopilot.cleanup_dead_servers",
    "autopilot.last_contact_threshold",
    "autopilot.min_quorum",
    "autopilot.server_stabilization_time",
    "cache.max_age",
    "cache.persist",
    "config_entries",
    "discovery_max_stale",
    "dns_config.allow_stale",
    "dns_config.max_stale",
    "dns_config.only_passing",
    "gossip_lan",
    "gossip_wan",
    "http_config.use_cache",
    "kv_replication.prefixes",
    "kv_replication.source_datacenter",
    "limits.views_max_size",
    "mass_failure",
    "performance.fast_failover",
    "performance.raft_multiplier",
    "performance.rpc_hold_timeout",
    "primary_datacenter",
    "reconnect_timeout",
    "reconnect_timeout_wan",
    "retry_interval",
    "retry_interval_wan",
    "session_ttl_min",
];
