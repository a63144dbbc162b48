//! Reconciliation: the leader keeps the nodes of the catalog in line with the members of the pool.
//!
//! | a member | in the catalog |
//! | --- | --- |
//! | is alive | its node, with `serfHealth` passing; for a server also the service `consul` |
//! | has failed, answers no ping of the leader, or is a server that has halted | its node, with `serfHealth` critical |
//! | has left, or is forgotten by the pool | nothing |
//! | is a server of another cluster | nothing |
//!
//! The leader proposes only the differences, so a comparison that finds none writes no log entry and wakes
//! no blocking query. Nodes without `serfHealth` were registered by API clients, and the leader does not
//! change them.
//!
//! A leader that is [cut off from gossip](crate::server::contact) concludes nothing from the silence of a node.
//!
//! Where TLS proves roles, gossip changes neither the address nor the id of a node. A server confirms them to the
//! leader. A client agent writes them itself, and the leader then adds `serfHealth`.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::{Index, NodeId, ServerId, SessionId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Change, Member, Status as MemberStatus};
use tribune_state::catalog::{Name, SERF_HEALTH, fold};
use tribune_state::{
    Check, Command, Deregistration, Entry, Node, Reader, Registration, Service, Status, session,
};

use super::{LeaderContext, orphans};
use crate::contract::config::{Config, SEGMENT_META};
use crate::server::moves::successor;
use crate::wire::server_tags::ServerTags;
use crate::wire::subscription::AGENT_FAILED;

/// What the leader remembers for its comparisons.
#[derive(Debug, Default)]
pub(super) struct CatalogSync {
    /// Nodes of the catalog that are not in the pool, and when the leader found that.
    unknown: BTreeMap<String, Instant>,
    /// Members whose agents have yet to write their nodes, by their names in lower case.
    awaited: BTreeMap<Name, Arc<str>>,
    /// The index of the state up to which the nodes of `awaited` were looked for.
    searched: Index,
    /// The members that the current comparison has yet to reach, and when it continues.
    uncompared: VecDeque<Arc<str>>,
    next_slice: Instant,
    /// When to compare all members with the catalog again.
    next: Instant,
    /// The last entry in which this leader has proposed a change of the catalog.
    written: Index,
}

impl CatalogSync {
    /// Registers this server, and compares all other members with the catalog.
    pub(super) fn begin(&mut self, leader: &mut LeaderContext<'_>) {
        self.searched = leader.replica.view().index();
        // If the catalog has the same registration, nothing changes and no blocking query wakes up.
        self.propose(leader, Command::from(own_registration(leader.cx.config())));
        if bug!(C05) {
            for member in Vec::from_iter(other_members(leader).cloned()) {
                let command = failure_registration(leader, &member);
                command.into_iter().for_each(|it| self.propose(leader, it));
            }
        }
        self.compare_all(leader);
    }

    /// Compares all members with the catalog, and proposes the differences.
    fn compare_all(&mut self, leader: &mut LeaderContext<'_>) {
        self.next = leader.cx.now() + INTERVAL;
        let own = leader.membership.lan().member(&leader.cx.config().name);
        if own.is_some_and(|it| registration(leader, it).is_some()) {
            self.propose(leader, Command::from(own_registration(leader.cx.config())));
        }
        self.uncompared = other_members(leader).map(|it| Arc::clone(&it.name)).collect();
        self.compare_slice(leader);
        self.compare_unknown(leader);
        let orphans = orphans::all(leader.replica.view().all());
        self.end_sessions(leader, orphans);
    }

    fn end_sessions(&mut self, leader: &mut LeaderContext<'_>, sessions: Vec<SessionId>) {
        for part in sessions.chunks(SLICE_LEN) {
            let commands = part.iter().map(|it| Command::from(session::Command::Destroy(*it)));
            self.propose(leader, commands.collect::<Vec<_>>());
        }
    }

