//! The *bridge* mirrors nodes, services and health between Consul and Tribune.
//!
//! ```text
//!   read ──> observations ──> machine ──> work ──> write
//! ```
//!
//! A *copy* is an external node whose rows all have a mark. The state is in the catalogs and in the `record` of
//! `shared` nodes, so a bridge can be killed at any time, and two can run at once.

mod catalog;
pub(super) mod finish;
mod machine;
mod probe;
mod read;
pub(super) mod record;
mod shared;
pub(super) mod status;
#[cfg(test)]
mod tests;
mod work;
mod write;

use std::collections::{BTreeMap, BTreeSet};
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
use tribune_client::blocking::block_on;
use tribune_client::session::{Session, Settings};
use tribune_client::text::one_line;

use self::catalog::Side;
use self::machine::{Bridge, LIMIT_PAUSE, Observation, Outcome};
pub(super) use self::probe::{NOT_TRIBUNE, is_consul};
pub(super) use self::shared::Shared;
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
        imported: Shared,
        events: Sender<Event>,
    ) -> Result<Self, String> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            builder.worker_threads(2).enable_all().build().map_err(|it| it.to_string())?;
        let obstacle = probe::obstacle([consul, tribune], writes_to_consul);
        if let Ok(Some(obstacle)) = block_on(&runtime, async { timeout(TTL, obstacle).await }) {
            return Err(obstacle);
        }
        let bridge = Bridge::new(writes_to_consul, imported);
        let apis = Arc::new([consul.clone(), tribune.clone()]);
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || {
            let (tribune, mut session) = (&apis[Side::Tribune as usize], None);
            let name = format!("{BRIDGE_SESSION}{}", if writes_to_consul { BOTH_WAYS } else { "" });
            block_on(&runtime, async {
                tokio::select! {
                    _ = stopped => {}
                    never = mirror(&apis, bridge, &events) => never,
                    never = announce(tribune, name, &mut session, &events) => never,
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

async fn mirror(apis: &Arc<[ApiClient; 2]>, mut bridge: Bridge, events: &Sender<Event>) -> ! {
    let mut log = Log { events, printed: BTreeMap::new() };
    let (out, mut seen) = mpsc::unbounded_channel();
    let written = Side::BOTH.map(|side| {
        let (sender, receiver) = mpsc::unbounded_channel();
        tokio::spawn(read::follow(apis[side as usize].clone(), side, receiver, out.clone()));
        sender
    });
    let start = tokio::time::Instant::now();
    let now = || Instant::from_start(start.elapsed());
    let mut states = Side::BOTH.map(|_| String::new());
    let (mut kept, mut conflicts, mut next_review) = (BTreeSet::new(), BTreeSet::new(), now());
    let mut next_record = now();
    loop {
        let pause = if bridge.is_limited() { LIMIT_PAUSE } else { TICK };
        let first = timeout(pause, seen.recv()).await.ok().flatten();
        for (side, result) in first.into_iter().chain(std::iter::from_fn(|| seen.try_recv().ok())) {
            let state = match &result {
                Ok(_) => format!("The bridge follows {side}."),
                Err(error) => format!("The bridge waits, because it cannot read {side}: {error}"),
            };
            if std::mem::replace(&mut states[side as usize], state.clone()) != state {
                log.note(&state);
            }
            bridge.observe(side, result.unwrap_or(Observation::Lost));
        }
        let (record, index) = match record::load(&apis[Side::Tribune as usize]).await {
            Ok(it) => it,
            Err(error) => {
                log.remind(format!("The bridge waits, because it cannot read Tribune: {error}"));
                continue;
            }
        };
        bridge.on_record((index != 0).then_some(record));
        let due = bridge.poll(now());
        if next_record <= now()
            && let Err(error) = update_record(apis, &mut bridge, index).await
        {
            log.remind(format!("The bridge cannot update its list of shared nodes: {error}"));
            next_record = now() + REVIEW;
        }
        for (side, node, outcome) in send(apis, due).await {
            bridge.on_outcome(side, &node, &outcome, now());
            if matches!(outcome, Outcome::Sent | Outcome::Failed(_)) {
                _ = written[side as usize].send(node.to_ascii_lowercase());
            }
            match outcome {
                Outcome::Kept if kept.insert((side, node.clone())) => {
                    log.note(&kept_note(side, &node));
                }
                Outcome::Sent | Outcome::Kept => {}
                Outcome::Limited => {
                    log.remind(format!("A rate limit delays the copies in {side}."));
                }
                Outcome::Failed(error) => log.remind(format!(
                    "The bridge cannot update the node {node:?} in {side}: {error}"
                )),
            }
        }
        bridge.on_ended(now());
        if next_review <= now() {
            let before = std::mem::replace(&mut conflicts, BTreeSet::from_iter(bridge.conflicts()));
            before.intersection(&conflicts).for_each(|it| log.remind(format!("Conflict: {it}.")));
            log.printed.retain(|_, at| at.elapsed() < REMINDER);
            next_review = now() + REVIEW;
        }
    }
}

/// The lines for the operator.
struct Log<'a> {
    events: &'a Sender<Event>,
    printed: BTreeMap<String, tokio::time::Instant>,
}

impl Log<'_> {
    fn note(&self, text: &str) {
        _ = self.events.send(Event::Note(one_line(text)));
    }

    /// Prints a line, unless it was printed recently.
    fn remind(&mut self, text: String) {
        if !self.printed.contains_key(&text) {
            self.note(&text);
            self.printed.insert(text, tokio::time::Instant::now());
        }
    }
}

fn kept_note(side: Side, node: &str) -> String {
    format!(
        "The node {node:?} stays in {side}, because it may have services that the token cannot see."
    )
}

/// Forgets the shared rows that both sides have deleted, and saves the others.
async fn update_record(
    apis: &[ApiClient; 2],
    bridge: &mut Bridge,
    index: u64,
) -> Result<(), String> {
    let ([consul, tribune], mut result) = (apis, Ok(()));
    for (node, row) in bridge.unseen() {
        let rows = [&row];
        match tokio::try_join!(
            write::confirm(consul, &node, &rows),
            write::confirm(tribune, &node, &rows)
        ) {
            Ok(_) => bridge.shared.forget(&node, &row),
            Err(_) => result = Err(format!("a side does not confirm a deletion on {node:?}")),
        }
    }
    if bridge.is_ready()
        && bridge.shared != bridge.saved
        && record::save(tribune, &bridge.shared, index).await?
    {
        bridge.saved.clone_from(&bridge.shared);
    }
    result
}

/// Sends transactions, a few at a time, until their side reports a rate limit. Returns the side, the node and the
/// outcome of each.
async fn send(apis: &Arc<[ApiClient; 2]>, all: Vec<(Side, Work)>) -> Vec<(Side, String, Outcome)> {
    let (mut running, mut results, mut is_limited) = (JoinSet::new(), Vec::new(), [false; 2]);
    for (side, work) in all {
        if is_limited[side as usize] || !apis[side as usize].retry_after().is_zero() {
            results.push((side, work.node, Outcome::Limited));
            continue;
        }
        let apis = Arc::clone(apis);
        running.spawn(async move {
            let missing: Vec<_> = work.missing().collect();
            let result = async {
                write::confirm(&apis[side.other() as usize], &work.origin, &missing).await?;
                write::apply(&apis[side as usize], &work).await
            };
            (side, work.node.clone(), result.await.err().unwrap_or(Outcome::Sent))
        });
        if running.len() == CONNECTIONS_MAX
            && let Some(Ok(ended)) = running.join_next().await
        {
            is_limited[ended.0 as usize] |= ended.2 == Outcome::Limited;
            results.push(ended);
        }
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
) -> ! {
    let settings = Settings { name, ttl: TTL, lock_delay: Duration::ZERO, deletes_keys: false };
    let mut has_warned = false;
    loop {
        while probe::is_tribune(api).await != Ok(true) {
            sleep(TICK).await;
        }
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
/// How long a conflict lasts before it is printed, and the pause after the record could not be updated.
const REVIEW: Duration = Duration::from_secs(5);
const CONNECTIONS_MAX: usize = 8;
