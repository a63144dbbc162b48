use tribune_base::id::NodeId;

use super::*;
use crate::store::Store;
use crate::{Deregistration, Entry, Registration, Service, kv};

const SECOND: u64 = 1_000;

fn at(seconds: u64, command: impl Into<crate::Command>) -> Entry {
    let stamp = WallTime(1_000_000 * SECOND + seconds * SECOND);
    Entry { stamp, ..Entry::from(command.into()) }
}

fn set(value: u64) -> kv::Command {
    kv::Command::Set { key: "a".into(), value: value.to_string().into(), flags: 0 }
}

fn register(service: &str, status: Status) -> catalog::Command {
    let check = Check {
        id: format!("{service}-up"),
        status,
        service_id: service.into(),
        output: status.to_string(),
        ..Check::default()
    };
    catalog::Command::Register(Registration {
        id: Some(NodeId::default()),
        node: "N1".into(),
        address: "10.0.0.1".into(),
        services: vec![Service { id: service.into(), name: service.into(), ..Service::default() }],
        checks: vec![check],
        ..Registration::default()
    })
}

#[test]
fn the_time_of_an_index_is_known_to_two_percent_of_its_age() {
    let mut store = Store::default();
    // Ten days with an entry every ten seconds.
    let count = 86_400;
    for n in 0..count {
        store.next(at(n * 10, set(n)));
    }
    let state = store.view();
    assert!(state.history.times.len() <= TIMES_MAX);
    for index in [1, 2, 1_000, 50_000, count - 100, count] {
        let time = state.all().time_of(Index(index)).unwrap().0 / SECOND - 1_000_000;
        let (want, age) = ((index - 1) * 10, (count - index) * 10);
        assert!(want - time <= age / 50 + 20, "index {index}: {time} s instead of {want} s");
    }
    assert_eq!(state.all().time_of(Index(0)), None);
}

#[test]
fn changes_of_health_are_kept_by_service_up_to_the_limits() {
    let mut store = Store::default();
    store.next(at(0, register("Web", Status::Passing)));
    store.next(at(1, register("db", Status::Critical)));
    for n in 0..200 {
        let status = if n % 2 == 0 { Status::Critical } else { Status::Passing };
        store.next(at(2 + n, register("Web", status)));
    }
    let state = store.view();
    assert_eq!(state.all().service_history("web").count(), OWNER_HEALTH_MAX);
    let of_db: Vec<_> = state.all().service_history("db").map(|it| (it.old, it.new)).collect();
    assert_eq!(of_db, [(None, Some(Status::Critical))], "another service displaced the change");
    assert_eq!(state.all().node_history("n1").count(), 0);

    store.next(Command::Lead { node: "n1".into(), term: Term(2), health_max: 10 });
    let state = store.view();
    assert_eq!(state.all().service_history("web").count(), 10);
    assert_eq!(state.leaders().map(|it| it.term).collect::<Vec<_>>(), [Term(2)]);
    assert_eq!(state.check_integrity(), Ok(()));
}

#[test]
fn members_and_instances_stay_in_the_history_after_their_removal() {
    let member = |status| {
        let checks = vec![Check { id: catalog::SERF_HEALTH.into(), status, ..Check::default() }];
        let node = "N1".into();
        Registration { node, checks, skip_node_update: true, ..Registration::default() }
    };
    let mut store = Store::default();
    store.next(at(0, register("web", Status::Passing)));
    for status in [Status::Passing, Status::Critical, Status::Passing] {
        store.next(at(1, member(status)));
    }
    store.next(at(2, Deregistration { node: "N1".into(), ..Deregistration::default() }));
    let rows = store.view().all();
    let (alive, failed) = (Some(Status::Passing), Some(Status::Critical));
    let members: Vec<_> = rows.member_history().map(|it| (it.old, it.new)).collect();
    assert_eq!(members, [(alive, None), (failed, alive), (alive, failed), (None, alive)]);
    let instances: Vec<_> = rows.service_history("web").map(|it| (&*it.node, &*it.check)).collect();
    assert_eq!(instances, [("N1", "")]);
}
