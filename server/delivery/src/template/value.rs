//! What Go's values have and those of the template library lack: structs, bytes, numbers as keys, and JSON.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::sync::{Arc, LazyLock};

use gotmpl::Value;

pub(super) type Map = BTreeMap<Arc<str>, Value>;

/// Builds a struct: a map that knows the order of its fields, and has no others.
pub(super) fn record(fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let mut map = Map::new();
    let mut order = Vec::new();
    for (name, value) in fields {
        map.insert(name.into(), value);
        order.push(name);
    }
    map.insert(ORDER.into(), string(order.join(" ")));
    Value::Map(map.into())
}

/// Builds many structs with the same fields faster than [`record`], because they share the names.
#[derive(Debug)]
pub(super) struct Shape(Map);

impl Shape {
    pub(super) fn new(names: &'static str) -> Self {
        let positions = names.split(' ').zip(0..).map(|(name, n)| (name.into(), Value::Int(n)));
        Self(positions.chain([(ORDER.into(), string(names))]).collect())
    }

    /// The values are in the order of the names.
    pub(super) fn fill(&self, values: &[Value]) -> Value {
        let mut map = self.0.clone();
        for field in map.values_mut() {
            if let Value::Int(position) = field {
                *field = values[*position as usize].clone();
            }
        }
        Value::Map(map.into())
    }
}

pub(super) fn is_record(map: &Map) -> bool {
    map.contains_key(ORDER)
}

/// The entry of a struct that lists its fields.
const ORDER: &str = "\0fields";

/// The fields of a struct in their order, or the sorted entries of a map.
pub(super) fn entries(map: &Map) -> Vec<(&str, &Value)> {
    match map.get(ORDER).and_then(Value::as_str) {
        Some(order) => order.split(' ').filter_map(|it| Some((it, map.get(it)?))).collect(),
        None => map.iter().map(|(name, value)| (&**name, value)).collect(),
    }
}

/// The name of the entry for a key that is a number. Such names sort like their numbers.
pub(super) fn numbered(number: i64) -> String {
    format!("\0#{number:020}")
}

/// The key for which the name of an entry stands.
pub(super) fn key(name: &str) -> Value {
    name.strip_prefix("\0#").and_then(|it| it.parse().ok()).map_or_else(|| string(name), Value::Int)
}

/// Go's nil map, which is empty, and `null` in JSON.
pub(super) static NIL_MAP: LazyLock<Arc<Map>> = LazyLock::new(Arc::default);

static NIL_LIST: LazyLock<Arc<[Value]>> = LazyLock::new(|| Arc::new([]));

/// Go's nil slice, which is empty, and `null` in JSON.
pub(super) fn nil_list() -> Value {
    Value::List(Arc::clone(&NIL_LIST))
}

pub(super) fn is_nil(value: &Value) -> bool {
    *value == Value::Nil
        || matches!(value, Value::Map(it) if Arc::ptr_eq(it, &NIL_MAP))
        || matches!(value, Value::List(it) if Arc::ptr_eq(it, &NIL_LIST))
}

pub(super) fn string(text: impl Into<Arc<str>>) -> Value {
    Value::String(text.into())
}

pub(super) fn list(items: impl IntoIterator<Item = Value>) -> Value {
    Value::List(items.into_iter().collect())
}