    fn compare_slice(&mut self, leader: &mut LeaderContext<'_>) {
        self.next_slice = leader.cx.now() + SLICE_INTERVAL;
        let names = self.uncompared.drain(..SLICE_LEN.min(self.uncompared.len())).collect();
        self.compare_named(leader, names);
    }

    fn compare_named(&mut self, leader: &mut LeaderContext<'_>, names: Vec<Arc<str>>) {
        for name in names {
            if let Some(member) = leader.membership.lan().member(&name).cloned() {
                self.compare(leader, &member, false);
            }
        }
    }

    /// Proposes a change of the catalog. If the log is full, the leader soon compares all members again. If
    /// this server no longer leads, the next leader does.
    fn propose(&mut self, leader: &mut LeaderContext<'_>, entry: impl Into<Entry>) {
        match leader.propose(entry) {
            Ok(index) => self.written = index,
            Err(_) => self.compare_soon(leader.cx.now()),
        }
    }

    fn compare_soon(&mut self, now: Instant) {
        self.next = self.next.min(now + RETRY);
    }

    /// Compares all members at `at`.
    pub(super) const fn compare_at(&mut self, at: Instant) {
        self.next = at;
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        if self.uncompared.is_empty() { self.next } else { self.next_slice }
    }

    /// Compares all members with the catalog, if it is time.
    pub(super) fn handle_timeout(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        if now < self.poll_timeout() {
            return;
        }
        if !self.uncompared.is_empty() {
            self.compare_slice(leader);
        } else if leader.replica.applied() < self.written {
            self.next = now + RETRY;
        } else {
            self.compare_all(leader);
        }
    }

    /// Updates the catalog after the change of a member.
    pub(super) fn on_member(
        &mut self,
        leader: &mut LeaderContext<'_>,
        member: &Member,
        change: Change,
    ) {
        // A member may rejoin while its deregistration is uncommitted. Compare it with the catalog again
        // later.
        if leader.replica.applied() < self.written {
            self.compare_soon(leader.cx.now());
        }
        // The leader does not deregister itself.
        if *member.name != *leader.cx.config().name {
            self.compare(leader, member, change == Change::Reap);
        }
    }

    /// Compares another member with the catalog. `is_forgotten`: the pool no longer has it.
    fn compare(&mut self, leader: &mut LeaderContext<'_>, member: &Member, is_forgotten: bool) {
        if leader.consensus.is_disk_full() {
            return;
        }
        self.awaited.remove(&fold(&member.name));
        let successor = successor(leader.consensus.raft(), leader.replica.view(), member);
        let is_unreachable = leader.membership.lan().is_unreachable(&member.name);
        let status = if is_unreachable { MemberStatus::Failed } else { member.status };
        let entry = match status {
            _ if let Some(node) = successor => failure_of_successor(leader, node, member),
            _ if is_forgotten || is_foreign(leader, member) => deregistration(leader, member),
            MemberStatus::Alive | MemberStatus::Leaving if is_hint(leader, member) => {
                self.hinted_registration(leader, member)
            }
            MemberStatus::Alive | MemberStatus::Leaving if has_halted(member) => {
                halt_registration(leader, member)
            }
            MemberStatus::Alive | MemberStatus::Leaving => registration(leader, member),
            MemberStatus::Failed => failure_registration(leader, member),
            MemberStatus::Left => deregistration(leader, member),
            MemberStatus::None => None,
        };
        if let Some(entry) = entry
            && (status != MemberStatus::Failed || self.believes_silence(leader))
        {
            self.propose(leader, entry);
        }
    }

    /// Whether a node that the pool misses has failed. Otherwise the leader soon looks again.
    fn believes_silence(&mut self, leader: &LeaderContext<'_>) -> bool {
        let is_reliable =
            leader.contact.is_reliable(leader.cx, leader.membership, leader.consensus);
        if !is_reliable {
            self.compare_soon(leader.cx.now());
        }
        is_reliable
    }

