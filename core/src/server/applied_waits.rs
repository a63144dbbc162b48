//! Holds a [call](crate::wire::rpc::Call::AwaitApplied) until this server has applied what the leader has shown to the caller.

use std::collections::VecDeque;

use tribune_base::id::Index;
use tribune_base::time::Instant;

use crate::contract::output::Output;
use crate::cx::Cx;
use crate::wire::rpc::{APPLIED_HOLD, IncomingId, Reply};

/// The calls that wait, each with its index and its deadline, the oldest first.
#[derive(Debug, Default)]
pub(super) struct AppliedWaits(VecDeque<(IncomingId, Index, Instant)>);

impl AppliedWaits {
    pub(super) fn on_call(&mut self, cx: &mut Cx, id: IncomingId, index: Index, applied: Index) {
        if index <= applied || WAITS_MAX <= self.0.len() {
            respond(cx, id, applied);
        } else {
            self.0.push_back((id, index, cx.now() + APPLIED_HOLD));
        }
    }

    /// Answers the calls whose index or deadline is reached.
    pub(super) fn advance(&mut self, cx: &mut Cx, applied: Index) {
        self.0.retain(|&(id, index, deadline)| {
            let waits = applied < index && cx.now() < deadline;
            if !waits {
                respond(cx, id, applied);
            }
            waits
        });
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.0.front().map_or(Instant::NEVER, |it| it.2)
    }
}

fn respond(cx: &mut Cx, to: IncomingId, applied: Index) {
    cx.push(Output::Respond { to, result: Ok(Reply::Applied(applied)) });
}

/// Only a server that lags gets so many calls at once, and it promises no recent answers.
const WAITS_MAX: usize = 16_384;
