//! When an agent joins a gossip pool, and at which addresses.
//!
//! At its start, an agent joins the members that it has stored and those in `retry_join`, until one of the latter
//! answers. Later it joins again while members are missing: they may have moved, or the servers of a new cluster
//! may have formed two pools. The shell only turns a [`Source`] into addresses.

use std::collections::VecDeque;
use std::net::SocketAddr;

use tribune_api::agent::{Member, MemberStatus};
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use crate::contract::call::Source;
use crate::wire::pool_kind::PoolKind;

/// Decides when to join one pool. Its actions may run at the same time.
#[derive(Debug)]
pub struct Joiner {
    settings: Settings,
    started: Instant,
    actions: VecDeque<Action>,
    /// The number of failures so far. `None`: an address in `retry_join` has answered.
    failures: Option<u32>,
    /// When [`Source::All`] may be tried again. Never during an attempt.
    retry_at: Instant,
    /// The last pause between two such attempts, since the agent has joined.
    pause: Duration,
    /// When [`Source::Names`] may be tried again.
    names_at: Instant,
    check_at: Instant,
    /// When each provider is tried by itself. Never during an attempt, or after a success.
    providers_at: Vec<Instant>,
}

/// The configuration of a [`Joiner`].
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Whether the agent is a client agent, which is of no use without the servers.
    pub is_client: bool,
    /// Whether `retry_join` has addresses or names.
    pub has_names: bool,
    /// Whether `retry_join` has commands.
    pub has_commands: bool,
    /// The pauses between attempts.
    pub retry: RetryPolicy,
}

/// How long to pause between attempts to join, and when to give up.
#[derive(Clone, Copy, Debug)]
pub struct RetryPolicy {
    /// `retry_interval`
    pub interval: Duration,
    /// `retry_max`: the agent gives up after this many intervals. Zero means never.
    pub intervals_max: u32,
}

/// What the shell does next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// Submit [`Call::NeedsRejoin`](crate::Call::NeedsRejoin), and pass the reply to [`Joiner::on_checked`].
    Check,
    /// Submit [the call](Source::call) for these addresses, and then call [`Joiner::on_joined`].
    Join(Source),
}

/// What an attempt means for the operator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Report {
    /// The agent has joined, or has nothing more to try. The first such report completes its start.
    Ready,
    /// The agent has not joined yet, and tries again after this pause.
    Retry(Duration),
    /// The agent has not joined within `retry_max`, and must stop.
    GiveUp,
    /// Members are still missing. The agent tries again after this pause.
    Missing(Duration),
}

impl Joiner {
    /// The joiner of an agent that starts at `now`.
    pub fn new(settings: Settings, now: Instant) -> Self {
        let mut actions = VecDeque::from([Action::Join(Source::Stored)]);
        actions.extend(settings.retries().then_some(Action::Join(Source::All)));
        let check_at = if settings.retries() { now + settings.quick() } else { Instant::NEVER };
        Self {
            settings,
            started: now,
            actions,
            failures: Some(0),
            retry_at: Instant::NEVER,
            pause: settings.quick(),
            names_at: now + NAMES_PAUSE,
            check_at,
            providers_at: Vec::new(),
        }
    }

    /// In the WAN, each provider or command in `retry_join` may stand for a datacenter that no other one knows. So each
    /// of these `count` entries is tried until it has succeeded once.
    #[must_use]
    pub fn with_providers(self, pool: PoolKind, count: usize) -> Self {
        let Settings { has_names, retry, .. } = self.settings;
        let is_needed = pool == PoolKind::Wan && (has_names || 1 < count);
        let count = if is_needed { count } else { 0 };
        Self { providers_at: vec![self.started + retry.interval; count], ..self }
    }

    /// The number of a provider whose addresses are to be joined now. Call [`Self::on_provider_joined`] afterwards.
    pub fn poll_provider(&mut self, now: Instant) -> Option<usize> {
        let number = self.providers_at.iter().position(|it| *it <= now)?;
        self.providers_at[number] = Instant::NEVER;
        Some(number)
    }

    /// An attempt with one provider has ended.
    pub fn on_provider_joined(
        &mut self,
        now: Instant,
        number: usize,
        succeeded: bool,
    ) -> Option<Report> {
        (!succeeded).then(|| {
            self.providers_at[number] = now + self.settings.retry.interval;
            Report::Retry(self.settings.retry.interval)
        })
    }

    /// The next action that is due.
    pub fn poll(&mut self, now: Instant) -> Option<Action> {
        if self.failures.is_some() && self.retry_at <= now {
            self.retry();
        }
        if self.check_at <= now {
            let Settings { is_client, retry, .. } = self.settings;
            let is_urgent = is_client && !bug!(M12);
            self.check_at = now + if is_urgent { self.settings.quick() } else { retry.interval };
            self.actions.push_back(Action::Check);
        }
        self.actions.pop_front()
    }

