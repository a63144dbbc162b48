//! Probes of a leader. A paused host answers them, and a frozen one does not. Some fail although the leader is healthy.

use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_raft::{ProbeId, ProbeResult};

use super::{HostEvent, RESET, Subject, World};
use crate::trace::Place;

impl World {
    pub(super) fn probe_leader(&mut self, n: usize, address: &str, id: ProbeId, timeout: Duration) {
        let (mut choice, knobs) = (self.choice(Subject::Probe, n, id.0), &self.plan.knobs);
        let mut happens = |permille| !self.is_healed() && choice.permille(permille);
        let (is_reset, is_lost) = (happens(knobs.false_refusal), happens(knobs.loss));
        let (result, delay) =
            match self.resolve(address).filter(|it| !is_lost && self.net.connects(n, *it)) {
                _ if is_reset => (ProbeResult::Refused, RESET),
                None => (ProbeResult::TimedOut, timeout),
                Some(to) if self.hosts[to].agent.is_none() => (ProbeResult::Refused, RESET),
                Some(to) if self.hosts[to].is_paused() && self.hosts[to].shell.freezes => {
                    (ProbeResult::TimedOut, timeout + timeout / 2)
                }
                Some(_) => (ProbeResult::Inconclusive, RESET),
            };
        self.note(Place::Host(n), "probe", result as u64, || format!("{address}: {result:?}"));
        self.schedule(n, self.now + delay, HostEvent::Input(Box::new(Input::Probed(id, result))));
    }
}
