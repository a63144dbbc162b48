//! RI-14, leases: at any instant, at most one server holds a lease that lets it answer reads alone, and
//! that server knows all committed entries. This does not hold if clocks drift more than the
//! configuration allows.

use super::{After, Report};
use crate::time::SimTime;

#[derive(Debug)]
pub(crate) struct Lease {
    /// When the lease of each server ends.
    until: Vec<SimTime>,
    drift_exceeded: bool,
}

impl Lease {
    pub(crate) fn new(servers: usize, drift_exceeded: bool) -> Self {
        Self { until: vec![SimTime::default(); servers], drift_exceeded }
    }

    pub(crate) fn on_crash(&mut self, server: usize) {
        self.until[server] = SimTime::default();
    }

    pub(crate) fn on_step(&mut self, report: &mut Report, it: &After<'_>, committed: usize) {
        let until = it.version.lease_until.filter(|at| it.local < *at);
        let until = until.map_or_else(SimTime::default, |at| it.clock.global(at));
        self.until[it.server] = until;
        if until == SimTime::default() || self.drift_exceeded {
            return;
        }
        let now = report.now;
        let others = self.until.iter().enumerate().filter(|(n, _)| *n != it.server);
        let other = others.filter(|(_, at)| now < **at).map(|(n, _)| n).next();
        report.require(other.is_none(), "RI-14", || {
            format!("{} and server {:?} both hold a lease", it.id(), other.map(|it| it + 1))
        });
        let commit = it.agent.raft().commit().0 as usize + 1;
        report.require(committed <= commit, "RI-14", || {
            format!("{} holds a lease, but lacks entries committed after {}", it.id(), commit - 1)
        });
    }
}
