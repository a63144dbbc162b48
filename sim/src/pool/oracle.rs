//! Checks of the gossip invariants, whose ids begin with GO.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Change, LTime, MemberEvent, Output, Pool, Status};

use super::network::Host;

/// Compares what members report with their real state.
#[derive(Debug, Default)]
pub struct Oracle {
    /// The first violation, if there was one.
    pub violation: Option<Violation>,
    /// The changes that members reported about each other, if `keep` is set.
    pub observations: Vec<Observation>,
    /// The number of reports of each kind of change.
    pub counts: BTreeMap<Change, u64>,
    /// How often a running, reachable member was reported as failed, without having stalled recently.
    pub false_deaths: u64,
    /// The same for members that had stalled recently or stall repeatedly.
    pub false_positives_of_slow: u64,
    /// False reports about healthy members by observers that had stalled recently.
    pub false_positives_by_slow: u64,
    /// Whether a false report about a member that has been up and connected for a while is a violation.
    pub calm: bool,
    /// Name conflicts: the number of the member that reported each, and the reason.
    pub conflicts: Vec<(usize, String)>,
    /// The results of joins, with the number of the joining member.
    pub joined: Vec<(usize, Result<usize, String>)>,
    /// User events, with the members that received them and when.
    pub events: BTreeMap<(LTime, Arc<str>, bytes::Bytes), BTreeMap<usize, Instant>>,
    /// Answers to queries: the number of the asking member, and the name of the answering one.
    pub answers: Vec<(usize, Arc<str>)>,
    /// The number of queries that have ended.
    pub queries_ended: u64,
    /// The members that have left.
    pub left: BTreeSet<usize>,
    /// Whether to store each report in `observations`. Large pools have too many of them.
    pub keep: bool,
    /// Whether to check the whole state of a member after each of its steps. This is slow in large
    /// pools.
    pub thorough: bool,
    /// Each server that has found a client unreachable, with that client.
    pub(super) unreachable: Vec<(usize, usize)>,
    truths: Vec<Truth>,
    by_name: BTreeMap<Arc<str>, usize>,
    /// The incarnation in which the observer last saw the subject fail or leave, by observer and
    /// subject. Cleared when the observer restarts.
    dead: BTreeMap<(usize, usize), u64>,
    /// Whether the observer last saw the subject alive, by observer and subject. Cleared when the
    /// observer restarts.
    seen: BTreeMap<(usize, usize), bool>,
    /// The Lamport clocks of each observer.
    ltimes: BTreeMap<usize, [LTime; 3]>,
}

/// A violated invariant.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The id of the invariant, such as `GO-4`.
    pub id: &'static str,
    /// The simulated time of the violation.
    pub at: Instant,
    /// A description of the violation.
    pub text: String,
}

/// A change that one member reported about another.
#[derive(Clone, Debug)]
pub struct Observation {
    /// When it was reported.
    pub at: Instant,
    /// The number of the reporting member.
    pub by: usize,
    /// The name of the other member.
    pub of: Arc<str>,
    /// The kind of change.
    pub change: Change,
}

/// The real state of a member.
#[derive(Debug)]
struct Truth {
    /// The name of its pool.
    pool: Arc<str>,
    up: bool,
    /// Since when it has been up or down.
    since: Instant,
    /// Whether it started with a list of other members, all of them alive.
    informed: bool,
    /// When it last saw no other running member.
    alone_at: Instant,
    /// The highest incarnation that it has ever used.
    incarnation: u64,
    /// The end of its last stall.
    stalled_until: Instant,
    /// Whether it was asked to leave.
    leaving: bool,
    /// Whether another member forced it to leave.
    forced: bool,
}

impl Oracle {
    pub(super) fn up(&mut self, host: usize, pool: &Pool, now: Instant) {
        let name = pool.local().name.clone();
        if self.truths.len() <= host {
            self.truths.push(Truth {
                pool: pool.config().pool.clone(),
                up: true,
                since: now,
                informed: false,
                alone_at: Instant::START,
                incarnation: 0,
                stalled_until: Instant::START,
                leaving: false,
                forced: false,
            });
        }
        self.by_name.entry(name).or_insert(host);
        let truth = &mut self.truths[host];
        truth.up = true;
        truth.since = now;
        truth.informed = 1 < pool.len();
        truth.leaving = false;
        truth.forced = false;
        self.left.remove(&host);
        self.forget_observations_by(host);
    }

    pub(super) fn down(&mut self, host: usize, now: Instant) {
        let truth = &mut self.truths[host];
        truth.up = false;
        truth.since = now;
        // A member that crashes before it has left counts as failed.
        truth.leaving = self.left.contains(&host);
        self.forget_observations_by(host);
    }

    /// Clears what the oracle stored about a member's observations, because it starts without any
    /// state.
    fn forget_observations_by(&mut self, host: usize) {
        self.dead.retain(|(by, _), _| *by != host);
        self.seen.retain(|(by, _), _| *by != host);
        self.ltimes.remove(&host);
        self.events.values_mut().for_each(|it| {
            it.remove(&host);
        });
    }

