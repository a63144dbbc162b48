//! The rule of identity: **within one cluster, a claim to a name or an id is granted exactly when its holder no longer
//! answers as itself.**
//!
//! A move, a replacement, a cloned machine and outdated news all look the same: an `Alive` message contradicts a known
//! member. Incarnations cannot decide, because they begin anew at each start and a copy can exceed any. Clocks cannot
//! either, because a cloned machine often has a wrong one. So each member asks the holder, and the claim waits:
//!
//! | At the address of the holder | The claim was | Result |
//! | --- | --- | --- |
//! | the holder answers | a copy, a namesake or outdated news | the claim is dropped, and not passed on |
//! | another member answers, or none | a move or a replacement | the claim is ordinary news |
//!
//! No leader takes part, so all servers can move at once. A member refutes all news of itself that is not its own. That
//! causes no endless contest between namesakes, because a refused claim does not spread.
//!
//! Between two namesakes that both answer, the caller may [prefer](Pool::handle_exchange) one. Two members
//! with one id are a [`Sighting`] for the caller, because gossip proves too little to end a process.
//!
//! # Clusters
//!
//! Two clusters may share the name and the key of a pool, and take over each other's addresses. Members whose
//! [`ORIGIN_TAG`] differs accept nothing from each other. One without that tag is new, and
//! fits any cluster. `newcomer.rs` says which one may take it in.
//!
//! # Limits
//!
//! A copy whose original cannot be reached counts as a move.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::id::{ClusterId, NodeId};
use tribune_base::time::Instant;
use tribune_base::{bug, cbor};

use crate::exchange::Purpose;
use crate::member::{Identity, Record, State, StateVersion, Tags};
use crate::member_table::Slot;
use crate::message::{Alive, Text};
use crate::output::Refusal;
use crate::pool::Pool;
use crate::stream::StreamMessage;

/// The member tag with the first id of the member's cluster. A recovery does not change it.
pub const ORIGIN_TAG: &str = "origin";

/// A member that is kept out of the pool.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Sighting {
    /// A member of another cluster has spoken for itself, at this address.
    Foreign(SocketAddr, Identity),
    /// The id of this running member, which may be the local one, is claimed at another address.
    Copy(Identity, SocketAddr),
    /// A member with a release before 0.4.0 has spoken for itself.
    TooOld(Identity),
}

/// What a member needs for the rule.
#[derive(Debug, Default)]
pub(crate) struct Identities {
    /// The cluster of this member. A pool across datacenters has none.
    pub(crate) cluster: Option<ClusterId>,
    servers: BTreeMap<NodeId, SocketAddr>,
    /// The claims whose holders are being asked.
    waiting: BTreeMap<Dispute, Waiting>,
    /// The claims whose holders are gone, and until when they are not asked again.
    vacated: BTreeMap<Dispute, Instant>,
    sightings: VecDeque<Sighting>,
}

/// The ids and addresses of the two sides.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Dispute {
    claimant: (NodeId, SocketAddr),
    holder: (NodeId, SocketAddr),
}

#[derive(Debug)]
struct Waiting {
    claim: Alive,
    holder: Holder,
    /// Whether the claimant itself has made the claim.
    is_direct: bool,
}

/// A member that a claim contradicts.
#[derive(Debug)]
struct Holder {
    name: Arc<str>,
    id: NodeId,
    addr: SocketAddr,
    /// Why the claimant cannot join while the holder counts as alive. One that may only have moved can.
    refusal: Option<Refusal>,
}

/// Who has made a claim.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// Any member, at any time.
    Hearsay,
    /// The claimant, just now. The function says which members are preferred.
    Claimant(&'a dyn Fn(NodeId) -> bool),
}

/// What becomes of a claim.
#[derive(Debug, Eq, PartialEq)]
pub(crate) enum Verdict {
    Granted,
    /// A holder is being asked. The claimant gets the refusal meanwhile, if there is one.
    Waits(Option<Refusal>),
    Refused(Refusal),
    /// The claimant belongs to another cluster.
    Foreign,
}

impl Tags {
    /// The cluster in the [`ORIGIN_TAG`].
    pub fn origin(&self) -> Option<ClusterId> {
        self.get(ORIGIN_TAG)?.parse().ok()
    }
}

impl Alive {
    pub(crate) fn identity(&self) -> Option<Identity> {
        let tags: Tags = cbor::decode(&self.tags).ok()?;
        Some(Identity::new(&*self.name, self.id, self.addr, tags))
    }
}

