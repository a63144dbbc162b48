//! Which calls of a client agent go straight to the leader, while [a follower permits that](crate::client::leader_watch).
//!
//! | Call | Goes to the leader | Because |
//! | --- | --- | --- |
//! | a write with a receipt, a change of the agent's own rows, a default read | yes | the follower would ask the leader |
//! | a stale read, a DNS question, a comparison of the agent's own rows | no | it must not depend on the leader. It waits until the follower has applied what the leader has shown |
//! | a blocking query, a wait for a lock, a request for another datacenter | no | it would only cost the leader |
//! | a write without a receipt | no | the agent could not take it away from a leader that hangs |

use std::sync::Arc;

use tribune_api::endpoint::Listing;
use tribune_api::query_pairs;
use tribune_base::bug;
use tribune_base::id::{Index, ServerId};
use tribune_base::time::Instant;

use super::directory::ServerDirectory;
use crate::wire::rpc::{APPLIED_HOLD, Call, Forward, Reply, Request};

/// The way of a client agent to the leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderRoute {
    /// `None`: all calls go to the agent's usual server.
    pub(super) leader: Option<ServerId>,
    /// The greatest index in the leader's answers, until the agent's usual server has applied it.
    shown: Option<Index>,
    /// From then on, only a server that lags can lack it.
    shown_until: Instant,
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
        let leader = self.leader.filter(|_| need == Need::Leader)?;
        Some((leader, Arc::clone(servers.healthy_address(now, leader)?)))
    }

    /// The index that a server has to apply before it gets such a call.
    pub(super) fn barrier(&self, now: Instant, need: Need) -> Option<Index> {
        self.shown.filter(|_| need == Need::Recent && now < self.shown_until && !bug!(V30))
    }

    /// The leader has answered a call. Returns whether the answer shows an index of this datacenter.
    pub(super) fn on_answer(&mut self, now: Instant, call: &Call, reply: &Reply) -> bool {
        let index = if let Reply::Response(response) = reply {
            response
                .committed
                .or_else(|| Some(response.meta.filter(|_| reads_own_rows(call))?.index))
        } else if let Reply::Committed(all) = reply {
            all.iter().flatten().map(|it| it.index).max()
        } else {
            None
        };
        if index.is_some() {
            self.shown = index.max(self.shown.filter(|_| now < self.shown_until));
            self.shown_until = now + APPLIED_HOLD;
        }
        index.is_some()
    }

    /// The agent's usual server has applied this index.
    pub(super) fn on_applied(&mut self, index: Index) {
        self.shown.take_if(|it| *it <= index);
    }
}

/// Whether a call reads keys or the catalog. A server may get other answers, with their indexes, from another datacenter.
fn reads_own_rows(call: &Call) -> bool {
    let Call::Forward(Forward { request: Request::Http(request), .. }) = call else { return false };
    !matches!(request.route().cached, None | Some(Listing::Intentions | Listing::Execution))
}
