//! The gossip pools: the agents of this datacenter, and the servers of all datacenters.
//!
//! The WAN pool contains only servers. Each server brings the other servers of its datacenter into it.

pub(crate) mod claims;
mod keyring;
mod pool;
pub(crate) mod user_event;

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::agent::{Member as ShownMember, PoolStats};
use tribune_api::coordinate::{Coordinates, DatacenterCoordinates, WanServer};
use tribune_api::error::Error;
use tribune_api::keyring::KeyringResult;
use tribune_base::bug;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{NodeId, ServerId};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::{
    Change, ExchangeId, Identity, Member, MemberEvent, ORIGIN_TAG, Sighting, Status,
};
use tribune_state::Snapshot;

use crate::contract::reply::Reply;
use crate::contract::security::Security;
use crate::cx::Cx;
use crate::view::render::RequestId;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc;
use crate::wire::server_tags::{self, ServerTags};
use keyring::KeyringRequests;
use pool::Gossip;
pub(crate) use pool::{JoinOutcome, PoolEvent};

/// The pools that this agent belongs to.
#[derive(Debug)]
pub(crate) struct Membership {
    /// The agents of this datacenter.
    lan: Gossip,
    /// The servers of all datacenters, if this agent is one of them.
    wan: Option<Gossip>,
    /// When to join the servers of this datacenter that are missing in the WAN pool.
    join_servers_at: Instant,
    /// When to update the network coordinates. They change all the time.
    refresh_at: Instant,
    /// When each failed member of the WAN pool failed.
    wan_failures: BTreeMap<Arc<str>, WallTime>,
    keyring_requests: KeyringRequests,
    /// The addresses of this datacenter that the agent was last told to join, and whether each has ever answered.
    told: BTreeMap<SocketAddr, bool>,
    /// Whether the configuration names such addresses, and no attempt to join them has ended.
    awaits_first_join: bool,
    /// Whether the agent has begun to join some members before it knew those addresses.
    has_joined_early: bool,
}

impl Membership {
    /// Creates the pools, with this agent as their only member.
    pub(crate) fn new(cx: &Cx, (lan_seed, wan_seed): (u64, u64)) -> Self {
        Self {
            lan: Gossip::lan(cx, lan_seed),
            wan: Gossip::wan(cx, wan_seed),
            join_servers_at: Instant::NEVER,
            refresh_at: cx.now(),
            wan_failures: BTreeMap::new(),
            keyring_requests: KeyringRequests::default(),
            told: BTreeMap::new(),
            awaits_first_join: false,
            has_joined_early: false,
        }
    }

    /// The pool of this datacenter.
    pub(crate) const fn lan(&self) -> &Gossip {
        &self.lan
    }

    /// The address of an agent of this datacenter, if it is alive.
    pub(crate) fn address_of(&self, name: &str) -> Option<SocketAddr> {
        self.lan.member(name).filter(|it| it.status == Status::Alive).map(|it| it.addr)
    }

    /// A pool, if this agent belongs to it.
    pub(crate) fn pool(&self, kind: PoolKind) -> Result<&Gossip, Error> {
        match kind {
            PoolKind::Lan => Ok(&self.lan),
            PoolKind::Wan => self.wan.as_ref().ok_or(Error::NoWanPool),
        }
    }

    fn pool_mut(&mut self, kind: PoolKind) -> Option<&mut Gossip> {
        match kind {
            PoolKind::Lan => Some(&mut self.lan),
            PoolKind::Wan => self.wan.as_mut(),
        }
    }

    pub(crate) fn on_packet(
        &mut self,
        now: Instant,
        pool: PoolKind,
        from: SocketAddr,
        packet: Bytes,
    ) {
        if bug!(G12)
            && let Some(wan) = self.wan.as_mut().filter(|_| pool == PoolKind::Lan)
        {
            wan.on_packet(now, from, packet.clone());
        }
        if let Some(pool) = self.pool_mut(pool) {
            pool.on_packet(now, from, packet);
        }
    }

