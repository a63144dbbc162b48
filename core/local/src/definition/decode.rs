//! Reads the fields of JSON objects, with the error messages of the original's decoder.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::{Map, Number, Value};
use tribune_base::duration::{self, DurationError};
use tribune_base::json;
use tribune_base::time::Duration;

/// The reason why a definition could not be read. The API adds the prefix `Request decode failed: `.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The text is empty.
    #[error("EOF")]
    Empty,

    /// The text ends in the middle of a value.
    #[error("unexpected EOF")]
    Truncated,

    /// The text is not JSON.
    #[error("{0}")]
    Syntax(String),

    /// A field has an unknown name. This is an error, because a typing error must not select a default.
    #[error("json: unknown field {0:?}")]
    UnknownField(String),

    /// A value has the wrong type.
    #[error("json: cannot unmarshal {found} into Go {at} of type {expected}")]
    Type {
        /// The type in the text, such as `string` or `number 1.5`.
        found: String,
        /// The place, such as `struct field .Port` or `value`.
        at: String,
        /// The expected type, such as `int` or `[]string`.
        expected: &'static str,
    },

    /// A duration is malformed.
    #[error(transparent)]
    Duration(#[from] DurationError),
}

/// How to handle fields with unknown names.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum UnknownFields {
    /// They are errors. For requests and configuration files, which people write.
    Refused,
    /// They are ignored. For files that a later release may have written.
    Skipped,
}

/// Parses JSON as tolerantly as Go's decoder: broken characters become U+FFFD, and text after the value is
/// ignored. A heartbeat must not be lost because its output was cut within a character.
///
/// # Errors
///
/// The text is empty, truncated or malformed.
pub fn parse(text: &[u8]) -> Result<Value, DecodeError> {
    if text.trim_ascii().is_empty() {
        return Err(DecodeError::Empty);
    }
    let first = |text: &[u8]| Value::deserialize(&mut serde_json::Deserializer::from_slice(text));
    first(text).or_else(|_| first(json::repair(text).as_bytes())).map_err(|error| {
        if error.is_eof() { DecodeError::Truncated } else { DecodeError::Syntax(error.to_string()) }
    })
}

/// A value and its path in a definition or in the body of another request. `null` stands for the default.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    /// The value.
    pub value: &'a Value,
    /// Its path, for errors. Empty for a whole document.
    pub at: &'a str,
}

