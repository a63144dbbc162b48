//! The answers of the API. They have only the names that the caller may see.
//!
//! A token is *unconfirmed* if it is invalid, or if a client agent has not had an answer for it yet. Targets that the
//! caller may not see are added up as hidden.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use tribune_acl::{Access, Permissions, Resource};
use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_state::Snapshot;
use tribune_state::acl::Kind;

use super::counter::{Counts, MINUTE, RECENT};
use super::report::{Client, HEAVIEST_MAX, Protocol, Refusal, heaviest};
use super::survey::{Group, GroupKey, MissingReason, Survey};
use super::target::{Target, TargetKind};
use crate::sort;

/// The heaviest callers and targets of the last five seconds, with the most requests first.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct Top {
    pub coverage: Coverage,
    /// Of all callers, also those that are not listed.
    pub total: Load,
    pub callers: Vec<CallerRow>,
    pub targets: Vec<TargetRow>,
}

/// The callers that read a service or keys, the most recent first.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct Consumers {
    pub coverage: Coverage,
    pub consumers: Vec<ConsumerRow>,
}

/// The instances whose changes the servers refuse.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct Refusals {
    /// The number of agents that may have further ones, and have not answered.
    pub missing_agents: usize,
    /// Whether rows were left out because of a limit.
    pub truncated: bool,
    pub instances: Vec<Refusal>,
}

/// How complete an answer is.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Coverage {
    /// The number of agents.
    pub agents: usize,
    /// The number of those that have answered.
    pub answered: usize,
    /// The first of the others.
    pub missing: Vec<MissingAgent>,
    /// The agents that have answered remember each request of this time.
    pub complete_seconds: u64,
    /// The agent that remembers the least, because it has started or its table was full.
    pub limited_by: String,
    /// Whether rows were left out because of a limit.
    pub truncated: bool,
    /// How long ago the agents were asked.
    pub age_seconds: u64,
}

/// An agent that has not answered.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct MissingAgent {
    /// Its name. Here and in all other rows, it is empty if the caller may not read the node.
    pub node: String,
    /// `failed`, `left` or `no answer`.
    pub reason: String,
}

/// The work that a caller or a target causes.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // The names say it.
pub struct Load {
    pub requests_per_second: f64,
    /// In the bodies of requests and answers.
    pub bytes_per_second: f64,
    /// The open blocking queries and streams.
    pub watches: u64,
}

/// Who makes requests, apart from the address.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct CallerIdentity {
    /// Whether the requests have a token.
    pub has_token: bool,
    /// Its public id. Empty: it is invalid, or not known yet.
    #[serde(rename = "AccessorID")]
    pub accessor: String,
    /// Its description, for a caller with `acl:read`.
    pub description: String,
    /// The name that the program gives itself.
    pub program: String,
    /// How it reaches its agent.
    pub protocol: Protocol,
    /// Whether that agent is in another datacenter.
    pub other_datacenter: bool,
}

/// A caller at one agent.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct CallerRow {
    /// The node of its agent.
    pub node: String,
    /// `None`: it uses a Unix socket, or is that agent.
    pub address: Option<IpAddr>,
    #[serde(flatten)]
    pub identity: CallerIdentity,
    #[serde(flatten)]
    pub load: Load,
}

/// What callers ask for.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct TargetName {
    pub kind: TargetKind,
    /// `None`: all targets of the kind that the caller may not see.
    pub name: Option<String>,
}

/// A target with its load.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[allow(missing_docs)] // See the types.
pub struct TargetRow {
    #[serde(flatten)]
    pub target: TargetName,
    #[serde(flatten)]
    pub load: Load,
}

/// The callers with one token, or else with one address, on all nodes. The lists have only the first five.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
#[allow(missing_docs)] // See the types.
pub struct ConsumerRow {
    #[serde(flatten)]
    pub identity: CallerIdentity,
    pub addresses: Vec<IpAddr>,
    pub node_count: usize,
    pub nodes: Vec<String>,
    /// What they ask for.
    pub reads: Vec<TargetName>,
    /// Over the last minute.
    #[serde(flatten)]
    pub load: Load,
    /// The time since the last request. It is zero while one is open.
    pub idle_seconds: u64,
}

/// The caller who gets an answer, and the state in which its tokens are looked up.
#[derive(Clone, Copy)]
pub(super) struct Viewer<'a> {
    pub(super) permissions: &'a Permissions,
    pub(super) state: &'a Snapshot,
}

impl Top {
    /// Whether each recent caller is listed. An agent that has failed or left has none.
    pub fn has_all_callers(&self) -> bool {
        let Coverage { agents, answered, missing, .. } = &self.coverage;
        let down = missing.iter().filter(|it| it.reason != NO_ANSWER).count();
        self.callers.len() < HEAVIEST_MAX && answered + down == *agents
    }
}