/// Returns a text for any bytes. Each byte that is not UTF-8 becomes one of the last 128 characters of Unicode.
pub(crate) fn from_bytes(bytes: &[u8]) -> String {
    if bytes.is_ascii() {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    let carry = |byte: &u8| char::from_u32(CARRIER + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for it in chunk.valid().chars() {
            match carried(it) {
                Some(_) => text.extend(it.to_string().as_bytes().iter().filter_map(carry)),
                None => text.push(it),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(carry));
    }
    text
}

/// The reverse of [`from_bytes`].
pub(crate) fn to_bytes(text: &str) -> Cow<'_, [u8]> {
    if text.is_ascii() {
        return text.as_bytes().into();
    }
    let mut bytes = Vec::with_capacity(text.len());
    for it in text.chars() {
        match carried(it) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend_from_slice(it.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes.into()
}

/// The byte for which a character stands.
pub(super) fn carried(it: char) -> Option<u8> {
    u8::try_from(u32::from(it).checked_sub(CARRIER)?).ok().filter(|it| !it.is_ascii())
}

const CARRIER: u32 = 0x10_ff00;

/// A text that refuses to grow beyond [`LEN_MAX`].
#[derive(Debug, Default)]
pub(super) struct Text(pub(super) String);

/// The longest file, and the longest text in a template, in bytes.
pub(super) const LEN_MAX: usize = 64 << 20;

pub(super) const TOO_LONG: &str = "a text is longer than 64 MiB";

impl fmt::Write for Text {
    fn write_str(&mut self, more: &str) -> fmt::Result {
        if LEN_MAX < self.0.len() + more.len() {
            return Err(fmt::Error);
        }
        self.0.write_str(more)
    }
}

impl Text {
    pub(super) fn add(&mut self, more: &str) -> Result<(), String> {
        self.write_str(more).map_err(|_| TOO_LONG.to_owned())
    }
}

/// The digits and the exponent of a number, unless the exponent is one of the `plain` ones.
fn scientific(number: f64, plain: std::ops::Range<i32>) -> Option<(String, i32)> {
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e')?;
    let exponent = exponent.parse().ok().filter(|it| !plain.contains(it))?;
    Some((digits.to_owned(), exponent))
}

/// How a value is written as JSON.
#[derive(Clone, Copy, Debug)]
pub(super) struct Style {
    pub(super) is_pretty: bool,
    pub(super) escapes_html: bool,
}

impl Style {
    /// Writes the bytes of Go's package `encoding/json`.
    pub(super) fn write(self, value: &Value, depth: usize, out: &mut Text) -> fmt::Result {
        let (brackets, members): (_, Vec<_>) = match value {
            Value::Nil | Value::Function(_) => return out.write_str("null"),
            Value::Map(_) | Value::List(_) if is_nil(value) => return out.write_str("null"),
            Value::String(text) => return self.quote(text, out),
            Value::Float(number) if !number.is_finite() => return Err(fmt::Error),
            Value::Float(number) => {
                return match scientific(*number, -6..21) {
                    Some((digits, exponent)) => write!(out, "{digits}e{exponent:+}"),
                    None => write!(out, "{number}"),
                };
            }
            Value::Bool(_) | Value::Int(_) | Value::Uint(_) => return write!(out, "{value}"),
            Value::List(items) => ("[]", items.iter().map(|it| (None, it)).collect()),
            Value::Map(map) => {
                let named = |(name, it)| (Some(key(name).to_string()), it);
                let mut members: Vec<_> = entries(map).into_iter().map(named).collect();
                if !is_record(map) {
                    members.sort_by(|a, b| a.0.cmp(&b.0));
                }
                ("{}", members)
            }
        };
        out.write_str(&brackets[..1])?;
        for (n, (name, member)) in members.iter().enumerate() {
            out.write_str(if n == 0 { "" } else { "," })?;
            self.new_line(depth + 1, out)?;
            if let Some(name) = name {
                self.quote(name, out)?;
                out.write_str(if self.is_pretty { ": " } else { ":" })?;
            }
            self.write(member, depth + 1, out)?;
        }
        if !members.is_empty() {
            self.new_line(depth, out)?;
        }
        out.write_str(&brackets[1..])
    }

    fn new_line(self, depth: usize, out: &mut Text) -> fmt::Result {
        if self.is_pretty { write!(out, "\n{}", "  ".repeat(depth)) } else { Ok(()) }
    }

    fn quote(self, text: &str, out: &mut Text) -> fmt::Result {
        serde_json::Value::from(text).to_string().chars().try_for_each(|it| match it {
            '<' | '>' | '&' if self.escapes_html => write!(out, "\\u{:04x}", u32::from(it)),
            '\u{2028}' | '\u{2029}' => write!(out, "\\u{:04x}", u32::from(it)),
            _ if carried(it).is_some() => out.write_str("\\ufffd"),
            _ => out.write_char(it),
        })
    }
}

#[test]
fn all_bytes_survive_as_text() {
    let all: Vec<u8> = (0..=255).collect();
    for bytes in [&all, "é\u{10ff80}\u{10ff7f}".as_bytes(), b"\xc3", b"\xf4\x8f\xbe"] {
        assert_eq!(to_bytes(&from_bytes(bytes)), bytes);
    }
}
