//! RI-17, addresses: a leader removes no server that is alive in its pool at its current address, unless an
//! operator says so. A server that moves keeps its vote.

use std::net::SocketAddr;

use tribune_base::id::ServerId;
use tribune_gossip::Status;
use tribune_raft::Change;

use super::{After, Report};

#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// The change that an operator has made in the current step.
    requested: Option<Change>,
}

impl Addresses {
    pub(crate) fn on_operator(&mut self, change: Change) {
        self.requested = Some(change);
    }

    /// Checks a change that a leader has proposed. `server_at` returns the server that really has an address.
    pub(crate) fn on_change(
        &mut self,
        report: &mut Report,
        it: &After<'_>,
        change: &Change,
        server_at: impl Fn(SocketAddr) -> Option<ServerId>,
    ) {
        if self.requested.take_if(|it| it == change).is_none()
            && let Change::Remove(id) = change
        {
            let mut alive = it.agent.members().filter(|it| it.status == Status::Alive);
            let member =
                alive.find(|it| ServerId::from(it.id) == *id && server_at(it.addr) == Some(*id));
            report.require(member.is_none(), "RI-17", || {
                format!(
                    "{} removes {id}, which is alive at {:?}",
                    it.id(),
                    member.map(|it| it.addr)
                )
            });
        }
    }
}
