use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_base::time::Duration;

use super::copy::PAGE_ROWS_MAX;
use super::versions::DELETIONS_MAX;
use super::*;
use crate::acl::{self, Body, Kind, Row, StoredSecret, Token};
use crate::outcome::{Reason, combine};
use crate::source::{self, Replica};
use crate::{Entry, Store, kv, restore};

/// A datacenter whose configuration names dc1 as the primary.
struct Datacenter {
    configured: Configured,
    store: Store,
    now: u64,
}

impl Datacenter {
    fn new(number: u64) -> Self {
        let datacenter = format!("dc{number}");
        let primary = (number != 1).then(|| "dc1".to_owned());
        let is_secondary = primary.is_some();
        let settings =
            acl::Settings { datacenter: datacenter.clone(), is_secondary, ..Default::default() };
        let configured = Configured { datacenter, primary };
        let mut this = Self { configured, store: Store::default(), now: number * 1_000_000 };
        this.apply(acl::Command::Configure(settings)).unwrap();
        this
    }

    fn apply(&mut self, entry: impl Into<Entry>) -> Outcome {
        self.now += 1;
        let outcome =
            combine(self.store.next(Entry { stamp: WallTime(self.now), ..entry.into() }).outcomes);
        assert_eq!(self.state().check_integrity(), Ok(()));
        outcome
    }

    fn state(&self) -> &Snapshot {
        self.store.view()
    }

    fn record(&self) -> &Federation {
        self.state().federation().unwrap()
    }

    fn begin(&mut self) {
        self.apply(Command::Begin(self.configured.clone().into())).unwrap();
        self.apply(Command::Share("g/".into())).unwrap();
    }

    fn take_over(&mut self, epoch: u64) -> Outcome {
        self.apply(Command::TakeOver(self.configured.clone().into(), epoch))
    }

    fn hand_over(&mut self, to: &Self) -> Outcome {
        let to = follow::own_cluster(to.state(), &to.configured);
        self.apply(Command::HandOver(to.into(), self.record().epoch().number + 1))
    }

    fn set(&mut self, key: &str, value: &str) -> Outcome {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        self.apply(kv::Command::Set { key, value, flags: 0 })
    }

    fn create_token(&mut self, id: u128) -> Outcome {
        let secret = StoredSecret { digest: Secret(&*id.to_string()).digest(), sealed: None };
        let token = Body::Token(Token { secret, ..Token::default() });
        self.apply(acl::Command::Create(Row::new(Uuid(id), "", token).into()))
    }

    fn revoke(&mut self, id: u128) -> Outcome {
        self.apply(acl::Command::Delete((Kind::Token, Uuid(id))))
    }

    /// Copies the tokens as a leader does without a record.
    fn copy_tokens(&mut self, source: &Self) {
        let replica = Replica { datacenter: "dc1".into(), prefix: None };
        self.apply(source::Command::Follow(replica, source.state().founded().unwrap())).unwrap();
        let own = self.state().global_acl_rows().map(Row::key);
        let removed = own.filter(|it| source.state().all().acl_row(*it).is_none()).collect();
        let written = source.state().global_acl_rows().cloned().collect();
        self.apply(acl::Command::Copy(removed, written)).unwrap();
        self.apply(acl::Command::Copied(Ok(source.state().index()))).unwrap();
    }

    /// Follows the lineage of the source, and copies at most so many rows.
    fn copy_some(&mut self, source: &Self, count: usize) {
        let lineage = source.record().position.lineage.clone();
        self.apply(Command::Follow(self.configured.clone().into(), lineage)).unwrap();
        if let Some(mut page) = source.state().page_after(self.record().position.cursor) {
            page.end.take_if(|_| count < page.updates.len());
            page.updates.truncate(count);
            self.apply(Command::Copy(page.into())).unwrap();
        }
    }

