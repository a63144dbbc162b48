//! Writes whose response is lost, at each moment of their way.

use serde_json::{Value, json};
use tribune_api::acl::DownPolicy;
use tribune_api::http::Method::{self, Delete, Post, Put};
use tribune_base::time::Duration;

use super::datacenters::with_primary_servers;
use super::{ROOT, cluster, text};
use crate::world::{World, register_call, secs};

/// A client of the agent `c9`. The agent `at` loses the responses to its calls, `after` the start of each write.
struct Client<'a> {
    world: &'a mut World,
    token: &'a str,
    at: &'a str,
    after: Duration,
}

impl Client<'_> {
    fn write(&mut self, method: Method, target: &str, body: &Value) -> Value {
        let sent = self.world.begin("c9", self.token, method, target, &body.to_string());
        self.world.run(self.after);
        self.world.lose_responses(self.at);
        let response = self.world.end(sent);
        assert_eq!(response.status, 200, "{target} after {:?}: {}", self.after, text(&response));
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    fn read(&mut self, token: &str, target: &str) -> Value {
        serde_json::from_slice(&self.world.get("c9", token, target).body).unwrap_or_default()
    }

    /// Creates a row. `list` must gain that one, with the `id` of the response.
    fn create(
        &mut self,
        (method, target): (Method, &str),
        body: &Value,
        [list, id]: [&str; 2],
    ) -> Value {
        let before = self.read(self.token, list).as_array().unwrap().clone();
        let created = self.write(method, target, body);
        let after = self.read(self.token, list);
        let new = after.as_array().unwrap().iter().filter(|it| !before.contains(it));
        assert_eq!(
            Vec::from_iter(new.map(|it| &it[id])),
            [&created[id]],
            "{target} after {:?}",
            self.after
        );
        created
    }

    /// Creates a token, whose secret must work in its datacenter.
    fn create_token(&mut self, target: &str, body: &Value, dc: &str) -> String {
        let token =
            self.create((Put, target), body, [&format!("acl/tokens?dc={dc}"), "AccessorID"]);
        let own =
            self.read(token["SecretID"].as_str().unwrap(), &format!("acl/token/self?dc={dc}"));
        assert_eq!(own["AccessorID"], token["AccessorID"]);
        format!("acl/token/{}", token["AccessorID"].as_str().unwrap())
    }

    fn write_each_kind(&mut self, n: u64) {
        let (key, none) = (format!("kv/a{n}?dc=dc1"), &Value::Null);
        assert_eq!([0; 2].map(|_| self.write(Put, &format!("{key}&cas=0"), none)), [true, false]);
        let session = self.create(
            (Put, "session/create?dc=dc1"),
            &json!({ "Node": "n1" }),
            ["session/list?dc=dc1", "ID"],
        );
        for verb in ["acquire", "release"] {
            assert_eq!(
                self.write(Put, &format!("{key}&{verb}={}", session["ID"].as_str().unwrap()), none),
                true
            );
        }
        let row = self.read(self.token, &key)[0].take();
        let take =
            json!(["get", "delete"].map(|it| json!({ "KV": { "Verb": it, "Key": row["Key"] } })));
        assert_eq!(self.write(Put, "txn?dc=dc1", &take)["Results"], json!([{ "KV": row }]));
        self.create(
            (Post, "query?dc=dc1"),
            &json!({ "Name": format!("q{n}"), "Service": { "Service": "web" } }),
            ["query?dc=dc1", "ID"],
        );

        self.create(
            (Put, "acl/policy"),
            &json!({ "Name": format!("a{n}") }),
            ["acl/policies?dc=dc1", "ID"],
        );
        let id = |first| format!("{first}{n:07}-0000-4000-8000-000000000000");
        self.create_token("acl/token", &json!({ "AccessorID": id('a') }), "dc1");
        self.create_token("acl/token", &json!({ "SecretID": id('b') }), "dc1");
        let token = self.create_token("acl/token", &json!({}), "dc1");
        self.create_token(&format!("{token}/clone"), &json!({}), "dc1");
        assert_eq!(self.write(Put, &token, &json!({ "Description": "b" }))["Description"], "b");
        assert_eq!(self.write(Delete, &token, none), true);
    }
}

#[test]
fn each_kind_of_write_takes_effect_once_and_gets_its_real_response() {
    let world = &mut cluster();
    for n in 0..12 {
        Client { world, token: ROOT, at: "c9", after: Duration::from_millis(n) }.write_each_kind(n);
    }
}

#[test]
fn writes_from_a_secondary_datacenter_do_so_too() {
    let world = &mut with_primary_servers(3, DownPolicy::ExtendCache);
    let client = world.add_client_in(2, 9);
    world.join(&client, "b1");
    let token =
        world.manage(Put, "acl/token", &json!({ "Policies": [{ "Name": "global-management" }] }));
    let token = token["SecretID"].as_str().unwrap();
    for (n, at) in (0..16).zip(["c9", "b1"].into_iter().cycle()) {
        // The replication of tokens has lost its responses, too.
        world.run(secs(20));
        let mut client = Client { world, token, at, after: Duration::from_millis(n * n / 4) };
        client.create_token("acl/token", &json!({ "Local": true }), "dc2");
        client.write_each_kind(n);
    }
}

#[test]
fn a_server_that_wakes_up_does_not_pass_on_writes_that_another_one_has_executed() {
    assert_eq!(rows_that_go_back(), [""; 0]);
    // The leader refuses the plain write also because it is older than another one of its key.
    #[cfg(feature = "planted-bugs")]
    assert_eq!(tribune_base::bug::with(tribune_base::bug::Bug::X01, rows_that_go_back), ROWS[1..]);
}

const ROWS: [&str; 3] = ["kv/a?raw", "kv/b?raw", "catalog/node/c9"];

/// Each of the servers is frozen in turn, because one of them is that of the agent.
fn rows_that_go_back() -> Vec<&'static str> {
    let mut rows = Vec::new();
    for frozen in ["n1", "n2", "n3"] {
        let mut world = cluster();
        let agent =
            world.token(r#"node "c9" { policy = "write" } service "web" { policy = "write" }"#);
        world.send(
            "c9",
            ROOT,
            Put,
            "agent/token/agent",
            &json!({ "Token": agent.secret }).to_string(),
        );
        let session = world.manage(Put, "session/create", &json!({ "Checks": [] }));
        let lock = format!("kv/b?queue=1m&acquire={}", session["ID"].as_str().unwrap());
        world.run(secs(5));
        world.pause(frozen);
        // The server will learn who leads before it finds the writes.
        world.run(secs(2));
        for body in [r#"{"Name":"web","Port":1}"#, r#"{"Name":"web","Port":2}"#] {
            let [key, lock] = ["kv/a", &lock].map(|it| world.begin("c9", ROOT, Put, it, body));
            let sent = [key, lock, world.call("c9", register_call(body))];
            world.run(secs(2));
            world.lose_responses("c9");
            assert_eq!(sent.map(|it| world.end(it).status), [200; 3]);
            world.run(secs(2));
        }
        world.resume(frozen);
        // Soon afterwards, the agent would repair its rows.
        world.run(Duration::from_millis(200));
        rows.extend(
            ROWS.iter().filter(|it| !text(&world.get("c9", ROOT, it)).contains(r#""Port":2"#)),
        );
    }
    rows
}
