use bytes::Bytes;
use tribune_base::id::{SessionId, Uuid};
use tribune_base::time::Duration;

use super::*;
use crate::catalog::{Deregistration, Registration, Service, Status};
use crate::kv_history::{self, Keys, Moment, Rule};
use crate::outcome::has_failed;
use crate::restore::Part;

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

    /// A leader whose keys with these prefixes have a history.
    fn with_history(prefixes: &[&'static str]) -> Self {
        let mut this = Self::default();
        this.store.next(history(prefixes));
        this
    }

    /// Writes `count` keys with a prefix, without a quota.
    fn fill(&mut self, prefix: &str, count: usize, len: usize) -> &mut Self {
        (0..count).for_each(|n| _ = self.store.next(set(&format!("{prefix}{n}"), len)));
        self
    }

    /// Returns whether the restore of a backup was admitted.
    fn restore(&mut self, backup: &Self, parts: &[Part]) -> bool {
        let id = Uuid(self.store.index().0.into());
        for (number, bytes) in (0..).zip(backup.store.view().to_backup().to_chunks()) {
            assert!(self.write(MAX, restore::Command::Chunk { id, number, bytes }));
        }
        let is_admitted =
            self.write(MAX, restore::Command::Commit { id, parts: parts.into(), guard: None });
        assert_eq!(self.store.view().restored_at() == self.store.view().index(), is_admitted);
        is_admitted
    }

    /// Locks all keys with a new session.
    fn lock_all(&mut self) -> SessionId {
        let session = SessionId(Uuid(self.store.index().0.into()));
        let row = session::Session { id: session, node: "n".into(), ..Default::default() };
        self.store.next(Command::from(instance("1", Status::Passing, "")));
        self.store.next(session::Command::Create(row.into()));
        for (key, row) in self.store.snapshot().all().kv_list(b"").1 {
            let [key, value] = [key, row.value()].map(Bytes::copy_from_slice);
            self.store.next(kv::Command::Acquire { key, value, flags: 0, session });
        }
        session
    }

    /// The size of the state in percent of [`MAX`].
    fn percent(&self) -> usize {
        assert_eq!(self.store.view().check_integrity(), Ok(()));
        self.store.view().size() * 100 / MAX
    }

    /// The lengths of the values that the history has for a key, newest first.
    fn versions(&self, key: &'static str) -> Vec<Option<usize>> {
        let versions = self.store.view().all().kv_versions(&Keys::one(key.into())).unwrap();
        versions.iter().map(|it| it.entry.as_ref().map(|it| it.value().len())).collect()
    }
}

const MAX: usize = 8_000_000;

