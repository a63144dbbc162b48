use tribune_base::time::WallTime;

use super::*;
use crate::catalog::{Check, Deregistration, Registration};
use crate::{Entry, Store, prepared_query};

pub(crate) fn id(number: u128) -> SessionId {
    SessionId(Uuid(number))
}

/// A store with a node `n1` that has two checks.
pub(crate) fn store() -> Store {
    let mut store = Store::default();
    store.next(set_checks(Status::Passing, Status::Warning));
    store
}

fn set_checks(serf: Status, other: Status) -> catalog::Command {
    let check = |id: &str, status| Check { id: id.into(), status, ..Check::default() };
    let checks = vec![check("serfHealth", serf), check("other", other)];
    let address = "10.0.0.1".into();
    let node = Registration { node: "n1".into(), address, checks, ..Registration::default() };
    catalog::Command::Register(node)
}

/// A session that depends on `serfHealth`.
pub(crate) fn session(number: u128) -> Session {
    let node_checks = vec!["serfHealth".into()];
    Session { id: id(number), node: "N1".into(), node_checks, ..Session::default() }
}

pub(crate) fn create(store: &mut Store, session: Session) -> Result<(), String> {
    let outcome = store.next(Command::Create(session.into())).outcomes.remove(0);
    outcome.map(|it| assert_eq!(it, Reply::Done)).map_err(|it| it.text)
}

/// Applies a command at a time in seconds.
pub(crate) fn at(store: &mut Store, seconds: u64, command: impl Into<crate::Command>) -> Outcome {
    let entry = Entry { clock: LeaderTime(seconds * 1_000), ..command.into().into() };
    let outcome = store.next(entry).outcomes.remove(0);
    assert_eq!(store.view().check_integrity(), Ok(()));
    outcome
}

fn count(store: &Store) -> usize {
    store.view().session_count()
}

#[test]
fn a_session_needs_a_node_and_checks_that_are_not_critical() {
    let mut store = store();
    let with = |check: &str| Session { node_checks: vec![check.into()], ..session(1) };
    let on_unknown_node = Session { node: "n2".into(), ..session(1) };
    assert_eq!(create(&mut store, on_unknown_node), Err("Missing node registration".into()));
    assert_eq!(create(&mut store, with("x")), Err("Missing check 'x' registration".into()));
    store.next(set_checks(Status::Critical, Status::Warning));
    let refused = Err("Check 'serfHealth' is in critical state".into());
    assert_eq!(create(&mut store, with("serfHealth")), refused);
    assert_eq!(create(&mut store, with("other")), Ok(()));
    assert_eq!(count(&store), 1);
}

#[test]
fn a_session_ends_with_its_checks_and_its_node() {
    let deregister = |check_id: &str, keep_sessions| {
        let (node, check_id) = ("n1".into(), check_id.into());
        let deregistration =
            Deregistration { node, check_id, keep_sessions, ..Deregistration::default() };
        catalog::Command::Deregister(deregistration)
    };
    let cases = [
        ("another check is critical", set_checks(Status::Passing, Status::Critical), [1, 3]),
        ("a check has a warning", set_checks(Status::Warning, Status::Passing), [1, 2]),
        ("its check is critical", set_checks(Status::Critical, Status::Passing), [2, 3]),
        ("its check is removed", deregister("serfHealth", false), [2, 3]),
        ("the leader removes the node", deregister("", true), [3, 3]),
        ("a client removes the node", deregister("", false), [0, 0]),
    ];
    for (name, command, kept) in cases {
        let mut store = store();
        let checks = [vec!["serfHealth".to_owned()], vec!["other".to_owned()], vec![]];
        for (number, node_checks) in (1..).zip(checks) {
            let session = Session { node_checks, ..session(number) };
            assert_eq!(create(&mut store, session), Ok(()));
        }
        store.next(command);
        assert_eq!(store.view().check_integrity(), Ok(()));
        let exists = |it: &u128| store.view().all().session(id(*it)).1.is_some();
        let ids: Vec<_> = (1..=3).filter(exists).collect();
        let want: std::collections::BTreeSet<_> = kept.into_iter().filter(|it| *it != 0).collect();
        // The warning ends no session.
        let want = if name == "a check has a warning" { (1..=3).collect() } else { want };
        assert_eq!(ids, want.into_iter().collect::<Vec<_>>(), "{name}");
    }
}

