//! The tokens of agents and of their services.

use serde_json::json;
use tribune_api::acl::{AgentToken, DownPolicy, Mode, Settings};
use tribune_api::agent::AgentCall;
use tribune_api::http::Method::{Delete, Put};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;

use super::{ROOT, closed, cluster, permissive, text, turned_off};
use crate::world::{World, secs};

#[test]
fn a_service_enters_and_leaves_the_catalog_with_its_own_token() {
    let mut world = cluster();
    let token = world.token(r#"service "web" { policy = "write" }"#).secret;
    for at in ["c9", "n2"] {
        // As from a configuration file, without a token.
        world.register(at, "db");
        world.send(
            at,
            &token,
            Put,
            "agent/service/register",
            r#"{"Name":"web","Check":{"TTL":"1m"}}"#,
        );
        assert_eq!(
            text(&world.get(at, ROOT, "catalog/services")),
            r#"{"consul":[],"web":[]}"#,
            "{at}"
        );
        let taken =
            world.send(at, &token, Put, "agent/service/register", r#"{"Name":"web","ID":"db"}"#);
        assert_eq!(taken.status, 403);
        world.send(at, &token, Put, "agent/service/deregister/web", "");
        assert_eq!(text(&world.get(at, ROOT, "catalog/services")), r#"{"consul":[]}"#, "{at}");
    }
}

#[test]
fn an_agent_writes_refused_rows_when_it_gets_a_token() {
    let mut world = cluster();
    let token = world.token(r#"node "c9" { policy = "write" }"#).secret;
    world.call_agent("c9", AgentCall::Maintenance { enable: true, reason: String::new() });
    world.run(secs(1));
    assert!(!text(&world.get("n1", ROOT, "health/node/c9")).contains("maintenance"));
    world.send("c9", ROOT, Put, "agent/token/agent", &json!({ "Token": token }).to_string());
    world.run(secs(4));
    assert!(text(&world.get("n1", ROOT, "health/node/c9")).contains("maintenance"));
}

#[test]
fn the_default_token_of_a_server_is_not_for_the_clients_of_other_agents() {
    let mut world = cluster();
    let settings = Settings { tokens: [(AgentToken::Default, ROOT.into())].into(), ..closed() };
    ["n1", "n2", "n3"].iter().for_each(|it| world.configure(it, settings.clone()));
    assert_eq!(["n1", "c9"].map(|it| world.get(it, "", "kv/a").status), [404, 403]);
}

#[test]
fn a_request_for_another_agent_is_checked_there() {
    let mut world = cluster();
    let [own, other] = ["c9", "n1"]
        .map(|it| world.token(&format!(r#"node "{it}" {{ policy = "write" }}"#)).secret);
    let statuses = ["", &other, &own]
        .map(|it| world.send("n1", it, Put, "agent/maintenance?enable=1&agent=c9", "").status);
    assert_eq!(statuses, [403, 403, 200]);
}

#[test]
fn a_server_without_a_leader_follows_its_down_policy() {
    let mut world = cluster();
    ["n2", "n3"].iter().for_each(|it| world.stop(it));
    world.run(secs(30));
    for (down_policy, want) in
        [(DownPolicy::ExtendCache, [200, 200]), (DownPolicy::Deny, [500, 200])]
    {
        for agent in ["n1", "c9"] {
            let tokens = [(AgentToken::Recovery, "help".into())].into();
            world.configure(agent, Settings { down_policy, tokens, ..closed() });
            let statuses = [ROOT, "help"].map(|it| world.get(agent, it, "agent/self").status);
            assert_eq!(statuses, want, "{agent}, {down_policy:?}");
        }
        world.run(secs(2));
    }
}

#[test]
fn a_query_with_failover_answers_without_a_quorum_unless_the_down_policy_denies() {
    let mut world = cluster();
    let query = r#"{"Name":"q","Service":{"Service":"web","Failover":{"NearestN":1}}}"#;
    assert_eq!(world.send("n1", ROOT, super::Method::Post, "query", query).status, 200);
    world.stop("n2");
    world.stop("n3");
    world.run(secs(30));
    for (down_policy, want) in [(DownPolicy::ExtendCache, 200), (DownPolicy::Deny, 500)] {
        world.configure("n1", Settings { down_policy, ..closed() });
        assert_eq!(world.get("n1", ROOT, "query/q/execute").status, want, "{down_policy:?}");
    }
}

#[test]
fn without_servers_the_down_policy_decides_and_the_recovery_token_works() {
    let mut world = cluster();
    assert_eq!(world.get("c9", ROOT, "agent/self").status, 200);
    ["n1", "n2", "n3"].iter().for_each(|it| world.stop(it));
    world.run(secs(2));
    for (down_policy, want) in [
        (DownPolicy::ExtendCache, [200, 500, 200]),
        (DownPolicy::Deny, [500, 500, 200]),
        (DownPolicy::Allow, [200; 3]),
    ] {
        world.configure(
            "c9",
            Settings {
                down_policy,
                tokens: [(AgentToken::Recovery, "help".into())].into(),
                ..closed()
            },
        );
        assert_eq!(
            [ROOT, "unknown", "help"].map(|it| world.get("c9", it, "agent/self").status),
            want,
            "{down_policy:?}"
        );
    }
}

#[test]
fn a_service_cannot_take_the_ids_of_its_node() {
    let mut world = cluster();
    let token = world.token(r#"service "web" { policy = "write" }"#).secret;
    for (id, check) in [
        ("web", "serfHealth"),
        ("web", "_node_maintenance"),
        ("web", "_service_maintenance:db"),
        ("consul", "up"),
    ] {
        let service =
            json!({ "ID": id, "Name": "web", "Check": { "CheckID": check, "TTL": "1m" } });
        assert_eq!(
            world.send("n1", &token, Put, "agent/service/register", &service.to_string()).status,
            403,
            "{service}"
        );
    }
}

#[test]
fn a_client_without_permissions_neither_writes_to_the_log_nor_learns_names() {
    let mut world = cluster();
    world.send("n1", ROOT, Put, "agent/service/register", r#"{"ID":"s","Name":"vault"}"#);
    for (method, target, body) in [
        (Put, "catalog/register", r#"{"Node":"n1","Address":"::1","SkipNodeUpdate":true}"#),
        (Put, "session/destroy/00000000-0000-0000-0000-000000000009", ""),
        (Delete, "query/00000000-0000-0000-0000-000000000009", ""),
        (Put, "catalog/deregister", r#"{"Node":"n1","ServiceID":"s"}"#),
        (Put, "agent/service/deregister/s", ""),
    ] {
        let response = world.send("n1", "", method, target, body);
        assert!(
            response.status == 403 && !text(&response).contains("vault"),
            "{target}: {response:?}"
        );
    }
}

#[test]
fn a_server_that_loses_its_settings_stays_closed() {
    let mut world = cluster();
    let follower = world.follower();
    world.configure(&follower, Settings::default());
    assert_eq!(world.send(&follower, "", Put, "kv/a", "").status, 403);
    world.stop(&follower);
    world.start(&follower);
    world.run(secs(2));
    assert_eq!(world.send(&follower, "", Put, "kv/a", "").status, 403);
}

#[test]
fn a_server_relaxes_its_mode_only_when_all_running_voters_ask_for_that() {
    for relaxed in [turned_off(), permissive()] {
        let mut world = cluster();
        let statuses = |world: &mut World, names: &[&str]| -> Vec<_> {
            names.iter().map(|it| world.send(it, "", Put, "kv/a", "").status).collect()
        };
        let (leader, follower) = (world.leader().unwrap(), world.follower());
        let third = ["n1", "n2", "n3"].into_iter().find(|it| *it != leader && *it != follower);
        for name in [&follower, &leader] {
            world.configure(name, relaxed.clone());
            assert_eq!(statuses(&mut world, &[name]), [403]);
            world.run(secs(15));
            assert_eq!(statuses(&mut world, &[&leader, &follower, "c9"]), [403; 3]);
            assert_eq!(world.send(name, ROOT, Put, "kv/a", "").status, 200);
        }
        // A dead voter must not keep an operator locked out.
        world.stop(third.unwrap());
        world.run(secs(15));
        assert_eq!(statuses(&mut world, &[&leader, &follower, "c9"]), [200; 3]);
        world.changes.insert(third.unwrap().into(), |it| it.acl = closed());
        world.start(third.unwrap());
        world.join(third.unwrap(), &leader);
        world.run(secs(15));
        assert_eq!(statuses(&mut world, &[&leader, &follower, "c9"]), [403; 3]);
    }
}

#[test]
fn a_leader_without_access_control_enforces_the_rules_if_a_follower_does() {
    let mut world = World::of(3);
    world.configure_all(&turned_off());
    let (leader, follower) = (world.leader().unwrap(), world.follower());
    world.configure(&follower, closed());
    world.run(secs(5));
    assert_eq!(world.send(&leader, "", Put, "kv/a", "").status, 403);
    world.configure_all(&turned_off());
    assert_eq!(world.send(&leader, "", Put, "kv/a", "").status, 200);
}

#[test]
fn a_server_that_starts_without_access_control_is_closed_with_its_log_and_without() {
    let mut world = cluster();
    world.changes.insert("n3".into(), |it| it.acl = turned_off());
    for is_wiped in [false, true] {
        world.stop("n3");
        if is_wiped {
            world.wipe("n3");
        }
        world.start("n3");
        world.join("n3", "n1");
        for _ in 0..100 {
            let view = world.agent("n3").view();
            let knows_cluster = !is_wiped || view.leader_addr.is_some();
            assert!(view.context.acl.mode == Mode::Enforcing || !knows_cluster);
            world.run(Duration::from_millis(200));
        }
        assert_eq!(world.get("n3", "", "kv/a?stale").status, 403);
    }
}

#[test]
fn a_lone_server_relaxes_its_mode_at_once() {
    let mut world = World::of(1);
    world.configure("n1", closed());
    world.run(secs(1));
    world.configure("n1", turned_off());
    assert_eq!(world.send("n1", "", Put, "kv/a", "").status, 200);
}

#[test]
fn a_change_expires_after_five_minutes_by_a_clock_that_cannot_be_set() {
    let mut world = cluster();
    let before = world.agent("n1").view().snapshot.index();
    world.send("n1", ROOT, Put, "kv/a", "");
    let status =
        |world: &mut World| world.get("n1", ROOT, &format!("changes/kv/?index={before}")).status;
    world.advance_wall_clock("n1", Duration::from_hours(24));
    world.run(secs(290));
    assert_eq!(status(&mut world), 200);
    world.run(secs(15));
    assert_eq!(status(&mut world), 410);
}

#[test]
fn a_service_without_a_token_is_reported_by_the_permissive_mode_and_can_be_removed_later() {
    let mut world = cluster();
    let servers = ["n1", "n2", "n3"];
    world.configure_all(&turned_off());
    world.register("c9", "old");
    world.run(secs(1));
    world.configure_all(&permissive());
    world.run(secs(125));
    assert!(
        world.tolerated.iter().any(|it| it.contains(r#"'service:write' on "old""#)),
        "{:?}",
        world.tolerated
    );
    assert_eq!(
        world.send("c9", "", Put, "agent/token/agent_recovery", r#"{"Token":"x"}"#).status,
        403
    );
    servers.iter().for_each(|it| world.configure(it, closed()));
    world.send("c9", ROOT, Put, "agent/service/deregister/old", "");
    assert!(!text(&world.get("c9", ROOT, "catalog/services")).contains("old"));
}

#[test]
fn a_restart_without_a_leader_does_not_revive_a_token_from_the_snapshot() {
    let (mut world, servers) = (cluster(), ["n1", "n2", "n3"]);
    world.snapshots_every(50);
    world.join("c9", "n1");
    servers.iter().for_each(|it| world.configure(it, closed()));
    world.run(secs(5));
    let [kept, deleted] = [(); 2].map(|()| world.token(r#"agent_prefix "" { policy = "read" }"#));
    let is_saved = |world: &World, index| index <= world.agent("n1").raft().snapshot().last.index;
    let created = world.agent(&world.leader_of(1).unwrap()).store().index();
    while !is_saved(&world, created) {
        assert_eq!(world.send("n1", ROOT, Put, "kv/a", "").status, 200);
    }
    world.revoke(&deleted);
    world.run(secs(1));
    servers.iter().for_each(|it| world.stop(it));
    world.start("n1");
    world.configure("n1", closed());
    assert!(world.agent("n1").store().view().token(&Secret(&*deleted.secret).digest()).is_some());
    for path in ["agent/self", "agent/services"] {
        assert_eq!(
            [&kept, &deleted].map(|it| world.get("n1", &it.secret, path).status),
            [200, 500],
            "{path}"
        );
    }
}
