use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_base::time::Duration;

use super::*;
use crate::kv::Command;
use crate::script::{lock_command, session_command};
use crate::session::{self, tests as sessions};
use crate::{Entry as LogEntry, Store};

fn acquire(key: &'static str, value: &'static str, session: u128) -> Command {
    let (key, value, session) = (key.into(), value.into(), sessions::id(session));
    Command::Acquire { key, value, flags: 0, session }
}

fn release(key: &'static str, value: &'static str, session: u128) -> Command {
    let (key, value, session) = (key.into(), value.into(), sessions::id(session));
    Command::Release { key, value, flags: 0, session }
}

/// The value, the lock index and the holder of a key.
fn row(store: &Store, key: &str) -> Option<(String, u64, Option<SessionId>)> {
    let entry = store.view().all().kv_get(key.as_bytes()).1?;
    let value = String::from_utf8_lossy(entry.value()).into_owned();
    Some((value, entry.lock_index(), entry.session()))
}

/// A store with two sessions. Both have a lock delay of ten seconds, and the second deletes its keys.
fn store() -> Store {
    let mut store = sessions::store();
    for number in [1, 2] {
        let (lock_delay, delete_keys) = (Duration::from_secs(10), number == 2);
        let session = Session { lock_delay, delete_keys, ..sessions::session(number) };
        sessions::create(&mut store, session).unwrap();
    }
    store
}

#[test]
fn one_session_holds_the_lock_of_a_key() {
    let mut store = store();
    let (one, two) = (Some(sessions::id(1)), Some(sessions::id(2)));
    let cases = [
        (acquire("a", "x", 1), Reply::Done, ("x", 1, one)),
        (acquire("a", "y", 1), Reply::Done, ("y", 1, one)),
        (acquire("a", "z", 2), Reply::Unmet, ("y", 1, one)),
        (release("a", "z", 2), Reply::Unmet, ("y", 1, one)),
        (release("a", "free", 1), Reply::Done, ("free", 1, None)),
        (release("a", "z", 1), Reply::Unmet, ("free", 1, None)),
        (acquire("a", "z", 2), Reply::Done, ("z", 2, two)),
    ];
    for (command, outcome, (value, lock_index, session)) in cases {
        let text = format!("{command:?}");
        assert_eq!(sessions::at(&mut store, 0, command), Ok(outcome), "{text}");
        assert_eq!(row(&store, "a"), Some((value.into(), lock_index, session)), "{text}");
    }
    let unknown = sessions::at(&mut store, 0, acquire("b", "x", 9)).unwrap_err();
    assert_eq!(unknown.text, "invalid session \"00000000-0000-0000-0000-000000000009\"");
}

#[test]
fn a_plain_write_keeps_the_lock() {
    let mut store = store();
    store.next(acquire("a", "x", 1));
    store.next(Command::Set { key: "a".into(), value: "y".into(), flags: 0 });
    assert_eq!(row(&store, "a"), Some(("y".into(), 1, Some(sessions::id(1)))));
}

#[test]
fn the_locks_of_an_ended_session_cannot_be_acquired_during_the_lock_delay() {
    let mut store = store();
    for (key, session) in [("a", 1), ("b", 1), ("c", 2)] {
        store.next(acquire(key, "x", session));
    }
    let third = Session { ..sessions::session(3) };
    sessions::create(&mut store, third).unwrap();
    for session in [1, 2] {
        let end = session::Command::Destroy(sessions::id(session));
        assert_eq!(sessions::at(&mut store, 100, end), Ok(Reply::Done));
    }
    assert_eq!(row(&store, "a"), Some(("x".into(), 1, None)));
    assert_eq!(row(&store, "c"), None, "the session deletes its keys");
    let until = LeaderTime(110_000);
    assert_eq!(store.view().lock_availability(b"c"), Availability::Delayed(until));
    // The delay is part of the state, so a new leader enforces it too.
    let mut store = Store::restore(store.view().to_chunks()).unwrap();
    for key in ["a", "b", "c"] {
        assert_eq!(sessions::at(&mut store, 109, acquire(key, "y", 3)), Ok(Reply::Unmet), "{key}");
    }
    assert_eq!(sessions::at(&mut store, 110, acquire("a", "y", 3)), Ok(Reply::Done));
    assert_eq!(store.view().expiries().next().map(|it| it.0), Some(until));
    sessions::at(&mut store, 110, Command::Expire).unwrap();
    assert_eq!(store.view().expiries().next(), None);
    assert_eq!(store.view().lock_availability(b"b"), Availability::Free);
}

