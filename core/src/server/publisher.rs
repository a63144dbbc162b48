//! The server's side of [subscriptions](crate::wire::subscription): when each poll gets its delivery.
//!
//! Polls are answered in short rounds, and each round earns a pause for its work. So neither a change that 10,000
//! agents wait for, nor the return of all agents at once, delays a heartbeat.

mod feeds;
mod subscriber;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tribune_api::diagnosis::has_lost_all_instances;
use tribune_api::plan::Consistency;
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::Revision;
use tribune_state::catalog::fold;
use tribune_state::{ChangedTopic, Snapshot};

use self::feeds::Feeds;
use self::subscriber::{News, Views};
use super::consensus::Consensus;
use super::replica::Replica;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::wire::rpc::{CallId, IncomingId, Reply, RpcError};
use crate::wire::subscription::{Delivery, HOLD, MISSED_MAX, Poll, Updates, VIEWS_MAX};

/// The agents that subscribe at this server.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    feeds: Feeds,
    /// By their connections.
    subscribers: BTreeMap<u64, Subscriber>,
    /// Invariant: the deadline of each subscriber that is not queued.
    deadlines: BTreeSet<(Instant, u64)>,
    /// The subscribers whose polls are examined next: first those that a lookup waits for.
    queues: [VecDeque<u64>; 2],
    /// The subscribers whose polls wait until this server has caught up with their views.
    ahead: Vec<u64>,
    /// When the pauses for all rounds so far end.
    busy_until: Instant,
    next_sweep: Instant,
}

#[derive(Debug)]
struct Subscriber {
    views: Views,
    /// The number of the last poll.
    sequence: u64,
    /// That poll, until it is answered.
    open: Option<Open>,
    /// When the poll is examined again. Without a poll: when the subscriber is forgotten. `None`: it is queued.
    deadline: Option<Instant>,
}

#[derive(Debug)]
struct Open {
    call: CallId,
    arrived: Instant,
    /// Its lists are empty once they are in [`Subscriber::views`].
    poll: Poll,
}

impl Publisher {
    pub(crate) fn on_poll(&mut self, cx: &mut Cx, id: IncomingId, poll: Poll) {
        let connection = id.connection;
        let last = self.subscribers.get(&connection).map(|it| it.sequence);
        if last.map_or(!poll.is_first, |it| poll.sequence <= it) {
            return respond(cx, id, Ok(Delivery::Unknown));
        }
        let subscriber = self.subscribers.entry(connection).or_insert_with(|| Subscriber {
            views: Views::new(connection),
            sequence: 0,
            open: None,
            deadline: Some(Instant::NEVER),
        });
        subscriber.sequence = poll.sequence;
        let open = Open { call: id.call, arrived: cx.now(), poll };
        if let Some(Open { call, .. }) = subscriber.open.replace(open) {
            respond(cx, IncomingId { connection, call }, Ok(Delivery::Unknown));
        }
        self.enqueue(connection);
    }

    /// Queues a subscriber, if it has a poll.
    fn enqueue(&mut self, connection: u64) {
        if let Some(Subscriber { open: Some(open), deadline, .. }) =
            self.subscribers.get_mut(&connection)
            && let Some(at) = deadline.take()
        {
            self.deadlines.remove(&(at, connection));
            self.queues[usize::from(!open.poll.hold.is_zero())].push_back(connection);
        }
    }

    /// Forgets the agent at a connection.
    pub(crate) fn remove(&mut self, connection: u64) {
        if let Some(mut subscriber) = self.subscribers.remove(&connection) {
            subscriber.views.clear(&mut self.feeds);
            subscriber.deadline.map(|at| self.deadlines.remove(&(at, connection)));
        }
    }

    /// The last applied entry has changed a part of `state`.
    #[inline]
    pub(crate) fn on_change(&mut self, state: &Snapshot, changed: &ChangedTopic) {
        if !self.feeds.is_empty() {
            self.feeds.on_change(state, changed);
        }
    }

    /// A snapshot of the leader or a backup has replaced the state.
    pub(crate) fn on_replaced(&mut self) {
        if !bug!(V06) {
            self.feeds.on_replaced();
        }
    }

    /// Tokens, policies or the settings of access control have changed.
    pub(crate) fn on_revision(&mut self, revision: &Revision) {
        self.feeds.rechecks.on_revision(revision);
    }

    /// Answers the polls that are due, as far as the pauses allow. Call this after the inputs of a step.
    #[inline]
    pub(crate) fn advance(&mut self, cx: &mut Cx, consensus: &Consensus, replica: &Replica) {
        if !self.is_idle() && self.busy_until <= cx.now() + CREDIT {
            self.run_round(cx, consensus, replica);
        }
    }

