//! The address at which clients reach a port of a container. If several are possible, the answer is an error.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::engine::{Binding, Inspection, Networks, Port};
use super::{AddressKind, Config};

/// The machine of the containers, and the agent's place on it.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) config: Config,
    /// The name of the node.
    pub(super) node: String,
    /// The address of the node.
    address: IpAddr,
    /// The id and the networks of the agent's own container, if it runs in one.
    own_id: Option<String>,
    pub(super) own_networks: Option<BTreeSet<String>>,
}

impl Host {
    pub(super) fn new(config: Config, node: &str, address: &str) -> Self {
        let address = address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST));
        Self { config, node: node.to_owned(), address, own_id: None, own_networks: None }
    }

    /// Stores the networks of a container if it is the agent's own. Returns whether they are new.
    pub(super) fn adopt_if_own(&mut self, id: &str, networks: &Networks) -> bool {
        let has_own_address = networks.values().any(|it| self.config.own_addresses.contains(it));
        if !has_own_address || self.own_id.get_or_insert_with(|| id.to_owned()) != id {
            return false;
        }
        let names = Some(networks.keys().cloned().collect());
        std::mem::replace(&mut self.own_networks, names) != self.own_networks
    }

    /// Whether only the published ports of `container` can be reached. `network` is its own setting.
    pub(super) fn uses_published(&self, container: &Inspection, network: Option<&str>) -> bool {
        let Config { address, host_address, .. } = &self.config;
        let by_default =
            host_address.is_some() || !self.is_inside() && self.config.network.is_empty();
        let is_published = match address {
            AddressKind::Auto => by_default,
            AddressKind::Published => true,
            AddressKind::Internal => false,
        };
        is_published && network.is_none() && container.network_mode != "host"
    }

    /// The address of a port of `container`, or why it has none.
    pub(super) fn locate(
        &self,
        container: &Inspection,
        port: Port,
        network: Option<&str>,
    ) -> Result<SocketAddr, String> {
        if self.uses_published(container, network) {
            return self.published(container.ports.get(&port).map_or(&[], Vec::as_slice));
        }
        let ip = if container.network_mode == "host" {
            self.of_machine()?
        } else {
            self.internal(&container.networks, network.unwrap_or(&self.config.network))?
        };
        Ok(SocketAddr::new(ip, port.number))
    }

    /// Whether the node's address is that of a container. With a port of the host, it would reach nothing.
    fn is_inside(&self) -> bool {
        self.own_networks.is_some() && self.config.own_addresses.contains(&self.address)
    }

    fn of_machine(&self) -> Result<IpAddr, String> {
        let of_node = (!self.is_inside()).then_some(self.address);
        self.config.host_address.or(of_node).ok_or_else(|| {
            "the agent runs in a container, and does not know the address of the host: set containers.host_address".into()
        })
    }

    /// Engines publish a port for IPv4 and for IPv6. The family of the node's address decides.
    fn published(&self, bindings: &[Binding]) -> Result<SocketAddr, String> {
        let Config { host_address, .. } = self.config;
        let own = host_address.unwrap_or(self.address);
        let is_reachable =
            |it: &&Binding| !it.ip.is_loopback() || host_address.is_some() || own.is_loopback();
        let best = bindings
            .iter()
            .filter(is_reachable)
            .min_by_key(|it| (it.ip.is_ipv4() != own.is_ipv4(), it.ip.is_loopback()));
        let Some(&Binding { ip, port }) = best else {
            return Err(match bindings.first() {
                Some(it) => {
                    format!("it is published only at {}, which other machines cannot reach", it.ip)
                }
                None => "it is not published: use -p, or SERVICE_NETWORK for the internal address"
                    .into(),
            });
        };
        let ip =
            if ip.is_unspecified() || host_address.is_some() { self.of_machine()? } else { ip };
        Ok(SocketAddr::new(ip, port))
    }

    fn internal(&self, networks: &Networks, wanted: &str) -> Result<IpAddr, String> {
        let only = |fits: &dyn Fn(&String) -> bool| {
            let mut found = networks.iter().filter(|it| fits(it.0));
            found.next().filter(|_| found.next().is_none()).map(|it| *it.1)
        };
        let names = networks.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
        if networks.is_empty() {
            Err("the container has no address in any network".into())
        } else if wanted.is_empty() {
            let shared =
                || only(&|it| self.own_networks.as_ref().is_some_and(|own| own.contains(it)));
            only(&|_| true).or_else(shared).ok_or_else(|| {
                format!("the container is in the networks {names}: choose one with SERVICE_NETWORK or containers.network")
            })
        } else {
            // Compose puts the name of its project before that of a network.
            let of_project =
                || only(&|it| it.strip_suffix(wanted).is_some_and(|it| it.ends_with('_')));
            let found = networks.get(wanted).copied().or_else(of_project);
            found.ok_or_else(|| {
                format!("the container is not in the network {wanted:?}, but in {names}")
            })
        }
    }
}
