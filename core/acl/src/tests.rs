//! Tables of cases, and a comparison with a naive model.

mod model;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use self::model::{Model, Rule};
use super::{Access, Permissions, PolicyError, Resource, Rules, Scope, Visibility};

fn permissions(policy: &str, default: Access) -> Permissions {
    Permissions::new(&Rules::parse(policy).unwrap(), default)
}

#[test]
fn a_repeated_name_keeps_all_its_rules() {
    let clean = r#"key_prefix "b" { policy = "deny" } key_prefix "" { policy = "write" }"#;
    let repeated = [
        r#"key_prefix = { "b" = { policy = "deny" } } key_prefix = { "" = { policy = "write" } }"#,
        r#"key_prefix "b" { policy = "deny" } key_prefix { "" { policy = "write" } }"#,
        r#"{"key_prefix": {"b": {"policy": "deny"}}, "key_prefix": {"": {"policy": "write"}}}"#,
        r#"{"key_prefix": {"b": {"policy": "deny"}, "b": {"policy": "write"}, "": {"policy": "write"}}}"#,
    ];
    for text in repeated {
        assert_eq!(Rules::parse(text), Rules::parse(clean), "{text}");
        assert!(Rules::had_other_meaning(text), "{text}");
    }
    assert!(!Rules::had_other_meaning(clean));
}

#[test]
fn case_empty_rules_and_last_commas_do_not_matter() {
    let clean = Rules::parse(r#"service "a" { policy = "write" }"#).unwrap();
    for text in [
        r#"Service "a" { Policy = "write" intentions = "" } operator = """#,
        r#"{"service": {"a": {"policy": "write",},}, "key": null}"#,
    ] {
        assert_eq!(Rules::parse(text), Ok(clean.clone()), "{text}");
    }
}

/// Decisions of the original for a policy, with access denied by default.
#[test]
fn the_most_specific_rule_decides() {
    use Access::{Deny, List, Read, Write};
    use Resource::{Acl, Agent, Key, Keyring, Node, Operator, Service, Session};

    let policy = r#"
        key_prefix "a/" { policy = "read" }
        key "a/w" { policy = "write" }
        key_prefix "a/hidden/" { policy = "deny" }
        key "a/hidden/x" { policy = "READ" }
        key_prefix "l/" { policy = "list" }
        node_prefix "" { policy = "read" }
        service "Web" { policy = "write" }
        service_prefix "web-" { policy = "deny" }
        session_prefix "" { policy = "write" }
        agent_prefix "" { policy = "read" }
        operator = "read"
    "#;
    let permissions = permissions(policy, Deny);
    let cases = [
        (Key, "a/x", Read),
        (Key, "a/w", Write),
        (Key, "a/w/x", Read),
        (Key, "a/hidden/", Deny),
        (Key, "a/hidden/x", Read),
        (Key, "a/hidden/xy", Deny),
        (Key, "a/hidde", Read),
        (Key, "a", Deny),
        (Key, "A/x", Deny),
        (Key, "l/1", List),
        (Key, "", Deny),
        (Node, "n1", Read),
        (Node, "", Read),
        (Service, "web", Write),
        (Service, "WEB", Write),
        (Service, "web2", Deny),
        (Service, "WEB-1", Deny),
        (Session, "n1", Write),
        (Agent, "n1", Read),
        (Operator, "", Read),
        (Keyring, "", Deny),
        (Acl, "", Deny),
    ];
    for (resource, name, want) in cases {
        assert_eq!(permissions.access(resource, name.as_bytes()), want, "{resource:?} {name:?}");
    }
}

#[test]
fn a_tree_of_keys_has_the_access_of_its_narrowest_rules() {
    let policy = r#"
        key_prefix "app/" { policy = "write" }
        key "app/one/secret" { policy = "read" }
        key_prefix "app/two" { policy = "write" }
    "#;
    let permissions = permissions(policy, Access::Deny);
    let cases = [
        ("", Access::Deny, Access::Write),
        ("ap", Access::Deny, Access::Write),
        ("app/", Access::Read, Access::Write),
        ("app/one", Access::Read, Access::Write),
        ("app/one/secret", Access::Read, Access::Write),
        ("app/one/secret/", Access::Write, Access::Write),
        ("app/two", Access::Write, Access::Write),
        ("app/three", Access::Write, Access::Write),
        ("other", Access::Deny, Access::Deny),
    ];
    for (prefix, least, most) in cases {
        let found = [Permissions::least, Permissions::most]
            .map(|it| it(&permissions, Resource::Key, prefix.as_bytes()));
        assert_eq!(found, [least, most], "{prefix:?}");
    }
}

/// Otherwise, all callers could change the rules of a cluster that permits access by default.
#[test]
fn the_default_policy_never_permits_access_to_the_rules() {
    let open = permissions("", Access::Write);
    for (name, resource) in Resource::ALL {
        let want = if resource == Resource::Acl { Access::Deny } else { Access::Write };
        assert_eq!(open.access(resource, b"x"), want, "{name}");
    }
    let operator = permissions(r#"operator = "read" mesh = "deny""#, Access::Write);
    assert_eq!(operator.access(Resource::Peering, b""), Access::Read);
    assert_eq!(operator.access(Resource::Mesh, b""), Access::Deny);
}

#[test]
fn an_identity_is_a_set_of_rules() {
    let policy = r#"
        service "web" { policy = "write" }
        service "web-sidecar-proxy" { policy = "write" }
        service_prefix "" { policy = "read" }
        node_prefix "" { policy = "read" }
    "#;
    assert_eq!(Rules::of_service("Web"), Rules::parse(policy).unwrap());
    let policy = r#"node "n1" { policy = "write" } service_prefix "" { policy = "read" }"#;
    assert_eq!(Rules::of_node("n1"), Rules::parse(policy).unwrap());
}

#[test]
fn a_policy_can_be_hcl_or_json() {
    let hcl = r#"
        key "a" { policy = "read" }
        key "a" { policy = "deny" }
        key "b" { policy = "write" }
        service_prefix "" { policy = "write" intentions = "read" }
        acl = "read"
    "#;
    let objects = r#"{
        "key": { "a": { "policy": "deny" }, "b": { "policy": "write" } },
        "service_prefix": { "": { "policy": "write", "intentions": "read" } },
        "acl": "read"
    }"#;
    let lists = r#"{
        "key": [{ "a": [{ "policy": "read" }, { "policy": "deny" }] }, { "b": { "policy": "write" } }],
        "service_prefix": [{ "": [{ "policy": "write" }] }],
        "acl": "read"
    }"#;
    let rules = Rules::parse(hcl);
    assert_eq!(Rules::parse(objects), rules);
    assert_eq!(Rules::parse(lists), rules);
    assert_eq!(Rules::parse(""), Ok(Rules::default()));
}

