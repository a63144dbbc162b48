//! The end of a plan: all remaining faults are healed, and the cluster must recover in time.

use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_raft as raft;

use super::{Event, Host, World};
use crate::oracle::{Observation, Outcome, detection, entropy};
use crate::trace::Place;
use crate::workload::{Action, KEYS, Key, Mode, Op};

impl World {
    /// Heals all faults of the client agents, and of all servers or a quorum of them. The other servers stay
    /// cut off.
    pub(super) fn heal(&mut self) {
        // A stop that ends later would be another fault. A new quota needs a restart.
        let has_quota = self.plan.setup.quota.take().is_some();
        for n in 0..self.hosts.len() {
            let is_limited = has_quota && n < self.plan.servers && self.hosts[n].agent().is_some();
            if self.hosts[n].is_stopping() || is_limited {
                self.crash(n);
            }
        }
        self.heal_accidents();
        let servers = self.servers_to_heal();
        self.healed = servers.iter().copied().chain(self.plan.servers..self.hosts.len()).collect();
        self.note(Place::World, "heal", servers.len() as u64, || {
            format!("servers {:?}", servers.iter().map(|it| it + 1).collect::<Vec<_>>())
        });
        self.access.is_calm &= servers.len() == self.plan.servers;
        self.net.heal(self.now, |it| self.healed.contains(&it));
        self.break_calls_of_cut_hosts();
        for n in self.healed.clone() {
            self.heal_disk(n);
            self.set_rate(n, 1_000);
            self.resume(n);
            self.start(n);
            self.free_space(n);
        }
        self.join_servers_if_logs_do_not_suffice(&servers);
        self.heal_security();
        self.clients.iter_mut().for_each(crate::client::Client::stop);
        self.oracles.primary.liveness.healed = Some(self.now);
        self.heap.push(self.now, Event::CheckRecovery);
    }

    /// Returns the servers to heal: all of them, or a random majority if the plan says so. The Raft group may
    /// be changing, and servers may know different configurations. If the majority is not a quorum in each
    /// of them, all servers are healed. So they are if a log needs a repair, for which an election may need all.
    fn servers_to_heal(&self) -> Vec<usize> {
        let all: Vec<_> = (0..self.plan.servers).collect();
        let mut agents = self.servers().iter().filter_map(Host::agent);
        let needs_all = self.disks.iter().any(|it| it.is_incomplete)
            || agents.clone().any(|it| it.raft().is_repairing());
        if !self.plan.quorum_only || needs_all {
            return all;
        }
        let mut majority = all.clone();
        tribune_base::rng::Rng::stream(self.plan.seed, "core").shuffle(&mut majority);
        majority.truncate(self.plan.servers / 2 + 1);
        majority.sort_unstable();
        let is_quorum = |group: &raft::Configuration| {
            group.agreed(|id| u8::from(majority.iter().any(|it| id == self.hosts[*it].id.into())))
                == 1
        };
        let suffices = self.disks[..all.len()].iter().all(|it| it.configurations().all(is_quorum))
            && agents.all(|it| is_quorum(it.raft().configuration()));
        if suffices { majority } else { all }
    }

    /// Checks how far the cluster has recovered, and whether it has missed a time limit.
    pub(super) fn check_recovery(&mut self) {
        let mut liveness = self.oracles.primary.liveness;
        let leads = self.leader().is_some_and(|it| self.healed.contains(&it));
        if leads && !liveness.probed {
            (liveness.probed, liveness.backlog) = (true, self.backlog() + self.snapshot_transfer());
            self.probe();
        }
        // The leader from before the heal may have lost its quorum. When it steps down, the time starts
        // again with the next leader.
        liveness.elected =
            liveness.elected.or(Some(self.now)).filter(|_| leads || liveness.served.is_some());
        if liveness.served.is_some() && liveness.agreed.is_none() {
            // During a transfer, the leader may replace the entries that follow with another snapshot.
            liveness.backlog = liveness.backlog.max(self.snapshot_transfer() * 2);
            liveness.agreed = self.agrees().then_some(self.now);
        }
        if liveness.agreed.is_some() && liveness.synced.is_none() {
            let problem = self.group_problem().or_else(|| self.catalog_problem());
            let is_late =
                liveness.is_late(self.now.before(self.discovery_delay()), self.plan.knobs.sync);
            let copy = self.access.copy_problem(liveness.served);
            match problem.or_else(|| self.lock_problem()).or(copy) {
                None => liveness.synced = Some(self.now),
                Some((id, text)) if is_late => {
                    self.oracles.primary.report.require(false, id, || text);
                }
                Some(_) => {}
            }
        }
        self.oracles.primary.liveness = liveness;
        self.check_joined();
        let leader_wait_max = self.plan.knobs.raft.election_timeout * 2;
        if let Some((id, text)) = liveness.overdue(self.now, leader_wait_max) {
            let states = self.describe_servers();
            self.oracles.primary.report.require(false, id, || format!("{text}: {states}"));
        }
        if !liveness.is_over() {
            self.after(CHECK_INTERVAL, Event::CheckRecovery);
        }
    }

