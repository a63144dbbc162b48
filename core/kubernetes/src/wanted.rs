//! The instances that a Service stands for.

use std::collections::BTreeMap;

use crate::annotations::{Annotations, PortChoice};
use crate::mapping::{Mapping, NodePortAddress};
use crate::objects::{Endpoint, Node, Port, Service, Slice};
use crate::rows::{Health, Instance, Locality, id_prefix};

#[derive(Debug, Default)]
pub(crate) struct Wanted {
    /// By the id of the instance.
    pub(crate) targets: BTreeMap<String, Target>,
    pub(crate) problems: Vec<String>,
    /// Whether the Service is copied, and no annotation names it.
    pub(crate) has_default_name: bool,
}

/// A pod, a node or a load balancer.
#[derive(Debug)]
pub(crate) struct Target {
    /// `None`: it is not known for now. If the catalog has the instance, it stays, and only its health changes.
    pub(crate) instance: Option<Instance>,
    pub(crate) health: Health,
}

impl Wanted {
    pub(crate) fn of<'a>(
        service: &Service,
        slices: &[&Slice],
        node_named: impl Fn(&str) -> Option<&'a Node>,
        mapping: &Mapping,
        is_synced_by_default: bool,
    ) -> Self {
        let Annotations { is_synced, template, problems } =
            Annotations::of(service, mapping, is_synced_by_default);
        let Service { metadata, spec, status } = service;
        if !is_synced || spec.kind == "ExternalName" {
            return Self::default();
        }
        let has_default_name = !metadata.annotations.contains_key("name");
        let mut this = Self { targets: BTreeMap::new(), problems, has_default_name };
        let prefix = id_prefix(&metadata.full_name());
        let at = |address: &str, number: &dyn Fn(&Port) -> Option<u16>| {
            let (template, choice) = template.as_ref()?;
            let port = match *choice {
                PortChoice::Of(port) => number(port)?,
                PortChoice::Number(it) => it,
            };
            Some(Instance { address: address.to_owned(), port: port.into(), ..template.clone() })
        };
        let endpoints =
            || slices.iter().flat_map(|slice| slice.endpoints.iter().map(move |it| (slice, it)));
        if spec.kind == "LoadBalancer" && !mapping.bypasses_load_balancers
            || !spec.external_ips.is_empty()
        {
            let health =
                endpoints().map(|it| it.1.conditions.health()).max().unwrap_or(Health::Stopping);
            let ingress =
                status.load_balancer.ingress.iter().filter(|_| spec.external_ips.is_empty());
            let ingress = ingress.filter_map(|it| it.ip.as_ref().or(it.hostname.as_ref()));
            for address in spec.external_ips.iter().chain(ingress) {
                this.add((&prefix, address), at(address, &|it| it.port), health);
            }
            if this.targets.is_empty() {
                this.report("its load balancer has no address yet");
            }
            return this;
        }
        for (slice, endpoint) in endpoints() {
            let health = endpoint.conditions.health();
            if spec.kind == "NodePort" {
                let Some(node) = &endpoint.node_name else {
                    this.report("an endpoint names no node, so it has no instance");
                    continue;
                };
                let [any, chosen] = [NodePortAddress::ExternalFirst, mapping.node_port_address]
                    .map(|it| node_named(node)?.address(it));
                if any.is_some() && chosen.is_none() {
                    this.report("a node has no address of the chosen type, so it has no instance");
                    continue;
                }
                let instance = chosen.and_then(|it| at(it, &|it| it.node_port));
                this.add((&prefix, node), instance.map(|it| in_zone_of(it, endpoint)), health);
            } else if let Some(address) = endpoint.addresses.first() {
                // After a port is renamed, the slices have its old name for a moment.
                let number = |port: &Port| slice.ports.iter().find(|it| it.name == port.name)?.port;
                let instance = at(address, &number).map(|it| of_endpoint(it, endpoint));
                this.add((&prefix, address), instance, health);
            }
        }
        if template.is_some() && this.targets.values().any(|it| it.instance.is_none()) {
            this.report(
                "an endpoint lacks the port, or its node an address, so it gets no instance",
            );
        }
        this
    }

    fn report(&mut self, text: &str) {
        if !self.problems.iter().any(|it| it == text) {
            self.problems.push(text.to_owned());
        }
    }

    /// Several endpoints can have one target: pods on one node, or a pod that moves between slices.
    fn add(&mut self, (prefix, name): (&str, &str), instance: Option<Instance>, health: Health) {
        let id = format!("{prefix}{}", name.to_lowercase());
        let new = Target { instance: instance.map(|it| Instance { id: id.clone(), ..it }), health };
        let port = |it: &Target| it.instance.as_ref().map(|it| it.port);
        if self.targets.get(&id).and_then(port).zip(port(&new)).is_some_and(|(old, new)| old != new)
        {
            self.report(
                "an address has several ports in different slices, and gets only one instance",
            );
        }
        let rank = |it: &Target| (it.health, it.instance.is_some());
        if self.targets.get(&id).is_none_or(|old| rank(old) < rank(&new)) {
            self.targets.insert(id, new);
        }
    }
}

fn of_endpoint(mut instance: Instance, endpoint: &Endpoint) -> Instance {
    let reference = endpoint.target_ref.iter();
    let pairs = reference.flat_map(|it| [("ref-kind", &it.kind), ("ref-name", &it.name)]);
    for (key, value) in pairs.chain(endpoint.node_name.iter().map(|it| ("node-name", it))) {
        let value =
            &value[..value.floor_char_boundary(tribune_local::definition::META_VALUE_LEN_MAX)];
        instance.meta.insert(format!("external-k8s-{key}"), value.to_owned());
    }
    in_zone_of(instance, endpoint)
}

fn in_zone_of(instance: Instance, endpoint: &Endpoint) -> Instance {
    let zone = endpoint.zone.clone().filter(|it| !it.is_empty());
    Instance { locality: zone.map(|zone| Locality { zone }), ..instance }
}
