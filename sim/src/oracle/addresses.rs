//! RI-17, addresses: a leader removes no server that is alive in its pool at its current address, unless an
//! operator or the server says so, or it has lost its disk. A server that moves keeps its vote.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tribune_base::id::ServerId;
use tribune_core::rpc::Call;
use tribune_gossip::Status;
use tribune_raft::Change;

use super::{After, Report, host_of};

#[derive(Debug, Default)]
pub(crate) struct Addresses {
    /// The change that an operator has made in the current step.
    requested: Option<Change>,
    /// A server for each request in which it has asked for its own removal.
    leaving: Vec<ServerId>,
    /// The numbers of the servers that have lost a disk.
    wiped: BTreeSet<usize>,
}

impl Addresses {
    pub(crate) fn on_operator(&mut self, change: Change) {
        self.requested = Some(change);
    }

    pub(crate) fn on_call(&mut self, from: ServerId, call: &Call) {
        if matches!(call, Call::Leave { .. }) {
            self.leaving.push(from);
        }
    }

    pub(crate) fn on_new_disk(&mut self, server: usize) {
        self.wiped.insert(server);
    }

    /// Checks a change that a leader has proposed. `server_at` returns the server that really has an address.
    /// `is_empty` says whether a server runs without a log. It can tell the leader so before its gossip does.
    pub(crate) fn on_change(
        &mut self,
        report: &mut Report,
        it: &After<'_>,
        change: &Change,
        server_at: impl Fn(SocketAddr) -> Option<ServerId>,
        is_empty: impl Fn(usize) -> bool,
    ) {
        if self.requested.take_if(|it| it == change).is_none()
            && let Change::Remove(id) = change
        {
            if let Some(request) = self.leaving.iter().position(|it| it == id) {
                self.leaving.swap_remove(request);
                return;
            }
            let was_wiped = self.wiped.contains(&host_of(*id));
            let alive = it.agent.members().filter(|it| it.status == Status::Alive);
            let mut alive = alive.filter(|it| {
                !(was_wiped && (it.tags.contains_key("fresh") || is_empty(host_of(*id))))
            });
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
