//! The agent while it asks whether it is a copy, and its part in [`identity`](crate::wire::identity).

use std::net::SocketAddr;

use tribune_base::id::ClusterId;
use tribune_gossip::Sighting;

use super::Agent;
use super::role::Role;
use crate::common::copies::Process;
use crate::contract::call::{Call, Source};
use crate::contract::input::Input;
use crate::contract::reply::Restart;
use crate::cx::calls::{CallResult, Errand, Origin};
use crate::view::render::RequestId;
use crate::wire::identity::Meeting;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Origins, Peer, Reply, RpcError};

/// What has arrived while the agent may not act. For its components, that time is like a pause of the process.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    inputs: Vec<Input>,
    results: Vec<CallResult>,
    /// So many of the inputs have arrived before the settings of access control were last reloaded.
    outdated: usize,
}

impl Backlog {
    /// The settings of access control have changed, so the waiting reads have to be authorised again.
    pub(super) const fn outdate(&mut self) {
        self.outdated = self.inputs.len();
    }
}

impl Agent {
    /// The first id of this agent's cluster. A recovery does not change it.
    pub const fn origin(&self) -> Option<ClusterId> {
        self.cx.origin
    }

    /// The clusters that this agent expects. The shell sends each call only to a peer of its
    /// [kinship](crate::rpc::Call::kinship), because an address may have a new owner.
    pub const fn origins(&self) -> &Origins {
        self.cx.directory.origins()
    }

    pub(crate) fn expect_join_addresses(&mut self) {
        self.membership.await_join_addresses();
    }

    /// Whether the agent handles its inputs. At a new address, it first asks whether it still runs at the former one.
    /// Before a recovery, it asks the other servers.
    pub const fn is_acting(&self) -> bool {
        self.copies.may_act() && !matches!(self.role.server(), Some(it) if it.is_recovery_open())
    }

    /// Joins addresses from this source, or else those of an operator.
    pub(super) fn join(
        &mut self,
        id: RequestId,
        pool: PoolKind,
        addrs: Vec<SocketAddr>,
        source: Option<Source>,
    ) {
        let Self { cx, membership, .. } = self;
        if pool == PoolKind::Wan || source == Some(Source::Stored) {
            return membership.join(cx, pool, id, addrs);
        }
        if source.is_some() {
            membership.set_join_addresses(&addrs);
        }
        if let Role::Client(client) = &mut self.role {
            return client.home.join(cx, membership, id, addrs, source.is_none());
        }
        membership.set_told(&addrs);
        membership.join(cx, pool, id, addrs);
    }

    pub(super) fn postpone(&mut self, input: Input) {
        let may_be_lost = matches!(input, Input::Packet { .. } | Input::Message { .. });
        if !may_be_lost || self.backlog.inputs.len() < BACKLOG_MAX {
            self.backlog.inputs.push(input);
        }
    }

    /// Whether this server could lead the followers of its original, if it were a copy.
    pub(super) fn withholds_raft_messages(&self) -> bool {
        self.copies.has_just_moved(self.cx.now())
            && self.raft().configuration().is_lone_voter(self.raft().id())
    }

    /// This process, for a comparison with another one of its node.
    fn process(&self) -> Process {
        let is_stopping = self.leave.is_some();
        let server = match &self.role {
            Role::Server(server) => server,
            Role::Client(client) => {
                let incarnation = client.moves.incarnation();
                return Process { incarnation, lineage: None, term: None, is_stopping, view: None };
            }
        };
        // A lone voter writes its log by itself, also if it is a copy.
        let incarnation = server.incarnation(&self.cx, self.withholds_raft_messages());
        let (lineage, term) = (server.lineage(&self.local), server.raft().term());
        Process {
            incarnation,
            lineage: Some(lineage),
            term: Some(term),
            is_stopping,
            view: server.cluster_view(&self.cx),
        }
    }

