//! The servers of all known datacenters: where they listen, and which one to call.
//!
//! The addresses come from the gossip pools and, on a server, also from the Raft configuration.
//!
//! An agent calls the nearest server that is alive, by the pool's network coordinates. Random numbers
//! decide between servers that are equally near, so that the agents of a datacenter call different ones.
//! An agent stays with its server, because the answers of another one may be older. A busy client agent sends some calls
//! [to the leader](super::leader_route) instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_api::coordinate::{Coordinates, QuorumLoss};
use tribune_base::bug;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_raft::Configuration;
use tribune_state::Format;

use crate::wire::rpc::Origins;
use crate::wire::server_tags::ServerTags;

/// The servers that this agent knows.
#[derive(Debug)]
pub(crate) struct ServerDirectory {
    /// The datacenter of this agent.
    pub(super) datacenter: Arc<str>,
    /// The leader, if it is another server.
    leader: Option<ServerId>,
    servers: BTreeMap<ServerId, KnownServer>,
    /// Servers that count as alive, but whose address another one has announced later. Gossip arrives in any
    /// order, so that announcement may be the outdated one.
    displaced: BTreeMap<ServerId, KnownServer>,
    /// The addresses in the Raft configuration, this server's included.
    members: BTreeMap<ServerId, Arc<str>>,
    /// The other addresses of members at which this server has found them with a current disk.
    moves: BTreeMap<ServerId, Arc<str>>,
    /// The addresses of the voters.
    voters: Arc<[String]>,
    /// The cluster in the Raft configuration of this server.
    configured: Option<ClusterId>,
    /// By datacenter, an id of the cluster that gets requests. In another datacenter, that stays the same as
    /// long as one of its servers answers.
    origins: Origins,
    /// By other datacenter, the generation of that cluster to prefer. A recovery may have split it.
    generations: BTreeMap<Arc<str>, RemoteGeneration>,
    /// The other datacenters that get no calls. Their servers stay known, because an operator can undo that.
    retired: BTreeSet<String>,
    /// How many calls have failed. Later failures come later in the order.
    failures: u64,
    /// Whether a join has failed while the servers were silent, and nothing was heard of a server since.
    is_shut_out: bool,
    /// When the order of equally near servers is drawn again.
    rebalance_at: Instant,
    /// The network coordinates of all agents.
    coordinates: Arc<Coordinates>,
    /// Changes with `coordinates`.
    coordinates_version: u64,
}

/// The generation of a server, as the WAN pool shows it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct RemoteGeneration {
    origin: ClusterId,
    recoveries: usize,
    recovered_as: Option<ClusterId>,
}

/// One server.
#[derive(Debug)]
pub(crate) struct KnownServer {
    /// Its name in the pool that it is known from.
    name: Arc<str>,
    pub(super) datacenter: Arc<str>,
    /// Where it listens for calls, as `ip:port`.
    address: Arc<str>,
    tags: ServerTags,
    /// When the pool declared the server dead.
    failed_at: Option<Instant>,
    /// Until then other servers are preferred, because a call could not be delivered.
    unreachable_until: Instant,
    /// Whether the last call has got no response, and the pool was not joined since.
    pub(super) is_silent: bool,
    distance: Option<Duration>,
    /// Orders servers that are equally near.
    tie_breaker: u64,
}

#[allow(missing_docs)] // As the fields.
impl KnownServer {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) const fn address(&self) -> &Arc<str> {
        &self.address
    }

    pub(crate) const fn tags(&self) -> &ServerTags {
        &self.tags
    }

    fn generation(&self) -> Option<RemoteGeneration> {
        let ServerTags { origin, recoveries, recovered_as, .. } = self.tags;
        Some(RemoteGeneration {
            origin: origin?,
            recoveries: recoveries.unwrap_or(0),
            recovered_as,
        })
    }

    fn is_at(&self, datacenter: &str, address: &str) -> bool {
        *self.datacenter == *datacenter && *self.address == *address
    }

    /// Sorts healthy servers first, then unreachable ones, then those that the pool has declared dead.
    fn penalty(&self, now: Instant) -> (bool, bool) {
        if bug!(D05) {
            return (false, false);
        }
        (!self.is_alive(), now < self.unreachable_until)
    }

    pub(crate) const fn is_alive(&self) -> bool {
        self.failed_at.is_none()
    }
}