fn history(prefixes: &[&'static str]) -> kv_history::Command {
    let age_max = Duration::from_secs(60);
    let rule = |it: &&'static str| Rule { prefix: (*it).into(), versions_max: 100, age_max };
    kv_history::Command::Configure(prefixes.iter().map(rule).collect())
}

fn roll_back(to: Index) -> kv_history::Command {
    Rollback { keys: Keys::under("".into()), to: Moment::Index(to), cas: None }
}

fn delete_tree(prefix: &'static str) -> kv::Command {
    kv::Command::DeleteTree { prefix: prefix.into() }
}

/// A cluster without a history that has `count` keys.
fn source(prefix: &str, count: usize, len: usize) -> Leader {
    let mut leader = Leader::default();
    leader.fill(prefix, count, len);
    leader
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

#[test]
fn restores_remove_only_the_versions_that_have_no_room() {
    let mut leader = Leader::with_history(&[""]);
    let rules = leader.store.view().kv_history.rules();
    for n in 0..9 {
        assert!(leader.restore(&source("", 15, 100_000 + n), &Part::ALL));
        let newest: Vec<_> = (0..=n).rev().take(4).map(|it| Some(100_000 + it)).collect();
        assert_eq!(leader.versions("0"), newest);
        assert!(leader.percent() < 100, "{} % after restore {n}", leader.percent());
    }
    assert_eq!(leader.store.view().kv_history.rules(), rules);
}

#[test]
fn a_backup_within_the_quota_replaces_a_full_state() {
    for (prefixes, prefix) in [(&[][..], "a"), (&[""], "a"), (&[""], "b")] {
        for (count, len) in [(79, 100_000), (1_000, 7_700)] {
            let mut leader = Leader::with_history(prefixes);
            assert!((0..).any(|n| !leader.write(MAX, set(&format!("a{n}"), len + 1))));
            assert!(leader.restore(&source(prefix, count, len), &Part::ALL));
            assert_eq!(leader.store.view().key_count(), count);
            assert!(leader.percent() < 115, "{} %", leader.percent());
        }
    }
}

#[test]
fn a_new_cluster_takes_the_backup_of_a_full_one_with_its_newest_versions() {
    let mut full = Leader::with_history(&[""]);
    (0..4).for_each(|n| _ = full.fill("", 15, 100_000 + n));
    let mut new = Leader::with_history(&[""]);
    assert!(new.restore(&full, &Part::ALL));
    assert_eq!(new.versions("0"), [3, 3, 2, 1].map(|it| Some(100_000 + it)));
    assert!(new.percent() < 100);
}

#[test]
fn a_restore_that_fails_or_adds_nothing_costs_no_versions() {
    let mut leader = Leader::with_history(&[""]);
    (0..9).for_each(|n| _ = leader.fill("", 15, 100_000 + n));
    assert!(leader.restore(&source("", 15, 100_008), &Part::ALL));
    assert_eq!(leader.versions("0").len(), 9);

    let (id, mut chunks) = (Uuid(0), source("", 15, 99_000).store.view().to_chunks());
    chunks.pop();
    for (number, bytes) in (0..).zip(chunks) {
        leader.write(MAX, restore::Command::Chunk { id, number, bytes });
    }
    leader.write(MAX, restore::Command::Commit { id, parts: Part::ALL.into(), guard: None });
    assert_eq!(leader.versions("0").len(), 9);
}

#[test]
fn a_restore_is_refused_if_the_rows_that_stay_leave_no_room() {
    let mut leader = source("a", 70, 100_000);
    let same = source("a", 70, 100_001);
    leader.lock_all();
    assert!(!leader.restore(&source("b", 70, 100_000), &Part::ALL));
    assert!(leader.restore(&same, &Part::ALL));

    let mut nodes = Leader::default();
    let mut registration = instance("1", Status::Passing, &"x".repeat(100_000));
    registration.checks[0].id = catalog::SERF_HEALTH.into();
    for n in 0..70 {
        (registration.node, registration.checks[0].node) = (n.to_string(), n.to_string());
        assert!(nodes.write(MAX, registration.clone()));
    }
    assert!(!source("a", 70, 100_000).restore(&nodes, &[Part::Catalog]));
    assert!(source("a", 70, 100_000).restore(&nodes, &Part::ALL));
    let mut copy = Leader { store: nodes.store.snapshot().into(), ..Leader::default() };
    assert!(copy.restore(&nodes, &Part::ALL), "the same agents count once");
    assert!(!nodes.restore(&same, &Part::ALL));
}

#[test]
fn a_rollback_counts_with_the_keys_that_it_writes() {
    let mut leader = Leader::with_history(&[""]);
    let good = leader.fill("", 20, 100_000).store.index();
    let admitted = [0; 4].map(|_| {
        assert!(leader.write(MAX, delete_tree("")));
        leader.write(MAX, roll_back(good))
    });
    assert_eq!(admitted, [true, false, false, false]);

    let mut leader = Leader::with_history(&[""]);
    let good = leader.fill("", 37, 100_000).store.index();
    assert!(leader.write(MAX, set("0", 1)) && leader.write(MAX, roll_back(good)));
}

#[test]
fn rollbacks_behind_deletions_that_are_not_applied_yet_count() {
    let mut leader = Leader::with_history(&[""]);
    let good = leader.fill("", 10, 100_000).store.index();
    let mut log = Vec::new();
    for mut entry in (0..20).flat_map(|_| [Entry::from(delete_tree("")), roll_back(good).into()]) {
        let at = Index(good.0 + 1 + log.len() as u64);
        log.extend(leader.quota.admit(leader.store.view(), MAX, &mut entry, at).map(|()| entry));
    }
    assert!(20 < log.len());
    log.into_iter().for_each(|it| _ = leader.store.next(it));
    assert!(leader.percent() < 100, "{} %", leader.percent());
}

#[test]
fn deletions_work_and_remove_versions_of_their_own_prefix_if_they_have_no_room() {
    let each = (0..3_300).map(|n| kv::Command::Delete { key: format!("a/{n}").into() }.into());
    let in_txn = txn::Command::Kv(delete_tree("a/"));
    for commands in [vec![Command::from(delete_tree("a/"))], vec![in_txn.into()], each.collect()] {
        let mut leader = source("a/", 3_300, 1);
        leader.store.next(history(&["a/", "b/"]));
        (0..3).for_each(|n| _ = leader.fill("b/", 1, 1_000_000 + n));
        for command in commands {
            assert!(leader.write(MAX, command));
            assert!(leader.store.view().size() < MAX + MAX / 10);
        }
        assert!(leader.percent() < 110);
        assert_eq!((leader.store.view().key_count(), leader.versions("b/0").len()), (1, 3));
        assert!(leader.store.view().kv_history_rule(b"a/").is_some());
    }
}

#[test]
fn a_deletion_in_a_full_state_keeps_its_versions_while_they_are_small() {
    let mut leader = Leader::with_history(&[""]);
    assert!((0..).any(|n| !leader.write(MAX, set("0", 10_000 + n)) || n == 2));
    assert!((1..).any(|n| !leader.write(MAX, set(&n.to_string(), 1_000))));
    assert!(leader.write(MAX, kv::Command::Delete { key: "0".into() }));
    assert_eq!(leader.versions("0"), [None, Some(10_002), Some(10_001), Some(10_000)]);
}

#[test]
fn a_transaction_counts_with_its_deletions_and_keeps_its_positions() {
    let mut leader = source("a/", 6_000, 1);
    leader.store.next(history(&[""]));
    let mut admit = |commands: Vec<txn::Command>| {
        let commands: Vec<Command> = commands.into_iter().map(Into::into).collect();
        let (mut entry, state) = (Entry { atomic: true, ..commands.into() }, leader.store.view());
        leader.quota.admit(state, MAX, &mut entry, state.index().next()).map(|()| entry)
    };
    let deletion = || txn::Command::Kv(delete_tree(""));
    assert!(admit(vec![deletion(), txn::Command::Kv(set("b", 1))]).is_err());
    let check = txn::Command::Read(txn::Read::CheckNotExists("a/1".into()));
    let entry = admit(vec![check, deletion()]).unwrap();
    assert_eq!(leader.store.next(entry).outcomes.iter().position(has_failed), Some(0));
}

#[test]
fn the_end_of_a_session_makes_room_for_the_versions_of_its_keys() {
    let mut leader = Leader::with_history(&[""]);
    let session = leader.fill("", 25, 100_000).lock_all();
    assert!(leader.write(MAX, session::Command::Destroy(session)));
    assert_eq!((leader.store.view().session_count(), leader.versions("0").len()), (0, 2));
    assert!(leader.percent() < 100);
}

#[test]
fn a_service_counts_with_the_copies_of_its_tags() {
    let (mut leader, mut registration) = (Leader::default(), instance("1", Status::Passing, ""));
    let check = registration.checks.remove(0);
    let checks = (0..100).map(|n| Check { id: n.to_string(), ..check.clone() }).collect();
    assert!(leader.write(1_000_000, Registration { checks, ..registration.clone() }));
    for (len, is_admitted) in [(30_000, false), (3_000, true)] {
        registration.services[0].tags = vec!["x".repeat(len)];
        assert_eq!(leader.write(1_000_000, registration.clone()), is_admitted);
    }
}

#[test]
fn small_restores_do_not_add_up() {
    let mut leader = Leader::with_history(&[""]);
    for n in 0..60 {
        assert!(leader.restore(&source("", 1, 200_000 + n), &Part::ALL));
    }
    assert!(leader.percent() < 107, "{} %", leader.percent());
}