    fn is_idle(&self) -> bool {
        self.subscribers.is_empty() && self.feeds.is_empty()
    }

    fn run_round(&mut self, cx: &mut Cx, consensus: &Consensus, replica: &Replica) {
        let now = cx.now();
        let mut pause = self.find_due(cx, replica);
        let mut spent = Duration::ZERO;
        // Neither queue can hold up the other one.
        for queue in [0, 1] {
            let until = spent + ROUND;
            while spent < until
                && let Some(connection) = self.queues[queue].pop_front()
            {
                spent += self.examine(cx, consensus, replica, connection);
            }
        }
        if self.next_sweep <= now {
            self.next_sweep = now + SWEEP;
            self.feeds.sweep(now);
        }
        pause += spent;
        self.busy_until = self.busy_until.max(now) + pause;
    }

    /// Queues the subscribers that have news, or whose deadline has passed. Returns the pause for this work.
    fn find_due(&mut self, cx: &Cx, replica: &Replica) -> Duration {
        let (now, mut due) = (cx.now(), Vec::new());
        self.feeds.record_changes(replica.view(), |(connection, id)| {
            self.subscribers.get_mut(&connection).into_iter().for_each(|it| it.views.mark(id));
            due.push(connection);
        });
        let pause = times(PAUSE_PER_READER, due.len());
        for (connection, token) in self.feeds.rechecks.take_slice(now) {
            if let Some(it) = self.subscribers.get_mut(&connection)
                && it.views.recheck(cx, replica, &mut self.feeds, token..=token)
            {
                due.push(connection);
            }
        }
        let index = replica.view().index();
        let is_ahead = |it: &Subscriber| it.open.as_ref().is_some_and(|it| index < it.poll.floor);
        due.extend(self.ahead.extract_if(.., |it| !self.subscribers.get(it).is_some_and(is_ahead)));
        due.extend(self.deadlines.iter().take_while(|it| it.0 <= now).map(|it| it.1));
        for connection in due {
            match self.subscribers.get(&connection) {
                Some(Subscriber { open: None, deadline: Some(at), .. }) if *at <= now => {
                    self.remove(connection);
                }
                _ => self.enqueue(connection),
            }
        }
        pause
    }

    /// Answers the poll of a queued subscriber, or lets it wait. Returns the pause for this work.
    fn examine(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        replica: &Replica,
        connection: u64,
    ) -> Duration {
        let now = cx.now();
        let queued = self.subscribers.get_mut(&connection).filter(|it| it.deadline.is_none());
        let Some(Subscriber { views, open, deadline, .. }) = queued else { return Duration::ZERO };
        let Some(Open { call, arrived, poll }) = open else { return Duration::ZERO };
        let (id, mut pause) = (IncomingId { connection, call: *call }, PAUSE_PER_POLL);
        let (result, at) = match standing(now, consensus, replica, poll) {
            Standing::Current(lag) => {
                pause += times(PAUSE_PER_VIEW, poll.views.len().min(VIEWS_MAX));
                pause += report_missed(cx, replica.view(), poll);
                let news = take_news(cx, replica, &mut self.feeds, views, poll);
                pause += times(
                    PAUSE_PER_KIB,
                    (news.len + 4 * std::mem::take(&mut self.feeds.work)) >> 10,
                );
                let (News { changed, refused, has_more, .. }, until) =
                    (news, hold_end(*arrived, poll));
                let is_due = until <= now || !changed.is_empty() || !refused.is_empty();
                let updates = Updates {
                    cluster: consensus.cluster(),
                    index: replica.view().index(),
                    is_complete: !has_more,
                    held: now.since(*arrived),
                    lag,
                    has_leader: consensus.leads() || consensus.other_leader().is_some(),
                    changed,
                    refused,
                };
                (is_due.then_some(Ok(Delivery::Updates(updates))), until)
            }
            Standing::Behind if now < *arrived + CATCH_UP_MAX => {
                self.ahead.push(connection);
                (None, *arrived + CATCH_UP_MAX)
            }
            Standing::Behind => (Some(Err(RpcError::NoLeader)), now),
            Standing::Diverged => (Some(Ok(Delivery::Diverged)), now),
        };
        let at = if result.is_some() { now + ABSENT_MAX } else { at };
        *deadline = Some(at);
        self.deadlines.insert((at, connection));
        if let Some(result) = result {
            *open = None;
            respond(cx, id, result);
        }
        pause
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        if self.is_idle() {
            return Instant::NEVER;
        }
        let has_work = self.feeds.has_changes() || self.queues.iter().any(|it| !it.is_empty());
        let times = [
            has_work.then_some(Instant::START),
            self.deadlines.first().map(|it| it.0),
            Some(self.feeds.rechecks.poll_timeout()),
        ];
        times
            .into_iter()
            .flatten()
            .fold(self.next_sweep, Instant::min)
            .max(self.busy_until - CREDIT)
    }

