//! `retry_join`: a client agent joins the servers, and joins them again when it is alone in the pool.
//! Servers find each other in their logs, and join those of another datacenter in the WAN pool.

use tribune_api::error::Error;
use tribune_base::time::Duration;
use tribune_core::{Call, PoolKind, Reply};

use super::config::pool_address;
use super::{Host, HostEvent, Sender, World};

impl World {
    pub(super) fn begin_joining(&mut self, n: usize) {
        if !self.hosts[n].is_server || self.hosts.iter().any(|it| it.datacenter != 0) {
            self.schedule(n, self.now + FIRST_DELAY, HostEvent::Join { has_joined: false });
        }
    }

    pub(super) fn join(&mut self, n: usize, has_joined: bool) {
        let Host { is_server, datacenter, .. } = self.hosts[n];
        let (pool, datacenter) =
            if is_server { (PoolKind::Wan, 1 - datacenter) } else { (PoolKind::Lan, datacenter) };
        let servers = (0..self.plan.servers).filter(|it| self.hosts[*it].datacenter == datacenter);
        let addrs = servers.map(|it| pool_address(pool, it, 0));
        let call = if has_joined {
            Call::NeedsRejoin { pool }
        } else {
            Call::Join { pool, addrs: addrs.collect() }
        };
        self.step(n, |world| world.hosts[n].submit(Sender::Join, call));
    }

    pub(super) fn on_join_reply(&mut self, n: usize, result: &Result<Reply, Error>) {
        let (has_joined, delay) = match result {
            Ok(Reply::NeedsRejoin(true)) => (false, Duration::ZERO),
            Ok(_) => (true, CHECK_INTERVAL),
            Err(_) => (false, RETRY_DELAY),
        };
        self.schedule(n, self.now + delay, HostEvent::Join { has_joined });
    }
}

/// The time between the start and the first attempt.
const FIRST_DELAY: Duration = Duration::from_millis(20);

/// The time between a failed attempt and the next one.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// How often an agent checks whether it is alone: `retry_interval`.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