    /// When to call [`Self::poll`] again, if no action ends before.
    pub fn poll_timeout(&self) -> Instant {
        let retry_at = self.failures.map(|_| self.retry_at);
        self.providers_at.iter().copied().chain(retry_at).fold(self.check_at, Instant::min)
    }

    /// The agent has said whether it misses members.
    pub fn on_checked(&mut self, now: Instant, misses_members: bool) {
        let Settings { is_client, has_names, retry, .. } = self.settings;
        if !misses_members {
            return;
        }
        if self.retry_at <= now {
            // The pauses grow while members are missing, also if they return for a moment.
            if self.retry_at + retry.interval <= now {
                self.pause = self.settings.quick();
            }
            self.retry();
        } else if is_client && has_names && self.names_at <= now {
            self.names_at = now + NAMES_PAUSE;
            self.actions.push_back(Action::Join(Source::Names));
        }
    }

    /// An attempt has ended. It has failed if no member has answered, or if there was no address.
    pub fn on_joined(&mut self, now: Instant, source: Source, succeeded: bool) -> Option<Report> {
        let retry = self.settings.retry;
        match (source, &mut self.failures) {
            (Source::Stored, _) => (succeeded || !self.settings.retries()).then_some(Report::Ready),
            (Source::Names, failures) => failures.take_if(|_| succeeded).map(|_| Report::Ready),
            (Source::All, Some(_)) if succeeded => {
                self.failures = None;
                self.check_again(now);
                Some(Report::Ready)
            }
            (Source::All, Some(failures)) => {
                *failures = failures.saturating_add(1);
                let pause = retry.pause(*failures, now.since(self.started));
                self.retry_at = pause.map_or(Instant::NEVER, |it| now + it);
                Some(pause.map_or(Report::GiveUp, Report::Retry))
            }
            (Source::All, None) => {
                self.pause = self.pause.saturating_mul(2).min(retry.interval);
                self.check_again(now);
                self.actions.extend((!succeeded).then_some(Action::Join(Source::Stored)));
                (!succeeded).then_some(Report::Missing(self.pause))
            }
        }
    }

    fn retry(&mut self) {
        self.retry_at = Instant::NEVER;
        self.actions.push_back(Action::Join(Source::All));
    }

    fn check_again(&mut self, now: Instant) {
        self.retry_at = now + self.pause;
        let is_sooner = self.settings.is_client && self.check_at < self.retry_at;
        self.check_at = if is_sooner { self.check_at } else { self.retry_at };
    }
}

impl Settings {
    const fn retries(self) -> bool {
        self.has_names || self.has_commands
    }

    fn quick(self) -> Duration {
        QUICK_PAUSE.min(self.retry.interval)
    }
}

impl RetryPolicy {
    /// Returns the pause after failure number `tries`, at `elapsed` since the first attempt. `None` means
    /// to give up.
    ///
    /// The first attempts follow each other quickly, because the first servers of a cluster find no member
    /// yet. They do not count towards `retry_max`, which limits the time: that many intervals.
    pub fn pause(self, tries: u32, elapsed: Duration) -> Option<Duration> {
        let pause = if tries < QUICK_TRIES { QUICK_PAUSE } else { self.interval };
        let pause = pause.min(self.interval);
        if self.intervals_max == 0 {
            return Some(pause);
        }
        let left = self.interval.saturating_mul(self.intervals_max).saturating_sub(elapsed);
        (!left.is_zero()).then(|| pause.min(left))
    }
}

/// The addresses to store for the next start: members that are alive, servers first, without the member `own`.
/// `None`: keep the previous ones, because an agent that sees no other member may be partitioned.
pub fn members_to_store(members: &[Member], own: &str) -> Option<Vec<SocketAddr>> {
    let alive = members.iter().filter(|it| it.status == MemberStatus::Alive && it.name != own);
    let is_server = |it: &&Member| it.tags.get("role").is_some_and(|role| role == "consul");
    let ordered = alive.clone().filter(is_server).chain(alive.filter(|it| !is_server(it)));
    let addrs = ordered.map(|it| SocketAddr::new(it.address, it.port)).take(STORED_MAX);
    Some(addrs.collect::<Vec<_>>()).filter(|it| !it.is_empty())
}

/// The interval between updates of the stored members.
pub const STORE_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of stored members. One that is alive is enough to rejoin.
const STORED_MAX: usize = 32;

/// The number of attempts that follow each other quickly.
const QUICK_TRIES: u32 = 5;
const QUICK_PAUSE: Duration = Duration::from_secs(1);

