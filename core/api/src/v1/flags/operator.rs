//! The operators of rules: those of `JsonLogic` without its loops, and the four that flagd adds.
//!
//! `var` cannot read the characters of a string or a `length`.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::Value;

use super::split::Hash;
use super::value::{compare, from_number, is_equal, is_same, is_true, number, text};
use super::version;

/// An operator. Those with a variant of their own skip arguments, or read the context.
#[derive(Clone, Copy)]
pub(super) enum Operator {
    If,
    And,
    Or,
    Var,
    Missing,
    MissingSome,
    Fractional,
    Function(fn(&Arguments<'_>) -> Value),
}

pub(super) type Arguments<'a> = [Cow<'a, Value>];

impl Operator {
    /// With the hash of flagd, the texts that it hashes must also be those of flagd.
    pub(super) fn of(name: &str, hash: Hash) -> Option<Self> {
        match (hash, name) {
            (Hash::Text, "cat") => Some(Self::Function(flagd_join)),
            (Hash::Text, "substr") => Some(Self::Function(flagd_substring)),
            _ => Self::parse(name),
        }
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        Some(Self::Function(match name {
            "if" | "?:" => return Some(Self::If),
            "and" => return Some(Self::And),
            "or" => return Some(Self::Or),
            "var" => return Some(Self::Var),
            "missing" => return Some(Self::Missing),
            "missing_some" => return Some(Self::MissingSome),
            "fractional" => return Some(Self::Fractional),
            "!" => |it| (!is_true(argument(it, 0))).into(),
            "!!" => |it| is_true(argument(it, 0)).into(),
            "==" => |it| is_equal(argument(it, 0), argument(it, 1)).into(),
            "!=" => |it| (!is_equal(argument(it, 0), argument(it, 1))).into(),
            "===" => |it| is_same(argument(it, 0), argument(it, 1)).into(),
            "!==" => |it| (!is_same(argument(it, 0), argument(it, 1))).into(),
            "<" => |it| are_ordered(it, Ordering::is_lt),
            "<=" => |it| are_ordered(it, Ordering::is_le),
            ">" => |it| are_ordered(it, Ordering::is_gt),
            ">=" => |it| are_ordered(it, Ordering::is_ge),
            "+" => |it| from_number(numbers(it).sum()),
            "*" => |it| from_number(numbers(it).product()),
            "-" => |it| match it {
                [only] => from_number(-number(only)),
                _ => calculate(it, |a, b| a - b),
            },
            "/" => |it| calculate(it, |a, b| a / b),
            "%" => |it| calculate(it, |a, b| a % b),
            "min" => |it| extreme(it, f64::min),
            "max" => |it| extreme(it, f64::max),
            "in" => |it| contains(argument(it, 1), argument(it, 0)).into(),
            "merge" => |it| it.iter().flat_map(|it| items(it)).cloned().collect(),
            "cat" => |it| it.iter().map(|it| text(it)).collect::<String>().into(),
            "substr" => substring,
            "starts_with" => |it| test_strings(it, |text, part| text.starts_with(part)),
            "ends_with" => |it| test_strings(it, |text, part| text.ends_with(part)),
            "sem_ver" => |it| match it {
                [a, relation, b] => version::relate(&text(a), &text(relation), &text(b)).into(),
                _ => Value::Null,
            },
            _ => return None,
        }))
    }
}

/// The argument at a position. An absent one is null.
pub(super) fn argument<'a>(arguments: &'a Arguments<'_>, position: usize) -> &'a Value {
    arguments.get(position).map_or(&Value::Null, Cow::as_ref)
}

/// With three arguments, this tests whether the second is between the others.
fn are_ordered(arguments: &Arguments<'_>, is_wanted: fn(Ordering) -> bool) -> Value {
    let holds = |pair: &Arguments<'_>| compare(&pair[0], &pair[1]).is_some_and(is_wanted);
    (2 <= arguments.len() && arguments.windows(2).take(2).all(holds)).into()
}

fn numbers(arguments: &Arguments<'_>) -> impl Iterator<Item = f64> {
    arguments.iter().map(|it| number(it))
}

fn calculate(arguments: &Arguments<'_>, operation: fn(f64, f64) -> f64) -> Value {
    from_number(operation(number(argument(arguments, 0)), number(argument(arguments, 1))))
}

fn extreme(arguments: &Arguments<'_>, select: fn(f64, f64) -> f64) -> Value {
    let select = |a: f64, b: f64| if a.is_nan() || b.is_nan() { f64::NAN } else { select(a, b) };
    numbers(arguments).reduce(select).map_or(Value::Null, from_number)
}

fn contains(whole: &Value, part: &Value) -> bool {
    match whole {
        Value::Array(items) => items.iter().any(|it| is_same(it, part)),
        Value::String(whole) => whole.contains(&*text(part)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => false,
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or_else(|| std::slice::from_ref(value), Vec::as_slice)
}

/// The arguments are a text, a start and optionally a length, in characters. Negative ones count from the end.
fn substring(arguments: &Arguments<'_>) -> Value {
    let whole = text(argument(arguments, 0));
    let within = |len: usize, position: &Value| {
        let position = number(position) as isize;
        if position < 0 { len.saturating_add_signed(position) } else { len.min(position as usize) }
    };
    let len = whole.chars().count();
    let start = within(len, argument(arguments, 1));
    let count =
        arguments.get(2).filter(|it| !it.is_null()).map_or(len, |it| within(len - start, it));
    whole.chars().skip(start).take(count).collect::<String>().into()
}

/// Null is empty, and a number is a float without an exponent.
fn flagd_text(value: &Value) -> Cow<'_, str> {
    match value.as_f64() {
        Some(number) => number.to_string().into(),
        None if value.is_null() => "".into(),
        None => text(value),
    }
}

fn flagd_join(arguments: &Arguments<'_>) -> Value {
    let joined: String = arguments.iter().map(|it| flagd_text(it)).collect();
    if arguments.len() == 1 { joined.into() } else { joined.trim().into() }
}

/// A start outside of the text selects all of it.
fn flagd_substring(arguments: &Arguments<'_>) -> Value {
    let whole = flagd_text(argument(arguments, 0));
    if whole.chars().count() < number(argument(arguments, 1)).abs() as usize {
        return whole.into();
    }
    let mut converted = vec![Cow::Owned(Value::from(whole))];
    converted.extend(arguments.iter().skip(1).cloned());
    substring(&converted)
}

/// Null, unless the arguments are two strings.
fn test_strings(arguments: &Arguments<'_>, test: fn(&str, &str) -> bool) -> Value {
    let [text, part] = arguments else { return Value::Null };
    text.as_str().zip(part.as_str()).map(|(text, part)| test(text, part)).into()
}
