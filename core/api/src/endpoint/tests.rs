use super::*;

/// The result of looking up a path, in one line.
fn show(path: &str) -> String {
    match find(Method::Get, path) {
        Ok(Found::Route(route, rest)) => {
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
    for path in ["/v1/acl/tokens", "/v1/agent/token/default"] {
        let request = Request::new(Method::Get, path, "", Default::default());
        let plan = plan(&request, &Caller::UNRESTRICTED, &Context::new("dc1", "n1"));
        assert!(matches!(plan, Err(Error::NoAcl)), "{path}");
    }
}

#[test]
fn every_endpoint_can_be_reached() {
    for path in paths() {
        let request = if path.ends_with('/') { format!("{path}x") } else { path.to_owned() };
        let Ok(Found::Route(found, _)) = find(Method::Get, &request) else {
            panic!("no endpoint at {request}")
        };
        assert_eq!(found.path, path, "its path must begin with the name of its module");
    }
}

#[test]
fn no_endpoint_is_listed_twice() {
    for (_, endpoints) in MODULES {
        for (n, (method, path, _)) in endpoints.iter().enumerate() {
            let twice = endpoints[..n].iter().any(|it| (it.0, it.1) == (*method, *path));
            assert!(!twice, "{method:?} {path}");
        }
    }
}

#[test]
fn every_path_lists_its_methods() {
    for path in paths() {
        let Ok(Found::Route(route, _)) = find(Method::Get, path) else {
            panic!("no endpoint at {path}")
        };
        let allow = [("Allow", route.allow())];
        let options = route.refuse(Method::Options);
        assert_eq!((options.status, &options.headers[..]), (200, &allow[..]), "{path}");
        let patch = route.refuse(Method::Patch);
        assert_eq!((patch.status, &patch.headers[..]), (405, &allow[..]), "{path}");
        assert_eq!(patch.body, "method PATCH not allowed");
    }
    let Ok(Found::Route(kv, _)) = find(Method::Get, "/v1/kv/a") else {
        panic!("no endpoint for keys")
    };
    assert_eq!(kv.allow(), "OPTIONS,GET,PUT,DELETE");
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
