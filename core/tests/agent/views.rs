//! The local views of client agents, and the blocking queries that they share.

use tribune_api::http::Method::{Get, Put};
use tribune_api::http::Response;
use tribune_base::time::Duration;

use crate::world::{Ticket, World, secs};

const WEB: &str = "/v1/health/service/web?stale&passing";

/// Servers, and the client agents `c1` and `c2`, which both have an instance of `web`.
fn datacenter(servers: u128) -> World {
    let mut world = World::of(servers);
    world.run(secs(3));
    for number in [1, 2] {
        let client = world.add_client(number);
        world.join(&client, "n1");
        world.run(secs(5));
        world.register(&client, "web");
    }
    world.run(secs(5));
    world
}

impl World {
    fn look_up(&mut self, target: &str) -> Response {
        let sent = self.ask("c1", Get, target, "");
        self.run(Duration::from_millis(20));
        self.reply(sent)
    }

    /// Starts a blocking query for the next change after `last`.
    fn wait_after(&mut self, target: &str, last: &Response) -> Ticket {
        self.ask("c1", Get, &format!("{target}&index={}", last.meta.unwrap().index), "")
    }

    fn view_count(&self) -> usize {
        self.agent("c1").view().local_views.unwrap().iter().count()
    }
}

fn instances(response: &Response) -> usize {
    assert_eq!(response.status, 200, "{response:?}");
    serde_json::from_slice::<Vec<serde_json::Value>>(&response.body).unwrap().len()
}

#[test]
fn a_view_answers_as_a_server_does_and_without_a_call() {
    let mut world = datacenter(1);
    world.put("n1", "/v1/kv/a/1", "one");
    for target in [
        WEB,
        "/v1/health/checks/web?stale",
        "/v1/catalog/service/WEB?stale&filter=Node==c2",
        "/v1/health/service/none?stale",
        "/v1/kv/a/1?stale",
        "/v1/kv/a/2?stale",
        "/v1/kv/a/?stale&keys",
    ] {
        world.look_up(target);
        let [local, at_server] = ["c1", "n1"].map(|it| world.ask(it, Get, target, ""));
        let [local, at_server] = [local, at_server].map(|it| world.reply(it));
        let parts = |it: Response| (it.status, it.meta.unwrap().index, it.body);
        assert_eq!(parts(local), parts(at_server), "{target}");
    }
}

