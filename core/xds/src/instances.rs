//! The instances of a service, as the HTTP API shows them.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use tribune_api::balance::{Condition, InstanceState, TagAndPort, port_named};
use tribune_base::json::null_is_empty;
use tribune_state::Locality;
use tribune_state::catalog::{NODE_MAINTENANCE, SERF_HEALTH, SERVICE_MAINTENANCE_PREFIX};

use crate::request::shortened;

/// What an answer of `/v1/health/service` offers.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Instances {
    /// Sorted by their addresses, which are unique.
    pub(crate) all: Vec<Instance>,
    /// Why healthy instances are left out.
    pub(crate) problems: Vec<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Instance {
    pub(crate) address: SocketAddr,
    pub(crate) state: InstanceState,
    pub(crate) locality: Arc<Locality>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    #[serde(borrow)]
    node: Node<'a>,
    service: Service<'a>,
    #[serde(deserialize_with = "null_is_empty")]
    checks: Vec<Check>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node<'a> {
    #[serde(borrow)]
    node: Cow<'a, str>,
    #[serde(borrow)]
    address: Cow<'a, str>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service<'a> {
    #[serde(borrow, rename = "ID")]
    id: Cow<'a, str>,
    #[serde(borrow)]
    address: Cow<'a, str>,
    #[serde(default)]
    port: i64,
    weights: Weights,
    #[serde(default, deserialize_with = "null_is_empty")]
    tagged_addresses: BTreeMap<String, Tagged>,
    locality: Option<Place>,
    #[serde(default, deserialize_with = "null_is_empty")]
    tags: Vec<String>,
    #[serde(default)]
    ports: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Place {
    region: String,
    zone: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tagged {
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: i64,
    warning: i64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    #[serde(default, rename = "CheckID")]
    id: String,
    status: Status,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Passing,
    Warning,
    #[serde(other)]
    Critical,
}

impl Instances {
    /// Keeps the rows that have the `tag` or the port that it names. `is_filtered`: the token may not see all rows.
    pub(crate) fn parse(
        body: &[u8],
        tag: &str,
        fails_open: bool,
        is_filtered: bool,
    ) -> serde_json::Result<Self> {
        let (mut this, mut omitted) = (Self::default(), 0);
        let mut localities = BTreeSet::<Arc<Locality>>::new();
        for mut row in serde_json::from_slice::<Vec<Row<'_>>>(body)? {
            let Some(port) = row.service.port_for(tag) else { continue };
            let condition =
                row.checks.iter().map(Check::condition).max().unwrap_or(Condition::Passing);
            let Weights { passing, warning } = row.service.weights;
            let weights = tribune_state::Weights { passing, warning };
            let state = InstanceState { condition, weights, is_in_mass_failure: false, fails_open };
            let Place { region, zone } = row.service.locality.take().unwrap_or_default();
            let locality = Locality { region, zone };
            let locality = localities.get(&locality).cloned().unwrap_or_else(|| locality.into());
            localities.insert(Arc::clone(&locality));
            match row.address(port) {
                Ok(address) => this.all.push(Instance { address, state, locality }),
                Err(_) if Condition::Warning < condition => {}
                Err(_) if NAMED_MAX <= this.problems.len() => omitted += 1,
                Err(why) => this.problems.push(shortened(&format!(
                    "the instance {:?} on {} is left out, because {why}",
                    row.service.id, row.node.node
                ))),
            }
        }
        if omitted != 0 {
            this.problems.push(format!("{omitted} more instances are left out"));
        }
        if is_filtered {
            this.problems.push(FILTERED.to_owned());
        }
        // Two registrations of one address are one process. The better one counts.
        this.all
            .sort_by_key(|it| (it.address, it.state.condition, Reverse(it.state.weights.passing)));
        this.all.dedup_by_key(|it| it.address);
        Ok(this)
    }

    /// Whether there are instances, and all have failed.
    pub(crate) fn have_all_failed(&self) -> bool {
        !self.all.is_empty() && self.all.iter().all(|it| Condition::Warning < it.state.condition)
    }

    /// Takes the answer with `?passing`. If the servers keep no failed instances, those in it have failed only by gossip.
    pub(crate) fn mark(&mut self, passing: &Self, keeps_failed: bool) {
        for Instance { address, state, .. } in &mut self.all {
            let is_listed = passing.all.binary_search_by_key(address, |it| it.address).is_ok();
            match state.condition {
                _ if !is_listed => {}
                Condition::Critical | Condition::AgentFailed if keeps_failed => {
                    state.is_in_mass_failure = true;
                }
                Condition::Critical | Condition::AgentFailed => {
                    state.condition = Condition::Passing;
                }
                Condition::Passing | Condition::Warning | Condition::Maintenance => {}
            }
        }
    }
}

impl Check {
    fn condition(&self) -> Condition {
        match self.status {
            Status::Passing => Condition::Passing,
            Status::Warning => Condition::Warning,
            _ if self.id == NODE_MAINTENANCE || self.id.starts_with(SERVICE_MAINTENANCE_PREFIX) => {
                Condition::Maintenance
            }
            Status::Critical if self.id == SERF_HEALTH => Condition::AgentFailed,
            Status::Critical => Condition::Critical,
        }
    }
}

impl Service<'_> {
    /// The API has applied a tag that names no port. `None`: the instance has neither the tag nor that port.
    fn port_for(&self, tag: &str) -> Option<i64> {
        let wanted = TagAndPort { tag: TagAndPort::in_tag(tag).map(|_| tag), port: None };
        let has_tag = |tag: &str| self.tags.iter().any(|it| it.eq_ignore_ascii_case(tag));
        Some(wanted.port_of(&has_tag, &|it| port_named(&self.ports, it))?.unwrap_or(self.port))
    }
}

impl Row<'_> {
    fn address(&self, port: i64) -> Result<SocketAddr, String> {
        let Service { address, tagged_addresses, .. } = &self.service;
        let host = if address.is_empty() { &self.node.address } else { address };
        let tagged = ["lan_ipv4", "lan_ipv6"].into_iter().filter_map(|it| tagged_addresses.get(it));
        let mut hosts =
            [host.trim_matches(['[', ']'])].into_iter().chain(tagged.map(|it| &*it.address));
        let ip = hosts.find_map(|it| it.parse::<IpAddr>().ok());
        let ip = ip.ok_or_else(|| format!("xDS needs an IP address, and it has {host:?}"))?;
        let port = u16::try_from(port).ok().filter(|it| *it != 0).ok_or("it has no valid port")?;
        Ok(SocketAddr::new(ip.to_canonical(), port))
    }
}

const FILTERED: &str = "the token may not see all instances: it needs service:read on the service, \
    and node:read on their nodes";

/// So many instances that are left out get a message of their own.
const NAMED_MAX: usize = 3;
