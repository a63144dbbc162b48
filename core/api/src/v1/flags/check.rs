//! Finds the mistakes in a rule that show without a context. The shapes are those of flagd's schema.
//!
//! A rule that the schema rejects, such as a weight of 99.5, fails for all users with `PARSE_ERROR`.

use serde_json::Value;

use super::operator::Operator;
use super::rule::operation;
use super::{value, version};

/// Checks a rule, or an argument of an operator.
pub(super) fn rule(rule: &Value) -> Result<(), String> {
    let Some((name, arguments)) = operation(rule) else {
        if let Some(fields) = rule.as_object() {
            let names = Vec::from_iter(fields.keys().take(4));
            return Err(format!("An object in a rule must have one operator, not {names:?}"));
        }
        // In a list, an object without an operator is data.
        let is_data = |it: &Value| {
            let has_operator = |name: &String| Operator::parse(name).is_some();
            it.as_object().is_some_and(|it| it.len() != 1 && !it.keys().any(has_operator))
        };
        let items = rule.as_array().into_iter().flatten();
        return items.filter(|it| !is_data(it)).try_for_each(self::rule);
    };
    if LOOPS.contains(&name) {
        return Err(format!("Rules have no loops, such as {name:?}"));
    }
    Operator::parse(name).ok_or_else(|| format!("The operator {name:?} does not exist"))?;
    if rule[name].is_null() && !matches!(name, "var" | "!" | "!!") {
        return Err(format!("The operator {name:?} has no arguments"));
    }
    match shape(name, arguments) {
        (true, _) => arguments.iter().try_for_each(self::rule),
        (false, wanted) => Err(format!("The operator {name:?} takes {wanted}")),
    }
}

/// Whether the arguments fit the operator, and what it takes.
fn shape(name: &str, arguments: &[Value]) -> (bool, &'static str) {
    let count = arguments.len();
    match name {
        "!" | "!!" => (true, "any arguments"),
        "==" | "!=" | "===" | "!==" | ">" | ">=" | "/" | "%" | "in" => {
            (count == 2, "two arguments")
        }
        "<" | "<=" | "substr" => (matches!(count, 2 | 3), "two or three arguments"),
        "*" => (2 <= count, "at least two arguments"),
        "starts_with" | "ends_with" => (count == 2 && arguments.iter().all(is_text), "two strings"),
        "var" => {
            let own = arguments.first().and_then(|it| it.as_str()?.strip_prefix("$flagd."));
            (
                matches!(own, None | Some("flagKey" | "timestamp")),
                "only flagKey and timestamp of $flagd",
            )
        }
        "missing" => {
            (arguments.iter().all(is_text) || matches!(arguments, [it] if are_texts(it)), "strings")
        }
        "missing_some" => (
            matches!(arguments, [Value::Number(_) | Value::Object(_), it] if are_texts(it)),
            "a number and a list of strings",
        ),
        "sem_ver" => (
            are_related(arguments),
            "two versions as strings, with =, !=, <, <=, >, >=, ^ or ~ between them",
        ),
        "fractional" => (
            are_shares(arguments),
            "an optional rule, and lists of a variant and a weight. Weights are whole, not negative, and at most 2147483647 together",
        ),
        _ => (1 <= count, "at least one argument"),
    }
}

/// An operation can give any type.
fn is_text(argument: &Value) -> bool {
    argument.is_string() || argument.is_object()
}

fn are_texts(argument: &Value) -> bool {
    argument.as_array().map_or_else(|| argument.is_object(), |it| it.iter().all(is_text))
}

fn are_related(arguments: &[Value]) -> bool {
    let [a, relation, b] = arguments else { return false };
    let constant = |it: &Value, stand_in: &str| match it {
        Value::Object(_) => stand_in.to_owned(),
        // The number 1.10 would be the version 1.1.
        Value::Number(_) | Value::String(_) if !it.is_f64() => value::text(it).into_owned(),
        Value::Number(_) | Value::String(_) | Value::Null | Value::Bool(_) | Value::Array(_) => {
            String::new()
        }
    };
    version::relate(&constant(a, "1"), &constant(relation, "="), &constant(b, "1")).is_some()
}

fn are_shares(arguments: &[Value]) -> bool {
    let shares = &arguments[usize::from(arguments.first().is_some_and(Value::is_object))..];
    let weight = |share: &Value| match share.as_array()?.as_slice() {
        [_] => Some(1),
        [_, Value::Number(weight)] => value::integer(weight).filter(|it| 0 <= *it),
        [_, weight] => operation(weight).map(|_| 0),
        _ => None,
    };
    let total = shares.iter().map(weight).sum::<Option<i128>>();
    !shares.is_empty() && total.is_some_and(|it| i32::try_from(it).is_ok())
}

/// The operators of `JsonLogic` that apply a rule to each item of a list.
const LOOPS: [&str; 6] = ["all", "filter", "map", "none", "reduce", "some"];
