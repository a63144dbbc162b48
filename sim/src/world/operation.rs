//! The faults that replace disks, addresses or the whole Raft group.
//!
//! The simulated operator is careful: it leaves a fault out if no implementation could keep the promises after it.

use tribune_base::id::{LogId, ServerId};
use tribune_base::time::Duration;
use tribune_raft::{Entry, Payload};
use tribune_shell::Disk;

use super::host::config;
use super::{Host, Operation, Subject, World};
use crate::plan::Target;
use crate::trace::Place;

impl World {
    /// Restarts all servers at new addresses. They store no member that they could tell, as in a large pool.
    pub(super) fn move_servers(&mut self, item: usize, down: Duration) {
        for server in 0..self.plan.servers {
            self.crash_among_others(item, server, down);
            self.hosts[server].subnet += 1;
            self.disks[server].members.clear();
        }
        self.count(Operation::Move);
    }

    /// Crashes one of several servers, for a time up to `down`.
    pub(super) fn crash_among_others(&mut self, item: usize, server: usize, down: Duration) {
        let down = self.choice(Subject::Rotate, server, item as u64).up_to(down);
        self.crash_target(item, Target::Host(server), down);
    }

    /// Gives a server an empty disk, if the others can remove it from the group.
    pub(super) fn wipe(&mut self, item: usize, server: usize, keeps_id: bool, down: Duration) {
        let Some(group) = self.oracles.primary.membership.committed() else { return };
        // The request of a server that has left may still arrive, and remove another voter.
        let voters_min = if self.oracles.primary.departures.any_has_left() { 4 } else { 3 };
        let id = ServerId::from(self.hosts[server].id);
        let is_voter = group.is_voter(id);
        if group.voters.len() < voters_min || group.is_joint() || !self.is_group_steady() {
            return;
        }
        self.crash_target(item, Target::Host(server), down);
        self.oracles.primary.wipes.on_wipe(id, is_voter);
        self.replace_disk(server, keeps_id);
        self.count(Operation::Wipe);
    }

    /// Whether no change of the group is in progress, and no server lacks entries that it has confirmed.
    fn is_group_steady(&self) -> bool {
        let truth = &self.oracles.primary.truth;
        let is_open = |it: &Entry| {
            matches!(it.payload, Payload::Configuration(_))
                && truth.get(it.id.index).is_none_or(|committed| committed.id != it.id)
        };
        let is_disk_steady = |it: &Disk| {
            !it.is_incomplete && it.peers.is_none() && !it.entries().iter().any(is_open)
        };
        let is_host_steady = |it: &Host| {
            let changes = |raft: &tribune_raft::Node| {
                raft.entry(raft.configuration_index()).is_some_and(is_open)
            };
            !it.is_stopping() && !it.agent().is_some_and(|it| changes(it.raft()))
        };
        !self.oracles.primary.wipes.is_open()
            && self.disks[..self.plan.servers].iter().all(is_disk_steady)
            && self.servers().iter().all(is_host_steady)
    }

    fn replace_disk(&mut self, server: usize, keeps_id: bool) {
        let host = &mut self.hosts[server];
        if !keeps_id {
            host.id = config::next_id(host.id);
        }
        host.was_replaced = true;
        self.disks[server].wipe();
        self.oracles.primary.on_new_disk(server, host.incarnation);
        let id = ServerId::from(host.id);
        self.note(Place::Host(server), "wipe", keeps_id.into(), || format!("its id is {id}"));
    }

    /// Crashes all servers. The survivors get a `peers.json`, and the others are replaced by new servers. If that
    /// would lose a committed entry, or if there was a recovery before, the servers only restart.
    pub(super) fn recover(&mut self, item: usize, mut survivors: Vec<usize>, down: Duration) {
        survivors.dedup();
        for server in 0..self.plan.servers {
            self.crash_among_others(item, server, down);
        }
        let disks = || survivors.iter().map(|it| &self.disks[*it]);
        let Some(best) = disks().max_by_key(|it| it.last_id()) else { return };
        let last = best.last_id();
        if !best.holds(self.oracles.primary.truth.last().id)
            || disks().any(|it| it.last_id() == LogId::default())
            || self.oracles.primary.membership.has_recovery()
        {
            return;
        }
        let hosts = survivors.iter().map(|it| &self.hosts[*it]);
        let row = |it: &Host| format!(r#"{{"id":"{}","address":"{}"}}"#, it.id, it.rpc_address());
        let text = format!("[{}]", hosts.clone().map(row).collect::<Vec<_>>().join(","));
        self.oracles.primary.on_recovery(hosts.map(|it| it.id.into()).collect(), last.term);
        self.access.on_recovery(last);
        self.note(Place::World, "recover", last.index.0, || format!("{text} from {last}"));
        for server in 0..self.plan.servers {
            if survivors.contains(&server) {
                self.disks[server].peers = Some(text.clone());
            } else {
                self.replace_disk(server, false);
            }
        }
    }

    /// Returns a server that has not found its way back into the group, with the violated invariant.
    pub(super) fn group_problem(&self) -> Option<(&'static str, String)> {
        let group = self.oracles.primary.membership.committed()?;
        self.servers().iter().enumerate().find_map(|(n, host)| {
            let has_no_vote = || format!("{} has no vote in {group:?}", host.name);
            let is_voter = group.is_voter(host.id.into());
            if self.disks[n].peers.is_some() {
                Some(("PR-2", format!("{} still has its peers.json", host.name)))
            } else if host.was_replaced && !is_voter {
                Some(("WD-2", has_no_vote()))
            } else {
                (self.oracles.primary.departures.has_left(n) && !is_voter)
                    .then(|| ("ST-3", has_no_vote()))
            }
        })
    }
}
