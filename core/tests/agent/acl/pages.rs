//! The web interface shows only what the token may read, and offers only what it may do.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tribune_api::acl::Settings;
use tribune_api::http::Method::{Delete, Post, Put};
use tribune_state::kv_history::{Command, Rule};

use super::{ROOT, closed, cluster, text};
use crate::world::{World, secs};

/// A cluster in which each kind of object exists with the names `plain` and `covert`, in all combinations.
fn example() -> World {
    let mut world = cluster();
    let rule = Rule { prefix: "".into(), versions_max: 9, age_max: secs(999) };
    world.write(&world.leader().unwrap(), Command::Configure(vec![rule]).into());
    for node in ["plain", "covert"] {
        for name in ["plain", "covert"] {
            let id = format!("{name}-on-{node}");
            for status in ["passing", "critical"] {
                let service = json!({ "ID": id, "Service": name, "Tags": [id] });
                let check =
                    json!({ "CheckID": id, "ServiceID": id, "Status": status, "Output": id });
                let row =
                    json!({ "Node": node, "Address": node, "Service": service, "Check": check });
                world.manage(Put, "catalog/register", &row);
            }
            for key in ["held", "delayed"] {
                let session =
                    json!({ "Name": node, "Node": node, "Checks": [], "LockDelay": "60s" });
                let session = world.manage(Put, "session/create", &session);
                let id = session["ID"].as_str().unwrap();
                world.manage(
                    Put,
                    &format!("kv/app/{name}/{key}{}?acquire={id}", node.len()),
                    &json!(name),
                );
                if key == "delayed" {
                    world.manage(Put, &format!("session/destroy/{id}"), &Value::Null);
                }
            }
        }
        world.manage(Post, "query", &json!({ "Name": node, "Service": { "Service": "plain" } }));
        world.manage(Put, &format!("kv/flags/{node}/{node}"), &json!(true));
        for (method, value) in [(Put, 1), (Put, 2), (Delete, 0)] {
            world.manage(method, &format!("kv/app/{node}/deleted"), &json!(value));
        }
    }
    world.manage(Put, "acl/role", &json!({ "Name": "covert" }));
    world
}

/// Pages that need a form or a missing permission, so that no link may lead to them.
const UNLINKED: [&str; 15] = [
    "services?stale",
    "services/cov",
    "services/plain?ask=deregister&all",
    "nodes/cov",
    "nodes/plain?ask=remove-node",
    "kv/",
    "kv/?find=e&values",
    "kv/app/?export",
    "kv/app/?history",
    "kv/app/plain/",
    "locks",
    "cluster",
    "acls/roles",
    "search",
    "search?q=cov",
];

/// Follows all links at the client agent. Returns the pages by their URLs.
fn crawl(world: &mut World, token: &str) -> BTreeMap<String, String> {
    let (mut pages, mut waiting) = (BTreeMap::new(), UNLINKED.map(String::from).to_vec());
    while let Some(url) = waiting.pop() {
        let is_list_variant = ["sort=", "state=", "filter="].iter().any(|it| url.contains(it));
        if pages.contains_key(&url) || is_list_variant || url == "snapshot" {
            continue;
        }
        let response = world.get("c9", token, &format!("/ui/dc1/{url}"));
        assert!([200, 303, 403, 404].contains(&response.status), "{url}: {}", text(&response));
        for rest in text(&response).split(" href=\"").skip(1) {
            let link = rest.split(['"', '#']).next().unwrap().replace("&amp;", "&");
            if link.starts_with('?') {
                waiting.push(format!("{}{link}", url.split('?').next().unwrap()));
            } else if !link.contains("/assets/") {
                waiting.extend(link.split_once("../dc1/").map(|it| it.1.to_owned()));
            }
        }
        pages.insert(url, text(&response).to_owned());
    }
    pages
}

fn containing<'a>(pages: &'a BTreeMap<String, String>, text: &str) -> Vec<&'a str> {
    pages.iter().filter(|it| it.1.contains(text)).map(|it| &**it.0).collect()
}

/// Rules for the objects with the name `plain`.
fn plain(access: &str) -> String {
    let rule = |it| format!("{it} \"plain\" {{ policy = {access:?} }}\n");
    ["service", "node", "session", "query"].map(rule).concat()
        + &format!("key_prefix \"app/plain/\" {{ policy = {access:?} }}\n")
        + &format!("key_prefix \"flags/plain/\" {{ policy = {access:?} }}\n")
}

const NOWHERE: [&str; 0] = [];

#[test]
fn no_page_contains_a_hidden_name_or_a_forbidden_action() {
    let mut world = example();
    let [writer, reader, auditor] =
        [plain("write"), plain("read"), plain("read") + "acl = \"read\" operator = \"read\""]
            .map(|it| world.token(&it).secret);
    // The first user fills the caches.
    let all = crawl(&mut world, ROOT);
    assert_eq!(containing(&all, &writer), NOWHERE);
    for token in [&writer, &reader, ""] {
        let pages = crawl(&mut world, token);
        assert_eq!(containing(&pages, "plain-on-plain").is_empty(), token.is_empty());
        for hidden in [
            "covert",
            "n1",
            "n2",
            "n3",
            "c9",
            "all 10 keys",
            "2 down",
            "dc1/cluster\"><i",
            "dc1/acls",
        ] {
            assert_ne!(containing(&all, hidden), NOWHERE, "{hidden}");
            assert_eq!(containing(&pages, hidden), NOWHERE, "{hidden}");
        }
    }
    let mut pages = crawl(&mut world, &auditor);
    pages.retain(|url, _| !(url.contains("ask=") && UNLINKED.contains(&&**url)));
    for control in
        ["ask=", "name=\"ask", "name=\"object", "method=\"post", "edit\"", "/create", "/snapshot\""]
    {
        assert_ne!(containing(&all, control), NOWHERE, "{control}");
        assert_eq!(containing(&pages, control), NOWHERE, "{control}");
    }
}

#[test]
fn no_page_names_keys_that_the_token_may_read_but_not_list() {
    let mut world = example();
    let token = world.token(&(plain("write") + r#"key_prefix "" { policy = "read" }"#)).secret;
    assert_ne!(containing(&crawl(&mut world, &token), "covert"), NOWHERE);
    for server in ["n1", "n2", "n3"] {
        world.configure(server, Settings { key_list_policy: true, ..closed() });
    }
    let pages = crawl(&mut world, &token);
    assert_eq!(containing(&pages, "covert"), NOWHERE);
    assert!(pages["locks"].contains("app/plain/held") && pages["kv/app/plain/"].contains("held"));
    let known = world.get("c9", &token, "/ui/dc1/kv/app/covert/held5");
    assert_eq!((known.status, text(&known).contains("held6")), (200, false));
}
