//! The agent's part in [exactly-once writes](crate::wire::tracking).

use tribune_api::plan::Write;
use tribune_base::id::Uuid;
use tribune_base::time::{Duration, Instant};
use tribune_state::Format;
use tribune_state::receipt::{INQUIRY_MAX, Mark};

use super::Agent;
use crate::contract::call::Call;
use crate::cx::own_writes::{Next, OwnWrites};
use crate::cx::pending::{PendingWrite, ServerRequest};
use crate::cx::stalls::Stalls;
use crate::view::render::RequestId;
use crate::wire::rpc::{Forward, Request};
use crate::wire::tracking::{TRANSIT_MAX, WriteOrder};

impl Agent {
    /// From now on, this agent finds out what became of a write that gets no response.
    pub(crate) fn enable_receipts(&mut self, entropy: Uuid) {
        self.cx.own_writes.get_or_insert_with(|| OwnWrites::new(entropy));
    }

    /// Notices that this agent did not run while a timer was due. It can stall between any two inputs of a step.
    pub(super) fn detect_stall(&mut self, now: Instant) {
        let last_step = self.cx.now();
        if last_step + TRANSIT_MAX < now && self.poll_timeout() + TRANSIT_MAX < now {
            self.cx.stalls.record(last_step..now);
        }
    }

    /// Returns the call to execute for a client. An agent that has forwarded it waits for `wait_max`.
    pub(super) fn track(
        &mut self,
        id: RequestId,
        mut call: Call,
        wait_max: Option<Duration>,
        order: WriteOrder,
    ) -> Call {
        if let (Call::Tracked(_, mark), WriteOrder::Since(arrived, _)) = (&mut call, order) {
            mark.add_wait(self.cx.now().since(arrived));
        }
        if !self.gets_receipt(&call) {
            return call;
        }
        let is_single = matches!(call, Call::Write(_)) && self.is_single_server();
        let cx = &mut self.cx;
        // A single server fails only together with the connections of its clients, so it marks only a delayed write, for
        // its order. A stall is no reason: it would make the server's own unmarked writes count as later ones.
        let stalls = if is_single { &Stalls::default() } else { &cx.stalls };
        let timing = stalls.timing(cx.now(), order);
        if is_single && timing.is_none_or(|it| it.earliest == cx.now()) {
            return call;
        }
        let deadline = cx.wait_deadline(cx.config().write_max.min(INQUIRY_MAX / 2), wait_max);
        let now = (cx.now(), cx.wall());
        match &mut cx.own_writes {
            Some(writes) => writes.begin(id, call, timing, now, deadline),
            None => call,
        }
    }

    /// Commits an entry, or an inquiry about one.
    pub(super) fn write(
        &mut self,
        id: RequestId,
        write: Write,
        mark: Option<Mark>,
        wait_max: Option<Duration>,
    ) {
        let (leader_deadline, held_since) = (self.cx.leader_deadline(wait_max), self.cx.now());
        let write = PendingWrite { write, mark, held_since, leader_deadline };
        self.start_request(id, ServerRequest::Write(write));
    }

    /// Whether a call is a write that can get a receipt.
    fn gets_receipt(&self, call: &Call) -> bool {
        if let Call::Forward { forward: Forward { request: Request::Http(it), recipient }, wait } =
            call
        {
            let waits_for_lock = !wait.is_zero() && it.as_request().changes();
            return (it.changes() || waits_for_lock) && self.cx.keeps_receipts(recipient);
        }
        let (Call::Write(_), Some(server)) = (call, self.role.server()) else { return false };
        Format::SECOND <= server.store().view().format()
            || Format::SECOND <= self.cx.announced_format()
    }

    fn is_single_server(&self) -> bool {
        let Some(server) = self.role.server() else { return false };
        let (raft, all) = (server.raft(), server.raft().configuration());
        raft.is_leader() && all.is_lone_voter(raft.id()) && all.non_voters.is_empty()
    }

    /// Continues the writes whose last call has left something to do. Returns whether there were any.
    pub(super) fn advance_writes(&mut self) -> bool {
        let mut any = false;
        while let Some(next) = self.cx.poll_own_write() {
            any = true;
            match next {
                Next::Execute(id, call) => self.execute(id, call, None, WriteOrder::Any),
                Next::GiveUp(client, error) => {
                    self.cancel(client);
                    self.cx.fail(client, error);
                }
            }
        }
        any
    }
}
