//! What a seed decides before its run.

use std::ops::Range;

use tribune_acl::Access;
use tribune_api::acl::{AgentToken, Mode, Settings};
use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use crate::turmoil::client::TOKEN;

/// The settings of a run, and the work of its operator.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    /// In each datacenter.
    pub(crate) servers: usize,
    /// Between datacenters, in one direction.
    pub(crate) latency: Duration,
    pub(super) has_acl: bool,
    /// Whether servers and links also fail at random.
    pub(super) has_faults: bool,
    /// Whether a client writes a key that fills a page of changes, so that copies have several pages.
    pub(super) has_large_key: bool,
    /// The number of tasks before the operator shares the folder.
    pub(super) shares_after: usize,
    pub(super) operations: Vec<Operation>,
}

/// A task of the operator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Operation {
    /// A planned promotion.
    Promote,
    /// The same, interrupted and repeated.
    Repeat,
    /// A datacenter is drained, or used again.
    Drain,
    /// A datacenter is retired while it runs, and reinstated.
    Retire,
    /// A backup, which is restored some seconds later.
    Restore,
    /// The primary is lost, another datacenter is promoted by force, and the old one returns.
    Disaster,
    /// The primary is lost in a planned promotion, which the operator then forces.
    Abort,
    /// No datacenter reaches another one, and two are promoted by force.
    Split,
}

impl Plan {
    pub(crate) fn new(seed: u64) -> Self {
        use Operation::{Abort, Disaster, Drain, Promote, Repeat, Restore, Retire, Split};
        let mut rng = Rng::stream(seed, "federation");
        let (kinds, has_faults): (&[Operation], _) = match rng.below(8) {
            0 => (&[Promote, Promote, Repeat, Drain], false),
            1 | 2 => (&[Promote, Promote, Repeat, Drain, Restore, Retire], true),
            3 => (&[Disaster], rng.chance(1, 2)),
            _ => (
                &[Promote, Repeat, Drain, Restore, Retire, Disaster, Abort, Split],
                rng.chance(2, 3),
            ),
        };
        let mut operations: Vec<_> =
            (0..1 + rng.below(4)).map(|_| *pick(&mut rng, kinds)).collect();
        let has_acl = rng.chance(2, 3);
        // The first promotion then finds no record.
        let shares_after = usize::from(rng.chance(1, 4));
        if shares_after == operations.len() {
            operations.push(*pick(&mut rng, kinds));
        }
        Self {
            seed,
            servers: if rng.chance(1, 3) { 3 } else { 1 },
            latency: Duration::from_millis(*pick(&mut rng, &[5, 25, 100])),
            has_acl,
            has_faults,
            has_large_key: rng.chance(1, 8),
            shares_after,
            operations,
        }
    }

    /// Whether nothing fails in the whole run.
    pub(super) fn is_calm(&self) -> bool {
        let is_calm = |it: &Operation| {
            matches!(it, Operation::Promote | Operation::Repeat | Operation::Drain)
        };
        !self.has_faults && self.operations.iter().all(is_calm)
    }

    /// The numbers of all servers.
    pub(crate) const fn all_servers(&self) -> Range<usize> {
        0..DATACENTERS.len() * self.servers
    }

    /// The numbers of the servers of a datacenter.
    pub(crate) const fn servers_of(&self, datacenter: usize) -> Range<usize> {
        datacenter * self.servers..(datacenter + 1) * self.servers
    }

    pub(crate) const fn datacenter_of(&self, server: usize) -> usize {
        server / self.servers
    }

    /// The servers of the other datacenters.
    pub(crate) fn remote_servers(&self, server: usize) -> Vec<usize> {
        let own = self.servers_of(self.datacenter_of(server));
        self.all_servers().filter(|it| !own.contains(it)).collect()
    }

    pub(crate) fn name(&self, server: usize) -> String {
        format!("{}-s{}", DATACENTERS[self.datacenter_of(server)], server % self.servers + 1)
    }

    /// The access control of a server. `primary_datacenter` is `dc1`.
    pub(crate) fn access(&self, server: usize) -> Settings {
        let primary = (self.datacenter_of(server) != 0).then(|| DATACENTERS[0].to_owned());
        if !self.has_acl {
            return Settings { primary, ..Settings::default() };
        }
        Settings {
            mode: Mode::Enforcing,
            is_explicit: true,
            default: Access::Deny,
            primary,
            initial_management: Some(TOKEN.into()),
            tokens: [AgentToken::Agent, AgentToken::Replication]
                .map(|it| (it, TOKEN.into()))
                .into(),
            ..Settings::default()
        }
    }
}

pub(super) fn pick<'a, T>(rng: &mut Rng, all: &'a [T]) -> &'a T {
    &all[rng.below(all.len() as u64) as usize]
}

pub(crate) const DATACENTERS: [&str; 3] = ["dc1", "dc2", "dc3"];
