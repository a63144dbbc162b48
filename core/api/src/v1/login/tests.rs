//! Configurations, claims and binding rules. The limits of times are those measured with the original.

use serde_json::{Value, json};
use tribune_base::time::WallTime;
use tribune_state::acl::BindingRule;

use super::{Claims, Config};
use crate::v1::acl::Settings;
use crate::wire::error::Error;

fn config(more: &str) -> Result<Config, Error> {
    let mut config = json!({
        "JWKSURL": "https://issuer/keys",
        "ClaimMappings": { "sub": "app", "/a/b": "b" },
        "ListClaimMappings": { "groups": "groups" },
    });
    config.as_object_mut().unwrap().append(object(more).as_object_mut().unwrap());
    Config::parse("jwt", &config, &Settings::default()).map(|it| it.0)
}

fn object(hcl: &str) -> Value {
    tribune_base::hcl::parse(hcl, tribune_base::hcl::Format::Hcl).unwrap()
}

/// Checks a payload at second 1000.
fn check(more: &str, payload: &str) -> Result<Claims, String> {
    let Ok(Config::Jwt(_, rules)) = config(more) else { panic!("{more} is invalid") };
    rules.check(&object(payload), WallTime(1_000_000))
}

fn rule(kind: &str, name: &str, selector: &str) -> BindingRule {
    BindingRule {
        bind_type: kind.into(),
        bind_name: name.into(),
        selector: selector.into(),
        ..BindingRule::default()
    }
}

#[test]
fn a_configuration_that_would_weaken_a_method_is_refused() {
    for (more, want) in [
        (r#"BoundAudience = "a""#, "unknown field"),
        (r#"JWTSupportedAlgs = ["HS256"]"#, "Invalid supported algorithm"),
        (r#"JWKSURL = "http://issuer""#, "must be an https URL"),
        (r#"JWKSURL = "http://localhost:1@issuer""#, "must be an https URL"),
        (r#"JWKSCACert = "ca.pem""#, "not a certificate"),
        (r#"OIDCDiscoveryURL = "https://a""#, "exactly one of"),
        (
            r#"JWKSURL = "" JWTValidationPubKeys = "-----BEGIN PUBLIC KEY-----MAUA-----END ""#,
            "error parsing",
        ),
        (r#"ClaimMappings { a = "x" b = "x" }"#, "multiple mappings"),
    ] {
        let error = config(more).unwrap_err().to_string();
        assert!(error.contains(want), "{more}: {error}");
    }
}

#[test]
fn a_jwt_needs_the_right_times_issuer_and_audience() {
    for (more, valid, invalid) in [
        ("", "exp = 950", "exp = 930"),
        ("", "exp = 1200", "exp = 1220"),
        ("", "iat = 800", "iat = 780"),
        ("", "nbf = 1050", "nbf = 1070"),
        ("", "iat = 1 exp = 9999", ""),
        ("", "iat = 999", r#"iat = 999 exp = "1""#),
        ("", "iat = 999 aud = []", r#"iat = 999 aud = "a""#),
        ("", "iat = 999 a { b = 1 }", "iat = 999 a { b = [1] }"),
        ("ClockSkewLeeway = -1", "exp = 1001", "exp = 999"),
        (r#"BoundIssuer = "i""#, r#"iat = 999 iss = "i""#, "iat = 999"),
        (r#"BoundAudiences = "a""#, r#"iat = 999 aud = ["b", "a"]"#, "iat = 999"),
        (
            r#"JWKSURL = "" OIDCDiscoveryURL = "https://a""#,
            r#"iat = 999 iss = "https://a""#,
            "iat = 999",
        ),
    ] {
        assert!(check(more, valid).is_ok(), "{valid}");
        assert!(check(more, invalid).is_err(), "{invalid}");
    }
}

#[test]
fn a_rule_may_use_only_the_fields_of_its_method() {
    let config = config("").unwrap();
    config.check_rule(&rule("node", "a-${ value.app }", "x in list.groups")).unwrap();
    config.check_rule(&rule("role", "a", "value.later == a")).unwrap();
    for rule in [
        rule("service", "${list.groups}", ""),
        rule("service", "${value.app", ""),
        rule("service", "a", "app != db"),
        rule("service", "a", "list.groups == a"),
        rule("role", "a b", ""),
        rule("templated-policy", "builtin/service", ""),
        rule("other", "a", ""),
    ] {
        assert!(config.check_rule(&rule).is_err(), "{rule:?}");
    }
}

#[test]
fn matching_rules_grant_each_name_once_and_claims_cannot_inject_one() {
    let rules = [
        &rule("service", "${value.app}", ""),
        &rule("service", "web", "dev in list.groups"),
        &rule("service", "db", "admin in list.groups"),
        &rule("service", "old", "not value.removed == a"),
    ];
    let services = |subject: &str| {
        let mut claims = check("", r#"iat = 999 groups = "dev""#).unwrap();
        claims.values.insert("value.app".to_owned(), subject.to_owned());
        claims
            .grants(&rules, "dc1")
            .map(|it| it.services.into_iter().map(|it| it.name).collect::<Vec<_>>())
    };
    assert_eq!(services("Web").unwrap(), ["web"]);
    assert_eq!(services("api").unwrap(), ["api", "web"]);
    for subject in ["", "a\" {}", "a${value.b}", "\u{212a}ey"] {
        assert!(services(subject).is_err(), "{subject}");
    }
}

#[test]
fn no_grant_depends_on_a_claim_that_the_issuer_withholds() {
    let claims =
        check("", r#"iat = 999 sub = "web" _claim_names { groups = "s" a = "s" }"#).unwrap();
    let count = |name, selector| {
        claims.grants(&[&rule("service", name, selector)], "dc1").map(|it| it.services.len())
    };
    for (selector, want) in [
        ("guests not in list.groups", 0),
        ("list.groups is empty", 0),
        ("value.b != x and value.app == web", 0),
        ("b not in value", 0),
        ("not (guests in list.groups or value.app == db)", 0),
        ("not (guests in list.groups and value.app == db)", 1),
        ("admins in list.groups or value.app == web", 1),
        ("", 1),
    ] {
        assert_eq!(count("${value.app}", selector), Ok(want), "{selector}");
    }
    assert_eq!(count("web${value.b}", ""), Ok(0));
    assert!(claims.require_all().unwrap_err().contains("withholds the claim"));
}