impl ServerDirectory {
    pub(crate) fn new(datacenter: &str, now: Instant, rng: &mut Rng) -> Self {
        Self {
            datacenter: datacenter.into(),
            leader: None,
            coordinates: Arc::default(),
            coordinates_version: 0,
            servers: BTreeMap::new(),
            displaced: BTreeMap::new(),
            members: BTreeMap::new(),
            moves: BTreeMap::new(),
            voters: Arc::default(),
            configured: None,
            origins: BTreeMap::new(),
            generations: BTreeMap::new(),
            retired: BTreeSet::new(),
            failures: 0,
            is_shut_out: false,
            rebalance_at: next_rebalance(now, rng),
        }
    }

    /// Stores the addresses of the Raft configuration.
    pub(crate) fn set_configuration(&mut self, configuration: &Configuration) {
        let address = |id| configuration.address(id).map(|it| (id, Arc::from(it)));
        let members: BTreeMap<_, _> = configuration.members().filter_map(address).collect();
        self.moves.retain(|id, _| members.get(id) == self.members.get(id));
        self.members = members;
        self.configured = configuration.cluster();
        let voters = configuration.members().filter(|it| configuration.is_voter(*it));
        self.voters =
            voters.filter_map(|it| configuration.address(it).map(str::to_owned)).collect();
    }

    /// Whether all these servers support `format`. A failed one may return with an older release.
    pub(crate) fn all_support(
        &self,
        mut ids: impl Iterator<Item = ServerId>,
        format: Format,
    ) -> bool {
        ids.all(|id| self.get(id).is_some_and(|it| it.is_alive() && format <= it.tags.format))
    }

    /// A server of any datacenter that does not support `format`, as far as it has announced.
    pub(crate) fn lacking(&self, format: Format) -> Option<&KnownServer> {
        self.servers.values().find(|it| it.tags.format < format)
    }

    /// The other datacenters that are retired.
    pub(crate) const fn retired(&self) -> &BTreeSet<String> {
        &self.retired
    }

    /// Stores those datacenters. Returns their servers.
    pub(crate) fn set_retired(&mut self, names: BTreeSet<String>) -> Vec<ServerId> {
        self.retired = names;
        self.retired.iter().flat_map(|it| self.in_datacenter(it)).map(|it| it.0).collect()
    }

    /// Stores which other server leads.
    pub(crate) const fn set_leader(&mut self, leader: Option<ServerId>) {
        self.leader = leader;
    }

    /// The leader and its address, if it is another server.
    pub(crate) fn leader(&self) -> Option<(ServerId, &Arc<str>)> {
        self.leader.and_then(|it| Some((it, self.address(it)?)))
    }

    /// Stores the network coordinates of all agents.
    pub(crate) fn set_coordinates(&mut self, coordinates: Coordinates) {
        if *self.coordinates != coordinates {
            self.coordinates = Arc::new(coordinates);
            self.coordinates_version += 1;
        }
    }

    /// Replaces that part of the coordinates.
    pub(crate) fn set_quorum_loss(&mut self, loss: Option<QuorumLoss>) {
        if self.coordinates.quorum_loss != loss {
            Arc::make_mut(&mut self.coordinates).quorum_loss = loss;
            self.coordinates_version += 1;
        }
    }

    /// The network coordinates of all agents.
    pub(crate) const fn coordinates(&self) -> &Arc<Coordinates> {
        &self.coordinates
    }

    /// A number that changes with the coordinates.
    pub(crate) const fn coordinates_version(&self) -> u64 {
        self.coordinates_version
    }

    /// The address of a server in the Raft configuration.
    pub(crate) fn member_address(&self, id: ServerId) -> Option<Arc<str>> {
        self.members.get(&id).cloned()
    }

    /// The addresses of the voters in the Raft configuration.
    pub(crate) fn voter_addresses(&self) -> Arc<[String]> {
        Arc::clone(&self.voters)
    }

    /// Stores a server that is alive, or its new address. Returns the servers that it replaces: those
    /// with its name or its address in the same datacenter. They have lost their disks, or have moved.
    pub(crate) fn insert(
        &mut self,
        id: ServerId,
        (name, datacenter): (&Arc<str>, &str),
        tags: ServerTags,
        rng: &mut Rng,
    ) -> Vec<ServerId> {
        let replaces = |other: &ServerId, it: &mut KnownServer| {
            *other != id && (it.name == *name || it.is_at(datacenter, &tags.address))
        };
        let replaced: Vec<_> = self.servers.extract_if(.., replaces).collect();
        let ids = replaced.iter().map(|it| it.0).collect();
        self.displaced.extend(replaced);
        self.displaced.retain(|other, it| *other != id && it.name != *name && it.is_alive());
        let before = self.servers.get(&id);
        let server = KnownServer {
            name: Arc::clone(name),
            datacenter: datacenter.into(),
            address: tags.address.as_str().into(),
            tags,
            failed_at: None,
            unreachable_until: Instant::START,
            is_silent: false,
            distance: before.and_then(|it| it.distance),
            tie_breaker: before.map_or_else(|| draw_tie_breaker(rng), |it| it.tie_breaker),
        };
        self.servers.insert(id, server);
        self.is_shut_out = false;
        self.restore_displaced();
        self.choose_origins();
        ids
    }

