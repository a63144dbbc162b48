//! A server stops if its upgrade has skipped release 0.4.0.
//!
//! Gossip refuses the old agents, but Raft does not depend on gossip. So the server would seem ready, and as a leader it
//! would declare all of them failed. A minority of old voters stops no server: they only count as failed.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_base::id::ServerId;
use tribune_gossip::{Identity, Status};

use super::Server;
use crate::common::membership::Membership;

/// The names of the voters that have spoken with a release before 0.4.0.
#[derive(Debug, Default)]
pub(super) struct OldVoters(BTreeMap<ServerId, Arc<str>>);

impl Server {
    /// An agent that is too old has spoken for itself. Returns why this server has to stop, if it has to.
    pub(crate) fn on_too_old(&mut self, membership: &Membership, old: &Identity) -> Option<String> {
        let voters = &self.consensus.raft().configuration().voters;
        let is_upgraded =
            |name: &str| membership.lan().member(name).is_some_and(|it| it.status == Status::Alive);
        let OldVoters(names) = &mut self.old_voters;
        names.insert(old.id.into(), Arc::clone(&old.name));
        names.retain(|id, name| voters.contains_key(id) && !is_upgraded(name));
        if names.is_empty() || 2 * names.len() < voters.len() {
            return None;
        }
        let names = Vec::from_iter(names.values().cloned()).join(", ");
        Some(format!(
            "its cluster needs servers with a release before 0.4.0: {names}. Start it with its former binary, and \
             first upgrade all agents to 0.4.0. Or stop them all, and then upgrade them"
        ))
    }
}
