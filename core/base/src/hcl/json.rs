//! JSON in which repeated names add up, as they do in HCL.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use super::add_up;

pub(super) fn document(text: &str) -> serde_json::Result<Value> {
    serde_json::from_str(text).map(|Complete(value)| value)
}

/// Replaces each comma that directly precedes `}` or `]` by a space, so that positions stay.
pub(super) fn without_last_commas(text: &str) -> String {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let blank = |(at, it): (usize, char)| {
        is_quoted ^= it == '"' && !is_escaped;
        is_escaped = it == '\\' && !is_escaped;
        let is_last =
            it == ',' && !is_quoted && text[at + 1..].trim_start().starts_with(['}', ']']);
        if is_last { ' ' } else { it }
    };
    text.char_indices().map(blank).collect()
}

/// A value from which no member is lost.
struct Complete(Value);

impl<'de> Deserialize<'de> for Complete {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Any).map(Self)
    }
}

struct Any;

impl<'de> Visitor<'de> for Any {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut all = Vec::new();
        while let Some(Complete(item)) = items.next_element()? {
            all.push(item);
        }
        Ok(all.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Value, A::Error> {
        let mut all = Map::new();
        while let Some((name, Complete(value))) = members.next_entry::<String, _>()? {
            add_up(all.entry(name).or_insert(Value::Null), value);
        }
        Ok(all.into())
    }
}
