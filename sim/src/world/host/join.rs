//! Executes the actions of a [`Joiner`]. The names in `retry_join` always stand for the current addresses of the
//! servers: of the agent's datacenter, or for the WAN pool of the other one.
//!
//! Servers have a `retry_join` for their own datacenter only if the plan needs one. Otherwise they have to find each
//! other by their logs.

use std::net::SocketAddr;

use tribune_api::error::Error;
use tribune_base::time::Duration;
use tribune_core::background::join::{
    Action, Joiner, RetryPolicy, STORE_INTERVAL, Settings, members_to_store,
};
use tribune_core::call::Source;
use tribune_core::{Call, PoolKind, Reply};
use tribune_gossip::Status;

use super::config::pool_address;
use super::{Host, HostEvent, Sender, World};
use crate::plan::Fault;
use crate::time::SimTime;

/// The task of a shell that joins a pool.
#[derive(Debug)]
pub(super) struct Joining {
    joiner: Joiner,
    /// When the task runs next. Events for other times are obsolete.
    at: SimTime,
}

impl World {
    pub(super) fn begin_joining(&mut self, n: usize) {
        let moves = self.plan.has(|it| matches!(it, Fault::Move { .. }));
        if !self.hosts[n].is_server {
            // A client agent has to find servers that have moved with any interval.
            let interval = Duration::from_secs(if moves { 3_600 } else { 30 });
            return self.begin_joiner(n, PoolKind::Lan, interval);
        }
        if moves || self.needs_retry_join || self.plan.has(Fault::replaces_members) {
            self.begin_joiner(n, PoolKind::Lan, SERVER_INTERVAL);
        }
        if self.plan.setup.secondary != 0 {
            self.begin_joiner(n, PoolKind::Wan, SERVER_INTERVAL);
        }
    }

    /// Gives the healed servers a `retry_join` if they have taken addresses that their logs do not lead to.
    pub(in crate::world) fn join_servers_if_logs_do_not_suffice(&mut self, servers: &[usize]) {
        let rotates = self.plan.has(|it| matches!(it, Fault::Rotate { .. }));
        if !rotates || servers.len() == self.plan.servers || self.logs_connect(servers) {
            return;
        }
        self.needs_retry_join = true;
        self.access.checks.count(("LV-1", "quorums that need a `retry_join`"));
        for &n in servers {
            if !self.hosts[n].shell.joining.contains_key(&PoolKind::Lan) {
                self.begin_joiner(n, PoolKind::Lan, SERVER_INTERVAL);
            }
        }
    }

    /// Whether these servers form one pool if each joins all addresses in its Raft configuration.
    fn logs_connect(&self, servers: &[usize]) -> bool {
        let knows = |n: usize, other: usize| {
            let Some(agent) = self.hosts[n].agent() else { return false };
            let (group, address) = (agent.raft().configuration(), self.hosts[other].rpc_address());
            group.members().any(|it| group.address(it) == Some(&address))
        };
        let (mut pool, mut others) = (vec![servers[0]], servers[1..].to_vec());
        while let Some(position) =
            others.iter().position(|n| pool.iter().any(|it| knows(*n, *it) || knows(*it, *n)))
        {
            pool.push(others.swap_remove(position));
        }
        others.is_empty()
    }

    fn begin_joiner(&mut self, n: usize, pool: PoolKind, interval: Duration) {
        let host = &mut self.hosts[n];
        let retry = RetryPolicy { interval, intervals_max: 0 };
        let settings =
            Settings { is_client: !host.is_server, has_names: true, has_commands: false, retry };
        let joiner = Joiner::new(settings, host.clock.local(self.now));
        host.shell.joining.insert(pool, Joining { joiner, at: SimTime::NEVER });
        self.wake_joiner(n, pool, self.now + FIRST_DELAY);
        if pool == PoolKind::Lan {
            self.schedule(n, self.now + STORE_INTERVAL, HostEvent::StoreMembers);
        }
    }

    fn wake_joiner(&mut self, n: usize, pool: PoolKind, at: SimTime) {
        if let Some(joining) = self.hosts[n].shell.joining.get_mut(&pool).filter(|it| at < it.at) {
            joining.at = at;
            self.schedule(n, at, HostEvent::Join(pool, at));
        }
    }

