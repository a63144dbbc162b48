//! The agent while it asks whether it is a copy, and its part in [`identity`](crate::identity).

use std::net::SocketAddr;

use tribune_base::id::ClusterId;
use tribune_gossip::Sighting;

use super::Agent;
use crate::input::Input;
use crate::membership::join::Source;
use crate::pending::RequestId;
use crate::pool_kind::PoolKind;
use crate::rpc::calls::{CallResult, Origin};
use crate::rpc::{Call, Origins};

/// What has arrived while the agent may not act. For its components, that time is like a pause of the process.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    inputs: Vec<Input>,
    results: Vec<CallResult>,
}

impl Agent {
    /// The first id of this agent's cluster. A recovery does not change it.
    pub const fn origin(&self) -> Option<ClusterId> {
        self.cx.origin
    }

    /// The clusters that this agent expects. The shell sends each call only to a peer of its
    /// [kinship](Call::kinship), because an address may have a new owner.
    pub const fn origins(&self) -> &Origins {
        self.cx.directory.origins()
    }

    /// Says that the configuration names addresses to join. Until the shell has looked them up, no other cluster can take
    /// this agent in.
    pub fn await_join_addresses(&mut self) {
        self.membership.set_join_addresses(&[]);
    }

    /// Whether the agent handles its inputs. At a new address, it first asks whether it still runs at the former one.
    pub const fn is_acting(&self) -> bool {
        self.copies.may_act()
    }

    /// Why the agent has [stopped](crate::Output::Stop), if it is a copy of another one. The text has the remedy.
    pub fn refusal(&self) -> Option<&str> {
        self.copies.refusal()
    }

    /// Joins addresses from this source, or else those of an operator.
    pub(super) fn join(
        &mut self,
        id: RequestId,
        pool: PoolKind,
        addrs: Vec<SocketAddr>,
        source: Option<Source>,
    ) {
        let Self { cx, membership, home, .. } = self;
        if pool == PoolKind::Wan || source == Some(Source::Stored) {
            return membership.join(cx, pool, id, addrs);
        }
        if source.is_some() {
            membership.set_join_addresses(&addrs);
        }
        home.join(cx, membership, id, addrs, source.is_none());
    }

    /// Whether an input has to wait.
    pub(super) const fn postpones(&self, input: &Input) -> bool {
        !self.is_acting()
            && !matches!(
                input,
                Input::Response { .. }
                    | Input::Security(_)
                    | Input::Call { call: Call::Meet(_), .. }
            )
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

    /// Passes on the events that concern identity. Returns whether the other components may go on.
    pub(super) fn settle_identity(&mut self) -> bool {
        if !self.is_acting() {
            while let Some(result) = self.cx.poll_call_result() {
                if matches!(result.origin, Origin::Meeting(_)) {
                    self.on_call_result(result);
                } else {
                    self.backlog.results.push(result);
                }
            }
            if self.is_acting() {
                let Backlog { inputs, results } = std::mem::take(&mut self.backlog);
                for result in results {
                    self.on_call_result(result);
                }
                for input in inputs {
                    self.handle(self.cx.now(), input);
                }
            }
        }
        let Self { cx, membership, copies, home, .. } = self;
        while copies.may_act()
            && let Some(sighting) = membership.poll_sighting()
        {
            match sighting {
                Sighting::Copy(holder, other) => copies.on_sighting(cx, &holder, other),
                Sighting::Foreign(address, it) => home.on_stranger(cx, membership, address, it),
            }
        }
        copies.may_act()
    }
}

/// Beyond so many waiting inputs, packets and messages are dropped.
const BACKLOG_MAX: usize = 1_024;
