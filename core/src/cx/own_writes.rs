//! The writes that this agent has taken, until their clients have a reply.

use std::collections::BTreeSet;

use tribune_api::endpoint::Kind;
use tribune_api::error::Error;
use tribune_api::plan::Write;
use tribune_base::bug;
use tribune_base::id::Uuid;
use tribune_base::id_map::IdMap;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::receipt::{Arrival, INQUIRY_MAX, Mark};

use super::stalls::Timing;
use crate::contract::call::{Call, inquiry_entry};
use crate::contract::reply::{Reply, Restart};
use crate::view::render::RequestId;
use crate::wire::rpc::{Forward, Request};
use crate::wire::tracking::{
    NUMBERS_OF_WAIT, TRANSIT_MAX, Tracking, agent_of, first_number_at, lane_of, ratchet,
};

/// Stands between the clients and the components that execute their writes. The first call for a write has the id of
/// its client. Each later one has its own, so that a late result of an earlier call finds no request.
#[derive(Debug)]
pub(crate) struct OwnWrites {
    /// Each lane, with the write that uses it.
    lanes: Vec<(Uuid, Option<Box<OwnWrite>>)>,
    /// Invariant: the positions of the lanes without a write.
    free: Vec<usize>,
    /// Invariant: the position of each write, by the id of its client and by that of its call.
    positions: IdMap<RequestId, usize>,
    /// Invariant: the `wake_at` of each write that has one.
    timers: BTreeSet<(Instant, usize)>,
    /// The lane of the agent's own services and checks.
    sync_lane: Uuid,
    entropy: Secret<Uuid>,
    last_number: u64,
    /// Counts down, because the ids of the shell count up.
    last_call: RequestId,
    /// Until then, the wall clock seems to be behind that of the leader.
    distrusts_clock_until: Instant,
}

#[derive(Debug)]
struct OwnWrite {
    client: RequestId,
    /// The call in progress. `None`: the next one begins at `wake_at`.
    call: Option<RequestId>,
    original: Original,
    /// Of the last attempt. `None`: a server has refused it for that.
    tracking: Option<Tracking>,
    /// The error of the last attempt, while its outcome is open.
    doubt: Option<Error>,
    arrived: Instant,
    /// Its client has not sent it before this time.
    earliest: Instant,
    /// Unlike the agent's own clock, this one goes on while the machine is suspended.
    began: WallTime,
    deadline: Instant,
    wake_at: Instant,
}

/// The call of a client.
#[derive(Debug)]
enum Original {
    Write(Write),
    /// With the time that it may wait for a lock.
    Forward(Forward, Duration),
}

/// What the agent has to do for a write.
#[derive(Debug)]
#[allow(clippy::large_enum_variant)] // It exists only for a moment.
pub(crate) enum Next {
    /// Execute this call.
    Execute(RequestId, Call),
    /// Cancel the client's request, and tell it this.
    GiveUp(RequestId, Error),
}

impl OwnWrites {
    pub(crate) fn new(mut entropy: Uuid) -> Self {
        Self {
            lanes: Vec::new(),
            free: Vec::new(),
            positions: IdMap::default(),
            timers: BTreeSet::new(),
            sync_lane: ratchet(&mut entropy),
            entropy: Secret(entropy),
            last_number: 0,
            last_call: RequestId(u64::MAX),
            distrusts_clock_until: Instant::START,
        }
    }

    /// Takes the write of a client, which waits until `deadline`. Returns the call to execute instead.
    pub(crate) fn begin(
        &mut self,
        client: RequestId,
        call: Call,
        timing: Option<Timing>,
        (now, began): (Instant, WallTime),
        mut deadline: Instant,
    ) -> Call {
        let original = if let Call::Write(write) = &call {
            Original::Write(write.clone())
        } else if let Call::Forward { forward, wait } = &call {
            deadline = deadline + *wait;
            Original::Forward(forward.clone(), *wait)
        } else {
            return call;
        };
        let at = self.free.pop().unwrap_or_else(|| {
            let lane = lane_of(agent_of(self.sync_lane), ratchet(&mut self.entropy.0));
            self.lanes.push((lane, None));
            self.lanes.len() - 1
        });
        debug_assert!(self.lanes[at].1.is_none(), "a lane has two writes at once");
        let mut tracking = self.next_attempt(at, &original, began);
        if let Some(timing) = timing.filter(|_| !original.waits_for_lock()) {
            tracking.mark.arrival = Some(self.arrival(timing, tracking.mark.number, now, began));
        }
        let (arrived, earliest) = timing.map_or((now, now), |it| (it.arrived, it.earliest));
        self.lanes[at].1 = Some(Box::new(OwnWrite {
            client,
            call: Some(client),
            original,
            tracking: Some(tracking),
            doubt: None,
            arrived,
            earliest,
            began,
            deadline,
            wake_at: Instant::NEVER,
        }));
        self.positions.insert(client, at);
        self.check_invariants();
        tracking.mark.add_wait(now.since(arrived));
        tracking.attach(call)
    }