    /// What the unconfirmed claim that a member is alive may change.
    fn hinted_registration(
        &mut self,
        leader: &LeaderContext<'_>,
        member: &Member,
    ) -> Option<Entry> {
        if ServerTags::is_server(member) {
            return None;
        }
        let rows = leader.replica.view().all();
        let known = rows.node(&member.name).1;
        let is_harmless = match known {
            Some(node) => is_node_of(node, member) && has_agent(rows, node),
            // With a certificate of another authority, the agent may lack the permission to write its node.
            None => {
                !leader.cx.security().tls.is_renewed
                    && rows.resolve_node(&member.id.to_string()).is_none()
            }
        };
        if is_harmless {
            return registration(leader, member);
        }
        self.awaited.insert(fold(&member.name), Arc::clone(&member.name));
        // An agent with a new id can take the name only from a node that has failed.
        failure_if_passing(leader, known.filter(|it| it.id.is_some_and(|id| id != member.id))?)
    }

    /// Compares the members again whose agents have written their nodes, and ends the sessions of removed nodes.
    pub(super) fn on_applied(&mut self, leader: &mut LeaderContext<'_>) {
        let state = leader.replica.view();
        let (log, after) =
            (state.catalog_changes(), std::mem::replace(&mut self.searched, state.index()));
        let (mut names, mut orphans) = (Vec::new(), Vec::new());
        if log.covers(after) {
            for change in log.back_to(after).filter(|it| it.node(state.all()).is_some()) {
                names.extend(self.awaited.remove(&fold(change.node_name())));
                orphans.extend(orphans::of_node(state.all(), change.node_name()));
            }
        } else {
            names.extend(std::mem::take(&mut self.awaited).into_values());
            orphans = orphans::all(state.all());
        }
        self.compare_named(leader, names);
        self.end_sessions(leader, orphans);
    }

    /// Marks nodes as failed, and later deregisters them, if they were members but are not in the pool.
    /// After a restart of the whole pool, its members return one by one. Therefore each gets some time
    /// first. The pool then lists a client agent as failed, as it would have without the restart.
    fn compare_unknown(&mut self, leader: &mut LeaderContext<'_>) {
        let now = leader.cx.now();
        let reconnect = leader.cx.config().gossip.reconnect_timeout;
        let agents = leader.replica.view().all().checks_with_id(SERF_HEALTH);
        let unknown = agents.filter(|it| leader.membership.lan().member(&it.node).is_none());
        let unknown: BTreeMap<_, _> = unknown.map(|it| (it.node.clone(), it.status)).collect();
        self.unknown.retain(|name, _| unknown.contains_key(name));
        let mut has_added = false;
        for (name, status) in unknown {
            let is_first = !self.unknown.contains_key(&name);
            let since = *self.unknown.entry(name.clone()).or_insert(now);
            let agent = AbsentAgent::of(leader, &name);
            let failed_at = since + AbsentAgent::grace(agent.as_ref()).min(reconnect);
            if now < failed_at {
                self.next = self.next.min(failed_at);
                let gossip = agent.and_then(|it| it.gossip).filter(|_| is_first);
                leader.membership.join_members(now, Vec::from_iter(gossip));
                continue;
            }
            if !self.believes_silence(leader) {
                continue;
            }
            if let Some(agent) = agent {
                agent.add_as_failed(leader, &name);
                has_added = true;
            }
            if since + reconnect <= now {
                self.propose(leader, deregister(name));
            } else if since + UNKNOWN_MAX <= now && status == Status::Passing {
                self.propose(leader, failure_by_name(name, &leader.cx.config().datacenter));
            }
        }
        if has_added {
            let alive = other_members(leader).filter(|it| it.status == MemberStatus::Alive);
            let addrs = alive.map(|it| it.addr).take(INFORMED_MAX).collect();
            leader.membership.join_members(now, addrs);
        }
    }
}

