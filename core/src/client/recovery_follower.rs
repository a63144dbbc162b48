//! Whether a client agent leaves its generation for another one of the same cluster.
//!
//! The other one may lack its writes. So when the agent learns of it, by gossip or in a handshake, it asks all servers
//! whether they have a leader, and repeats that until it is sure:
//!
//! | Its own servers | The agent |
//! | --- | --- |
//! | have had no leader for two seconds | follows a later generation |
//! | have no leader, because an operator has abandoned them | follows any generation |
//! | have no leader, and an operator joins another server | follows that server |
//! | have had a leader beside the later generation | declines that one, also for a later outage |

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_api::error::Error;
use tribune_base::bug;
use tribune_base::id::ClusterId;
use tribune_base::time::{Duration, Instant};

use crate::common::generation::Generation;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::directory::LAG_MAX;
use crate::view::render::RequestId;
use crate::wire::rpc::Call;

/// What a client agent knows about the other generations.
#[derive(Debug, Default)]
pub(crate) struct RecoveryFollower {
    /// The generations of their running servers. Where TLS proves roles, each server has confirmed it. The keys are names,
    /// because gossip reports no end of a member whose name a new one takes.
    offers: BTreeMap<Arc<str>, Generation>,
    /// The clusters that servers have named in their last handshakes, by their addresses.
    handshakes: BTreeMap<Arc<str>, Vec<ClusterId>>,
    /// Whether an operator has abandoned the own generation.
    is_abandoned: bool,
    /// The joins of operators that wait for the current round.
    joins: Vec<ServerJoin>,
    round: Option<Round>,
    /// When the next round begins, and when it may at the earliest.
    round_at: Option<Instant>,
    pause_until: Instant,
    /// Whether the own servers had a leader in the last rounds, and the end of the first of those.
    streak: Option<(bool, Instant)>,
}

/// An operator's join of a server.
#[derive(Debug)]
pub(crate) struct ServerJoin {
    pub(crate) id: RequestId,
    /// The address for calls.
    pub(crate) address: String,
    /// What gossip says about the server. It may still have the tags from before a recovery.
    pub(crate) announced: Generation,
}

/// One question to each server.
#[derive(Debug, Default)]
struct Round {
    /// The number of calls without a result.
    open: usize,
    /// Whether a server of the own generation has a leader.
    has_leader: bool,
    /// The generation of a recovered server that has a leader.
    recovered: Option<Generation>,
}

/// Where a client agent stands.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) generation: Generation,
    pub(crate) declined: Option<ClusterId>,
}

/// The result of several rounds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Decision {
    Follow(Generation),
    Decline(ClusterId),
}

impl Position {
    /// The generation that the agent would have after it has followed `other`, if it may do so unasked.
    pub(crate) fn successor(self, other: Generation) -> Option<Generation> {
        let next = self.generation.after_meeting(other);
        let is_other = next.cluster != self.generation.cluster;
        (is_other && Some(next.cluster) != self.declined && !bug!(I13)).then_some(next)
    }
}

impl RecoveryFollower {
    /// A server runs in another generation, or with `None` no longer does.
    pub(crate) fn set_offer(&mut self, own: Position, name: &str, offer: Option<Generation>) {
        match offer {
            Some(generation) => _ = self.offers.insert(name.into(), generation),
            None => _ = self.offers.remove(name),
        }
        if self.successor(own, None).is_some() {
            self.schedule();
        }
    }

    pub(crate) fn on_abandoned(&mut self) {
        if !std::mem::replace(&mut self.is_abandoned, true) {
            self.round_at = Some(Instant::START);
        }
    }

    pub(crate) fn on_handshake(
        &mut self,
        own: Option<Position>,
        address: Arc<str>,
        clusters: Vec<ClusterId>,
    ) {
        let is_successor = |own: Position| {
            own.generation.recovered_as(&clusters).is_some_and(|it| own.successor(it).is_some())
        };
        if own.is_some_and(is_successor) && !bug!(I19) {
            self.schedule();
        }
        if clusters.is_empty() {
            self.handshakes.remove(&address);
        } else {
            self.handshakes.insert(address, clusters);
        }
    }

    /// The cluster that the server at this address has last named as its own.
    pub(crate) fn cluster_at(&self, address: &str) -> Option<ClusterId> {
        self.handshakes.get(address)?.last().copied()
    }