    /// The number of subscribers, and that of their views.
    pub(crate) fn counts(&self) -> (usize, usize) {
        (self.subscribers.len(), self.subscribers.values().map(|it| it.views.len()).sum())
    }
}

/// How the state of a server relates to the views of an agent.
enum Standing {
    /// It has all that they have. It may have missed commits for so long.
    Current(Duration),
    Behind,
    Diverged,
}

fn standing(now: Instant, consensus: &Consensus, replica: &Replica, poll: &Poll) -> Standing {
    let freshness = consensus.freshness();
    let is_behind = replica.view().index() < poll.floor && !bug!(V03);
    match freshness.age(now) {
        // No server has more than a leader with a lease.
        Some(_) if is_behind && freshness.satisfies(now, Consistency::Default, None) => {
            Standing::Diverged
        }
        Some(_) if is_behind => Standing::Behind,
        Some(_) if poll.cluster.is_some_and(|it| Some(it) != consensus.cluster()) => {
            Standing::Diverged
        }
        Some(lag) => Standing::Current(lag),
        None => Standing::Behind,
    }
}

/// Moves the lists of a poll into `views`, and returns what these lack.
fn take_news(
    cx: &Cx,
    replica: &Replica,
    feeds: &mut Feeds,
    views: &mut Views,
    poll: &mut Poll,
) -> News {
    if std::mem::take(&mut poll.is_first) {
        views.clear(feeds);
    }
    // Tokens also end with time.
    views.recheck(cx, replica, feeds, ..);
    poll.dropped.drain(..).for_each(|it| views.remove(feeds, it));
    std::mem::take(&mut poll.views).into_iter().for_each(|it| views.want(cx, replica, feeds, it));
    views.news(cx, replica, feeds)
}

/// Reports the services in a poll that have lost their instances. Returns the pause for this work.
fn report_missed(cx: &mut Cx, state: &Snapshot, poll: &mut Poll) -> Duration {
    let Some(mut names) = poll.missed.take() else { return Duration::ZERO };
    names.truncate(MISSED_MAX);
    for name in names.iter().filter(|it| has_lost_all_instances(state, it)) {
        cx.event(Event::Missed(fold(name)));
    }
    times(PAUSE_PER_VIEW, names.len())
}

/// When a poll without news is answered. A fleet renews its leases all the time, so these replies go out together.
fn hold_end(arrived: Instant, poll: &Poll) -> Instant {
    let end = arrived + poll.hold.min(HOLD);
    let after_tick = end.since_start().subsec_nanos() % RENEWAL_TICK.subsec_nanos();
    if poll.is_renewal() { end - Duration::new(0, after_tick) } else { end }
}

fn respond(cx: &mut Cx, to: IncomingId, result: Result<Delivery, RpcError>) {
    cx.push(Output::Respond { to, result: result.map(|it| Reply::Delivery(Box::new(it))) });
}

fn times(pause: Duration, count: usize) -> Duration {
    pause * u32::try_from(count).unwrap_or(u32::MAX)
}

/// The pauses for each kind of work. They are about as long as the work takes.
const PAUSE_PER_POLL: Duration = Duration::from_micros(12);
const PAUSE_PER_VIEW: Duration = Duration::from_micros(2);
const PAUSE_PER_KIB: Duration = Duration::from_micros(2);
const PAUSE_PER_READER: Duration = Duration::from_nanos(250);

/// The work of one round for each queue.
const ROUND: Duration = Duration::from_millis(2);

/// A round begins although so much of the pauses is left. Timers are not more precise.
const CREDIT: Duration = Duration::from_millis(1);

/// How long a poll waits for the entries that its agent has got from another server.
const CATCH_UP_MAX: Duration = Duration::from_millis(300);

const RENEWAL_TICK: Duration = Duration::from_millis(10);

/// How long a subscriber without a poll is remembered.
const ABSENT_MAX: Duration = Duration::from_secs(10);

/// How often updates and unused feeds are freed.
const SWEEP: Duration = Duration::from_secs(10);