    /// Executes the actions that are due, if the task has waited for the time `at`.
    pub(super) fn run_joiner(&mut self, n: usize, pool: PoolKind, at: SimTime) {
        let Host { shell, clock, .. } = &mut self.hosts[n];
        let Some(joining) = shell.joining.get_mut(&pool).filter(|it| it.at == at) else { return };
        let now = clock.local(self.now);
        let actions: Vec<_> = std::iter::from_fn(|| joining.joiner.poll(now)).collect();
        let next = clock.global(joining.joiner.poll_timeout());
        joining.at = SimTime::NEVER;
        self.wake_joiner(n, pool, next.max(self.now + Duration::from_micros(1)));
        for action in actions {
            let call = match action {
                Action::Check => Call::NeedsRejoin { pool },
                Action::Join(source) => source.call(pool, self.addresses(n, pool, source)),
            };
            self.step(n, |world| world.hosts[n].submit(Sender::Join(pool, action), call));
        }
    }

    fn addresses(&self, n: usize, pool: PoolKind, source: Source) -> Vec<SocketAddr> {
        if source == Source::Stored {
            return if pool == PoolKind::Lan { self.disks[n].members.clone() } else { Vec::new() };
        }
        let is_own = |it: &Host| it.datacenter == self.hosts[n].datacenter;
        let servers =
            self.hosts.iter().filter(|it| it.is_server && is_own(it) == (pool == PoolKind::Lan));
        servers.map(|it| pool_address(pool, it.place, it.subnet)).collect()
    }

    pub(super) fn on_join_reply(
        &mut self,
        n: usize,
        pool: PoolKind,
        action: Action,
        result: &Result<Reply, Error>,
    ) {
        let Host { shell, .. } = &mut self.hosts[n];
        let Some(Joining { joiner, .. }) = shell.joining.get_mut(&pool) else { return };
        match action {
            Action::Check => {
                joiner.on_checked(shell.now, matches!(result, Ok(Reply::NeedsRejoin(true))));
            }
            Action::Join(source) => _ = joiner.on_joined(shell.now, source, result.is_ok()),
        }
        self.wake_joiner(n, pool, self.now);
    }

    pub(super) fn list_members(&mut self, n: usize) {
        self.schedule(n, self.now + STORE_INTERVAL, HostEvent::StoreMembers);
        let call = Call::Members { pool: PoolKind::Lan };
        self.step(n, |world| world.hosts[n].submit(Sender::StoreMembers, call));
    }

    pub(super) fn store_members(&mut self, n: usize, result: &Result<Reply, Error>) {
        if let Ok(Reply::Members(members)) = result
            && let Some(addrs) = members_to_store(members, &self.hosts[n].name)
        {
            self.disks[n].members = addrs;
        }
    }

    /// JN-1: soon after the faults are healed, each client agent knows a server at its current address.
    pub(in crate::world) fn check_joined(&mut self) {
        let Some(healed) = self.oracles.primary.liveness.healed else { return };
        if self.now < healed + FIND_MAX + self.discovery_delay() || self.plan.duplicate_name {
            return;
        }
        let servers = self.healed.iter().filter_map(|it| self.hosts[..self.plan.servers].get(*it));
        let addrs: Vec<_> =
            servers.map(|it| pool_address(PoolKind::Lan, it.place, it.subnet)).collect();
        for host in self.hosts.iter().filter(|it| !it.is_server) {
            let Some(agent) = host.agent() else { continue };
            let is_young = host.clock.local(self.now).since_start() < FIND_MAX;
            let mut alive = agent.members().filter(|it| it.status == Status::Alive);
            let is_found = is_young || alive.any(|it| addrs.contains(&it.addr));
            self.oracles.primary.report.require(is_found, "JN-1", || {
                format!("{} knows none of the servers at {addrs:?}", host.name)
            });
        }
    }
}

/// The time between the start and the first attempt.
const FIRST_DELAY: Duration = Duration::from_millis(20);

/// The `retry_interval` of servers. Those that have moved elect no leader before they have met.
const SERVER_INTERVAL: Duration = Duration::from_secs(5);

/// How long a client agent may take to find the servers. One that makes no calls notices their absence only by probes,
/// which are up to eight seconds apart after a bad time.
const FIND_MAX: Duration = Duration::from_secs(60);
