//! What agents do after a token has expired, was deleted or has lost permissions.

use std::fs;
use std::io::{BufRead as _, BufReader};

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::dns::{answer_count, question};
use tribune_tests::http2::Http2;
use tribune_tests::web::Web;

use super::{REPLICATION, SERVICES, Token, expect_no_refusal, in_dns};
use crate::accidents::{finding, has_key, start, start_secondary_with};

#[test]
#[ignore = "use .ci/run processes"]
fn health_follows_an_instance_after_its_token_has_ended() {
    let (all, mut web) = (start(), Web::start());
    let tokens = [json!({ "ExpirationTTL": "1m" }), json!({}), json!({})]
        .map(|it| Token::with(&all.client, SERVICES, it));
    for (n, agent) in [&all.client, &all.client, &all.servers[0]].into_iter().enumerate() {
        let check = json!({ "TCP": web.addr, "Interval": "1s" });
        tokens[n].register(agent, &json!({ "Name": "shop", "ID": n.to_string(), "Address": format!("127.0.0.{}", n + 1), "Check": check }));
    }
    let expect =
        |count| eventually(&format!("DNS has {count}"), || in_dns(&all.client, "shop") == count);
    expect(3);
    tokens[1].delete(&all.client);
    tokens[2].set_rules(&all.client, "");
    std::thread::sleep(std::time::Duration::from_secs(30));
    eventually("the token expires", || {
        all.client.get(&format!("/v1/acl/token/{}", tokens[0].accessor)).status == 403
    });
    web.stop();
    expect(0);
    web.restart();
    expect(3);
    expect_no_refusal(&all.client);
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_diagnosis_names_a_refused_change_and_an_ended_token_of_a_client_agent() {
    let all = Datacenter::start_with(Mode::Secure, |it| {
        it.add_argument(format!("-config-dir={}", it.dir().display()));
    });
    let (client, server, mut web) = (&all.client, &all.servers[all.leader()], Web::start());
    let configure = |token: &Token, tag: &str, check: &Web| {
        let service = json!({ "name": "shop", "tags": [tag], "token": token.secret, "check": { "tcp": check.addr, "interval": "1s" } });
        fs::write(client.dir().join("shop.json"), json!({ "service": service }).to_string())
            .unwrap();
        client.run(&["reload"]);
    };
    let [old, new] = [(); 2].map(|()| Token::new(client, SERVICES));
    client.run(&["acl", "set-agent-token", "default", &old.secret]);
    configure(&old, "v1", &web);
    eventually("DNS has it", || in_dns(client, "v1.shop") == 1);

    old.delete(client);
    configure(&old, "v2", &web);
    for agent in [client, server] {
        let refused = finding(agent, "registration_refused");
        assert!(
            ["c1", "shop", "ACL not found", "register again"].iter().all(|it| refused.contains(it)),
            "{refused}"
        );
        assert!(finding(agent, "token_refused").contains("fail: default (expired"));
        eventually("there is a metric", || {
            agent
                .get("/v1/agent/metrics?format=prometheus")
                .text()
                .contains(r#"kind="registration_refused""#)
        });
    }
    web.stop();
    eventually("the outdated instance fails", || in_dns(client, "shop") == 0);

    web.restart();
    configure(&new, "v2", &web);
    client.run(&["acl", "set-agent-token", "default", &new.secret]);
    eventually("DNS has the change", || in_dns(client, "v2.shop") == 1);
    client.run(&["acl", "set-agent-token", "dns", &new.secret]);
    expect_no_refusal(client);
    new.set_rules(client, "");
    assert!(finding(server, "token_refused").contains("dns (is not set, or lacks service:read"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn an_outage_revives_no_token_that_was_revoked_after_its_last_use() {
    const PATHS: [&str; 3] =
        ["agent/service/web?", "catalog/services?cached&", "health/service/web?stale&"];
    let mut all = start();
    let client = &all.client;
    let works = |token: &Token, path: &str| {
        let response = client.get(&format!("/v1/{path}token={}", token.secret));
        response.status == 200 && response.text().contains("web")
    };
    // For each path: a token that stays, one that is deleted, and one that is narrowed.
    let tokens = PATHS.map(|path| (path, [(); 3].map(|()| Token::new(client, SERVICES))));
    let dns = Token::new(client, SERVICES);
    client.run(&["acl", "set-agent-token", "dns", &dns.secret]);
    client.call("POST", "/v1/query", br#"{"Name":"q","Service":{"Service":"web"}}"#);
    let resolves = || answer_count(&client.dns(&question("q.query.consul"))) == 1;
    eventually("the query resolves", resolves);
    for (path, tokens) in &tokens {
        assert!(tokens.iter().all(|it| works(it, path)), "{path}");
    }
    // The agent asks for the rules of a token beside its first request.
    std::thread::sleep(std::time::Duration::from_secs(1));
    for (_, [_, deleted, narrowed]) in &tokens {
        deleted.delete(client);
        narrowed.set_rules(client, "");
    }
    dns.delete(client);
    std::thread::sleep(std::time::Duration::from_secs(5));
    all.cluster.servers.iter_mut().for_each(Agent::kill);

    std::thread::scope(|scope| {
        for (path, tokens) in &tokens {
            scope.spawn(move || {
                assert_eq!(
                    tokens.each_ref().map(|it| works(it, path)),
                    [true, false, false],
                    "{path}"
                );
            });
        }
    });
    assert!(!resolves());
    let deregister = format!("/v1/agent/service/deregister/web?token={}", tokens[0].1[1].secret);
    assert_ne!(client.put(&deregister, "").status, 200);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_replica_keeps_the_keys_that_its_token_may_no_longer_read_and_says_so() {
    let all = start();
    let (client, token) = (&all.client, Token::new(&all.client, REPLICATION));
    client.run(&["kv", "put", "config/open/a", "1"]);
    let secondary = start_secondary_with(&all, &token.secret, None);
    let has = |key: &str| secondary.get(&format!("/v1/kv/config/{key}")).status == 200;

    token.set_rules(client, r#"key_prefix "config/open/" { policy = "read" }"#);
    client.run(&["kv", "put", "config/later", "1"]);
    client.run(&["kv", "delete", "config/open/a"]);
    eventually("the readable keys follow", || !has("open/a"));
    assert!(has_key(&secondary));
    assert!(finding(&secondary, "kv_replication_failed").contains("may not read 1 of the copies"));
    assert!(finding(&secondary, "acl_replication_failed").contains("lacks permission"));
    // The finding advises to delete these copies.
    let delete = |key| secondary.call("DELETE", &format!("/v1/kv/config/{key}"), b"").status;
    assert_eq!(["open/a", "colour", "?recurse"].map(delete), [400, 200, 200]);

    token.set_rules(client, REPLICATION);
    eventually("the other keys follow", || has("later") && has("colour"));
    expect_no_refusal(&secondary);
    token.delete(client);
    assert!(finding(&secondary, "kv_replication_failed").contains("ACL not found"));
    assert!(has_key(&secondary));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_monitor_gets_no_line_after_its_token_has_ended() {
    let all = start();
    let server = &all.servers[all.leader()];
    let token = Token::new(server, r#"agent_prefix "" { policy = "read" }"#);
    let monitor = Http2::new(server.http).send("GET", "/v1/agent/monitor", &token.secret, b"");
    let mut lines = BufReader::new(monitor.unwrap().into_body()).lines().map_while(Result::ok);
    server.run(&["reload"]);
    assert!(lines.any(|it| it.contains("Reloading")));
    token.delete(server);
    server.run(&["reload"]);
    assert_eq!(lines.find(|it| it.contains("Reloading")), None);
}
