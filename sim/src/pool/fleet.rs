//! GO-9 to GO-13: pools of servers and clients, in networks that separate the clients.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use tribune_base::time::Duration;
use tribune_gossip::{Change, Config, Identity, MemberTable, Pool, Status};

use super::network::{Network, identity};
use super::oracle::Violation;
use crate::plan::pick;

/// A pool whose first members are servers.
#[derive(Debug)]
pub(super) struct Fleet {
    pub(super) network: Network,
    pub(super) servers: Range<usize>,
    pub(super) clients: Range<usize>,
    /// All members, as they were at the start.
    pub(super) members: MemberTable,
}

impl Fleet {
    /// `is_formed`: all members know each other. Otherwise only the servers do.
    pub(super) fn new(seed: u64, servers: usize, members: usize, is_formed: bool) -> Self {
        let identities: Vec<_> = (0..members).map(|it| agent(it, it < servers)).collect();
        let known = if is_formed { &identities[..] } else { &identities[..servers] };
        let (table, config): (MemberTable, _) =
            (known.iter().cloned().collect(), Arc::new(Config::lan("dc1")));
        let mut network = Network::new(seed);
        for (host, identity) in identities.into_iter().enumerate() {
            let known =
                if is_formed || host < servers { table.clone() } else { MemberTable::default() };
            network.add(config.clone(), identity, known);
        }
        Self { network, servers: 0..servers, clients: servers..members, members: table }
    }

    /// Lets a member join all servers.
    pub(super) fn join(&mut self, host: usize) {
        let others = self.servers.clone().filter(|it| *it != host);
        let addrs: Vec<_> = others.map(|it| self.network.hosts[it].identity.addr).collect();
        self.network.with(host, |pool, now| pool.join(now, addrs));
    }

    /// Whether the running member `by` has `of` as failed. A leader would write that to the catalog.
    pub(super) fn has_failed(&self, by: usize, of: usize) -> bool {
        let name = &self.network.hosts[of].identity.name;
        self.network.hosts[by].pool.as_ref().is_some_and(|pool| {
            pool.member(name).is_none_or(|it| it.status == Status::Failed)
                || pool.is_unreachable(name)
        })
    }

    /// Runs until `is_done`, and returns how long that took. `None`: longer than `max`.
    pub(super) fn time_until(
        &mut self,
        max: Duration,
        is_done: impl Fn(&Self) -> bool,
    ) -> Option<Duration> {
        let start = self.network.now();
        while !is_done(self) {
            if start + max <= self.network.now() {
                return None;
            }
            self.network.run(STEP);
        }
        Some(self.network.now().since(start))
    }

    /// Takes the reported failures, as pairs of observer and subject.
    pub(super) fn take_failures(&mut self) -> Vec<(usize, usize)> {
        let (hosts, mut failures) = (&self.network.hosts, Vec::new());
        for it in self.network.oracle.observations.drain(..) {
            if it.change == Change::Failed {
                let of = hosts.binary_search_by_key(&&it.of, |host| &host.identity.name);
                failures.push((it.by, of.expect("the names are in the order of the hosts")));
            }
        }
        failures.append(&mut self.network.oracle.unreachable);
        failures
    }
}

/// A member with tags as long as those of an agent.
fn agent(number: usize, is_server: bool) -> Identity {
    let own = identity(number);
    let id = own.id.to_string();
    let role = if is_server { "consul" } else { "node" };
    let tags = [("role", role), ("dc", "dc1"), ("build", "0.4.0:80a5937c"), ("id", &id)];
    let tags = tags.into_iter().chain([("vsn", "2"), ("vsn_min", "2"), ("vsn_max", "3")]);
    Identity { tags: tags.map(|(name, it)| (name.into(), it.into())).collect(), ..own }
}

/// A fleet whose faults follow each other.
struct Run {
    fleet: Fleet,
    /// Clients reach each other only if their numbers are equal modulo this.
    zones: usize,
}

