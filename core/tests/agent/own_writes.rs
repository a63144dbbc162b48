//! A program sees its own writes at its agent.

use tribune_api::http::Method::{self, Get, Put};
use tribune_api::http::Response;
use tribune_base::time::Duration;
use tribune_core::rpc::Call;

use crate::world::{Sent, World, secs};

const READ: &str = "/v1/kv/k?stale&raw";

/// Three servers, and the client agent `c1`.
pub fn cluster() -> World {
    let mut world = World::of(3);
    world.run(secs(3));
    let client = world.add_client(1);
    world.join(&client, "n1");
    world.run(secs(5));
    world
}

impl World {
    /// Lets time pass only until the response is there.
    pub fn exchange(&mut self, at: &str, method: Method, target: &str, body: &str) -> Response {
        let sent = self.ask(at, method, target, body);
        for _ in 0..20_000 {
            if self.is_answered(&sent) {
                break;
            }
            self.run(Duration::from_millis(1));
        }
        self.reply(sent)
    }

    /// The server that has the next call of `c1`.
    pub fn server_of_client(&mut self) -> String {
        let sent = self.ask("c1", Get, "/v1/catalog/nodes?index=999999", "");
        self.run(Duration::from_millis(50));
        let server = ["n1", "n2", "n3"].into_iter().find(|it| self.agent(it).waiting() != 0);
        self.cancel(&sent);
        self.run(Duration::from_millis(50));
        server.unwrap().to_owned()
    }

    /// Makes sure that `c1` calls a follower, and returns that.
    pub fn follower_of_client(&mut self) -> String {
        let server = self.server_of_client();
        if self.leader().unwrap() == server {
            self.exchange(&server, Put, "/v1/operator/raft/transfer-leader", "");
            self.run(secs(1));
        }
        server
    }

    fn sees_own_write(&mut self, at: &str, value: &str) -> bool {
        assert_eq!(self.exchange(at, Put, "/v1/kv/k", value).status, 200);
        self.exchange(at, Get, READ, "").body == value
    }
}

#[test]
fn a_stale_read_has_the_last_write_at_every_agent() {
    let mut world = cluster();
    world.follower_of_client();
    for (n, at) in ["c1", "c1", "c1", "n1", "n2", "n3"].into_iter().enumerate() {
        assert!(world.sees_own_write(at, &n.to_string()), "{at}");
    }
    // No view answers this list.
    world.exchange("c1", Put, "/v1/agent/service/register", r#"{"Name":"web"}"#);
    let services = world.exchange("c1", Get, "/v1/catalog/services?stale", "");
    assert!(String::from_utf8_lossy(&services.body).contains("web"));
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_hides_own_writes_is_detected() {
    use tribune_base::bug::{Bug, with};
    let mut world = cluster();
    world.follower_of_client();
    assert!(!with(Bug::V09, || world.sees_own_write("c1", "new")));
}

#[test]
fn a_follower_that_gets_no_entries_answers_writes_but_confirms_no_view() {
    let mut world = cluster();
    let follower = world.follower_of_client();
    assert!(world.sees_own_write("c1", "old"));
    world.losses.entries_for = Some(world.address(&follower));
    assert!(world.sees_own_write("c1", "new"));
    assert_eq!(world.exchange(&follower, Get, READ, "").body, "old");
}

#[test]
fn a_write_ends_the_answers_of_an_agent_that_was_cut_off() {
    let mut world = cluster();
    assert!(world.sees_own_write("c1", "old"));
    world.losses.messages = Some(|_, it| matches!(it, Sent::Call { call: Call::Poll(_), .. }));
    let is_cut_off = |world: &World| world.agent("c1").view().local_views.unwrap().is_cut_off();
    for _ in 0..60_000 {
        if !is_cut_off(&world) {
            world.run(Duration::from_millis(1));
        }
    }
    assert!(is_cut_off(&world));
    world.losses.messages = None;
    assert!(world.sees_own_write("c1", "new"));
}

/// A new leader refuses a write with a receipt until it has applied all earlier entries.
#[test]
fn a_write_that_waits_at_a_follower_is_answered_as_soon_as_the_new_leader_is_ready() {
    let mut world = cluster();
    let old = world.leader().unwrap();
    world.stop(&old);
    world.run(Duration::from_millis(10));
    let others = ["n1", "n2", "n3"].into_iter().filter(|it| *it != old);
    let sent: Vec<_> = others.map(|it| world.ask(it, Put, "/v1/kv/k", "1")).collect();
    while !sent.iter().any(|it| world.is_answered(it)) {
        world.run(Duration::from_millis(1));
    }
    world.run(Duration::from_millis(25));
    for it in sent {
        assert_eq!(world.reply(it).status, 200);
    }
}
