//! Changes of the Raft configuration: the leader adds servers that have joined the pool, and removes
//! those that have lost their logs.

use std::collections::BTreeMap;

use tribune_base::bug;
use tribune_base::id::{NodeId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};
use tribune_raft::{self as raft, Change};
use tribune_state::Snapshot;

use super::LeaderContext;
use crate::cx::Cx;
use crate::cx::calls::{Checkup, Origin, Target};
use crate::server::moves::successor;
use crate::wire::identity::Meeting;
use crate::wire::message::{BootstrapMessage, ServerMessage};
use crate::wire::rpc::{Call, ServerIdentity};

/// What the leader remembers for its changes of the Raft configuration.
#[derive(Debug)]
pub(super) struct ServerChanges {
    established_at: Instant,
    /// Servers that an operator has removed, and when.
    removed: BTreeMap<ServerId, Instant>,
}

impl ServerChanges {
    pub(super) const fn new(now: Instant) -> Self {
        Self { established_at: now, removed: BTreeMap::new() }
    }

    /// An operator has removed a server. Although it is still in the pool, it must not be added again.
    pub(super) fn on_removed(&mut self, now: Instant, id: ServerId) {
        self.removed.insert(id, now);
    }

    /// A server that was removed may be added again.
    pub(super) fn forget_removal(&mut self, id: ServerId) {
        self.removed.remove(&id);
    }

    /// Compares the servers in the pool with the Raft configuration. A change that has to wait for an earlier
    /// one is found again.
    pub(super) fn update(&self, leader: &mut LeaderContext<'_>) {
        stop_replaced_servers(leader);
        let servers = leader.cx.directory.own_servers();
        for id in servers.map(|(id, _)| id).collect::<Vec<_>>() {
            let change = self.change_for(leader, id);
            if self.may_have_lost_log(leader, id) || matches!(change, Some(Change::Remove(_))) {
                leader.ask(id, Checkup::Replacement);
            }
            match change {
                Some(Change::Remove(_)) => {}
                Some(change) => leader.change_configuration(change),
                None if needs_admission(leader, id) => {
                    let clusters = leader.consensus.raft().configuration().clusters.clone();
                    leader
                        .cx
                        .send(id, ServerMessage::Bootstrap(BootstrapMessage::Admit { clusters }));
                }
                None => {}
            }
        }
    }

    /// The change of the Raft configuration that a server in the pool requires.
    fn change_for(&self, leader: &LeaderContext<'_>, id: ServerId) -> Option<Change> {
        let LeaderContext { cx, consensus, .. } = leader;
        let server = cx.directory.get(id).filter(|it| it.is_alive())?;
        let is_removed =
            self.removed.get(&id).is_some_and(|at| cx.now() < *at + REMOVED_SERVER_HOLD);
        if server.tags().leaving || is_removed || consensus.is_foreign(id, server.tags()) {
            return None;
        }
        // The directory keeps a server until it has reached the one that has taken over its name.
        let namesake = leader.membership.lan().member(server.name());
        let is_replaced = |it| successor(consensus.raft(), leader.replica.view(), it).is_some();
        if namesake.is_some_and(|it| ServerId::from(it.id) != id || is_replaced(it)) {
            return None;
        }
        if server.tags().format < leader.replica.view().format() {
            return None;
        }
        let address = server.address().to_string();
        let configuration = consensus.raft().configuration();
        // A new server replaces the one that was at its address, unless that one has moved. A member only
        // changes its address: the other one may return at any address, and the autopilot removes it otherwise.
        let at_address = |it: &ServerId| configuration.address(*it) == Some(address.as_str());
        let predecessor = configuration.members().find(|it| *it != id && at_address(it));
        let is_gone = |it| it != consensus.raft().id() && !has_moved(leader, it, server.name());
        if let Some(predecessor) = predecessor
            && (!configuration.is_member(id) && is_gone(predecessor) || bug!(M11))
        {
            return Some(Change::Remove(predecessor));
        }
        if !configuration.is_member(id) {
            return predecessor.is_none().then_some(Change::AddNonVoter { id, address });
        }
        // It gets its vote again when it has caught up.
        if self.has_only_outdated_disk(leader, id) && configuration.is_voter(id) {
            return Some(Change::Demote(id));
        }
        if cx.directory.address(id) != Some(server.address()) {
            return None;
        }
        let moved = configuration.address(id).is_some_and(|it| *it != address);
        let voter = configuration.voters.contains_key(&id);
        match (moved, voter) {
            (false, _) => None,
            (true, true) => Some(Change::AddVoter { id, address }),
            (true, false) => Some(Change::AddNonVoter { id, address }),
        }
    }

    /// Whether only an outdated disk of a server has answered this leader, for longer than a restart takes.
    fn has_only_outdated_disk(&self, leader: &LeaderContext<'_>, id: ServerId) -> bool {
        let (now, Some(since)) = (leader.cx.now(), leader.moves.outdated_since(id)) else {
            return false;
        };
        since.max(self.established_at) + RESTART_MAX <= now
            && !leader.consensus.has_answered(now, id, RESTART_MAX)
    }

