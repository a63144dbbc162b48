//! After each log entry, the store equals the [model](super::model): its sessions (LK-3), lock delays (LK-2),
//! queues (LK-5), locks (LK-1), TTLs (EX-1) and keys (KV-2). TX-1: the same operations of an atomic entry fail
//! in both, and then the entry changes nothing and wakes no query. RS-2: a difference after a restore.

use std::collections::BTreeSet;

use bytes::Bytes;
use tribune_state::{ChangedTopic, Entry, Topic, kv, session};

use super::Report;
use super::model::{Row, Rows, State, is_atomic};
use super::truth::CommittedEntry;

/// Compares the store with `model`, which has returned `results` for the commands of `entry`.
pub(super) fn check(
    report: &mut Report,
    committed: &CommittedEntry,
    entry: &Entry,
    model: &State,
    results: &[Rows],
) {
    let real = committed.state.all();
    let rows = || real.kv_list(b"").1;
    let mut require = |holds, id, what| {
        let id = if committed.restores.is_some() { "RS-2" } else { id };
        report.require(holds, if is_atomic(entry) { "TX-1" } else { id }, || {
            let (at, rows) = (committed.id, rows().map(|it| it.1).collect::<Vec<_>>());
            format!("the {what} are wrong after {at}, {entry:?}: the store has {rows:?}, the model {model:?}")
        });
    };
    let sessions = real.sessions().1.map(|it| (it.id, committed.state.session_due(it.id)));
    require(sessions.eq(model.sessions.iter().map(|(id, it)| (*id, it.1))), "LK-3", "sessions");
    require(real.delayed_locks().eq(model.delays.keys().map(|it| &**it)), "LK-2", "lock delays");
    for key in model.rows.keys().chain(model.delays.keys()) {
        let waiters = model.waiters.iter().filter(|it| it.0.key == key && model.clock <= it.1);
        require(
            real.lock_waiters(key).map(|it| &it.request).eq(waiters.map(|it| &it.0)),
            "LK-5",
            "waiters",
        );
    }
    let is_same = |(key, row): (&Bytes, &Row), it: &kv::Entry| key == it.key() && row.matches(it);
    if rows().count() != model.rows.len()
        || !model.rows.iter().zip(rows()).all(|(own, it)| is_same(own, it.1))
    {
        let own = || model.rows.values();
        require(
            rows().filter_map(|it| it.1.lock()).eq(own().filter_map(|it| it.lock)),
            "LK-1",
            "locks",
        );
        require(
            rows().filter_map(|it| it.1.expiry()).eq(own().filter_map(|it| it.expiry)),
            "EX-1",
            "TTLs",
        );
        require(false, "KV-2", "keys");
    }
    require(
        results.iter().map(Option::is_some).eq(committed.succeeded.iter().copied()),
        "KV-2",
        "outcomes",
    );

    let (mut keys, mut sessions) = (BTreeSet::new(), BTreeSet::new());
    for touched in &committed.touched {
        match touched {
            ChangedTopic::Key { old, new } => {
                keys.extend(old.iter().chain(new).map(kv::Entry::key));
            }
            ChangedTopic::Tree(tree) => keys.extend(tree.rows(b"").map(kv::Entry::key)),
            ChangedTopic::Topic(Topic::Session(session::Topic::One(id))) => {
                _ = sessions.insert(*id);
            }
            ChangedTopic::Topic(_) => {}
        }
    }
    require(keys.into_iter().eq(model.effects.keys.iter().map(|it| &**it)), "BQ-1", "woken keys");
    require(sessions == model.effects.sessions, "BQ-1", "woken sessions");
}
