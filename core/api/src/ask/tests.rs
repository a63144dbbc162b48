use bytes::Bytes;

use super::*;
use crate::wire::http::Method;

/// Calls `test` with a request that has these parameters.
fn with<T>(query: &str, context: &Context, test: impl FnOnce(&Ask<'_>) -> T) -> T {
    let request = Request::new(Method::Get, "/", query, Bytes::new());
    test(&Ask::new(&request, &Caller::UNRESTRICTED, context, Cow::Borrowed(b"")))
}

fn context() -> Context {
    Context::new("dc1", "n1")
}

#[test]
fn names_and_values_of_parameters_are_decoded() {
    let cases = [
        ("a", &["1"][..]),
        ("b", &[""]),
        ("c", &["/ x", "y%"]),
        ("d", &["z"]),
        ("e", &["\u{fffd}"]),
        ("none", &[]),
    ];
    with("a=1&&b&c=%2F+x&c=y%&%64=z&=nameless&e=%FF", &context(), |ask| {
        for (name, want) in cases {
            assert_eq!(ask.params(name).collect::<Vec<_>>(), want, "{name}");
            assert_eq!(ask.has(name), !want.is_empty(), "{name}");
        }
    });
}

#[test]
fn parameters_choose_the_consistency() {
    let secs = Duration::from_secs;
    let fresh = |consistency, max_stale| Ok(Freshness { consistency, max_stale });
    let bad = |text: &'static str| Err(Error::bad(text));
    let cases = [
        ("", fresh(Consistency::Default, None)),
        ("pretty", fresh(Consistency::Default, None)),
        ("leader", fresh(Consistency::Default, None)),
        ("stale", fresh(Consistency::Stale, None)),
        // Presence counts, not the value.
        ("stale=false", fresh(Consistency::Stale, None)),
        ("consistent", fresh(Consistency::Consistent, None)),
        ("cached", fresh(Consistency::Default, None)),
        ("max_stale=5s", fresh(Consistency::Stale, Some(secs(5)))),
        ("max_stale=0s", fresh(Consistency::Default, None)),
        ("max_stale=-1s", fresh(Consistency::Default, None)),
        ("max_stale=x", bad("Invalid max_stale value \"x\"")),
        ("stale&consistent", bad("Cannot specify ?stale with ?consistent, conflicting semantics.")),
        (
            "cached&consistent",
            bad("Cannot specify ?cached with ?consistent, conflicting semantics."),
        ),
    ];
    for (query, want) in cases {
        assert_eq!(with(query, &context(), |it| it.freshness(true)), want, "{query}");
    }
}

#[test]
fn only_service_discovery_has_a_limit_on_staleness() {
    let want = Freshness { consistency: Consistency::Stale, max_stale: None };
    assert_eq!(with("max_stale=5s", &context(), |it| it.freshness(false)), Ok(want));
}

#[test]
fn the_configured_staleness_applies_to_service_discovery_without_an_explicit_consistency() {
    let five = Duration::from_secs(5);
    let context = Context { discovery_max_stale: five, ..context() };
    let cases = [
        ("", true, Consistency::Stale, Some(five)),
        ("", false, Consistency::Default, None),
        ("leader", true, Consistency::Default, None),
        ("consistent", true, Consistency::Consistent, None),
        ("max_stale=1s", true, Consistency::Stale, Some(Duration::from_secs(1))),
    ];
    for (query, is_discovery, consistency, max_stale) in cases {
        let got = with(query, &context, |it| it.freshness(is_discovery));
        assert_eq!(got, Ok(Freshness { consistency, max_stale }), "{query} {is_discovery}");
    }
}

#[test]
fn the_wait_has_a_default_and_a_maximum() {
    let secs = Duration::from_secs;
    let cases = [
        ("", Ok((Index(0), secs(300)))),
        ("index=7", Ok((Index(7), secs(300)))),
        ("index=7&wait=10s", Ok((Index(7), secs(10)))),
        ("index=7&wait=1h", Ok((Index(7), secs(600)))),
        ("wait=0s", Ok((Index(0), secs(300)))),
        ("wait=-5s", Ok((Index(0), secs(300)))),
        ("index=&wait=", Ok((Index(0), secs(300)))),
        ("index=18446744073709551615", Ok((Index(u64::MAX), secs(300)))),
        ("index=18446744073709551616", Err(Error::bad("Invalid index"))),
        ("index=-1", Err(Error::bad("Invalid index"))),
        ("index=+1", Err(Error::bad("Invalid index"))),
        ("wait=5", Err(Error::bad("Invalid wait time"))),
        ("wait=abc", Err(Error::bad("Invalid wait time"))),
    ];
    for (query, want) in cases {
        assert_eq!(with(query, &context(), |it| it.waiting()), want, "{query}");
    }
}

#[test]
fn an_invalid_number_has_the_error_message_of_the_original() {
    let cases = [
        ("0", Ok(0)),
        ("18446744073709551615", Ok(u64::MAX)),
        ("", Err("strconv.ParseUint: parsing \"\": invalid syntax")),
        ("-1", Err("strconv.ParseUint: parsing \"-1\": invalid syntax")),
        ("+1", Err("strconv.ParseUint: parsing \"+1\": invalid syntax")),
        (
            "18446744073709551616",
            Err("strconv.ParseUint: parsing \"18446744073709551616\": value out of range"),
        ),
    ];
    for (text, want) in cases {
        assert_eq!(parse_u64(text), want.map_err(Error::bad), "{text}");
    }
}

#[test]
fn only_the_default_namespace_and_partition_are_accepted() {
    let refused =
        |query| with(query, &context(), |it| it.refuse_enterprise()).map_err(|it| it.to_string());
    assert_eq!(refused("ns=&partition=default"), Ok(()));
    let text = "Bad request: Invalid query parameter: \"ns\" - Namespaces are a Consul Enterprise \
                feature";
    assert_eq!(refused("ns=team"), Err(text.to_owned()));
    assert!(refused("partition=p").is_err());
}

#[test]
fn a_selection_contains_the_metadata_and_the_near_node() {
    let want = Selection {
        wan_addresses: false,
        route: Default::default(),
        node_meta: vec![("a".into(), "b:c".into()), ("bare".into(), String::new())],
        near: Some("n1".into()),
        filter: None,
        preferred_zone: None,
    };
    let query = "node-meta=a:b:c&node-meta=bare&near=_agent";
    assert_eq!(with(query, &context(), |it| it.selection(Rows::Nodes)), Ok(want));
}

#[test]
fn the_datacenter_in_the_body_takes_precedence_over_the_parameter() {
    let target = |query: &str, body: &str| {
        with(query, &context(), |ask| match ask.other_datacenter(body) {
            Some(Plan::Remote(remote)) => remote.datacenter,
            Some(other) => panic!("{other:?}"),
            None => "here".to_owned(),
        })
    };
    assert_eq!(target("", ""), "here");
    assert_eq!(target("dc=", ""), "here");
    assert_eq!(target("dc=dc1", ""), "here");
    assert_eq!(target("dc=dc2", ""), "dc2");
    assert_eq!(target("dc=dc2", "dc1"), "here");
    assert_eq!(target("dc=dc2", "dc3"), "dc3");
}

#[test]
fn near_agent_means_the_agent_that_received_the_request_first() {
    for (agent, want) in [(None, "n1"), (Some("c1"), "c1")] {
        let request = Request::new(Method::Get, "/", "near=%5Fagent&tag=_agent", Bytes::new());
        let (request, context) = (Request { agent, ..request }, context());
        assert_eq!(
            Ask::new(&request, &Caller::UNRESTRICTED, &context, Cow::Borrowed(b"")).near(),
            Some(want)
        );
    }
}