impl Survey {
    pub(super) fn top(&self, age: Duration, viewer: Viewer<'_>) -> Top {
        let callers = self.callers.iter().map(|(client, counts)| (client, *counts)).collect();
        let caller = |(client, counts)| viewer.caller(client, Load::of(counts, RECENT));
        let mut targets = BTreeMap::<_, Counts>::new();
        for (target, counts) in &self.targets {
            let TargetName { kind, name } = viewer.target(target);
            targets.entry((kind, name)).or_default().add(*counts);
        }
        let targets = heaviest(targets.into_iter().collect(), HEAVIEST_MAX);
        let target = |((kind, name), counts)| TargetRow {
            target: TargetName { kind, name },
            load: Load::of(counts, RECENT),
        };
        Top {
            coverage: self.coverage(age, viewer),
            total: Load::of(self.total, RECENT),
            callers: heaviest(callers, HEAVIEST_MAX).into_iter().map(caller).collect(),
            targets: targets.into_iter().map(target).collect(),
        }
    }

    pub(super) fn consumers(&self, age: Duration, viewer: Viewer<'_>) -> Consumers {
        let mut groups: Vec<_> = self.consumers.iter().collect();
        sort::by_key(&mut groups, |(_, it)| {
            (it.idle_time.unwrap_or_default().as_secs(), std::cmp::Reverse(it.counts.requests))
        });
        let consumers = groups.into_iter().map(|(key, it)| viewer.consumer(key, it)).collect();
        Consumers { coverage: self.coverage(age, viewer), consumers }
    }

    pub(super) fn refusals(&self, viewer: Viewer<'_>) -> Refusals {
        let is_shown = |it: &&Refusal| {
            viewer.reads(Resource::Service, &it.service) && viewer.reads(Resource::Node, &it.node)
        };
        let mut instances: Vec<_> = self.refusals.iter().filter(is_shown).collect();
        sort::by_key(&mut instances, |it| (&it.service, &it.node, &it.id));
        Refusals {
            missing_agents: self.missing.len(),
            truncated: self.is_truncated,
            instances: instances.into_iter().cloned().collect(),
        }
    }

    fn coverage(&self, age: Duration, viewer: Viewer<'_>) -> Coverage {
        let mut missing = Vec::new();
        for (node, absence) in self.missing.iter().take(MISSING_MAX) {
            let reason = match absence {
                MissingReason::Failed => "failed",
                MissingReason::Left => "left",
                MissingReason::Silent => NO_ANSWER,
            };
            missing.push(MissingAgent { node: viewer.node(node), reason: reason.to_owned() });
        }
        let (complete_for, limited_by) = self.shortest.clone().unwrap_or_default();
        Coverage {
            agents: self.agent_count,
            answered: self.agent_count - self.missing.len(),
            missing,
            complete_seconds: complete_for.as_secs(),
            limited_by: viewer.node(&limited_by),
            truncated: self.is_truncated,
            age_seconds: age.as_secs(),
        }
    }
}

impl Viewer<'_> {
    fn reads(self, resource: Resource, name: &str) -> bool {
        Access::Read <= self.permissions.access(resource, name.as_bytes())
    }

    fn node(self, name: &str) -> String {
        if self.reads(Resource::Node, name) { name.to_owned() } else { String::new() }
    }

    fn target(self, target: &Target<'_>) -> TargetName {
        let name = target.is_shown_to(self.permissions).then(|| target.name.to_string());
        TargetName { kind: target.kind, name }
    }

    pub(super) fn caller(self, client: &Client, load: Load) -> CallerRow {
        let (accessor, description) = self.token(client.token, client.accessor);
        let identity = CallerIdentity {
            has_token: client.token.is_some(),
            accessor,
            description,
            program: client.program.clone(),
            protocol: client.protocol,
            other_datacenter: client.is_remote,
        };
        CallerRow { node: self.node(&client.node), address: client.address, identity, load }
    }

    fn consumer(self, key: &GroupKey, group: &Group) -> ConsumerRow {
        let (accessor, description) = self.token(key.token, group.accessor);
        let nodes =
            group.nodes.0.iter().filter(|it| !it.is_empty() && self.reads(Resource::Node, it));
        ConsumerRow {
            identity: CallerIdentity {
                has_token: key.token.is_some(),
                accessor,
                description,
                program: key.program.clone(),
                protocol: key.protocol,
                other_datacenter: key.is_remote,
            },
            addresses: group.addresses.0.clone(),
            node_count: group.node_count,
            nodes: nodes.cloned().collect(),
            reads: group.targets.0.iter().map(|it| self.target(it)).collect(),
            load: Load::of(group.counts, MINUTE),
            idle_seconds: group.idle_time.unwrap_or_default().as_secs(),
        }
    }

    /// The public id and the description of a token. An agent knows the id only after the first answer.
    fn token(self, digest: Option<Digest>, accessor: Option<Uuid>) -> (String, String) {
        let accessor = digest.and_then(|it| accessor.or_else(|| Some(self.state.token(&it)?.0.id)));
        let row = accessor.and_then(|it| self.state.all().acl_row((Kind::Token, it)));
        let row = row.filter(|_| self.reads(Resource::Acl, ""));
        let description = row.map(|it| it.description.clone());
        (accessor.map(|it| it.to_string()).unwrap_or_default(), description.unwrap_or_default())
    }
}

impl Load {
    pub(super) fn of(counts: Counts, seconds: u64) -> Self {
        let rate = |count: u64| (count as f64 * 100.0 / seconds as f64).round() / 100.0;
        Self {
            requests_per_second: rate(counts.requests),
            bytes_per_second: rate(counts.bytes),
            watches: counts.watches,
        }
    }
}

/// How many missing agents an answer names.
const MISSING_MAX: usize = 100;

const NO_ANSWER: &str = "no answer";