/// How often a client agent without servers tries the names.
const NAMES_PAUSE: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(is_client: bool, has_names: bool, intervals_max: u32) -> Settings {
        let retry = RetryPolicy { interval: Duration::from_secs(30), intervals_max };
        Settings { is_client, has_names, has_commands: true, retry }
    }

    /// Returns the seconds of all attempts with `wanted` in 200 seconds, and the reports. Attempts fail while
    /// members are missing.
    fn play(
        settings: Settings,
        wanted: Source,
        misses: impl Fn(u64) -> bool,
    ) -> (Vec<u64>, Vec<(u64, Report)>) {
        let (mut attempts, mut reports) = (Vec::new(), Vec::new());
        let (mut joiner, mut now) = (Joiner::new(settings, Instant::START), Instant::START);
        while let second @ ..200 = now.since_start().as_secs() {
            match joiner.poll(now) {
                Some(Action::Check) => joiner.on_checked(now, misses(second)),
                Some(Action::Join(source)) => {
                    attempts.extend((source == wanted).then_some(second));
                    let report = joiner.on_joined(now, source, !misses(second));
                    reports.extend(report.map(|it| (second, it)));
                }
                None => now = joiner.poll_timeout(),
            }
        }
        (attempts, reports)
    }

    #[test]
    fn a_client_agent_runs_its_commands_as_soon_as_it_misses_the_servers_and_then_ever_less_often()
    {
        let attempts =
            |misses: fn(u64) -> bool| play(settings(true, false, 0), Source::All, misses).0;
        assert_eq!(attempts(|it| 70 <= it), [0, 70, 72, 76, 84, 100, 130, 160, 190]);
        assert_eq!(attempts(|it| (70..80).contains(&it) || it == 150), [0, 70, 72, 76, 150]);
        assert!(attempts(|it| it % 2 == 1).len() < 12, "servers that come and go");
    }

    #[test]
    fn only_a_client_agent_tries_the_names_between_these_attempts() {
        let names = |is_client| play(settings(is_client, true, 0), Source::Names, |it| it < 20);
        let (attempts, reports) = names(true);
        assert_eq!(attempts, [2, 4, 6, 8, 10, 12, 14, 16, 18]);
        assert_eq!(reports.last(), Some(&(34, Report::Ready)));
        assert_eq!(names(false).0, [0_u64; 0]);
    }

    #[test]
    fn retry_max_counts_intervals_and_not_quick_tries() {
        let (attempts, reports) = play(settings(false, true, 3), Source::All, |_| true);
        assert_eq!(attempts, [0, 1, 2, 3, 4, 34, 64, 90]);
        assert_eq!(reports.last(), Some(&(90, Report::GiveUp)));
        let policy = RetryPolicy { interval: Duration::from_secs(30), intervals_max: 0 };
        assert_eq!(policy.pause(1_000, Duration::from_secs(1 << 20)), Some(policy.interval));
    }

    #[test]
    fn without_retry_join_only_the_stored_members_are_tried() {
        let settings = Settings { has_commands: false, ..settings(true, false, 0) };
        assert_eq!(play(settings, Source::Stored, |_| true), (vec![0], vec![(0, Report::Ready)]));
    }

    #[test]
    fn a_stored_member_completes_the_start_and_retry_join_is_still_tried() {
        for (succeeded, want) in [(true, Some(Report::Ready)), (false, None)] {
            let mut joiner = Joiner::new(settings(true, true, 0), Instant::START);
            assert_eq!(joiner.poll(Instant::START), Some(Action::Join(Source::Stored)));
            assert_eq!(joiner.on_joined(Instant::START, Source::Stored, succeeded), want);
            assert_eq!(joiner.poll(Instant::START), Some(Action::Join(Source::All)));
        }
    }

    #[test]
    fn in_the_wan_each_provider_is_tried_until_it_has_succeeded() {
        let attempts = |pool, count| {
            let joiner = Joiner::new(settings(false, false, 0), Instant::START);
            let (mut joiner, mut attempts) = (joiner.with_providers(pool, count), Vec::new());
            for second in 0..200 {
                let now = Instant::START + Duration::from_secs(second);
                while let Some(number) = joiner.poll_provider(now) {
                    attempts.push((second, number));
                    joiner.on_provider_joined(now, number, number == 0 || 70 < second);
                }
            }
            attempts
        };
        assert_eq!(attempts(PoolKind::Wan, 2), [(30, 0), (30, 1), (60, 1), (90, 1)]);
        assert_eq!([attempts(PoolKind::Wan, 1), attempts(PoolKind::Lan, 2)], [[], []]);
    }

    #[test]
    fn the_stored_list_has_live_members_only_with_servers_first() {
        let member = |name: &str, address: &str, role: &str, status| Member {
            name: name.to_owned(),
            address: address.parse().unwrap(),
            port: 8_301,
            tags: [("role".to_owned(), role.to_owned())].into(),
            status,
        };
        let members = [
            member("c1", "10.0.0.1", "node", MemberStatus::Alive),
            member("c2", "10.0.0.9", "node", MemberStatus::Alive),
            member("n1", "10.0.0.2", "consul", MemberStatus::Failed),
            member("n2", "fd00::3", "consul", MemberStatus::Alive),
        ];
        let want = ["[fd00::3]:8301", "10.0.0.1:8301"].map(|it| it.parse().unwrap());
        assert_eq!(members_to_store(&members, "c2"), Some(want.into()));
        assert_eq!(members_to_store(&members[1..3], "c2"), None);
    }
}
