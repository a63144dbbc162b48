//! From the bytes of a key or a request to JSON, within the limits on length and depth.
//!
//! A flag and a request may each have 64 levels of JSON. A fraction with more than 15 digits can be rounded in its last
//! bit, and so select another variant than in flagd.

use serde_json::{Map, Value};

use super::failure::{Code, Failure};
use crate::limits::Limit;

/// The value of a key as JSON. Other text is a string, unless it resembles a flag: one with a missing comma or a comment
/// must not reach programs as a string.
pub(crate) fn document(value: &[u8]) -> Result<Value, Failure> {
    FLAG_LEN.check("The flag", value.len()).map_err(Code::Parse.because())?;
    let text = clean(value).ok_or_else(|| Failure::new(Code::Parse, "The flag is not UTF-8"))?;
    let has_line =
        |start| text.lines().any(|it| it.trim_start_matches([' ', '-']).starts_with(start));
    let document = match serde_json::from_str(text) {
        Ok(document) => document,
        Err(error) if text.starts_with('{') || text.contains("\"variants\"") => {
            return Err(Failure::new(Code::Parse, format!("The flag is not JSON: {error}")));
        }
        Err(_) if has_line("variants:") && (has_line("state:") || has_line("defaultVariant:")) => {
            let details = "The flag is not JSON: load YAML with `tribune flags import`";
            return Err(Failure::new(Code::Parse, details));
        }
        Err(_) => text.replace("\r\n", "\n").into(),
    };
    DEPTH.check("The nesting of the flag", depth(&document)).map_err(Code::Parse.because())?;
    Ok(document)
}

/// The context in the body of a request. Providers send none if the program has none.
pub(super) fn context_of_request(body: &[u8]) -> Result<Value, Failure> {
    let context = object(body)?.remove("context");
    checked(context.filter(|it| !it.is_null()).unwrap_or_else(|| Map::new().into()))
}

/// A context that a user has typed.
pub(crate) fn context(text: &str) -> Result<Value, Failure> {
    checked(object(text.as_bytes())?.into())
}

pub(super) fn check_context_len(text: &[u8]) -> Result<(), Failure> {
    CONTEXT_LEN.check("The context", text.len()).map_err(Code::InvalidContext.because())
}

fn object(text: &[u8]) -> Result<Map<String, Value>, Failure> {
    check_context_len(text)?;
    let invalid =
        |why| Failure::new(Code::InvalidContext, format!("Expected a JSON object: {why}"));
    match clean(text).ok_or_else(|| invalid("the text is not UTF-8".to_owned()))? {
        "" => Ok(Map::new()),
        text => serde_json::from_str(text).map_err(|it| invalid(it.to_string())),
    }
}

fn checked(context: Value) -> Result<Value, Failure> {
    let invalid = |details| Err(Failure::new(Code::InvalidContext, details));
    if !context.is_object() {
        return invalid("The context is not an object");
    }
    // Otherwise a number would silently put all users outside of each percentage.
    if !matches!(context["targetingKey"], Value::Null | Value::String(_)) {
        return invalid("targetingKey is not a string");
    }
    let nesting = DEPTH.check("The nesting of the context", depth(&context));
    nesting.map(|()| context).map_err(Code::InvalidContext.because())
}

/// The text without the byte order mark and the white space that editors and shells put around it.
fn clean(bytes: &[u8]) -> Option<&str> {
    Some(str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}').trim_ascii())
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

pub(super) const FLAG_LEN: Limit = Limit::fixed(64 << 10, "bytes");
const CONTEXT_LEN: Limit = Limit::fixed(16 << 10, "bytes");
pub(super) const DEPTH: Limit = Limit::fixed(64, "levels");