#[test]
fn a_key_with_a_ttl_is_deleted_unless_it_is_written_again() {
    let set = |value: &'static str| Command::Set { key: "a".into(), value: value.into(), flags: 0 };
    let limit = |secs| Command::Limit { key: "a".into(), ttl: Duration::from_secs(secs) };
    let mut store = store();
    let mut at = |seconds: u64, commands: Vec<Command>| {
        let commands = commands.into_iter().map(crate::Command::from).collect::<Vec<_>>();
        let entry = LogEntry { clock: LeaderTime(seconds * 1_000), ..commands.into() };
        let touched = store.next(entry).touched.len();
        assert_eq!(store.view().check_integrity(), Ok(()));
        (touched, store.view().all().kv_get(b"a").1.is_some())
    };
    assert_eq!(at(100, vec![set("x"), limit(10)]), (1, true));
    assert_eq!(at(105, vec![set("x"), limit(10)]), (0, true), "a renewal wakes no blocking query");
    assert_eq!(at(114, vec![Command::Expire]), (0, true));
    assert_eq!(at(115, vec![Command::Expire]), (1, false));
    assert_eq!(at(120, vec![set("x"), limit(10)]), (1, true));
    assert_eq!(at(121, vec![set("new")]), (1, true));
    assert_eq!(at(200, vec![Command::Expire]), (0, true), "a newer value has no TTL");
    assert_eq!(
        sessions::at(&mut store, 0, Command::Limit { key: "b".into(), ttl: Duration::ZERO }),
        Ok(Reply::Unmet)
    );
}

/// A naive model of the holders of locks and of lock delays.
#[derive(Default)]
struct Model {
    holders: BTreeMap<Bytes, SessionId>,
    delays: BTreeMap<Bytes, LeaderTime>,
}

proptest! {
    #[test]
    fn locks_agree_with_the_naive_model(
        commands in prop::collection::vec(
            (prop_oneof![
                2 => lock_command().prop_map(crate::Command::from),
                1 => session_command().prop_map(crate::Command::from),
            ], 0..1_500_u64),
            1..60,
        )
    ) {
        let mut store = sessions::store();
        let (mut model, mut clock) = (Model::default(), LeaderTime(0));
        for (command, pause) in commands {
            clock.0 += pause;
            let before = store.snapshot();
            let outcome = store.next(LogEntry { clock, ..(&command).into() }).outcomes.remove(0);
            let done = outcome == Ok(Reply::Done);
            let exists = |it: &SessionId| store.view().all().session(*it).1.is_some();
            if let crate::Command::Kv(Command::Acquire { key, session, .. }) = &command {
                let holder = model.holders.get(key).copied();
                let delayed = model.delays.get(key).is_some_and(|it| clock < *it);
                let free = holder.is_none_or(|it| it == *session) && !delayed;
                prop_assert_eq!(done, free && exists(session), "{:?}", command);
                if done {
                    model.holders.insert(key.clone(), *session);
                }
            }
            if let crate::Command::Kv(Command::Release { key, session, .. }) = &command {
                let holds = model.holders.get(key) == Some(session);
                prop_assert_eq!(done, holds, "{:?}", command);
                if holds {
                    model.holders.remove(key);
                }
            }
            // The locks of sessions that ended, and of keys that were deleted.
            for (key, session) in std::mem::take(&mut model.holders) {
                let delay = before.all().session(session).1.map(|it| it.lock_delay);
                if exists(&session) {
                    if store.view().all().kv_get(&key).1.is_some() {
                        model.holders.insert(key, session);
                    }
                } else if let Some(delay) = delay.filter(|it| !it.is_zero()) {
                    model.delays.insert(key, clock + delay);
                }
            }
            let locks = store.view().kv.list(b"").filter_map(|it| Some((it.key().to_vec(), it.session()?)));
            let holders = model.holders.iter().map(|(key, it)| (key.to_vec(), *it));
            prop_assert!(locks.eq(holders), "after {command:?}");
            prop_assert_eq!(store.view().check_integrity(), Ok(()));
        }
    }
}