    /// Describes the arrival of a write whose first attempt has this number.
    fn arrival(&self, timing: Timing, number: u64, now: Instant, wall: WallTime) -> Arrival {
        let Timing { arrived, earliest, overtaken_since } = timing;
        let wall_at = |it| wall - now.since(it);
        let trusts_clock = self.distrusts_clock_until <= now;
        Arrival {
            number: if arrived == now { number } else { first_number_at(wall_at(arrived)) },
            earliest: trusts_clock.then(|| wall_at(earliest)),
            waited_ms: 0,
            overtaken_from: overtaken_since.map(|it| first_number_at(wall_at(it))),
        }
    }

    /// The mark for the next changes of the agent's own rows.
    pub(crate) fn mark_sync(&mut self, wall: WallTime) -> Mark {
        self.next_mark(self.sync_lane, 1, wall)
    }

    /// Takes a block of `count` numbers.
    fn next_mark(&mut self, lane: Uuid, count: u64, wall: WallTime) -> Mark {
        // With the clock, numbers also grow after a virtual machine was reset to an earlier state of its memory.
        let number = (self.last_number + 1).max(first_number_at(wall)).next_multiple_of(count);
        self.last_number = number + count - 1;
        Mark { lane, number, is_inquiry: false, arrival: None }
    }

    fn next_attempt(&mut self, at: usize, original: &Original, wall: WallTime) -> Tracking {
        let needs_seed = matches!(original, Original::Forward(Forward { request: Request::Http(it), .. }, _)
            if it.route().kind != Kind::Key);
        let count = if original.waits_for_lock() { NUMBERS_OF_WAIT } else { 1 };
        Tracking {
            mark: self.next_mark(self.lanes[at].0, count, wall),
            seed: needs_seed.then(|| Secret(ratchet(&mut self.entropy.0))),
        }
    }

    /// The call `id` has ended. Returns the client that gets `result`, or `None` if its write goes on.
    pub(crate) fn on_result(
        &mut self,
        (now, wall): (Instant, WallTime),
        id: RequestId,
        result: &mut Result<Reply, Error>,
    ) -> Option<RequestId> {
        let Some(at) = self.positions.get(id).copied() else { return Some(id) };
        let write = self.lanes[at].1.as_mut().expect("a position belongs to a write");
        let client = write.client;
        debug_assert!(id == client || write.call == Some(id), "an earlier call has a position");
        let Some(pause) = write.on_result(wall, result) else {
            // The leader takes a write for late that has only just arrived.
            if matches!(result, Err(Error::Superseded)) && now < write.earliest + TRANSIT_MAX {
                self.distrusts_clock_until = now + DISTRUST;
            }
            self.remove(client);
            return Some(client);
        };
        if id != client {
            self.positions.remove(id);
        }
        self.timers.remove(&(write.wake_at, at));
        (write.call, write.wake_at) = (None, write.deadline.min(now + pause));
        self.timers.insert((write.wake_at, at));
        None
    }

    /// The next thing that is due.
    pub(crate) fn poll(&mut self, (now, wall): (Instant, WallTime)) -> Option<Next> {
        let (_, at) = *self.timers.first().filter(|it| it.0 <= now)?;
        self.timers.pop_first();
        let mut write = self.lanes[at].1.take().expect("a timer belongs to a write");
        let next = if write.deadline <= now {
            Next::GiveUp(write.client, write.doubt.take().unwrap_or(Error::Timeout))
        } else {
            if let (None, Some(tracking)) = (&write.doubt, &mut write.tracking) {
                let arrival = tracking.mark.arrival;
                *tracking = self.next_attempt(at, &write.original, wall);
                tracking.mark.arrival = arrival;
            }
            self.last_call.0 -= 1;
            (write.call, write.wake_at) = (Some(self.last_call), write.deadline);
            self.positions.insert(self.last_call, at);
            self.timers.insert((write.wake_at, at));
            Next::Execute(self.last_call, write.next_call(now))
        };
        self.lanes[at].1 = Some(write);
        self.check_invariants();
        Some(next)
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.timers.first().map_or(Instant::NEVER, |it| it.0)
    }