    /// An operator has joined a server of another generation, and gets the reply after a round.
    pub(crate) fn on_join(&mut self, join: ServerJoin) {
        self.joins.push(join);
        self.round_at = Some(Instant::START);
    }

    /// The agent has changed its generation.
    pub(crate) fn on_followed(&mut self) {
        self.offers.clear();
        (self.is_abandoned, self.streak) = (false, None);
    }

    fn schedule(&mut self) {
        self.round_at.get_or_insert(self.pause_until);
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.round_at.filter(|_| self.round.is_none()).unwrap_or(Instant::NEVER)
    }

    /// Begins a round. A server answers this call only while it has a leader, or has had one a moment ago.
    pub(crate) fn ask(&mut self, cx: &mut Cx, servers: BTreeSet<SocketAddr>) {
        debug_assert!(self.round.is_none(), "the replies of two rounds would mix");
        self.round_at = None;
        if servers.is_empty() {
            return;
        }
        self.round = Some(Round { open: servers.len(), ..Round::default() });
        for address in servers {
            let (call, deadline) =
                (Call::ReadNode(cx.config().name.clone(), None), cx.now() + ANSWER_MAX);
            cx.call(call, Target::Address(address), Origin::RecoveryFollower(address), deadline);
        }
    }

    /// The call to a server has ended. `announced`: its cluster in the pool, which is newer than the handshake if a leader
    /// has admitted it since.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Cx,
        own: Position,
        address: SocketAddr,
        announced: Option<ClusterId>,
        has_leader: bool,
    ) -> Option<Decision> {
        let round = self.round.as_mut()?;
        round.open -= 1;
        if has_leader && let Some(clusters) = self.handshakes.get(&*address.to_string()) {
            let cluster = own.generation.cluster;
            if clusters.last() == Some(&cluster) {
                let is_admitted = self.offers.values().any(|it| Some(it.cluster) == announced);
                round.has_leader |= !is_admitted && !bug!(I23);
            } else {
                round.recovered = round.recovered.or_else(|| own.generation.recovered_as(clusters));
            }
        }
        let round = self.round.take_if(|it| it.open == 0)?;
        self.pause_until = cx.now() + PAUSE;
        self.answer_joins(cx, &round).or_else(|| self.decide(cx.now(), own, &round))
    }

    fn answer_joins(&mut self, cx: &mut Cx, round: &Round) -> Option<Decision> {
        let mut decision = None;
        for ServerJoin { id, address, announced } in std::mem::take(&mut self.joins) {
            if round.has_leader {
                cx.fail(id, Error::Join(JOIN_REFUSAL.to_owned()));
            } else {
                cx.reply(id, ());
                let named =
                    self.handshakes.get(&*address).and_then(|it| announced.recovered_as(it));
                decision = Some(Decision::Follow(named.unwrap_or(announced)));
            }
        }
        decision
    }

    fn decide(&mut self, now: Instant, own: Position, round: &Round) -> Option<Decision> {
        let Some(successor) = self.successor(own, round.recovered) else {
            self.streak = None;
            return None;
        };
        let streak = self.streak.filter(|it| it.0 == round.has_leader);
        let since = self.streak.insert(streak.unwrap_or((round.has_leader, now))).1;
        if self.is_abandoned && !round.has_leader {
            return Some(Decision::Follow(successor));
        }
        let needed =
            if round.has_leader && !self.is_abandoned { LEADER_MIN } else { LEADERLESS_MIN };
        if now < since + needed || self.is_abandoned {
            self.round_at = Some(now + needed);
            return None;
        }
        self.streak = None;
        Some(if round.has_leader {
            Decision::Decline(successor.cluster)
        } else {
            Decision::Follow(successor)
        })
    }

    /// The generation to follow if the own one has no leader.
    fn successor(&self, own: Position, recovered: Option<Generation>) -> Option<Generation> {
        let mut others = self.offers.values().copied().chain(recovered);
        if self.is_abandoned { others.next() } else { others.find_map(|it| own.successor(it)) }
    }
}

const JOIN_REFUSAL: &str = "that server belongs to another recovery of the cluster, and the servers of this agent have a \
    leader. To give them up, run `tribune operator raft abandon FILE` at this agent";

/// How long a server may take to answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The shortest time between two rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// After a partition, the connections to the servers return one by one.
const LEADERLESS_MIN: Duration = Duration::from_secs(2);

/// A server still answers for a while after it has lost its leader.
const LEADER_MIN: Duration = LAG_MAX.saturating_add(Duration::from_secs(1));
