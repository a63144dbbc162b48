//! Every request gets a well-formed response.

use proptest::prelude::*;
use tribune_api::endpoint;
use tribune_api::http::{Content, Method, Request, Response};

use crate::server::{Server, request};

const METHODS: [Method; 8] = [
    Method::Get,
    Method::Put,
    Method::Post,
    Method::Delete,
    Method::Options,
    Method::Head,
    Method::Patch,
    Method::Other,
];

/// The path of an endpoint with an arbitrary rest.
fn path() -> impl Strategy<Value = String> {
    let known = prop::sample::select(endpoint::paths().collect::<Vec<_>>());
    let rest = prop_oneof![
        4 => "(web|db|n1|b1|any|critical|a/b|c)",
        2 => "[a-z/.%0-9:_]{0,8}",
        1 => "\\PC{0,6}",
    ];
    (known, rest).prop_map(|(known, rest)| format!("{known}{rest}"))
}

/// Known parameters with valid and invalid values.
fn query() -> impl Strategy<Value = String> {
    let name = prop::sample::select(&[
        "recurse",
        "keys",
        "raw",
        "separator",
        "cas",
        "flags",
        "acquire",
        "index",
        "wait",
        "stale",
        "consistent",
        "max_stale",
        "cached",
        "dc",
        "id",
        "address",
        "ns",
        "passing",
        "tag",
        "node-meta",
        "near",
        "filter",
        "enable",
        "reason",
        "note",
        "format",
        "pretty",
        "wan",
        "replace-existing-checks",
    ]);
    let value = prop_oneof![
        2 => "",
        2 => "[0-9]{1,21}",
        2 => "(true|false|5s|-1|1h|text|dc1|a:b|/|Node==n1|Status+!=+passing|ID+is+empty)",
        1 => "[%a-f0-9=+]{0,6}",
    ];
    let pair = (name, value).prop_map(|(name, value)| format!("{name}={value}"));
    prop::collection::vec(pair, 0..3).prop_map(|it| it.join("&"))
}

/// JSON that resembles a registration.
fn body() -> impl Strategy<Value = String> {
    let field = prop_oneof![
        4 => "\"(Node|Name|ID|Address|Status|Output|ServiceID|CheckID|Datacenter)\":\"(n1|b1|web|passing|x)\"",
        1 => "\"(Service|Check)\":\\{(\"(Service|Name|ID|TTL|Status)\":\"(web|10s|passing|b)\")?\\}",
        1 => "\"(Checks|Tags|Port|Meta|Weights|TTL|Foo)\":(null|1|\"10s\"|\\[\\]|\\{\\}|true)",
    ];
    let object = prop::collection::vec(field, 0..5).prop_map(|it| format!("{{{}}}", it.join(",")));
    prop_oneof![8 => object, 1 => "\\PC{0,12}", 1 => "[\\[{\"0-9,:]{0,12}"]
}

fn check(request: &Request<'_>, response: &Response) {
    let text = || String::from_utf8_lossy(&response.body);
    match response.content {
        Content::Json => {
            let parsed = serde_json::from_slice::<serde_json::Value>(&response.body);
            assert!(parsed.is_ok(), "{request:?} -> {}", text());
        }
        Content::None => assert!(response.body.is_empty(), "{request:?} -> {}", text()),
        Content::Text => assert!(!response.body.is_empty(), "{request:?} -> nothing"),
        Content::Html => assert!(response.body.ends_with(b"</html>"), "{request:?} -> {}", text()),
        Content::Raw | Content::Archive | Content::Events | Content::Style | Content::Script => {}
    }
}

proptest! {
    #[test]
    fn every_sequence_of_requests_gets_well_formed_responses(
        requests in prop::collection::vec((0..METHODS.len(), path(), query(), body()), 1..30),
    ) {
        let mut server = Server::default();
        for (method, path, query, body) in requests {
            let request = request(METHODS[method], &path, &query, body);
            check(&request, &server.answer(&request));
        }
    }

    #[test]
    fn any_path_query_and_body_get_a_well_formed_response(
        path in "\\PC*",
        query in "\\PC*",
        body in "\\PC*",
    ) {
        let mut server = Server::default();
        for method in METHODS {
            let request = request(method, &path, &query, body.clone());
            check(&request, &server.answer(&request));
        }
    }

    #[test]
    fn indented_json_has_the_same_content(
        registrations in prop::collection::vec(body(), 1..10),
        path in path(),
    ) {
        let mut server = Server::default();
        for body in registrations {
            for path in ["/v1/catalog/register", "/v1/agent/service/register"] {
                server.answer(&request(Method::Put, path, "", body.clone()));
            }
        }
        let compact = server.answer(&request(Method::Get, &path, "", String::new()));
        let pretty = server.answer(&request(Method::Get, &path, "pretty", String::new()));
        prop_assert_eq!((compact.status, compact.content), (pretty.status, pretty.content));
        if compact.content == Content::Json {
            let parse = |it: &Response| serde_json::from_slice::<serde_json::Value>(&it.body).unwrap();
            prop_assert_eq!(parse(&compact), parse(&pretty));
            prop_assert!(pretty.body.ends_with(b"\n"));
        }
    }
}
