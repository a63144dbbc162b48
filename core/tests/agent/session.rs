//! Sessions and locks, also across leader failures.

use tribune_api::http::Method;
use tribune_base::time::Duration;
use tribune_core::ServerMessage;
use tribune_raft::Message;

use crate::world::{Sent, World};

/// Three servers with a leader.
pub fn cluster() -> World {
    let mut world = World::of(3);
    world.run(Duration::from_secs(4));
    world
}

/// Creates a session that depends on no check. Returns its id.
pub fn create(world: &mut World, body: &str) -> String {
    let leader = world.leader_of(1).unwrap();
    let body = format!(r#"{{"NodeChecks":[],{body}}}"#);
    let (status, answer) = world.put(&leader, "/v1/session/create", &body);
    assert_eq!(status, 200, "{answer}");
    answer[7..43].to_owned()
}

fn exists(world: &World, id: &str) -> bool {
    let leader = world.leader().expect("a server leads");
    let id = tribune_base::id::SessionId(id.parse().unwrap());
    world.agent(&leader).view().snapshot.all().session(id).1.is_some()
}

/// Stops the leader and starts it again, and waits until a server leads.
pub fn replace_leader(world: &mut World) {
    let leader = world.leader().unwrap();
    world.stop(&leader);
    while world.leader().is_none() {
        world.run(Duration::from_millis(10));
    }
    world.start(&leader);
}

/// Returns after how many tenths of a second the session ends.
fn end_of(world: &mut World, id: &str) -> u32 {
    let mut tenths = 0;
    while exists(world, id) {
        world.run(Duration::from_millis(100));
        tenths += 1;
        assert!(tenths < 1_000, "the session does not end");
    }
    tenths
}

#[test]
fn a_session_expires_after_twice_its_ttl_unless_the_precision_is_exact() {
    let cases = [(r#""TTL":"10s""#, 195..=202), (r#""TTL":"2s","TTLPrecision":"exact""#, 18..=24)];
    for (body, want) in cases {
        let mut world = cluster();
        let id = create(&mut world, body);
        let end = end_of(&mut world, &id);
        assert!(want.contains(&end), "{body}: after {end} tenths of a second");
    }
}

#[test]
fn a_renewed_session_outlives_changes_of_the_leader() {
    let mut world = cluster();
    let id = create(&mut world, r#""TTL":"2s","TTLPrecision":"exact""#);
    let renew = format!("/v1/session/renew/{id}");
    for round in 0..40 {
        let to = if round % 2 == 0 { world.leader().unwrap() } else { world.follower() };
        let (status, body) = world.put(&to, &renew, "");
        assert_eq!(status, 200, "round {round}: {body}");
        assert!(body.contains(r#""TTLRemaining":"2."#), "{body}");
        world.run(Duration::from_millis(800));
        if round % 10 == 9 {
            replace_leader(&mut world);
        }
    }
    let end = end_of(&mut world, &id);
    assert!(end <= 24, "after {end} tenths of a second");
    let leader = world.leader().unwrap();
    let (status, body) = world.put(&leader, &renew, "");
    assert_eq!((status, body), (404, format!("Session id '{id}' not found")));
}

#[test]
fn renewals_in_time_need_no_log_entries() {
    let mut world = cluster();
    let id = create(&mut world, r#""TTL":"10s""#);
    let leader = world.leader().unwrap();
    let renew = format!("/v1/session/renew/{id}");
    world.put(&leader, &renew, "");
    let index = |world: &World| world.agent(&leader).view().snapshot.index();
    let before = index(&world);
    for _ in 0..10 {
        world.run(Duration::from_secs(5));
        assert_eq!(world.put(&leader, &renew, "").0, 200);
    }
    assert_eq!(index(&world), before);
}

#[test]
fn frequent_elections_do_not_keep_a_dead_session_alive() {
    let mut world = cluster();
    let id = create(&mut world, r#""TTL":"60s""#);
    let leader = world.leader().unwrap();
    assert_eq!(world.put(&leader, &format!("/v1/session/renew/{id}"), "").0, 200);
    // The session expires after 120 s, and no leader lasts half as long.
    let mut rounds = 0;
    while exists(&world, &id) {
        world.run(Duration::from_secs(45));
        replace_leader(&mut world);
        rounds += 1;
        assert!(rounds < 5, "the session does not end");
    }
}

#[test]
fn a_lock_delay_outlives_the_leader() {
    let mut world = cluster();
    let (first, second) =
        (create(&mut world, r#""LockDelay":"10s""#), create(&mut world, r#""TTL":"""#));
    let leader = world.leader().unwrap();
    let acquire = |id: &str| format!("/v1/kv/lock?acquire={id}");
    assert_eq!(world.put(&leader, &acquire(&first), "a"), (200, "true".into()));
    world.put(&leader, &format!("/v1/session/destroy/{first}"), "");
    replace_leader(&mut world);
    let mut tenths = 0;
    while world.put(&world.leader().unwrap(), &acquire(&second), "b").1 == "false" {
        tenths += 1;
    }
    assert!((80..=105).contains(&tenths), "after {tenths} tenths of a second");
}

#[test]
fn a_lock_has_a_greater_fencing_token_each_time() {
    let mut world = cluster();
    let id = create(&mut world, r#""TTL":"""#);
    let mut last = 0;
    // A follower forwards the request.
    for at in [world.leader().unwrap(), world.follower()] {
        let sent = world.ask(&at, Method::Put, &format!("/v1/kv/a?acquire={id}"), "x");
        world.run(Duration::from_millis(100));
        let response = world.reply(sent);
        let [(name, token)] = &response.headers[..] else { panic!("{response:?}") };
        assert_eq!(*name, "X-Fencing-Token");
        let token: u64 = token.parse().unwrap();
        assert!(last < token);
        last = token;
    }
}

#[test]
fn a_session_belongs_to_the_node_whose_agent_took_the_request() {
    let mut world = cluster();
    let client = world.add_client(1);
    world.join(&client, "n1");
    world.run(Duration::from_secs(3));
    let asked = world.ask(&client, Method::Put, "/v1/session/create", "");
    world.run(Duration::from_millis(200));
    assert_eq!(world.reply(asked).status, 200);
    let leader = world.leader().unwrap();
    let state = world.agent(&leader).view().snapshot;
    let nodes: Vec<_> = state.all().sessions().1.map(|it| it.node.as_str()).collect();
    assert_eq!(nodes, [client.as_str()]);
}

#[test]
fn a_key_with_a_ttl_is_deleted_on_all_servers() {
    let mut world = cluster();
    let follower = world.follower();
    assert_eq!(world.put(&follower, "/v1/kv/a?ttl=5s", "x"), (200, "true".into()));
    let has_key = |world: &World, name: &str| {
        world.agent(name).view().snapshot.all().kv_get(b"a").1.is_some()
    };
    world.run(Duration::from_secs(4));
    assert!(["n1", "n2", "n3"].iter().all(|it| has_key(&world, it)));
    replace_leader(&mut world);
    world.run(Duration::from_secs(3));
    assert!(["n1", "n2", "n3"].iter().all(|it| !has_key(&world, it)));
}

#[test]
fn a_renewal_waits_for_the_end_of_a_leadership_transfer() {
    let mut world = cluster();
    let (id, leader) = (create(&mut world, r#""TTL":"10s""#), world.leader().unwrap());
    world.losses.messages = Some(|_, it| {
        matches!(it, Sent::Message(ServerMessage::Raft(_, Message::TimeoutNow { .. })))
    });
    world.ask(&leader, Method::Put, "/v1/operator/raft/transfer-leader", "");
    let renewal = world.ask(&leader, Method::Put, &format!("/v1/session/renew/{id}"), "");
    world.run(Duration::from_secs(3));
    assert_eq!(world.reply(renewal).status, 200);
}

/// Whether a leader whose lease has ended renews a session within a few round trips.
fn renews_without_a_lease(has_quorum: bool) -> bool {
    let mut world = cluster();
    let (id, leader) = (create(&mut world, r#""TTL":"10s""#), world.leader().unwrap());
    let renew = format!("/v1/session/renew/{id}");
    // Only the first renewal needs a log entry.
    assert_eq!(world.put(&leader, &renew, "").0, 200);
    world.losses.messages = Some(|_, _| true);
    world.run(Duration::from_millis(600));
    world.losses.messages.take_if(|_| has_quorum);
    let renewal = world.ask(&leader, Method::Put, &renew, "");
    world.run(Duration::from_millis(20));
    world.is_answered(&renewal) && world.reply(renewal).status == 200
}

#[test]
fn a_leader_without_a_lease_asks_a_quorum_before_it_renews_a_session() {
    assert!(renews_without_a_lease(true));
    assert!(!renews_without_a_lease(false));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_renews_without_a_quorum_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(with(Bug::L21, || renews_without_a_lease(false)));
}