    /// Forgets the write of a client. Returns the id of its call, if that is another one.
    pub(crate) fn remove(&mut self, client: RequestId) -> Option<RequestId> {
        let at = self.positions.remove(client)?;
        let write = self.lanes[at].1.take()?;
        self.free.push(at);
        self.timers.remove(&(write.wake_at, at));
        write.call.filter(|it| *it != client).inspect(|it| _ = self.positions.remove(*it))
    }

    /// Whether a write has needed more than one call, and has no result yet.
    pub(crate) fn is_recovering(&self) -> bool {
        !self.timers.is_empty()
    }

    fn check_invariants(&self) {
        let writes = self.lanes.len() - self.free.len();
        debug_assert!(self.timers.len() <= writes, "a timer has no write");
        debug_assert!(
            (writes..=2 * writes).contains(&self.positions.len()),
            "the positions do not fit the writes"
        );
    }
}

impl OwnWrite {
    /// Returns the pause before the next call. `None`: the client gets `result`.
    fn on_result(&mut self, wall: WallTime, result: &mut Result<Reply, Error>) -> Option<Duration> {
        self.tracking?;
        // This has room for the 30 seconds of a write, and for a clock that jumps ahead by a minute.
        let is_recent = wall <= self.began + INQUIRY_MAX * 3 / 4;
        match (self.doubt.take(), &*result) {
            (None, Err(it @ (Error::LeadershipLost | Error::ServerLost | Error::Timeout))) => {
                let repeats = self.original.repeats_entry_by_mistake()
                    || self.original.repeats_request_by_mistake();
                self.doubt = (!repeats).then(|| it.clone());
            }
            (None, Err(Error::NeedsUpgrade)) => self.tracking = None,
            (Some(_), Err(Error::NotExecuted) | Ok(Reply::Restart(Restart::Refused)))
                if is_recent && !bug!(X04) => {}
            (
                Some(doubt),
                Err(Error::NotExecuted | Error::NeedsUpgrade | Error::Evicted)
                | Ok(Reply::Restart(_)),
            ) => {
                *result = Err(doubt);
                return None;
            }
            // The next inquiry waits for the new leader, so it needs no pause.
            (doubt @ Some(_), Err(Error::LeadershipLost)) => self.doubt = doubt,
            (Some(doubt), Err(_)) => {
                self.doubt = Some(doubt);
                return Some(INQUIRY_PAUSE);
            }
            (None, _) | (Some(_), Ok(_)) => return None,
        }
        Some(Duration::ZERO)
    }

    fn next_call(&self, now: Instant) -> Call {
        let is_inquiry = self.doubt.is_some();
        debug_assert!(self.tracking.is_some() || !is_inquiry, "an inquiry would repeat its write");
        let call = match &self.original {
            Original::Write(it) if is_inquiry => inquiry_entry(it.answer, it.pretty),
            Original::Write(it) => Call::Write(it.clone()),
            Original::Forward(it, wait) => Call::Forward { forward: it.clone(), wait: *wait },
        };
        let Some(mut tracking) = self.tracking else { return call };
        tracking.mark.is_inquiry = is_inquiry;
        tracking.mark.add_wait(now.since(self.arrived));
        tracking.attach(call)
    }
}

impl Original {
    const fn waits_for_lock(&self) -> bool {
        matches!(self, Self::Forward(_, wait) if !wait.is_zero())
    }

    /// Planted bug: an entry that may have been executed is sent again.
    fn repeats_entry_by_mistake(&self) -> bool {
        bug!(K12) && matches!(self, Self::Write(_))
    }

    /// Planted bug: the same for a forwarded request.
    fn repeats_request_by_mistake(&self) -> bool {
        bug!(D04) && matches!(self, Self::Forward(..))
    }
}

/// A clock that is behind costs one refused attempt in this time.
const DISTRUST: Duration = Duration::from_secs(60);

/// The pause after an inquiry that has failed.
const INQUIRY_PAUSE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests;