impl<'a> Field<'a> {
    /// The fields of an object. `None` for `null`.
    pub fn object(
        self,
        expected: &'static str,
    ) -> Result<Option<&'a Map<String, Value>>, DecodeError> {
        if self.value.is_null() {
            return Ok(None);
        }
        self.value.as_object().map(Some).ok_or_else(|| self.mismatch(expected))
    }

    /// The items of a list. Empty for `null`.
    pub fn list(self, expected: &'static str) -> Result<&'a [Value], DecodeError> {
        if self.value.is_null() {
            return Ok(&[]);
        }
        let items = self.value.as_array().ok_or_else(|| self.mismatch(expected))?;
        Ok(items)
    }

    /// The value as a text.
    pub fn string(self) -> Result<String, DecodeError> {
        if self.value.is_null() {
            return Ok(String::new());
        }
        self.value.as_str().map(str::to_owned).ok_or_else(|| self.mismatch("string"))
    }

    /// The value as a boolean.
    pub fn bool(self) -> Result<bool, DecodeError> {
        if self.value.is_null() {
            return Ok(false);
        }
        self.value.as_bool().ok_or_else(|| self.mismatch("bool"))
    }

    /// The value as an integer.
    pub fn int(self) -> Result<i64, DecodeError> {
        self.number("int", Number::as_i64)
    }

    /// The value as a number of the type `expected`. The error for a number of another type contains the number.
    pub fn number<T: Default>(
        self,
        expected: &'static str,
        convert: fn(&Number) -> Option<T>,
    ) -> Result<T, DecodeError> {
        let Value::Number(number) = self.value else {
            return if self.value.is_null() {
                Ok(T::default())
            } else {
                Err(self.mismatch(expected))
            };
        };
        convert(number).ok_or_else(|| self.error(format!("number {number}"), expected))
    }

    /// The value as a list of texts.
    pub fn strings(self) -> Result<Vec<String>, DecodeError> {
        let items = self.list("[]string")?;
        items.iter().map(|value| Field { value, ..self }.string()).collect()
    }

    /// The value as a map from names to texts.
    pub fn string_map(self) -> Result<BTreeMap<String, String>, DecodeError> {
        let Some(fields) = self.object("map[string]string")? else { return Ok(BTreeMap::new()) };
        let pair =
            |(key, value): (&String, _)| Ok((key.clone(), Field { value, ..self }.string()?));
        fields.iter().map(pair).collect()
    }

    /// The value as a map from names to lists of texts.
    pub fn string_list_map(self) -> Result<BTreeMap<String, Vec<String>>, DecodeError> {
        let Some(fields) = self.object("map[string][]string")? else { return Ok(BTreeMap::new()) };
        let pair =
            |(key, value): (&String, _)| Ok((key.clone(), Field { value, ..self }.strings()?));
        fields.iter().map(pair).collect()
    }

    /// The value as a duration: a text such as `"10s"`, or a number of nanoseconds. A negative value
    /// becomes zero, as if the field were missing.
    pub fn duration(self) -> Result<Duration, DecodeError> {
        match self.value {
            Value::Null => Ok(Duration::ZERO),
            Value::String(text) if text.is_empty() => Ok(Duration::ZERO),
            Value::String(text) => match text.strip_prefix('-') {
                Some(rest) => match duration::parse(rest) {
                    Ok(_) => Ok(Duration::ZERO),
                    Err(error) => Err(with_text(error, text).into()),
                },
                None => Ok(duration::parse(text)?),
            },
            Value::Number(number) => {
                let nanos = number.as_f64().unwrap_or_default().max(0.0) as u64;
                Ok(Duration::from_nanos(number.as_u64().unwrap_or(nanos)))
            }
            Value::Bool(_) | Value::Array(_) | Value::Object(_) => Err(self.mismatch("string")),
        }
    }

    /// The error for this value in the place of one of the Go type `expected`.
    pub fn mismatch(self, expected: &'static str) -> DecodeError {
        let found = match self.value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "number",
            Value::String(_) => "string",
            Value::Array(_) => "array",
            Value::Object(_) => "object",
        };
        self.error(found.to_owned(), expected)
    }

    /// Like [`mismatch`](Self::mismatch), with another description of the value.
    pub fn error(self, found: String, expected: &'static str) -> DecodeError {
        let at =
            if self.at.is_empty() { "value".into() } else { format!("struct field {}", self.at) };
        DecodeError::Type { found, at, expected }
    }
}

/// Replaces the text in an error by `text`, of which only a part was parsed.
fn with_text(error: DurationError, text: &str) -> DurationError {
    let text = text.to_owned();
    match error {
        DurationError::Invalid(_) => DurationError::Invalid(text),
        DurationError::MissingUnit(_) => DurationError::MissingUnit(text),
        DurationError::UnknownUnit { unit, .. } => DurationError::UnknownUnit { unit, text },
    }
}

/// Normalizes a name: `EnableTagOverride` and `enable_tag_override` become `enabletagoverride`.
pub(super) fn normalized(name: &str) -> String {
    name.chars().filter(|it| *it != '_').map(|it| it.to_ascii_lowercase()).collect()
}

/// Refuses or ignores an unknown field.
pub(super) fn unknown(name: &str, policy: UnknownFields) -> Result<(), DecodeError> {
    match policy {
        UnknownFields::Refused => Err(DecodeError::UnknownField(name.to_owned())),
        UnknownFields::Skipped => Ok(()),
    }
}