    /// How long the leader may take for its uncommitted entries and for the steps of unfinished restores. Some plans
    /// allow only one message or a kilobyte in each round trip.
    fn backlog(&self) -> Duration {
        let raft::Config { window_messages_max, window_bytes_max, .. } = self.plan.knobs.raft;
        let leader = self.leader().and_then(|it| self.hosts[it].agent()).map(|it| it.raft());
        let uncommitted = leader.into_iter().flat_map(|raft| {
            (raft.commit().0..raft.last().index.0).filter_map(|it| raft.entry(Index(it).next()))
        });
        let steps = self.hosts.iter().map(Host::upload_steps).sum::<usize>();
        let messages = uncommitted.clone().count() + steps;
        let chunks = self.hosts.iter().flat_map(Host::unread_chunks);
        let lens = uncommitted.map(raft::Entry::cost).chain(chunks);
        // An entry that is longer than the window fills it only once.
        let bytes: usize = lens.map(|it| it.min(window_bytes_max)).sum();
        let round_trips = (messages / window_messages_max).max(bytes / window_bytes_max);
        Duration::from_millis(40) * round_trips as u32
    }

    /// How long the leader may take to send its snapshot to a healed server, which the quorum may need. Some plans allow
    /// only half a kilobyte for each read of the disk and round trip.
    fn snapshot_transfer(&self) -> Duration {
        let raft_of = |n: usize| self.hosts[n].agent().map(|it| it.raft());
        let Some((n, leader)) = self.leader().and_then(|it| Some((it, raft_of(it)?))) else {
            return Duration::ZERO;
        };
        let servers = self.healed.iter().filter(|it| **it < self.plan.servers);
        if servers.filter_map(|it| raft_of(*it)).all(|it| leader.base().index <= it.last().index) {
            return Duration::ZERO;
        }
        let snapshot = self.disks[n].read(leader.snapshot().last, 0, u64::MAX);
        let (len, knobs) = (snapshot.map_or(0, |it| it.0.len() as u64), &self.plan.knobs);
        (knobs.disk_max + knobs.latency_max * 2) * len.div_ceil(knobs.raft.chunk_len_max) as u32
    }

    /// Lets the last client test the recovery: it sends some writes, and then reads each key.
    fn probe(&mut self) {
        let client = self.clients.len() - 1;
        let writes = (0..).map(|n| Action::Set((n % KEYS.len()) as Key));
        let reads = (0..KEYS.len()).map(|n| Action::Get(n as Key, Mode::Consistent));
        let script = &mut self.clients[client].script.ops;
        let write_count = crate::oracle::WRITES as usize + 4;
        for (serial, action) in writes.take(write_count).chain(reads).enumerate() {
            script.push(Op { serial: serial as u32, gap: PROBE_GAP, server: None, action });
        }
        self.schedule_next(client);
    }

    /// Records the outcome of a request that tests the recovery.
    pub(super) fn probed(&mut self, observation: Observation) {
        let liveness = &mut self.oracles.primary.liveness;
        if matches!(observation.outcome, Outcome::Done(_)) {
            liveness.acknowledged += 1;
        } else if observation.outcome != Outcome::Read {
            // The write was refused, or its outcome is unknown. Send another one.
            let client = self.clients.len() - 1;
            let script = &mut self.clients[client].script.ops;
            let serial = script.len() as u32;
            script.push(Op { serial, gap: CHECK_INTERVAL, server: None, action: Action::Set(0) });
        }
        if liveness.served.is_none() && crate::oracle::WRITES <= liveness.acknowledged {
            (liveness.served, liveness.backlog) = (Some(self.now), Duration::ZERO);
        }
    }

