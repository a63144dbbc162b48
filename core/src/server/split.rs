//! Which side of a cluster accepts writes, after a recovery has split it.
//!
//! Of two sides, the *earlier* one has fewer recoveries, or as many and the older last one. It decides:
//!
//! | The earlier side | Its [`Stance`] | The later side |
//! | --- | --- | --- |
//! | had a leader when the other recovery began | goes on | yields |
//! | any other | waits | goes on, and needs no stance |
//!
//! A side that waits or yields keeps its leader and answers reads, but its state stays as it is.
//!
//! # Why at most one side writes
//!
//! The earlier side writes only if it says so, and the later one stops when it hears that. Clocks only choose the side.
//! Each server saves its stances, and takes the highest ones of its side. So no restart, election or new partition undoes
//! one. A refusal ends when the other side is abandoned, or with a recovery of the own one, which is then a new side.
//!
//! Servers of earlier releases refuse nothing. So their recovery counts as the later and as a needed one, and a side
//! of them that contests a recovery goes on.
//!
//! # Limits
//!
//! A wrong clock can choose the wrong side. So can a restart of the whole earlier side in the first three seconds of the
//! recovery. A side that has had an outage of ten minutes since the recovery began counts as one without a leader. A
//! client agent that has missed an `abandon` needs an operator's join.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use tribune_base::bug;
use tribune_base::id::{ClusterId, Index, LogId, ServerId};
use tribune_raft as raft;
use tribune_state::kv::Command::Withdraw;
use tribune_state::{Command, Entry, Refusal};

use super::availability::Availability;
use super::consensus::Consensus;
use super::generations::{peers, related};
use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::cx::directory::KnownServer;
use crate::wire::rpc::{Committed, Proposal, RpcError};
use crate::wire::server_tags::{Halt, ServerTags};
use crate::wire::split_tags::{Damaged, Recovery, Stance, Stances, parse};

/// What this server knows about its side.
#[derive(Debug)]
pub(super) struct Split {
    recovery: Option<OfSide<Recovery>>,
    stances: Option<OfSide<Stances>>,
    pub(super) availability: Availability,
}

/// A value that holds while this server has this cluster id.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct OfSide<T>(ClusterId, T);

/// A side, as far as this server knows it.
struct Side<'a> {
    cluster: ClusterId,
    recoveries: usize,
    recovery: Option<Recovery>,
    /// Without this server.
    servers: Vec<(ServerId, &'a ServerTags)>,
}

impl Split {
    pub(super) fn new(cx: &mut Cx, files: &Files, consensus: &mut Consensus) -> Self {
        let this = Self {
            recovery: files.value(cx, RECOVERY),
            stances: files.value(cx, STANCES).filter(|_| !bug!(I30)),
            availability: Availability::new(cx, files),
        };
        if let Some(OfSide(cluster, _)) = this.stances.filter(|it| it.1.refuse_writes()) {
            consensus.recover_from(cx, cluster);
        }
        this.enforce(consensus);
        this
    }

    /// The recovery of this server begins, or goes on after a restart.
    pub(super) fn on_recovery(&mut self, cx: &Cx, consensus: &Consensus, local: &mut LocalSync) {
        if let Some(cluster) = consensus.unlogged_recovery() {
            let recovery = Recovery { began: cx.wall(), last: consensus.raft().last() };
            store(cx, local, RECOVERY, &mut self.recovery, OfSide(cluster, recovery));
        }
    }

    /// [`ServerTags::recovery`] of this server.
    pub(super) fn recovery(&self, consensus: &Consensus) -> Option<Recovery> {
        self.recovery.filter(|it| Some(it.0) == consensus.cluster()).map(|it| it.1)
    }

    /// [`ServerTags::stances`] of this server.
    pub(super) fn stances(&self, consensus: &Consensus) -> Option<Stances> {
        self.stances.filter(|it| Some(it.0) == consensus.cluster()).map(|it| it.1)
    }

    /// Decides whether this side accepts writes. `contested`: the recoveries beside which it has had a leader.
    pub(super) fn review(
        &mut self,
        cx: &Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
        contested: &[ClusterId],
    ) {
        self.availability.observe(cx, consensus);
        let Some(own) = self.own_side(cx, consensus) else { return };
        if let Some(recovery) = own.recovery {
            store(cx, local, RECOVERY, &mut self.recovery, OfSide(own.cluster, recovery));
        }
        let mut stances = self.stances(consensus).unwrap_or_default();
        for (other, stance) in peers(cx, consensus).flat_map(|it| it.stances.iter()) {
            stances.raise(other, stance);
        }
        for other in other_sides(cx, own.cluster) {
            // Only an earlier release contests a recovery without a stance.
            let has_gone_on = stances.get(other.cluster).is_none()
                && contested.contains(&other.cluster)
                || peers(cx, consensus)
                    .any(|it| stance_of(it, other.cluster) == Some(Stance::GoesOn));
            if own.is_earlier_than(&other) && other.servers.iter().any(|it| it.1.halt.is_none()) {
                stances.raise(other.cluster, Stance::Waits);
                let yields = stances.iter().any(|it| it.1 == Stance::Yields);
                if has_gone_on || !yields && self.may_go_on(cx, consensus, &other) {
                    stances.raise(other.cluster, Stance::GoesOn);
                }
            }
            for stance in other.servers.iter().filter_map(|it| response(it.1, own.cluster)) {
                stances.raise(other.cluster, stance);
            }
        }
        if stances != Stances::default() {
            store(cx, local, STANCES, &mut self.stances, OfSide(own.cluster, stances));
        }
        self.enforce(consensus);
    }