/// Runs a seed, and returns the first violation.
pub fn run(seed: u64) -> Option<Violation> {
    let mut run = Run::new(seed);
    run.pass(Duration::from_secs(60));
    for _ in 0..3 {
        let clients = run.fleet.clients.clone();
        let client = clients.start + run.below(clients.len());
        match run.below(7) {
            0 => run.lose_server(),
            1 => run.lose_client(client, false),
            2 => run.lose_client(client, true),
            3 => run.keep_one_link(client),
            4 => run.cut_off_with_server(client),
            5 => run.cut_off_servers(),
            _ => run.lose_all_servers(client),
        }
        run.recover();
    }
    run.fleet.network.oracle.violation
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut rng = tribune_base::rng::Rng::stream(seed, "fleet");
        let (servers, clients) = (pick(&mut rng, &[3, 5]), pick(&mut rng, &[9, 16, 40]));
        let zones = pick(&mut rng, &[1, 3, usize::MAX]);
        let mut run = Self { fleet: Fleet::new(seed, servers, servers + clients, true), zones };
        run.fleet.network.faults.loss = pick(&mut rng, &[0, 10]);
        run.fleet.network.oracle.keep = true;
        run.connect();
        run
    }

    /// Restores all links, except for those between zones.
    fn connect(&mut self) {
        let Fleet { network, clients, .. } = &mut self.fleet;
        network.blocked.clear();
        for from in clients.clone() {
            let others = clients.clone().filter(|to| from % self.zones != to % self.zones);
            network.blocked.extend(others.map(|to| (from, to)));
        }
    }

    fn cut(&mut self, host: usize, others: impl Iterator<Item = usize>) {
        for other in others {
            self.fleet.network.blocked.extend([(host, other), (other, host)]);
        }
    }

    fn lose_server(&mut self) {
        let server = self.below(self.fleet.servers.len());
        self.fleet.network.crash(server);
        self.pass(Duration::from_secs(90));
    }

    fn lose_client(&mut self, client: usize, freezes: bool) {
        if freezes {
            self.fleet.network.stall(client, DETECTION_MAX + SPREAD_MAX);
        } else {
            self.fleet.network.crash(client);
        }
        self.await_failure("GO-10", client, self.fleet.servers.clone(), DETECTION_MAX);
        self.await_failure("GO-12", client, self.fleet.clients.clone(), SPREAD_MAX);
        self.check_failures(&[client]);
    }

    /// The client reaches only one server.
    fn keep_one_link(&mut self, client: usize) {
        let server = self.below(self.fleet.servers.len());
        self.cut(client, (0..self.fleet.clients.end).filter(|it| *it != server));
        self.fleet.network.run(Duration::from_secs(90));
        // It takes some time to notice that it is blocked.
        self.fleet.network.oracle.observations.retain(|it| it.by != client);
        self.check_failures(&[]);
    }

    /// The client reaches only a server that reaches no other one, but all clients.
    fn cut_off_with_server(&mut self, client: usize) {
        self.cut(client, 1..self.fleet.clients.end);
        self.cut(0, self.fleet.servers.clone());
        let majority = 1..self.fleet.servers.end;
        self.await_failure("GO-10", client, majority.clone(), DETECTION_MAX);
        let is_back = |it: &Fleet| majority.clone().any(|by| !it.has_failed(by, client));
        if let Some(time) = self.fleet.time_until(Duration::from_secs(60), is_back) {
            self.violate("GO-10", format!("client {client} counts as alive again after {time:?}"));
        }
        self.check_failures(&[client]);
    }

    /// For a short time, the servers reach each other, but no client.
    fn cut_off_servers(&mut self) {
        let (servers, clients) = (self.fleet.servers.clone(), self.fleet.clients.clone());
        // A verification whose last ping was lost would go on in the cut, and needs no witness.
        let loss = mem::take(&mut self.fleet.network.faults.loss);
        self.fleet.network.run(Duration::from_secs(2));
        self.fleet.network.faults.loss = loss;
        servers.for_each(|it| self.cut(it, clients.clone()));
        self.fleet.network.run(Duration::from_millis(10));
        let (start, length) = (self.fleet.network.now(), 5 + self.below(16) as u64);
        // A suspicion from before the cut has other witnesses.
        let unsuspected: Vec<_> =
            clients.filter(|it| self.count_servers(*it, Pool::is_suspect) == 0).collect();
        while self.fleet.network.now() < start + Duration::from_secs(length) {
            self.fleet.network.run(STEP);
            let time = self.fleet.network.now().since(start);
            for (by, of) in self.fleet.take_failures() {
                let witnesses = self.count_servers(of, Pool::is_silent);
                if self.fleet.servers.contains(&by)
                    && unsuspected.contains(&of)
                    && SUSPICION_MIN.get(witnesses).is_some_and(|it| time < *it)
                {
                    let text = format!("after {time:?} and the probes of {witnesses} servers");
                    self.violate("GO-13", format!("server {by} has failed client {of} {text}"));
                }
            }
        }
    }

    /// The number of servers that have this opinion of a member.
    fn count_servers(&self, of: usize, holds: impl Fn(&Pool, &str) -> bool) -> usize {
        let Fleet { network, servers, .. } = &self.fleet;
        let name = &network.hosts[of].identity.name;
        network.up().filter(|it| servers.contains(&it.0) && holds(it.1, name)).count()
    }

    fn lose_all_servers(&mut self, client: usize) {
        self.fleet.servers.clone().for_each(|it| self.fleet.network.crash(it));
        self.pass(Duration::from_secs(120));
        self.fleet.network.crash(client);
        let zones = self.zones;
        let zone = self.fleet.clients.clone().filter(|it| it % zones == client % zones);
        self.await_failure("GO-12", client, zone, UNAIDED_MAX);
        self.check_failures(&[client]);
    }

    /// Ends the fault, and waits until all members have each other as alive.
    fn recover(&mut self) {
        self.connect();
        let all = 0..self.fleet.clients.end;
        let down: Vec<_> =
            all.clone().filter(|it| self.fleet.network.hosts[*it].pool.is_none()).collect();
        for &host in &down {
            self.fleet.network.restart(host);
            self.fleet.join(host);
        }
        // A new leader looks for the nodes of its catalog.
        if down.contains(&0) && down.contains(&1) {
            self.fleet.clients.clone().for_each(|it| self.fleet.join(it));
        }
        self.fleet.network.run(DETECTION_MAX + SPREAD_MAX);
        let agree = |it: &Fleet| all.clone().all(|by| all.clone().all(|of| !it.has_failed(by, of)));
        if self.fleet.time_until(RECOVERY_MAX, agree).is_none() {
            self.violate("GO-7", "the members do not agree after the fault".to_owned());
        }
        self.fleet.take_failures();
    }

    fn pass(&mut self, time: Duration) {
        self.fleet.network.run(time);
        self.check_failures(&[]);
    }

    /// Waits until the running `observers` have `client` as failed.
    fn await_failure(
        &mut self,
        id: &'static str,
        client: usize,
        observers: impl Iterator<Item = usize> + Clone,
        max: Duration,
    ) {
        let know =
            |it: &Fleet| observers.clone().all(|by| by == client || it.has_failed(by, client));
        if self.fleet.time_until(max, know).is_none() {
            self.violate(id, format!("client {client} has not failed everywhere within {max:?}"));
        }
    }

    /// Checks that no other clients than the `faulty` ones have failed. What these report does not count.
    fn check_failures(&mut self, faulty: &[usize]) {
        for (by, of) in self.fleet.take_failures() {
            if self.fleet.clients.contains(&of) && !faulty.contains(&of) && !faulty.contains(&by) {
                let id = if self.fleet.servers.contains(&by) { "GO-9" } else { "GO-11" };
                self.violate(id, format!("member {by} has failed the healthy client {of}"));
            }
        }
    }

    fn violate(&mut self, id: &'static str, text: String) {
        let Fleet { network, servers, clients, .. } = &mut self.fleet;
        let (servers, clients, zones) =
            (servers.len(), clients.len(), self.zones.min(clients.len()));
        let text = format!("{text} ({servers} servers, {clients} clients, {zones} zones)");
        network.oracle.violate(id, network.now(), text);
    }

    fn below(&mut self, end: usize) -> usize {
        self.fleet.network.rng().below(end as u64) as usize
    }
}

const STEP: Duration = Duration::from_millis(250);

/// The shortest suspicion takes up to 6.6 seconds here. In one of a million cases, no member probes a client for 14.
const DETECTION_MAX: Duration = Duration::from_secs(25);

/// The shortest suspicion in any pool, by the number of members whose probes have failed (Lifeguard, section 3.B).
const SUSPICION_MIN: [Duration; 4] =
    [Duration::MAX, Duration::from_secs(24), Duration::from_secs(11), Duration::from_secs(4)];

/// A few push/pulls of a blocked client.
const SPREAD_MAX: Duration = Duration::from_secs(30);

/// A round of slow probes of all members, and the longest suspicion.
const UNAIDED_MAX: Duration = Duration::from_secs(800);

const RECOVERY_MAX: Duration = Duration::from_secs(240);
