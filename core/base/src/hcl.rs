//! A parser for configuration files and ACL rules in HCL or JSON. Both give the same type of values.
//!
//! This is the first version of HCL, as in the files of the original. It allows several attributes on one
//! line, makes commas between them optional, and allows quotes around names.

mod body;
mod json;
mod lex;
mod outline;
mod parse;
#[cfg(test)]
mod tests;

use body::Repeats;
pub use body::{add_up, one_block};
pub use outline::{Nesting, Outline, Replaced};
pub use serde_json::Value;

/// The language of a text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Format {
    /// The HashiCorp configuration language. A text that starts with `{` is read as JSON, which may have a
    /// comma before a closing bracket.
    Hcl,
    /// JSON.
    Json,
}

/// The reason why a text could not be read, with the position.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct ParseError(String);

/// Reads `text`. A block becomes an object, and several blocks with one name become a list. Each label of a
/// block adds a level: `key "a" { … }` is `{"key": {"a": {…}}}`.
///
/// The values of a repeated name [add up](add_up), also in JSON. `${…}` is not evaluated.
///
/// # Errors
///
/// The text is malformed. The error has the line and the column, both counted from 1, the column in
/// characters.
pub fn parse(text: &str, format: Format) -> Result<Value, ParseError> {
    read(text, format, Repeats::AddUp)
}

/// Reads `text` as the first releases did, in which a repeated attribute replaced the earlier ones. This finds
/// stored texts whose meaning has changed.
///
/// # Errors
///
/// As [`parse`].
pub fn parse_replacing(text: &str) -> Result<Value, ParseError> {
    read(text, Format::Hcl, Repeats::Replace)
}

fn read(text: &str, format: Format, repeats: Repeats) -> Result<Value, ParseError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    if format == Format::Json || text.trim_start().starts_with('{') {
        let value = match (repeats, format) {
            (Repeats::Replace, _) => serde_json::from_str(text),
            (Repeats::AddUp, Format::Json) => json::document(text),
            (Repeats::AddUp, Format::Hcl) => json::document(&json::without_last_commas(text)),
        };
        return value.map_err(|error| ParseError(error.to_string()));
    }
    parse::document(text, repeats).map_err(|mistake| {
        let before = &text[..mistake.at];
        let line = 1 + before.matches('\n').count();
        let start = before.rfind('\n').map_or(0, |it| it + 1);
        let column = 1 + before[start..].chars().count();
        ParseError(format!("line {line}, column {column}: {}", mistake.what))
    })
}

/// A syntax error and the byte at which it is.
#[derive(Debug)]
struct SyntaxError {
    at: usize,
    what: String,
}

impl SyntaxError {
    fn new(at: usize, what: impl Into<String>) -> Self {
        Self { at, what: what.into() }
    }
}
