//! A server believes no report that a member has failed. It verifies it.
//!
//! A failed probe shows only that one member and three random ones have not reached the target. In a network that
//! separates clients, that happens to healthy ones all the time. So:
//!
//! 1. A member whose probe of a client fails tells the servers directly, except for a server that suspects others too.
//!    A client tells them when it joins, refutes or leaves.
//! 2. While a server suspects a client, it pings it in rounds: directly, through the other servers, through random
//!    clients, and over a stream. [`ROUNDS`] of them take as long as the shortest suspicion.
//! 3. The server declares the client dead only after that many rounds without an answer. A `Dead` message of another
//!    member can only end the wait for confirmations.
//! 4. After so many rounds, the client is [unreachable](Pool::is_unreachable) until it answers, also if it refutes.
//!
//! Servers verify each other by 2 and 3. A client that suspects a server tells it so directly.
//!
//! # Why that suffices
//!
//! **A client that a server reaches does not fail at any server that reaches this one.** By 3, that needs the loss of
//! all pings of all rounds.
//!
//! **A dead client fails as soon as without servers.** By 1, their rounds begin with the first suspicion. So they have
//! ended when the first member could declare the death. This does not depend on the queues of gossip, which a failure
//! of thousands of members fills for minutes.
//!
//! **No client fails sooner than without servers.** The rounds add no witness to a suspicion. Servers that have lost
//! their link to many clients learn of each other's failed probes only by gossip, as all members would. The exception
//! is a client that has just refuted, and not answered since: by 4, it becomes unreachable.
//!
//! **A client that only a cut-off server reaches is unreachable for the others.** That server can spread the client's
//! refutations, but by 4 these do not count as answers.
//!
//! # What it cannot detect
//!
//! * An answer proves that gossip works. The client's calls or its services may still fail.
//! * A client that only a few other clients reach counts as unreachable, unless a round picks one of them.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use crate::member::State;
use crate::member_table::Slot;
use crate::message::{Alive, Message, Text};
use crate::output::Change;
use crate::pool::Pool;

/// The members that a server doubts.
#[derive(Debug, Default)]
pub(crate) struct Verifications {
    open: BTreeMap<Slot, Verification>,
    /// Invariant: the numbers of their pings, and the times of their next rounds.
    by_seq: BTreeMap<u64, Slot>,
    rounds: BTreeSet<(Instant, Slot)>,
    /// No round begins before this time.
    paused_until: Instant,
    /// The clients that have not answered since their verification has failed. Dead ones too.
    unreachable: BTreeSet<Slot>,
}

/// The pings of one client since its last answer.
#[derive(Clone, Copy, Debug)]
struct Verification {
    /// All have this number, so that a late answer counts.
    seq: u64,
    next_round: Instant,
    /// The rounds that have begun.
    rounds: u32,
    /// Whether the client has refuted its suspicion meanwhile.
    is_refuted: bool,
}

impl Verifications {
    pub(crate) fn deadline(&self) -> Instant {
        self.rounds.first().map_or(Instant::NEVER, |it| it.0.max(self.paused_until))
    }

    /// Whether a client is being verified, and may still answer.
    pub(crate) fn is_undecided(&self, slot: Slot) -> bool {
        self.open.get(&slot).is_some_and(|it| it.rounds <= ROUNDS)
    }

    fn insert(&mut self, slot: Slot, verification: Verification) {
        self.by_seq.insert(verification.seq, slot);
        self.rounds.insert((verification.next_round, slot));
        self.open.insert(slot, verification);
    }

    fn remove(&mut self, slot: Slot) -> Option<Verification> {
        let verification = self.open.remove(&slot)?;
        self.by_seq.remove(&verification.seq);
        self.rounds.remove(&(verification.next_round, slot));
        Some(verification)
    }

    /// The member is no longer alive. One that has failed its verification has to answer when it returns.
    pub(crate) fn on_dead(&mut self, slot: Slot) {
        if self.remove(slot).is_some_and(|it| ROUNDS < it.rounds) {
            self.unreachable.insert(slot);
        }
    }

    pub(crate) fn forget(&mut self, slot: Slot) {
        self.remove(slot);
        self.unreachable.remove(&slot);
    }

    pub(crate) fn check_invariants(&self) {
        debug_assert_eq!(self.open.len(), self.by_seq.len());
        debug_assert_eq!(self.open.len(), self.rounds.len());
    }
}

impl Pool {
    /// Whether gossip has the client of this name as alive, although this server's pings of it have failed. A change of
    /// that is reported as [`Change::Update`].
    pub fn is_unreachable(&self, name: &str) -> bool {
        self.members.find(name).is_some_and(|it| {
            self.verifications.unreachable.contains(&it)
                && self.members.get(it).state.is_live()
                && !self.members.is_server(it)
        })
    }

    /// Whether this member is a server in the pool of its datacenter.
    pub(crate) fn verifies(&self) -> bool {
        self.members.is_server(self.me) && !self.config.servers_only && !bug!(G14)
    }

    /// A member is suspected.
    pub(crate) fn begin_verification(&mut self, slot: Slot) {
        if self.verifies() && !self.verifications.open.contains_key(&slot) {
            self.schedule_first_round(slot, self.now);
        }
        // A server may not hear of it in time, while the queues are full.
        if !self.members.is_server(self.me) && self.members.is_server(slot) {
            self.tell_suspected_member(slot);
        }
    }