#[test]
fn a_session_ends_when_its_countdown_reaches_zero() {
    let with = |number, ttl: &str, exact| Session { ttl: ttl.into(), exact, ..session(number) };
    let mut store = store();
    at(&mut store, 100, Command::Create(with(1, "10s", false).into())).unwrap();
    at(&mut store, 100, Command::Create(with(2, "10s", true).into())).unwrap();
    at(&mut store, 100, Command::Create(with(3, "", true).into())).unwrap();
    assert_eq!(store.view().session_due(id(1)), Some(LeaderTime(120_000)));
    assert_eq!(store.view().session_due(id(2)), Some(LeaderTime(110_500)));
    assert_eq!(store.view().session_due(id(3)), None);
    let next = |store: &Store| store.view().expiries().next().map(|(at, _)| at);
    assert_eq!(next(&store), Some(LeaderTime(110_500)));

    at(&mut store, 110, Command::Expire).unwrap();
    assert_eq!(count(&store), 3);
    at(&mut store, 111, Command::Expire).unwrap();
    assert_eq!(store.view().all().session(id(2)).1, None);

    // A renewal ends the countdown. A late session gets one again, which begins at its last renewal.
    assert_eq!(at(&mut store, 112, Command::Renew(id(1))), Ok(Reply::Done));
    assert_eq!(next(&store), None);
    let late = vec![(id(1), LeaderTime(113_000)), (id(3), LeaderTime(113_000))];
    at(&mut store, 120, Command::CountDown(late)).unwrap();
    assert_eq!(next(&store), Some(LeaderTime(133_000)));
    at(&mut store, 133, Command::Expire).unwrap();
    assert_eq!(at(&mut store, 133, Command::Renew(id(1))), Ok(Reply::Unmet));
    assert_eq!(count(&store), 1, "the session without a TTL");
}

#[test]
fn the_time_of_an_entry_never_goes_back() {
    let mut store = store();
    at(&mut store, 50, Command::Expire).unwrap();
    at(&mut store, 0, Command::Expire).unwrap();
    assert_eq!(store.view().clock(), LeaderTime(50_000));
}

#[test]
fn a_prepared_query_ends_with_its_session() {
    let mut store = store();
    create(&mut store, session(1)).unwrap();
    let bound = |number| {
        let (id, session) = (Uuid(number), Some(id(number)));
        let query = crate::PreparedQuery { id, session, ..Default::default() };
        prepared_query::Command::Create(query.into())
    };
    assert!(store.next(bound(2)).outcomes[0].is_err(), "the session does not exist");
    store.next(bound(1));
    assert_eq!(store.view().all().prepared_queries().1.count(), 1);
    store.next(Command::Destroy(id(1)));
    assert_eq!(store.view().all().prepared_queries().1.count(), 0);
    assert_eq!(store.view().check_integrity(), Ok(()));
}

#[test]
fn expired_sessions_end_in_several_entries() {
    let mut store = store();
    let count_max = EXPIRED_MAX as u128;
    for number in 1..=count_max + 1 {
        create(&mut store, Session { ttl: "1s".into(), ..session(number) }).unwrap();
    }
    let clock = LeaderTime(5_000);
    let expire = || Entry { clock, stamp: WallTime(0), ..Command::Expire.into() };
    store.next(expire());
    assert_eq!(count(&store), 1);
    store.next(expire());
    assert_eq!(count(&store), 0);
}