/// A client agent that the catalog has, and the pool lacks.
struct AbsentAgent {
    id: NodeId,
    ip: IpAddr,
    /// Whether it may belong to the cluster of a backup. That may still run, and must not be disturbed.
    is_restored: bool,
    /// Where to look for it: the catalog has no ports, so at that of the leader.
    gossip: Option<SocketAddr>,
}

impl AbsentAgent {
    fn of(leader: &LeaderContext<'_>, name: &str) -> Option<Self> {
        let state = leader.replica.view();
        let node = state.all().node(name).1?;
        let id = node
            .id
            .filter(|it| !leader.consensus.raft().configuration().is_member((*it).into()))?;
        let (ip, own) = (node.address.parse().ok()?, leader.cx.config().lan_address());
        let is_restored = node.create <= state.restored_at();
        let gossip = (!is_restored && ip != own.ip()).then(|| (ip, own.port()).into());
        Some(Self { id, ip, is_restored, gossip })
    }

    /// How long a node may be missing in the pool. `None`: it is no client agent.
    fn grace(agent: Option<&Self>) -> Duration {
        if agent.is_some_and(|it| !it.is_restored) { ABSENT_MAX } else { UNKNOWN_MAX }
    }

    fn add_as_failed(&self, leader: &mut LeaderContext<'_>, name: &str) {
        let address = self.gossip.unwrap_or_else(|| (self.ip, 0).into());
        leader.membership.add_failed(leader.cx, name, self.id, address);
    }
}

/// All members but the leader itself.
fn other_members<'a>(leader: &'a LeaderContext<'_>) -> impl Iterator<Item = &'a Member> {
    let own = &*leader.cx.config().name;
    leader.membership.lan().members().filter(move |it| *it.name != *own)
}

/// Whether a member is a server of another cluster in the same pool. That cluster has a catalog of its own.
fn is_foreign(leader: &LeaderContext<'_>, member: &Member) -> bool {
    let id = ServerId::from(member.id);
    ServerTags::of(member).is_some_and(|it| leader.consensus.is_foreign(id, &it))
}

/// Whether TLS proves roles, and no server has confirmed that it is this member.
fn is_hint(leader: &LeaderContext<'_>, member: &Member) -> bool {
    let server =
        leader.cx.directory.own_server(member.id.into()).filter(|it| *it.name() == *member.name);
    leader.cx.security().proves_roles()
        && server.is_none_or(|it| Some(it.tags()) != ServerTags::of(member).as_ref())
}

/// Whether a node has the address and the id of a member.
fn is_node_of(node: &Node, member: &Member) -> bool {
    node.address == member.addr.ip().to_string() && node.id == Some(member.id)
}

/// Whether a node belongs to an agent. Otherwise it is an external one.
fn has_agent(rows: Reader<'_>, node: &Node) -> bool {
    serf_health_of(rows, &node.name).is_some()
        || node.meta.as_ref().is_some_and(|it| it.contains_key(SEGMENT_META))
}