impl Pool {
    /// Sets where servers accept streams, with the ports in their tags `port`. They hold their ids also while this
    /// member has not heard of them, as after a restart.
    pub fn set_servers(&mut self, servers: BTreeMap<NodeId, SocketAddr>) {
        self.identities.servers = servers;
    }

    /// The next member that was kept out. Only the newest ones are kept.
    pub fn poll_sighting(&mut self) -> Option<Sighting> {
        self.identities.sightings.pop_front()
    }

    /// Whether a claim of the member with this id waits for its holder.
    pub fn is_disputed(&self, id: NodeId) -> bool {
        self.identities.waiting.keys().any(|it| it.claimant.0 == id)
    }

    pub(crate) fn sight(&mut self, sighting: Sighting) {
        let all = &mut self.identities.sightings;
        if all.len() == SIGHTINGS_MAX {
            all.pop_front();
        }
        all.push_back(sighting);
    }

    /// Whether this is another cluster than that of this member.
    pub(crate) fn is_foreign(&self, cluster: Option<ClusterId>) -> bool {
        self.identities.cluster.zip(cluster).is_some_and(|(own, it)| own != it) && !bug!(I04)
    }

    /// The tags of this member have changed. Members that are now in another cluster count as failed.
    pub(crate) fn follow_own_cluster(&mut self) {
        let cluster = self.local().tags.origin().filter(|_| self.config.datacenter.is_some());
        if std::mem::replace(&mut self.identities.cluster, cluster) == cluster {
            return;
        }
        let is_lost = |it: &Record| it.state.is_live() && self.is_foreign(it.member.tags.origin());
        let lost = self.members.iter().filter(|it| is_lost(it.1));
        for (slot, incarnation) in
            lost.map(|it| (it.0, it.1.member.incarnation)).collect::<Vec<_>>()
        {
            self.mark_dead(slot, StateVersion::new(incarnation, State::Dead));
        }
    }

    /// Applies the rule to `claim`, which describes `claimant`.
    pub(crate) fn judge(
        &mut self,
        claim: &Alive,
        claimant: &Identity,
        source: Source<'_>,
    ) -> Verdict {
        if let Some(reason) = self.refuse_misplaced(claimant) {
            if matches!((&reason, source), (Refusal::Release { .. }, Source::Claimant(_))) {
                self.on_too_old(claimant);
            }
            return Verdict::Refused(reason);
        }
        if self.is_foreign(claimant.tags.origin()) {
            return Verdict::Foreign;
        }
        let now = self.now;
        self.identities.vacated.retain(|_, until| now < *until);
        let mut verdict = Verdict::Granted;
        for holder in self.holders(claimant).into_iter().filter(|it| !is_ignored(it, claim)) {
            if holder.id == self.local().id {
                self.sight_own_id(claim);
                return holder.refusal.map_or(Verdict::Waits(None), Verdict::Refused);
            }
            let dispute =
                Dispute { claimant: (claim.id, claim.addr), holder: (holder.id, holder.addr) };
            if matches!(source, Source::Claimant(prefers) if prefers(claim.id) && !prefers(holder.id))
            {
                self.vacate(dispute);
            }
            if !self.identities.vacated.contains_key(&dispute) {
                if !matches!(verdict, Verdict::Waits(Some(_))) {
                    verdict = Verdict::Waits(holder.refusal.clone());
                }
                let is_direct = matches!(source, Source::Claimant(_));
                self.ask(dispute, Waiting { claim: claim.clone(), holder, is_direct });
            }
        }
        verdict
    }

    /// A claim that is not newer than the record in `slot` changes nothing, but may be the only sign of a second process
    /// with that id. So a server, which can act on the [`Sighting`], applies the rule to it too.
    pub(crate) fn judge_outdated(&mut self, slot: Slot, claim: &Alive) {
        let Record { member, state, .. } = self.members.get(slot);
        if state.is_live()
            && member.id == claim.id
            && member.addr != claim.addr
            && self.members.is_server(self.me)
            && let Some(claimant) = claim.identity()
        {
            self.judge(claim, &claimant, Source::Hearsay);
        }
    }

    /// Reports news of this member's id at another address.
    pub(crate) fn sight_own_id(&mut self, claim: &Alive) {
        if claim.id == self.local().id && claim.addr != self.local().addr {
            self.sight(Sighting::Copy(self.local().identity(), claim.addr));
        }
    }