    fn enforce(&self, consensus: &mut Consensus) {
        let refusing = self.stances.filter(|it| it.1.refuse_writes());
        let waits = |it: &OfSide<Stances>| it.1.iter().any(|it| it.1 == Stance::Waits);
        consensus.set_read_only(refusing.filter(|it| !(bug!(I27) && waits(it))).map(|it| it.0));
    }

    /// Whether this side has worked when the later one began, and can tell it so now.
    fn may_go_on(&self, cx: &Cx, consensus: &Consensus, later: &Side<'_>) -> bool {
        let is_alive = |id| cx.directory.get(id).is_some_and(KnownServer::is_alive);
        later.recovery.is_some_and(|it| self.availability.has_had_leader(it.began))
            && later.servers.iter().any(|it| is_alive(it.0))
            && consensus.has_leader(cx.now())
            && !bug!(I28)
    }

    /// The last entry of this server that all other sides have too. `None`: unknown.
    pub(super) fn last_shared(&self, cx: &Cx, consensus: &Consensus) -> Option<Index> {
        let (own, raft) = (self.own_side(cx, consensus)?, consensus.raft());
        let mut others = other_sides(cx, own.cluster);
        others.retain(|it| it.servers.iter().all(|it| it.1.halt != Some(Halt::Abandoned)));
        let mut shared = raft.last().index;
        for other in others {
            // A side knows only its last recovery.
            if 1 < own.recoveries.abs_diff(other.recoveries) {
                return None;
            }
            if other.recoveries <= own.recoveries {
                shared = shared.min(own.recovery?.last.index);
            }
            if own.recoveries <= other.recoveries {
                shared = shared.min(last_common(raft, other.recovery?.last));
            }
        }
        Some(shared)
    }

    /// `None`: the log does not have it yet.
    fn own_side(&self, cx: &Cx, consensus: &Consensus) -> Option<Side<'static>> {
        let recoveries = consensus.recoveries().filter(|_| !consensus.raft().is_recovering())?;
        let known = peers(cx, consensus).filter_map(|it| it.recovery);
        let recovery = known.chain(self.recovery(consensus)).reduce(Recovery::merge);
        Some(Side { cluster: consensus.cluster()?, recoveries, recovery, servers: Vec::new() })
    }
}

impl Side<'_> {
    /// Of two sides, this holds for at least one.
    fn is_earlier_than(&self, other: &Side<'_>) -> bool {
        if self.recoveries != other.recoveries {
            return self.recoveries < other.recoveries;
        }
        let Some(theirs) = other.recovery else { return true };
        self.recovery.is_some_and(|own| (own.began, self.cluster) < (theirs.began, other.cluster))
    }
}

fn other_sides(cx: &Cx, own: ClusterId) -> Vec<Side<'_>> {
    let mut sides = BTreeMap::new();
    for (id, tags) in related(cx) {
        if let (Some(cluster), Some(recoveries)) = (tags.cluster, tags.recoveries)
            && cluster != own
        {
            let new = || Side { cluster, recoveries, recovery: None, servers: Vec::new() };
            let side = sides.entry(cluster).or_insert_with(new);
            side.recovery = side.recovery.into_iter().chain(tags.recovery).reduce(Recovery::merge);
            side.servers.push((id, tags));
        }
    }
    sides.into_values().collect()
}

/// The stance of a server towards a side.
fn stance_of(server: &ServerTags, side: ClusterId) -> Option<Stance> {
    server.stances.get(side).or_else(|| (server.contested == Some(side)).then_some(Stance::GoesOn))
}

/// The stance that the side `own` has to take because of what a server of another side says.
fn response(server: &ServerTags, own: ClusterId) -> Option<Stance> {
    if server.halt == Some(Halt::Abandoned) {
        return Some(Stance::Remains);
    }
    match stance_of(server, own)? {
        Stance::Waits => None,
        Stance::GoesOn | Stance::Remains => (!bug!(I29)).then_some(Stance::Yields),
        Stance::Yields => Some(Stance::GoesOn),
    }
}

/// The last entry that this log has in common with an earlier version of it, which has ended with `last`.
fn last_common(raft: &raft::Node, last: LogId) -> Index {
    let kept = (raft.base().index.0..=last.index.0).map(Index);
    let kept = kept.map_while(|index| Some(LogId::new(raft.term_at(index)?, index)));
    let later = raft.compacted_terms().iter().copied().chain(kept).find(|it| last.term < it.term);
    later.map_or(last.index, |it| it.index.prev().min(last.index))
}

/// The result of another agent's entry at a read-only leader. Agents repeat their own rows and the end of a wait for a
/// lock, as in an outage.
pub(super) fn refuse(
    proposal: &Proposal,
    entry: &Entry,
    refusal: Refusal,
) -> Result<Committed, RpcError> {
    if proposal.sync.is_some() || matches!(entry.commands[..], [Command::Kv(Withdraw { .. })]) {
        return Err(RpcError::NoLeader);
    }
    Ok(Committed { index: Index(0), outcomes: vec![Err(refusal); entry.commands.len()] })
}

/// Changes a value, and the file that has it.
fn store<T: Copy + fmt::Display + PartialEq>(
    cx: &Cx,
    local: &mut LocalSync,
    path: &str,
    stored: &mut Option<T>,
    value: T,
) {
    if stored.replace(value) != Some(value) {
        local.save(cx.now(), vec![(path, text([value]))]);
    }
}

impl<T: fmt::Display> fmt::Display for OfSide<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

impl<T: FromStr> FromStr for OfSide<T> {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let (cluster, value) = line.split_once(' ').ok_or(Damaged)?;
        Ok(Self(parse(cluster)?, parse(value)?))
    }
}

const RECOVERY: &str = "raft/status/recovery";
const STANCES: &str = "raft/status/stances";
