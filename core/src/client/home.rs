//! The cluster of an agent, and the other clusters that it meets.
//!
//! A client agent takes the cluster of the first servers that it uses, and stores its generation. `recovery_follower.rs` decides
//! when it follows a recovery, which begins another generation of the same cluster.
//!
//! Another cluster takes its place only if it answers at the addresses that the agent is told to join, and no own
//! server answers. An address that the agent only remembers may belong to any machine by now. What follows depends on
//! the data of that cluster:
//!
//! | It has | The agent follows |
//! | --- | --- |
//! | restored a backup | yes |
//! | restored none | unless it has taken one address to join from an own server and another is merely down at a second, or one is down anywhere after the two clusters have run side by side. That server may have the last copy of the data |
//! | been left for a later restore | never |
//!
//! An operator's join skips this table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::error::Error;
use tribune_base::bug;
use tribune_base::id::{ClusterId, Index};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Identity, Member, Status, Tags};

use super::recovery_follower::{Decision, Position, RecoveryFollower, ServerJoin};
use crate::common::files::{Files, text};
use crate::common::generation::{Generation, contested_recovery, restored_at};
use crate::common::local::LocalSync;
use crate::common::membership::{JoinOutcome, Membership};
use crate::common::strangers::{Strangers, describe, own_servers};
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::view::render::RequestId;
use crate::wire::pool_kind::PoolKind;
use crate::wire::server_tags::{Halt, ServerTags};

/// What a client agent knows about clusters. Its own one is [`Cx::origin`].
#[derive(Debug, Default)]
pub(crate) struct Home {
    /// The content of a client agent's files.
    stored: Stored,
    pub(crate) strangers: Strangers,
    recovery_follower: RecoveryFollower,
    /// Whether the agent has only just taken its cluster, and has seen no server of the generation that it assumes.
    is_new: bool,
    /// The joins of a client agent that may change its cluster.
    joins: BTreeMap<RequestId, Join>,
    /// When the last of them has begun.
    joined_at: Instant,
    /// The last change of the cluster, and its time.
    change: Option<(Finding, Instant)>,
}

/// What a client agent remembers of its cluster.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
struct Stored {
    origin: Option<ClusterId>,
    /// `None`: the first one.
    generation: Option<Generation>,
    /// A later generation beside which the own one has had a leader.
    declined: Option<ClusterId>,
    /// Both addresses of each server.
    servers: BTreeSet<SocketAddr>,
    /// The addresses to join at which the cluster has had a server.
    told: BTreeSet<SocketAddr>,
    /// Another cluster that has answered at an address to join while the own one ran.
    rival: Option<ClusterId>,
    /// The clusters that the agent has left, the last one first.
    former: Vec<ClusterId>,
}

impl Stored {
    fn read(cx: &mut Cx, files: &Files) -> Self {
        let origin = files.value(cx, CLUSTER);
        Self {
            origin,
            generation: files
                .value(cx, GENERATION)
                .filter(|it: &Generation| Some(it.origin) == origin),
            declined: files.value(cx, DECLINED),
            servers: files.list(cx, SERVERS).into_iter().collect(),
            told: files.list(cx, TOLD).into_iter().collect(),
            rival: files.value(cx, RIVAL),
            former: files.list(cx, FORMER),
        }
    }

    fn texts(&self) -> [(&'static str, Option<Bytes>); 7] {
        [
            (CLUSTER, text(self.origin)),
            (GENERATION, text(self.generation)),
            (DECLINED, text(self.declined)),
            (SERVERS, text(&self.servers)),
            (TOLD, text(&self.told)),
            (RIVAL, text(self.rival)),
            (FORMER, text(&self.former)),
        ]
    }

    fn generation(&self) -> Option<Generation> {
        self.generation.or_else(|| self.origin.map(Generation::first))
    }

    fn position(&self) -> Option<Position> {
        Some(Position { generation: self.generation()?, declined: self.declined })
    }
}

#[derive(Debug)]
struct Join {
    told: Vec<SocketAddr>,
    by_operator: bool,
    began: Instant,
    /// While the agent asks its own servers: the tags of a server of the other cluster, and the result so far.
    offer: Option<(Tags, Result<(), Error>)>,
}

impl Home {
    pub(crate) fn new(cx: &mut Cx, files: &Files) -> Self {
        let stored = Stored::read(cx, files);
        cx.origin = stored.origin;
        cx.directory.set_cluster(stored.generation().map(|it| it.cluster));
        Self { stored, ..Self::default() }
    }

