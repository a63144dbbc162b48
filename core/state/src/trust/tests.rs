use tribune_base::id::{Index, Uuid};

use super::*;
use crate::catalog::SERF_HEALTH;
use crate::entry::Envelope;
use crate::{Check, Entry, Format, Registration, Status, Store};

const TOKEN: Digest = Digest([1; 32]);

/// A secure cluster with a join token for client agents.
fn cluster(node: &str, uses: Option<u64>) -> Store {
    let mut store = Store::default();
    let keys = Keys { version: 1, ids: vec![TOKEN], stage: Stage::Stable, is_secure: true };
    store.next(Command::SetKeys(keys));
    let invitation = Invitation {
        digest: TOKEN,
        is_server: false,
        node: node.to_owned(),
        uses,
        datacenter: None,
    };
    let invite = Command::Invite(Box::new(invitation), Duration::from_hours(1));
    assert_eq!(refusal(&mut store, 0, invite), "");
    store
}

/// Applies a command after some hours. Returns the text of its refusal, or an empty one.
fn refusal(store: &mut Store, hours: u64, command: Command) -> String {
    let entry = Entry { stamp: WallTime(0) + Duration::from_hours(hours), ..command.into() };
    let before = store.view().trust.clone();
    let outcome = store.apply(Index(store.index().0 + 1), &entry).outcomes.remove(0);
    assert!(outcome.is_ok() || before == store.view().trust, "a refused command has an effect");
    outcome.err().map(|it| it.text).unwrap_or_default()
}

fn holder(id: u128, name: &str) -> Holder {
    Holder { id: NodeId(Uuid(id)), name: name.to_owned(), is_server: false, version: 1 }
}

fn join(holder: Holder, attempt: u8) -> Command {
    Command::Join(Box::new(Join {
        holder,
        invitation: Some(TOKEN),
        attempt: Digest([attempt; 32]),
    }))
}

#[test]
fn a_join_token_admits_only_its_role_its_names_and_its_number_of_nodes_until_it_expires() {
    let mut store = cluster("web-*", Some(1));
    let server = Holder { is_server: true, ..holder(1, "web-1") };
    let cases = [
        (0, join(server, 1), "The join token is only for client agents"),
        (0, join(holder(1, "db"), 1), "The join token is only for nodes called \"web-*\""),
        (1, join(holder(1, "web-1"), 1), INVALID_TOKEN),
        (0, join(holder(1, "Web-1"), 1), ""),
        // The response was lost.
        (0, join(holder(1, "Web-1"), 1), ""),
        (0, join(holder(1, "Web-1"), 2), INVALID_TOKEN),
        (0, join(holder(2, "web-2"), 1), INVALID_TOKEN),
    ];
    for (n, (hours, command, want)) in cases.into_iter().enumerate() {
        assert_eq!(refusal(&mut store, hours, command), want, "case {n}");
    }
}

#[test]
fn a_new_node_cannot_take_the_identity_of_a_server_or_of_a_live_node() {
    let mut store = cluster("*", None);
    store.next(Command::Confirm(Holder { is_server: true, ..holder(1, "n1") }));
    let check = Check {
        node: "db".into(),
        id: SERF_HEALTH.into(),
        status: Status::Passing,
        ..Check::default()
    };
    let (node, address) = ("db".to_owned(), "10.0.0.1".to_owned());
    store.next(crate::Command::from(Registration {
        node,
        address,
        checks: vec![check],
        ..Registration::default()
    }));
    let cases = [
        (
            holder(2, "N1"),
            "The name \"N1\" belongs to a server. A client agent needs another node_name, and an empty data directory",
        ),
        (
            holder(1, "n1"),
            "The name \"n1\" belongs to a server. A client agent needs another node_name, and an empty data directory",
        ),
        (holder(1, "c1"), "The node id belongs to node \"n1\""),
        (holder(2, "DB"), "Node \"DB\" is alive, so its name is taken"),
    ];
    for (holder, want) in cases {
        assert_eq!(refusal(&mut store, 0, join(holder, 1)), want);
    }
}

#[test]
fn a_join_token_for_many_names_takes_neither_a_failed_nor_an_external_node() {
    let mut store = cluster("*", None);
    store.next(join(holder(1, "c1"), 1));
    store.next(crate::Command::from(Registration { node: "db".into(), ..Registration::default() }));
    for holder in [holder(1, "c1"), holder(2, "C1"), holder(2, "db")] {
        assert!(refusal(&mut store, 0, join(holder, 2)).contains("is in use"));
    }
    store.next(Command::Evict("c1".to_owned()));
    assert_eq!(refusal(&mut store, 0, join(holder(2, "c1"), 2)), "");
}

#[test]
fn an_evicted_or_replaced_node_can_neither_renew_nor_join() {
    for end in [Command::Evict("C1".to_owned()), join(holder(2, "c1"), 2)] {
        let mut store = cluster("c1", None);
        for command in [join(holder(1, "c1"), 1), end] {
            assert_eq!(refusal(&mut store, 0, command), "");
        }
        for command in [Command::Confirm(holder(1, "c1")), join(holder(1, "c1"), 1)] {
            assert!(refusal(&mut store, 0, command).contains("was evicted"));
        }
    }
}

#[test]
fn a_rotation_waits_for_a_node_until_its_certificate_expires() {
    let mut store = cluster("*", None);
    let set = |version, stage| Command::SetKeys(Keys { version, stage, ..Keys::default() });
    for command in [join(holder(1, "c1"), 1), Command::Rotate, set(2, Stage::Distributing)] {
        assert_eq!(refusal(&mut store, 0, command), "");
    }
    assert_eq!(store.view().all().invitations().count(), 0);
    assert_ne!(refusal(&mut store, 71, set(3, Stage::Switching)), "");
    assert_eq!(refusal(&mut store, 72, set(3, Stage::Switching)), "");
}

#[test]
fn only_in_format_1_does_a_late_confirmation_undo_that_of_the_current_keys() {
    for (format, want) in [(Format::FIRST, 0), (Format::SECOND, 1)] {
        let mut store = cluster("*", None);
        for version in [1, 0] {
            let entry = Command::Confirm(Holder { version, ..holder(1, "c1") }).into();
            store.apply_logged(
                store.index().next(),
                (Envelope { format, mark: None }, &entry),
                None,
            );
        }
        assert_eq!(store.view().all().holder(NodeId(Uuid(1))).unwrap().holder.version, want);
    }
}
