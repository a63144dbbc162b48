//! Three datacenters with a record of their federation.

mod exactly_once;
mod logins;
mod members;
mod protocol;
mod writes;

use serde_json::{Value, json};
use tribune_api::acl::{AgentToken, Settings};
use tribune_api::federation::{Promotion, Report, Status, Step};
use tribune_api::http::Method::Put;
use tribune_api::http::Response;
use tribune_base::time::Duration;

use super::{ROOT, Token, closed, text};
use crate::world::{World, secs};

/// One server of each datacenter.
const SERVERS: [&str; 3] = ["n1", "b1", "c1"];

/// `dc1` with `n1`, `dc2` with `b1` to `b3` and the client agent `c9`, and `dc3` with `c1`. None has access control.
fn open_datacenters() -> World {
    let mut world = World::of_datacenters(&[1, 3, 1]);
    for name in ["b1", "b2", "b3", "c1"] {
        world.join_wan(name, "n1");
    }
    let client = world.add_client_in(2, 9);
    world.join(&client, "b1");
    world.run(secs(5));
    world
}

/// The same with access control, and `dc1` as the primary. Also returns the replication token.
fn closed_datacenters() -> (World, Token) {
    let mut world = open_datacenters();
    world.configure("n1", closed());
    world.run(secs(1));
    let token = world.token(r#"acl = "read""#);
    for name in ["b1", "b2", "b3", "c1"] {
        let tokens = [(AgentToken::Replication, token.secret.as_str().into())].into();
        world.configure(name, Settings { primary: Some("dc1".into()), tokens, ..closed() });
    }
    world.run(secs(5));
    (world, token)
}

/// These datacenters after they have shared the folder `g/`.
fn federation() -> World {
    let mut world = closed_datacenters().0;
    world.share();
    world
}

fn json_of(response: &Response) -> Value {
    serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("{}", text(response)))
}

#[track_caller]
fn assert_response(response: &Response, status: u16, part: &str) {
    let text = text(response);
    assert!(response.status == status && text.contains(part), "{} {text}", response.status);
}

impl World {
    /// Shares the folder `g/` in `dc1`, and waits until the others follow.
    fn share(&mut self) {
        self.manage(Put, "federation/folder/g/", &Value::Null);
        self.run(secs(5));
    }

    fn fetch(&mut self, at: &str, target: &str) -> Value {
        json_of(&self.get(at, ROOT, target))
    }

    fn status(&mut self, at: &str) -> Status {
        serde_json::from_value(self.fetch(at, "federation/status")).unwrap()
    }

    /// Writes a key. `target` is its name, with any parameters.
    fn set(&mut self, at: &str, target: &str, value: &str) -> Response {
        self.send(at, ROOT, Put, &format!("kv/{target}"), value)
    }

    fn value(&mut self, at: &str, key: &str) -> Option<String> {
        let response = self.get(at, ROOT, &format!("kv/{key}?raw"));
        assert!([200, 404].contains(&response.status), "{}", text(&response));
        crate::world::value_of(&response)
    }

    fn modify_index(&mut self, at: &str, key: &str) -> u64 {
        self.fetch(at, &format!("kv/{key}"))[0]["ModifyIndex"].as_u64().unwrap()
    }

    /// Sends a transaction with these operations on keys.
    fn transact(&mut self, at: &str, operations: &[Value]) -> Response {
        let body: Value = operations.iter().map(|it| json!({ "KV": it })).collect();
        self.send(at, ROOT, Put, "txn", &body.to_string())
    }

    /// The next step of a promotion. An isolated datacenter does not answer.
    fn next_step(&mut self, promotion: &mut Promotion) -> Step {
        let mut reports = Vec::new();
        for (number, at) in (1..).zip(SERVERS) {
            let status = match self.losses.isolated.contains(&number) {
                true => Err("it is isolated".to_owned()),
                false => Ok(self.status(at)),
            };
            reports.push(Report { datacenter: format!("dc{number}"), status });
        }
        promotion.next(&reports)
    }

    /// Makes a datacenter the primary, and returns its epoch.
    fn promote(&mut self, target: &str, may_force: bool) -> u64 {
        let mut promotion = Promotion::new(target, may_force);
        let at = SERVERS[target[2..].parse::<usize>().unwrap() - 1];
        let mut step = self.next_step(&mut promotion);
        for _ in 0..200 {
            if let Step::Done(epoch) = step {
                return epoch;
            } else if let Some((path, query)) = step.request() {
                assert_response(
                    &self.send(at, ROOT, Put, &format!("{path}?{query}"), ""),
                    200,
                    "true",
                );
            }
            self.run(Duration::from_millis(100));
            step = self.next_step(&mut promotion);
        }
        panic!("the promotion of {target} ends with {step:?}");
    }
}
