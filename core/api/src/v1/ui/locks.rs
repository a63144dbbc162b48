//! Locks and sessions.

use std::collections::BTreeMap;

use tribune_state::Session;
use tribune_state::catalog::SERF_HEALTH;
use tribune_state::kv::Availability;
use tribune_ui::page::{self, Lock, Locks};
use tribune_ui::{List, Section};

use super::frame::{document, frame};
use super::{LeaderView, Place};
use crate::evaluate::QueryContext;
use crate::sort;

pub(super) fn render(
    place: Place,
    list: &List,
    view: &LeaderView,
    cx: &QueryContext<'_>,
) -> String {
    let filter = list.filter.to_lowercase();
    let mut locks = Vec::new();
    // For each session, the number of its locks, and whether one of them matches the filter.
    let mut held = BTreeMap::new();
    for (id, entry) in cx.locks() {
        let session = cx.snapshot.session(id).1.filter(|it| matches(&filter, it, entry.key()));
        let (count, is_found) = held.entry(id).or_insert((0, false));
        *count += 1;
        *is_found |= session.is_some();
        locks.extend(session.map(|it| (entry, it)));
    }
    sort::by_key(&mut locks, |it| it.0.key());
    let rows = locks.iter().take(List::PAGE_LEN).filter_map(|(entry, session)| {
        let lock = entry.lock()?;
        Some(Lock {
            key: entry.key(),
            holder: holder(session),
            node: &session.node,
            since: cx.snapshot.time_of(lock.acquired),
            token: lock.acquired.0,
            lifetime: view.remaining.get(&session.id).copied().zip(session.lifetime()),
            waiting: cx.snapshot.lock_waiters(entry.key()).count(),
        })
    });
    let held = |it: &Session| held.get(&it.id).copied().unwrap_or_default();
    let sessions = cx.snapshot.sessions().1.filter(|it| held(it).1 || matches(&filter, it, b""));
    let mut sessions: Vec<_> = sessions.collect();
    sort::by_key(&mut sessions, |it| it.create);
    let delay = |key| match view.snapshot.lock_availability(key) {
        Availability::Delayed(until) => view.clock.map(|now| until.since(now)),
        Availability::Free | Availability::Held(_) => None,
    };
    let delayed = cx.snapshot.delayed_locks().filter(|it| cx.listable(it).is_some());
    document(
        &Locks {
            frame: frame(place, Section::Locks, cx),
            locks: rows.collect(),
            lock_count: locks.len(),
            delayed: delayed.take(DELAYED_MAX).map(|it| (it, delay(it))).collect(),
            list,
            session_count: sessions.len(),
            sessions: list.on_page(sessions.iter()).map(|it| row(it, held(it).0)).collect(),
        },
        cx,
    )
}

/// The name of a session, or else its id.
pub(super) fn holder(session: &Session) -> String {
    if session.name.is_empty() { session.id.to_string() } else { session.name.clone() }
}

/// Whether a session or its `key` contain all words of `filter`, which is in lower case.
fn matches(filter: &str, Session { id, name, node, .. }: &Session, key: &[u8]) -> bool {
    let text = || format!("{id} {name} {node} {}", String::from_utf8_lossy(key)).to_lowercase();
    filter.split_whitespace().all(|it| text().contains(it))
}

fn row(it: &Session, lock_count: usize) -> page::Session<'_> {
    let checks = it.node_checks.iter().chain(&it.service_checks);
    page::Session {
        id: it.id.to_string(),
        name: &it.name,
        node: &it.node,
        deletes_keys: it.delete_keys,
        ttl: &it.ttl,
        checks: checks.map(|id| if id == SERF_HEALTH { &*it.node } else { id }).collect(),
        lock_count,
    }
}

/// The maximum number of lock delays on the page.
const DELAYED_MAX: usize = 9;
