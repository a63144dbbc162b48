//! The differences that concern many vectors. Each rule undoes one of them in Tribune's answer.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::normal;
use super::recorder::{RETURNS_UNCHANGED, summary};

/// The names of the rules that turn Tribune's answer into Consul's. `None` if a difference remains.
pub(super) fn explain(consul: &str, own: &str) -> Option<Vec<&'static str>> {
    let (mut own, mut names) = (own.to_owned(), Vec::new());
    for (name, rule) in ALL {
        if own != consul
            && let Some(undone) = rule(consul, &own).filter(|it| *it != own)
        {
            own = undone;
            names.push(*name);
        }
    }
    (own == consul).then_some(names)
}

/// Takes Consul's answer and Tribune's. Returns `None` if it does not apply.
type Rule = fn(&str, &str) -> Option<String>;

pub(super) const ALL: &[(&str, Rule)] = &[
    (ADDITIONS, additions),
    ("Status 400", |consul, own| {
        consul.starts_with("500").then_some(format!("500{}", own.strip_prefix("400")?))
    }),
    ("Reasons for denials", denial),
    ("Errors without an index", read_headers),
    ("No needless responses", silence),
];

pub(super) const ADDITIONS: &str = "Additions";

pub(super) const ADDED_HEADERS: &[&str] = &[
    "Vary",
    "X-Consul-Default-ACL-Policy",
    "X-Consul-Effective-Consistency",
    "X-Consul-Index",
    "X-Consul-KnownLeader",
    "X-Consul-LastContact",
    "X-Consul-Results-Filtered-By-ACLs",
    "X-Fencing-Token",
    "X-Unchanged",
];

pub(super) const ADDED_FIELDS: &[&str] =
    &["Datacenter", "ExposedPort", "LastIndex", "PeerName", "TTLRemaining", "TransparentProxy"];

fn additions(consul: &str, own: &str) -> Option<String> {
    let is_added = |name: &str| {
        ADDED_HEADERS.iter().any(|it| it.eq_ignore_ascii_case(name)) && !consul.contains(name)
    };
    let is_empty = consul.starts_with("NOERROR")
        && !consul.contains("\nanswer ")
        && !consul.contains("\nauthority ");
    let lines = own.lines().filter_map(|line| match line.split_once([':', ' ']) {
        Some((name, _)) if is_added(name) => None,
        Some(("authority", record)) if is_empty && record.contains(" SOA ") => None,
        Some(("content-type", _)) if !consul.contains("charset") => {
            Some(line.replace("; charset=utf-8", ""))
        }
        Some(("json", _)) => {
            let mut json = normal::json(own)?;
            remove_added(&normal::json(consul).unwrap_or_default(), &mut json);
            Some(format!("json {json}"))
        }
        _ => Some(line.to_owned()),
    });
    Some(lines.collect::<Vec<_>>().join("\n"))
}

fn remove_added(consul: &Value, own: &mut Value) {
    if let Value::Object(fields) = own {
        fields
            .retain(|name, _| consul.get(name).is_some() || !ADDED_FIELDS.contains(&name.as_str()));
        fields.iter_mut().for_each(|(name, it)| remove_added(&consul[name], it));
    }
    for (n, it) in own.as_array_mut().into_iter().flatten().enumerate() {
        remove_added(&consul[n], it);
    }
}

/// If Consul names the missing permission too, it has to be the same.
fn denial(consul: &str, own: &str) -> Option<String> {
    static REASON: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#": token with AccessorID '.+?' lacks permission '(.+?)'(?: on \\"(.*?)\\")?"#)
            .unwrap()
    });
    let reason = if consul.contains("denied: Missing") { ": Missing $1 on $2" } else { "" };
    Some(REASON.replace_all(own, reason).into_owned())
}

/// Not for the status 404, because clients wait for absent rows with its index.
fn read_headers(consul: &str, own: &str) -> Option<String> {
    let names = ["x-consul-index", "x-consul-knownleader", "x-consul-lastcontact"];
    let rest = consul.lines().filter(|line| !names.iter().any(|it| line.starts_with(it)));
    let is_error = ["403", "409", "500"].iter().any(|it| consul.starts_with(it));
    (is_error && rest.eq(own.lines())).then(|| consul.to_owned())
}

fn silence(consul: &str, own: &str) -> Option<String> {
    let is_excused = |line: &str| repeated(line).is_some_and(may_be_silent) && !own.contains(line);
    let needed = consul.lines().filter(|it| !is_excused(it));
    (summary(&needed.collect::<Vec<_>>()) == own).then(|| consul.to_owned())
}

/// Whether a blocking query shows its rows whole. If its answer is the same, the write was to other rows.
pub(super) fn may_be_silent(target: &str) -> bool {
    !target.contains('?') && !target.ends_with("/services")
}

/// Removes the repeated answers that only Tribune sends, because it watches more rows for these queries than Consul.
/// On a slow machine they go unnoticed, so no rule counts them.
pub(super) fn without_further_responses(consul: &str, own: &str) -> String {
    let is_wider =
        |target: &str| ["?node-meta=", "?tag=", "/shop,dev/"].iter().any(|it| target.contains(it));
    let is_further =
        |line: &&str| repeated(line).is_some_and(is_wider) && !consul.lines().any(|it| it == *line);
    summary(&own.lines().filter(|it| !is_further(it)).collect::<Vec<_>>())
}

/// The target of a blocking query that has returned the same answer.
fn repeated(line: &str) -> Option<&str> {
    Some(line.strip_suffix(RETURNS_UNCHANGED)?.trim_end())
}

#[test]
fn no_rule_hides_a_difference_that_breaks_clients() {
    let cases = [
        ("200\njson {\"A\":1}", "200\njson {\"A\":1,\"B\":1}"),
        ("200\njson {\"LastIndex\":1}", "200\njson {}"),
        ("200\njson {\"LastIndex\":1}", "200\njson {\"LastIndex\":0}"),
        ("200\nx-consul-index: 1", "200"),
        ("404\nx-consul-index: 1", "404"),
        ("500\ntext \"a\"", "400\ntext \"b\""),
        ("400", "500"),
        ("200", "400"),
        ("/v1/kv/a returns the new answer", "waits"),
        ("/v1/kv/a/?recurse returns the same answer", "waits"),
        ("/v1/catalog/services returns the same answer", "waits"),
        ("waits", "/v1/kv/a returns the same answer"),
    ];
    for (consul, own) in cases {
        assert_eq!(explain(consul, own), None, "{consul} and {own}");
    }
}
