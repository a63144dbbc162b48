//! Executes the actions of a [`Joiner`]. The names in `retry_join` always stand for the current addresses of the
//! servers: of the agent's datacenter, or for the WAN pool of the other one.
//!
//! Servers have a `retry_join` for their own datacenter only if the plan needs one. Otherwise they have to find each
//! other by their logs.

use std::net::SocketAddr;

use tribune_api::error::Error;
use tribune_base::time::Duration;
use tribune_core::join::{
    Action, Joiner, RetryPolicy, STORE_INTERVAL, Settings, Source, members_to_store,
};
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
    pool: PoolKind,
    /// When the task runs next. Events for other times are obsolete.
    at: SimTime,
}

impl World {
    pub(super) fn begin_joining(&mut self, n: usize) {
        let has = |kind: fn(&Fault) -> bool| self.plan.items.iter().any(|it| kind(&it.what));
        let moves = |it: &Fault| matches!(it, Fault::Move { .. });
        let (pool, interval) = match self.hosts[n].is_server {
            // A client agent has to find servers that have moved with any interval.
            false if has(moves) => (PoolKind::Lan, Duration::from_secs(3_600)),
            false => (PoolKind::Lan, Duration::from_secs(30)),
            true if self.hosts.iter().any(|it| it.datacenter != 0) => {
                (PoolKind::Wan, SERVER_INTERVAL)
            }
            true if has(moves) || has(Fault::replaces_members) => (PoolKind::Lan, SERVER_INTERVAL),
            true => return,
        };
        let host = &mut self.hosts[n];
        let retry = RetryPolicy { interval, intervals_max: 0 };
        let settings =
            Settings { is_client: !host.is_server, has_names: true, has_commands: false, retry };
        let joiner = Joiner::new(settings, host.clock.local(self.now));
        host.shell.joining = Some(Joining { joiner, pool, at: SimTime::NEVER });
        self.wake_joiner(n, self.now + FIRST_DELAY);
        if pool == PoolKind::Lan {
            self.schedule(n, self.now + STORE_INTERVAL, HostEvent::StoreMembers);
        }
    }

    fn wake_joiner(&mut self, n: usize, at: SimTime) {
        if let Some(joining) = self.hosts[n].shell.joining.as_mut().filter(|it| at < it.at) {
            joining.at = at;
            self.schedule(n, at, HostEvent::Join(at));
        }
    }

    /// Executes the actions that are due, if the task has waited for the time `at`.
    pub(super) fn run_joiner(&mut self, n: usize, at: SimTime) {
        let Host { shell, clock, .. } = &mut self.hosts[n];
        let Some(joining) = shell.joining.as_mut().filter(|it| it.at == at) else { return };
        let (now, pool) = (clock.local(self.now), joining.pool);
        let actions: Vec<_> = std::iter::from_fn(|| joining.joiner.poll(now)).collect();
        let next = clock.global(joining.joiner.poll_timeout());
        joining.at = SimTime::NEVER;
        self.wake_joiner(n, next.max(self.now + Duration::from_micros(1)));
        for action in actions {
            let call = match action {
                Action::Check => Call::NeedsRejoin { pool },
                Action::Join(source) => Call::Join { pool, addrs: self.addresses(n, pool, source) },
            };
            self.step(n, |world| world.hosts[n].submit(Sender::Join(action), call));
        }
    }

    fn addresses(&self, n: usize, pool: PoolKind, source: Source) -> Vec<SocketAddr> {
        if source == Source::Stored {
            return self.disks[n].members.clone();
        }
        let is_own = |it: &Host| it.datacenter == self.hosts[n].datacenter;
        let servers = self.servers().iter().filter(|it| is_own(it) == (pool == PoolKind::Lan));
        servers.map(|it| pool_address(pool, it.place, it.subnet)).collect()
    }

    pub(super) fn on_join_reply(
        &mut self,
        n: usize,
        action: Action,
        result: &Result<Reply, Error>,
    ) {
        let Host { shell, .. } = &mut self.hosts[n];
        let Some(Joining { joiner, .. }) = &mut shell.joining else { return };
        match action {
            Action::Check => {
                joiner.on_checked(shell.now, matches!(result, Ok(Reply::NeedsRejoin(true))));
            }
            Action::Join(source) => _ = joiner.on_joined(shell.now, source, result.is_ok()),
        }
        self.wake_joiner(n, self.now);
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
        let Some(healed) = self.oracle.liveness.healed else { return };
        if self.now < healed + FIND_MAX || self.plan.duplicate_name {
            return;
        }
        let servers = self.healed.iter().filter_map(|it| self.hosts[..self.plan.servers].get(*it));
        let addrs: Vec<_> =
            servers.map(|it| pool_address(PoolKind::Lan, it.place, it.subnet)).collect();
        for host in &self.hosts[self.plan.servers..] {
            let Some(agent) = host.agent() else { continue };
            let is_young = host.clock.local(self.now).since_start() < FIND_MAX;
            let mut alive = agent.members().filter(|it| it.status == Status::Alive);
            let is_found = is_young || alive.any(|it| addrs.contains(&it.addr));
            self.oracle.report.require(is_found, "JN-1", || {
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
