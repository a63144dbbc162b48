//! Discovery: fills the server directory from the members of the LAN pool.
//!
//! Gossip finds the servers. Raft does not depend on it: a message goes to the address that the pool
//! knows, or else to the one in the Raft configuration. So a cluster keeps its quorum when packets are
//! blocked. Where TLS proves roles, only the servers that have confirmed their claims get here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::id::{ClusterId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};
use tribune_state::Format;

use super::consensus::Consensus;
use crate::cx::Cx;
use crate::event::Event;
use crate::membership::{Membership, ServerTags};
use crate::rpc::directory::KnownServer;

/// How a server finds the others, and what it announces to them.
#[derive(Debug)]
pub(super) struct Discovery {
    /// When the next periodic check is due.
    next: Instant,
    /// When this server last tried to join the members of the Raft configuration that are missing or silent.
    joined_at: Option<Instant>,
    /// The addresses that servers have just left according to gossip, and until when this server joins them.
    former: BTreeMap<SocketAddr, Instant>,
    announced: Announced,
    /// The members that claim the id or the address of a server that still answers.
    disputed: BTreeMap<Arc<str>, Member>,
    /// The last claim that was reported as a conflict, and when.
    reported: Option<((ServerId, String), Instant)>,
}

/// The member tags that change while a server runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Announced {
    fresh: bool,
    acl: Option<&'static str>,
    leaving: bool,
    cluster: Option<ClusterId>,
    formats: [Format; 2],
}

impl Discovery {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: now,
            joined_at: None,
            former: BTreeMap::new(),
            announced: Announced::default(),
            disputed: BTreeMap::new(),
            reported: None,
        }
    }

    pub(super) const fn poll_timeout(&self) -> Instant {
        self.next
    }

    /// Whether [`Self::handle_timeout`] is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.next <= now
    }

    /// Checks the disputed members again, and joins the servers that are missing in the pool. `is_leaving`:
    /// this server leaves or stops, and joins no other.
    pub(super) fn handle_timeout(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: &Consensus,
        is_leaving: bool,
    ) {
        let now = cx.now();
        let has_leader = consensus.raft().leader().is_some();
        self.next = now + if has_leader { INTERVAL } else { INTERVAL_LEADERLESS };
        // The server whose id or address a member claims may be gone.
        for (name, confirmed) in self.disputed.clone() {
            match membership.lan().member(&name).filter(|it| it.status == Status::Alive) {
                Some(_) if cx.security().proves_roles() => {
                    _ = self.on_member(cx, consensus, &confirmed);
                }
                Some(member) => _ = self.on_member(cx, consensus, member),
                None => _ = self.disputed.remove(&name),
            }
        }
        if self.joined_at.is_none_or(|it| it + JOIN_INTERVAL <= now) && !is_leaving {
            let mut addrs = addresses_to_join(cx, consensus);
            addrs.extend(addresses_to_remind(cx, consensus));
            self.former.retain(|_, until| now < *until);
            addrs.extend(self.former.keys());
            addrs.sort_unstable();
            addrs.dedup();
            self.joined_at = (!addrs.is_empty()).then_some(now);
            membership.join_members(now, addrs);
        }
    }

    /// Announces in the member tags what has changed about this server. `leaving`: it leaves permanently.
    pub(super) fn announce(
        &mut self,
        cx: &Cx,
        membership: &mut Membership,
        consensus: &Consensus,
        leaving: bool,
    ) {
        let (fresh, cluster) = (consensus.is_fresh(), consensus.cluster());
        let formats = cx.formats.tags().map(|it| it.1);
        let announced = Announced { fresh, acl: cx.config().acl_tag(), leaving, cluster, formats };
        if announced == self.announced {
            return;
        }
        let mut tags = cx.config().tags(cx.formats);
        if formats != self.announced.formats {
            membership.set_wan_tags(cx.now(), &tags);
        }
        self.announced = announced;
        let mut tag = |name: &str, value: String| tags.insert(name.to_owned(), value);
        if fresh {
            tag("fresh", "1".to_owned());
        }
        if leaving {
            tag("leaving", "1".to_owned());
        }
        if let Some(cluster) = cluster {
            tag("cluster", cluster.to_string());
        }
        membership.set_tags(cx.now(), &tags);
    }

    /// A member of the pool is alive, or has other tags. If it is another server, it can be called from now
    /// on. Returns whether it is one.
    pub(super) fn on_member(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        member: &Member,
    ) -> bool {
        let id = ServerId::from(member.id);
        let is_other = id != consensus.raft().id();
        let Some(tags) = ServerTags::of(member).filter(|_| is_other) else { return false };
        if let Some(known) = answering_holder(cx, consensus, &self.disputed, id, &tags.address) {
            let (claimed, now) = ((id, tags.address), cx.now());
            let is_new = self.disputed.insert(Arc::clone(&member.name), member.clone()).is_none();
            // A server refutes its copy once, and the copy then repeats its claim.
            let is_repeated = |it: &(_, Instant)| it.0 == claimed && now < it.1 + CONFLICT_INTERVAL;
            if is_new && !self.reported.as_ref().is_some_and(is_repeated) {
                self.reported = Some((claimed.clone(), now));
                cx.event(Event::Conflict { known, claimed });
            }
            return false;
        }
        self.disputed.remove(&member.name);
        let is_new = cx.directory.get(id).is_none_or(|it| it.tags().cluster != tags.cluster);
        if is_new && consensus.is_foreign(id, &tags) {
            cx.event(Event::ForeignServer { id, address: tags.address.clone() });
        }
        if consensus.is_fresh()
            && let Some(event) = cx.formats.on_server(member)
        {
            cx.event(Event::Format(event));
        }
        let datacenter = cx.config().datacenter.clone();
        cx.directory.insert(id, (&member.name, &datacenter), tags, &mut cx.rng);
        true
    }

    /// Joins a live server at its known address, if gossip reports another one.
    ///
    /// Incarnations begin anew at each start, so the address from before a restart can replace the current one. The
    /// server refutes that, but its refutation gets lost if it has an outdated address of this server too.
    pub(super) fn check_move(&mut self, cx: &Cx, member: &Member) {
        if let Some(known) = cx.directory.own_server(member.id.into()).filter(|it| it.is_alive())
            && let Ok(addr) = known.address().parse::<SocketAddr>()
            && ServerTags::of(member).is_some_and(|it| *it.address != **known.address())
            && self.former.insert(addr, cx.now() + FORMER_ADDRESS_HOLD).is_none()
        {
            (self.next, self.joined_at) = (cx.now(), None);
        }
    }
}