    /// Stores the displaced servers again at whose addresses no other one is alive any more.
    fn restore_displaced(&mut self) {
        for (id, server) in std::mem::take(&mut self.displaced) {
            let is_there = |it: &KnownServer| it.is_at(&server.datacenter, &server.address);
            self.servers.retain(|_, it| it.is_alive() || !is_there(it));
            let is_taken = self.servers.values().any(is_there);
            if is_taken { &mut self.displaced } else { &mut self.servers }.insert(id, server);
        }
    }

    /// Forgets a server. Returns whether it was known.
    pub(crate) fn remove(&mut self, id: ServerId) -> bool {
        let known = self.servers.remove(&id).is_some();
        self.displaced.remove(&id);
        self.restore_displaced();
        self.choose_origins();
        known
    }

    /// The failure detector no longer sees the server. It is only called if all others have failed.
    pub(crate) fn mark_failed(&mut self, now: Instant, id: ServerId) {
        if let Some(server) = self.servers.get_mut(&id) {
            server.failed_at.get_or_insert(now);
        }
        self.displaced.remove(&id);
        self.restore_displaced();
        self.choose_origins();
    }

    fn choose_origins(&mut self) {
        let remote = self.servers.values().filter(|it| it.datacenter != self.datacenter);
        let named = remote.filter_map(|it| {
            Some((&it.datacenter, it.tags.origin?, it.is_alive() && !it.is_silent))
        });
        let is_named =
            |name: &Arc<str>, origin| named.clone().any(|it| (it.0, it.1) == (name, origin));
        self.origins.retain(|name, origin| *name == self.datacenter || is_named(name, *origin));
        for (name, origin, _) in named.clone().filter(|it| it.2) {
            let known = self.origins.entry(Arc::clone(name)).or_insert(origin);
            if named.clone().all(|it| it != (name, *known, true)) {
                *known = origin;
            }
        }
        self.choose_generations();
    }

    /// Like a client agent, this server stays with a generation while that answers, and never goes back to an earlier one.
    fn choose_generations(&mut self) {
        let mut working = Vec::new();
        for server in self.servers.values().filter(|it| it.datacenter != self.datacenter) {
            if server.is_alive()
                && !server.is_silent
                && server.tags.halt.is_none()
                && let Some(generation) = server.generation()
                && self.origins.get(&server.datacenter) == Some(&generation.origin)
            {
                working.push((&server.datacenter, generation));
            }
        }
        for &(name, generation) in &working {
            let used = self.generations.entry(Arc::clone(name)).or_insert(generation);
            let is_earlier =
                generation.origin == used.origin && generation.recoveries < used.recoveries;
            if !is_earlier && !working.contains(&(name, *used)) {
                *used = generation;
            }
        }
    }

    /// Stores the cluster of this client agent. Only the servers of this generation and of later ones have had its id.
    pub(crate) fn set_cluster(&mut self, cluster: Option<ClusterId>) {
        self.origins = cluster.map(|it| (Arc::clone(&self.datacenter), it)).into_iter().collect();
    }

    pub(crate) const fn origins(&self) -> &Origins {
        &self.origins
    }

    /// A call could not be delivered. For a while, other servers are called first, and of those that are
    /// equally near this one is now the last.
    pub(crate) fn mark_unreachable(&mut self, now: Instant, id: ServerId) {
        if let Some(server) = self.servers.get_mut(&id) {
            self.failures += 1;
            server.tie_breaker = TIE_BREAKER_MAX + self.failures;
            server.unreachable_until = now + UNREACHABLE;
        }
    }

    /// The server has answered a call.
    pub(crate) fn mark_reachable(&mut self, id: ServerId) {
        self.is_shut_out = false;
        if let Some(server) = self.servers.get_mut(&id) {
            (server.unreachable_until, server.is_silent) = (Instant::START, false);
        }
    }

    /// A call has failed: without any response, or with an error that the server has sent.
    pub(crate) fn set_silent(&mut self, id: ServerId, is_silent: bool) {
        if let Some(server) = self.servers.get_mut(&id) {
            server.is_silent = is_silent;
        }
        self.choose_origins();
    }

