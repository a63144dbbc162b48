//! Lets a busy client agent send its requests straight to the leader, which saves the hop through a follower.
//!
//! ```text
//!   Idle ──requests──> asks its server ──a leader──> asks that one ──it leads──> uses it, and keeps asking its server
//!     ^                       │                            │                                  │
//!     └───────────────────────┴── no room, no leader, a failure, or no requests any more ─────┘
//! ```
//!
//! The follower [decides](crate::server::leader_watches) whether there is room, and holds the question until its answer
//! changes. So the agent learns of the loss of the leader as soon as the follower does, also if the leader only hangs.
//! [`LeaderRoute`](crate::cx::leader_route) says which calls take the shorter way.

use std::collections::BTreeSet;

use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};

use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::rpc::{Call, LEADER_HOLD, Reply, RpcError};

/// The questions of a client agent for the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderWatch {
    /// The follower that has the question, and the leader that it has named last.
    watch: Option<(ServerId, Option<ServerId>)>,
    /// The number of recent calls that are faster at the leader. It halves in each [`HALF_LIFE`].
    demand: u64,
    halves_at: Instant,
    /// The number of all such calls that `demand` has got.
    counted: u64,
    /// No watch begins before this time.
    idle_until: Instant,
}

impl LeaderWatch {
    /// Begins a watch if the agent has become busy.
    pub(crate) fn advance(&mut self, cx: &mut Cx) {
        if cx.leader_demand() == self.counted {
            return;
        }
        self.count(cx);
        if self.watch.is_none()
            && DEMAND_MIN <= self.demand
            && self.idle_until <= cx.now()
            && let Some((server, _)) = cx.directory.pick(cx.now(), &BTreeSet::new())
            && cx.directory.knows_leader_route(server)
        {
            self.watch = Some((server, None));
            self.ask(cx, server, None, Origin::LeaderWatch);
        }
    }

    fn count(&mut self, cx: &Cx) {
        if self.halves_at <= cx.now() {
            let halvings = 1 + cx.now().since(self.halves_at).as_secs() / HALF_LIFE.as_secs();
            self.demand >>= halvings.min(63);
            self.halves_at = cx.now() + HALF_LIFE;
        }
        self.demand += cx.leader_demand() - self.counted;
        self.counted = cx.leader_demand();
    }

    fn ask(&self, cx: &mut Cx, server: ServerId, known: Option<ServerId>, origin: Origin) {
        let call = Call::WatchLeader { known, demand: self.demand };
        cx.call(call, Target::Server(server), origin, cx.now() + LEADER_HOLD + REPLY_MAX);
    }

    /// The follower has answered, or the call has failed.
    pub(crate) fn on_watched(&mut self, cx: &mut Cx, result: &Result<Reply, RpcError>) {
        let Some((follower, known)) = self.watch else { return };
        self.count(cx);
        if let Ok(Reply::Leader(Some(leader))) = *result
            && leader != follower
            && known.is_none_or(|it| it == leader)
            && self.demand != 0
            && cx.directory.knows_leader_route(leader)
        {
            self.watch = Some((follower, Some(leader)));
            self.ask(cx, follower, Some(leader), Origin::LeaderWatch);
            // No request waits for a connection that a firewall may drop, and the leader learns that it is still used.
            self.ask(cx, leader, Some(leader), Origin::LeaderCheck(leader));
        } else if known.is_none() || !bug!(V31) {
            // The agents of a lost leader do not all arrive at the next one at once.
            let pause = if known.is_some() { RETURN_PAUSE } else { REFUSAL_PAUSE };
            (self.watch, self.idle_until) = (None, cx.now() + pause + cx.rng.up_to(pause));
            cx.set_leader_route(None);
        }
    }

    /// The server that the follower has named has answered, or the call has failed.
    pub(crate) fn on_checked(
        &self,
        cx: &mut Cx,
        server: ServerId,
        result: &Result<Reply, RpcError>,
    ) {
        if self.watch.is_some_and(|it| it.1 == Some(server)) {
            let leads = *result == Ok(Reply::Leader(Some(server)));
            cx.set_leader_route(leads.then_some(server));
        }
    }
}

/// With fewer recent requests, the connection to the leader would cost more than it saves.
const DEMAND_MIN: u64 = 8;
const HALF_LIFE: Duration = Duration::from_secs(10);

/// The least pauses after the end of a watch, and after a watch that has not begun. Each may be twice as long.
const RETURN_PAUSE: Duration = Duration::from_secs(1);
const REFUSAL_PAUSE: Duration = Duration::from_secs(5);

/// How long a server may take besides its wait. The connection notices a silent one sooner.
const REPLY_MAX: Duration = Duration::from_secs(5);