    /// The position of this client agent and the generation of a member, if that is a server of the same cluster.
    fn compare(&self, member: &Member) -> Option<(Position, Generation)> {
        let both = self.stored.position().zip(Generation::of(&member.tags));
        both.filter(|(own, other)| own.generation.origin == other.origin)
    }

    /// Whether the tags of a member could change the generation of this client agent.
    pub(crate) fn is_concerned_by(&self, member: &Member) -> bool {
        self.compare(member).is_some_and(|(Position { generation, .. }, other)| {
            other.cluster != generation.cluster
                || generation.after_meeting(other) != generation
                || halt_of(member) == Some(Halt::Abandoned)
        })
    }

    /// A member is alive, and its tags are true. Returns a generation that this client agent has to follow at once.
    pub(crate) fn on_member_alive(&mut self, member: &Member) -> Option<Generation> {
        let Some((own, other)) = self.compare(member) else {
            self.on_member_gone(member);
            return None;
        };
        let (is_own, halt) = (other.cluster == own.generation.cluster, halt_of(member));
        if is_own && halt == Some(Halt::Abandoned) {
            self.recovery_follower.on_abandoned();
        }
        self.recovery_follower.set_offer(
            own,
            &member.name,
            (!is_own && halt.is_none()).then_some(other),
        );
        let next = own.generation.after_meeting(other);
        let needs_no_leave = is_own || self.is_new && halt.is_none();
        (needs_no_leave && next != own.generation && !bug!(I13)).then_some(next)
    }

    pub(crate) fn on_member_gone(&mut self, member: &Member) {
        if let Some(own) = self.stored.position() {
            self.recovery_follower.set_offer(own, &member.name, None);
        }
    }

    /// The agent at this address has named these clusters.
    pub(crate) fn on_handshake(&mut self, address: Arc<str>, clusters: Vec<ClusterId>) {
        self.recovery_follower.on_handshake(self.stored.position(), address, clusters);
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.recovery_follower.poll_timeout()
    }

    /// Asks the servers whether they have a leader, if that is due. After a restart, the pool may lack some of them.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx, membership: &Membership) {
        if cx.now() < self.poll_timeout() {
            return;
        }
        let known = || own_servers(cx, membership);
        let mut servers: BTreeSet<_> = known().filter_map(rpc_address).collect();
        let others = self.stored.servers.iter().copied().chain(membership.told());
        servers.extend(
            others.filter(|it| !known().any(|server| server.listens_at(*it))).take(UNLISTED_MAX),
        );
        self.recovery_follower.ask(cx, servers);
    }

