//! Global auth methods.

use serde_json::{Value, json};
use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_api::acl::Server;
use tribune_api::federation::LostChanges;
use tribune_api::http::Method::{Delete, Post, Put};
use tribune_api::http::{Request, Response};
use tribune_api::login::{Claims, Config, Login};
use tribune_base::id::{Index, Uuid};
use tribune_base::json::base64_decode;
use tribune_core::request::Attempt;
use tribune_core::security::Security;
use tribune_core::{Arrival, Call, Input, Restart, Step, Uncached};
use tribune_state::Format;

use super::{SERVERS, assert_response, closed_datacenters, federation, json_of};
use crate::acl::{ROOT, text};
use crate::world::{World, secs};

/// A federation in which each datacenter has its own cluster key.
fn with_keys() -> World {
    let mut world = federation();
    for name in ["n1", "b1", "b2", "b3", "c1"] {
        world.set_key(name, name.as_bytes()[0]);
    }
    world
}

/// The method `ci`, whose servers call the issuer with this secret.
fn method(is_global: bool, secret: &str) -> Value {
    let config = json!({ "Host": "https://localhost", "CACert": CA, "ServiceAccountJWT": format!("a.b.{secret}") });
    json!({ "Name": "ci", "Type": "kubernetes", "Global": is_global, "Config": config })
}

const CA: &str = "-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n";

impl World {
    fn set_key(&mut self, at: &str, byte: u8) {
        let cluster_keys = ClusterKeys([ClusterKey([byte; 32])].into());
        self.input(at, Input::Security(Security { cluster_keys, ..Security::default() }.into()));
    }

    fn put_json(&mut self, at: &str, target: &str, body: &Value) -> Response {
        self.send(at, ROOT, Put, target, &body.to_string())
    }

    /// Creates a method, and a rule that gives each login the identity of a service.
    fn add_method(&mut self, at: &str, method: &Value, service: &str) {
        assert_response(&self.put_json(at, "acl/auth-method", method), 200, "ci");
        let rule = json!({ "AuthMethod": "ci", "BindType": "service", "BindName": service });
        assert_response(&self.put_json(at, "acl/binding-rule", &rule), 200, service);
        self.run(secs(1));
    }

    /// The login that the shell of a server would verify, or the text of its error.
    fn begin_login(&self, at: &str) -> Result<Box<Login>, String> {
        let body = r#"{"AuthMethod":"ci","BearerToken":"a"}"#;
        let request = Request::new(Post, "/v1/acl/login", "", body.into());
        let (view, mut attempt) = (&self.agent(at).view(), Attempt::default());
        attempt.restart(Restart::Confirmed);
        let arrival = Arrival { from: None, view, now: self.now, answers: &Uncached };
        let step = arrival.step(&request, &mut attempt, &mut Uuid::default);
        if let Step::Login(login) = step {
            return Ok(login);
        }
        let Step::Done(answer) = step else { panic!("{step:?}") };
        Err(text(&answer.response).to_owned())
    }

    /// The secret with which a server calls the issuer.
    fn credential(&self, at: &str) -> Result<String, String> {
        let Config::Kubernetes(_, secret) = self.begin_login(at)?.config else {
            panic!("the type")
        };
        Ok(secret.0.strip_prefix("a.b.").unwrap().to_owned())
    }

    /// Logs in with a credential that the issuer accepts, and returns the token.
    fn log_in(&mut self, at: &str) -> Value {
        let (login, view) = (self.begin_login(at).unwrap(), self.agent(at).view());
        let mut last = self.now.since_start().as_nanos();
        let new_id = &mut || {
            last += 1;
            Uuid::from_entropy(last << 64)
        };
        let (state, context, now) = (&view.snapshot, &*view.context, view.wall(self.now));
        let mut server = Server { state, context, now, reset: Index(0), new_id };
        let (write, _) =
            server.finish_login(&login, &Claims::of_service_account("a", "b", "c")).unwrap();
        let sent = self.call(at, Call::Write(write));
        json_of(&self.end(sent))
    }

    fn accepts(&mut self, at: &str, token: &Value) -> bool {
        self.get(at, token["SecretID"].as_str().unwrap(), "acl/token/self").status == 200
    }
}

fn services(token: &Value) -> Vec<&Value> {
    token["ServiceIdentities"].as_array().unwrap().iter().map(|it| &it["ServiceName"]).collect()
}

#[test]
fn each_datacenter_handles_logins_also_without_the_primary() {
    let mut world = with_keys();
    let mut method = method(true, "first");
    method["TokenLocality"] = "global".into();
    world.add_method("c9", &method, "web");
    assert_eq!(SERVERS.map(|it| world.log_in(it)["Local"].take()), [false, true, true]);

    // This client does not know the field `Global`.
    method["Config"]["ServiceAccountJWT"] = "a.b.second".into();
    method.as_object_mut().unwrap().remove("Global");
    assert_eq!(json_of(&world.put_json("c1", "acl/auth-method/ci", &method))["Global"], true);
    world.run(secs(1));
    assert_eq!(SERVERS.map(|it| world.credential(it).unwrap()), ["second"; 3]);
    for at in SERVERS {
        let state = world.agent(at).view().snapshot;
        assert!(!state.to_chunks().concat().windows(6).any(|it| it == b"second"));
        assert_eq!(state.to_backup().format(), Format::FIFTH);
    }

    world.isolate(1);
    let token = world.log_in("c1");
    assert_eq!((services(&token), world.accepts("c1", &token)), (vec![&json!("web")], true));
    world.promote("dc2", true);
    let token = world.log_in("b1");
    world.run(secs(20));
    assert!(world.accepts("c1", &token));
}