    /// The shell has executed an operation on the keys of a pool, or has failed.
    pub(crate) fn on_keyring_executed(
        &mut self,
        now: Instant,
        pool: PoolKind,
        id: u64,
        outcome: KeyringResult,
    ) {
        if let Some(pool) = self.pool_mut(pool) {
            pool.on_keyring_executed(now, id, outcome);
        }
    }

    /// Answers a message of another member that was too long for a packet.
    pub(crate) fn on_exchange(
        &mut self,
        cx: &Cx,
        pool: PoolKind,
        from: SocketAddr,
        payload: Bytes,
    ) -> Option<rpc::Reply> {
        self.pool_mut(pool)?.on_exchange(cx, from, payload)
    }

    /// Processes the answer to such a message of this agent. `None`: the call has failed.
    pub(crate) fn exchanged(
        &mut self,
        now: Instant,
        pool: PoolKind,
        id: ExchangeId,
        reply: Option<rpc::Reply>,
    ) {
        if let Some(pool) = self.pool_mut(pool) {
            pool.exchanged(now, id, reply);
        }
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx) {
        self.lan.handle_timeout(cx.now());
        if let Some(wan) = &mut self.wan {
            wan.handle_timeout(cx.now());
        }
        if self.join_servers_at <= cx.now() {
            self.join_servers_to_wan(cx);
        }
        if self.refresh_at <= cx.now() {
            self.refresh_coordinates(cx);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        let wan = self.wan.as_ref().map_or(Instant::NEVER, Gossip::poll_timeout);
        self.lan.poll_timeout().min(wan).min(self.join_servers_at)
    }

    /// The next event in a pool that other components handle.
    pub(crate) fn poll(&mut self, cx: &mut Cx, pool: PoolKind) -> Option<PoolEvent> {
        let event = self.pool_mut(pool)?.poll(cx)?;
        if let PoolEvent::Joined(_, outcome) = &event {
            self.told.iter_mut().for_each(|it| *it.1 |= outcome.joined.contains(it.0));
            let has_ended = |it| outcome.joined.contains(it) || outcome.silent.contains(it);
            self.awaits_first_join &= !self.told.keys().any(has_ended);
        }
        Some(event)
    }

    /// The next member that the pool of this datacenter has kept out.
    pub(crate) fn poll_sighting(&mut self) -> Option<Sighting> {
        self.lan.poll_sighting()
    }

    /// Sets the addresses of the other servers in the Raft configuration.
    pub(crate) fn set_servers(&mut self, servers: BTreeMap<NodeId, SocketAddr>) {
        self.lan.set_servers(servers);
    }

    /// The configuration or an operator has named these addresses of this datacenter.
    pub(crate) fn set_told(&mut self, addrs: &[SocketAddr]) {
        self.told = addrs.iter().map(|it| (*it, self.told.get(it) == Some(&true))).collect();
    }

    /// The addresses that were named last.
    pub(crate) fn told(&self) -> impl Iterator<Item = SocketAddr> {
        self.told.keys().copied()
    }

    /// One of them that has never answered, and belongs to no live member.
    pub(crate) fn silent_told_address(&self) -> Option<SocketAddr> {
        let is_known =
            |addr| self.lan.members().any(|it| it.status == Status::Alive && it.listens_at(addr));
        self.told
            .iter()
            .find(|(addr, has_answered)| !**has_answered && !is_known(**addr))
            .map(|it| *it.0)
    }

    /// The configuration names addresses of this datacenter, which the shell has yet to look up.
    pub(crate) fn await_join_addresses(&mut self) {
        self.awaits_first_join = true;
        self.set_join_addresses(&[]);
    }

    /// Whether those addresses have not been tried yet.
    pub(crate) const fn awaits_first_join(&self) -> bool {
        self.awaits_first_join
    }

    /// Whether the agent has joined some members, while the other addresses may still lead to a cluster.
    pub(crate) const fn has_joined_in_part(&self) -> bool {
        self.awaits_first_join && self.has_joined_early
    }

    /// Lists a node of this datacenter as a failed client agent.
    pub(crate) fn add_failed(&mut self, cx: &Cx, name: &str, id: NodeId, addr: SocketAddr) {
        let tags = [
            ("dc", cx.config().datacenter.clone()),
            ("id", id.to_string()),
            ("role", "node".to_owned()),
        ];
        let tags = tags.into_iter().chain(cx.origin.map(|it| (ORIGIN_TAG, it.to_string())));
        let tags: BTreeMap<Arc<str>, Arc<str>> =
            tags.map(|(name, it)| (name.into(), it.into())).collect();
        self.lan.add_failed(Identity::new(name, id, addr, tags));
    }

    /// Sets the addresses in the configuration, at which this agent expects its cluster.
    pub(crate) fn set_join_addresses(&mut self, addrs: &[SocketAddr]) {
        self.lan.set_join_addresses(addrs);
    }

    /// Joins the members of a pool at some addresses for a client.
    pub(crate) fn join(
        &mut self,
        cx: &mut Cx,
        pool: PoolKind,
        id: RequestId,
        addrs: Vec<SocketAddr>,
    ) {
        self.has_joined_early |= pool == PoolKind::Lan && self.told.is_empty() && !addrs.is_empty();
        match self.pool_mut(pool) {
            Some(pool) => pool.join(cx.now(), id, addrs),
            None => cx.fail(id, Error::NoWanPool),
        }
    }

    /// Joins the members of this datacenter at some addresses.
    pub(crate) fn join_members(&mut self, now: Instant, addrs: Vec<SocketAddr>) {
        self.lan.join_members(now, addrs);
    }

    /// The same in any pool.
    pub(crate) fn join_pool(&mut self, now: Instant, pool: PoolKind, addrs: Vec<SocketAddr>) {
        if let Some(pool) = self.pool_mut(pool) {
            pool.join_members(now, addrs);
        }
    }

    /// Whether no other member of a pool is alive.
    pub(crate) fn is_alone(&self, pool: PoolKind) -> Result<bool, Error> {
        self.pool(pool).map(Gossip::is_alone)
    }

    /// The members of a pool, as the API shows them.
    pub(crate) fn shown_members(&self, pool: PoolKind) -> Result<Vec<ShownMember>, Error> {
        self.pool(pool).map(Gossip::shown_members)
    }

    /// The statistics of a pool. `None`: this agent does not belong to it.
    pub(crate) fn stats(&self, pool: PoolKind) -> Option<PoolStats> {
        self.pool(pool).ok().map(Gossip::stats)
    }

    /// The network coordinate of this agent.
    pub(crate) const fn coordinate(&self) -> Coordinate {
        self.lan.coordinate()
    }

    /// Declares that a failed member has left. A server that leaves the pool of its datacenter also leaves the
    /// WAN pool.
    pub(crate) fn force_leave(
        &mut self,
        cx: &Cx,
        pool: PoolKind,
        node: &str,
        prune: bool,
    ) -> Result<Reply, Error> {
        if pool == PoolKind::Lan
            && let Some(wan) = &mut self.wan
        {
            wan.force_leave(cx.now(), &cx.config().wan_name(node), prune);
        }
        // This agent is alive, so it stays, like any other member that is.
        let is_own = pool == PoolKind::Lan && node == cx.config().name;
        let pool = self.pool_mut(pool).ok_or(Error::NoWanPool)?;
        if is_own || pool.force_leave(cx.now(), node, prune) {
            Ok(Reply::Done)
        } else {
            Err(Error::UnknownMember(node.to_owned()))
        }
    }

    /// Changes the tags of this agent in the pool of its datacenter.
    pub(crate) fn set_tags(&mut self, now: Instant, tags: &BTreeMap<String, String>) {
        self.lan.set_tags(now, tags);
    }

    /// Changes the tags of this server in the WAN pool.
    pub(crate) fn set_wan_tags(&mut self, now: Instant, tags: &BTreeMap<String, String>) {
        self.wan.iter_mut().for_each(|it| it.set_tags(now, tags));
    }

    /// Changes those tags of this server in the pool of its datacenter that follow from its state.
    pub(crate) fn set_state_tags(&mut self, now: Instant, tags: BTreeMap<String, String>) {
        self.lan.set_state_tags(now, tags);
    }

    /// The same in the WAN pool.
    pub(crate) fn set_wan_state_tags(&mut self, now: Instant, tags: BTreeMap<String, String>) {
        if let Some(wan) = &mut self.wan {
            wan.set_state_tags(now, tags);
        }
    }

    /// Leaves the other datacenters that are retired in this state out of all lists and calls.
    pub(crate) fn follow_retirements(&mut self, cx: &mut Cx, state: &Snapshot) {
        let own = &cx.config().datacenter;
        let names = || state.retired_names().filter(|it| it != own);
        if names().eq(cx.directory.retired().iter().map(String::as_str)) {
            return;
        }
        let names: BTreeSet<_> = names().map(str::to_owned).collect();
        if let Some(wan) = &mut self.wan {
            wan.set_retired(names.clone());
        }
        for id in cx.directory.set_retired(names) {
            cx.on_server_failed(id);
        }
        self.refresh_coordinates(cx);
    }

    /// The keys or the certificates of this agent have changed.
    pub(crate) fn set_security(&mut self, now: Instant, security: &Security) {
        iter::once(&mut self.lan)
            .chain(&mut self.wan)
            .for_each(|it| it.set_security(now, security));
    }

    /// Leaves all pools, and returns them. An event follows for each.
    pub(crate) fn leave(&mut self, now: Instant) -> Vec<PoolKind> {
        let mut pools = vec![PoolKind::Lan];
        if let Some(wan) = &mut self.wan {
            pools.push(PoolKind::Wan);
            wan.leave(now);
        }
        self.lan.leave(now);
        pools
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, id: RequestId) {
        self.keyring_requests.cancel(id);
    }

    /// The number of requests without a reply.
    pub(crate) fn request_count(&self) -> usize {
        self.keyring_requests.len()
    }

    /// Updates the network coordinates of all members, and the distances to other datacenters.
    pub(crate) fn refresh_coordinates(&mut self, cx: &mut Cx) {
        self.refresh_at = cx.now() + REFRESH_INTERVAL;
        let mut datacenters = Vec::new();
        if let Some(wan) = &self.wan {
            cx.directory.set_distances(|name| wan.distance(name));
            let own: Arc<str> = cx.config().datacenter.as_str().into();
            let names = iter::once(own).chain(cx.directory.other_datacenters());
            let mut coordinates = wan_coordinates(wan, &self.wan_failures);
            let row = |name: Arc<str>| {
                let found = coordinates.remove(&name).unwrap_or_default();
                DatacenterCoordinates { name, ..found }
            };
            datacenters = names.map(row).collect();
        }
        let nodes = self.lan.coordinates();
        let quorum_loss = cx.directory.coordinates().quorum_loss.clone();
        cx.directory.set_coordinates(Coordinates { nodes, datacenters, quorum_loss });
    }

    /// If `event` is the end of a name whose server lives on under another one: the update to handle instead.
    pub(crate) fn under_other_name(
        &self,
        pool: PoolKind,
        event: &MemberEvent,
    ) -> Option<MemberEvent> {
        let MemberEvent { member: gone, change } = event;
        if matches!(change, Change::Join | Change::Update) || ServerTags::of(gone).is_none() {
            return None;
        }
        let pool = self.pool(pool).ok().filter(|it| it.local().id != gone.id)?;
        let is_same =
            |it: &&Member| it.id == gone.id && it.name != gone.name && it.status == Status::Alive;
        let member = pool.members().filter(is_same).find(|it| ServerTags::is_server(it))?.clone();
        Some(MemberEvent { member, change: Change::Update })
    }

    /// A member of the WAN pool has changed. The servers of this datacenter are known from the LAN pool.
    pub(crate) fn on_wan_member(&mut self, cx: &mut Cx, event: &MemberEvent) {
        let MemberEvent { member, change, .. } = event;
        let id = ServerId::from(member.id);
        if member.status == Status::Failed && *change != Change::Reap {
            self.wan_failures.entry(Arc::clone(&member.name)).or_insert_with(|| cx.wall());
        } else {
            self.wan_failures.remove(&member.name);
        }
        let datacenter = member.tags.get("dc").filter(|it| ***it != *cx.config().datacenter);
        let is_own =
            cx.directory.own_server(id).is_some() || cx.directory.member_address(id).is_some();
        if let Some(datacenter) = datacenter
            && !(is_own && cx.security().proves_roles())
            && let Some(tags) = ServerTags::of(member)
        {
            match change {
                Change::Join | Change::Update => {
                    self.join_servers_at =
                        self.join_servers_at.min(cx.now() + JOIN_SERVERS_INTERVAL);
                    let location = (&member.name, &**datacenter);
                    for replaced in cx.directory.insert(id, location, tags, &mut cx.rng) {
                        cx.on_server_failed(replaced);
                    }
                }
                Change::Failed => {
                    cx.directory.mark_failed(cx.now(), id);
                    cx.on_server_failed(id);
                }
                Change::Leave | Change::Reap => {
                    cx.directory.remove(id);
                    cx.on_server_failed(id);
                }
            }
        }
        self.refresh_coordinates(cx);
    }

    /// Joins the servers of this datacenter that are missing in the WAN pool, and those of other ones that are alive there
    /// but answer no call. Probes go by name, so they do not show that a datacenter was rebuilt.
    fn join_servers_to_wan(&mut self, cx: &Cx) {
        let (now, config) = (cx.now(), cx.config());
        let Some(wan) = &mut self.wan else { return self.join_servers_at = Instant::NEVER };
        self.join_servers_at = now + JOIN_SERVERS_INTERVAL;
        let own = wan.addr();
        let servers = self.lan.members().filter(|it| ServerTags::is_server(it));
        let missing = servers.filter(|it| {
            let there = wan.member(&config.wan_name(&it.name));
            it.status == Status::Alive && there.is_none_or(|it| it.status != Status::Alive)
        });
        let mut addrs: Vec<_> = missing.flat_map(wan_addresses).filter(|it| *it != own).collect();
        let alive = wan.members().filter(|it| it.status == Status::Alive);
        addrs.extend(
            alive.filter(|it| cx.directory.is_out_of_reach(it.id.into())).map(|it| it.addr),
        );
        wan.join_members(now, addrs);
    }

    /// The servers of this datacenter have changed. One of them may be missing in the WAN pool.
    pub(crate) fn on_servers_changed(&mut self, now: Instant) {
        if self.wan.is_some() {
            self.join_servers_at = now;
        }
    }
}

/// The network coordinates in the WAN pool, by datacenter and node.
fn wan_coordinates(
    wan: &Gossip,
    failures: &BTreeMap<Arc<str>, WallTime>,
) -> BTreeMap<Arc<str>, DatacenterCoordinates> {
    let mut coordinates: BTreeMap<Arc<str>, DatacenterCoordinates> = BTreeMap::new();
    for member in wan.members().filter(|it| it.status != Status::Left) {
        let Some(dc) = member.tags.get("dc") else { continue };
        let node = member.name.strip_suffix(&**dc).and_then(|it| it.strip_suffix('.'));
        let Some(name) = node.map(Arc::<str>::from) else { continue };
        let row = coordinates.entry(Arc::clone(dc)).or_default();
        row.servers.extend(wan.coordinate_of(&member.name).map(|it| (Arc::clone(&name), it)));
        row.primaries.extend(server_tags::primaries(member).map(str::to_owned));
        let failed = failures.get(&member.name).copied();
        row.members.push(WanServer { name, address: member.addr, failed });
    }
    coordinates
}

/// The addresses at which a server of this datacenter may be reached in the WAN pool. In some networks, the
/// servers of one datacenter cannot reach each other at the address for other datacenters.
fn wan_addresses(member: &Member) -> Vec<SocketAddr> {
    let tag = |name: &str| member.tags.get(name);
    let Some(port) = tag("wan_join_port").and_then(|it| it.parse().ok()) else { return Vec::new() };
    let announced = tag("wan_join_addr").and_then(|it| it.parse::<IpAddr>().ok());
    let ips = announced.into_iter().chain([member.addr.ip()]);
    ips.map(|ip| SocketAddr::new(ip, port)).collect()
}

/// How often a server looks for servers that are missing in the WAN pool.
const JOIN_SERVERS_INTERVAL: Duration = Duration::from_secs(10);

/// How often the network coordinates are updated.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