/// The registration of a member that is alive. `None` if the catalog has it.
fn registration(leader: &LeaderContext<'_>, member: &Member) -> Option<Entry> {
    let rows = leader.replica.view().all();
    let address = member.addr.ip().to_string();
    let known = rows.node(&member.name).1;
    let same_node = known.is_some_and(|it| is_node_of(it, member));
    let check = serf_health_of(rows, &member.name);
    let same_check = check.is_some_and(|it| it.status == Status::Passing);
    let service = ServerTags::of(member).map(|it| consul_service(it.port, it.version));
    let same_service = service.as_ref().is_none_or(|ours| {
        let (_, services) = rows.node_services(&member.name);
        let services = services.map(|it| it.services).unwrap_or_default();
        services.iter().any(|it| it.id == ours.id && it.port == ours.port && it.meta == ours.meta)
    });
    if same_node && same_check && same_service {
        return None;
    }
    let owner = known.filter(|it| it.id.is_some_and(|id| id != member.id) && same_check);
    let datacenter = &leader.cx.config().datacenter;
    // The news of a move can be old. The agent would then restore its metadata only at its next comparison.
    let moved = known.filter(|it| !same_node && it.id == Some(member.id));
    let tagged_addresses = moved.and_then(|node| {
        let mut all = node.tagged_addresses.clone()?;
        all.values_mut().filter(|it| **it == node.address).for_each(|it| it.clone_from(&address));
        Some(all)
    });
    let registration = Command::from(Registration {
        id: Some(member.id),
        node_meta: moved.and_then(|it| it.meta.clone()),
        tagged_addresses,
        node: member.name.to_string(),
        address,
        datacenter: datacenter.clone(),
        services: service.into_iter().collect(),
        checks: vec![serf_health(&member.name, true)],
        // The agent of the node registers its metadata and tagged addresses itself.
        skip_node_update: same_node,
    });
    // The catalog refuses a node name that belongs to another node with passing `serfHealth`. The pool has
    // given the name to this member, so the other node has failed. Record that first.
    Some(match owner {
        Some(owner) => vec![failure(owner, datacenter), registration].into(),
        None => registration.into(),
    })
}

/// The registration that marks a node's agent as failed.
fn failure(node: &Node, datacenter: &str) -> Command {
    with_check(node, datacenter, serf_health(&node.name, false))
}

/// The registration that changes only a check of a node.
fn with_check(node: &Node, datacenter: &str, check: Check) -> Command {
    Command::from(Registration {
        id: node.id,
        node: node.name.clone(),
        address: node.address.clone(),
        datacenter: datacenter.to_owned(),
        checks: vec![check],
        skip_node_update: true,
        ..Registration::default()
    })
}

/// The same for a node that is not in the pool.
fn failure_by_name(node: String, datacenter: &str) -> Command {
    Command::from(Registration {
        checks: vec![serf_health(&node, false)],
        node,
        datacenter: datacenter.to_owned(),
        skip_node_update: true,
        ..Registration::default()
    })
}

/// The same for a node whose name another member has taken. `None` if the catalog has it.
fn failure_if_passing(leader: &LeaderContext<'_>, node: &Node) -> Option<Entry> {
    let is_passing =
        serf_health_of(leader.replica.view().all(), &node.name)?.status == Status::Passing;
    is_passing.then(|| failure(node, &leader.cx.config().datacenter).into())
}

/// The same for a server of which the pool has only the predecessor. That may be old news, so Raft has to agree.
fn failure_of_successor(
    leader: &LeaderContext<'_>,
    node: &Node,
    replaced: &Member,
) -> Option<Entry> {
    let (id, raft) = (node.id?.into(), leader.consensus.raft());
    let answers = id == raft.id()
        || leader.consensus.has_answered(leader.cx.now(), id, raft.config().election_timeout);
    if answers || matches!(replaced.status, MemberStatus::Alive | MemberStatus::Leaving) {
        return None;
    }
    failure_if_passing(leader, node)
}

/// The registration of a member that has failed. `None` if the catalog has it, or does not have the node.
fn failure_registration(leader: &LeaderContext<'_>, member: &Member) -> Option<Entry> {
    let rows = leader.replica.view().all();
    let node = rows.node(&member.name).1?;
    let check = serf_health_of(rows, &member.name);
    if node.id != Some(member.id) || check.is_some_and(|it| it.status == Status::Critical) {
        return None;
    }
    if leader.cx.security().proves_roles() && !has_agent(rows, node) {
        return None;
    }
    Some(failure(node, &leader.cx.config().datacenter).into())
}

fn has_halted(member: &Member) -> bool {
    ServerTags::of(member).is_some_and(|it| it.halt.is_some())
}

