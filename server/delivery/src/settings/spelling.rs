//! Brings the spellings that the originals accept into one form, and merges files.

use serde_json::{Map, Value, json};
use tribune_base::hcl;

use super::block::items;

/// The blocks that may be repeated.
const BLOCKS: [&str; 3] = ["template", "prefix", "service"];

/// The lists that may be one text with commas.
const LISTS: [&str; 7] = [
    "custom",
    "allowlist",
    "denylist",
    "whitelist",
    "blacklist",
    "function_denylist",
    "function_blacklist",
];

/// The modes that a decimal number may stand for, although its digits could be octal.
const USUAL_MODES: [u64; 15] = [
    0o400, 0o500, 0o550, 0o555, 0o640, 0o644, 0o660, 0o664, 0o711, 0o740, 0o770, 0o771, 0o775,
    0o777, 0,
];

/// Adds a later file with this text, or the flags, to `all`.
pub(super) fn add(
    all: &mut Map<String, Value>,
    more: Map<String, Value>,
    text: &str,
) -> Result<(), String> {
    for (name, value) in regular(more, text)? {
        let (block, value) = match name.as_str() {
            "consul" if value.is_string() => ("consul", json!({ "address": value })),
            "auth" | "ssl" | "token" => ("consul", json!({ &name: value })),
            "retry" => ("consul", json!({ "retry": { "backoff": value, "max_backoff": value } })),
            "splay" => ("exec", json!({ "splay": value })),
            other => (other, value),
        };
        merge(all, block.to_owned(), value);
    }
    Ok(())
}

/// Writes names in lower case, lists as arrays, and other blocks as one object.
fn regular(members: Map<String, Value>, text: &str) -> Result<Map<String, Value>, String> {
    let inner = |value| {
        let Value::Object(members) = value else { return Ok(value) };
        regular(members, text).map(Value::Object)
    };
    let mut all = Map::new();
    for (name, value) in members {
        let name = name.to_lowercase();
        if let Some(number) = value.as_u64().filter(|it| name == "perms" && lacks_zero(*it, text)) {
            return Err(format!(
                "template.perms: expected an octal mode such as \"0{number}\", but {number} is decimal"
            ));
        }
        let value = if BLOCKS.contains(&&*name) {
            items(value).into_iter().map(inner).collect::<Result<_, _>>()?
        } else if LISTS.contains(&&*name) {
            list(&name, value)
        } else {
            inner(hcl::one_block(value))?
        };
        merge(&mut all, name, value);
    }
    Ok(all)
}

/// Whether a mode looks like an octal one without its 0. After parsing, only the text tells 400 from 0620.
fn lacks_zero(mode: u64, text: &str) -> bool {
    let is_written = text.split(|it: char| !it.is_ascii_digit()).any(|it| it == mode.to_string());
    is_written && !mode.to_string().contains(['8', '9']) && !USUAL_MODES.contains(&mode)
}

fn list(name: &str, value: Value) -> Value {
    let Some(text) = value.as_str() else { return items(value).into() };
    let parts = text.split(',').filter(|it| !it.is_empty());
    match name {
        "custom" if parts.clone().all(|it| it.contains('=')) => parts.collect(),
        "custom" => json!([text]),
        _ => parts.map(str::trim).collect(),
    }
}

fn merge(all: &mut Map<String, Value>, name: String, value: Value) {
    let is_list = BLOCKS.contains(&&*name) || LISTS.contains(&&*name);
    match (all.entry(name).or_insert(Value::Null), value) {
        (Value::Array(old), Value::Array(new)) if is_list => old.extend(new),
        (Value::Object(old), Value::Object(new)) => {
            new.into_iter().for_each(|it| merge(old, it.0, it.1));
        }
        (old, new) => *old = new,
    }
}

#[test]
fn older_spellings_mean_the_same_as_the_current_ones() {
    let read = |text: &str| {
        let mut all = Map::new();
        text.split(';').try_for_each(|it| super::add_text(it, &mut all)).map(|()| all)
    };
    let cases = [
        (r#"token = "t", consul = "a""#, r#"consul { address = "a", token = "t" }"#),
        (
            r#"ssl { Verify = false }; consul = "a""#,
            r#"consul { address = "a", ssl { verify = false } }"#,
        ),
        (r#"retry = "1s""#, r#"consul { retry { backoff = "1s", max_backoff = "1s" } }"#),
        (r#"splay = "1s""#, r#"exec { splay = "1s" }"#),
        (
            r#"env { denylist = "A, B" }; Env { DenyList = "C" }"#,
            r#"env { denylist = ["A", "B", "C"] }"#,
        ),
        (r#"custom = "A=1,B=2"; custom = "C=3,4""#, r#"custom = ["A=1", "B=2", "C=3,4"]"#),
        ("Template { Perms = 420 }", "template { perms = 0644 }"),
    ];
    for (old, new) in cases {
        assert_eq!(read(old), Ok(read(new).unwrap()), "{old}");
    }
    let accepted = ["400", "440", "444", "500", "0620", "384"]
        .map(|it| read(&format!("perms = {it}")).is_ok());
    assert_eq!(accepted, [false, false, false, false, true, true]);
}
