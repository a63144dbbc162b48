//! Discovery: fills the server directory from the members of the LAN pool.
//!
//! Gossip finds the servers. Raft does not depend on it: a message goes to the address in the Raft configuration,
//! unless the pool knows of a [move](super::moves). So a cluster keeps its quorum when packets are
//! blocked. Where TLS proves roles, only the servers that have confirmed their claims get here.

use std::net::SocketAddr;

use tribune_api::operator::UNSETTLED_VOTE_TAG;
use tribune_base::bug;
use tribune_base::id::{ClusterId, Index, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::Member;
use tribune_state::Format;

use super::consensus::Consensus;
use crate::common::membership::Membership;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::directory::KnownServer;
use crate::wire::server_tags::{
    CONTESTED_TAG, HALTED_TAG, LAGGING_TAG, RECOVERED_AS_TAG, RECOVERIES_TAG, SURVIVED_TAG,
    ServerTags,
};
use crate::wire::setting_tags;
use crate::wire::split_tags::{RECOVERY_TAG, Recovery, STANCES_TAG, Stances};

/// How a server finds the others, and what it announces to them.
#[derive(Debug)]
pub(super) struct Discovery {
    /// When the next periodic check is due.
    next: Instant,
    /// When this server last tried to join the members of the Raft configuration that are missing or silent.
    joined_at: Option<Instant>,
    announced: Announced,
    /// The entry with the Raft configuration that the pool knows.
    shared: Option<Index>,
    /// Whether this process has been a member without a vote, and has had no [settled](is_vote_settled) one since.
    is_new_voter: bool,
}

/// What other components have to announce. The fields are those of [`ServerTags`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) struct Condition {
    pub(super) leaving: bool,
    pub(super) lagging: bool,
    pub(super) halt: Option<&'static str>,
    pub(super) survived_at: Option<Index>,
    pub(super) contested: Option<ClusterId>,
    pub(super) recovery: Option<Recovery>,
    pub(super) stances: Option<Stances>,
}

/// The member tags that change while a server runs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Announced {
    fresh: bool,
    repairs: bool,
    origin: Option<ClusterId>,
    acl: Option<&'static str>,
    acl_default: Option<&'static str>,
    acl_postponed: Option<&'static str>,
    condition: Condition,
    unsettled_vote: bool,
    cluster: Option<ClusterId>,
    recoveries: Option<usize>,
    formats: [Format; 2],
}

impl Discovery {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            next: now,
            joined_at: None,
            announced: Announced::default(),
            shared: None,
            is_new_voter: false,
        }
    }

    pub(super) const fn poll_timeout(&self) -> Instant {
        self.next
    }

    /// Whether [`Self::handle_timeout`] is due.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.next <= now
    }

    /// Joins the servers that are missing in the pool. `is_leaving`:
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
        if self.joined_at.is_none_or(|it| it + JOIN_INTERVAL <= now) && !is_leaving {
            let mut addrs = addresses_to_join(cx, consensus);
            addrs.extend(addresses_to_remind(cx, consensus));
            addrs.sort_unstable();
            addrs.dedup();
            self.joined_at = (!addrs.is_empty()).then_some(now);
            membership.join_members(now, addrs);
        }
    }

    /// Passes a new Raft configuration to the pool and the directory, before it is committed: a server may never learn
    /// that it is. Returns whether there was one.
    pub(super) fn share_configuration(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: &Consensus,
    ) -> bool {
        let (raft, all) = (consensus.raft(), consensus.raft().configuration());
        if self.shared.replace(raft.configuration_index()) == self.shared {
            return false;
        }
        let others = all.members().filter(|it| *it != raft.id());
        let address = |id: ServerId| Some((id.into(), all.address(id)?.parse().ok()?));
        membership.set_servers(others.filter_map(address).collect());
        consensus.update_directory(cx);
        true
    }

    /// The Raft configuration has changed without a new entry.
    pub(super) const fn forget_configuration(&mut self) {
        self.shared = None;
    }

    /// Announces in the member tags what has changed about this server.
    pub(super) fn announce(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: &Consensus,
        condition: Condition,
    ) {
        let (raft, all) = (consensus.raft(), consensus.raft().configuration());
        cx.origin = all.clusters.first().copied();
        let (repairs, origin, acl) = (raft.is_repairing(), cx.origin, cx.config().acl_tag());
        let (fresh, cluster) = (consensus.is_fresh(), consensus.cluster());
        let formats = cx.formats.tags().map(|it| it.1);
        let recoveries = consensus.recoveries().filter(|_| !raft.is_recovering());
        self.is_new_voter |= all.non_voters.contains_key(&raft.id());
        let mut unsettled_vote = self.is_new_voter && all.is_voter(raft.id());
        if unsettled_vote && is_vote_settled(cx, consensus) {
            (self.is_new_voter, unsettled_vote) = (false, false);
        }
        let announced = Announced {
            fresh,
            repairs,
            origin,
            acl,
            acl_default: setting_tags::acl_default(cx.acl()),
            acl_postponed: setting_tags::postponed_mode(cx.acl()),
            condition,
            unsettled_vote,
            cluster,
            recoveries,
            formats,
        };
        if announced == self.announced {
            return;
        }
        let before = std::mem::replace(&mut self.announced, announced);
        if (formats, origin, announced.wan_tags())
            != (before.formats, before.origin, before.wan_tags())
        {
            let mut tags = cx.tags();
            tags.extend(announced.wan_tags());
            membership.set_wan_tags(cx.now(), &tags);
        }
        let mut tags = cx.tags();
        tags.extend(announced.lan_tags());
        membership.set_tags(cx.now(), &tags);
    }

    /// A member of the pool is alive, or has other tags. If it is another server, it can be called from now
    /// on. Returns whether it is one.
    pub(super) fn on_member(cx: &mut Cx, consensus: &Consensus, member: &Member) -> bool {
        let id = ServerId::from(member.id);
        let is_other = id != consensus.raft().id();
        let Some(tags) = ServerTags::of(member).filter(|_| is_other) else { return false };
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
}

