use proptest::prelude::*;
use tribune_base::time::Duration;

use super::*;
use crate::catalog;

fn at(seconds: u64) -> Instant {
    Instant::from_start(Duration::from_secs(seconds))
}

fn key(text: &str) -> ChangedTopic {
    let (key, value) = (text.to_owned().into(), Bytes::new());
    let set = crate::Command::Kv(kv::Command::Set { key, value, flags: 0 });
    crate::Store::default().next(set).touched.remove(0)
}

fn ids(ids: &[u64]) -> Vec<WatchId> {
    ids.iter().copied().map(WatchId).collect()
}

#[test]
fn a_touched_key_wakes_its_queries_and_those_of_its_prefixes() {
    let mut watches = Watches::default();
    for (n, prefix) in ["", "web/", "web/1", "db/", "web/10"].into_iter().enumerate() {
        watches.park(WatchId(n as u64), kv::Topic::Prefix(prefix.into()).into(), at(300));
    }
    watches.park(WatchId(10), kv::Topic::Key("web/1".into()).into(), at(300));
    watches.park(WatchId(11), kv::Topic::Key("web/".into()).into(), at(300));
    assert_eq!(watches.touch(&key("web/1")), ids(&[10, 2, 1, 0]));
    assert_eq!(watches.touch(&key("web/1")), []);
    assert_eq!(watches.expire(at(300)), ids(&[3, 4, 11]));
    assert_eq!(watches.poll_timeout(), None);
}

#[test]
fn a_touched_topic_wakes_its_queries_in_order() {
    let mut watches = Watches::default();
    watches.park(WatchId(2), catalog::Topic::service("WEB").into(), at(1));
    watches.park(WatchId(1), catalog::Topic::service("web").into(), at(2));
    watches.park(WatchId(3), catalog::Topic::health("web").into(), at(3));
    assert_eq!(
        watches.touch(&ChangedTopic::Topic(catalog::Topic::service("web").into())),
        ids(&[1, 2])
    );
    assert_eq!(watches.len(), 1);
}

#[test]
fn a_cancelled_query_leaves_nothing_behind() {
    let mut watches = Watches::default();
    watches.park(WatchId(1), catalog::Topic::Nodes.into(), at(1));
    watches.park(WatchId(2), kv::Topic::Key("a".into()).into(), at(2));
    watches.park(WatchId(3), kv::Topic::Prefix("a".into()).into(), at(3));
    assert_eq!(watches.poll_timeout(), Some(at(1)));
    for id in [1, 2, 3, 4] {
        watches.cancel(WatchId(id));
    }
    assert_eq!(format!("{watches:?}"), format!("{:?}", Watches::default()));
}

#[test]
fn queries_expire_in_the_order_of_their_deadlines() {
    let mut watches = Watches::default();
    for (id, seconds) in [(1, 9), (2, 3), (3, 6)] {
        watches.park(WatchId(id), catalog::Topic::Nodes.into(), at(seconds));
    }
    assert_eq!(watches.expire(at(2)), []);
    assert_eq!(watches.expire(at(6)), ids(&[2, 3]));
    assert_eq!(watches.poll_timeout(), Some(at(9)));
}

#[test]
fn a_new_state_wakes_all_queries() {
    let mut watches = Watches::default();
    watches.park(WatchId(2), catalog::Topic::Nodes.into(), at(1));
    watches.park(WatchId(1), kv::Topic::Key("a".into()).into(), at(2));
    assert_eq!(watches.restored(), ids(&[1, 2]));
    assert!(watches.is_empty());
}

#[test]
#[should_panic(expected = "already parked")]
fn a_query_is_parked_once() {
    let mut watches = Watches::default();
    watches.park(WatchId(1), catalog::Topic::Nodes.into(), at(1));
    watches.park(WatchId(1), catalog::Topic::Services.into(), at(1));
}

proptest! {
    #[test]
    fn a_key_wakes_the_queries_for_each_of_its_prefixes(
        prefixes in prop::collection::btree_set("[ab/]{0,5}", 0..20),
        touched in "[ab/]{0,6}",
    ) {
        let mut watches = Watches::default();
        for (n, prefix) in prefixes.iter().enumerate() {
            let prefix = Bytes::from(prefix.clone());
            watches.park(WatchId(n as u64), kv::Topic::Prefix(prefix).into(), at(1));
        }
        let mut woken = watches.touch(&key(&touched));
        woken.sort_unstable();
        let want = prefixes.iter().enumerate().filter(|it| touched.starts_with(it.1.as_str()));
        prop_assert_eq!(woken, want.map(|it| WatchId(it.0 as u64)).collect::<Vec<_>>());
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[allow(clippy::print_stdout, reason = "`sim` collects the output in a table")]
fn planted_bugs_are_caught() {
    use tribune_base::bug::{self, Bug};

    let caught =
        std::panic::catch_unwind(|| bug::with(Bug::K09, a_new_state_wakes_all_queries)).is_err();
    assert!(caught, "no test noticed {}: {}", Bug::K09.id(), Bug::K09.title());
    println!("planted K09 | a new state wakes all queries");
}
