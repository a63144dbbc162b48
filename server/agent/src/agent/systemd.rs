//! Tells systemd that the agent is ready, and later that it still works. systemd stops a unit that does not report
//! these in time.
//!
//! Under systemd, an agent is ready when it has joined a member in `retry_join`, or one from before its restart. If
//! none answers, an agent that has been in a cluster is ready after 10 seconds. A server of an existing cluster then
//! waits up to 30 seconds to catch up with the leader.

use std::env;
use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tracing::warn;
use tribune_base::time::Duration;
use tribune_client::systemd;
use tribune_core::{Call, PoolKind};
use tribune_io::handle::AgentHandle;

/// Reports that the agent is ready, if systemd has started it as a unit with `Type=notify`. That is when it has `joined`
/// its pool. In an outage, it waits only for a short time. At a first start it waits until systemd gives up, so that a
/// wrong address shows.
///
/// A server of a cluster then catches up with the leader, so that the next server can stop as soon as
/// `systemctl restart` returns.
pub(super) async fn ready(agent: AgentHandle, joined: Arc<Notify>) {
    if env::var_os("NOTIFY_SOCKET").is_none() {
        return;
    }
    while timeout(JOIN_MAX, joined.notified()).await.is_err() {
        if agent.view().has_cluster {
            warn!(
                "no address to join has answered yet, and the agent starts with the cluster that it knows"
            );
            break;
        }
    }
    if timeout(CATCH_UP_MAX, catch_up(&agent)).await.is_err() {
        warn!("this server has not caught up with a leader yet: do not stop another server");
    }
    if let Err(error) = systemd::ready() {
        warn!("systemd does not know that this agent is ready, and may stop it: {error}");
    }
}

/// Reports that the agent works, as long as the future is polled and the unit has `WatchdogSec`. Each report has passed
/// through the threads for requests and the agent's own thread. It needs no server, because a restart would not bring one.
pub(super) async fn feed_watchdog(agent: AgentHandle) {
    let Some(limit) = systemd::watchdog_limit() else { return };
    let mut has_failed = false;
    loop {
        // A refusal is also a sign of life.
        _ = agent.submit(Call::NeedsRejoin { pool: PoolKind::Lan }).await;
        let result = systemd::alive();
        if let Err(error) = &result
            && !has_failed
        {
            warn!("systemd does not know that this agent works, and may restart it: {error}");
        }
        has_failed = result.is_err();
        sleep(limit / 4).await;
    }
}

async fn catch_up(agent: &AgentHandle) {
    let is_behind = || {
        let view = agent.view();
        !view.peers.is_empty() && !view.freshness.leads && view.freshness.current_as_of.is_none()
    };
    while is_behind() {
        sleep(CHECK_INTERVAL).await;
    }
}

/// The units that start after this one wait so long in an outage of the servers.
const JOIN_MAX: Duration = Duration::from_secs(10);

/// After an outage, the first server that starts finds no leader. Its start must succeed nevertheless.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