#[test]
fn deleting_a_global_method_ends_its_tokens_everywhere_and_spares_a_local_one_with_its_name() {
    let mut world = with_keys();
    world.add_method("c1", &method(false, "own"), "db");
    let earlier = world.log_in("c1");
    world.add_method("n1", &method(true, "shared"), "web");
    assert_eq!(SERVERS.map(|it| world.credential(it).unwrap()), ["shared", "shared", "own"]);
    let tokens = SERVERS.map(|it| world.log_in(it));
    assert_eq!(tokens.each_ref().map(services), [["web"], ["web"], ["db"]]);

    // The copy of `dc2` gets the deletion together with a new method of that name.
    world.isolate(2);
    assert_response(&world.send("n1", ROOT, Delete, "acl/auth-method/ci", ""), 200, "true");
    world.add_method("n1", &method(true, "next"), "api");
    world.reconnect(2);
    world.run(secs(10));
    assert_eq!([0, 1, 2].map(|it| world.accepts(SERVERS[it], &tokens[it])), [false, false, true]);
    assert_eq!(services(&world.log_in("b1")), ["api"]);
    assert!(world.accepts("c1", &earlier));

    assert_response(&world.send("c1", ROOT, Delete, "acl/auth-method/ci", ""), 200, "true");
    assert!(!world.accepts("c1", &earlier));
    assert_eq!(SERVERS.map(|it| world.credential(it).unwrap()), ["next"; 3]);
    assert_eq!(services(&world.log_in("c1")), ["api"]);
}

#[test]
fn a_local_method_of_a_former_primary_goes_on_with_local_tokens() {
    let mut world = with_keys();
    let mut method = method(false, "a");
    method["TokenLocality"] = "global".into();
    world.add_method("n1", &method, "web");
    assert_eq!(world.log_in("n1")["Local"], false);
    world.promote("dc2", false);
    assert_eq!(world.log_in("n1")["Local"], true);
    assert_eq!(world.credential("b1"), Err("ACL not found".to_owned()));
}

#[test]
fn a_change_of_a_global_method_never_hits_a_local_one_of_the_primary() {
    let mut world = with_keys();
    world.add_method("c1", &method(false, "own"), "db");
    world.add_method("n1", &method(true, "shared"), "web");
    world.promote("dc3", false);
    assert_response(
        &world.send("c9", ROOT, Delete, "acl/auth-method/ci", ""),
        500,
        "a local one with its name",
    );
    assert_eq!(SERVERS.map(|it| world.credential(it).unwrap()), ["shared", "shared", "own"]);
}

#[test]
fn a_global_method_needs_the_record_and_none_changes_its_scope() {
    let mut world = closed_datacenters().0;
    world.set_key("n1", 1);
    for at in ["n1", "c9"] {
        assert_response(
            &world.put_json(at, "acl/auth-method", &method(true, "a")),
            400,
            "promote dc1",
        );
    }
    assert_eq!(world.promote("dc1", false), 1);
    for is_global in [false, true] {
        world.add_method("n1", &method(is_global, "a"), "web");
        assert_response(
            &world.put_json("n1", "acl/auth-method", &method(!is_global, "b")),
            400,
            "cannot change",
        );
        let update = world.put_json("n1", "acl/auth-method/ci", &method(true, "a"));
        assert_eq!(update.status, if is_global { 200 } else { 400 });
        assert_response(&world.send("n1", ROOT, Delete, "acl/auth-method/ci", ""), 200, "true");
    }
    assert_eq!(world.agent("n1").view().snapshot.to_backup().format(), Format::FIRST);
}

#[test]
fn a_credential_that_the_primary_cannot_decrypt_does_not_stop_the_copy() {
    let mut world = with_keys();
    world.isolate(3);
    // This change ends the request of `dc3` that waits in the primary.
    world.set("n1", "g/a", "0");
    world.add_method("n1", &method(true, "a"), "web");
    world.set("n1", "g/a", "1");
    world.set_key("n1", 9);
    world.reconnect(3);
    world.run(secs(10));
    assert_eq!(world.value("c1", "g/a").unwrap(), "1");
    assert!(world.credential("c1").unwrap_err().contains("set it again"));
    assert_response(&world.put_json("c1", "acl/auth-method/ci", &method(true, "b")), 200, "ci");
    assert_eq!(world.credential("c1").unwrap(), "b");
}

#[test]
fn lost_changes_of_a_method_can_be_repeated() {
    let mut described = method(true, "a");
    described["Description"] = "lost".into();
    described["Config"].as_object_mut().unwrap().remove("ServiceAccountJWT");
    for (verb, body, count, result) in [
        (Put, described, 1, Ok("a".to_owned())),
        (Put, method(true, "b"), 1, Err("set it again")),
        (Delete, Value::Null, 2, Err("ACL not found")),
    ] {
        let mut world = with_keys();
        world.add_method("n1", &method(true, "a"), "web");
        world.isolate(1);
        assert_eq!(
            world.send("n1", ROOT, verb, "acl/auth-method/ci", &body.to_string()).status,
            200
        );
        world.promote("dc2", true);
        world.reconnect(1);
        world.run(secs(60));
        assert_eq!(world.credential("n1").unwrap(), "a");
        let lost: LostChanges =
            serde_json::from_value(world.fetch("n1", "federation/lost")).unwrap();
        assert_eq!(lost.changes.len(), count);
        let it = &lost.changes[0].repetition;
        let sent = world.begin("n1", ROOT, Put, &it.path, &base64_decode(&it.body).unwrap());
        assert_response(&world.end(sent), 200, "true");
        assert_eq!(world.status("n1").lost, 0);
        match (world.credential("n1"), result) {
            (Ok(secret), Ok(wanted)) => assert_eq!(secret, wanted),
            (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
            other => panic!("{other:?}"),
        }
    }
}
