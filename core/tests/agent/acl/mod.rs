//! Access control.

mod agents;
mod clients;
mod datacenters;
mod exactly_once;
mod federation;
mod leave;
mod matrix;
mod pages;
mod tokens;
mod views;

use serde_json::{Value, json};
use tribune_acl::Access;
use tribune_api::acl::{Mode, Settings};
use tribune_api::http::Method::{self, Delete, Put};
use tribune_api::http::Response;
use tribune_base::time::Duration;
use tribune_core::Call;

use crate::world::{Ticket, World, secs};

/// The secret of the management token.
const ROOT: &str = "root";

/// A token with a policy of its own.
struct Token {
    secret: String,
    accessor: String,
    policy: String,
}

/// The settings of a closed cluster.
fn closed() -> Settings {
    Settings {
        mode: Mode::Enforcing,
        is_explicit: true,
        default: Access::Deny,
        initial_management: Some(ROOT.into()),
        ..Settings::default()
    }
}

fn permissive() -> Settings {
    Settings { mode: Mode::Permissive, ..closed() }
}

fn turned_off() -> Settings {
    Settings { is_explicit: true, ..Settings::default() }
}

/// A closed cluster of three servers, and the client agent `c9` without any settings.
fn cluster() -> World {
    let mut world = World::of(3);
    world.names().iter().for_each(|it| world.configure(it, closed()));
    let client = world.add_client(9);
    world.join(&client, "n1");
    world.run(secs(5));
    world
}

fn text(response: &Response) -> &str {
    std::str::from_utf8(&response.body).unwrap()
}

impl World {
    fn configure(&mut self, at: &str, settings: Settings) {
        self.call(at, Call::ReloadAcl(settings.into()));
    }

    /// Gives the servers of `dc1` these settings, and waits until they know that all have them.
    fn configure_all(&mut self, settings: &Settings) {
        for name in ["n1", "n2", "n3"] {
            self.configure(name, settings.clone());
        }
        self.run(secs(3));
    }

    /// Sends a request for a path below `/v1/`, or for an absolute one. An empty token is none.
    fn begin(
        &mut self,
        at: &str,
        token: &str,
        method: Method,
        target: &str,
        body: &(impl AsRef<[u8]> + ?Sized),
    ) -> Ticket {
        let prefix = if target.starts_with('/') { "" } else { "/v1/" };
        let separator = if target.contains('?') { '&' } else { '?' };
        let target = format!("{prefix}{target}{separator}token={token}");
        self.ask_with_bytes(at, method, &target, body.as_ref())
    }

    /// Lets time pass only until the response is there.
    fn end(&mut self, sent: Ticket) -> Response {
        for _ in 0..20_000 {
            if self.is_answered(&sent) {
                break;
            }
            self.run(Duration::from_millis(1));
        }
        self.reply(sent)
    }

    fn send(
        &mut self,
        at: &str,
        token: &str,
        method: Method,
        target: &str,
        body: &str,
    ) -> Response {
        let sent = self.begin(at, token, method, target, body);
        self.end(sent)
    }

    fn get(&mut self, at: &str, token: &str, target: &str) -> Response {
        self.send(at, token, Method::Get, target, "")
    }

    /// Makes a request with the management token at the leader of `dc1`. It must succeed.
    fn manage(&mut self, method: Method, target: &str, body: &Value) -> Value {
        let response =
            self.send(&self.leader_of(1).unwrap(), ROOT, method, target, &body.to_string());
        assert_eq!(response.status, 200, "{target}: {}", text(&response));
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    fn token(&mut self, rules: &str) -> Token {
        self.token_with(rules, json!({}))
    }

    fn token_with(&mut self, rules: &str, mut fields: Value) -> Token {
        let name = format!("p{}", self.agent(&self.leader_of(1).unwrap()).store().index());
        let policy = self.manage(Put, "acl/policy", &json!({ "Name": name, "Rules": rules }));
        fields["Policies"] = json!([{ "Name": name }]);
        let token = self.manage(Put, "acl/token", &fields);
        let [secret, accessor, policy] = [&token["SecretID"], &token["AccessorID"], &policy["ID"]]
            .map(|it| it.as_str().unwrap().to_owned());
        Token { secret, accessor, policy }
    }

    fn revoke(&mut self, token: &Token) {
        self.manage(Delete, &format!("acl/token/{}", token.accessor), &Value::Null);
    }
}