    pub(super) fn ask_former_address(&mut self, waits: bool) {
        let own = self.process();
        self.copies.ask_former_address(&mut self.cx, &own, waits);
    }

    /// Asks the other servers, if this one has a `peers.json`.
    pub(super) fn check_recovery(&mut self) {
        if let Role::Server(server) = &mut self.role
            && server.raft().is_recovering()
            && server.check_recovery(&mut self.cx, &mut self.local)
        {
            self.announce();
        }
    }

    pub(super) fn on_recovery_reply(&mut self, reply: Option<Reply>) {
        if let Role::Server(server) = &mut self.role
            && server.on_recovery_reply(&mut self.cx, &mut self.local, reply)
        {
            // The backlog may have gossip, which gets the tags at once.
            self.announce();
        }
    }

    pub(super) fn handle_identity_timeout(&mut self) {
        let now = self.cx.now();
        if self.copies.poll_timeout() <= now {
            let own = self.process();
            self.copies.handle_timeout(&mut self.cx, &mut self.local, &own);
        }
        // The old process may have returned, and be about to elect a leader with a server that has missed the move.
        if self.is_acting() && self.role.server().is_some_and(|it| it.looks_for_leader(now)) {
            self.ask_former_address(false);
        }
    }

    /// The pool has another live member.
    pub(super) fn on_company(&mut self) {
        if !self.copies.has_joined() {
            let own = self.process();
            self.copies.on_joined(&mut self.cx, &own);
        }
    }

    pub(super) fn on_meeting(&mut self, peer: &Peer, meeting: &Meeting) -> Result<Reply, RpcError> {
        let own = self.process();
        self.copies.on_call(&mut self.cx, &mut self.local, &own, peer, meeting)
    }

    pub(super) fn on_meeting_reply(&mut self, errand: Errand, reply: Option<Reply>) {
        let own = self.process();
        self.copies.on_reply(&mut self.cx, &mut self.local, &own, errand, reply);
    }

    fn handle_backlog(&mut self) {
        let Backlog { inputs, results, outdated } = std::mem::take(&mut self.backlog);
        for result in results {
            self.on_call_result(result);
        }
        for (position, input) in inputs.into_iter().enumerate() {
            if let Input::Request { id, call: Call::Read { .. }, .. } = input
                && position < outdated
            {
                self.cx.reply(id, Restart::Outdated);
            } else {
                self.handle(self.cx.now(), input);
            }
        }
    }

    /// Passes on the events that concern identity. Returns whether the other components may go on.
    pub(super) fn settle_identity(&mut self) -> bool {
        if !self.is_acting() {
            while let Some(result) = self.cx.poll_call_result() {
                if matches!(result.origin, Origin::Meeting(_) | Origin::Recovery) {
                    self.on_call_result(result);
                } else {
                    self.backlog.results.push(result);
                }
            }
            if self.is_acting() {
                self.handle_backlog();
            }
        }
        while self.is_acting()
            && let Some(sighting) = self.membership.poll_sighting()
        {
            let own = self.process();
            let Self { cx, membership, copies, role, .. } = self;
            match (sighting, role) {
                (Sighting::Copy(holder, other), _) => copies.on_sighting(cx, &own, &holder, other),
                (Sighting::Foreign(address, it), Role::Server(server)) => {
                    server.strangers.insert(cx, address, it);
                }
                (Sighting::Foreign(address, it), Role::Client(client)) => {
                    client.home.on_stranger(cx, membership, address, it);
                }
                (Sighting::TooOld(it), Role::Server(server)) => {
                    if let Some(reason) = server.on_too_old(membership, &it) {
                        copies.stop(cx, &reason);
                    }
                }
                (Sighting::TooOld(_), Role::Client(_)) => {}
            }
        }
        self.is_acting()
    }
}

/// Beyond so many waiting inputs, packets and messages are dropped.
const BACKLOG_MAX: usize = 1_024;
