//! A follower probes a silent leader, and starts an election early if it is unreachable.
//!
//! Silence alone does not distinguish a failed leader from one that waits for a processor or a disk. A
//! probe does, because the operating system and a thread without other work answer it:
//!
//! | The leader | The probe | The follower waits for |
//! | --- | --- | --- |
//! | is busy | is answered | the election timeout |
//! | has crashed | is refused | the end of its promise |
//! | is frozen, or has lost its network or its power | times out repeatedly | the end of its promise |
//!
//! A result may be wrong, so it never shortens [the promise](crate#the-lease). Each voter probes for
//! itself, so a leader is replaced early only if a majority cannot reach it.
//!
//! A leader that has stepped down without a successor asks for pre-votes. Its followers take that like a refused probe:
//! its last heartbeats may have waited in the network, and would bind them for another election timeout.

use tribune_base::bug;
use tribune_base::id::ServerId;
use tribune_base::time::Instant;

use crate::node::Node;
use crate::output::Output;

/// Identifies an [`Output::Probe`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ProbeId(pub u64);

/// The result of an [`Output::Probe`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ProbeResult {
    /// The server has answered, or the attempt has failed for a local reason.
    Inconclusive,
    /// The host or the network has refused the connection.
    Refused,
    /// There was no answer in time.
    TimedOut,
}

/// The probes since the last message of a leader.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Probing {
    /// The next probe is due at this time.
    Due(Instant),
    /// The last probe has no result yet. `timeouts` probes directly before it have timed out.
    Sent { timeouts: u32 },
    /// The probes have failed.
    Unreachable { leader: ServerId, since: Instant },
}

impl Node {
    /// Reports the result of an [`Output::Probe`]. Returns the leader if this result makes it unreachable.
    pub fn probed(&mut self, now: Instant, id: ProbeId, result: ProbeResult) -> Option<ServerId> {
        self.advance(now);
        let Probing::Sent { timeouts } = self.probing else { return None };
        let leader = self.leader().filter(|it| *it != self.id && id == self.last_probe)?;
        match result {
            ProbeResult::Inconclusive => {
                // The pauses grow, because the connections wait in a queue until the leader continues.
                let silence = now.since(self.last_contact?);
                self.probing = Probing::Due(now + silence / 2);
            }
            ProbeResult::TimedOut if timeouts + 1 < TIMEOUTS_MAX => {
                self.probe(leader, timeouts + 1);
            }
            ProbeResult::Refused | ProbeResult::TimedOut => {
                self.probing = Probing::Unreachable { leader, since: now };
                self.shorten_election_timer();
            }
        }
        self.check_invariants();
        self.unreachable_leader()
    }

    /// The leader of the current term, which may be this server, has stepped down. An election is due from `since`.
    pub(crate) fn on_leader_gone(&mut self, leader: ServerId, since: Instant) {
        if self.config.probe_delay.is_some() && self.unreachable_leader().is_none() {
            self.probing = Probing::Unreachable { leader, since };
            self.shorten_election_timer();
        }
    }

    /// A pre-vote has got too few answers. It has disturbed no server, so the pause before the next one stays short,
    /// and an election follows soon after the network has returned.
    pub(crate) fn on_pre_vote_unanswered(&mut self) {
        if let Probing::Unreachable { since, .. } = &mut self.probing {
            *since = (*since).max(self.now - self.config.probe_timeout);
        }
    }

    /// Forgets all probes, because there is a leader.
    pub(crate) fn reset_probes(&mut self) {
        self.probing =
            Probing::Due(self.config.probe_delay.map_or(Instant::NEVER, |it| self.now + it));
    }

    pub(crate) const fn probe_deadline(&self) -> Instant {
        match self.probing {
            Probing::Due(at) if self.leader().is_some() && !self.is_leader() => at,
            Probing::Due(_) | Probing::Sent { .. } | Probing::Unreachable { .. } => Instant::NEVER,
        }
    }

    pub(crate) fn probe_if_due(&mut self) {
        if let Some(leader) = self.leader().filter(|_| self.probe_deadline() <= self.now) {
            self.probe(leader, 0);
        }
    }

    fn probe(&mut self, to: ServerId, timeouts: u32) {
        self.last_probe.0 += 1;
        self.probing = Probing::Sent { timeouts };
        let (id, timeout) = (self.last_probe, self.config.probe_timeout);
        self.outputs.push_back(Output::Probe { to, id, timeout });
    }

    /// The last leader, if probes have failed since its last message.
    pub(crate) const fn unreachable_leader(&self) -> Option<ServerId> {
        if let Probing::Unreachable { leader, .. } = self.probing { Some(leader) } else { None }
    }

    /// If the leader is unreachable, starts the next election soon after the promise has ended.
    ///
    /// That election may fail, because other voters notice later or are candidates too. The pause grows with
    /// each attempt, up to the election timeout, so that it soon exceeds the delays of any network and disk.
    pub(crate) fn shorten_election_timer(&mut self) {
        let Probing::Unreachable { since, .. } = self.probing else { return };
        let free_at = if bug!(R48) { since } else { since.max(self.promised_until) };
        let waited = self.now.since(free_at);
        let pause = waited / 2 + self.rng.up_to(waited.max(self.config.heartbeat_interval) / 2);
        self.election_deadline = self.election_deadline.min(self.now.max(free_at) + pause);
    }
}

/// After this many timeouts in a row, the leader is unreachable. Fewer may be lost packets, or pauses of
/// this server.
const TIMEOUTS_MAX: u32 = 3;
