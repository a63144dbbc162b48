//! The state of a node as seen from outside.

use tribune_base::id::{Index, LogId, ServerId, Term};
use tribune_base::time::Instant;

use crate::config::Config;
use crate::configuration::Configuration;
use crate::entry::Entry;
use crate::node::{Node, RoleState};
use crate::output::{HardState, Role, SnapshotMeta};
use crate::progress::{Progress, State};

/// A peer as its leader sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PeerStatus {
    /// The peer.
    pub id: ServerId,
    /// Whether it has a vote.
    pub voter: bool,
    /// How the leader sends its log to the peer.
    pub state: PeerState,
    /// The peer's log agrees with the leader's up to here, and is durable up to there.
    pub matched: Index,
    /// When the leader last received a message from it in this term.
    pub contact: Option<Instant>,
    /// Appends without a response.
    pub in_flight_count: usize,
}

/// How a leader sends its log to a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PeerState {
    /// One append at a time, because the leader does not know where the logs agree.
    Probe,
    /// Many appends at a time.
    Replicate,
    /// A snapshot, because the leader has discarded entries that the peer needs.
    Snapshot,
}

impl Node {
    /// The id of this server.
    pub const fn id(&self) -> ServerId {
        self.id
    }

    /// The configuration of the node.
    pub const fn config(&self) -> &Config {
        &self.config
    }

    /// The current term.
    pub const fn term(&self) -> Term {
        self.hard_state.term
    }

    /// The role of this server.
    pub const fn role(&self) -> Role {
        match &self.role {
            RoleState::Follower { .. } => Role::Follower,
            RoleState::PreCandidate { .. } | RoleState::Candidate { .. } => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Whether this server leads.
    pub const fn is_leader(&self) -> bool {
        matches!(self.role, RoleState::Leader(_))
    }

    /// The leader of the current term, if it is known. It may be this server.
    pub const fn leader(&self) -> Option<ServerId> {
        match &self.role {
            RoleState::Follower { leader } => *leader,
            RoleState::PreCandidate { .. } | RoleState::Candidate { .. } => None,
            RoleState::Leader(_) => Some(self.id),
        }
    }

    /// The commit index. All entries up to here were in an [`Output::Commit`](crate::Output::Commit), or are
    /// in the snapshot from which this server started or which it has installed.
    pub const fn commit(&self) -> Index {
        self.commit
    }

    /// The last entry of the log. It may be uncommitted.
    pub fn last(&self) -> LogId {
        self.log.last()
    }

    /// The term and vote in memory. They may be newer than those on disk, but no message reveals them
    /// before they are durable.
    pub const fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// The entry before the first one in memory.
    pub const fn base(&self) -> LogId {
        self.log.base()
    }

    /// The entry at `index`, if it is in memory.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.get(index)
    }

    /// The last durable snapshot. The default if there is none.
    pub const fn snapshot(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// The configuration in force: the last one in the log, even if it is uncommitted.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// The index of the entry with the configuration in force.
    pub fn configuration_index(&self) -> Index {
        self.log.configuration_index()
    }

    /// Whether the configuration in force is committed and not joint. After [`Node::recover`], this is false
    /// until a leader has committed the new configuration.
    pub fn is_configuration_settled(&self) -> bool {
        let is_forced = self.log.forced().is_some();
        let is_committed = self.log.configuration_index() <= self.commit;
        !is_forced && is_committed && !self.configuration().is_joint()
    }

    /// Whether the configuration of [`Node::recover`] is in force only because it was passed there.
    pub fn is_recovering(&self) -> bool {
        self.log.forced().is_some()
    }

    /// The term of the entry at `index`, if the entry is in memory or is [`Self::base`].
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// When this server last received a message from a leader. `None` if never since the start.
    pub const fn leader_contact(&self) -> Option<Instant> {
        self.last_contact
    }

    /// The latest time at which this server had committed everything that was committed in the group, by
    /// its own clock. A heartbeat may have been on its way for two intervals. `None` if never since the start,
    /// or while it is halted. Has no meaning while there is a [lease](Self::lease_until).
    pub fn current_as_of(&self) -> Option<Instant> {
        if let RoleState::Leader(leader) = &self.role
            && leader.term_start <= self.commit
            && self.lease_until().is_none()
        {
            return Some(self.quorum_round(leader).sent.max(leader.elected_at));
        }
        self.commit_freshness.current_as_of().filter(|_| !self.is_halted)
    }

    /// The target of the leadership transfer in progress.
    pub fn transferring_to(&self) -> Option<ServerId> {
        let RoleState::Leader(leader) = &self.role else { return None };
        leader.transfer.as_ref().map(|it| it.to)
    }

    /// The other members, as this leader sees them. Empty if this server does not lead.
    pub fn peers(&self) -> Vec<PeerStatus> {
        let RoleState::Leader(leader) = &self.role else { return Vec::new() };
        let status = |(&id, progress): (&ServerId, &Progress)| PeerStatus {
            id,
            voter: self.configuration().is_voter(id),
            state: match progress.state {
                State::Probe => PeerState::Probe,
                State::Replicate => PeerState::Replicate,
                State::Snapshot(_) => PeerState::Snapshot,
            },
            matched: progress.matched,
            contact: progress.contact,
            in_flight_count: progress.in_flight_count(),
        };
        leader.progress.iter().map(status).collect()
    }
}
