//! The commands and records of a federation, which need format 5.

use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};
use tribune_state::acl::{self, AuthMethod, BindingRule, Body, GlobalMethod, Row, Token};
use tribune_state::federation::{Cluster, Command, Configured, Federation, Member, Standing};
use tribune_state::trust::{self, Admission, Invitation, Keys, Stage};
use tribune_state::{Entry, Format, Store, kv};

/// An old primary with a lost change and a comparison in progress.
pub(super) fn record(line: &mut impl FnMut(&str, &[u8])) {
    let (mut one, mut two) = (Store::default(), Store::default());
    line("begin federation", &apply(&mut one, Command::Begin(configured("dc1"))));
    line("share folder", &apply(&mut one, Command::Share("a/".into())));
    line("drain", &apply(&mut one, Command::SetStanding("dc3".into(), Standing::Draining)));
    line("shared key", &apply(&mut one, set("a/1", "1")));
    line("key before its folder is shared", &apply(&mut two, set("a/own", "1")));
    line("follow lineage", &apply(&mut two, follow("dc2", &one)));
    line("copy page", &copy_page(&mut two, &one));
    let with_lost_change = snapshot(&two);
    let id = record_of(&two).lost().next().unwrap().0.clone();
    line("discard lost change", &apply(&mut two, Command::Discard(id.into())));
    line("take over", &apply(&mut two, Command::TakeOver(configured("dc2"), 2)));
    line("unshare folder", &apply(&mut two, Command::Unshare("a/".into())));
    let epoch = record_of(&two).epoch().id();
    line("pass a write on", &apply(&mut two, Command::PassOn(epoch)));
    let third = Cluster { datacenter: "dc3".into(), founded: WallTime(7) };
    line("hand over", &apply(&mut two, Command::HandOver(third.into(), 3)));
    line("shared key beyond the fork", &apply(&mut one, set("a/2", "1")));
    line("follow forced lineage", &apply(&mut one, follow("dc1", &two)));
    line("snapshot with a lost change", &with_lost_change);
    line("snapshot with unconfirmed rows", &snapshot(&one));
    assert_eq!(
        (one.view().format(), one.view().to_backup().format()),
        (Format::FIFTH, Format::FIRST)
    );
}

/// A member that is retired and reinstated.
pub(super) fn members(line: &mut impl FnMut(&str, &[u8])) {
    let (mut one, mut two) = (Store::default(), Store::default());
    apply(&mut one, Command::Begin(configured("dc1")));
    let member = Member { authorities: [Digest([b'd'; 32])].into() };
    line("register member", &apply(&mut one, Command::Register("dc3".into(), member)));
    line("retire", &apply(&mut one, Command::SetStanding("dc3".into(), Standing::Retired)));
    apply(&mut two, follow("dc2", &one));
    line("copy page with a retired member", &copy_page(&mut two, &one));
    line("snapshot with a retired member", &snapshot(&two));
    line("reinstate", &apply(&mut one, Command::Reinstate("dc3".into())));
    assert!(record_of(&two).is_retired("dc3") && record_of(&one).member("dc3").is_some());
}

/// A datacenter that a join token admits.
pub(super) fn admission(line: &mut impl FnMut(&str, &[u8])) {
    let [own, other, invitation, attempt] = b"kdia".map(|it| Digest([it; 32]));
    let keys = Keys { version: 1, ids: vec![own], stage: Stage::Stable, is_secure: true };
    let mut one = Store::default();
    apply(&mut one, trust::Command::SetKeys(keys));
    apply(&mut one, Command::Begin(configured("dc1")));
    let invited = Invitation::of_datacenter(invitation, "dc2".into());
    let invite = trust::Command::Invite(invited.into(), Duration::from_secs(1));
    let (datacenter, authorities) = ("dc2".to_owned(), [other].into());
    let admit =
        trust::Command::Admit(Admission { datacenter, invitation, attempt, authorities }.into());
    for (name, command) in [("invite datacenter", invite), ("admit datacenter", admit)] {
        assert_eq!(Entry::from(command.clone()).format(), Format::FIFTH);
        line(name, &apply(&mut one, command));
    }
    line("snapshot with an admitted datacenter", &snapshot(&one));
}