    fn schedule_first_round(&mut self, slot: Slot, next_round: Instant) {
        self.seq += 1;
        let verification = Verification { seq: self.seq, next_round, rounds: 0, is_refuted: false };
        self.verifications.insert(slot, verification);
    }

    /// A known member has announced that it is alive. A client may have just returned, so it gets some further rounds.
    pub(crate) fn verify_refutation(&mut self, slot: Slot) {
        if !self.verifies() || self.members.is_server(slot) || bug!(G15) {
            return self.verifications.forget(slot);
        }
        if self.verifications.unreachable.contains(&slot) {
            self.begin_verification(slot);
        }
        if let Some(mut verification) = self.verifications.remove(slot) {
            if !verification.is_refuted {
                verification.rounds = verification.rounds.min(ROUNDS / 2);
                verification.next_round = self.now;
                verification.is_refuted = true;
            }
            self.verifications.insert(slot, verification);
        }
    }

    /// The ping with this number was answered, directly or through another member.
    pub(crate) fn on_verified(&mut self, seq: u64) {
        if let Some(slot) = self.verifications.by_seq.get(&seq).copied() {
            self.on_sign_of_life(slot);
        }
    }

    /// A member has described itself in a push/pull with this one.
    pub(crate) fn on_own_word(&mut self, alive: &Alive) {
        let Some(slot) = self.members.find(&alive.name) else { return };
        let known = self.members.get(slot);
        if known.member.addr == alive.addr || !known.state.is_live() {
            self.on_sign_of_life(slot);
        }
    }

    fn on_sign_of_life(&mut self, slot: Slot) {
        let state = self.members.get(slot).state;
        // Until it refutes the suspicion, it has to go on answering.
        if self.verifications.remove(slot).is_some() && state == State::Suspect {
            self.schedule_first_round(slot, self.now + self.round_interval());
            self.remind_servers(slot);
        }
        if self.verifications.unreachable.remove(&slot) && state.is_live() {
            self.report(Change::Update, slot);
        }
    }

    /// Begins the rounds that are due.
    pub(crate) fn continue_verifications(&mut self) {
        if self.now < self.verifications.deadline() {
            return;
        }
        for _ in 0..BATCH_MAX {
            let next = self.verifications.rounds.first().filter(|it| it.0 <= self.now);
            let Some(&(_, slot)) = next else { return };
            self.begin_round(slot);
        }
        self.verifications.paused_until = self.now + BATCH_PAUSE;
    }

    fn begin_round(&mut self, slot: Slot) {
        let mut verification = self.verifications.remove(slot).expect("it has a round");
        if self.leaving.has_left() {
            return;
        }
        let (seq, unanswered) = (verification.seq, verification.rounds);
        verification.rounds = unanswered.saturating_add(1);
        verification.next_round = self.now + self.round_interval();
        self.verifications.insert(slot, verification);
        if ROUNDS <= unanswered {
            self.resume_suspicion(slot);
            if verification.is_refuted && self.verifications.unreachable.insert(slot) {
                self.report(Change::Update, slot);
            }
        }
        let addr = self.members.get(slot).member.addr;
        self.send_alone(addr, &self.ping_messages(slot, seq));
        // Most clients answer at once.
        if unanswered == 0 {
            return;
        }
        let clients = if unanswered % 2 == 1 { self.config.indirect_checks } else { 0 };
        self.ping_through_others(slot, seq, clients);
        // Streams to thousands of dead machines must leave room for joins.
        if unanswered % 4 == 1 && self.exchanges.len() < self.config.exchanges_max / 2 {
            self.ping_over_stream(slot, seq);
        }
    }

    /// Asks all other servers, and so many clients.
    pub(crate) fn ping_through_others(&mut self, slot: Slot, seq: u64, clients: usize) {
        let member = &self.members.get(slot).member;
        let (target, addr) = (Text::from(&*member.name), member.addr);
        let request = [Message::PingReq { seq, target, addr, nack: false }];
        let suspicion = if bug!(G18) { self.suspect_message(slot) } else { None };
        let mut servers = self.other_servers(State::is_live);
        servers.retain(|it| *it != addr);
        for to in &servers {
            self.send_alone(*to, &request);
            if let Some(suspicion) = suspicion.clone() {
                self.send_alone(*to, &[suspicion]);
            }
        }
        let clients = self.pick(clients, |it, record| {
            it != slot && record.state == State::Alive && !servers.contains(&record.member.addr)
        });
        for to in clients {
            self.send_alone(to, &request);
        }
    }

    fn round_interval(&self) -> Duration {
        self.config.suspicion_min(self.members.live()) / ROUNDS
    }
}

/// How many rounds in a row a member may leave unanswered. If only one other server reaches it, and one packet in a
/// hundred is lost, all of them fail in one of several billion cases.
const ROUNDS: u32 = 8;

/// The answers of so many clients fit into the buffer of a socket.
const BATCH_MAX: usize = 32;
const BATCH_PAUSE: Duration = Duration::from_millis(10);