    fn copy(&mut self, source: &Self) {
        for _ in 0..30 {
            self.copy_some(source, usize::MAX);
            if self.record().is_whole()
                && self.record().position.complete == source.record().position.complete
            {
                return assert_eq!(self.rows(), source.rows());
            }
        }
        panic!("the copy does not end: {:?}", self.record());
    }

    /// The global keys with their values, and the ids of the tokens besides the anonymous one.
    fn rows(&self) -> BTreeMap<String, String> {
        let mut rows = BTreeMap::new();
        for (key, row) in self.state().all().kv_list(b"g/").1 {
            rows.insert(text(key), text(row.value()));
        }
        for row in self.state().global_acl_rows().filter(|it| !it.is_built_in()) {
            rows.insert(row.id.0.to_string(), String::new());
        }
        rows
    }

    /// The lost changes, as `+NAME=VALUE` or `-NAME`.
    fn lost(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (id, lost) in self.record().lost() {
            let name = match &id.name {
                Name::Acl((_, id)) => id.0.to_string(),
                Name::Datacenter(name) | Name::Folder(name) | Name::Member(name) => name.clone(),
                Name::Key(key) => text(key),
            };
            all.push(match &lost.content {
                Some(Content::Key(value, _)) => format!("+{name}={}", text(value)),
                Some(_) => format!("+{name}="),
                None => format!("-{name}"),
            });
        }
        all
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Three datacenters with a record, the token 10 and the key `g/a`.
fn federation() -> [Datacenter; 3] {
    let [mut one, mut two, mut three] = [1, 2, 3].map(Datacenter::new);
    one.create_token(10).unwrap();
    one.set("g/a", "1").unwrap();
    one.begin();
    two.copy(&one);
    three.copy(&one);
    [one, two, three]
}

fn reason(outcome: Outcome) -> Reason {
    outcome.unwrap_err().reason
}

#[test]
fn a_handover_has_one_writer_at_most_and_loses_nothing() {
    let [mut one, mut two, mut three] = federation();
    assert_eq!(reason(two.set("g/a", "x")), Reason::NotPrimary);
    one.set("g/a", "2").unwrap();
    one.revoke(10).unwrap();
    one.hand_over(&two).unwrap();
    assert_eq!(reason(one.set("g/a", "x")), Reason::NotPrimary);
    assert_eq!(reason(one.create_token(11)), Reason::NotPrimary);
    two.copy_some(&one, 1);
    assert_eq!(reason(two.set("g/a", "x")), Reason::NotPrimary);
    two.copy(&one);
    two.set("g/b", "3").unwrap();
    for other in [&mut one, &mut three] {
        other.copy(&two);
        other.set("g", "local").unwrap();
        assert_eq!((other.rows().len(), other.lost()), (2, Vec::new()));
    }
}

#[test]
fn each_datacenter_beyond_the_fork_lists_what_a_forced_promotion_has_lost() {
    let [mut one, mut two, mut three] = federation();
    one.revoke(10).unwrap();
    three.copy(&one);
    one.set("g/a", "old").unwrap();
    one.set("g/same", "both").unwrap();
    one.create_token(11).unwrap();
    two.take_over(2).unwrap();
    two.set("g/same", "both").unwrap();
    two.set("g/b", "new").unwrap();
    one.copy(&two);
    three.copy(&two);
    assert_eq!(one.lost(), ["-10", "+11=", "+g/a=old"]);
    assert_eq!(three.lost(), ["-10"]);

    two.revoke(10).unwrap();
    one.copy(&two);
    assert_eq!(one.lost(), ["+11=", "+g/a=old"]);
    let restarted = Store::restore(one.state().to_chunks()).unwrap();
    assert_eq!(restarted.view().federation, one.state().federation);
}

#[test]
fn a_row_undoes_a_lost_deletion_always_and_a_lost_change_until_the_primary_changes_it() {
    let [mut one, mut two, _] = federation();
    one.revoke(10).unwrap();
    one.set("g/a", "lost").unwrap();
    two.take_over(2).unwrap();
    one.copy(&two);
    let undone = |it: &Datacenter| {
        Vec::from_iter(it.record().lost().map(|(id, _)| it.record().undoes_lost(&id.name)))
    };
    assert_eq!(undone(&one), [true, true]);
    two.set("g/a", "later").unwrap();
    one.copy(&two);
    assert_eq!(one.lost(), ["-10", "+g/a=lost"]);
    assert_eq!(undone(&one), [true, false]);
}

#[test]
fn a_promotion_without_an_earlier_record_lists_the_same() {
    let [mut one, mut two, mut three, mut behind] = [1, 2, 3, 4].map(Datacenter::new);
    assert!(two.take_over(2).unwrap_err().text.contains("has never copied"));
    one.create_token(10).unwrap();
    behind.copy_tokens(&one);
    for id in [11, 12] {
        one.create_token(id).unwrap();
    }
    two.copy_tokens(&one);
    one.revoke(10).unwrap();
    three.copy_tokens(&one);
    one.create_token(13).unwrap();
    two.take_over(2).unwrap();
    two.revoke(12).unwrap();
    two.create_token(14).unwrap();
    for other in [&mut one, &mut three, &mut behind] {
        other.copy(&two);
    }
    assert_eq!(one.lost(), ["-10", "+13="]);
    assert_eq!(three.lost(), ["-10"]);
    assert_eq!(behind.lost(), [""; 0]);
}

#[test]
fn two_epochs_with_one_number_do_not_merge_until_one_is_raised() {
    let [_, mut two, mut three] = federation();
    for (it, value) in [(&mut two, "two"), (&mut three, "three")] {
        it.take_over(2).unwrap();
        it.set("g/a", value).unwrap();
    }
    three.copy_some(&two, usize::MAX);
    assert_eq!((three.record().is_primary(), &*three.rows()["g/a"]), (true, "three"));
    two.take_over(3).unwrap();
    three.copy(&two);
    assert_eq!(three.lost(), ["+g/a=three"]);
}

#[test]
fn the_own_keys_of_a_newly_shared_folder_are_kept_aside_and_a_lost_folder_keeps_its_keys() {
    let [mut one, mut two, _] = federation();
    for (key, value) in [("h/own", "2"), ("h/both", "2"), ("h/same", "0")] {
        two.set(key, value).unwrap();
    }
    one.set("h/both", "1").unwrap();
    one.set("h/same", "0").unwrap();
    one.apply(Command::Share("h/".into())).unwrap();
    two.copy(&one);
    assert_eq!(two.lost(), ["+h/both=2", "+h/own=2"]);

    one.set("i/a", "1").unwrap();
    one.apply(Command::Share("i/".into())).unwrap();
    two.take_over(2).unwrap();
    one.copy(&two);
    assert_eq!(one.lost(), ["+i/="]);
    assert!(one.state().all().kv_get(b"i/a").1.is_some());
    one.set("i/a", "local again").unwrap();
}

#[test]
fn more_deletions_than_are_remembered_reach_the_copies_and_the_list() {
    let [mut one, mut two, mut three] = federation();
    let set =
        |n| kv::Command::Set { key: format!("g/n/{n}").into(), value: Bytes::new(), flags: 0 };
    let count = DELETIONS_MAX + PAGE_ROWS_MAX / 2;
    one.apply((0..count).map(|n| set(n).into()).collect::<Vec<crate::Command>>()).unwrap();
    two.copy(&one);
    three.copy(&one);
    one.revoke(10).unwrap();
    one.apply(kv::Command::DeleteTree { prefix: "g/n/".into() }).unwrap();
    three.copy(&one);
    assert_eq!((three.rows().len(), three.lost()), (1, Vec::new()));
    two.take_over(2).unwrap();
    one.copy(&two);
    assert_eq!((one.lost().len(), &*one.lost()[0]), (count + 1, "-10"));
}

#[test]
fn a_copy_notices_that_the_primary_has_lost_committed_entries() {
    for later_writes in [0, 1, 3] {
        let [mut one, mut two, _] = federation();
        let earlier = one.store.snapshot();
        one.revoke(10).unwrap();
        one.set("g/b", "lost").unwrap();
        two.copy(&one);
        one.store = earlier.into();
        for n in 0..later_writes {
            one.set(&format!("g/later/{n}"), "").unwrap();
        }
        two.copy(&one);
        assert_eq!(two.lost(), ["-10", "+g/b=lost"], "{later_writes}");
    }
}

#[test]
fn a_restore_changes_global_rows_only_in_the_primary_and_no_epoch() {
    let [mut one, mut two, _] = federation();
    let backup = one.state().to_backup().to_chunks();
    one.set("g/a", "2").unwrap();
    one.set("g/b", "2").unwrap();
    one.hand_over(&two).unwrap();
    two.copy(&one);
    for (it, value) in [(&mut one, "2"), (&mut two, "1")] {
        let id = Uuid(1);
        for (number, bytes) in (0..).zip(backup.clone()) {
            it.apply(restore::Command::Chunk { id, number, bytes }).unwrap();
        }
        it.apply(restore::Command::Commit { id, parts: restore::Part::ALL.to_vec(), guard: None })
            .unwrap();
        assert_eq!((&*it.rows()["g/a"], it.record().epoch().number), (value, 2));
    }
    one.copy(&two);
    assert_eq!((one.rows().len(), one.lost()), (2, Vec::new()));
}

#[test]
fn a_shared_key_has_no_ttl_and_its_neighbours_do() {
    let [mut one, ..] = federation();
    let limit =
        |key: &'static str| kv::Command::Limit { key: key.into(), ttl: Duration::from_secs(9) };
    assert_eq!(reason(one.apply(limit("g/a"))), Reason::Invalid);
    one.set("gg/a", "").unwrap();
    one.apply(limit("gg/a")).unwrap();
    assert!(one.apply(Command::Share("gg/".into())).unwrap_err().text.contains("gg/a"));
}

proptest! {
    /// The last write of each key in each epoch survives, is listed, or was overwritten by a primary that had it.
    #[test]
    fn no_write_vanishes_in_any_order_of_partial_copies_and_promotions(
        steps in prop::collection::vec((0..9, 0..3_usize, 1..3_usize, 0..4_usize), 1..60),
    ) {
        let mut all = federation();
        let mut unaccounted = BTreeMap::new();
        for (n, (kind, at, offset, count)) in steps.into_iter().enumerate() {
            let epoch = all.iter().map(|it| it.record().epoch().number).max().unwrap();
            let [own, other] = all.get_disjoint_mut([at, (at + offset) % 3]).unwrap();
            let key = format!("g/{count}");
            let before = own.rows().remove(&key);
            match kind {
                0 => _ = own.take_over(epoch + 1),
                1 => _ = own.hand_over(other),
                2..5 => own.copy_some(other, count),
                _ if own.set(&key, &n.to_string()).is_ok() => {
                    before.map(|it| unaccounted.remove(&it));
                    unaccounted.insert(n.to_string(), key);
                }
                _ => {}
            }
        }
        let epoch = all.iter().map(|it| it.record().epoch().number).max().unwrap();
        let [primary, others @ ..] = &mut all;
        primary.take_over(epoch + 1).unwrap();
        let mut lost = primary.lost();
        for other in others {
            other.copy(primary);
            lost.extend(other.lost());
        }
        for (value, key) in unaccounted {
            let is_listed = lost.contains(&format!("+{key}={value}"));
            prop_assert!(is_listed || primary.rows().get(&key) == Some(&value), "{key}={value}");
        }
    }
}

/// The first datacenter has created and revoked a token alone, and follows the second. The third has copied the token.
fn after_a_matched_revocation() -> [Datacenter; 3] {
    let [mut one, mut two, mut three] = [1, 2, 3].map(Datacenter::new);
    one.begin();
    two.copy(&one);
    one.create_token(7).unwrap();
    three.copy(&one);
    one.revoke(7).unwrap();
    two.take_over(2).unwrap();
    one.copy(&two);
    assert!(one.lost().is_empty());
    assert_eq!(Store::restore(one.state().to_chunks()).unwrap(), one.store);
    [one, two, three]
}

#[test]
fn a_matched_revocation_is_listed_if_another_primary_wins_unless_the_bug_is_planted() {
    let lost = || {
        let [mut one, _, mut three] = after_a_matched_revocation();
        three.take_over(3).unwrap();
        one.copy(&three);
        one.lost()
    };
    assert_eq!(lost(), ["-7"]);
    #[cfg(feature = "planted-bugs")]
    assert!(tribune_base::bug::with(tribune_base::bug::Bug::F18, lost).is_empty());
}

#[test]
fn the_primary_that_has_matched_a_revocation_supersedes_it() {
    let [mut one, mut two, _] = after_a_matched_revocation();
    two.take_over(3).unwrap();
    two.create_token(7).unwrap();
    one.copy(&two);
    assert!(one.lost().is_empty());
}

/// The first datacenter has changed a key and changed it back alone, and follows the second. The third has the value in between.
fn after_a_matched_write() -> [Datacenter; 3] {
    let [mut one, mut two, mut three] = federation();
    one.set("g/a", "2").unwrap();
    three.copy(&one);
    one.set("g/a", "1").unwrap();
    two.take_over(2).unwrap();
    one.copy(&two);
    assert!(one.lost().is_empty());
    [one, two, three]
}

#[test]
fn a_matched_write_is_listed_if_another_primary_wins() {
    let [mut one, _, mut three] = after_a_matched_write();
    three.take_over(3).unwrap();
    one.copy(&three);
    assert_eq!(one.lost(), ["+g/a=1"]);
}

#[test]
fn a_later_write_supersedes_a_matched_one() {
    let [mut one, mut two, mut three] = after_a_matched_write();
    two.set("g/a", "3").unwrap();
    one.copy(&two);
    assert!(one.lost().is_empty());
    three.take_over(3).unwrap();
    one.copy(&three);
    assert_eq!(one.lost(), ["+g/a=3"]);
}

#[test]
fn a_matched_write_is_forgotten_with_its_folder() {
    let [mut one, mut two, _] = after_a_matched_write();
    assert!(!one.record().matched.is_empty());
    two.apply(Command::Unshare("g/".into())).unwrap();
    one.copy(&two);
    assert!(one.record().matched.is_empty());
}

#[test]
fn a_promotion_during_a_comparison_lists_the_changes_after_its_earlier_fork() {
    let [mut one, mut two, mut three] = federation();
    one.revoke(10).unwrap();
    two.copy(&one);
    one.set("g/b", "alone").unwrap();
    two.take_over(2).unwrap();
    one.copy_some(&two, 0);
    three.copy_some(&two, 0);
    three.take_over(3).unwrap();
    one.copy(&three);
    assert_eq!(one.lost(), ["-10", "+g/b=alone"]);
}

#[test]
fn a_promotion_before_the_first_page_lists_the_revocations_from_before_the_record() {
    let [mut one, mut two, mut three] = [1, 2, 3].map(Datacenter::new);
    one.create_token(10).unwrap();
    one.create_token(11).unwrap();
    three.copy_tokens(&one);
    one.revoke(10).unwrap();
    two.copy_tokens(&one);
    two.take_over(2).unwrap();
    three.copy_some(&two, 0);
    three.take_over(3).unwrap();
    two.copy(&three);
    assert_eq!(two.lost(), ["-10"]);
}
