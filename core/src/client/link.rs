//! The polls of a client agent: which server gets them and when, and what their replies prove.

use std::collections::BTreeSet;

use tribune_base::id::{ClusterId, Index, ServerId};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::catalog::Name;

use super::table::Table;
use crate::contract::saved_cache::{self, Confirmation};
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::directory::LAG_MAX;
use crate::view::shown::Contact;
use crate::wire::rpc::Call;
use crate::wire::subscription::{HOLD, LEASE, Poll, Renewal, Updates};

/// The connection of an agent's views with the servers.
#[derive(Debug, Default)]
pub(super) struct Link {
    pub(super) contact: Contact,
    /// The number of members in the pool. The more there are, the longer they take to return.
    pub(super) members: usize,
    pub(super) renewal: Renewal,
    /// The services without instances that the next poll reports.
    pub(super) missed: BTreeSet<Name>,
    /// After a start with a saved cache: until then, an agent that knows no server is still joining, and is not cut off.
    pub(super) joins_until: Instant,
    /// The server that knows the views.
    server: Option<ServerId>,
    /// The number of the last poll.
    sequence: u64,
    /// The last poll, until its reply.
    open: Option<Open>,
    /// While a lookup waits for the late reply to a renewal: when to poll again.
    grace_end: Option<Instant>,
    /// Only a poll with at least this number gives a lease.
    barrier: u64,
    /// Whether the last delivery was not complete.
    has_more: bool,
    /// The servers that have failed since the last delivery.
    tried: BTreeSet<ServerId>,
    /// The earliest time of the next poll. A lookup advances it, unless the agent is cut off.
    next_poll: Instant,
    /// The earliest time to leave a server that has no leader.
    next_move: Instant,
    cluster: Option<ClusterId>,
    /// The greatest index of a delivery or a write. A server that is behind it confirms nothing.
    floor: Index,
    /// The date of the restored views, until a server confirms them.
    restored_at: Option<WallTime>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Open {
    server: ServerId,
    sequence: u64,
    sent: Instant,
    is_held: bool,
    /// For a renewal: when its reply is due.
    reply_at: Option<Instant>,
}

impl Link {
    /// Sends the next poll, if it is due. `is_urgent`: a lookup waits for it.
    pub(super) fn poll(&mut self, cx: &mut Cx, table: &mut Table, is_urgent: bool) {
        let now = cx.now();
        let reply_at = self.open.and_then(|it| it.reply_at).filter(|it| is_urgent && *it <= now);
        self.grace_end = reply_at.map(|it| it + Renewal::GRACE).filter(|it| now < *it);
        let is_due = match self.open {
            Some(open) => is_urgent && open.is_held && self.grace_end.is_none(),
            None => self.next_poll <= now || is_urgent && !self.contact.is_cut_off,
        };
        if !is_due {
            return;
        }
        if self.is_joining(cx) {
            self.next_poll = self.joins_until;
            return;
        }
        let Some((server, _)) = cx.directory.pick(now, &self.tried) else {
            self.cut_off();
            (self.open, self.server) = (None, None);
            self.tried.clear();
            self.next_poll = now + RETRY + cx.rng.up_to(RETRY + self.spread());
            return;
        };
        self.sequence += 1;
        let (sequence, is_first) = (self.sequence, self.server.replace(server) != Some(server));
        let is_held = !(is_first || is_urgent || self.has_more);
        let longest = if self.contact.has_leader { HOLD } else { LEADERLESS_HOLD };
        let hold = match self.renewal.hold(now) {
            _ if !is_held => Duration::ZERO,
            Some(hold) => hold,
            None => longest - cx.rng.up_to(longest / 4),
        };
        if is_first {
            table.find_secrets(cx.acl());
        }
        let (views, dropped) = table.report(is_first, self.contact.through);
        let missed = std::mem::take(&mut self.missed).iter().map(ToString::to_string).collect();
        let missed = Some(missed).filter(|it: &Vec<_>| !it.is_empty());
        let (cluster, floor) = (self.cluster, self.floor);
        let poll = Poll { sequence, is_first, hold, cluster, floor, views, dropped, missed };
        self.open = Some(Open {
            server,
            sequence,
            sent: now,
            is_held,
            reply_at: poll.is_renewal().then(|| now + hold),
        });
        let (target, origin) = (Target::Server(server), Origin::Poll(sequence));
        cx.call(Call::Poll(Box::new(poll)), target, origin, now + hold + REPLY_MAX);
    }

    pub(super) fn is_joining(&self, cx: &Cx) -> bool {
        cx.now() < self.joins_until && !cx.directory.knows_own_server()
    }

    /// What a server has last said about the views.
    pub(super) fn confirmation(&self, cx: &Cx) -> Confirmation {
        let at = self.restored_at.unwrap_or_else(|| cx.wall() - self.contact.age(cx.now()));
        Confirmation { cluster: self.cluster, through: self.contact.through, at }
    }

    /// Continues with views that a server has confirmed before this agent started.
    pub(super) fn restore(&mut self, cx: &Cx, Confirmation { cluster, through, at }: Confirmation) {
        let lag = saved_cache::age(at, cx.wall());
        self.contact = Contact { through, confirmed_at: cx.now(), lag, ..Contact::default() };
        (self.cluster, self.floor, self.restored_at) = (cluster, through, Some(at));
    }

