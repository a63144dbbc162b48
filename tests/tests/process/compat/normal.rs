//! The text of an answer, without the parts that differ between two runs of the same agent.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;
use tribune_tests::agent::Response;

/// Names such as `$session` with their values.
pub(super) type Variables = BTreeMap<String, String>;

/// The status, the sorted headers and the body, each on one line.
pub(super) fn http(response: &Response, is_sorted: bool, variables: &Variables) -> String {
    let mut lines: Vec<_> = response.headers.iter().filter_map(|it| header(&it.0, &it.1)).collect();
    lines.sort();
    lines.insert(0, response.status.to_string());
    if response.header("content-type") == Some("application/json") {
        let mut json = serde_json::from_str(&text(response.text(), variables)).unwrap();
        fields(&mut json);
        if is_sorted && let Value::Array(rows) = &mut json {
            rows.sort_by_key(Value::to_string);
        }
        lines.push(format!("json {json}"));
    } else if response.body.starts_with(b"# HELP ") {
        lines.push("text \"<metrics>\"".to_owned());
    } else if !response.body.is_empty() {
        let body = text(&String::from_utf8_lossy(&response.body), variables);
        lines.push(format!("text {}", Value::from(body)));
    }
    lines.join("\n")
}

/// The status, the flags and the sorted records in the output of `dig`.
pub(super) fn dns(output: &str) -> String {
    let (mut head, mut records, mut section) = (Vec::new(), Vec::new(), String::new());
    for line in output.lines() {
        let mut words: Vec<_> = line.split_whitespace().collect();
        match words[..] {
            [.., "status:", status, "id:", _] => head.push(status.trim_end_matches(',')),
            [";;", "flags:", ..] => head.extend(line.split(';').nth(2).map(str::trim)),
            [";", "EDNS:", ..] => head.push(&line[2..]),
            [";;", name, "SECTION:"] => section = name.to_lowercase(),
            [] | [";" | ";;", ..] => {}
            _ => {
                if let [_, _, _, "SOA", _, _, serial, ..] = &mut words[..] {
                    *serial = "<time>";
                }
                records.push(format!("{section} {}", words.join(" ")));
            }
        }
    }
    assert!(!head.is_empty(), "no DNS response: {output}");
    records.sort();
    head.extend(records.iter().map(String::as_str));
    head.join("\n")
}

/// The JSON in the result of [`http`].
pub(super) fn json(answer: &str) -> Option<Value> {
    answer.split_once("\njson ").map(|it| serde_json::from_str(it.1).unwrap())
}

fn header(name: &str, value: &str) -> Option<String> {
    let value = match name {
        "connection" | "content-length" | "date" => return None,
        "x-consul-contenthash" => "<hash>",
        "x-consul-index" | "x-fencing-token" if value.parse().is_ok_and(|it: u64| 0 < it) => "1",
        _ => value,
    };
    Some(format!("{name}: {value}"))
}

fn text(text: &str, variables: &Variables) -> String {
    static PATTERNS: LazyLock<[(Regex, &str); 5]> = LazyLock::new(|| {
        [
            ("00000000-0000-0000-0000-00000000000([0-9])", "<built-in $1>"),
            ("11111111-2222-3333-4444-555555555555", "<unknown id>"),
            ("[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "<id>"),
            ("2[0-9-]{9}T[0-9:.]{8,}(Z|[+-][0-9:]{5})", "<time>"),
            ("(modify index|reset index:) [0-9]+", "$1 <index>"),
        ]
        .map(|(pattern, replacement)| (Regex::new(pattern).unwrap(), replacement))
    });
    let named = variables.iter().filter(|it| it.1.parse::<u64>().is_err());
    let text = named.fold(text.to_owned(), |text, (name, value)| text.replace(value, name));
    PATTERNS.iter().fold(text, |text, it| it.0.replace_all(&text, it.1).into_owned())
}

/// Replaces indexes, hashes and the version with values of the same type. Zero stays zero, and a key shows
/// whether it has changed since its creation.
fn fields(json: &mut Value) {
    let is_changed_key = json["Key"].is_string() && json["CreateIndex"] != json["ModifyIndex"];
    json.as_array_mut().into_iter().flatten().for_each(fields);
    for (name, value) in json.as_object_mut().into_iter().flatten() {
        let is_positive = value.as_u64().is_some_and(|it| 0 < it);
        let is_text = value.as_str().is_some_and(|it| !it.is_empty());
        match name.as_str() {
            "ModifyIndex" if is_positive && is_changed_key => *value = 2.into(),
            "CreateIndex" | "ModifyIndex" | "LastIndex" | "LastTerm" if is_positive => {
                *value = 1.into();
            }
            "Hash" | "ContentHash" if is_text => *value = "<hash>".into(),
            "Version" if is_text => *value = "<version>".into(),
            "TTLRemaining" if is_text => *value = "<duration>".into(),
            _ => fields(value),
        }
    }
}