    pub(super) fn stalled(&mut self, host: usize, until: Instant) {
        let truth = &mut self.truths[host];
        truth.stalled_until = truth.stalled_until.max(until);
    }

    /// Whether a member stalled recently, so that it may have missed messages or answered too late.
    fn is_slow(&self, host: usize, now: Instant) -> bool {
        now.since(self.truths[host].stalled_until) < SLOW_WINDOW
    }

    /// Records that a member was asked to leave. Its absence is no failure from now on.
    pub fn leaving(&mut self, host: usize) {
        self.truths[host].leaving = true;
    }

    /// Whether a member was asked to leave.
    pub fn is_leaving(&self, host: usize) -> bool {
        self.truths[host].leaving
    }

    /// Records that another member forced the one with this name to leave.
    pub fn forced(&mut self, name: &str) {
        if let Some(host) = self.by_name.get(name) {
            self.truths[*host].forced = true;
        }
    }

    pub(super) fn observe(&mut self, by: usize, hosts: &[Host], output: &Output, now: Instant) {
        match output {
            Output::Member(event) => self.observe_member(by, hosts, event, now),
            Output::Event(event) => {
                let key = (event.ltime, (*event.name).into(), event.payload.clone());
                let again = self.events.entry(key).or_default().insert(by, now).is_some();
                if again {
                    let text = format!("member {by} received the event {} twice", &*event.name);
                    self.violate("GO-8", now, text);
                }
            }
            Output::Conflict { reason, .. } => self.conflicts.push((by, reason.to_string())),
            Output::Joined { result, .. } => {
                let result = result.as_ref().map(|it| *it).map_err(ToString::to_string);
                self.joined.push((by, result));
            }
            Output::Left => {
                self.left.insert(by);
            }
            Output::Answer { from, .. } => self.answers.push((by, from.clone())),
            Output::QueryEnded { .. } => self.queries_ended += 1,
            Output::Query(_) | Output::Packet { .. } | Output::Exchange { .. } => {}
        }
    }

    fn observe_member(&mut self, by: usize, hosts: &[Host], event: &MemberEvent, now: Instant) {
        let MemberEvent { change, member } = event;
        *self.counts.entry(*change).or_default() += 1;
        if self.keep {
            let of = member.name.clone();
            self.observations.push(Observation { at: now, by, of, change: *change });
        }
        let Some(of) = self.by_name.get(&member.name).copied() else { return };
        if self.find(by, &member.name).is_none() {
            let text = format!("member {by} sees {}, which belongs to another pool", member.name);
            return self.violate("GO-4", now, text);
        }
        let is_unreachable = |it: &Pool| it.is_unreachable(&member.name);
        if *change == Change::Update && hosts[by].pool.as_ref().is_some_and(is_unreachable) {
            self.unreachable.push((by, of));
        }
        let alive = matches!(change, Change::Join | Change::Update);
        let was_alive = self.seen.insert((by, of), alive).unwrap_or(self.truths[by].informed);
        let truth = &self.truths[of];
        match change {
            Change::Failed | Change::Leave => {
                self.dead.insert((by, of), member.incarnation);
                let reachable = truth.up && hosts[of].group == hosts[by].group;
                let slow = self.is_slow(of, now) || self.is_slow(by, now);
                // An observer that did not see the member alive before only repeats the report of
                // another member, which was checked when it was made. That report may be about an
                // earlier run of the member, as long as its restart is not known. Members that restart
                // in another part of the pool are found by occasional attempts to reach failed members,
                // which have no time limit.
                let wrong = *change == Change::Failed && reachable && was_alive;
                if wrong && truth.leaving && self.calm && !slow {
                    let text =
                        format!("member {by} reports member {of} as failed, but it is leaving");
                    self.violate("GO-6", now, text);
                } else if wrong && !truth.forced {
                    self.observe_false_positive(by, of, hosts[of].slow.is_some(), now);
                }
            }
            Change::Join | Change::Update => {
                let dead = self.dead.get(&(by, of)).copied();
                if *change == Change::Join && dead.is_some_and(|it| member.incarnation <= it) {
                    let text = format!(
                        "member {by} sees member {of} rejoin with the old incarnation {}",
                        member.incarnation
                    );
                    self.violate("GO-4", now, text);
                }
            }
            // After removing a member, the observer does not know its incarnation any more.
            Change::Reap => {
                self.dead.remove(&(by, of));
            }
        }
    }

