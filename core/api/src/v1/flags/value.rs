//! Converts and compares the values of rules. `JsonLogic` takes these conversions from JavaScript.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::{Number, Value};

pub(super) fn is_true(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(it) => *it,
        Value::Number(it) => it.as_f64() != Some(0.0),
        Value::String(it) => !it.is_empty(),
        Value::Array(it) => !it.is_empty(),
        Value::Object(_) => true,
    }
}

/// NaN if the value is no number.
pub(super) fn number(value: &Value) -> f64 {
    match value {
        Value::Null => 0.0,
        Value::Bool(it) => f64::from(*it),
        Value::Number(it) => it.as_f64().unwrap_or(f64::NAN),
        Value::String(_) | Value::Array(_) | Value::Object(_) => match text(value).trim() {
            "" => 0.0,
            text => text.parse().ok().filter(|it: &f64| it.is_finite()).unwrap_or(f64::NAN),
        },
    }
}

/// JSON has no NaN and no infinity, so these become null.
pub(super) fn from_number(number: f64) -> Value {
    let whole = Number::from_f64(number).as_ref().and_then(integer).and_then(Number::from_i128);
    whole.map_or_else(|| number.into(), Value::Number)
}

/// The number, if it is whole and fits into 64 bits with or without a sign. `2.0` is the same number as `2`.
pub(super) fn integer(number: &Number) -> Option<i128> {
    let of_float = || number.as_f64().filter(|it| it.fract() == 0.0).map(|it| it as i128);
    number.as_i128().or_else(of_float).filter(|it| (i64::MIN.into()..=u64::MAX.into()).contains(it))
}

pub(super) fn text(value: &Value) -> Cow<'_, str> {
    match value {
        Value::String(it) => it.into(),
        Value::Number(it) => integer(it).map_or_else(|| it.to_string(), |it| it.to_string()).into(),
        Value::Null | Value::Bool(_) => value.to_string().into(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(",").into(),
        Value::Object(_) => "[object Object]".into(),
    }
}

/// `===`: the values have the same type and are equal.
pub(super) fn is_same(a: &Value, b: &Value) -> bool {
    if a.is_number() && b.is_number() { compare(a, b) == Some(Ordering::Equal) } else { a == b }
}

/// `==`: the values are equal after a conversion. Null equals only itself.
pub(super) fn is_equal(a: &Value, b: &Value) -> bool {
    let is_compound = |it: &Value| it.is_array() || it.is_object();
    if a.is_null() || b.is_null() || is_compound(a) && is_compound(b) {
        return a == b;
    }
    compare(a, b) == Some(Ordering::Equal)
}

/// Compares two texts as such, and all else as numbers. `None`: one of these is NaN.
pub(super) fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    let is_text = |it: &Value| it.is_string() || it.is_array() || it.is_object();
    if is_text(a) && is_text(b) {
        return Some(text(a).cmp(&text(b)));
    }
    // The ids of users can differ in bits that a float does not have.
    let exact =
        |it: &Value| it.as_str().map_or_else(|| integer(it.as_number()?), |it| it.parse().ok());
    match exact(a).zip(exact(b)) {
        Some((a, b)) => Some(a.cmp(&b)),
        None => number(a).partial_cmp(&number(b)),
    }
}