    /// Whether all healed servers have applied the whole log, need no repair and have their addresses in the Raft
    /// configuration, and no client or server has a pending request.
    fn agrees(&self) -> bool {
        let last = self.oracles.primary.truth.last();
        let Some(leader) = self.leader().and_then(|it| self.hosts[it].agent()) else {
            return false;
        };
        let agrees = |n: &usize| {
            let Some(agent) =
                self.hosts[*n].agent().filter(|it| it.waiting() <= self.remote_calls(*n))
            else {
                return false;
            };
            let address = leader.raft().configuration().address(self.hosts[*n].id.into());
            let is_current = agent.version().applied == last.id.index;
            let is_whole = is_current && !agent.raft().is_repairing();
            (!is_current || agent.store() == self.oracles.primary.truth.store())
                && address.is_none_or(|it| is_whole && it == self.hosts[*n].rpc_address())
        };
        self.clients.iter().all(|it| it.pending.is_none() && it.next().is_none())
            && leader.raft().is_configuration_settled()
            && self.healed.iter().filter(|it| **it < self.plan.servers).all(agrees)
    }

    /// Returns a difference between the catalog and the agents, with the violated invariant. A cluster
    /// without client agents is not checked.
    fn catalog_problem(&self) -> Option<(&'static str, String)> {
        if self.plan.agents == 0 {
            return None;
        }
        let state = &self.oracles.primary.truth.last().state;
        for (n, host) in self.hosts.iter().enumerate().filter(|it| it.1.datacenter == 0) {
            // If two agents have the same name, the catalog has only one of them.
            let is_shared = 1 < self.hosts.iter().filter(|it| it.name == host.name).count();
            if is_shared && state.all().node(&host.name).1.and_then(|it| it.id) != Some(host.id) {
                continue;
            }
            let is_healed = self.healed.contains(&n);
            if let Some(problem) = detection::problem(state, &host.name, is_healed) {
                return Some(("CH-5", problem));
            }
            let problem = match host.agent().map(tribune_core::Agent::local) {
                _ if !is_healed => None,
                Some(local) => entropy::problem(state, local, &self.access.denied_services(local)),
                None => Some(format!("{} is down", host.name)),
            };
            if let Some(problem) = problem {
                return Some(("CH-4", problem));
            }
        }
        None
    }

    /// Returns a request for a lock that its server has not withdrawn, with the violated invariant.
    fn lock_problem(&self) -> Option<(&'static str, String)> {
        let group = self.hosts[self.leader()?].agent()?.raft().configuration();
        let is_connected = |n| self.healed.contains(&n) && group.is_member(self.hosts[n].id.into());
        let request = self
            .oracles
            .primary
            .locks
            .abandoned(&self.oracles.primary.kv.model.state, is_connected)?;
        Some(("LK-6", format!("{request:?} waits or holds the lock, but has no client")))
    }

    /// Describes the state of all servers in one line.
    fn describe_servers(&self) -> String {
        let state = |(n, it): (usize, &Host)| {
            let Some(agent) = it.agent() else { return format!("n{} is down", n + 1) };
            let (raft, waiting) = (agent.raft(), agent.waiting());
            let applied = agent.version().applied;
            format!(
                "n{} {:?} term {} last {} commit {} applied {applied} waiting {waiting}",
                n + 1,
                raft.role(),
                raft.term(),
                raft.last(),
                raft.commit(),
            )
        };
        let states: Vec<_> = self.servers().iter().enumerate().map(state).collect();
        let waiting = self.clients.iter().filter(|it| it.pending.is_some()).count();
        let last = self.oracles.primary.truth.last().id;
        format!("{}; {waiting} clients wait, {last} is committed", states.join("; "))
    }
}

/// The time between two checks of the recovery.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time between two requests that test the recovery.
const PROBE_GAP: Duration = Duration::from_millis(20);
