//! The deadlines of a pool. A call before the next deadline has no effect.

use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};

use crate::config::Config;
use crate::leave::Leaving;
use crate::pool::Pool;

/// The next times of periodic actions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timers {
    pub(crate) probe: Instant,
    /// `NEVER` while there is no message to spread, or no member to send it to.
    pub(crate) gossip: Instant,
    /// A random offset, so that the members do not gossip at the same time.
    gossip_phase: Instant,
    pub(crate) push_pull: Instant,
    pub(crate) reap: Instant,
    pub(crate) reconnect: Instant,
}

impl Timers {
    pub(crate) fn new(config: &Config, rng: &mut Rng, now: Instant) -> Self {
        let mut within = |interval: Duration| now + rng.up_to(interval);
        Self {
            probe: within(config.probe_interval),
            gossip: Instant::NEVER,
            gossip_phase: within(config.gossip_interval),
            push_pull: within(config.push_pull_interval),
            reap: within(config.reap_interval),
            reconnect: within(config.reconnect_interval),
        }
    }

    /// The earliest of these times.
    fn next(&self) -> Instant {
        let Self { probe, gossip, push_pull, reap, reconnect, .. } = *self;
        probe.min(gossip).min(push_pull).min(reap).min(reconnect)
    }
}

impl Pool {
    /// Executes all actions that are due. May be called at any time.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.advance(now);
        let due = self.next_deadline();
        if self.leaving == Leaving::Done || now < due {
            return;
        }
        self.on_stall(now.since(due));
        self.continue_probe();
        self.continue_relays();
        self.continue_verifications();
        self.expire_suspicions();
        if self.timers.probe <= now {
            self.begin_probe();
        }
        if self.timers.push_pull <= now {
            // Random intervals, so that members that started together do not stay in step.
            let usual = self.config.push_pull_every(self.members.live());
            let every = if self.is_blocked() { self.blocked_sync_interval() } else { usual };
            self.timers.push_pull = now + every / 2 + self.rng.up_to(every);
            self.begin_push_pull();
        }
        if self.timers.reap <= now {
            self.timers.reap = now + self.config.reap_interval;
            self.reap();
        }
        if self.timers.reconnect <= now {
            self.timers.reconnect = now + self.config.reconnect_interval;
            self.reconnect();
        }
        self.advance_queries();
        if self.timers.gossip <= now {
            self.gossip();
        }
        self.continue_leaving();
        self.check_invariants();
    }

    /// The earliest deadline.
    pub(crate) fn next_deadline(&self) -> Instant {
        let mut next = self.timers.next().min(self.leaving.deadline());
        if let Some(probe) = &self.probe {
            next = next.min(probe.deadline());
        }
        if let Some((deadline, _)) = self.suspicion_deadlines.first() {
            next = next.min(*deadline);
        }
        if !self.relays.is_empty() {
            next = next.min(self.relay_deadline());
        }
        next.min(self.queries.deadline()).min(self.verifications.deadline())
    }

    /// Schedules the next gossip if there are messages to spread.
    pub(crate) fn arm_gossip(&mut self) {
        if self.timers.gossip != Instant::NEVER || self.broadcasts.is_empty() {
            return;
        }
        let interval = self.config.gossip_interval;
        let since = self.now.since(self.timers.gossip_phase).as_nanos();
        let into = Duration::from_nanos((since % interval.as_nanos().max(1)) as u64);
        self.timers.gossip = self.now + (interval - into);
    }

    /// Sends queued messages to random members.
    fn gossip(&mut self) {
        self.timers.gossip = Instant::NEVER;
        let (now, dead_for) = (self.now, self.config.gossip_to_the_dead);
        let count = self.config.gossip_nodes;
        // Includes members that died recently: they may be alive, and refute.
        let targets =
            self.pick(count, |_, it| it.state.is_live() || now.since(it.since) < dead_for);
        for to in &targets {
            if !self.broadcasts.is_empty() {
                self.send(*to, &[]);
            }
        }
        // Without a target, gossip resumes when a member joins: see `arm_gossip`.
        if !targets.is_empty() && !self.broadcasts.is_empty() {
            self.timers.gossip = self.now + self.config.gossip_interval;
        }
    }
}
