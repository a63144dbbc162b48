//! The functions for numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use gotmpl::Value;

use super::value::list;
use super::{Outcome, Run, describe, texts, unfit};

/// An empty text is zero or false.
pub(super) fn parse(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [text] = texts(args)?[..] else { return Err(unfit(args)) };
    let text = if text.is_empty() { "0" } else { text };
    let fits = |it: &f64| it.is_finite() || text.ends_with(char::is_alphabetic);
    let (value, kind) = match name {
        "parseBool" => (crate::settings::boolean(text).map(Value::Bool), "true or false"),
        "parseInt" => (text.parse().ok().map(Value::Int), "an integer"),
        "parseUint" => (
            text.parse().ok().filter(|_| !text.starts_with('+')).map(Value::Uint),
            "an integer without a sign",
        ),
        _ => (text.parse().ok().filter(fits).map(Value::Float), "a number"),
    };
    // The text may be a secret, and errors reach the log and the reports.
    value.ok_or_else(|| format!("the text is not {kind}"))
}

/// The second argument is the left operand, so that it can come from a pipeline.
pub(super) fn calculate(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [right, left] = args else { return Err(unfit(args)) };
    let (Some(a), Some(b)) = (left.as_float(), right.as_float()) else { return Err(unfit(args)) };
    // Beside a signed integer, the other one counts as signed too.
    let is_unsigned = matches!(args, [Value::Uint(_), Value::Uint(_)]);
    let operand = |it| integer(it).map(|it| if is_unsigned { it } else { i128::from(it as i64) });
    let integers = operand(left).zip(operand(right));
    if let "minimum" | "maximum" = name {
        let (is_less, is_greater) = integers.map_or((a < b, b < a), |(a, b)| (a < b, b < a));
        let is_left = if name == "minimum" { is_less } else { is_greater };
        return Ok(if is_left { left } else { right }.clone());
    }
    let Some((a, b)) = integers else {
        return Ok(Value::Float(match name {
            "add" => a + b,
            "subtract" => a - b,
            "multiply" => a * b,
            "divide" => a / b,
            _ => return Err(unfit(args)),
        }));
    };
    let result = match name {
        "add" => a + b,
        "subtract" => a - b,
        "multiply" => a.wrapping_mul(b),
        "divide" => a.checked_div(b).ok_or("division by zero")?,
        _ => a.checked_rem(b).ok_or("division by zero")?,
    };
    // A result that does not fit wraps around, as in Go.
    Ok(if is_unsigned { Value::Uint(result as u64) } else { Value::Int(result as i64) })
}

pub(super) fn integer(value: &Value) -> Option<i128> {
    if let Value::Uint(number) = value {
        return Some(i128::from(*number));
    }
    if let Value::Int(number) = value { Some(i128::from(*number)) } else { None }
}

/// The function `loop`. The original returns a channel, which is true like a function.
pub(super) fn count(run: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let mut bound = |it: &Value| match integer(it) {
        Some(number) => Ok::<_, String>(number as i64),
        None => Ok(parse(run, "parseInt", std::slice::from_ref(it))?.as_int().unwrap_or_default()),
    };
    let range = match args {
        [end] => 0..bound(end)?,
        [start, end] => bound(start)?..bound(end)?,
        _ => return Err(unfit(args)),
    };
    if COUNT_MAX < range.end.saturating_sub(range.start) {
        return Err(format!("more than {COUNT_MAX} numbers"));
    }
    let (is_used, is_reused) = (AtomicBool::new(false), Arc::clone(&run.reuses_loop));
    // A `range` passes no arguments.
    Ok(Value::Function(Arc::new(move |args| {
        is_reused
            .fetch_or(is_used.swap(true, Ordering::Relaxed) || !args.is_empty(), Ordering::Relaxed);
        Ok(list(range.clone().map(Value::Int)))
    })))
}

/// Turns the result of `loop` into a list, and leaves other values alone.
pub(super) fn as_list(value: &Value) -> Outcome {
    if let Value::Function(rows) = value {
        rows(&[Value::Nil]).map_err(describe)
    } else {
        Ok(value.clone())
    }
}

const COUNT_MAX: i64 = 1_000_000;
