use super::*;
use crate::Store;
use crate::kv::Command;
use crate::session::tests::{self as sessions, at, id};
use crate::session::{Command::Destroy, Session};

fn request(session: u128, ticket: u64) -> LockRequest {
    let (key, value, wait) = ("a".into(), session.to_string().into(), Duration::from_secs(60));
    LockRequest {
        key,
        value,
        flags: 0,
        session: id(session),
        ticket: Ticket(ticket),
        wait,
        ttl: None,
    }
}

fn enqueue(session: u128, ticket: u64) -> Command {
    Command::Enqueue(request(session, ticket).into())
}

fn withdraw(session: u128, ticket: u64) -> Command {
    Command::Withdraw { key: "a".into(), session: id(session), ticket: Ticket(ticket) }
}

fn acquire(session: u128) -> Command {
    Command::Acquire { key: "a".into(), value: "".into(), flags: 0, session: id(session) }
}

fn release(session: u128) -> Command {
    Command::Release { key: "a".into(), value: "".into(), flags: 0, session: id(session) }
}

/// Session 1 holds the lock, and 3 and 2 wait for it, all with ticket 0.
fn store(lock_delay: Duration) -> Store {
    let mut store = sessions::store();
    for number in [1, 3, 2] {
        sessions::create(&mut store, Session { lock_delay, ..sessions::session(number) }).unwrap();
        store.next(enqueue(number, 0));
    }
    Store::restore(store.view().to_chunks()).unwrap()
}

/// The holder, or zero, and then the waiters.
fn order(store: &Store) -> Vec<u128> {
    assert_eq!(store.view().check_integrity(), Ok(()));
    let holder = store.view().kv.lock(b"a").map(|it| it.session).unwrap_or_default();
    let waiters = store.view().all().lock_waiters(b"a").map(|it| it.request.session);
    [holder].into_iter().chain(waiters).map(|it| it.0.0).collect()
}

#[test]
fn each_entry_that_frees_a_lock_gives_it_to_the_first_waiter() {
    let limit = Command::Limit { key: "a".into(), ttl: Duration::ZERO };
    let entries: [crate::Entry; _] = [
        release(1).into(),
        withdraw(1, 0).into(),
        Destroy(id(1)).into(),
        Command::Delete { key: "a".into() }.into(),
        Command::DeleteTree { prefix: "".into() }.into(),
        vec![limit.into(), Command::Expire.into()].into(),
    ];
    for entry in entries {
        let mut store = store(Duration::ZERO);
        store.next(entry.clone());
        assert_eq!(order(&store), [3, 2], "{entry:?}");
        assert_eq!(store.view().lock_progress(&request(3, 0)), Progress::Granted(store.index()));
        assert_eq!(store.view().lock_progress(&request(2, 0)), Progress::Queued);
        assert_eq!(store.view().kv.get(b"a").unwrap().value(), b"3");
    }
}

#[test]
fn a_withdrawal_affects_only_the_newest_request_of_a_session() {
    let cases: [(&[Command], &[u128]); _] = [
        (&[withdraw(3, 0)], &[1, 2]),
        (&[enqueue(3, 1), withdraw(3, 0)], &[1, 3, 2]),
        (&[enqueue(3, 1), withdraw(3, 1)], &[1, 2]),
        (&[enqueue(3, 1), release(1), withdraw(3, 0)], &[3, 2]),
        (&[enqueue(1, 0), withdraw(1, 0)], &[3, 2]),
        // The client may know from either request that it holds the lock.
        (&[enqueue(1, 1), withdraw(1, 0), withdraw(1, 1)], &[1, 3, 2]),
        (&[acquire(1), withdraw(1, 0)], &[1, 3, 2]),
    ];
    for (commands, want) in cases {
        let mut store = store(Duration::ZERO);
        commands.iter().for_each(|it| _ = store.next(it.clone()));
        assert_eq!(order(&store), want, "{commands:?}");
    }
}

#[test]
fn a_lock_that_another_request_can_withdraw_is_not_reported() {
    let mut store = store(Duration::ZERO);
    let granted = store.view().lock_progress(&request(1, 0));
    assert_eq!(store.view().lock_progress(&request(1, 1)), Progress::Displaced);
    store.next(enqueue(1, 1));
    assert_eq!(store.view().lock_progress(&request(1, 1)), granted);
}

#[test]
fn the_first_waiter_gets_the_lock_after_its_delay() {
    let mut store = store(Duration::from_secs(10));
    at(&mut store, 20, Destroy(id(1))).unwrap();
    at(&mut store, 29, Command::Expire).unwrap();
    assert_eq!(at(&mut store, 30, acquire(2)), Ok(Reply::Unmet), "a session has passed the queue");
    assert_eq!(order(&store), [0, 3, 2]);
    at(&mut store, 30, Command::Expire).unwrap();
    assert_eq!(order(&store), [3, 2]);
}

#[test]
fn a_session_that_ends_in_the_same_entry_gets_no_lock() {
    let mut store = store(Duration::from_secs(10));
    store.next(vec![release(1).into(), Destroy(id(3)).into()]);
    assert_eq!(order(&store), [2]);
}

#[test]
fn a_request_whose_wait_has_passed_gets_no_lock() {
    let mut store = store(Duration::ZERO);
    at(&mut store, 30, enqueue(2, 1)).unwrap();
    at(&mut store, 61, release(1)).unwrap();
    assert_eq!(order(&store), [2]);
}

#[test]
fn a_request_that_arrives_after_its_withdrawal_has_no_effect() {
    let mut store = store(Duration::ZERO);
    store.next(release(1));
    store.next(withdraw(1, 1));
    store.next(withdraw(1, 2));
    let mut store = Store::restore(store.view().to_chunks()).unwrap();
    store.next(enqueue(1, 1));
    assert_eq!(order(&store), [3, 2]);
    store.next(enqueue(1, 3));
    assert_eq!(order(&store), [3, 2, 1]);
}
