//! The instances of a service that clients can use.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use serde::Deserialize;
use tribune_base::json::null_is_empty;
use tribune_state::Locality;

use crate::request::shortened;

/// What an answer of `/v1/health/service` offers.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Instances {
    /// Sorted by their addresses, which are unique.
    pub(crate) usable: Vec<Instance>,
    /// Why healthy instances are left out.
    pub(crate) problems: Vec<String>,
    /// The critical ones, with the weight that they would have otherwise.
    pub(crate) critical: Vec<Instance>,
    /// Those of all instances, also of the critical ones.
    pub(crate) localities: BTreeSet<Arc<Locality>>,
    /// Whether all usable instances are critical ones that the servers keep. Any other target is better.
    pub(crate) are_all_kept: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Instance {
    pub(crate) address: SocketAddr,
    /// Not zero.
    pub(crate) weight: u16,
    /// `false`: a check has a warning.
    pub(crate) is_passing: bool,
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
    status: Status,
}

#[derive(Clone, Copy, Deserialize, Eq, Ord, PartialEq, PartialOrd)]
#[serde(rename_all = "lowercase")]
enum Status {
    Passing,
    Warning,
    #[serde(other)]
    Critical,
}

impl Instances {
    /// `is_filtered`: the token may not see all rows.
    pub(crate) fn parse(body: &[u8], is_filtered: bool) -> serde_json::Result<Self> {
        let (mut this, mut omitted) = (Self::default(), 0);
        for mut row in serde_json::from_slice::<Vec<Row<'_>>>(body)? {
            let status = row.checks.iter().map(|it| it.status).max().unwrap_or(Status::Passing);
            let Weights { passing, warning } = row.service.weights;
            let weight = if status == Status::Warning { warning } else { passing };
            let weight = u16::try_from(weight.max(0)).unwrap_or(u16::MAX);
            let locality = this.shared_locality(row.service.locality.take().unwrap_or_default());
            let is_passing = status != Status::Warning;
            let instance = |address| Instance { address, weight, is_passing, locality };
            match (row.address(), status) {
                _ if weight == 0 => {}
                (Ok(address), Status::Critical) => this.critical.push(instance(address)),
                (Ok(address), _) => this.usable.push(instance(address)),
                (Err(_), Status::Critical) => {}
                (Err(_), _) if NAMED_MAX <= this.problems.len() => omitted += 1,
                (Err(why), _) => this.problems.push(shortened(&format!(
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
        this.merge_duplicates();
        Ok(this)
    }

    /// Adds all instances of an answer with `?passing`.
    pub(crate) fn add(&mut self, passing: Self) {
        let all = passing.usable.into_iter().chain(passing.critical);
        self.usable.extend(all.map(|it| Instance { is_passing: true, ..it }));
        self.merge_duplicates();
    }

    fn shared_locality(&mut self, Place { region, zone }: Place) -> Arc<Locality> {
        let locality = Locality { region, zone };
        if let Some(known) = self.localities.get(&locality) {
            return Arc::clone(known);
        }
        let locality = Arc::new(locality);
        self.localities.insert(Arc::clone(&locality));
        locality
    }

    /// Two registrations of one address are one process. The better one counts.
    fn merge_duplicates(&mut self) {
        self.usable.sort_unstable_by_key(|it| (it.address, Reverse((it.is_passing, it.weight))));
        self.usable.dedup_by_key(|it| it.address);
    }
}

impl Row<'_> {
    fn address(&self) -> Result<SocketAddr, String> {
        let Service { address, port, tagged_addresses, .. } = &self.service;
        let host = if address.is_empty() { &self.node.address } else { address };
        let tagged = ["lan_ipv4", "lan_ipv6"].into_iter().filter_map(|it| tagged_addresses.get(it));
        let mut hosts =
            [host.trim_matches(['[', ']'])].into_iter().chain(tagged.map(|it| &*it.address));
        let ip = hosts.find_map(|it| it.parse::<IpAddr>().ok());
        let ip = ip.ok_or_else(|| format!("xDS needs an IP address, and it has {host:?}"))?;
        let port = u16::try_from(*port).ok().filter(|it| *it != 0).ok_or("it has no valid port")?;
        Ok(SocketAddr::new(ip.to_canonical(), port))
    }
}

const FILTERED: &str = "the token may not see all instances: it needs service:read on the service, \
    and node:read on their nodes";

/// So many instances that are left out get a message of their own.
const NAMED_MAX: usize = 3;