    /// That call has ended. Returns the generation of this client agent, if its directory has to follow that.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
        local: &mut LocalSync,
        address: SocketAddr,
        has_leader: bool,
    ) -> Option<Generation> {
        let own = self.stored.position()?;
        let server = own_servers(cx, membership).find(|it| it.listens_at(address));
        let announced = server.and_then(ServerTags::of).and_then(|it| it.cluster);
        match self.recovery_follower.on_reply(cx, own, address, announced, has_leader)? {
            Decision::Follow(generation) => Some(generation),
            Decision::Decline(cluster) => {
                self.store(cx, local, Stored { declined: Some(cluster), ..self.stored.clone() });
                Some(own.generation)
            }
        }
    }

    /// Whether the directory of this client agent keeps a server. Its tags may be older than its handshake. Requests wait
    /// for a server whose generation the agent may be about to follow.
    pub(crate) fn may_call(&self, server: &Member) -> bool {
        let Some((own, other)) = self.compare(server) else { return true };
        self.is_of_own_generation(server) || own.successor(other).is_some() || bug!(I13)
    }

    fn is_of_own_generation(&self, server: &Member) -> bool {
        self.compare(server).is_none_or(|(own, other)| {
            let named = ServerTags::of(server)
                .and_then(|it| self.recovery_follower.cluster_at(&it.address));
            [Some(other.cluster), named].contains(&Some(own.generation.cluster))
        })
    }

    /// Stores the generation of this client agent. Its directory has to follow.
    pub(crate) fn set_generation(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        generation: Generation,
    ) {
        let mut stored = Stored { generation: Some(generation), ..self.stored.clone() };
        if self.stored.generation().is_some_and(|it| it.cluster != generation.cluster) {
            stored.declined = None;
            self.is_new = false;
            self.recovery_follower.on_followed();
        }
        self.store(cx, local, stored);
    }

    /// The servers of a client agent have changed. It has no cluster while all of them are of an earlier release.
    pub(crate) fn on_servers_changed(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
    ) {
        let with_log = cx.directory.own_servers().map(|it| it.1.tags()).filter(|it| !it.fresh);
        if let Some(origin) = with_log.map(|it| it.origin).max() {
            self.settle(cx, membership, local, origin.map(|it| cx.origin.unwrap_or(it)));
        }
    }

    fn settle(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        origin: Option<ClusterId>,
    ) {
        if std::mem::replace(&mut cx.origin, origin) != origin {
            membership.set_tags(cx.now(), &cx.tags());
        }
        let mut stored = self.stored.clone();
        if origin != stored.origin {
            let former =
                stored.origin.into_iter().chain(stored.former).filter(|it| Some(*it) != origin);
            stored =
                Stored { origin, former: former.take(FORMER_MAX).collect(), ..Stored::default() };
            self.is_new = true;
            self.recovery_follower.on_followed();
        }
        let cluster = stored.generation().map(|it| it.cluster);
        let is_assumed = |it: &Member| {
            it.status == Status::Alive && ServerTags::of(it).is_some_and(|it| it.cluster == cluster)
        };
        self.is_new &= !own_servers(cx, membership).any(is_assumed);
        let both = |it: &Member| Some([it.addr, rpc_address(it)?]);
        stored.servers = own_servers(cx, membership).filter_map(both).flatten().collect();
        stored.told.extend(membership.told().filter(|it| stored.servers.contains(it)));
        self.store(cx, local, stored);
    }

    fn store(&mut self, cx: &mut Cx, local: &mut LocalSync, stored: Stored) {
        debug_assert!(
            stored.generation.is_none_or(|it| Some(it.origin) == stored.origin),
            "the generation is one of another cluster"
        );
        debug_assert_eq!(stored.origin, cx.origin, "the files would name another cluster");
        if stored != self.stored {
            let both = stored.texts().into_iter().zip(self.stored.texts());
            local.save(cx.now(), both.filter(|(new, old)| new != old).map(|it| it.0).collect());
            cx.directory.set_cluster(stored.generation().map(|it| it.cluster));
            self.stored = stored;
        }
    }

    /// Joins addresses that the configuration or an operator names.
    pub(crate) fn join(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        told: Vec<SocketAddr>,
        by_operator: bool,
    ) {
        self.joined_at = cx.now();
        self.joins
            .insert(id, Join { told: told.clone(), by_operator, began: cx.now(), offer: None });
        membership.set_told(&told);
        membership.join(cx, PoolKind::Lan, id, told);
    }

    /// A join has ended. Replies to its client, unless another step follows.
    pub(crate) fn on_joined(
        &mut self,
        cx: &mut Cx,
        (membership, local): (&mut Membership, &mut LocalSync),
        id: RequestId,
        outcome: JoinOutcome,
    ) {
        let Some(mut join) = self.joins.remove(&id) else { return finish(cx, id, outcome.result) };
        if let Some((tags, result)) = join.offer.take() {
            let answers =
                own_servers(cx, membership).any(|it| has_answered(membership, it, &outcome));
            if tags.origin() == cx.origin
                || !answers && !self.awaits(cx, membership, (&join, &tags), &outcome)
            {
                self.change_to(cx, membership, local, &tags);
                return membership.join(cx, PoolKind::Lan, id, join.told);
            }
            if answers && !join.by_operator {
                self.store(cx, local, Stored { rival: tags.origin(), ..self.stored.clone() });
            }
            finish(cx, id, result);
        } else if let Some(tags) = self.offer(&join) {
            let known = own_servers(cx, membership).map(|it| it.addr);
            let own = known.chain(self.remembered(cx, membership, &join)).collect();
            self.joins.insert(id, Join { offer: Some((tags, outcome.result)), ..join });
            membership.join(cx, PoolKind::Lan, id, own);
        } else if let Some(server) = self.joined_server(membership, &join, &outcome) {
            match (ServerTags::of(server), Generation::of(&server.tags)) {
                (Some(ServerTags { halt: None, address, .. }), Some(announced)) => {
                    self.recovery_follower.on_join(ServerJoin { id, address, announced });
                }
                _ => cx.fail(id, Error::Join(format!("the server {} has halted", server.name))),
            }
        } else {
            if outcome.result.is_ok() && !join.by_operator {
                self.store_told(cx, local, &join);
            }
            finish(cx, id, outcome.result);
        }
    }

    fn store_told(&mut self, cx: &mut Cx, local: &mut LocalSync, join: &Join) {
        let Stored { servers, told, .. } = &self.stored;
        let told = join.told.iter().copied().filter(|it| servers.contains(it) || told.contains(it));
        self.store(cx, local, Stored { told: told.collect(), ..self.stored.clone() });
    }

    /// The servers from before a restart, unless the pool has newer ones or the agent has got other addresses.
    fn remembered(
        &self,
        cx: &Cx,
        membership: &Membership,
        join: &Join,
    ) -> impl Iterator<Item = SocketAddr> {
        let is_valid = own_servers(cx, membership).next().is_none()
            && join.told.iter().any(|it| self.stored.told.contains(it));
        self.stored.servers.iter().copied().filter(move |_| is_valid)
    }

    /// Whether the agent stays with its cluster, although none of its servers has answered a join.
    fn awaits(
        &self,
        cx: &Cx,
        membership: &Membership,
        (join, offer): (&Join, &Tags),
        asked: &JoinOutcome,
    ) -> bool {
        let is_told = |silent: &SocketAddr| {
            let server = own_servers(cx, membership).find(|it| it.addr == *silent);
            join.told
                .iter()
                .any(|it| it == silent || server.is_some_and(|server| server.listens_at(*it)))
        };
        if join.by_operator {
            return false;
        }
        if self.is_superseded(offer) {
            return true;
        }
        let is_rival = offer.origin() == self.stored.rival;
        let mut successors = self.stored.told.iter().filter_map(|it| self.strangers.get(it));
        let has_own_address = successors.any(|it| it.0.tags.origin() == offer.origin());
        restored_at(offer) == Index(0)
            && asked.silent.iter().any(|it| is_rival || has_own_address && is_told(it))
    }

    /// Whether the agent has left the cluster with these tags, and its own one has restored a backup since.
    fn is_superseded(&self, tags: &Tags) -> bool {
        tags.origin().is_some_and(|it| self.stored.former.contains(&it))
            && self.stored.generation.is_some_and(|own| restored_at(tags) < own.restored_at)
            && !bug!(I15)
    }

    /// The server that an operator has just joined, if it is of another generation than this client agent.
    fn joined_server<'a>(
        &self,
        membership: &'a Membership,
        join: &Join,
        outcome: &JoinOutcome,
    ) -> Option<&'a Member> {
        let is_joined = |it: &Member| outcome.joined.iter().any(|address| it.listens_at(*address));
        let mut alive = membership.lan().members().filter(|it| it.status == Status::Alive);
        alive.find(|it| join.by_operator && is_joined(it) && !self.is_of_own_generation(it))
    }

    /// The tags of a server of another cluster that answers at most addresses to join, or with most of its servers.
    fn offer(&self, join: &Join) -> Option<Tags> {
        let met = join.told.iter().filter_map(|it| self.strangers.get(it));
        let servers =
            met.filter(|it| join.began <= it.1 && it.0.tags.has_server_role()).map(|it| &it.0.tags);
        let is_most = |tags: &&Tags| {
            let size =
                tags.get("expect").or_else(|| tags.get("bootstrap")).and_then(|it| it.parse().ok());
            let count = servers.clone().filter(|it| it.origin() == tags.origin()).count();
            join.told.len().min(size.unwrap_or(usize::MAX)) < 2 * count
        };
        servers.clone().find(is_most).cloned()
    }

    fn change_to(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        tags: &Tags,
    ) {
        let Some(old) = cx.origin.filter(|it| Some(*it) != tags.origin()) else { return };
        let node = &cx.config().name;
        let problem = format!(
            "{node} has changed from cluster {old} to {}. That one answers at the \
             addresses that {node} is told to join.",
            describe(tags)
        );
        let advice = "If you have rebuilt the servers and restored their data, nothing is left to do: another restore would lose \
             the writes since. If they are still empty, restore them. Otherwise correct retry_join.";
        let finding = Severity::Notice.finding("cluster_changed", node, problem, advice);
        cx.event(Event::Found(Box::new(finding.clone())));
        self.change = Some((finding, cx.now()));
        self.settle(cx, membership, local, tags.origin());
        local.compare_with_server(cx.now());
    }

    /// A member of another cluster has spoken.
    pub(crate) fn on_stranger(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        address: SocketAddr,
        it: Identity,
    ) {
        let (now, is_server) = (cx.now(), it.tags.has_server_role());
        self.strangers.insert(cx, address, it);
        // Without `retry_join`, nothing else repeats a join.
        if is_server && self.joins.is_empty() && self.joined_at + JOIN_PAUSE <= now {
            self.join(cx, membership, OWN_JOIN, membership.told().collect(), false);
        }
    }

    /// The change of this agent's cluster, and the members of other clusters and generations.
    pub(crate) fn findings(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let now = cx.now();
        let strangers = self.strangers.findings(cx, membership, |it| self.is_superseded(it));
        let change =
            self.change.iter().filter(|it| now < it.1 + CHANGE_MEMORY).map(|it| it.0.clone());
        change.chain(strangers).chain(self.refused_servers(cx, membership)).collect()
    }

    /// The servers that are alive, and that this client agent may not call.
    fn refused_servers(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let mut findings = Vec::new();
        for server in own_servers(cx, membership) {
            if let Some((own, other)) = self.stored.generation().zip(Generation::of(&server.tags))
                && server.status == Status::Alive
                && halt_of(server).is_none()
                && !self.may_call(server)
            {
                let node = &cx.config().name;
                if ServerTags::of(server).is_some_and(|it| it.contested == Some(own.cluster)) {
                    findings.push(contested_recovery(node, &server.name));
                } else {
                    findings.push(own.refusal(node, &server.name, other));
                }
            }
        }
        findings
    }
}

