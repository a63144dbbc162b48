//! Which calls of a client agent go straight to the leader, while [a follower permits that](crate::client::leader_watch).
//!
//! | Call | Goes to the leader | Because |
//! | --- | --- | --- |
//! | a write with a receipt, a change of the agent's own rows, a default read | yes | the follower would ask the leader |
//! | a stale read, a DNS question, a comparison of the agent's own rows | for a second after one of those | the follower may lack what the leader has shown |
//! | a blocking query, a wait for a lock, a request for another datacenter | no | it would only cost the leader |
//! | a write without a receipt | no | the agent could not take it away from a leader that hangs |

use std::sync::Arc;

use tribune_api::query_pairs;
use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::{Duration, Instant};

use super::directory::ServerDirectory;
use crate::wire::rpc::{Call, Forward, Request};

/// The way of a client agent to the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderRoute {
    /// `None`: all calls go to the agent's usual server.
    pub(super) leader: Option<ServerId>,
    /// Until then, the followers may lack what the leader has shown.
    ahead_until: Instant,
    /// The number of calls so far that are faster at the leader.
    pub(super) demand: u64,
}

/// What a call for any server needs from the leader.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Need {
    /// The leader executes or confirms it.
    Leader,
    /// It must show at least what the leader has shown to this agent.
    Recent,
    /// Nothing that is worth the leader's time.
    Nothing,
}

impl Need {
    /// `blocks`: the request may wait for a change or a lock.
    pub(super) fn of(call: &Call, blocks: bool, datacenter: &str) -> Self {
        let Call::Forward(Forward { request, .. }) = call else {
            return if matches!(call, Call::Sync { .. }) {
                Self::Leader
            } else if matches!(call, Call::ReadNode(..)) {
                Self::Recent
            } else {
                Self::Nothing
            };
        };
        let query = match request {
            Request::Http(it) if !it.changes() => &it.query,
            Request::Tracked(it) => &it.0.query,
            Request::Dns(_) => return Self::Recent,
            Request::Http(_)
            | Request::Query(_)
            | Request::Report
            | Request::ReportFor(_)
            | Request::Survey(_)
            | Request::Page(_) => return Self::Nothing,
        };
        let mut need = if blocks { Self::Nothing } else { Self::Leader };
        for (name, value) in query_pairs(query) {
            if name == "dc" && value != datacenter {
                return Self::Nothing;
            } else if matches!(name, "stale" | "max_stale") && matches!(request, Request::Http(_)) {
                need = Self::Recent;
            }
        }
        need
    }
}

impl LeaderRoute {
    /// The leader and its address, if such a call goes there.
    pub(super) fn pick(
        &self,
        now: Instant,
        servers: &ServerDirectory,
        need: Need,
    ) -> Option<(ServerId, Arc<str>)> {
        let leader = self.leader?;
        let is_direct = match need {
            Need::Leader => true,
            Need::Recent => now < self.ahead_until && !bug!(V30),
            Need::Nothing => false,
        };
        let address = servers.healthy_address(now, leader).filter(|_| is_direct)?;
        Some((leader, Arc::clone(address)))
    }

    /// The leader has answered such a call.
    pub(super) fn on_answer(&mut self, now: Instant, need: Need) {
        if need == Need::Leader {
            self.ahead_until = now + FOLLOWER_LAG_MAX;
        }
    }
}

/// A follower holds the response to a write for this time at most, until it has applied the write.
const FOLLOWER_LAG_MAX: Duration = Duration::from_secs(1);