impl Announced {
    fn lan_tags(&self) -> Vec<(String, String)> {
        let Condition { leaving, lagging, halt, survived_at, contested, recovery, stances } =
            self.condition;
        let flag = |is_set: bool| is_set.then(|| "1".to_owned());
        present([
            ("fresh", flag(self.fresh)),
            (REPAIR_TAG, flag(self.repairs)),
            ("leaving", flag(leaving)),
            (LAGGING_TAG, flag(lagging)),
            (UNSETTLED_VOTE_TAG, flag(self.unsettled_vote)),
            (HALTED_TAG, halt.map(str::to_owned)),
            ("cluster", self.cluster.map(|it| it.to_string())),
            (RECOVERIES_TAG, self.recoveries.map(|it| it.to_string())),
            (SURVIVED_TAG, survived_at.map(|it| it.to_string())),
            (CONTESTED_TAG, contested.map(|it| it.to_string())),
            (RECOVERY_TAG, recovery.map(|it| it.to_string())),
            (STANCES_TAG, stances.map(|it| it.to_string())),
        ])
    }

    fn wan_tags(&self) -> Vec<(String, String)> {
        let recoveries = self.recoveries.filter(|it| *it != 0);
        present([
            (HALTED_TAG, self.condition.halt.map(str::to_owned)),
            (RECOVERIES_TAG, recoveries.map(|it| it.to_string())),
            (RECOVERED_AS_TAG, recoveries.and(self.cluster).map(|it| it.to_string())),
        ])
    }
}

/// The tags that have a value.
fn present<const N: usize>(tags: [(&str, Option<String>); N]) -> Vec<(String, String)> {
    tags.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

/// Whether the vote of this server is committed, and no dead voter takes the reserve that it brings. Two voters have
/// none in any case.
fn is_vote_settled(cx: &Cx, consensus: &Consensus) -> bool {
    let raft = consensus.raft();
    let works = |id: &&ServerId| {
        **id == raft.id()
            || cx.directory.get(**id).is_some_and(|it| it.is_alive() && it.tags().halt.is_none())
    };
    let voters = &raft.configuration().voters;
    let (working, quorum) = (voters.keys().filter(works).count(), voters.len() / 2 + 1);
    raft.is_configuration_settled() && (quorum < working || working < 3 || bug!(I25))
}

/// The addresses of the servers that do not answer this leader, or of all known ones if several elections have
/// failed. Either side may send to a former address of the other, and a join corrects that.
fn addresses_to_remind(cx: &Cx, consensus: &Consensus) -> Vec<SocketAddr> {
    let raft = consensus.raft();
    if consensus.leads() {
        let within = raft.config().election_timeout.min(JOIN_INTERVAL);
        let peers = raft.peers().into_iter().map(|it| it.id);
        let silent = peers.filter(|it| !consensus.has_answered(cx.now(), *it, within));
        return silent.filter_map(|it| cx.directory.address(it)?.parse().ok()).collect();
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

/// The member tag of a server that repairs its log.
pub(super) const REPAIR_TAG: &str = "repairing";

/// The interval of the periodic check.
const INTERVAL: Duration = Duration::from_secs(1);

/// The interval while no leader is known, which is shorter so that a bootstrap starts soon.
const INTERVAL_LEADERLESS: Duration = Duration::from_millis(250);

/// The interval between attempts to join the servers that are missing in the pool, or silent.
const JOIN_INTERVAL: Duration = Duration::from_secs(2);
