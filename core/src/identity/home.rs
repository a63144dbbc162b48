//! The cluster of an agent, and the other clusters that it meets.
//!
//! A client agent takes the cluster of the first servers that it uses, and stores its generation. It follows a recovery
//! at once, because that raises the generation of the same cluster. Either gossip reports the recovery, or a server has
//! named it in a handshake, and then answers with a leader. The handshake alone may name one that never succeeds.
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

use bytes::Bytes;
use tribune_api::diagnosis::{Finding, SPLIT_ADVICE, Severity};
use tribune_api::error::Error;
use tribune_base::bug;
use tribune_base::id::{ClusterId, Index};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::{Identity, Member, Status, Tags};

use super::files::{Files, text};
use super::generation::{Generation, restored_at};
use crate::cx::Cx;
use crate::event::Event;
use crate::local::LocalSync;
use crate::membership::{JoinOutcome, Membership, ServerTags};
use crate::news::FOUNDED_TAG;
use crate::pending::RequestId;
use crate::pool_kind::PoolKind;

/// What an agent knows about clusters. Its own one is [`Cx::origin`].
#[derive(Debug, Default)]
pub(crate) struct Home {
    /// The content of a client agent's files.
    stored: Stored,
    /// The members of other clusters by their addresses, and when each has last spoken.
    strangers: BTreeMap<SocketAddr, (Identity, Instant)>,
    /// The recovered generations that servers have named in their last handshakes, by their addresses.
    handshakes: BTreeMap<String, Generation>,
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
            servers: files.list(cx, SERVERS).into_iter().collect(),
            told: files.list(cx, TOLD).into_iter().collect(),
            rival: files.value(cx, RIVAL),
            former: files.list(cx, FORMER),
        }
    }

    fn texts(&self) -> [(&'static str, Option<Bytes>); 6] {
        [
            (CLUSTER, text(self.origin)),
            (GENERATION, text(self.generation)),
            (SERVERS, text(&self.servers)),
            (TOLD, text(&self.told)),
            (RIVAL, text(self.rival)),
            (FORMER, text(&self.former)),
        ]
    }

    fn generation(&self) -> Option<Generation> {
        self.generation.or_else(|| self.origin.map(Generation::first))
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
        if cx.config().server {
            return Self::default();
        }
        let stored = Stored::read(cx, files);
        cx.origin = stored.origin;
        cx.directory.set_cluster(stored.generation().map(|it| it.cluster));
        Self { stored, ..Self::default() }
    }

    /// The generation that this client agent would have after it has met a server with these tags, if that is another.
    pub(crate) fn raised_by(&self, tags: &Tags) -> Option<Generation> {
        self.raised_to(Generation::of(tags)?)
    }

    /// The agent at this address has named these clusters.
    pub(crate) fn on_handshake(&mut self, address: &str, clusters: &[ClusterId]) {
        match self.stored.generation().and_then(|it| it.recovered_as(clusters)) {
            Some(generation) => _ = self.handshakes.insert(address.to_owned(), generation),
            None => _ = self.handshakes.remove(address),
        }
    }

    /// The generation that this client agent has after the server at this address has served it, if that is another.
    pub(crate) fn shown_by(&self, address: &str) -> Option<Generation> {
        self.raised_to(*self.handshakes.get(address)?).filter(|_| !bug!(I19))
    }

    fn raised_to(&self, other: Generation) -> Option<Generation> {
        let own = self.stored.generation()?;
        Some(own.after_meeting(other)).filter(|it| *it != own && !bug!(I13))
    }

    /// Whether this client agent may call a server. Its tags may be older than its handshake.
    pub(crate) fn may_call(&self, server: &Member) -> bool {
        let Some((own, other)) = self.stored.generation().zip(Generation::of(&server.tags)) else {
            return true;
        };
        let named = ServerTags::of(server).and_then(|it| self.handshakes.get(&it.address));
        own.origin != other.origin
            || own.after_meeting(other).cluster == other.cluster
            || named.is_some_and(|it| it.cluster == own.cluster)
            || bug!(I13)
    }

    /// Stores the generation of this client agent. Its directory has to follow.
    pub(crate) fn set_generation(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        generation: Generation,
    ) {
        self.store(cx, local, Stored { generation: Some(generation), ..self.stored.clone() });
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
        }
        let both = |it: &Member| Some([it.addr, (it.addr.ip(), ServerTags::of(it)?.port).into()]);
        stored.servers = own_servers(cx, membership).filter_map(both).flatten().collect();
        stored.told.extend(membership.told().filter(|it| stored.servers.contains(it)));
        self.store(cx, local, stored);
    }

    fn store(&mut self, cx: &mut Cx, local: &mut LocalSync, stored: Stored) {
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
        if !cx.config().server {
            self.joined_at = cx.now();
            self.joins
                .insert(id, Join { told: told.clone(), by_operator, began: cx.now(), offer: None });
        }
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

    /// The generation of the servers that an operator has just joined, if this client agent reaches none of its own.
    pub(crate) fn chosen_generation(
        &self,
        cx: &Cx,
        membership: &Membership,
        id: RequestId,
        outcome: &JoinOutcome,
    ) -> Option<Generation> {
        self.joins.get(&id).filter(|it| it.by_operator && cx.directory.are_all_silent())?;
        let is_joined = |it: &&Member| outcome.joined.iter().any(|address| it.listens_at(*address));
        let mut joined = own_servers(cx, membership).filter(is_joined);
        joined.find(|it| !self.may_call(it)).and_then(|it| Generation::of(&it.tags))
    }

    /// The tags of a server of another cluster that answers at most addresses to join, or with most of its servers.
    fn offer(&self, join: &Join) -> Option<Tags> {
        let met = join.told.iter().filter_map(|it| self.strangers.get(it));
        let servers =
            met.filter(|it| join.began <= it.1 && is_server(&it.0.tags)).map(|it| &it.0.tags);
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
        let advice =
            "If you have rebuilt the servers, restore their data. Otherwise correct retry_join.";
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
        let (now, is_server) = (cx.now(), is_server(&it.tags));
        self.strangers.retain(|_, it| now < it.1 + MEMORY);
        if is_server && self.strangers.values().all(|known| known.0.id != it.id) {
            cx.event(Event::ForeignServer { id: it.id.into(), address: it.addr.to_string() });
        }
        if self.strangers.len() < STRANGERS_MAX * (1 + usize::from(is_server))
            || self.strangers.contains_key(&address)
        {
            self.strangers.insert(address, (it, now));
        }
        // Without `retry_join`, nothing else repeats a join.
        if is_server
            && !cx.config().server
            && self.joins.is_empty()
            && self.joined_at + JOIN_PAUSE <= now
        {
            self.join(cx, membership, OWN_JOIN, membership.told().collect(), false);
        }
    }

    /// Whether a member of another cluster has recently spoken from this address. That shows sooner than probes that the
    /// own member there is gone.
    pub(crate) fn is_foreign(&self, cx: &Cx, address: SocketAddr) -> bool {
        self.strangers
            .get(&address)
            .is_some_and(|(it, at)| cx.now() < *at + MEMORY && it.tags.origin() != cx.origin)
    }

    /// The change of this agent's cluster, and the members of other clusters and generations.
    pub(crate) fn findings(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let (now, node) = (cx.now(), &cx.config().name);
        let has_joined = |it: &Identity| {
            membership.lan().member(&it.name).is_some_and(|own| {
                own.addr == it.addr && own.tags.origin() == cx.origin && own.status == Status::Alive
            })
        };
        let recent = self.strangers.values().filter(|it| now < it.1 + MEMORY).map(|it| &it.0);
        let strangers = recent.filter(|it| it.tags.origin() != cx.origin && !has_joined(it));
        let own = own_servers(cx, membership).max_by_key(|it| it.tags.contains_key(FOUNDED_TAG));
        let own = describe(&own.unwrap_or_else(|| membership.lan().local()).tags);
        let finding = |it: &Identity| {
            let (name, address, other) = (&it.name, it.addr.to_string(), describe(&it.tags));
            let problem =
                format!("{node} belongs to {own}, but {name} at {address} belongs to {other}.");
            if is_server(&it.tags) {
                let problem = format!("There are two clusters with different data. {problem}");
                return Severity::Critical.finding("split_cluster", "", problem, SPLIT_ADVICE);
            }
            Severity::Warning.finding("member_refused", &address, problem, STRANGER_ADVICE)
        };
        let (servers, clients): (Vec<_>, Vec<_>) = strangers.partition(|it| is_server(&it.tags));
        let shown = servers.into_iter().take(1).chain(clients.into_iter().take(SHOWN_MAX));
        let change =
            self.change.iter().filter(|it| now < it.1 + CHANGE_MEMORY).map(|it| it.0.clone());
        change.chain(shown.map(finding)).chain(self.refused_servers(cx, membership)).collect()
    }

    /// The servers that are alive, and that this client agent may not call.
    fn refused_servers(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let mut findings = Vec::new();
        for server in own_servers(cx, membership) {
            if let Some((own, other)) = self.stored.generation().zip(Generation::of(&server.tags))
                && server.status == Status::Alive
                && !self.may_call(server)
            {
                findings.push(own.refusal(&cx.config().name, &server.name, other));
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

fn own_servers<'a>(cx: &'a Cx, membership: &'a Membership) -> impl Iterator<Item = &'a Member> {
    let is_own = |it: &&Member| ServerTags::of(it).is_some_and(|it| it.origin == cx.origin);
    membership.lan().members().filter(|it| it.status != Status::Left).filter(is_own)
}

fn is_server(tags: &Tags) -> bool {
    tags.get("role").is_some_and(|it| &**it == "consul")
}

/// The cluster of a member, with its age if the member is a server.
fn describe(tags: &Tags) -> String {
    let founded = tags.get(FOUNDED_TAG).and_then(|it| it.parse().ok()).map(WallTime);
    let age = founded.map(|it| format!(" (founded {it})")).unwrap_or_default();
    format!("cluster {}{age}", tags.origin().unwrap_or_default())
}

const STRANGER_ADVICE: &str = "If that agent only has the address of a failed member, remove the member with `tribune \
    force-leave`. To move it to this cluster, name only this cluster's servers in its retry_join, and restart it.";

/// How many former clusters are remembered.
const FORMER_MAX: usize = 16;

const CLUSTER: &str = "identity/cluster";
const GENERATION: &str = "identity/generation";
const SERVERS: &str = "identity/servers";
const TOLD: &str = "identity/join-addresses";
const RIVAL: &str = "identity/other-cluster";
const FORMER: &str = "identity/former-clusters";

/// The id of a join without a client. Neither the shell nor a repeated write uses it.
const OWN_JOIN: RequestId = RequestId(u64::MAX);

/// The pause between two such joins.
const JOIN_PAUSE: Duration = Duration::from_secs(2);

/// How long the diagnosis shows a member of another cluster. Gossip contacts a failed member every 30 seconds.
const MEMORY: Duration = Duration::from_secs(90);

/// How long it shows a change of the cluster.
const CHANGE_MEMORY: Duration = Duration::from_hours(24);

/// How many client agents of other clusters are remembered, and how many are shown.
const STRANGERS_MAX: usize = 64;
const SHOWN_MAX: usize = 8;
