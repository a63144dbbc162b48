use super::path::invalid_escape;
use super::*;

fn find(method: Method, path: &str) -> Result<Found<'_>, Error> {
    Route::of(method, path).check(method, path)
}

/// The result of looking up a path, in one line.
fn show(path: &str) -> String {
    match find(Method::Get, path) {
        Ok(Found::Endpoint(route, rest)) => {
            format!("{} {:?}", route.path, String::from_utf8_lossy(&rest))
        }
        Ok(Found::Moved(to)) => format!("moved {to}"),
        Err(error) => format!("{} {error}", error.status()),
    }
}

#[test]
fn a_path_leads_to_an_endpoint_a_redirect_or_an_error() {
    let unknown = "404 Invalid URL path: not a recognized HTTP API endpoint";
    let cases = [
        ("/v1/kv/a", r#"/v1/kv/ "a""#),
        ("/v1/kv/", r#"/v1/kv/ """#),
        ("/v1/kv/a/b/", r#"/v1/kv/ "a/b/""#),
        ("/v1/%6bv/a", r#"/v1/kv/ "a""#),
        ("/v1/kv/a%2Fb%20c", r#"/v1/kv/ "a/b c""#),
        ("/v1/kv/u%C3%BC", r#"/v1/kv/ "uü""#),
        // Escaped, two slashes in a row are part of a key.
        ("/v1/kv/a%2F%2Fb", r#"/v1/kv/ "a//b""#),
        ("/v1/kv", "moved /v1/kv/"),
        ("/v1/kv//lead", "moved /v1/kv/lead"),
        ("/v1/kv/x/../y", "moved /v1/kv/y"),
        ("/v1/kv/./y/", "moved /v1/kv/y/"),
        ("/v1/kv/..", "moved /v1"),
        ("/../..", "moved /"),
        ("/v1/kv/..y", r#"/v1/kv/ "..y""#),
        ("/v1/kv/a%00b", UNPRINTABLE),
        ("/v1/kv/a%0Ab", UNPRINTABLE),
        ("/v1/kv/a%C2%A0b", UNPRINTABLE),
        ("/v1/kv/a%FFb", r#"/v1/kv/ "a�b""#),
        ("/v1/agent/service/register", r#"/v1/agent/service/register """#),
        ("/v1/agent/service/registered", r#"/v1/agent/service/ "registered""#),
        ("/v1/query", r#"/v1/query """#),
        ("/v1/query/", r#"/v1/query/ """#),
        ("/v1/catalog/nodes", r#"/v1/catalog/nodes """#),
        ("/v1/catalog/nodes/", unknown),
        ("/v1/nope", unknown),
        ("", unknown),
        ("*", unknown),
    ];
    for (path, want) in cases {
        assert_eq!(show(path), want, "{path}");
    }
}

/// A 404 would mean that the row does not exist: a client that gets no session would write without
/// its lock.
#[test]
fn an_endpoint_that_only_the_original_has_is_not_a_404() {
    let cases = [
        ("/v1/peering/a", "501 peering is not supported by this release of Tribune"),
        ("/v1/exported-services", "501 peering is not supported by this release of Tribune"),
        ("/v1/txns", "404 Invalid URL path: not a recognized HTTP API endpoint"),
    ];
    for (path, want) in cases {
        assert_eq!(show(path), want, "{path}");
    }
}

#[test]
fn without_access_control_its_endpoints_are_refused() {
    let all = all().filter(|it| it.1.starts_with("/v1/acl/"));
    for (method, path) in all.chain([(Method::Get, "/v1/agent/token/default")]) {
        let request = Request::new(method, path, "", Default::default());
        let plan =
            request.route().try_plan(&request, &Caller::UNRESTRICTED, &Context::new("dc1", "n1"));
        assert!(matches!(plan, Err(Error::NoAcl)), "{path}");
    }
}

#[test]
fn every_endpoint_can_be_reached() {
    for path in paths() {
        let request = if path.ends_with('/') { format!("{path}x") } else { path.to_owned() };
        let Ok(Found::Endpoint(found, _)) = find(Method::Get, &request) else {
            panic!("no endpoint at {request}")
        };
        assert_eq!(found.path, path, "its path must begin with the name of its module");
    }
}

#[test]
fn no_endpoint_is_listed_twice() {
    assert_eq!(std::collections::BTreeSet::from_iter(all()).len(), count());
}

#[test]
fn every_path_lists_its_methods() {
    let answer = |method, path| {
        let request = Request::new(method, path, "", Default::default());
        let mut context = Context::new("dc1", "n1");
        context.acl.mode = crate::acl::Mode::Enforcing;
        let Plan::Answer(response) =
            request.route().plan(&request, &Caller::UNRESTRICTED, &context)
        else {
            panic!("{path} has the method {method:?}")
        };
        response
    };
    for path in paths() {
        let (options, patch) = (answer(Method::Options, path), answer(Method::Patch, path));
        assert_eq!((options.status, options.headers[0].0), (200, "Allow"), "{path}");
        assert_eq!((patch.status, &patch.headers), (405, &options.headers), "{path}");
        assert_eq!(patch.body, "method PATCH not allowed");
    }
    assert_eq!(answer(Method::Options, "/v1/kv/a").headers[0].1, "OPTIONS,GET,PUT,DELETE");
}

#[test]
fn a_route_has_the_properties_of_its_endpoint_however_the_path_is_spelled() {
    for (method, path, kind, cached) in [
        (Method::Put, "/v1/kv/a/stream", Kind::Key, Some(Listing::Keys)),
        (Method::Put, "/v1/%6bv/a", Kind::Key, Some(Listing::Keys)),
        (Method::Post, "/v1/kv/a", Kind::Key, Some(Listing::Keys)),
        (Method::Get, "/v1/query/a/execute", Kind::General, Some(Listing::Execution)),
        (Method::Get, "/v1/query/a/explain", Kind::General, None),
        (Method::Get, "/v1/health/state/any", Kind::General, Some(Listing::Checks)),
        (Method::Options, "/ofrep/v1/evaluate/flags", Kind::Flags, None),
        (Method::Head, "/ui/dc1/kv/sign-in", Kind::Page, None),
        (Method::Post, "/ui/sign-out", Kind::SignOut, None),
        (Method::Get, "/v1/ui/sign-in", Kind::General, None),
    ] {
        let route = Route::of(method, path);
        assert_eq!(
            (route.kind, route.cached, route.may_block("")),
            (kind, cached, false),
            "{path}"
        );
    }
    assert!(Route::of(Method::Post, "/v1/acl/logi%6e").is_login);
}

#[test]
fn an_invalid_escape_is_found() {
    let cases = [
        ("/v1/kv/a%2Fb", None),
        ("/v1/kv/p%zz", Some("%zz")),
        ("/v1/kv/p%", Some("%")),
        ("/v1/kv/p%2", Some("%2")),
        ("/v1/kv/p%2ü", Some("%2ü")),
    ];
    for (path, want) in cases {
        assert_eq!(invalid_escape(path), want, "{path}");
    }
}

#[test]
fn a_plain_path_needs_no_other_check() {
    assert!(is_plain("/v1/kv/a b/c.d-e/"));
    for (a, b) in ('\0'..='\u{ff}').flat_map(|a| ['/', '.', 'a'].map(|b| (a, b))) {
        let path = format!("/v1/{a}{b}");
        let is_final = is_printable(path.as_bytes()) && clean(&path).is_none() && a != '%';
        assert!(is_final || !is_plain(&path), "{path}");
    }
}

const UNPRINTABLE: &str =
    "400 The path has a control character, an invisible character, or a space other than U+0020";

#[test]
fn a_blocking_query_is_recognised_with_either_separator() {
    let route = Route::of(Method::Get, "/v1/kv/a");
    for query in ["index=7", "raw&index=7", "raw;index=7"] {
        assert!(route.may_block(query), "{query}");
    }
    for query in ["", "index", "index=", "index=0;raw", "raw;windex=7"] {
        assert!(!route.may_block(query), "{query}");
    }
}
