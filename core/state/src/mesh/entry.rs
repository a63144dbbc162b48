//! Configuration entries, and the gateways that they link to services.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use minicbor::{Decode, Encode};
use serde_json::Value;
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::json::items;

use super::{Key, LookupPolicy, Topic, WILDCARD, intention, key};
use crate::catalog::{self, HealthInstance};
use crate::outcome::Reply;
use crate::reader::Reader;
use crate::table::Tx;

/// The kind of the entry with the defaults of all proxies.
pub const PROXY_DEFAULTS: &str = "proxy-defaults";
/// The kind of the entries and services for connections into the mesh.
pub const INGRESS_GATEWAY: &str = "ingress-gateway";
/// The kind of the entries and services for connections out of the mesh.
pub const TERMINATING_GATEWAY: &str = "terminating-gateway";
/// The kind of the entry with the basic settings of one service.
pub const SERVICE_DEFAULTS: &str = "service-defaults";
/// The kind of the entry that selects the instances of one service.
pub const SERVICE_RESOLVER: &str = "service-resolver";
/// The kind of the entry with the intentions of one destination.
pub const SERVICE_INTENTIONS: &str = "service-intentions";

/// The central settings of a service, a gateway or all proxies.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/config`.
pub struct ConfigEntry {
    #[n(0)]
    pub kind: String,
    #[n(1)]
    pub name: String,
    /// The whole entry without its indexes, as a JSON object.
    #[n(2)]
    pub json: String,
    /// The services behind a gateway.
    #[n(3)]
    pub services: Vec<String>,
    /// Ignored in a command.
    #[n(4)]
    pub create: Index,
    /// Ignored in a command.
    #[n(5)]
    pub modify: Index,
    /// What the entry sets for the lookups of its service. It needs [format 4](crate::format).
    #[n(6)]
    pub policy: Option<LookupPolicy>,
}

/// How a client wants to reach a service.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Route {
    /// At its own instances.
    #[default]
    Direct,
    /// From inside the mesh: at its proxies, native instances and terminating gateways.
    Connect,
    /// From outside the mesh: at its ingress gateways.
    Ingress,
}

impl ConfigEntry {
    pub(crate) fn key(&self) -> Key {
        key(&self.kind, &self.name)
    }

    /// The other services to which a resolver, splitter or router sends calls.
    pub(super) fn targets(&self) -> BTreeSet<String> {
        let entry: Value = serde_json::from_str(&self.json).unwrap_or_default();
        let mut places = vec![&entry["Redirect"]];
        for failover in entry["Failover"].as_object().into_iter().flat_map(|it| it.values()) {
            places.push(failover);
            places.extend(items(&failover["Targets"]));
        }
        places.extend(items(&entry["Splits"]));
        places.extend(items(&entry["Routes"]).iter().map(|it| &it["Destination"]));
        let names = places.into_iter().filter_map(|it| it["Service"].as_str());
        names.filter(|it| !it.is_empty() && *it != self.name).map(str::to_owned).collect()
    }
}

pub(super) fn needs(kind: &str, name: &str, needs: &mut Needs<'_>) {
    if kind == SERVICE_INTENTIONS {
        intention::needs(name, needs);
    } else if kind.starts_with("service-") {
        needs.write(Resource::Service, name);
    } else {
        needs.write(Resource::Mesh, "");
    }
}

/// Adds, replaces or removes an entry.
pub(super) fn replace(
    tx: &mut Tx<'_>,
    key: Key,
    new: Option<&ConfigEntry>,
    cas: Option<Index>,
) -> Reply {
    let (entries, at) = (&mut tx.state.mesh.entries, tx.effects.at);
    let old = entries.get(&key).map(|it| &**it);
    if cas.is_some_and(|it| it != old.map_or(Index(0), |it| it.modify)) {
        return Reply::Unmet;
    }
    if old.map(|it| &it.json) == new.map(|it| &it.json) {
        return Reply::Done;
    }
    tx.effects.touch(Topic);
    if old.into_iter().chain(new).any(|it| !it.services.is_empty()) {
        // See `Reader::routed`.
        tx.effects.touch(catalog::Topic::All);
    }
    let changes_policy = old.and_then(|it| it.policy) != new.and_then(|it| it.policy);
    let (create, service) = (old.map_or(at, |it| it.create), key.1.clone());
    match new {
        Some(new) => entries.insert(key, ConfigEntry { create, modify: at, ..new.clone() }.into()),
        None => entries.remove(&key),
    };
    if changes_policy {
        tx.state.mesh.index_policy(&service);
        if tx.state.all().statuses(&service).next().is_some() {
            tx.state.catalog.touch_health(&service, &mut tx.effects);
        }
    }
    Reply::Done
}

