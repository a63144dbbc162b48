//! Two states that differ only in the content of hidden rows look the same to a caller.

use proptest::prelude::*;
use serde_json::json;
use tribune_acl::{Access, Caller, Permissions, Rules};
use tribune_api::coordinate::Coordinates;
use tribune_api::http::Method;
use tribune_api::plan::{Evaluation, Plan, plan};

use crate::server::{Server, request};

/// The caller may read the node `open` and the service `web`.
const RULES: &str = r#"node "open" { policy = "read" } service "web" { policy = "read" }
    query "q" { policy = "read" }"#;

const PATHS: [&str; 20] = [
    "/v1/catalog/nodes",
    "/v1/catalog/node/aa",
    "/v1/catalog/node/open",
    "/v1/catalog/node-services/open",
    "/v1/catalog/services",
    "/v1/catalog/service/pay",
    "/v1/catalog/service/web",
    "/v1/changes/health/",
    "/v1/changes/health/web",
    "/v1/changes/nodes/",
    "/v1/changes/services/",
    "/v1/changes/services/pay",
    "/v1/health/checks/web",
    "/v1/health/node/open",
    "/v1/health/service/pay",
    "/v1/health/service/web",
    "/v1/health/state/any",
    "/v1/internal/ui/nodes",
    "/v1/internal/ui/services",
    "/v1/query/q/execute",
];

const GUESSES: [&str; 14] = [
    "",
    "passing",
    "tag=a",
    "node-meta=m:a",
    "only-service=pay",
    "only-service=pay&tag=a",
    "filter=Meta.m==a",
    "filter=Node.Meta.m==a",
    "filter=Service.Meta.m==a",
    "filter=ServiceMeta.m==a",
    "filter=Output==a",
    "filter=Checks.Output==a",
    "filter=a+in+Service.Tags",
    "only-service=web&filter=Service.Meta.m==a",
];

/// Registers two services on two nodes. The hidden rows have one of two contents.
fn server(secret: &str) -> Server {
    let mut server = Server::default();
    let mut write = |method, path, body: serde_json::Value| {
        assert_eq!(server.answer(&request(method, path, "", body.to_string())).status, 200);
    };
    write(
        Method::Post,
        "/v1/query",
        json!({ "Name": "q", "Service": { "Service": "web", "Tags": ["a"] } }),
    );
    for (node, service) in [("open", "web"), ("open", "pay"), ("closed", "web"), ("closed", "pay")]
    {
        let of_node = if node == "open" { "c" } else { secret };
        let content = if (node, service) == ("open", "web") { "c" } else { secret };
        let status = if content == "a" { "passing" } else { "critical" };
        let registration = json!({
            "ID": format!("{}-0000-4000-8000-000000000000", of_node.repeat(8)),
            "Node": node, "Address": "10.0.0.1", "NodeMeta": { "m": of_node },
            "Service": { "Service": service, "Tags": [content], "Meta": { "m": content } },
            "Check": { "Name": service, "ServiceID": service, "Output": content, "Status": status },
        });
        write(Method::Put, "/v1/catalog/register", registration);
    }
    server
}

/// Whether a query waits, and its answer. `None`: the endpoint does not take these parameters.
fn observe(server: &Server, path: &str, query: &str) -> Option<(bool, Evaluation)> {
    let caller = Caller::from(Permissions::new(&Rules::parse(RULES).unwrap(), Access::Deny));
    let request = request(Method::Get, path, query, String::new());
    let Plan::Read(read) = plan(&request, &caller, &server.context) else { return None };
    let state = server.store.view();
    let rows = state.reader(&read.visibility);
    let answer = read.query.evaluate(rows, &Coordinates::default(), &server.context, false);
    Some((read.waits(state), answer))
}

proptest! {
    #[test]
    fn no_answer_and_no_wait_depends_on_the_content_of_hidden_rows(
        index in 0..7_u64,
        other in prop::sample::select(&GUESSES[..]),
        form in prop::sample::select(&["", "stream", "limit=1"][..]),
    ) {
        let (right, wrong, mut answered) = (server("a"), server("b"), 0);
        for path in PATHS {
            for guess in GUESSES {
                let query = format!("index={index}&{guess}&{other}&{form}");
                // As in Consul, the plain list has all tags of a readable service, and needs no permission for nodes.
                if path == "/v1/catalog/services" && !query.contains("filter") && !query.contains("node-meta") {
                    continue;
                }
                let seen = observe(&right, path, &query);
                answered += usize::from(seen.is_some());
                prop_assert_eq!(seen, observe(&wrong, path, &query), "{}?{}", path, query);
            }
        }
        prop_assert!(GUESSES.len() < answered);
    }
}

#[test]
fn a_change_of_a_visible_row_that_matches_ends_the_wait() {
    let server = server("a");
    let waits = |query| observe(&server, "/v1/changes/health/", query).unwrap().0;
    assert_eq!(["index=1&tag=c", "index=2&tag=c", "index=2"].map(waits), [false, true, false]);
}
