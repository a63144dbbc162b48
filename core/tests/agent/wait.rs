//! A blocking query ends within its `wait`, also when its servers fail.

use tribune_api::http::Method::{Get, Put};
use tribune_base::time::Duration;

use crate::own_writes::cluster;
use crate::world::{Ticket, World, secs};

/// A wait of 16 seconds with its jitter, and the way of the response.
const END: Duration = Duration::from_millis(17_200);

impl World {
    /// Starts a query that waits for 16 seconds. `parameters` are further ones.
    fn block(&mut self, at: &str, parameters: &str) -> Ticket {
        self.ask(at, Get, &format!("/v1/kv/k?index=999999&wait=16s{parameters}"), "")
    }
}

/// Whether two equal queries at a client agent end in time, if their server restarts after twelve seconds.
fn end_in_time_after_a_restart() -> bool {
    let mut world = cluster();
    world.exchange("c1", Put, "/v1/kv/k", "1");
    let server = world.server_of_client();
    let sent = [world.block("c1", ""), world.block("c1", "")];
    world.run(secs(12));
    world.stop(&server);
    world.start(&server);
    world.run(secs(3));
    assert!(!sent.iter().any(|it| world.is_answered(it)));
    world.run(END - secs(15));
    sent.into_iter().all(|it| world.is_answered(&it) && world.reply(it).status == 200)
}

#[test]
fn the_next_server_gets_only_the_rest_of_the_wait() {
    assert!(end_in_time_after_a_restart());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_begins_the_wait_again_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(!with(Bug::K17, end_in_time_after_a_restart));
}

#[test]
fn the_next_server_of_another_datacenter_gets_only_the_rest_of_the_wait() {
    let mut world = World::of_datacenters(&[1, 3]);
    world.run(secs(5));
    world.join_wan("b1", "n1");
    world.run(secs(15));
    let sent = world.block("n1", "&dc=dc2");
    world.run(secs(12));
    let server = ["b1", "b2", "b3"].into_iter().find(|it| world.agent(it).waiting() != 0);
    world.stop(server.unwrap());
    world.run(END - secs(12));
    assert_eq!(world.reply(sent).status, 404);
}

#[test]
fn a_query_fails_three_seconds_after_its_wait_if_no_server_answers() {
    let mut world = cluster();
    let sent = world.block("c1", "");
    world.run(secs(12));
    ["n1", "n2", "n3"].into_iter().for_each(|it| world.pause(it));
    world.run(END + secs(3) - secs(12));
    assert_eq!(world.reply(sent).status, 500);
}

#[test]
fn a_short_query_does_not_wait_long_for_a_leader() {
    let mut world = cluster();
    ["n2", "n3"].into_iter().for_each(|it| world.stop(it));
    world.run(secs(6));
    let sent = world.ask("n1", Get, "/v1/kv/k?index=999999&wait=500ms", "");
    world.run(secs(3));
    assert_eq!(world.reply(sent).status, 500);
}

#[test]
fn the_wait_for_a_view_counts_against_the_wait_of_its_query() {
    let mut world = cluster();
    let server = world.server_of_client();
    world.pause(&server);
    let sent = world.ask("c1", Get, "/v1/kv/k?stale&index=999999&wait=1s", "");
    world.run(Duration::from_millis(400));
    world.resume(&server);
    world.run(Duration::from_millis(800));
    assert_eq!(world.reply(sent).status, 404);
}

/// Whether queries at a client agent see a write, although the leader no longer sends entries to their server.
fn see_a_write_that_their_server_lacks() -> bool {
    let mut world = cluster();
    world.exchange("c1", Put, "/v1/kv/k", "1");
    let server = world.follower_of_client();
    let index = world.exchange("c1", Get, "/v1/kv/k", "").meta.unwrap().index;
    let sent = ["", "&consistent"]
        .map(|it| world.ask("c1", Get, &format!("/v1/kv/k?raw&index={index}{it}"), ""));
    world.run(secs(1));
    world.losses.entries_for = Some(world.address(&server));
    world.exchange(&world.leader().unwrap(), Put, "/v1/kv/k", "2");
    world.run(secs(8));
    sent.into_iter().all(|it| world.is_answered(&it) && world.reply(it).body == "2")
}

#[test]
fn a_query_leaves_a_server_that_stays_behind() {
    assert!(see_a_write_that_their_server_lacks());
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_waits_at_a_server_that_stays_behind_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert!(!with(Bug::K19, see_a_write_that_their_server_lacks));
}

#[test]
fn without_a_leader_only_stale_queries_keep_waiting() {
    let mut world = cluster();
    let [default, stale] = ["", "&stale"].map(|it| world.block("n1", it));
    world.run(secs(1));
    ["n2", "n3"].into_iter().for_each(|it| world.stop(it));
    world.run(secs(6));
    assert!(!world.is_answered(&default), "an election may take this long");
    world.run(secs(2));
    assert_eq!(world.reply(default).status, 500);
    assert!(!world.is_answered(&stale));
}

#[test]
fn the_next_stale_query_of_a_watcher_goes_to_a_server_that_is_not_behind() {
    let mut world = cluster();
    let server = world.follower_of_client();
    world.losses.entries_for = Some(world.address(&server));
    let node = r#"{"Node":"new","Address":"::1"}"#;
    world.exchange(&world.leader().unwrap(), Put, "/v1/catalog/register", node);
    let has_node = [(); 2].map(|()| {
        let answer = world.exchange("c1", Get, "/v1/catalog/nodes?stale&index=999999&wait=6s", "");
        String::from_utf8_lossy(&answer.body).contains(r#""Node":"new""#)
    });
    assert_eq!(has_node, [false, true]);
}