/// Configuration entries. Their topic is [`Topic`].
impl<'a> Reader<'a> {
    /// All entries, by kind and name.
    pub fn config_entries(self) -> impl Iterator<Item = &'a ConfigEntry> {
        self.state.mesh.entries.values().map(|it| &**it).filter(move |it| self.sees_entry(it))
    }

    /// One entry.
    pub fn config_entry(self, kind: &str, name: &str) -> Option<&'a ConfigEntry> {
        self.state
            .mesh
            .entries
            .get(&key(kind, name))
            .map(|it| &**it)
            .filter(|it| self.sees_entry(it))
    }

    /// The instances at which clients reach a service. Unless the route is direct, their topic is
    /// [`catalog::Topic::All`], and their index is the greater one of that topic and [`Topic`].
    pub fn routed(self, service: &str, route: Route) -> Vec<HealthInstance<'a>> {
        let (mut found, kind) = match route {
            Route::Direct => return self.health_service(service).1,
            _ if !self.sees(Resource::Service, service) => return Vec::new(),
            Route::Connect => (self.proxies(service), TERMINATING_GATEWAY),
            Route::Ingress => (Vec::new(), INGRESS_GATEWAY),
        };
        for gateway in self.gateways(service, kind) {
            let instances = self.health_service(gateway).1.into_iter();
            found.extend(instances.filter(|it| *it.service.kind == *kind));
        }
        found
    }

    /// The topics of which the next change of [`routed`](Self::routed) touches one.
    pub fn topics_of_route(self, service: &str, route: Route) -> Vec<crate::Topic> {
        let names: BTreeSet<_> = match route {
            Route::Direct => [service].into(),
            Route::Connect => self
                .proxy_names(service)
                .chain(self.gateways(service, TERMINATING_GATEWAY))
                .collect(),
            Route::Ingress => self.gateways(service, INGRESS_GATEWAY).collect(),
        };
        let topics = names.into_iter().map(|it| catalog::Topic::health(it).into());
        topics.chain([catalog::Topic::service(service).into(), Topic.into()]).collect()
    }

    /// The names of the gateways of one kind that lead to a service.
    fn gateways(self, service: &str, kind: &'static str) -> impl Iterator<Item = &'a str> {
        let matches_wildcard = LazyCell::new(move || self.matches_wildcard(service));
        let is_linked = move |it: &String| {
            it.eq_ignore_ascii_case(service) || it == WILDCARD && *matches_wildcard
        };
        let entries = self.state.mesh.entries.range(key(kind, "")..).map(|it| it.1);
        let entries = entries.take_while(move |it| it.kind == kind);
        entries.filter(move |it| it.services.iter().any(&is_linked)).map(|it| it.name.as_str())
    }

    /// Whether the wildcard of a gateway includes a service: it is registered, and is neither part of the
    /// mesh itself nor the service of the servers.
    pub fn matches_wildcard(self, service: &str) -> bool {
        let mut instances = self.service_from(service, catalog::Position::default());
        service != "consul" && instances.any(|it| it.service.kind.is_empty())
    }

    fn sees_entry(self, entry: &ConfigEntry) -> bool {
        match entry.kind.as_str() {
            PROXY_DEFAULTS => true,
            SERVICE_INTENTIONS => self.sees(Resource::Intention, &entry.name),
            _ => self.sees(Resource::Service, &entry.name),
        }
    }
}