    /// An attempt to join has ended. After a success, this agent knows the current addresses.
    pub(crate) fn on_joined(&mut self, succeeded: bool, is_suspect: impl Fn(&str) -> bool) {
        if succeeded {
            self.servers.values_mut().for_each(|it| it.is_silent = false);
        } else {
            self.is_shut_out = self.are_silent(is_suspect) && !bug!(S13);
        }
    }

    /// Whether this agent has missed the servers and failed to join them, since the last call. If they have another
    /// gossip key, this shows long before the agent has probed each of them.
    pub(crate) const fn take_shut_out(&mut self) -> bool {
        std::mem::replace(&mut self.is_shut_out, false)
    }

    /// Updates how far away the servers are, by their names.
    pub(crate) fn set_distances(&mut self, distance: impl Fn(&str) -> Option<Duration>) {
        for server in self.servers.values_mut() {
            server.distance = distance(&server.name);
        }
    }

    /// The server of a datacenter to call next, and its address. `None` if all were `tried`.
    pub(crate) fn pick_in(
        &self,
        now: Instant,
        datacenter: &str,
        tried: &BTreeSet<ServerId>,
    ) -> Option<(ServerId, &Arc<str>)> {
        if self.retired.contains(datacenter) || bug!(D03) && self.has_unreachable_datacenter(now) {
            return None;
        }
        let rank = |(_, it): &(ServerId, &KnownServer)| {
            let distance = it.distance.map_or(u32::MAX, distance_bucket);
            let is_foreign = self.origins.get(datacenter).is_some_and(|own| {
                it.tags.origin.is_some_and(|it| it != *own) && it.tags.cluster != Some(*own)
            });
            let generations = self.generations.get(datacenter).zip(it.generation());
            let is_other_generation = generations.is_some_and(|(used, it)| *used != it);
            let kind = (is_foreign, it.tags.halt.is_some(), is_other_generation);
            (kind, it.penalty(now), it.tags.fresh, it.tags.lagging, distance, it.tie_breaker)
        };
        let same_cluster = |it: &KnownServer| {
            it.tags.cluster.zip(self.configured).is_none_or(|(theirs, own)| theirs == own)
        };
        let candidates = self.in_datacenter(datacenter);
        let candidates = candidates.filter(|(id, it)| !tried.contains(id) && same_cluster(it));
        candidates.min_by_key(rank).map(|(id, it)| (id, &it.address))
    }

    /// The server of this datacenter to call next, and its address. `None` if all were `tried`.
    pub(crate) fn pick(
        &self,
        now: Instant,
        tried: &BTreeSet<ServerId>,
    ) -> Option<(ServerId, &Arc<str>)> {
        self.pick_in(now, &self.datacenter, tried)
    }

    /// The address of a server of this datacenter, unless a call or the pool has found it down.
    pub(crate) fn healthy_address(&self, now: Instant, id: ServerId) -> Option<&Arc<str>> {
        let is_healthy =
            |it: &&KnownServer| it.penalty(now) == (false, false) && it.tags.halt.is_none();
        self.own_server(id).filter(is_healthy).map(|it| &it.address)
    }

    /// Whether a server knows the calls for the way to the leader. One of 0.4.0, which lacks this tag, would refuse them, and
    /// would then count as unreachable.
    pub(crate) fn knows_leader_route(&self, id: ServerId) -> bool {
        self.own_server(id).is_some_and(|it| it.tags.orders_writes)
    }

    fn has_unreachable_datacenter(&self, now: Instant) -> bool {
        let unreachable =
            |name: &Arc<str>| self.in_datacenter(name).all(|(_, it)| now < it.unreachable_until);
        self.servers.values().any(|it| unreachable(&it.datacenter))
    }

    /// What is known of a server from the pools.
    pub(crate) fn get(&self, id: ServerId) -> Option<&KnownServer> {
        self.servers.get(&id)
    }

    /// The same, only for a server of this datacenter.
    pub(crate) fn own_server(&self, id: ServerId) -> Option<&KnownServer> {
        self.get(id).filter(|it| it.datacenter == self.datacenter)
    }

    /// Where a server listens: by the pools, unless it is a member whose move is not accepted. Otherwise by the Raft
    /// configuration, unless another server is there.
    pub(crate) fn address(&self, id: ServerId) -> Option<&Arc<str>> {
        let is_free = |address: &&Arc<str>| {
            self.own_servers()
                .all(|(other, it)| other == id || it.address != **address || !it.is_alive())
        };
        let announced = self.announced(id).filter(|it| self.is_accepted(id, &it.address));
        announced.map(|it| &it.address).or_else(|| self.members.get(&id).filter(is_free))
    }

    fn announced(&self, id: ServerId) -> Option<&KnownServer> {
        self.get(id).or_else(|| self.displaced.get(&id))
    }

