//! Tells the busiest client agents of a follower who leads, so that they [send their requests there](crate::client::leader_watch).
//!
//! The followers share [`AGENTS_MAX`] places equally. So the leader decides nothing, and an agent without a place never
//! connects to it. The leader only learns that it has such agents, and then announces each commit at once: their watches and
//! stale reads are at the followers.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};

use super::consensus::Consensus;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::wire::rpc::{IncomingId, LEADER_HOLD, Reply};

/// The agents to which this follower has named the leader.
#[derive(Debug, Default)]
pub(super) struct LeaderWatches {
    /// That leader.
    leader: Option<ServerId>,
    /// By their connections.
    places: BTreeMap<u64, Place>,
    /// Invariant: no place is due before this time.
    next_due: Instant,
    /// Until then, this leader has agents of followers.
    used_until: Instant,
}

#[derive(Debug)]
struct Place {
    /// The call that waits. `None`: the agent is about to send the next one.
    call: Option<IncomingId>,
    /// `u64::MAX` until the agent has had the place for a whole call. Its first figure is only the threshold for asking.
    demand: u64,
    since: Instant,
    /// When the call gets its response, or the place is given up.
    due: Instant,
}

impl LeaderWatches {
    /// Answers a [`WatchLeader`](crate::wire::rpc::Call::WatchLeader), at once unless the agent knows the answer.
    pub(super) fn on_call(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        id: IncomingId,
        known: Option<ServerId>,
        demand: u64,
    ) {
        self.advance(cx, consensus);
        let since = self.places.get(&id.connection).map_or_else(|| cx.now(), |it| it.since);
        self.release(cx, id.connection);
        if consensus.leads() {
            if known.is_some() {
                self.used_until = cx.now() + LEADER_HOLD * 2;
            }
            return respond(cx, id, Some(consensus.raft().id()));
        }
        if self.leader.is_none() || !self.make_room(cx, consensus, demand) {
            return respond(cx, id, None);
        }
        let demand = if cx.now() < since + LEADER_HOLD { u64::MAX } else { demand };
        let place = if known == self.leader {
            Place { call: Some(id), demand, since, due: cx.now() + LEADER_HOLD }
        } else {
            respond(cx, id, self.leader);
            Place { call: None, demand, since, due: cx.now() + RENEWAL_MAX }
        };
        self.next_due = self.next_due.min(place.due);
        self.places.insert(id.connection, place);
    }

    /// Whether client agents of followers send their requests to this leader.
    pub(super) fn is_used(&self, now: Instant) -> bool {
        now < self.used_until
    }

    /// Returns whether there is a place for an agent. It gets that of another one only if it is more than twice as busy, so
    /// that agents do not move back and forth. The figure of a steady agent varies by another factor of two.
    fn make_room(&mut self, cx: &mut Cx, consensus: &Consensus, demand: u64) -> bool {
        let followers = consensus.raft().configuration().members().count().saturating_sub(1);
        if self.places.len() < AGENTS_MAX / followers.max(1) || bug!(V32) {
            return true;
        }
        let Some((&idlest, place)) = self.places.iter().min_by_key(|it| it.1.demand) else {
            return false;
        };
        if demand <= place.demand.saturating_mul(4) {
            return false;
        }
        self.release(cx, idlest);
        true
    }

    /// Takes the place away from the agent at a connection, and tells it so.
    fn release(&mut self, cx: &mut Cx, connection: u64) {
        if let Some(id) = self.places.remove(&connection).and_then(|it| it.call) {
            respond(cx, id, None);
        }
    }

    /// Forgets the agent at a connection that has closed.
    pub(super) fn remove(&mut self, connection: u64) {
        self.places.remove(&connection);
    }

    /// Ends all watches if the leader has changed, and otherwise those that are due.
    pub(super) fn advance(&mut self, cx: &mut Cx, consensus: &Consensus) {
        if self.leader != consensus.other_leader() {
            self.leader = consensus.other_leader();
            while let Some(connection) = self.places.keys().next().copied() {
                self.release(cx, connection);
            }
        }
        let now = cx.now();
        if now < self.poll_timeout() {
            return;
        }
        self.places.retain(|_, it| now < it.due || it.call.is_some());
        for place in self.places.values_mut().filter(|it| it.due <= now) {
            if let Some(id) = place.call.take() {
                respond(cx, id, self.leader);
            }
            place.due = now + RENEWAL_MAX;
        }
        self.next_due = self.places.values().map(|it| it.due).min().unwrap_or(Instant::NEVER);
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        if self.places.is_empty() { Instant::NEVER } else { self.next_due }
    }
}

fn respond(cx: &mut Cx, to: IncomingId, leader: Option<ServerId>) {
    cx.push(Output::Respond { to, result: Ok(Reply::Leader(leader)) });
}

/// So many client agents of followers use the leader at most.
const AGENTS_MAX: usize = 64;

/// An agent keeps its place for this time after a response.
const RENEWAL_MAX: Duration = Duration::from_secs(2);