    /// The members that may still run, and cannot be in the pool together with the claimant.
    fn holders(&self, Identity { name, id, addr, tags }: &Identity) -> Vec<Holder> {
        let named = self.members.find(name).map(|it| self.members.get(it));
        if named
            .is_some_and(|it| it.state.is_live() && (it.member.id, it.member.addr) == (*id, *addr))
        {
            return Vec::new();
        }
        let holder = |it: &Record, refusal: Option<Refusal>| {
            let has_just_failed =
                it.state == State::Dead && self.now.since(it.since) < self.config.dead_reclaim;
            let Identity { name, id, addr, .. } = it.member.identity();
            let refusal = refusal.filter(|_| it.state.is_live());
            (it.state.is_live() || has_just_failed).then_some(Holder { name, id, addr, refusal })
        };
        // Only one process has an address, so a namesake at the same one has replaced the holder.
        let of_name = named.filter(|it| it.member.addr != *addr).and_then(|it| {
            let refusal = Refusal::Name { name: name.clone(), addr: it.member.addr };
            holder(it, (it.member.id != *id).then_some(refusal))
        });
        let of_id = self.members.find_id(*id).map(|it| self.members.get(it));
        let of_id = of_id.filter(|it| it.member.name != *name).and_then(|it| {
            holder(it, Some(Refusal::NodeId { name: name.clone(), other: it.member.name.clone() }))
        });
        let claimed = || Some(SocketAddr::new(addr.ip(), tags.get("port")?.parse().ok()?));
        let server = self.identities.servers.get(id).filter(|it| Some(**it) != claimed());
        let server =
            server.map(|it| Holder { name: name.clone(), id: *id, addr: *it, refusal: None });
        [of_name, of_id, server].into_iter().flatten().collect()
    }

    fn ask(&mut self, dispute: Dispute, new: Waiting) {
        if let Some(known) = self.identities.waiting.get_mut(&dispute) {
            known.is_direct |= new.is_direct;
            if known.claim.incarnation <= new.claim.incarnation {
                known.claim = new.claim;
            }
            return;
        }
        let (target, cluster) = (Text::from(&*new.holder.name), self.identities.cluster);
        let question = StreamMessage::Ping { seq: 0, target, cluster, asks_identity: Some(true) };
        // Without room for the exchange, the claim is lost like a packet.
        if self.begin_exchange(new.holder.addr, Purpose::Ask(dispute), &question) {
            self.identities.waiting.insert(dispute, new);
        }
    }

    /// The question to a holder has got this answer, or none.
    pub(crate) fn on_holder_asked(&mut self, dispute: Dispute, answer: Option<&StreamMessage>) {
        let Some(Waiting { claim, holder, is_direct }) = self.identities.waiting.remove(&dispute)
        else {
            return;
        };
        match answer {
            // The former address of a claimant may still lead to it.
            Some(StreamMessage::Ack { me: Some(it), .. })
                if it.id == holder.id && (&it.name, it.addr) != (&claim.name, claim.addr) =>
            {
                if let Some(original) = it.identity().filter(|it| it.id == claim.id) {
                    self.sight(Sighting::Copy(original, claim.addr));
                }
            }
            Some(_) | None => return self.grant(dispute, &claim, is_direct),
        }
        if let Some(reason) = holder.refusal.filter(|_| is_direct) {
            self.report_conflict(Arc::from(&*claim.name), claim.addr, reason);
        }
    }

    fn grant(&mut self, dispute: Dispute, claim: &Alive, is_direct: bool) {
        if self.leaving.has_left() {
            return;
        }
        self.vacate(dispute);
        if let Some(slot) = self.members.find_id(claim.id)
            && let Record { member, state, .. } = self.members.get(slot)
            && state.is_live()
            && *member.name != *claim.name
            && (member.id, member.addr) == dispute.holder
        {
            self.mark_dead(slot, StateVersion::new(member.incarnation, State::Dead));
        }
        self.on_alive(claim, None);
        // The claimant may have been refused, or may have to exceed the incarnation of the holder.
        if is_direct && !self.is_disputed(claim.id) {
            self.compare_with(claim.addr);
        }
    }

    fn vacate(&mut self, dispute: Dispute) {
        self.identities.vacated.insert(dispute, self.now + self.config.exchange_timeout / 2);
    }
}

/// The planted bugs: a claim does not wait for the holder of its id, or for that of its name.
fn is_ignored(holder: &Holder, claim: &Alive) -> bool {
    use tribune_base::bug::{Bug, is_planted};
    is_planted(if holder.id == claim.id { Bug::I02 } else { Bug::G11 })
}

const SIGHTINGS_MAX: usize = 64;