#[test]
fn a_rule_that_would_be_ignored_is_an_error() {
    let cases = [
        (r#"key_prefx "" { policy = "deny" }"#, "unknown name 'key_prefx'"),
        (r#"operator_prefix "" { policy = "deny" }"#, "unknown name 'operator_prefix'"),
        (r#"key "a" { polcy = "deny" }"#, "unknown name 'polcy'"),
        (r#"namespace "a" { }"#, "'namespace' is a Consul Enterprise feature"),
        (r#"namespace_prefix "a" { }"#, "'namespace_prefix' is a Consul Enterprise feature"),
        (r#"key "a" { policy = "read" sentinel { } }"#, "'sentinel' is a Consul Enterprise"),
        (r#"key "a" { policy = "zz" }"#, "'a': expected deny, read, list or write, found \"zz\""),
        (r#"key "a" { }"#, "'a': expected deny, read, list or write, found null"),
        (r#"service "a" { policy = "list" }"#, "expected deny, read or write, found \"list\""),
        (r#"service "a" { policy = "read" intentions = 1 }"#, "Invalid intentions policy"),
        (r#"key { policy = "read" }"#, "expected key \"name\" { policy"),
        (r#"key = "read""#, "expected key \"name\" { policy"),
        (r#"operator "" { policy = "read" }"#, "Invalid operator policy"),
        ("key", "Failed to parse ACL rules: line 1, column 4"),
    ];
    for (policy, want) in cases {
        let error = Rules::parse(policy).unwrap_err().to_string();
        assert!(error.contains(want), "{policy}: {error}");
    }
    assert!(matches!(Rules::parse("{"), Err(PolicyError::Syntax(_))));
}

#[test]
fn a_row_is_visible_if_its_name_can_be_read() {
    let permissions = permissions(r#"key_prefix "a/" { policy = "list" }"#, Access::Deny);
    let filtered = Visibility::Filtered(permissions);
    let sees = |it: &Visibility, key: &[u8]| it.permits(Resource::Key, key, Access::Read);
    assert!(sees(&filtered, b"a/1"));
    assert!(!sees(&filtered, b"b/1"));
    assert!(sees(&Visibility::All, b"b/1"));
}

fn access() -> impl Strategy<Value = Access> {
    select(vec![Access::Deny, Access::Read, Access::List, Access::Write])
}

/// Short names of few letters, so that many of them are equal or prefixes of each other.
fn rule() -> impl Strategy<Value = Rule> {
    let resource = select(Resource::ALL.map(|it| it.1).to_vec());
    let scope = select(vec![Scope::Exact, Scope::Prefix]);
    (resource, "[abB]{0,4}", scope, access()).prop_map(|(resource, name, scope, access)| {
        if resource.is_named() {
            (resource, name.into_bytes(), scope, access)
        } else {
            (resource, Vec::new(), Scope::Exact, access)
        }
    })
}

fn merged(all: &[Rule]) -> Rules {
    let mut rules = Rules::default();
    for (resource, name, scope, access) in all {
        rules.add(*resource, name, *scope, *access);
    }
    rules
}

fn compile(model: &Model) -> Permissions {
    Permissions::new(&merged(&model.rules), model.default)
}

proptest! {
    #[test]
    fn decisions_agree_with_the_model(
        parts in vec(vec(rule(), 0..60), 1..4),
        open: bool,
        names in vec("[abB]{0,5}", 20),
    ) {
        let default = if open { Access::Write } else { Access::Deny };
        let model = Model { rules: parts.concat(), default };
        let base = Permissions::new(&merged(&parts[0]), default);
        let permissions = parts[1..].iter().fold(base, |base, it| base.extended(&merged(it)));
        for ((_, resource), name) in Resource::ALL.iter().flat_map(|it| names.iter().map(move |name| (it, name))) {
            let name = name.as_bytes();
            let access = permissions.access(*resource, name);
            prop_assert_eq!(access, model.access(*resource, name), "{:?} {:?}", resource, name);
            let below = model.below(*resource, name);
            let extremes = (permissions.least(*resource, name), permissions.most(*resource, name));
            let want = (*below.iter().min().unwrap(), *below.iter().max().unwrap());
            prop_assert_eq!(extremes, want, "below {:?} {:?}", resource, name);
        }
    }

    #[test]
    fn the_order_of_rules_does_not_matter(rules in vec(rule(), 0..20).prop_shuffle()) {
        let model = Model { rules, default: Access::Deny };
        let mut sorted = model.clone();
        sorted.rules.sort();
        prop_assert_eq!(compile(&model), compile(&sorted));
    }

    #[test]
    fn another_deny_permits_nothing_more(
        rules in vec(rule(), 0..20),
        denied in rule(),
        names in vec("[abB]{0,5}", 20),
    ) {
        let mut model = Model { rules, default: Access::Write };
        let before = compile(&model);
        model.rules.push((denied.0, denied.1, denied.2, Access::Deny));
        let after = compile(&model);
        for name in &names {
            let [before, after] = [&before, &after].map(|it| it.access(denied.0, name.as_bytes()));
            prop_assert!(after <= before, "{name:?}: {after:?} after {before:?}");
        }
    }
}

/// Budget: 100 ns for a decision by 100 rules.
///
/// `cargo test --release -p tribune-acl -- --ignored --nocapture`
#[test]
#[ignore = "a measurement"]
#[allow(
    clippy::print_stdout,
    clippy::disallowed_types,
    reason = "this test measures and prints times"
)]
fn a_decision_by_a_hundred_rules_takes_less_than_100_ns() {
    use std::hint::black_box;

    for count in [10, 100, 1_000] {
        let name = |n: usize| format!("team-{}/service-{n}/settings", n % 7);
        let mut rules = Rules::default();
        for n in 0..count {
            let scope = if n % 3 == 0 { Scope::Exact } else { Scope::Prefix };
            rules.add(Resource::Key, name(n).as_bytes(), scope, Access::Read);
        }
        let permissions = Permissions::new(&rules, Access::Deny);
        let names: Vec<_> = (0..count).map(|n| name(n) + &"/x".repeat(n % 2)).collect();
        let (start, rounds) = (std::time::Instant::now(), 2_000_000 / count);
        for name in (0..rounds).flat_map(|_| &names) {
            black_box(permissions.access(Resource::Key, black_box(name.as_bytes())));
        }
        let each = start.elapsed().as_nanos() as usize / (rounds * count);
        println!("{count} rules: {each} ns");
        assert!(count != 100 || each < 100, "a decision by 100 rules took {each} ns");
    }
}