    /// Whether a member that has promised something ignores this leader, and has no log by its tags. The tags may be
    /// from before it got one, and it may only be slow. So the leader asks it.
    fn may_have_lost_log(&self, leader: &LeaderContext<'_>, id: ServerId) -> bool {
        let raft = leader.consensus.raft();
        let (now, silence) = (leader.cx.now(), raft.config().election_timeout.min(SILENCE_MAX));
        leader.cx.directory.get(id).is_some_and(|it| it.is_alive() && it.tags().fresh)
            && raft.configuration().is_member(id)
            && self.established_at + silence <= now
            && !leader.consensus.has_answered(now, id, silence)
            && !has_promised_nothing(leader, id)
    }

    /// A server has described itself. If it has answered at the address of a member, that one is no longer there.
    ///
    /// A voter without its log has forgotten its vote and the entries that it confirmed. It must not count for a
    /// majority, so it leaves, and joins again as a server that has promised nothing.
    pub(super) fn on_identity(&self, leader: &mut LeaderContext<'_>, server: &ServerIdentity) {
        let id = ServerId::from(server.id);
        let known = leader.membership.lan().member(&server.name);
        if server.tags.contains_key("fresh") && self.may_have_lost_log(leader, id) {
            leader.change_configuration(Change::Remove(id));
        } else if let Some(Change::Remove(predecessor)) = self.change_for(leader, id)
            && known.is_some_and(|it| it.addr == server.addr)
        {
            leader.remove_dead(predecessor);
        }
    }

    /// Updates this server's own address in the Raft configuration: it may have started at another one.
    pub(super) fn update_own_address(leader: &mut LeaderContext<'_>) {
        let (id, address) = (leader.consensus.raft().id(), leader.cx.config().rpc_address());
        let known = leader.consensus.raft().configuration().address(id);
        if known.is_some_and(|it| *it != address) {
            leader.change_configuration(Change::AddVoter { id, address });
        }
    }
}

/// Tells the servers to stop that have taken their names back from their successors. Otherwise they would keep them in
/// the pools of client agents.
fn stop_replaced_servers(leader: &mut LeaderContext<'_>) {
    let (raft, state) = (leader.consensus.raft(), leader.replica.view());
    for id in raft.configuration().members() {
        if let Some(node) = state.all().resolve_node(&NodeId::from(id).to_string())
            && let Some(member) = leader.membership.lan().member(&node.name)
            && member.status == Status::Alive
        {
            stop_if_replaced(leader.cx, raft, state, member);
        }
    }
}

/// Tells a server to stop if a voter has replaced it under its name.
pub(in crate::server) fn stop_if_replaced(
    cx: &mut Cx,
    raft: &raft::Node,
    state: &Snapshot,
    server: &Member,
) {
    if successor(raft, state, server).is_some() {
        let order = Meeting::for_replaced(server.id, &server.name, raft.term());
        let (target, deadline) = (Target::Address(server.addr), cx.now() + SILENCE_MAX * 2);
        cx.call(Call::Meet(Box::new(order)), target, Origin::Notice, deadline);
    }
}

/// Whether a server is alive at another address than the member `successor`. Where TLS proves roles, the directory
/// has that only after the server has confirmed it.
fn has_moved(leader: &LeaderContext<'_>, id: ServerId, successor: &str) -> bool {
    let pool = leader.membership.lan();
    let taken = pool.member(successor).map(|it| it.addr);
    pool.is_disputed(id.into())
        || pool.members().any(|it| {
            ServerId::from(it.id) == id && it.status == Status::Alive && Some(it.addr) != taken
        })
}

/// Whether a member ignores this leader until it is admitted: it has no log, or only entries from before a
/// recovery.
fn needs_admission(leader: &LeaderContext<'_>, id: ServerId) -> bool {
    let Some(server) = leader.cx.directory.get(id) else { return false };
    server.tags().fresh && has_promised_nothing(leader, id)
        || leader.consensus.is_behind_recovery(id, server.tags())
}

/// Whether a member has no vote and has never confirmed an entry, so that losing its log is harmless.
fn has_promised_nothing(leader: &LeaderContext<'_>, id: ServerId) -> bool {
    let peer = leader.consensus.raft().peers().into_iter().find(|it| it.id == id);
    peer.is_some_and(|it| !it.voter && it.matched.0 == 0)
}

/// After this silence, the leader asks a member whether it has a log.
const SILENCE_MAX: Duration = Duration::from_millis(500);

/// How long the current disk of a server may take to return.
const RESTART_MAX: Duration = Duration::from_secs(15);

/// How long a server that was removed is not added again, unless it leaves the pool and returns.
const REMOVED_SERVER_HOLD: Duration = Duration::from_secs(60);
