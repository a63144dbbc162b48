//! Records the archive of a release. Run this once for each release, and never again for the same one:
//!
//! ```sh
//! TRIBUNE_RELEASE=REVISION TRIBUNE_OLD_BINARY=$(tests/build-old REVISION) \
//!     cargo test --test process released::record -- --ignored
//! ```
//!
//! With `TRIBUNE_RELEASE=REVISION-secure`, the server is secure, and has single sign-on. Otherwise it replicates keys.

use std::{env, fs};

use serde_json::{Value, json};
use tribune_tests::agent::{Agent, eventually};

use super::{archive, call, prepare, replicate, start_source, tar, wait_until_ready, with_token};
use crate::clocks::fake_clock;
use crate::sign_on::{Provider, REDIRECT};

#[test]
#[ignore = "it records the data of a new release"]
fn the_data_of_a_release() {
    let name = env::var("TRIBUNE_RELEASE").unwrap();
    assert!(!archive(&name).exists(), "the data of a release never changes");
    let (has_all_tables, is_secure) = (name != "e57c50d", name.ends_with("secure"));
    let mut server = prepare(&name);
    server.binary = env::var_os("TRIBUNE_OLD_BINARY").unwrap().into();
    let has_third_format = !BEFORE_FORMAT_3.iter().any(|it| name.starts_with(it));
    let provider = (has_third_format && is_secure).then(Provider::start);
    let source = (has_third_format && !is_secure).then(|| start_source(&mut server));
    if has_all_tables {
        server.add_argument(r#"-hcl=kv_history { prefix = "" max_age = "876000h" } mass_failure { action = "keep" min_instances = 2 }"#);
    }
    server.add_argument(r#"-hcl=raft_snapshot_threshold = 20 raft_snapshot_interval = "100ms" raft_trailing_logs = 10"#);
    let mut paths = Vec::new();
    for place in ["snapshot", "log"] {
        server.kill();
        source.iter().for_each(|_| replicate(&mut server, place));
        if source.is_some() && !BEFORE_FORMAT_5.contains(&&*name) {
            write_with_a_fast_clock(&mut server, place);
            paths.push("/v1/history/versions/?recurse".to_owned());
        }
        server.spawn();
        wait_until_ready(&mut server);
        if let Some(source) = &source {
            let path = format!("/v1/kv/copied/{place}");
            call(source, "PUT", &path, "1");
            eventually("the key is copied", || server.get(&path).status == 200);
            paths.push(path);
        }
        let mut recorder = Recorder { server: &server, place, paths: &mut paths };
        recorder.first_tables();
        if has_all_tables {
            recorder.later_tables();
        }
        if is_secure {
            recorder.security();
        } else if server.log().contains("the data has format") {
            recorder.second_format();
        }
        if !BEFORE_FORMAT_4.iter().any(|it| name.starts_with(it)) && has_third_format {
            recorder.fourth_format();
        }
        if source.is_some() && !BEFORE_FORMAT_5.contains(&&*name) {
            recorder.fifth_format();
        }
        if let Some(provider) = &provider {
            sign_on(&mut server, provider, place);
            paths.extend(["/v1/acl/auth-method/sso", HISTORY_WITH_NAMES].map(str::to_owned));
        }
        if place == "snapshot" {
            wait_for_two_snapshots(&server);
            // The second start has the default settings, and saves no snapshot.
            server.arguments.pop();
        }
    }
    paths.sort();
    paths.dedup();
    let answers: Vec<_> = paths.iter().map(|it| (it, call(&server, "GET", it, ""))).collect();
    fs::write(server.dir().join("answers.json"), json!(answers).to_string()).unwrap();
    let mut files = vec!["data", "answers.json"];
    if has_all_tables && !is_secure {
        let path = server.dir().join("backup.snap");
        assert!(server.cli(&["snapshot", "save", path.to_str().unwrap()]).status.success());
        files.push("backup.snap");
    }
    server.kill();
    tar(&server, "-czf", &name, &files);
}

/// Runs the server once with a clock that is ahead. In format 5, the times of later versions fall.
fn write_with_a_fast_clock(server: &mut Agent, place: &str) {
    let (binary, arguments) = (server.binary.clone(), server.arguments.clone());
    fake_clock(server, "+1h");
    server.spawn();
    wait_until_ready(server);
    call(server, "PUT", "/v1/kv/ahead", place);
    server.kill();
    (server.binary, server.arguments) = (binary, arguments);
}

/// Writes the rows of format 3 that a secure server has: an OIDC method, and a version of a key with its author's name.
fn sign_on(server: &mut Agent, provider: &Provider, place: &str) {
    let token = fs::read_to_string(server.data().join("management.token")).unwrap();
    server.token = Some(token.trim().to_owned());
    if place == "snapshot" {
        provider.register(server, REDIRECT);
    } else {
        call(server, "PUT", "/v1/acl/auth-method/sso", &provider.method(REDIRECT).to_string());
    }
    call(server, "PUT", "/v1/kv/shop/size", place);
    provider.write_as_user(server);
    server.token = None;
}

fn wait_for_two_snapshots(server: &Agent) {
    let names = || {
        let files = fs::read_dir(server.data().join("raft/snapshots")).unwrap();
        let names = files.map(|it| it.unwrap().file_name().into_string().unwrap());
        names.filter(|it| it.ends_with(".snap")).max()
    };
    for _ in 0..2 {
        let before = names();
        eventually("a snapshot is saved", || {
            server.put(&with_token(server, "/v1/kv/filler"), "").status == 200 && before < names()
        });
    }
}

/// Writes rows, and collects the paths that show them. In both, `@` stands for the place of the rows.
struct Recorder<'a> {
    server: &'a Agent,
    place: &'a str,
    paths: &'a mut Vec<String>,
}

impl Recorder<'_> {
    fn send(&self, request: &str, body: &str) -> Value {
        let (method, path) = request.split_once(' ').unwrap();
        call(self.server, method, &path.replace('@', self.place), &body.replace('@', self.place))
    }

    fn show(&mut self, paths: &str) {
        self.paths.extend(paths.split_whitespace().map(|it| it.replace('@', self.place)));
    }

    /// The record of a federation, with a shared folder and a drained datacenter.
    fn fifth_format(&mut self) {
        self.send("PUT /v1/kv/shared-@/earlier", "@");
        eventually("all servers announce the format", || {
            self.server.put("/v1/federation/begin", "").status == 200
        });
        self.send("PUT /v1/federation/folder/shared-@/", "");
        self.send("PUT /v1/kv/shared-@/later", "@");
        self.send("DELETE /v1/kv/shared-@/earlier", "");
        self.send("PUT /v1/federation/drain/drained-@", "");
        self.show(
            "/v1/kv/shared-@/?recurse /v1/federation/sharing?prefix=shared-@/ /v1/federation/drained",
        );
    }

    /// The check of a session, which passes, and a service that fails open.
    fn fourth_format(&mut self) {
        let node = r#"{"Node":"@-monitor","Address":"10.0.4.1",
            "Check":{"CheckID":"alive","Type":"session","Definition":{"SessionName":"@"}}}"#;
        self.send("PUT /v1/catalog/register", node);
        self.send(
            "PUT /v1/session/create",
            r#"{"Name":"@","Node":"@-monitor","NodeChecks":["alive"]}"#,
        );
        let broken = r#"{"Node":"@-broken","Address":"10.0.4.2","Service":{"Service":"@-open"},
            "Check":{"Name":"up","ServiceID":"@-open"}}"#;
        self.send("PUT /v1/catalog/register", broken);
        self.send(
            "PUT /v1/config",
            r#"{"Kind":"service-defaults","Name":"@-open","FailOpen":true}"#,
        );
        self.show("/v1/health/node/@-monitor /v1/health/service/@-open?passing");
    }

    /// The tables and commands of format 0.
    fn first_tables(&mut self) {
        for key in
            ["plain?flags=7", "new?cas=0", "plain?cas=1", "gone", "checked", "tree/a", "tree/b"]
        {
            self.send(&format!("PUT /v1/kv/@/{key}"), &format!("\0é {key}"));
        }
        let index = &self.send("GET /v1/kv/@/checked", "")[0]["ModifyIndex"];
        for key in ["gone", "tree/?recurse", "new?cas=1", &format!("checked?cas={index}")] {
            self.send(&format!("DELETE /v1/kv/@/{key}"), "");
        }
        self.send("PUT /v1/catalog/register", NODE);
        self.send("PUT /v1/catalog/register", r#"{"Node":"@-gone","Address":"10.0.0.2"}"#);
        self.send("PUT /v1/catalog/deregister", r#"{"Node":"@-gone"}"#);
        self.send("PUT /v1/catalog/deregister", r#"{"Node":"@","CheckID":"gone"}"#);
        let coordinate = r#"{"Node":"@","Coord":{"Vec":[1,2,3,4,5,6,7,8],"Error":1.5,"Adjustment":-0.25,"Height":0.5}}"#;
        self.send("PUT /v1/coordinate/update", coordinate);
        let path = format!("/v1/coordinate/node/{}", self.place);
        eventually("the coordinate is stored", || {
            self.server.get(&with_token(self.server, &path)).status == 200
        });
        let create = |name| {
            self.send(
                "POST /v1/query",
                &format!(r#"{{"Name":"{name}","Service":{{"Service":"a"}}}}"#),
            )
        };
        self.send(&format!("PUT /v1/query/{}", create("@")["ID"].as_str().unwrap()), QUERY);
        self.send(&format!("DELETE /v1/query/{}", create("gone")["ID"].as_str().unwrap()), "");
        let autopilot = format!(
            r#"{{"CleanupDeadServers":true,"MaxTrailingLogs":{},"LastContactThreshold":"1s","ServerStabilizationTime":"3s"}}"#,
            self.place.len()
        );
        self.send("PUT /v1/operator/autopilot/configuration", &autopilot);
        let local = r#"{"Name":"local-@","Tags":["a"],"Port":80,"Meta":{"a":"b"},"Check":{"TTL":"876000h"}}"#;
        self.send("PUT /v1/agent/service/register", local);
        self.send("PUT /v1/agent/check/warn/service:local-@?note=slow", "");
        self.show(
            "/v1/kv/@/?recurse /v1/health/service/web-@ /v1/health/node/@ /v1/catalog/node/@-gone /v1/coordinate/node/@
             /v1/query /v1/operator/autopilot/configuration /v1/agent/services /v1/agent/checks",
        );
    }

    /// The tables that format 1 has added.
    fn later_tables(&mut self) {
        let session = || {
            let created =
                self.send("PUT /v1/session/create", r#"{"Name":"@","Node":"@","NodeChecks":[]}"#);
            created["ID"].as_str().unwrap().to_owned()
        };
        let (holder, ended) = (session(), session());
        self.send(&format!("PUT /v1/kv/@/lock?acquire={holder}"), "held");
        self.send(&format!("PUT /v1/kv/@/delayed?acquire={ended}"), "");
        self.send(&format!("PUT /v1/session/destroy/{ended}"), "");
        self.send("PUT /v1/txn", r#"[{"KV":{"Verb":"set","Key":"@/plain","Value":"dHhu"}}]"#);
        self.send("PUT /v1/config", r#"{"Kind":"service-defaults","Name":"@","Protocol":"http"}"#);
        self.send(
            "PUT /v1/connect/intentions/exact?source=@&destination=db",
            r#"{"Action":"deny"}"#,
        );
        for status in ["passing", "critical"] {
            for n in 0..3 {
                let instance = json!({ "Node": format!("@-{n}"), "Address": "10.0.1.1", "Service": { "Service": "mass-@" },
                    "Check": { "CheckID": "up", "ServiceID": "mass-@", "Status": status } });
                self.send("PUT /v1/catalog/register", &instance.to_string());
            }
        }
        self.show(
            "/v1/session/list /v1/history/versions/@/plain /v1/config/service-defaults /v1/connect/intentions
             /v1/health/service/mass-@ /v1/catalog/service/mass-@",
        );
    }

    /// The fields of format 2, and writes with a mark. Those of a lone server's own clients have none.
    fn second_format(&mut self) {
        let join = format!("-retry-join={}", self.server.lan);
        let mut client =
            Agent::prepare_as(&format!("client-{}", self.place), &["-bind=127.0.0.1", &join]);
        client.binary.clone_from(&self.server.binary);
        client.spawn();
        client.wait_until_ready();
        let mut through = Recorder { server: &client, place: self.place, paths: self.paths };
        for (n, field) in
            [r#""SocketPath":"/run/@""#, r#""Ports":[{"Name":"a","Port":1,"Default":true}]"#]
                .iter()
                .enumerate()
        {
            let node = format!(
                r#"{{"Node":"@-fields-{n}","Address":"10.0.2.1","Check":{{"CheckID":"odd","Status":"unknown"}},
                    "Service":{{"Service":"fields-@","Locality":{{"Region":"r","Zone":"z"}},{field}}}}}"#
            );
            through.send("PUT /v1/catalog/register", &node);
        }
        let query = r#"{"Name":"targets-@","Service":{"Service":"a","Failover":{"Targets":[{"Datacenter":"dc2"}]}}}"#;
        through.send("POST /v1/query", query);
        through.send("PUT /v1/kv/@/through", "@-marked");
        through.show("/v1/health/service/fields-@");
    }

    fn security(&mut self) {
        let rules = r#"key = { "@/plain" = { policy = "deny" } } key = { "@/other" = { policy = "write" } } key_prefix "" { policy = "write" }"#;
        self.send(
            "PUT /v1/acl/policy",
            &json!({ "Name": "@-repeated", "Rules": rules }).to_string(),
        );
        self.send("PUT /v1/acl/role", r#"{"Name":"@","Policies":[{"Name":"@-repeated"}]}"#);
        let secret = if self.place == "log" { SECRET } else { "" };
        self.send(
            "PUT /v1/acl/token",
            &json!({ "SecretID": secret, "Roles": [{ "Name": "@" }] }).to_string(),
        );
        let method = r#"{"Name":"@","Type":"jwt","Config":{"JWKSURL":"https://127.0.0.1:1/keys"}}"#;
        self.send("PUT /v1/acl/auth-method", method);
        self.send(
            "PUT /v1/acl/binding-rule",
            r#"{"AuthMethod":"@","BindType":"role","BindName":"@"}"#,
        );
        let token =
            format!("-token-file={}", self.server.data().join("management.token").display());
        let join =
            String::from_utf8(self.server.cli(&["join-token", "create", &token]).stdout).unwrap();
        let flags =
            [format!("-join-token={}", join.trim()), format!("-retry-join={}", self.server.lan)];
        let name = format!("evicted-{}", self.place);
        let mut client =
            Agent::prepare_as(&name, &["-bind=127.0.0.1", "-https-port=-1", &flags[0], &flags[1]]);
        client.binary.clone_from(&self.server.binary);
        client.spawn();
        eventually("the client agent joins", || {
            self.send("GET /v1/catalog/node/evicted-@", "").is_object()
        });
        self.send("PUT /v1/operator/evict/evicted-@", "");
        self.show("/v1/acl/policies /v1/acl/roles /v1/acl/tokens /v1/acl/auth-method/@ /v1/acl/binding-rules /v1/operator/join-tokens");
    }
}

const BEFORE_FORMAT_5: [&str; 5] = ["format-3", "ea0063a4", "format-4", "80a5937c", "7381764b"];
const BEFORE_FORMAT_4: [&str; 2] = ["format-3", "ea0063a4"];
const BEFORE_FORMAT_3: [&str; 4] = ["e57c50d", "f699476", "format-2", "1b9190da"];

/// The versions of the key that a person has written.
pub(super) const HISTORY_WITH_NAMES: &str = "/v1/history/versions/shop/size";

/// The secret of a token with a policy that repeats a name.
pub(super) const SECRET: &str = "11111111-2222-3333-4444-555555555555";

const NODE: &str = r#"{"Node":"@","Address":"10.0.0.1","TaggedAddresses":{"wan":"10.1.0.1"},"NodeMeta":{"rack":"1"},
    "Service":{"ID":"web-1","Service":"web-@","Tags":["a","","b"],"Address":"10.0.0.9","Port":80,"Meta":{"v":"1"},
        "TaggedAddresses":{"wan":{"Address":"10.1.0.9","Port":81}},"Weights":{"Passing":3,"Warning":2},"EnableTagOverride":true},
    "Checks":[{"CheckID":"disk","Name":"Disk","Status":"warning","Notes":"notes","Output":"90 %"},{"CheckID":"gone","Name":"gone"},
        {"CheckID":"http","Name":"HTTP","Status":"passing","ServiceID":"web-1","Definition":{"HTTP":"http://127.0.0.1:1/",
            "Method":"POST","Body":"b","Header":{"A":["1","2"]},"TLSSkipVerify":true,"Interval":"10s","Timeout":"2s",
            "DeregisterCriticalServiceAfter":"1h"}}]}"#;

const QUERY: &str = r#"{"Name":"@","Template":{"Type":"name_prefix_match","Regexp":"^(.*)$","RemoveEmptyTags":true},
    "DNS":{"TTL":"5s"},"Service":{"Service":"${match(1)}","Failover":{"NearestN":2,"Datacenters":["dc2"]},"OnlyPassing":true,
        "IgnoreCheckIDs":["disk"],"Near":"_agent","Tags":["a"],"NodeMeta":{"rack":"1"},"ServiceMeta":{"v":"1"}}}"#;