    /// Counts a false report of a failure, and checks whether it is allowed.
    fn observe_false_positive(&mut self, by: usize, of: usize, slow: bool, now: Instant) {
        if slow || self.is_slow(of, now) {
            self.false_positives_of_slow += 1;
            return;
        }
        if self.is_slow(by, now) {
            self.false_positives_by_slow += 1;
            return;
        }
        self.false_deaths += 1;
        // Members that do not know yet that this one has restarted may still report it.
        let Truth { since, alone_at, .. } = self.truths[of];
        if self.calm && RETURN_MAX < now.since(since.max(alone_at)) {
            self.violate(
                "GO-3",
                now,
                format!("member {by} reports member {of} as failed, but it runs"),
            );
        }
    }

    /// Checks the state of a member.
    pub(super) fn check(&mut self, host: usize, pool: &Pool, now: Instant) {
        let truth = &mut self.truths[host];
        truth.incarnation = truth.incarnation.max(pool.local().incarnation);
        if pool.live() == 1 {
            truth.alone_at = now;
        }
        let ltimes = pool.ltimes();
        let before = self.ltimes.insert(host, ltimes).unwrap_or_default();
        if before.iter().zip(&ltimes).any(|(before, after)| after < before) {
            self.violate("GO-8", now, format!("a Lamport clock of member {host} went back"));
        }
        let bound = 64 + 8 * pool.len();
        if bound < pool.broadcasts_len() {
            self.violate(
                "GO-8",
                now,
                format!("member {host} has more than {bound} queued broadcasts"),
            );
        }
        for member in pool.members() {
            // The member table may list members that have not started yet.
            let Some(of) = self.by_name.get(&member.name).copied() else { continue };
            if self.find(host, &member.name).is_none() {
                let text =
                    format!("member {host} lists {}, which belongs to another pool", member.name);
                self.violate("GO-4", now, text);
            } else if self.truths[of].incarnation < member.incarnation {
                let text = format!(
                    "member {host} has incarnation {} of member {of}, which never used it",
                    member.incarnation
                );
                self.violate("GO-4", now, text);
            }
        }
    }

    /// Returns the number of the member with this name, if it is in the same pool as `by`.
    fn find(&self, by: usize, name: &str) -> Option<usize> {
        let of = *self.by_name.get(name)?;
        (self.truths[of].pool == self.truths[by].pool).then_some(of)
    }

    /// Records a packet that is longer than allowed.
    pub(super) fn too_long(&mut self, host: usize, len: usize, now: Instant) {
        self.violate(
            "GO-8",
            now,
            format!("member {host} sends a packet of {len} bytes, which is too long"),
        );
    }

    /// Records a violation, unless there was one before.
    pub fn violate(&mut self, id: &'static str, at: Instant, text: String) {
        if self.violation.is_none() {
            self.violation = Some(Violation { id, at, text });
        }
    }

    /// Checks that `pool` sees all members as they are: running ones as alive, ones that left as left,
    /// and stopped ones as failed or left, or not at all.
    pub fn check_view(&self, by: usize, pool: &Pool, hosts: &[Host]) -> Result<(), String> {
        for (of, host) in hosts.iter().enumerate() {
            let name = &host.identity.name;
            if self.find(by, name) != Some(of) {
                continue;
            }
            let status = pool.member(name).map_or(Status::None, |it| it.status);
            let truth = &self.truths[of];
            let right = if truth.up && !truth.leaving {
                status == Status::Alive && pool.member(name).is_some_and(|it| it.tags == tags(host))
            } else if truth.leaving {
                // Unreachable members did not get the leave message. If all members that got it are
                // gone, no other can know of it.
                matches!(status, Status::Left | Status::None)
                    || status == Status::Failed && !(self.calm && self.is_leave_known(name, hosts))
            } else {
                matches!(status, Status::Failed | Status::Left | Status::None)
            };
            if !right {
                let suspect = pool.is_suspect(name);
                return Err(format!(
                    "member {by} sees {of} as {status} (suspect: {suspect}); up: {}, leaving: {}",
                    truth.up, truth.leaving
                ));
            }
        }
        Ok(())
    }

    /// Whether a running member that has not left itself knows that this one has left.
    fn is_leave_known(&self, name: &str, hosts: &[Host]) -> bool {
        let present = hosts.iter().enumerate().filter(|(host, _)| !self.left.contains(host));
        let mut pools = present.filter_map(|(_, host)| host.pool.as_ref());
        pools.any(|it| it.member(name).is_some_and(|it| it.status == Status::Left))
    }

    /// Whether a member has been running without stalls for at least `since`.
    pub fn is_healthy(&self, host: usize, now: Instant, since: Duration) -> bool {
        let truth = &self.truths[host];
        truth.up && since <= now.since(truth.since) && since <= now.since(truth.stalled_until)
    }
}

/// How long a member counts as slow after a stall. Covers a probe and the shortest suspicion, twice.
const SLOW_WINDOW: Duration = Duration::from_secs(15);

/// How long it may take until all members know that one has restarted.
const RETURN_MAX: Duration = Duration::from_secs(30);

fn tags(host: &Host) -> tribune_gossip::Tags {
    host.pool.as_ref().map_or_else(|| host.identity.tags.clone(), |it| it.local().tags.clone())
}
