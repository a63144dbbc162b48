//! The *bridge* mirrors nodes, services and health between Consul and Tribune.
//!
//! ```text
//!   read ──> observations ──> machine ──> work ──> write
//! ```
//!
//! A *copy* is an external node whose rows all have a mark. The catalogs are the only state, so a bridge can be
//! killed at any time, and two can run at once.

mod catalog;
pub(super) mod finish;
mod machine;
mod read;
pub(super) mod status;
#[cfg(test)]
mod tests;
mod work;
mod write;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tribune_api::v1::diagnosis::BRIDGE_SESSION;
use tribune_base::time::Instant;
use tribune_client::ApiClient;
use tribune_client::session::{Session, Settings};
use tribune_client::text::one_line;

use self::catalog::Side;
use self::machine::{Bridge, Observation};
use self::work::Work;
use super::follow::Event;
use super::object::text;

/// A bridge in threads of its own. Dropping it stops it, and leaves the copies.
pub(super) struct Running(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Running {
    pub(super) fn start(
        consul: &ApiClient,
        tribune: &ApiClient,
        writes_to_consul: bool,
        events: Sender<Event>,
    ) -> io::Result<Self> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).enable_all().build()?;
        let apis = Arc::new([consul.clone(), tribune.clone()]);
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || {
            let (tribune, mut session) = (&apis[Side::Tribune as usize], None);
            let name = format!("{BRIDGE_SESSION}{}", if writes_to_consul { BOTH_WAYS } else { "" });
            runtime.block_on(async {
                tokio::select! {
                    _ = stopped => {}
                    never = mirror(&apis, Bridge::new(writes_to_consul), &events) => match never {},
                    never = announce(tribune, name, &mut session, &events) => match never {},
                }
                if let Some(session) = session {
                    _ = timeout(TICK, session.destroy()).await;
                }
            });
        });
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            _ = thread.join();
        }
    }
}

async fn mirror(
    apis: &Arc<[ApiClient; 2]>,
    mut bridge: Bridge,
    events: &Sender<Event>,
) -> Infallible {
    let note = |text: String| _ = events.send(Event::Note(one_line(&text)));
    let (out, mut seen) = mpsc::unbounded_channel();
    let written = Side::BOTH.map(|side| {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(read::follow(apis[side as usize].clone(), side, receiver, out.clone()));
        sender
    });
    let start = tokio::time::Instant::now();
    let now = || Instant::from_start(start.elapsed());
    let (mut states, mut failures) = (Side::BOTH.map(|_| String::new()), BTreeMap::new());
    loop {
        let first = timeout(TICK, seen.recv()).await.ok().flatten();
        for (side, result) in first.into_iter().chain(std::iter::from_fn(|| seen.try_recv().ok())) {
            let state = match &result {
                Ok(_) => format!("The bridge follows {side}."),
                Err(error) => format!("The bridge waits, because it cannot read {side}: {error}"),
            };
            if std::mem::replace(&mut states[side as usize], state.clone()) != state {
                note(state);
            }
            bridge.observe(side, result.unwrap_or(Observation::Lost));
        }
        for (side, node, result) in send(apis, bridge.poll(now())).await {
            _ = written[side as usize].send(node.to_lowercase());
            if let Err(error) = result {
                let text = format!("The bridge cannot update the node {node:?} in {side}: {error}");
                failures.entry(text).or_insert_with_key(|it| {
                    note(it.clone());
                    now()
                });
            }
        }
        failures.retain(|_, at| now() < *at + REMINDER);
        bridge.on_ended(now());
    }
}

/// Sends transactions, a few at a time. Returns the side, the node and the result of each.
async fn send(
    apis: &Arc<[ApiClient; 2]>,
    all: Vec<(Side, Work)>,
) -> Vec<(Side, String, Result<(), String>)> {
    let (mut running, mut results) = (JoinSet::new(), Vec::new());
    for (side, work) in all {
        if running.len() == CONNECTIONS_MAX {
            results.extend(running.join_next().await.and_then(Result::ok));
        }
        let apis = Arc::clone(apis);
        running.spawn(async move {
            let result = async {
                write::confirm(&apis[side.other() as usize], &work).await?;
                write::apply(&apis[side as usize], &work).await
            };
            (side, work.node.clone(), result.await)
        });
    }
    results.extend(running.join_all().await);
    results
}

/// Keeps a session in Tribune, from which the diagnosis and the status know that a bridge runs.
async fn announce(
    api: &ApiClient,
    name: String,
    session: &mut Option<Session>,
    events: &Sender<Event>,
) -> Infallible {
    let settings = Settings { name, ttl: TTL, lock_delay: Duration::ZERO, deletes_keys: false };
    let mut has_warned = false;
    loop {
        match timeout(TTL, Session::create(api, &settings)).await {
            Ok(Ok(new)) => _ = session.insert(new).keep_alive().await,
            Ok(Err(error)) if !has_warned => {
                has_warned = true;
                let text = format!("The bridge has no session yet, and counts as gone: {error}");
                _ = events.send(Event::Note(text));
            }
            Ok(Err(_)) | Err(_) => {}
        }
        sleep(TICK).await;
    }
}

/// Whether a bridge runs, and if so, whether it writes to Consul.
async fn running(tribune: &ApiClient) -> Result<Option<bool>, String> {
    let sessions: Vec<Value> = read::read(tribune, "session/list").await?;
    let flags = sessions.iter().filter_map(|it| text(it, "Name").strip_prefix(BRIDGE_SESSION));
    Ok(flags.map(|it| it == BOTH_WAYS).max())
}

/// The end of the session's name.
const BOTH_WAYS: &str = " -write-to-consul";
const TTL: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_secs(1);
/// How long the same failure is not printed again.
const REMINDER: Duration = Duration::from_secs(600);
const CONNECTIONS_MAX: usize = 8;