/// Whether a server has itself answered a join.
fn has_answered(membership: &Membership, server: &Member, asked: &JoinOutcome) -> bool {
    let is_successor =
        |it: &Member| it.addr == server.addr && it.id != server.id && it.status == Status::Alive;
    asked.joined.contains(&server.addr) && !membership.lan().members().any(is_successor)
}

fn finish(cx: &mut Cx, id: RequestId, result: Result<(), Error>) {
    if id != OWN_JOIN {
        cx.finish(id, result);
    }
}

fn rpc_address(server: &Member) -> Option<SocketAddr> {
    Some((server.addr.ip(), ServerTags::of(server)?.port).into())
}

fn halt_of(server: &Member) -> Option<Halt> {
    ServerTags::of(server)?.halt
}

/// How many addresses beyond the pool are asked for a leader.
const UNLISTED_MAX: usize = 16;

/// How many former clusters are remembered.
const FORMER_MAX: usize = 16;

const CLUSTER: &str = "identity/cluster";
const GENERATION: &str = "identity/generation";
const DECLINED: &str = "identity/declined-recovery";
const SERVERS: &str = "identity/servers";
const TOLD: &str = "identity/join-addresses";
const RIVAL: &str = "identity/other-cluster";
const FORMER: &str = "identity/former-clusters";

/// The id of a join without a client. Neither the shell nor a repeated write uses it.
const OWN_JOIN: RequestId = RequestId(u64::MAX);

/// The pause between two such joins.
const JOIN_PAUSE: Duration = Duration::from_secs(2);

/// How long it shows a change of the cluster.
const CHANGE_MEMORY: Duration = Duration::from_hours(24);
