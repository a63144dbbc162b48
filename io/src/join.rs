//! Joins gossip pools: executes the actions of a [`Joiner`].

use std::future::pending;
use std::net::SocketAddr;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{debug, info, warn};
use tribune_base::time::Instant;
use tribune_core::join::{Action, Joiner, Report, Settings, Source};
use tribune_core::{Call, PoolKind, Reply};

pub use crate::address::{resolve, with_port};
use crate::handle::AgentHandle;

/// Joins a pool, and joins it again while members are missing. `addresses` returns what a source stands for
/// now, and `on_ready` is called at [`Report::Ready`]. Returns the last error if the agent gives up.
pub async fn stay_joined<F>(
    agent: &AgentHandle,
    (pool, settings): (PoolKind, Settings),
    addresses: impl Fn(Source) -> F,
    on_ready: impl Fn(),
) -> String
where
    F: Future<Output = Result<Vec<SocketAddr>, String>> + Send + 'static,
{
    let started = tokio::time::Instant::now();
    let now = || Instant::from_start(started.elapsed());
    let (mut joiner, mut attempts) = (Joiner::new(settings, now()), JoinSet::new());
    loop {
        while let Some(action) = joiner.poll(now()) {
            let Action::Join(source) = action else {
                let Ok(reply) = agent.submit(Call::NeedsRejoin { pool }).await else { break };
                joiner.on_checked(now(), matches!(reply, Reply::NeedsRejoin(true)));
                continue;
            };
            let (agent, addrs) = (agent.clone(), addresses(source));
            attempts.spawn(async move {
                (source, join_from(&agent, (pool, source), addrs.await).await)
            });
        }
        let wait = joiner.poll_timeout().since(now());
        let (source, result) = tokio::select! {
            biased;
            Some(Ok(ended)) = attempts.join_next() => ended,
            () = sleep(wait), if joiner.poll_timeout() != Instant::NEVER => continue,
            else => pending().await,
        };
        let (report, pool) = (joiner.on_joined(now(), source, result.is_ok()), pool.name());
        match (report, result) {
            (Some(Report::GiveUp), Err(why)) => return why,
            (Some(Report::Retry(pause)), Err(why)) => {
                warn!(pool, retry_in = ?pause, "no member could be joined: {why}");
            }
            (Some(Report::Missing(pause)), Err(why)) => {
                warn!(pool, retry_in = ?pause, "servers are missing in the gossip pool, and no address could be joined: {why}");
            }
            (_, Ok(())) if source == Source::Stored => {
                info!(pool, "joined the pool again at an address from before the restart");
            }
            (_, Err(why)) if source == Source::Stored && why != NO_ADDRESS => {
                warn!(pool, "none of the members from before the restart could be joined");
            }
            (Some(Report::Ready), Ok(())) => info!(pool, "joined the pool"),
            (_, Ok(())) => debug!(pool, "joined again, because members are missing"),
            (_, Err(_)) => {}
        }
        if report == Some(Report::Ready) {
            on_ready();
        }
    }
}

/// Joins the members of a pool at `addrs`.
///
/// # Errors
///
/// There is no address, or no member has answered.
pub async fn join(
    agent: &AgentHandle,
    pool: PoolKind,
    addrs: Result<Vec<SocketAddr>, String>,
) -> Result<(), String> {
    join_from(agent, (pool, Source::All), addrs).await
}

async fn join_from(
    agent: &AgentHandle,
    (pool, source): (PoolKind, Source),
    addrs: Result<Vec<SocketAddr>, String>,
) -> Result<(), String> {
    let mut error = NO_ADDRESS.to_owned();
    for addrs in addrs?.chunks(AT_ONCE_MAX) {
        match agent.submit(source.call(pool, addrs.to_vec())).await {
            Ok(_) => return Ok(()),
            Err(it) => error = it.to_string(),
        }
    }
    Err(error)
}

/// Gossip has room for twice as many exchanges. Further addresses are tried if none of these answers.
const AT_ONCE_MAX: usize = 32;

const NO_ADDRESS: &str = "no address to join";
