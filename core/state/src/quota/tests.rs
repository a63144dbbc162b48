use bytes::Bytes;

use super::*;
use crate::catalog::{Deregistration, Registration, Service, Status};

/// A leader that applies each admitted entry at once.
#[derive(Default)]
struct Leader {
    store: Store,
    quota: Quota,
}

impl Leader {
    fn write(&mut self, max: usize, command: impl Into<Command>) -> bool {
        let (mut entry, at) = (Entry::from(command.into()), self.store.index().next());
        let is_admitted = self.quota.admit(self.store.view(), max, &mut entry, at).is_ok();
        if is_admitted {
            self.store.apply(at, &entry);
        }
        is_admitted
    }
}

fn set(key: &str, len: usize) -> kv::Command {
    kv::Command::Set { key: key.to_owned().into(), value: Bytes::from(vec![b'x'; len]), flags: 0 }
}

fn instance(id: &str, status: Status, output: &str) -> Registration {
    let (node, output) = (String::from("n"), output.to_owned());
    let check = Check {
        node: node.clone(),
        id: id.into(),
        service_id: id.into(),
        status,
        output,
        ..Check::default()
    };
    let service = Service { id: id.into(), name: "web".into(), ..Service::default() };
    Registration { node, services: vec![service], checks: vec![check], ..Registration::default() }
}

#[test]
fn the_state_grows_to_the_quota_and_no_further() {
    let mut leader = Leader::default();
    let admitted =
        (0..200).filter(|it| leader.write(100_000, set(&format!("{it:03}"), 837))).count();
    assert_eq!((admitted, leader.store.view().size()), (100, 100_000));
    assert!(leader.write(100_000, kv::Command::DeleteTree { prefix: "00".into() }));
    assert!(leader.write(100_000, set("new", 9_000)));
}

#[test]
fn entries_that_are_not_applied_yet_count() {
    let (mut quota, state) = (Quota::default(), Snapshot::default());
    let mut admit = |n| {
        quota.admit(&state, 100_000, &mut set(&format!("{n}"), 30_000).into(), Index(n)).is_ok()
    };
    assert!((1..10).filter(|it| admit(*it)).count() <= 3);
}

#[test]
fn a_state_above_the_quota_takes_all_writes_that_add_nothing() {
    let mut leader = Leader::default();
    assert!(leader.write(usize::MAX, set("a", 1_000)) && leader.write(usize::MAX, set("b", 1_000)));
    assert!(leader.write(usize::MAX, instance("1", Status::Passing, "")));
    assert!(!leader.write(1, set("a", 1_001)) && !leader.write(1, set("c", 0)));
    assert!(!leader.write(1, instance("2", Status::Passing, "")));

    assert!(leader.write(1, set("a", 999)));
    assert!(leader.write(1, instance("1", Status::Critical, &"é".repeat(4_000))));
    let check = leader.store.view().all().node_checks("n").1[0].clone();
    assert_eq!((check.status, check.output), (Status::Critical, "é".repeat(128)));
    assert!(leader.write(1, kv::Command::Delete { key: "b".into() }));
    assert!(leader.write(1, Deregistration { node: "n".into(), ..Deregistration::default() }));
}

#[test]
fn a_new_service_of_an_agent_does_not_hold_back_the_health_of_another() {
    let mut leader = Leader::default();
    assert!(leader.write(usize::MAX, instance("1", Status::Passing, "")));
    let update = Command::from(instance("1", Status::Critical, ""));
    let mut entry = Entry::from(vec![instance("2", Status::Passing, "").into(), update.clone()]);
    leader.quota.admit_each(leader.store.view(), 1, &mut entry, Index(2));
    assert!(
        matches!(&entry.commands[0], Command::Acl(acl::Command::Refuse(it)) if it.starts_with(FULL))
    );
    assert_eq!(entry.commands[1], update);
}

#[test]
fn the_size_is_the_same_after_a_restart_and_zero_without_rows() {
    let mut leader = Leader::default();
    for command in [
        set("a", 10).into(),
        set("a", 20).into(),
        set("b", 5).into(),
        Command::from(instance("1", Status::Passing, "ok")),
    ] {
        assert!(leader.write(usize::MAX, command));
    }
    leader.write(1, kv::Command::Delete { key: "b".into() });
    let restored = Store::restore(leader.store.view().to_chunks()).unwrap();
    assert_eq!(restored.view().size(), leader.store.view().size());
    leader.write(1, kv::Command::DeleteTree { prefix: "".into() });
    leader.write(1, kv::Command::ReapTombstones { through: Index(100) });
    leader.write(1, Deregistration { node: "n".into(), ..Deregistration::default() });
    assert_eq!(leader.store.view().size(), 0);
}