#[test]
fn the_view_of_a_folder_has_only_names_and_outlives_the_servers() {
    const FOLDER: &str = "/v1/kv/a/?stale&keys&separator=/";
    let mut world = datacenter(1);
    (0..9).for_each(|n| _ = world.put("n1", &format!("/v1/kv/a/b/{n}"), &"v".repeat(9_000)));
    let first = world.look_up(FOLDER);
    let waiting = world.wait_after(FOLDER, &first);
    world.put("n1", "/v1/kv/a/c", "");
    assert_eq!(world.reply(waiting).body, r#"["a/b/","a/c"]"#);
    world.stop("n1");
    world.run(secs(30));
    assert_eq!(world.look_up(FOLDER).body, r#"["a/b/","a/c"]"#);
    let views = world.agent("c1").view().local_views.unwrap();
    assert!(views.iter().all(|it| it.1.rows.state().size() < 1_000));
}

#[test]
fn a_change_wakes_all_blocking_queries_of_a_view_with_one_delivery() {
    let mut world = datacenter(3);
    let first = world.look_up(WEB);
    let waiting: Vec<_> = (0..200).map(|_| world.wait_after(WEB, &first)).collect();
    world.run(secs(45));
    assert_eq!(["n1", "n2", "n3"].map(|it| world.agent(it).waiting()), [0; 3]);
    world.put("c2", "/v1/agent/maintenance?enable=true", "");
    assert!(waiting.into_iter().all(|it| instances(&world.reply(it)) == 1));
}

#[test]
fn a_client_sees_its_own_write_and_what_another_answer_has_shown() {
    let mut world = datacenter(1);
    let key = "/v1/kv/a?stale&raw";
    world.look_up(key);
    let written = world.ask("c1", Put, "/v1/kv/a", "1");
    while !world.is_answered(&written) {
        world.run(Duration::from_micros(100));
    }
    let read = world.ask("c1", Get, key, "");
    assert!(!world.is_answered(&read), "a server confirms the view first");
    world.run(Duration::from_millis(10));
    assert_eq!(world.reply(read).body, "1");

    world.put("n1", "/v1/kv/b", "2");
    world.look_up("/v1/kv/b");
    let read = world.ask("c1", Get, key, "");
    assert!(!world.is_answered(&read), "the answer for b is newer than the view");
}

/// The age that a lookup shows after ten seconds without one.
fn age_after_a_pause() -> Duration {
    let mut world = datacenter(1);
    world.look_up(WEB);
    world.run(secs(10));
    world.look_up(WEB).meta.unwrap().last_contact
}

#[test]
fn a_server_confirms_an_idle_view_before_it_answers() {
    assert!(age_after_a_pause() < Duration::from_millis(10));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_skips_the_confirmation_is_detected() {
    tribune_base::bug::with(tribune_base::bug::Bug::V08, || assert!(secs(1) < age_after_a_pause()));
}

#[test]
fn views_outlive_the_servers_without_the_machines_that_fail_meanwhile() {
    let mut world = datacenter(3);
    world.add_client(3);
    world.join("c3", "n1");
    world.run(secs(5));
    let before = world.look_up(WEB);
    let waiting = world.wait_after(WEB, &before);
    ["n1", "n2", "n3"].into_iter().for_each(|it| world.stop(it));
    for _ in 0..30 {
        world.run(secs(1));
        assert_eq!(instances(&world.look_up(WEB)), 2);
    }
    world.stop("c2");
    world.run(secs(90));
    let during = world.reply(waiting);
    assert_eq!(instances(&during), 1);
    assert!(before.meta.unwrap().index < during.meta.unwrap().index);
    let meta = world.look_up(WEB).meta.unwrap();
    assert!(!meta.known_leader && secs(90) < meta.last_contact, "{meta:?}");
    assert_eq!(world.look_up("/v1/health/service/db?stale").status, 500);

    for name in ["n1", "n2", "n3", "c2"] {
        world.start(name);
        world.join(name, "c1");
    }
    world.run(secs(10));
    world.register("c2", "web");
    world.run(secs(10));
    let after = world.look_up(WEB);
    assert_eq!((instances(&after), after.meta.unwrap().known_leader), (2, true));
    assert!(during.meta.unwrap().index < after.meta.unwrap().index);
}

#[test]
fn the_last_server_of_a_lost_quorum_does_not_keep_a_failed_machine_in_the_views() {
    let mut world = datacenter(3);
    world.look_up(WEB);
    ["n1", "n2"].into_iter().for_each(|it| world.stop(it));
    world.run(secs(20));
    world.stop("c2");
    world.run(secs(60));
    assert_eq!(instances(&world.look_up(WEB)), 1);
}

#[test]
fn an_agent_that_hears_no_member_keeps_its_rows_also_when_the_network_returns() {
    let mut world = datacenter(1);
    world.look_up(WEB);
    for (is_cut_off, rounds) in [(true, 900), (false, 300)] {
        world.set_cut_off("c1", is_cut_off);
        for _ in 0..rounds {
            world.run(Duration::from_millis(100));
            let asked = world.ask("c1", Get, WEB, "");
            while !world.is_answered(&asked) {
                world.run(Duration::from_millis(10));
            }
            assert!(String::from_utf8_lossy(&world.reply(asked).body).contains(r#""Node":"c2""#));
        }
        world.stop("n1");
    }
}

/// The numbers of instances after the failure of `c2`: of its own service, of `web`, and of those with its node.
fn instances_after_a_failure() -> [usize; 3] {
    let mut world = datacenter(3);
    world.register("c2", "db");
    let targets = [
        "/v1/health/service/db?stale&passing".to_owned(),
        WEB.to_owned(),
        format!("{WEB}&filter=Node.Node==c2"),
    ];
    world.run(secs(1));
    targets.iter().for_each(|it| _ = world.look_up(it));
    ["n1", "n2", "c2"].into_iter().for_each(|it| world.stop(it));
    world.run(secs(120));
    targets.map(|it| instances(&world.look_up(&it)))
}

#[test]
fn gossip_alone_empties_no_answer() {
    assert_eq!(instances_after_a_failure(), [1, 1, 1]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_lets_gossip_empty_an_answer_is_detected() {
    assert_eq!(
        tribune_base::bug::with(tribune_base::bug::Bug::V14, instances_after_a_failure),
        [0, 1, 0]
    );
}

#[test]
fn the_agents_own_services_apply_without_servers_and_until_the_catalog_has_them() {
    let mut world = datacenter(1);
    let before = world.look_up(WEB);
    let waiting = world.wait_after(WEB, &before);
    world.stop("n1");
    world.run(secs(30));
    let after = |world: &mut World, target: &str, body: &str| {
        world.ask("c1", Put, &format!("/v1/agent/{target}"), body);
        instances(&world.look_up(WEB))
    };
    assert_eq!(after(&mut world, "service/maintenance/web?enable=true", ""), 1);
    assert_eq!(instances(&world.reply(waiting)), 1);
    assert_eq!(after(&mut world, "service/maintenance/web?enable=false", ""), 2);
    assert_eq!(after(&mut world, "service/register", r#"{"ID":"second","Name":"Web"}"#), 3);
    assert_eq!(after(&mut world, "maintenance?enable=true", ""), 1);
    assert_eq!(after(&mut world, "maintenance?enable=false", ""), 3);
    assert_eq!(after(&mut world, "service/deregister/web", ""), 2);

    world.start("n1");
    world.join("n1", "c1");
    for _ in 0..1_000 {
        let listed = world.ask("c1", Get, WEB, "");
        while !world.is_answered(&listed) {
            world.run(Duration::from_millis(1));
        }
        let listed = world.reply(listed);
        assert!(
            instances(&listed) == 2 && String::from_utf8_lossy(&listed.body).contains("second")
        );
        world.run(Duration::from_millis(20));
    }
    assert!(world.look_up(WEB).meta.unwrap().known_leader);
}

/// Whether a change of a service arrives, and is confirmed, while older views change faster than they are sent.
fn is_delivered_beside_busy_keys() -> bool {
    let mut world = datacenter(1);
    let rewrite = |world: &mut World, round: usize| {
        let value = round.to_string().repeat(400_000 / round.to_string().len());
        (0..4).for_each(|it| _ = world.ask("n1", Put, &format!("/v1/kv/{it}"), &value));
        world.run(Duration::from_micros(500));
    };
    rewrite(&mut world, 0);
    (0..4).for_each(|it| _ = world.look_up(&format!("/v1/kv/{it}?stale")));
    let before = world.look_up(WEB);
    let waiting = world.wait_after(WEB, &before);
    (1..10).for_each(|it| rewrite(&mut world, it));
    world.ask("c2", Put, "/v1/agent/maintenance?enable=true", "");
    (10..60).for_each(|it| rewrite(&mut world, it));
    world.is_answered(&waiting)
        && world.agent("c1").view().local_views.unwrap().through() > before.meta.unwrap().index
}

#[test]
fn busy_views_starve_no_other() {
    assert!(is_delivered_beside_busy_keys());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_begins_each_delivery_with_the_oldest_view_is_detected() {
    assert!(!tribune_base::bug::with(tribune_base::bug::Bug::V12, is_delivered_beside_busy_keys));
}

#[test]
fn a_view_that_is_older_than_max_stale_does_not_answer() {
    let mut world = datacenter(1);
    world.look_up(WEB);
    world.stop("n1");
    world.run(secs(60));
    let statuses = ["30s", "2m"].map(|it| world.look_up(&format!("{WEB}&max_stale={it}")).status);
    assert_eq!(statuses, [500, 200]);
}

#[test]
fn views_follow_servers_that_have_lost_their_state() {
    let mut world = datacenter(1);
    (0..50).for_each(|it| _ = world.put("n1", "/v1/kv/old", &it.to_string()));
    assert_eq!(world.look_up("/v1/kv/?stale&keys").body, r#"["old"]"#);
    world.stop("n1");
    world.wipe("n1");
    world.start("n1");
    world.run(secs(10));
    world.put("n1", "/v1/kv/new", "");
    assert_eq!(world.look_up("/v1/kv/?stale&keys").body, r#"["new"]"#);
}

#[test]
fn a_scan_of_many_keys_does_not_displace_the_views_of_services() {
    let mut world = datacenter(1);
    world.look_up(WEB);
    let reads: Vec<_> =
        (0..3_000).map(|it| world.ask("c1", Get, &format!("/v1/kv/{it}?stale"), "")).collect();
    world.run(secs(1));
    assert!(reads.into_iter().all(|it| world.reply(it).status == 404));
    assert_eq!(instances(&world.look_up("/v1/health/service/db?stale")), 0);
    assert_eq!(world.view_count(), 2_048 + 128 + 2);
}

/// Spring relies on this to go on to its next prefix.
#[test]
fn a_write_beside_an_unused_prefix_ends_its_stale_blocking_query() {
    let (mut world, target) = (datacenter(1), "/v1/kv/config/shop/?stale&recurse");
    world.put("n1", "/v1/kv/config/other/a", "1");
    let first = world.look_up(target);
    let waiting = world.wait_after(target, &first);
    world.run(secs(1));
    assert!(!world.is_answered(&waiting));
    world.put("n1", "/v1/kv/config/other/a", "2");
    assert_eq!(world.reply(waiting).status, 404);
}

#[test]
fn equal_default_blocking_queries_share_their_calls() {
    let (mut world, key) = (datacenter(1), "/v1/kv/a?raw");
    world.put("n1", key, "1");
    let first = world.look_up(key);
    let mut waiting: Vec<_> = (0..200).map(|_| world.wait_after(key, &first)).collect();
    world.run(secs(2));
    assert_eq!(world.agent("n1").waiting(), 2);
    waiting.drain(..2).for_each(|it| world.cancel(&it));
    world.run(secs(1));
    assert_eq!(world.agent("n1").waiting(), 1);
    world.put("n1", key, "2");
    assert!(waiting.into_iter().all(|it| world.reply(it).body == "2"));
    assert_eq!(world.agent("c1").waiting(), 0);
}

#[test]
fn queries_that_cannot_share_an_answer_in_pieces_still_end_in_their_time() {
    let mut world = datacenter(1);
    world.put("n1", "/v1/kv/a", "1");
    let first = world.look_up("/v1/kv/a");
    world.in_pieces = true;
    let waiting = [(); 3].map(|()| world.wait_after("/v1/kv/a?wait=8s", &first));
    world.run(secs(10));
    assert!(waiting.iter().all(|it| world.is_answered(it)));
    assert!(waiting.into_iter().all(|it| world.reply(it).next.is_some()));
}

/// The answer of a query that begins after a write, while the answer to an earlier write is on its way.
fn answer_after_two_writes() -> Response {
    let (mut world, key) = (datacenter(1), "/v1/kv/a?raw");
    world.put("n1", key, "1");
    let first = world.look_up(key);
    world.wait_after(key, &first);
    world.run(secs(1));
    // A single server commits at once, and no message arrives before the time goes on.
    for value in ["2", "3"] {
        let written = world.ask("n1", Put, key, value);
        assert_eq!(world.reply(written).status, 200);
    }
    let late = world.wait_after(key, &first);
    world.run(Duration::from_millis(10));
    world.reply(late)
}

#[test]
fn a_shared_blocking_query_includes_each_write_from_before_it() {
    assert_eq!(answer_after_two_writes().body, "3");
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_joins_an_earlier_call_is_detected() {
    tribune_base::bug::with(tribune_base::bug::Bug::V07, || {
        assert_eq!(answer_after_two_writes().body, "2");
    });
}
