//! What clients learn about locks. LK-4, mutual exclusion: a fencing token has one holder, later holders have
//! higher tokens, and no server withdraws a lock that its client knows of. LK-6: a request whose client no
//! longer waits keeps neither its place in the queue nor the lock.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::id::{Index, SessionId};
use tribune_core::RequestId;
use tribune_state::kv::LockRequest;

use super::model::State;
use super::{ClientRequest, Report};
use crate::time::SimTime;

#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// The fencing tokens that clients have received, by key, with the session and the time.
    tokens: BTreeMap<(Bytes, Index), (SessionId, SimTime)>,
    /// The keys and tokens of the locks that withdrawals have released.
    withdrawn: Vec<(Bytes, Index)>,
    waits: Vec<Wait>,
    /// The values of the requests whose wait ended without the lock, as their only server reported.
    timed_out: Vec<Bytes>,
}

/// A request for a lock that a server has taken.
#[derive(Debug)]
struct Wait {
    server: usize,
    id: RequestId,
    value: Bytes,
    /// `false` after the server has replied with a token, or has crashed.
    must_withdraw: bool,
}

impl Locks {
    pub(crate) fn on_wait(&mut self, server: usize, id: RequestId, request: &LockRequest) {
        self.waits.push(Wait { server, id, value: request.value.clone(), must_withdraw: true });
    }

    /// Records that a server sends a token, which may be lost on its way.
    pub(crate) fn on_granted(&mut self, server: usize, id: RequestId) {
        let waits = self.waits.iter_mut().filter(|it| it.server == server && it.id == id);
        waits.for_each(|it| it.must_withdraw = false);
    }

    pub(crate) fn on_crash(&mut self, server: usize) {
        self.waits
            .iter_mut()
            .filter(|it| it.server == server)
            .for_each(|it| it.must_withdraw = false);
    }

    /// Checks a token that a client receives, as a resource under the lock would.
    pub(super) fn on_token(&mut self, report: &mut Report, request: &ClientRequest, token: Index) {
        let key = Bytes::from(request.action.subject());
        let lock = (key.clone(), token);
        for ((_, other), (session, received)) in
            self.tokens.range(lock.clone()..(key, Index(u64::MAX)))
        {
            let is_valid = if *other == token {
                *session == request.session
            } else {
                request.sent <= *received
            };
            report.require(is_valid, "LK-4", || {
                format!(
                    "{request:?} got the token {token}, but {session} got {other} at {received}"
                )
            });
        }
        report.require(!self.withdrawn.contains(&lock), "LK-4", || {
            format!("{request:?} got the token {token} of a lock that was withdrawn")
        });
        self.tokens.entry(lock).or_insert((request.session, report.now));
    }

    /// Checks a request whose client learns that its wait has ended without the lock.
    pub(super) fn on_timed_out(
        &mut self,
        report: &mut Report,
        request: &ClientRequest,
        model: &State,
    ) {
        // A client agent may also have sent it to another server, which withdraws it later.
        if !request.forwarded {
            self.timed_out.push(request.value.clone());
            self.check_timed_out(report, model);
        }
    }

    pub(super) fn on_committed(&mut self, report: &mut Report, model: &State) {
        if let Some(lock) = &model.effects.withdrawn {
            report.require(!self.tokens.contains_key(lock), "LK-4", || {
                format!("the lock {lock:?} is withdrawn, although its client has the token")
            });
            self.withdrawn.push(lock.clone());
        }
        self.check_timed_out(report, model);
    }

    fn check_timed_out(&self, report: &mut Report, model: &State) {
        for request in requests(model) {
            report.require(!self.timed_out.contains(&request.value), "LK-6", || {
                format!("{request:?} waits or holds the lock, but its client got `false`")
            });
        }
    }

    /// Returns a request that is still in the state, although all its servers must and can withdraw it. Call
    /// this when no client waits.
    pub(crate) fn abandoned<'a>(
        &self,
        model: &'a State,
        is_connected: impl Fn(usize) -> bool,
    ) -> Option<&'a LockRequest> {
        requests(model).find(|request| {
            let mut waits = self.waits.iter().filter(|it| it.value == request.value);
            waits.all(|it| it.must_withdraw && is_connected(it.server))
        })
    }
}

/// Returns the requests that a withdrawal would affect.
fn requests(model: &State) -> impl Iterator<Item = &LockRequest> {
    model.waiters.iter().map(|it| &it.0).chain(&model.granted)
}