    fn is_accepted(&self, id: ServerId, address: &Arc<str>) -> bool {
        self.members.get(&id).is_none_or(|it| it == address) || self.moves.get(&id) == Some(address)
    }

    /// The members of the Raft configuration that the pool has at an address that is not accepted.
    pub(crate) fn open_moves(&self) -> impl Iterator<Item = (ServerId, &KnownServer)> {
        let announced = self.members.keys().filter_map(|id| Some((*id, self.announced(*id)?)));
        announced.filter(|(id, it)| it.is_alive() && !self.is_accepted(*id, &it.address))
    }

    /// Sends the messages for a member to this address, while the pool has it there.
    pub(crate) fn accept_move(&mut self, id: ServerId, address: Arc<str>) {
        self.moves.insert(id, address);
    }

    /// Whether messages for another server of this datacenter than `id` go to an address.
    pub(crate) fn has_other_at(&self, id: ServerId, address: &str) -> bool {
        let mut all = self.own_servers().map(|it| it.0).chain(self.members.keys().copied());
        all.any(|it| it != id && self.address(it).is_some_and(|it| **it == *address))
    }

    /// Whether a server of this datacenter is known.
    pub(crate) fn knows_own_server(&self) -> bool {
        self.own_servers().next().is_some()
    }

    /// How many servers of a datacenter are known.
    pub(crate) fn count(&self, datacenter: &str) -> usize {
        self.in_datacenter(datacenter).count()
    }

    /// The other datacenters that are not retired, nearest first. The median of its servers is a datacenter's distance. Those
    /// without one come last, by name.
    pub(crate) fn other_datacenters(&self) -> Vec<Arc<str>> {
        let mut distances: BTreeMap<&Arc<str>, Vec<Duration>> = BTreeMap::new();
        for server in self.servers.values().filter(|it| it.datacenter != self.datacenter) {
            distances.entry(&server.datacenter).or_default().extend(server.distance);
        }
        distances.retain(|name, _| !self.retired.contains(&***name));
        let mut all: Vec<_> = distances.into_iter().map(|(name, it)| (median(it), name)).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, name)| Arc::clone(name)).collect()
    }

    pub(crate) const fn poll_timeout(&self) -> Instant {
        self.rebalance_at
    }

    /// Rebalances the agents over the servers, because a server that has restarted has lost its callers.
    pub(crate) fn handle_timeout(&mut self, now: Instant, rng: &mut Rng) {
        if self.rebalance_at <= now {
            self.rebalance_at = next_rebalance(now, rng);
            self.servers.values_mut().for_each(|it| it.tie_breaker = draw_tie_breaker(rng));
        }
    }

    /// The servers of this datacenter, in the order of their ids.
    pub(crate) fn own_servers(&self) -> impl Iterator<Item = (ServerId, &KnownServer)> {
        self.in_datacenter(&self.datacenter)
    }

    /// The servers of a datacenter, in the order of their ids.
    pub(super) fn in_datacenter(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (ServerId, &KnownServer)> {
        let there = self.servers.iter().filter(move |(_, it)| *it.datacenter == *name);
        there.map(|(id, it)| (*id, it))
    }
}

fn draw_tie_breaker(rng: &mut Rng) -> u64 {
    rng.below(TIE_BREAKER_MAX)
}

fn next_rebalance(now: Instant, rng: &mut Rng) -> Instant {
    now + REBALANCE_MIN + rng.up_to(REBALANCE_SPREAD)
}

fn median(mut distances: Vec<Duration>) -> Duration {
    distances.sort_unstable();
    distances.get(distances.len() / 2).copied().unwrap_or(Duration::MAX)
}

/// Equal for servers that are about equally near. Coordinates are estimates, and change all the time.
fn distance_bucket(distance: Duration) -> u32 {
    // Beyond a few milliseconds, the width of a bucket is a fifth of the distance.
    ((1.0 + distance.as_secs_f64() * 1_000.0).log2() * 4.0).round() as u32
}

/// Random tie breakers are smaller. Servers that have failed come after them.
const TIE_BREAKER_MAX: u64 = 1 << 32;

/// A server that has been without a leader for longer has probably not just seen an election.
pub(crate) const LAG_MAX: Duration = Duration::from_secs(5);

/// How long other servers are preferred after a call could not be delivered.
const UNREACHABLE: Duration = Duration::from_secs(10);

/// How long an agent stays with a server that works, at least.
const REBALANCE_MIN: Duration = Duration::from_secs(120);

/// How much longer it stays at most, so that not all agents move at once.
const REBALANCE_SPREAD: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests;
