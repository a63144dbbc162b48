//! Joins gossip pools: executes the actions of a [`Joiner`].

use std::net::SocketAddr;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{debug, info, warn};
use tribune_base::time::Instant;
use tribune_core::background::join::{Action, Joiner, Report, Settings};
use tribune_core::call::Source;
use tribune_core::{Call, PoolKind, Reply};

use crate::handle::AgentHandle;

/// Which addresses an attempt needs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Target {
    /// Those of a whole source.
    Source(Source),
    /// Those of the [provider](Joiner::with_providers) with this number.
    Provider(usize),
}

/// Takes the addresses that an attempt has found while others are still being looked up. They are joined at once.
pub type Early = mpsc::UnboundedSender<Vec<SocketAddr>>;

/// Joins a pool, and joins it again while members are missing. Returns the last error if the agent gives up.
///
/// `retry_join` has this number of [providers](Joiner::with_providers). `addresses` returns what a target stands for
/// now, and `on_ready` is called at [`Report::Ready`].
pub async fn stay_joined<F>(
    agent: &AgentHandle,
    pool: PoolKind,
    settings: Settings,
    providers: usize,
    addresses: impl Fn(Target, Early) -> F,
    on_ready: impl Fn(),
) -> String
where
    F: Future<Output = Result<Vec<SocketAddr>, String>> + Send + 'static,
{
    let started = tokio::time::Instant::now();
    let now = || Instant::from_start(started.elapsed());
    let mut joiner = Joiner::new(settings, now()).with_providers(pool, providers);
    let mut attempts = JoinSet::new();
    let (early, mut found_early) = mpsc::unbounded_channel();
    let attempt = |target| {
        let (agent, addrs) = (agent.clone(), addresses(target, early.clone()));
        async move { (target, join_target(&agent, pool, target, addrs.await).await) }
    };
    loop {
        while let Some(number) = joiner.poll_provider(now()) {
            attempts.spawn(attempt(Target::Provider(number)));
        }
        while let Some(action) = joiner.poll(now()) {
            let Action::Join(source) = action else {
                let Ok(reply) = agent.submit(Call::NeedsRejoin { pool }).await else { break };
                joiner.on_checked(now(), matches!(reply, Reply::NeedsRejoin(true)));
                continue;
            };
            attempts.spawn(attempt(Target::Source(source)));
        }
        let wait = joiner.poll_timeout().since(now());
        let (target, result) = tokio::select! {
            biased;
            Some(Ok(ended)) = attempts.join_next() => ended,
            () = sleep(wait), if joiner.poll_timeout() != Instant::NEVER => continue,
            Some(addrs) = found_early.recv() => {
                attempts.spawn(join_early(agent.clone(), pool, addrs));
                continue;
            }
        };
        let report = match target {
            Target::Source(source) => joiner.on_joined(now(), source, result.is_ok()),
            Target::Provider(number) => joiner.on_provider_joined(now(), number, result.is_ok()),
        };
        let (pool, is_stored) = (pool.name(), target == Target::Source(Source::Stored));
        match (report, result) {
            (Some(Report::GiveUp), Err(why)) => return why.to_string(),
            (Some(Report::Retry(pause)), Err(why)) => {
                warn!(pool, retry_in = ?pause, "no member could be joined: {why}");
            }
            (Some(Report::Missing(pause)), Err(why)) => {
                warn!(pool, retry_in = ?pause, "servers are missing in the gossip pool, and no address could be joined: {why}");
            }
            (_, Ok(())) if is_stored => {
                info!(pool, "joined the pool again at an address from before the restart");
            }
            (_, Err(Failure::Other(_))) if is_stored => {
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

/// A part of `retry_join` does not show which cluster the agent is told to join. So these addresses are joined like stored
/// ones, and the whole list follows. A success ends the start, like one of [`Source::Names`].
async fn join_early(
    agent: AgentHandle,
    pool: PoolKind,
    addrs: Vec<SocketAddr>,
) -> (Target, Result<(), Failure>) {
    let result = join_target(&agent, pool, Target::Source(Source::Stored), Ok(addrs)).await;
    (Target::Source(Source::Names), result)
}

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("no address to join")]
    NoAddress,
    #[error("{0}")]
    Other(String),
}

async fn join_target(
    agent: &AgentHandle,
    pool: PoolKind,
    target: Target,
    addrs: Result<Vec<SocketAddr>, String>,
) -> Result<(), Failure> {
    let source = if let Target::Source(it) = target { it } else { Source::All };
    let mut error = Failure::NoAddress;
    for addrs in addrs.map_err(Failure::Other)?.chunks(AT_ONCE_MAX) {
        match agent.submit(source.call(pool, addrs.to_vec())).await {
            Ok(_) => return Ok(()),
            Err(it) => error = Failure::Other(it.to_string()),
        }
    }
    Err(error)
}

/// Gossip has room for twice as many exchanges. Further addresses are tried if none of these answers.
const AT_ONCE_MAX: usize = 32;
