use super::*;

/// Servers 1 to 3 of `dc2`, 5, 50 and 51 milliseconds away, and server 4 of `dc3`, 20 away.
fn directory(seed: u64) -> ServerDirectory {
    let mut rng = Rng::new(seed);
    let mut directory = ServerDirectory::new("dc1", Instant::START, &mut rng);
    for (id, datacenter) in [(1, "dc2"), (2, "dc2"), (3, "dc2"), (4, "dc3")] {
        insert(&mut directory, id, &format!("n{id}.{datacenter}"), datacenter, &mut rng);
    }
    directory.set_distances(|name| {
        let ms = [("n1", 5), ("n2", 50), ("n3", 51), ("n4", 20)];
        let (_, ms) = ms.into_iter().find(|(it, _)| name.starts_with(it))?;
        Some(Duration::from_millis(ms))
    });
    directory
}

fn insert(
    directory: &mut ServerDirectory,
    id: u128,
    name: &str,
    datacenter: &str,
    rng: &mut Rng,
) -> Vec<ServerId> {
    let address = format!("10.0.0.{id}:8300");
    directory.insert(ServerId(id), (&name.into(), datacenter), at(&address), rng)
}

fn at(address: &str) -> ServerTags {
    ServerTags { address: address.to_owned(), ..ServerTags::default() }
}