/// The server that has this id or this address, if it is another one and has answered the leader a moment
/// ago. One of the two is a copy, or is configured with a wrong address.
fn answering_holder(
    cx: &Cx,
    consensus: &Consensus,
    disputed: &BTreeMap<Arc<str>, Member>,
    id: ServerId,
    address: &str,
) -> Option<(ServerId, String)> {
    let raft = consensus.raft();
    let own_address = cx.config().rpc_address();
    if *address == *own_address {
        return Some((raft.id(), own_address));
    }
    let peers = raft.peers();
    let answers = |id: ServerId| {
        let contact = peers.iter().find(|it| it.id == id).and_then(|it| it.contact);
        contact.is_some_and(|at| cx.now() < at + raft.config().election_timeout)
    };
    // A server that has taken the address of another one answers the messages for that one. So servers that
    // have exchanged their addresses all answer, and each of them announces another address.
    let is_other_there =
        |it: &ServerId| *it != id && cx.directory.address(*it).is_some_and(|at| **at == *address);
    let pool = cx.directory.own_servers().map(|(it, _)| it);
    if let Some(other) = pool.chain(raft.configuration().members()).find(is_other_there) {
        let mut claims = disputed.values().filter(|it| ServerId::from(it.id) == other);
        let has_moved = claims.any(|it| ServerTags::of(it).is_some_and(|it| it.address != address));
        return (answers(other) && !has_moved).then(|| (other, address.to_owned()));
    }
    let known = cx.directory.own_server(id)?.address();
    (**known != *address && answers(id)).then(|| (id, known.to_string()))
}

/// The addresses of the servers that do not answer this leader, or of all known ones if several elections have
/// failed. Either side may send to a former address of the other, and a join corrects that.
fn addresses_to_remind(cx: &Cx, consensus: &Consensus) -> Vec<SocketAddr> {
    let raft = consensus.raft();
    if consensus.leads() {
        let is_recent = |at| cx.now() < at + raft.config().election_timeout.min(JOIN_INTERVAL);
        let silent = raft.peers().into_iter().filter(|it| !it.contact.is_some_and(is_recent));
        return silent.filter_map(|it| cx.directory.address(it.id)?.parse().ok()).collect();
    }
    let silence = cx.now().since(raft.leader_contact().unwrap_or_default());
    if raft.leader().is_some() || silence < raft.config().election_timeout * 4 {
        return Vec::new();
    }
    let known = raft.configuration().members().filter_map(|it| cx.directory.own_server(it));
    known.filter(|it| it.is_alive()).filter_map(|it| it.address().parse().ok()).collect()
}

/// The addresses in the Raft configuration at which a missing server may listen. That may be the former address
/// of any server, also of this one.
fn addresses_to_join(cx: &Cx, consensus: &Consensus) -> Vec<SocketAddr> {
    if missing_servers(cx, consensus).next().is_none() {
        return Vec::new();
    }
    let (own, configuration) = (cx.config().rpc_address(), consensus.raft().configuration());
    let is_known = |address: &str| {
        let mut alive = cx.directory.own_servers().filter(|(_, it)| it.is_alive());
        address == own || alive.any(|(_, it)| **it.address() == *address)
    };
    let addresses = configuration.members().filter_map(|it| configuration.address(it));
    addresses.filter(|it| !is_known(it)).filter_map(|it| it.parse().ok()).collect()
}

/// The addresses of the other members of the Raft configuration that are not alive in the pool.
pub(super) fn missing_servers<'a>(
    cx: &'a Cx,
    consensus: &'a Consensus,
) -> impl Iterator<Item = &'a str> {
    let (own, configuration) = (consensus.raft().id(), consensus.raft().configuration());
    let is_alive = |id| cx.directory.get(id).is_some_and(KnownServer::is_alive);
    let missing = configuration.members().filter(move |id| *id != own && !is_alive(*id));
    missing.filter_map(|id| configuration.address(id))
}

/// The interval of the periodic check.
const INTERVAL: Duration = Duration::from_secs(1);

/// The interval while no leader is known, which is shorter so that a bootstrap starts soon.
const INTERVAL_LEADERLESS: Duration = Duration::from_millis(250);

/// The interval between attempts to join the servers that are missing in the pool, or silent.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// How long the former address of a server is joined. It may soon belong to an agent of another cluster.
const FORMER_ADDRESS_HOLD: Duration = Duration::from_secs(10);

/// How long the same conflict is not reported again.
const CONFLICT_INTERVAL: Duration = Duration::from_secs(30);
