//! The agents of a history: three servers, and one client agent or more.

use std::fs;
use std::ops::Range;
use std::path::Path;

use tribune_tests::agent::Agent;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::network::Network;

/// A datacenter whose agents have numbered *places*: first the servers, then the client agents.
pub(crate) struct Setup {
    pub(crate) datacenter: Datacenter,
    further_clients: Vec<Agent>,
    /// It is the last field, so that it outlives the agents.
    pub(crate) network: Option<Network>,
}

impl Setup {
    /// Starts the servers and one client agent. With a network, each agent has a namespace of its own.
    pub(crate) fn start(mode: Mode, has_network: bool) -> Self {
        if has_network {
            return Self::start_with(mode, 1, |_| {});
        }
        Self::without_network(Datacenter::start(mode))
    }

    pub(crate) fn without_network(datacenter: Datacenter) -> Self {
        Self { datacenter, further_clients: Vec::new(), network: None }
    }

    /// Starts the servers and this many client agents in a network. `configure` changes each before its first start.
    pub(crate) fn start_with(
        mode: Mode,
        clients: usize,
        configure: impl Fn(&mut Agent) + Send + Sync + 'static,
    ) -> Self {
        let network = Network::create((SERVERS + clients) as u8);
        let datacenter = Datacenter::start_at(mode, &network.places, configure);
        let mut further_clients = Vec::new();
        for (n, place) in network.places.iter().enumerate().skip(SERVERS + 1) {
            further_clients.push(datacenter.prepare_client_at(place.clone(), &name(n)));
        }
        further_clients.iter_mut().for_each(Agent::spawn);
        further_clients.iter_mut().for_each(Agent::wait_until_ready);
        Self { datacenter, further_clients, network: Some(network) }
    }

    pub(crate) fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.datacenter.agents().chain(&self.further_clients)
    }

    pub(crate) fn agents_mut(&mut self) -> impl Iterator<Item = &mut Agent> {
        let Datacenter { cluster, client, .. } = &mut self.datacenter;
        cluster.servers.iter_mut().chain([client]).chain(&mut self.further_clients)
    }

    pub(crate) fn agent(&self, place: usize) -> &Agent {
        self.agents().nth(place).unwrap()
    }

    /// The agents at these places.
    pub(crate) fn at(&mut self, places: &[usize]) -> impl Iterator<Item = &mut Agent> {
        self.agents_mut().enumerate().filter(|it| places.contains(&it.0)).map(|it| it.1)
    }

    /// The first client agent.
    pub(crate) fn client(&self) -> &Agent {
        &self.datacenter.client
    }

    pub(crate) fn client_places(&self) -> Range<usize> {
        SERVERS..SERVERS + 1 + self.further_clients.len()
    }

    pub(crate) fn network(&self) -> &Network {
        self.network.as_ref().expect("the fault needs a network")
    }

    /// Waits until all agents accept writes.
    pub(crate) fn wait_until_ready(&mut self) {
        self.agents_mut().for_each(Agent::wait_until_ready);
    }

    /// A violation for each agent that has stopped by itself.
    pub(crate) fn stopped_agents(&mut self) -> Vec<String> {
        let mut violations = Vec::new();
        for (place, agent) in self.agents_mut().enumerate() {
            if let Some(status) = agent.ended() {
                let log = agent.log();
                let reason = log.lines().last().unwrap_or_default();
                violations.push(format!("{} stopped with {status}: {reason}", name(place)));
            }
        }
        violations
    }

    pub(crate) fn save_logs(&self, dir: &Path) {
        fs::create_dir_all(dir).unwrap();
        for (place, agent) in self.agents().enumerate() {
            fs::write(dir.join(format!("{}.log", name(place))), agent.log()).unwrap();
        }
    }
}

/// The name of the node at a place.
pub(crate) fn name(place: usize) -> String {
    if place < SERVERS { format!("n{}", place + 1) } else { format!("c{}", place + 1 - SERVERS) }
}

pub(crate) const SERVERS: usize = 3;
