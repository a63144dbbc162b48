//! The records that stand for the instances of the client agent that has forwarded a question. A server sends them beside
//! its response, because a record does not name its service. The agent needs them to [repeat](crate::repeated) the response.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribune_state::mesh::Route;
use tribune_state::{HealthInstance, Reader};

use super::lookup::{self, Candidate};
use super::name::{self, Lookup};
use super::zone::Zone;
use super::{Config, Question, service};
use crate::balance::TagAndPort;
use crate::repeated::{Instance, OWN_MAX, OwnHealth};
use crate::v1::coordinate::Coordinates;
use crate::v1::query::{Execution, Resolved};
use crate::wire::http::{OWN_RECORDS, Response};

/// Where a record leads: an address, or a host in lower case and without the last dot. Only SRV records have a port.
pub type Destination = (String, Option<u16>);

/// The instances of one agent that a name has, and the rules for their health.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct OwnRecords {
    /// Each with its id. No instance of another node has one of these destinations.
    instances: Vec<(String, Destination)>,
    only_passing: bool,
    ignored_checks: Vec<String>,
    /// The address and the port with which each instance is registered, by id.
    registered: BTreeMap<String, (String, i64)>,
    /// The tags that the name asks for. One with `!` excludes instances.
    tags: Vec<String>,
    /// Whether the server lacks a leader, so that it may lack changes of the instances.
    is_outdated: bool,
}

impl OwnRecords {
    /// Finds the instances on the node of `config`. `None`: the name has none.
    pub fn find<'a>(
        question: &Question<'_>,
        (snapshot, coordinates): (Reader<'a>, &Coordinates),
        config: &Config,
    ) -> Option<Self> {
        let name = question.name.strip_suffix('.').unwrap_or(question.name).to_ascii_lowercase();
        let (parsed, port) = name::parse_with_port(&name, config);
        let (parsed, datacenter) = (parsed.ok()?, &config.datacenter);
        let mut own = Self { only_passing: config.only_passing, ..Self::default() };
        let services = snapshot.snapshot().all().node_services(&config.node).1?.services;
        let lacks = |name: &str| !services.iter().any(|it| it.name.eq_ignore_ascii_case(name));
        let candidates = match parsed.lookup {
            Lookup::Service { name, .. } | Lookup::Location { name, .. } if lacks(name) => {
                return None;
            }
            _ if parsed.datacenter.is_some_and(|it| it != datacenter) => return None,
            Lookup::Service { name, tag } | Lookup::Location { name, tag } => {
                let wanted = lookup::wanted(tag, port, question.kind);
                own.tags.extend(
                    tag.and_then(TagAndPort::in_tag).unwrap_or(wanted).tag.map(str::to_owned),
                );
                lookup::candidates(snapshot, config, name, Route::Direct, wanted)
            }
            Lookup::Mesh(name, route) => {
                lookup::candidates(snapshot, config, name, route, TagAndPort::default())
            }
            Lookup::PreparedQuery(name) => {
                let resolved = Resolved::find(snapshot, name).ok()?;
                let query = resolved.query();
                if !query.service.connect && lacks(&query.service.service) {
                    return None;
                }
                own.only_passing = query.service.only_passing;
                own.ignored_checks = query.service.ignore_check_ids.clone().unwrap_or_default();
                own.tags = query.service.tags.clone().unwrap_or_default();
                let instances = Execution::default().selected(query, snapshot, coordinates);
                let candidate = |(it, placement): (HealthInstance<'a>, _)| Candidate {
                    node: it.node,
                    service: it.service,
                    placement,
                    named_port: None,
                };
                instances.into_iter().map(candidate).collect()
            }
            Lookup::Address(_)
            | Lookup::Apex
            | Lookup::Inner
            | Lookup::Node(_)
            | Lookup::Reverse(_) => return None,
        };
        let is_own = |it: &&Candidate<'_>| it.node.name.eq_ignore_ascii_case(&config.node);
        if !(1..=OWN_MAX).contains(&candidates.iter().filter(is_own).count()) {
            return None;
        }
        let domain = parsed.domain;
        let zone = Zone {
            config,
            snapshot,
            coordinates,
            datacenter,
            domain,
            now_unix: 0,
            seed: 0,
            excerpts: None,
        };
        let destination = |it| service::destination(&zone, question.kind, &name, it);
        let shared: BTreeSet<_> =
            candidates.iter().filter(|it| !is_own(it)).map(destination).collect();
        let all =
            candidates.iter().filter(is_own).map(|it| (it.service.id.clone(), destination(it)));
        own.instances = all.filter(|it| !shared.contains(&it.1)).collect();
        let services = candidates.iter().filter(is_own).map(|it| it.service);
        own.registered =
            services.map(|it| (it.id.clone(), (it.address.clone(), it.port))).collect();
        Some(own)
    }

    /// The same from a server that may lack changes.
    #[must_use]
    pub fn outdated_if(self, is_outdated: bool) -> Self {
        Self { is_outdated, ..self }
    }

    /// Whether the agent may know its instances better than the server that has just sent a response.
    pub fn may_be_outdated(response: &Response) -> bool {
        Self::of(response).iter().any(|it| it.is_outdated)
    }

    /// The header with which a server sends these.
    pub fn header(&self) -> (&'static str, String) {
        (OWN_RECORDS, serde_json::to_string(self).expect("texts and numbers are JSON"))
    }

    /// Reads these headers. The names that aliases lead to have their own ones.
    pub fn of(response: &Response) -> Vec<Self> {
        let headers = response.headers.iter().filter(|it| it.0 == OWN_RECORDS);
        headers.filter_map(|it| serde_json::from_str(&it.1).ok()).collect()
    }

    /// The ids of the instances.
    pub fn ids(&self) -> impl Iterator<Item = &str> {
        self.instances.iter().map(|it| it.0.as_str())
    }

    /// The destinations that have no usable instance left.
    pub fn withdrawn(&self, health: &OwnHealth) -> BTreeSet<&Destination> {
        let accepts = |check: &str, status: &str| {
            status == "passing"
                || status == "warning" && !self.only_passing
                || self.ignored_checks.iter().any(|it| it == check)
        };
        let mut withdrawn: BTreeSet<_> = self.instances.iter().map(|it| &it.1).collect();
        for (id, destination) in &self.instances {
            let qualifies = |now: &Instance| {
                let has_moved = self.registered.get(id).is_some_and(|(address, port)| {
                    now.service.address != *address
                        || destination.1.is_some() && now.service.port != *port
                });
                !has_moved
                    && now.has_tags(&self.tags)
                    && now.checks.iter().all(|it| accepts(&it.id, &it.status))
            };
            if !health.is_withdrawn(id, qualifies) {
                withdrawn.remove(destination);
            }
        }
        withdrawn
    }
}