/// An old primary whose changes beyond the fork have left two keys as the new primary has them.
pub(super) fn matched_changes(line: &mut impl FnMut(&str, &[u8])) {
    let [mut one, mut two, mut three] = [(); 3].map(|()| Store::default());
    let copy = |to: &mut Store, name, from: &Store| {
        apply(to, follow(name, from));
        copy_page(to, from);
    };
    apply(&mut one, Command::Begin(configured("dc1")));
    apply(&mut one, Command::Share("a/".into()));
    apply(&mut one, set("a/1", "1"));
    copy(&mut two, "dc2", &one);
    apply(&mut one, set("a/1", "2"));
    apply(&mut one, set("a/2", "2"));
    copy(&mut three, "dc3", &one);
    apply(&mut one, set("a/1", "1"));
    apply(&mut one, kv::Command::Delete { key: "a/2".into() });
    apply(&mut two, Command::TakeOver(configured("dc2"), 2));
    copy(&mut one, "dc1", &two);
    assert_eq!(record_of(&one).lost_count(), 0);
    line("snapshot with matched changes", &snapshot(&one));

    // Only these records tell that the third datacenter lacks both changes.
    apply(&mut three, Command::TakeOver(configured("dc3"), 3));
    copy(&mut one, "dc1", &three);
    assert_eq!(record_of(&one).lost_count(), 2);
}

pub(super) fn global_auth_method(line: &mut impl FnMut(&str, &[u8])) {
    let global = Some(GlobalMethod { credential_set: Some(WallTime(9)) });
    let method = Body::AuthMethod(AuthMethod { global, ..AuthMethod::default() });
    let global_method = Some(Uuid(7));
    let rule = BindingRule { auth_method: "m".into(), global_method, ..BindingRule::default() };
    let token = Token { auth_method: "m".into(), global_method, ..Token::default() };
    let mut store = Store::default();
    for row in [
        Row { name: "m".into(), ..Row::new(Uuid(7), "", method) },
        Row::new(Uuid(8), "", Body::BindingRule(rule)),
        Row::new(Uuid(9), "", Body::Token(token)),
    ] {
        let entry = Entry::from(acl::Command::Create(row.into()));
        assert_eq!(entry.format(), Format::FIFTH);
        assert!(store.apply(store.index().next(), &entry).outcomes[0].is_ok());
    }
    let backup = store.view().to_backup();
    assert_eq!(backup.format(), Format::FIFTH);
    line("backup with a global auth method", &backup.to_chunks().concat());
}

/// Applies a command, and returns the bytes of its entry.
fn apply(store: &mut Store, command: impl Into<Entry>) -> Vec<u8> {
    let entry = Entry { stamp: WallTime(9), ..command.into() };
    let outcomes = store.apply(store.index().next(), &entry).outcomes;
    assert!(outcomes.iter().all(Result::is_ok), "{entry:?}: {outcomes:?}");
    assert_eq!(Store::restore(store.view().to_chunks()).unwrap(), *store);
    entry.encode().to_vec()
}

fn copy_page(to: &mut Store, from: &Store) -> Vec<u8> {
    let page = from.view().page_after(record_of(to).position().cursor).unwrap();
    apply(to, Command::Copy(page.into()))
}

fn follow(datacenter: &str, source: &Store) -> Command {
    Command::Follow(configured(datacenter), record_of(source).position().lineage.clone())
}

fn configured(datacenter: &str) -> Box<Configured> {
    Box::new(Configured { datacenter: datacenter.into(), primary: None })
}

fn set(key: &'static str, value: &'static str) -> kv::Command {
    kv::Command::Set { key: key.into(), value: value.into(), flags: 2 }
}

fn record_of(store: &Store) -> &Federation {
    store.view().federation().unwrap()
}

fn snapshot(store: &Store) -> Vec<u8> {
    store.view().to_chunks().concat()
}