    /// The wall clock may show that the restored views are older than it seemed.
    pub(super) fn follow_clock(&mut self, cx: &Cx) {
        let age = self.restored_at.map(|it| saved_cache::age(it, cx.wall())).unwrap_or_default();
        self.contact.lag += age.saturating_sub(self.contact.age(cx.now()));
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        if self.open.is_some() { self.grace_end.unwrap_or(Instant::NEVER) } else { self.next_poll }
    }

    /// Takes the poll with this number. `None`: a later one has replaced it.
    pub(super) fn close(&mut self, sequence: u64) -> Option<Open> {
        self.open.take_if(|it| it.sequence == sequence)
    }

    /// A server has answered a poll.
    pub(super) fn on_updates(&mut self, cx: &mut Cx, open: Open, updates: &Updates) {
        let &Updates { cluster, index, is_complete, held, lag, has_leader, .. } = updates;
        let now = cx.now();
        (self.cluster, self.floor, self.has_more) = (cluster, self.floor.max(index), !is_complete);
        self.tried.clear();
        self.next_poll = now;
        if is_complete {
            let confirmed_at = now.min(open.sent + held);
            let lease_until = (self.barrier <= open.sequence).then_some(confirmed_at + LEASE);
            let (through, is_cut_off) = (index, false);
            self.restored_at = None;
            self.contact =
                Contact { through, confirmed_at, lag, lease_until, has_leader, is_cut_off };
        } else if self.contact.through != Index(0) {
            self.contact.has_leader = has_leader;
        }
        // The server may be cut off from the others.
        if LAG_MAX < lag && self.next_move <= now {
            self.next_move = now + MOVE_PAUSE;
            cx.directory.mark_unreachable(now, open.server);
        }
    }

    /// A server has failed. Its other agents notice that at the same moment.
    pub(super) fn on_failure(&mut self, cx: &mut Cx, open: Open) {
        let spread = if self.tried.is_empty() { self.spread() / 4 } else { Duration::ZERO };
        self.tried.insert(open.server);
        self.server = None;
        self.contact.lease_until = None;
        self.next_poll = cx.now() + cx.rng.up_to(spread);
    }

    /// Gossip reports a server, which may end an outage.
    pub(super) fn on_server_joined(&mut self, cx: &mut Cx) {
        if self.contact.is_cut_off || cx.now() < self.joins_until {
            self.next_poll = self.next_poll.min(cx.now() + cx.rng.up_to(self.spread()));
        }
    }

    /// Makes the next poll a first one.
    pub(super) const fn begin_again(&mut self) {
        self.server = None;
    }

    /// The same, and forgets where the views come from.
    pub(super) const fn forget_history(&mut self) {
        (self.server, self.cluster, self.floor) = (None, None, Index(0));
        (self.contact.through, self.contact.lease_until) = (Index(0), None);
    }

    /// Stops polling, because there are no views. The server forgets this agent by itself.
    pub(super) fn rest(&mut self) {
        let &mut Self { members, joins_until, sequence, cluster, floor, .. } = self;
        *self = Self { members, joins_until, sequence, cluster, floor, ..Self::default() };
    }

    pub(super) const fn cut_off(&mut self) {
        (self.contact.is_cut_off, self.contact.has_leader) = (true, false);
    }

    /// A client may know a newer state than the views have.
    pub(super) const fn end_lease(&mut self) {
        (self.barrier, self.contact.lease_until) = (self.sequence + 1, None);
    }

    /// A server has acknowledged the write at `index`, so the agent is not cut off, even if its last poll has failed.
    pub(super) fn require(&mut self, now: Instant, index: Index) {
        self.floor = self.floor.max(index);
        if std::mem::take(&mut self.contact.is_cut_off) {
            self.next_poll = now;
        }
    }

    /// Whether the views have all writes that a server has acknowledged to this agent.
    pub(super) fn has_writes(&self) -> bool {
        self.floor <= self.contact.through
    }

    /// The least number of a poll that confirms the views for a lookup that arrives now.
    pub(super) const fn barrier(&self) -> u64 {
        self.barrier
    }

    /// The time over which the agents of the pool spread their return.
    fn spread(&self) -> Duration {
        SPREAD_PER_MEMBER * u32::try_from(self.members).unwrap_or(u32::MAX)
    }
}

/// How long a server may take for a poll, besides waiting for a change. The connection notices a silent one sooner.
const REPLY_MAX: Duration = Duration::from_secs(5);

/// A poll at a server without a leader returns sooner, so that the agent learns of the next one.
const LEADERLESS_HOLD: Duration = Duration::from_secs(2);

/// The least pause after all servers have failed.
const RETRY: Duration = Duration::from_millis(250);

/// 10,000 agents return within ten seconds.
const SPREAD_PER_MEMBER: Duration = Duration::from_millis(1);

/// If no server has a leader, an agent tries another one so often.
const MOVE_PAUSE: Duration = Duration::from_secs(10);