/// The servers of `dc2` in the order in which a call tries them.
fn order(directory: &ServerDirectory, now: Instant) -> Vec<u128> {
    let mut tried = BTreeSet::new();
    let next = || {
        let (id, _) = directory.pick_in(now, "dc2", &tried)?;
        tried.insert(id);
        Some(id.0)
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn the_nearest_server_is_called_and_random_numbers_order_equally_near_ones() {
    let orders: BTreeSet<_> = (0..20).map(|seed| order(&directory(seed), Instant::START)).collect();
    assert_eq!(orders, BTreeSet::from([vec![1, 2, 3], vec![1, 3, 2]]));
}

#[test]
fn an_unreachable_server_is_called_last_for_a_while() {
    let (mut directory, now) = (directory(1), Instant::START);
    directory.mark_unreachable(now, ServerId(1));
    assert_eq!(order(&directory, now)[2], 1);
    assert_eq!(order(&directory, now + UNREACHABLE)[0], 1);
    directory.mark_unreachable(now, ServerId(1));
    directory.mark_reachable(ServerId(1));
    assert_eq!(order(&directory, now)[0], 1);
}

#[test]
fn a_failed_server_is_called_after_an_unreachable_one() {
    let (mut directory, now) = (directory(1), Instant::START);
    directory.mark_failed(Instant::START, ServerId(1));
    directory.mark_unreachable(now, ServerId(2));
    assert_eq!(order(&directory, now), [3, 2, 1]);
    assert!(directory.remove(ServerId(3)));
    assert!(!directory.remove(ServerId(3)));
    assert_eq!(order(&directory, now), [2, 1]);
}

/// Otherwise a client agent would return to it, and the answers of the two servers may differ in age.
#[test]
fn an_agent_stays_with_the_next_server_when_the_first_one_recovers() {
    let (mut directory, now) = (directory(1), Instant::START);
    directory.set_distances(|_| None);
    let before = order(&directory, now);
    directory.mark_unreachable(now, ServerId(before[0]));
    let after = [before[1], before[2], before[0]];
    assert_eq!(order(&directory, now), after);
    assert_eq!(order(&directory, now + UNREACHABLE), after);
}

#[test]
fn agents_are_spread_over_all_servers_again_after_two_or_three_minutes() {
    let (mut directory, mut rng) = (directory(1), Rng::new(1));
    directory.set_distances(|_| None);
    let mut first = BTreeSet::new();
    for _ in 0..20 {
        let now = directory.poll_timeout();
        directory.handle_timeout(now, &mut rng);
        let pause = directory.poll_timeout().since(now);
        assert!(REBALANCE_MIN <= pause && pause <= REBALANCE_MIN + REBALANCE_SPREAD);
        first.insert(order(&directory, now)[0]);
    }
    assert_eq!(first, BTreeSet::from([1, 2, 3]));
}

/// The other servers answer just as fast, so no test from outside notices this.
#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_calls_a_dead_server_first_is_detected() {
    bug::with(bug::Bug::D05, || {
        let (mut directory, now) = (directory(1), Instant::START);
        directory.mark_unreachable(now, ServerId(1));
        directory.mark_failed(Instant::START, ServerId(1));
        assert_eq!(order(&directory, now)[0], 1);
    });
}

#[test]
fn the_distance_of_a_datacenter_is_the_median_of_its_servers() {
    let mut directory = directory(1);
    let names = |directory: &ServerDirectory| -> Vec<String> {
        directory.other_datacenters().iter().map(ToString::to_string).collect()
    };
    assert_eq!(names(&directory), ["dc3", "dc2"], "the nearest server is in dc2");
    directory.set_distances(|name| name.ends_with("dc2").then_some(Duration::from_secs(1)));
    assert_eq!(names(&directory), ["dc2", "dc3"], "the distance of dc3 is unknown");
    directory.remove(ServerId(4));
    assert_eq!(directory.count("dc3"), 0);
    assert_eq!(names(&directory), ["dc2"]);
}

#[test]
fn a_server_replaces_the_ones_with_its_name_or_address() {
    let (mut directory, mut rng) = (directory(1), Rng::new(1));
    assert_eq!(insert(&mut directory, 4, "n4.dc2", "dc2", &mut rng), [], "it has moved");
    assert_eq!(directory.count("dc3"), 0);
    assert_eq!(insert(&mut directory, 5, "n4.dc2", "dc2", &mut rng), [ServerId(4)]);
    let address = directory.address(ServerId(1)).unwrap().to_string();
    let name = "new.dc2".into();
    let replaced = directory.insert(ServerId(6), (&name, "dc2"), at(&address), &mut rng);
    assert_eq!(replaced, [ServerId(1)]);
    assert!(directory.get(ServerId(1)).is_none());
}

#[test]
fn a_server_that_no_pool_knows_has_the_address_of_the_raft_configuration() {
    let mut directory = directory(1);
    let member = |id: u128| (ServerId(id), format!("10.1.0.{id}:8300"));
    directory.set_configuration(&Configuration::of_voters([member(1), member(9)]));
    let address = |directory: &ServerDirectory, id| directory.address(ServerId(id)).cloned();
    assert_eq!(address(&directory, 9).as_deref(), Some("10.1.0.9:8300"));
    assert_eq!(address(&directory, 8), None);
    assert_eq!(address(&directory, 1).as_deref(), Some("10.1.0.1:8300"), "its move is open");
    directory.accept_move(ServerId(1), "10.0.0.1:8300".into());
    assert_eq!(address(&directory, 1).as_deref(), Some("10.0.0.1:8300"));
    directory.set_configuration(&Configuration::of_voters([(ServerId(1), "10.2.0.1:8300".into())]));
    assert_eq!(address(&directory, 1).as_deref(), Some("10.2.0.1:8300"), "it has moved on");
}

#[test]
fn only_a_live_server_that_announces_a_format_supports_it() {
    let mut rng = Rng::stream(1, "test");
    let mut directory = ServerDirectory::new("dc1", Instant::START, &mut rng);
    for (id, format) in [(1, 1), (2, 2), (3, 3), (4, 2)] {
        let tags = ServerTags { format: Format(format), ..at(&format!("10.0.0.{id}:8300")) };
        directory.insert(ServerId(id), (&format!("n{id}").into(), "dc1"), tags, &mut rng);
    }
    directory.mark_failed(Instant::START, ServerId(4));
    let with = |other| directory.all_support([2, other].map(ServerId).into_iter(), Format(2));
    assert_eq!([1, 3, 4, 5].map(with), [false, true, false, false]);
}

#[test]
fn an_outdated_address_of_one_server_hides_another_one_only_until_it_moves_or_fails() {
    let rng = &mut Rng::new(1);
    let mut directory = ServerDirectory::new("dc1", Instant::START, rng);
    let mut announce = |id: u128, address| {
        directory.insert(ServerId(id), (&format!("n{id}").into(), "dc1"), at(address), rng);
        [1, 2].map(|it| {
            directory.get(ServerId(it)).map(|it| it.address.to_string()).unwrap_or_default()
        })
    };
    assert_eq!(announce(2, "a"), ["", "a"]);
    assert_eq!(announce(1, "a"), ["a", ""]);
    assert_eq!(announce(1, "b"), ["b", "a"]);
    assert_eq!(announce(1, "a"), ["a", ""]);
    assert_eq!(directory.address(ServerId(2)), Some(&"a".into()), "Raft still reaches it");
    directory.mark_failed(Instant::START, ServerId(1));
    assert!(directory.get(ServerId(2)).is_some() && directory.get(ServerId(1)).is_none());
}
