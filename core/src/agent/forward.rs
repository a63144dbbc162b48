//! The requests of clients that other agents answer.

use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::time::{Duration, Instant};

use super::Agent;
use super::role::Role;
use crate::cx::calls::{Origin, Target};
use crate::cx::pending::{Pending, ServerRequest};
use crate::view::render::RequestId;
use crate::wire::rpc::{Call, Forward, Reply, Request, RpcError};

impl Agent {
    /// Forwards a request that may block for `wait`.
    pub(super) fn forward(&mut self, id: RequestId, forward: Forward, wait: Duration) {
        let Self { cx, membership, role, .. } = self;
        let unshared = match role {
            Role::Server(_) => Some(forward),
            Role::Client(client) => {
                client.tokens.on_forward(cx, &forward.request);
                if let Request::Dns(_) = forward.request
                    && let Some(deadline) = client.lookups.deadline_of_questions(cx)
                {
                    cx.pending.wait(id, Pending::Forwarded, Instant::NEVER);
                    let call = Call::Forward(forward);
                    return cx.call(call, Target::AnyServer, Origin::Client(id), deadline);
                }
                client.shared_queries.forward(cx, id, forward, wait)
            }
        };
        if let Some(forward) = unshared {
            cx.forward(id, forward, wait, |it| membership.address_of(it));
        }
    }

    /// Another agent has answered the call in the name of a client's request, or the call has failed. The flag says
    /// whether it was a read that was too slow.
    pub(super) fn on_forwarded(
        &mut self,
        id: RequestId,
        call @ (target, _): (&Target, bool),
        result: Result<Reply, RpcError>,
    ) {
        let mut result = result.and_then(Reply::into_response);
        // The indexes of another datacenter mean nothing here.
        if let (Ok(response), Target::Datacenter(_)) = (&mut result, target) {
            response.committed = None;
        }
        let Role::Client(client) = &mut self.role else { return self.pass_on(id, call, result) };
        match result.as_ref().map_or((None, None), |it| (it.committed, it.meta)) {
            (Some(index), _) => client.lookups.on_write(self.cx.now(), index),
            (None, Some(meta)) if *target == Target::Leader => {
                client.lookups.on_answer_of_leader(self.cx.now(), meta.index);
            }
            (None, meta) => client.lookups.on_answer(meta.map(|it| it.index)),
        }
        let Some(mut batch) = client.shared_queries.on_result(&mut self.cx, id) else {
            return self.pass_on(id, call, result);
        };
        // The later pieces of a long list belong to one client.
        let is_shared = !result.as_ref().is_ok_and(|it| it.next.is_some());
        let first = batch.members.pop_first();
        for &id in &batch.members {
            if is_shared {
                self.pass_on(id, call, result.clone());
            } else {
                batch.send(&mut self.cx, id);
            }
        }
        if let Some(id) = first {
            self.pass_on(id, call, result);
        }
    }

    fn pass_on(
        &mut self,
        id: RequestId,
        (target, was_slow): (&Target, bool),
        result: Result<Response, RpcError>,
    ) {
        let Self { cx, role, .. } = self;
        // The client may have cancelled its request.
        let Some(pending) = cx.pending.take(id) else { return };
        match (result, pending, role.server_mut()) {
            (Ok(response), ..) => cx.reply(id, response),
            (Err(_), ..) if was_slow => cx.fail(id, Error::ReadTimeout),
            // The next leader may answer.
            (Err(error), Pending::ForwardedOperatorCall(call), Some(server))
                if !error.maybe_executed() && !error.is_final() =>
            {
                server.hold(cx, id, ServerRequest::OperatorCall(call));
            }
            (Err(error), ..) => cx.fail(id, cx.client_error(target, error)),
        }
    }
}
