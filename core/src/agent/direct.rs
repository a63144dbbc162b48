//! Access without HTTP, for simulators and tests.

use tribune_base::id::{LogId, ServerId};
use tribune_base::time::Instant;
use tribune_gossip::Member;
use tribune_local::LocalServices;
use tribune_raft as raft;
use tribune_state::Store;

use super::Agent;
use super::role::Role;
use crate::cx::calls::Origin;
use crate::server::Server;
use crate::view::render::RequestId;
use crate::wire::rpc::CallId;

impl Agent {
    fn server(&self) -> &Server {
        self.role.server().expect("the agent is a client agent")
    }

    /// The Raft state of this server.
    ///
    /// # Panics
    ///
    /// The agent is a client agent.
    pub fn raft(&self) -> &raft::Node {
        self.server().raft()
    }

    /// The replicated state, as far as this server has applied it.
    ///
    /// # Panics
    ///
    /// The agent is a client agent.
    pub fn store(&self) -> &Store {
        self.server().store()
    }

    /// Proposes a change of the Raft configuration.
    ///
    /// # Errors
    ///
    /// As [`raft::Node::propose_configuration`].
    ///
    /// # Panics
    ///
    /// The agent is a client agent.
    pub fn change_configuration(
        &mut self,
        now: Instant,
        change: raft::Change,
    ) -> Result<(), raft::ChangeError> {
        self.cx.advance(now);
        let server = self.role.server_mut().expect("the agent is a client agent");
        server.consensus_mut().change(&mut self.cx, change).map(drop)
    }

    /// Transfers the leadership to `to`, or to the voter with the most complete log.
    ///
    /// # Errors
    ///
    /// As [`raft::Node::transfer`].
    ///
    /// # Panics
    ///
    /// The agent is a client agent.
    pub fn transfer(
        &mut self,
        now: Instant,
        to: Option<ServerId>,
    ) -> Result<(), raft::TransferError> {
        self.cx.advance(now);
        let server = self.role.server_mut().expect("the agent is a client agent");
        server.consensus_mut().update(&mut self.cx, |raft, now| raft.transfer(now, to))
    }

    /// Tells a running server that its log is [incomplete](crate::start::LogState::Incomplete).
    pub fn begin_repair(&mut self, lost: LogId) {
        if let Role::Server(server) = &mut self.role {
            server.consensus_mut().begin_repair(&mut self.cx, lost);
        }
    }

    /// Why the agent has [stopped](crate::Output::Stop), if another one has its id or its name.
    pub fn refusal(&self) -> Option<&str> {
        self.copies.refusal()
    }

    /// The services and checks that are registered with this agent.
    pub const fn local(&self) -> &LocalServices {
        self.local.services()
    }

    /// The members of the LAN pool.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.membership.lan().members()
    }

    /// Whether this server gets no answer from a member that its pool has as alive.
    pub fn is_unreachable(&self, name: &str) -> bool {
        self.membership.lan().is_unreachable(name)
    }

    /// Whether this agent waits for a call to compare its services with the catalog.
    pub fn is_comparison(&self, id: CallId) -> bool {
        matches!(self.cx.call_origin(id), Some(Origin::ReadCatalog(_)))
    }

    /// Whether a request is a blocking query that waits for a change of the data, and not for a leader or a
    /// quorum.
    pub fn is_parked(&self, id: RequestId) -> bool {
        self.cx.pending.is_parked(id)
    }

    /// The number of requests without a reply.
    pub fn waiting(&self) -> usize {
        self.cx.pending.len()
    }
}
