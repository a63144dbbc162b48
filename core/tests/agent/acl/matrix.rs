//! Sends a request for each endpoint with and without each of its permissions, and writes the table in
//! `docs/permissions.md`. The requests are in `matrix.txt`.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use bytes::Bytes;
use serde_json::{Value, json};
use tribune_acl::Resource;
use tribune_api::acl::{AgentToken, Settings};
use tribune_api::endpoint;
use tribune_api::http::Method::{self, Post, Put};
use tribune_base::cbor;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_state::acl::{Body, Grants, Row};
use tribune_state::kv_history::{Command, Rule};

use super::{ROOT, closed};
use crate::world::{World, secs};

/// A line of `matrix.txt`.
#[derive(Debug)]
struct Case {
    method: Method,
    target: &'static str,
    /// Resource, access and name.
    permissions: Vec<[&'static str; 3]>,
    /// If not empty, a caller without the permissions is not refused, but does not see this text.
    row: &'static str,
    body: &'static str,
}

fn cases() -> impl Iterator<Item = Case> {
    include_str!("matrix.txt").lines().filter(|it| !it.is_empty() && !it.starts_with('#')).map(
        |line| {
            let mut columns = line.split('|').map(str::trim);
            let [request, permissions, row, body] =
                [(); 4].map(|()| columns.next().unwrap_or_default());
            let (method, target) = request.split_once(' ').unwrap();
            let permissions = permissions.split_whitespace().map(|it| {
                let mut parts = it.split(':');
                [(); 3].map(|()| parts.next().unwrap_or_default())
            });
            let method = endpoint::all().map(|it| it.0).find(|it| it.name() == method).unwrap();
            Case { method, target, permissions: permissions.collect(), row, body }
        },
    )
}

#[test]
fn the_matrix_and_the_documentation_have_every_endpoint() {
    let mut missing = endpoint::all().collect::<BTreeSet<_>>();
    // The requests of one area share a row if the rest of it is equal.
    let mut rows: Vec<((&str, String), Vec<String>)> = Vec::new();
    for Case { method, target, permissions, row, .. } in cases() {
        let path = target.split('?').next().unwrap();
        let matching = endpoint::all().filter(|it| {
            it.0 == method && (it.1 == path || it.1.ends_with('/') && path.starts_with(it.1))
        });
        missing.remove(&matching.max_by_key(|it| it.1.len()).expect(target));
        let words = permissions.iter().map(|[resource, access, name]| match *name {
            "" => format!("`{resource}:{access}`"),
            name => format!("`{resource}:{access}` on `{name}`"),
        });
        let without = if permissions.is_empty() {
            "–"
        } else if row.is_empty() {
            "refused"
        } else {
            "row hidden"
        };
        let area = path.split('/').nth(2).unwrap_or_default();
        let key = (area, format!("{} | {without}", words.collect::<Vec<_>>().join(", ")));
        let request = format!("`{} {target}`", method.name());
        match rows.iter_mut().find(|it| it.0 == key) {
            Some((_, requests)) => requests.push(request),
            None => rows.push((key, vec![request])),
        }
    }
    let mut table = String::new();
    for ((_, rest), requests) in rows {
        writeln!(table, "| {} | {rest} |", requests.join(", ")).unwrap();
    }
    assert_eq!(missing, BTreeSet::new(), "add these endpoints to matrix.txt");
    let path = "../docs/permissions.md";
    #[allow(clippy::disallowed_methods, reason = "the test compares a page of the book")]
    let page = std::fs::read_to_string(path).unwrap();
    let wanted = page.split_inclusive("|---|---|---|\n").next().unwrap().to_owned() + &table;
    tribune_golden::check(path, &wanted);
}

#[test]
fn each_endpoint_needs_exactly_its_permissions() {
    let failures: Vec<_> =
        cases().flat_map(|it| it.check().map_err(|why| format!("{it:?}: {why}")).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

impl Case {
    /// `ROLE` stands for the binary body that repeats the creation of a role, and `MEMBER` for that of a member.
    fn body(&self) -> Bytes {
        let role = Row::new(Uuid(7), "", Body::Role(Grants::default()));
        match self.body {
            "ROLE" => cbor::encode(&(role, false)),
            "MEMBER" => cbor::encode(&tribune_state::federation::Member::default()),
            text => text.into(),
        }
    }

    fn check(&self) -> Result<(), String> {
        let mut world = closed_server();
        let exact = world.token(&self.permissions.iter().map(rule).collect::<String>()).secret;
        // Each token, and whether it is sufficient. The last request has the default token.
        let mut tokens: Vec<_> =
            self.permissions.iter().map(|it| (world.token(&all_but(it)).secret, false)).collect();
        tokens.extend([
            (String::new(), self.permissions.is_empty()),
            (exact.clone(), true),
            (ROOT.into(), true),
            (String::new(), true),
        ]);
        // A token gets no changes from before its creation.
        let ids = add_examples(&mut world);
        let target = ids.iter().fold(self.target.to_owned(), |it, (name, id)| it.replace(name, id));
        for (n, (token, is_sufficient)) in tokens.iter().enumerate() {
            if n + 1 == tokens.len() {
                world.configure(
                    "n1",
                    Settings {
                        tokens: [(AgentToken::Default, exact.as_str().into())].into(),
                        ..closed()
                    },
                );
            }
            let sent = world.begin("n1", token, self.method, &target, &self.body());
            world.run(Duration::from_millis(2));
            // A refusal never has to wait.
            let answer = if world.is_answered(&sent) {
                String::from_utf8_lossy(&world.reply(sent).body).into_owned()
            } else {
                String::new()
            };
            let is_refused =
                answer.contains("lacks permission") || answer.contains("denied by ACLs");
            let is_right = match self.row {
                "" => is_refused != *is_sufficient,
                row => !is_refused && answer.contains(row) == *is_sufficient,
            };
            if !is_right {
                return Err(format!("request {n} of {}: {:.300}", tokens.len(), answer));
            }
        }
        Ok(())
    }
}

/// A name that ends with `*` is a prefix.
fn rule([resource, access, name]: &[&str; 3]) -> String {
    if *resource == "intention" {
        return rule(&["service", "read", name])
            .replace('}', &format!("intentions = {access:?} }}"));
    }
    match name.strip_suffix('*') {
        Some(prefix) => format!("{resource}_prefix {prefix:?} {{ policy = {access:?} }}\n"),
        None if name.is_empty() => format!("{resource} = {access:?}\n"),
        None => format!("{resource} {name:?} {{ policy = {access:?} }}\n"),
    }
}

/// Rules that permit as much as possible without this permission.
fn all_but([resource, access, name]: &[&str; 3]) -> String {
    let others = Resource::ALL.into_iter().filter(|it| it.1.is_named() || it.0 != *resource);
    let others =
        others.map(|(block, it)| rule(&[block, "write", if it.is_named() { "*" } else { "" }]));
    others.collect::<String>()
        + &rule(&[
            resource,
            if *access == "write" { "read" } else { "deny" },
            &name.replace('*', "x"),
        ])
}

fn closed_server() -> World {
    let mut world = World::of(1);
    world.configure("n1", closed());
    while world.leader().is_none() {
        world.run(Duration::from_millis(1));
    }
    world
}

/// Adds a row of each kind. Returns the ids that replace the placeholders in paths.
fn add_examples(world: &mut World) -> [(&'static str, String); 5] {
    world.write(
        "n1",
        Command::Configure(vec![Rule { prefix: "app".into(), versions_max: 9, age_max: secs(99) }])
            .into(),
    );
    let coordinate = json!({ "Vec": [0, 0, 0, 0, 0, 0, 0, 0], "Error": 1, "Height": 0.001 });
    let listeners = json!([{ "Port": 80, "Services": [{ "Name": "mail" }] }]);
    for (target, body) in [
        (
            "config",
            json!({ "Kind": "ingress-gateway", "Name": "entrance", "Listeners": listeners }),
        ),
        ("agent/service/register", json!({ "Name": "entrance", "Kind": "ingress-gateway" })),
        ("agent/service/register", json!({ "Name": "mail", "Connect": { "Native": true } })),
        ("kv/app/size", json!(1)),
        ("kv/flags/dark", json!(true)),
        ("kv/flags/shop/dark", json!(true)),
        ("event/fire/deploy", Value::Null),
        ("coordinate/update", json!({ "Node": "n1", "Coord": coordinate })),
        (
            "agent/service/register",
            json!({ "Name": "shop", "Port": 4321, "Check": { "TTL": "1m", "Status": "passing" } }),
        ),
    ] {
        world.manage(Put, target, &body);
    }
    let id = |it: Value| it["ID"].as_str().unwrap().to_owned();
    let intention = json!({ "SourceName": "mail", "DestinationName": "mail", "Action": "allow" });
    let intention = id(world.manage(Post, "connect/intentions", &intention));
    let session = id(world.manage(Put, "session/create", &json!({ "Name": "worker" })));
    world.manage(Put, &format!("kv/app/lock?acquire={session}"), &Value::Null);
    let query = id(world.manage(
        Post,
        "query",
        &json!({ "Name": "nearest", "Service": { "Service": "shop" } }),
    ));
    [
        ("SESSION", session),
        ("QUERY", query),
        ("INTENTION", intention),
        ("HASH", "a".repeat(64)),
        ("ID", "00000000-0000-0000-0000-000000000002".into()),
    ]
}

#[test]
fn the_default_policy_decides_about_a_connection_without_an_intention() {
    let mut world = closed_server();
    add_examples(&mut world);
    for (source, is_allowed) in [("mail", true), ("shop", false)] {
        let target = format!("connect/intentions/check?source={source}&destination=mail");
        assert_eq!(world.manage(Method::Get, &target, &Value::Null)["Allowed"], is_allowed);
    }
}
