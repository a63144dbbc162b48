//! No answer contains a hidden row. The input selects the rules, the writes and the parameters of the reads.
//!
//! Each key, node and service has a mark in its name, and one in its content. A name may appear in an answer
//! only if the caller may read it or has asked for it, and the content only if the caller may read it.
#![cfg_attr(fuzzing, no_main)]

use tribune_acl::{Access, Caller, Permissions, Resource, Rules, Scope};
use tribune_api::http::Method::{self, Delete, Get, Post, Put};
use tribune_api::http::Request;
use tribune_api::plan::{self, Context, Plan};
use tribune_base::id::Uuid;
use tribune_fuzz::fuzz_target;
use tribune_state::Store;

fuzz_target!(|input: ([u8; 6], [u8; 8], [u8; 2], &str)| {
    let (rules, writes, [read, row], parameters) = input;
    // An answer may repeat its parameters, so they must not spell a mark.
    if parameters.contains(['z', 'Z', '%', '\\']) {
        return;
    }
    let (mut store, context) = (Store::default(), Context::new("dc1", "agent"));
    writes.into_iter().for_each(|it| write(&mut store, &context, it));
    let caller = Caller::from(permissions(rules));
    let target = fill(READS[usize::from(read) % READS.len()], row);
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let query = format!("{query}&{parameters}");
    let plan = plan::plan(&Request::new(Get, path, &query, Default::default()), &caller, &context);
    let body = match (plan.refusal(&caller, store.view(), &context), plan) {
        (Some(response), _) | (None, Plan::Answer(response)) => response.body,
        (None, Plan::Read(read)) => {
            let rows = store.view().reader(&read.visibility);
            read.query.evaluate(rows, &Default::default(), &context, read.pretty).body
        }
        _ => return,
    };
    let body = String::from_utf8_lossy(&body);
    for (resource, names) in NAMES {
        for name in names {
            let mark = if target.contains(name) { &format!("{name}-content") } else { name };
            let is_hidden = caller.permissions.access(resource, name.as_bytes()) == Access::Deny;
            assert!(!is_hidden || !body.contains(mark), "{path}?{query} shows {mark}: {body}");
        }
    }
});

/// Each byte selects a name or a prefix of it, and the access.
fn permissions(bytes: [u8; 6]) -> Permissions {
    let mut rules = Rules::default();
    for byte in bytes.map(usize::from) {
        let (resource, names) = NAMES[byte % 3];
        let (len, scope) =
            [(0, Scope::Prefix), (3, Scope::Prefix), (4, Scope::Exact)][byte / 6 % 3];
        let access = [Access::Deny, Access::Read, Access::Write][byte / 18 % 3];
        rules.add(resource, &names[byte / 3 % 2].as_bytes()[..len], scope, access);
    }
    Permissions::new(&rules, if bytes[0] < 128 { Access::Deny } else { Access::Write })
}

fn write(store: &mut Store, context: &Context, byte: u8) {
    let (method, path, body) = WRITES[usize::from(byte / 8) % WRITES.len()];
    let (path, at) = (fill(path, byte), store.index().next());
    let request = Request::new(method, &path, "", fill(body, byte).into());
    let Plan::Write(mut write) = plan::plan(&request, &Caller::UNRESTRICTED, context) else {
        panic!("{path} is no write");
    };
    write.identify(|| Uuid(at.0.into()));
    store.apply(at, &write.entry);
}

/// Replaces `$key`, `$node` and `$service` by the names that the lowest three bits select.
fn fill(text: &str, bits: u8) -> String {
    NAMES.iter().enumerate().fold(text.to_owned(), |text, (n, (resource, names))| {
        text.replace(&format!("${}", resource.name()), names[usize::from(bits >> n & 1)])
    })
}

const NAMES: [(Resource, [&str; 2]); 3] = [
    (Resource::Key, ["zk/1", "zk-2"]),
    (Resource::Node, ["zna1", "znb2"]),
    (Resource::Service, ["zsa1", "zsb2"]),
];

const WRITES: [(Method, &str, &str); 6] = [
    (Put, "/v1/kv/$key", "$key-content"),
    (
        Put,
        "/v1/catalog/register",
        r#"{"Node":"$node","Address":"$node-content",
            "Service":{"Service":"$service","Tags":["$service-content"]},
            "Checks":[{"Name":"node","Status":"warning","Output":"$node-content"},
                {"Name":"$service","ServiceID":"$service","Status":"passing","Output":"$service-content"}]}"#,
    ),
    (Post, "/v1/query", r#"{"Name":"$service","Service":{"Service":"$service"}}"#),
    (Delete, "/v1/kv/$key", ""),
    (Put, "/v1/catalog/deregister", r#"{"Node":"$node","ServiceID":"$service"}"#),
    (Put, "/v1/catalog/deregister", r#"{"Node":"$node"}"#),
];

const READS: &[&str] = &[
    "/v1/kv/$key?raw",
    "/v1/kv/?recurse",
    "/v1/kv/?keys",
    "/v1/catalog/nodes",
    "/v1/catalog/services",
    "/v1/catalog/service/$service",
    "/v1/catalog/node/$node",
    "/v1/catalog/node-services/$node",
    "/v1/health/service/$service",
    "/v1/health/checks/$service",
    "/v1/health/node/$node",
    "/v1/health/state/any",
    "/v1/changes/kv/?index=1",
    "/v1/changes/nodes?index=1",
    "/v1/changes/services?index=1",
    "/v1/changes/health?index=1",
    "/v1/query/$service/execute",
    "/ui/dc1/services",
    "/ui/dc1/services/$service",
    "/ui/dc1/nodes",
    "/ui/dc1/nodes/$node",
    "/ui/dc1/kv/",
    "/ui/dc1/kv/$key",
];