/// The registration of a server that has halted, and so no longer reports its checks. `None` if the catalog has it.
fn halt_registration(leader: &LeaderContext<'_>, member: &Member) -> Option<Entry> {
    let rows = leader.replica.view().all();
    let node = rows.node(&member.name).1.filter(|it| it.id == Some(member.id))?;
    if serf_health_of(rows, &node.name).is_some_and(|it| it.output == SERVER_HALTED) {
        return None;
    }
    let check = Check { output: SERVER_HALTED.to_owned(), ..serf_health(&node.name, false) };
    Some(with_check(node, &leader.cx.config().datacenter, check).into())
}

/// The deregistration of a member that is gone. `None` if the catalog does not have it, or while it is a
/// server in the Raft configuration, which has to change first.
fn deregistration(leader: &LeaderContext<'_>, member: &Member) -> Option<Entry> {
    let rows = leader.replica.view().all();
    let node = rows.node(&member.name).1?;
    let was_member = serf_health_of(rows, &member.name).is_some();
    let same = node.id.is_none_or(|it| it == member.id);
    let configuration = leader.consensus.raft().configuration();
    let votes = configuration.is_member(ServerId::from(member.id));
    (was_member && same && !votes).then(|| deregister(node.name.clone()).into())
}

/// The check that shows whether the agent of a node is alive.
fn serf_health_of<'a>(rows: Reader<'a>, node: &str) -> Option<&'a Check> {
    rows.node_check(node, SERF_HEALTH)
}

fn own_registration(config: &Config) -> Registration {
    Registration {
        id: Some(config.id),
        node: config.name.clone(),
        address: config.address.clone(),
        datacenter: config.datacenter.clone(),
        tagged_addresses: Some(config.agent.tagged_addresses.clone()),
        node_meta: Some(config.agent.meta.clone()),
        services: vec![consul_service(config.server_port, config.version.clone())],
        checks: vec![serf_health(&config.name, true)],
        skip_node_update: false,
    }
}

fn deregister(node: String) -> Command {
    // A session that only has a TTL does not depend on the agent. The leader ends the others afterwards.
    Command::from(Deregistration { node, keep_sessions: true, ..Deregistration::default() })
}

fn consul_service(port: u16, version: String) -> Service {
    let meta = BTreeMap::from([
        ("version".to_owned(), version),
        ("raft_version".to_owned(), "3".to_owned()),
    ]);
    Service {
        id: "consul".to_owned(),
        name: "consul".to_owned(),
        port: i64::from(port),
        meta: Some(meta),
        ..Service::default()
    }
}

fn serf_health(node: &str, alive: bool) -> Check {
    let (status, output) = if alive {
        (Status::Passing, "Agent alive and reachable")
    } else {
        (Status::Critical, AGENT_FAILED)
    };
    Check {
        node: node.to_owned(),
        id: SERF_HEALTH.to_owned(),
        name: "Serf Health Status".to_owned(),
        status,
        output: output.to_owned(),
        ..Check::default()
    }
}

/// The output of `serfHealth` for a server that has halted.
const SERVER_HALTED: &str = "Server has halted";

/// The time between two comparisons of all members with the catalog.
const INTERVAL: Duration = Duration::from_secs(60);

/// The time until the next comparison if a change could not be proposed or is not applied yet.
const RETRY: Duration = Duration::from_secs(1);

/// The members that are compared in one step.
const SLICE_LEN: usize = 256;
const SLICE_INTERVAL: Duration = Duration::from_millis(4);

/// How long a node may be missing in the pool before it counts as failed.
const UNKNOWN_MAX: Duration = Duration::from_secs(60);

/// The same for a client agent of this cluster, which joins within seconds if it runs.
const ABSENT_MAX: Duration = Duration::from_secs(15);

/// So many members learn of such a failure at once, and the others when they next compare their lists.
const INFORMED_MAX: usize = 16;
