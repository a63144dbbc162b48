//! How a server that leaves gets itself removed from the Raft configuration.
//!
//! The server repeats [`Call::Leave`] until the leader confirms the removal.

use tribune_api::http::Response;
use tribune_base::bug;
use tribune_base::time::Instant;

use super::RETRY;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::server::consensus::Consensus;
use crate::wire::rpc::{Call, RpcError};

/// The progress of this server's removal.
#[derive(Debug)]
pub(super) struct Removal {
    state: State,
    /// Why the last call has not confirmed the removal.
    refusal: Option<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    /// The next call is due at this time.
    Due(Instant),
    Requested,
    /// The leader has removed this server, which may not have received the entry.
    Confirmed,
}

impl Removal {
    pub(super) const fn new(now: Instant) -> Self {
        Self { state: State::Due(now), refusal: None }
    }

    /// Whether no other server relies on this one.
    pub(super) fn is_done(&self, cx: &Cx, consensus: &Consensus) -> bool {
        self.state == State::Confirmed || is_last(cx, consensus) || bug!(M14)
    }

    /// Asks the leader, if that is due. A server that was removed earlier knows no leader, so it asks all servers.
    pub(super) fn request(&mut self, cx: &mut Cx, consensus: &Consensus, deadline: Instant) {
        if !matches!(self.state, State::Due(at) if at <= cx.now()) || bug!(M16) {
            return;
        }
        let target = match consensus.other_leader() {
            Some(_) => Target::Leader,
            None => Target::AnyServer,
        };
        let call = Call::Leave { server: consensus.raft().id(), cluster: consensus.cluster() };
        self.state = State::Requested;
        cx.call(call, target, Origin::Removal, deadline.min(cx.now() + RETRY * 40));
    }

    /// A call has ended.
    pub(super) fn on_result(&mut self, cx: &Cx, result: Result<Response, RpcError>) {
        if self.state == State::Confirmed {
            return;
        }
        self.state = State::Due(cx.now() + RETRY);
        match result {
            Ok(it) if it.status == 200 => self.state = State::Confirmed,
            Ok(it) => self.refusal = Some(String::from_utf8_lossy(&it.body).into_owned()),
            Err(error) if error.is_final() => self.refusal = Some(error.to_string()),
            Err(_) => {}
        }
    }

    /// Why the server is not removed, for the operator.
    pub(super) fn failure(&self, consensus: &Consensus) -> String {
        let raft = consensus.raft();
        match &self.refusal {
            Some(text) => text.clone(),
            None if raft.is_leader() => "no other voter has taken over the leadership".to_owned(),
            None => "no leader has confirmed the removal, which may still take effect".to_owned(),
        }
    }
}

/// Whether there is no cluster besides this server. It cannot remove itself then, and need not.
fn is_last(cx: &Cx, consensus: &Consensus) -> bool {
    let (configuration, own) = (consensus.raft().configuration(), consensus.raft().id());
    let mut staying =
        cx.directory.own_servers().filter(|(_, it)| it.is_alive() && !it.tags().leaving);
    if configuration.voters.is_empty() {
        // A server that has lost its log may still have a vote.
        return staying.all(|(_, it)| it.tags().cluster.is_none());
    }
    let mut voters = configuration.members().filter(|it| configuration.is_voter(*it));
    voters.all(|it| it == own) && staying.all(|(id, _)| !configuration.is_member(id))
}
