//! The decoding of request bodies in JSON, with the error messages of the original.
//!
//! Names of fields may be in upper or lower case. An unknown name is an error, so that a typing
//! error does not silently leave a field at its default.

use std::collections::BTreeMap;

use serde_json::{Map, Number, Value};
use tribune_base::time::Duration;
use tribune_base::{duration, json};
use tribune_local::definition::{self, DecodeError};

use crate::wire::error::Error;

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        Self::bad(format!("Request decode failed: {error}"))
    }
}

/// Parses a body as JSON.
pub(crate) fn parse(body: &[u8]) -> Result<Value, Error> {
    Ok(definition::parse(body)?)
}

/// The text in one field of a body, whose name is given in lower case. The body and the field may be missing.
pub(crate) fn text_field(body: &[u8], wanted: &str) -> Result<String, Error> {
    let mut text = String::new();
    if !body.is_empty() {
        Field::body(&parse(body)?).each("request", |name, field| {
            if name == wanted {
                text = field.string()?;
            }
            Ok(true)
        })?;
    }
    Ok(text)
}

/// The reason of a decoding error, without the prefix that most endpoints use.
pub(crate) fn reason(error: &Error) -> String {
    let text = error.to_string();
    text.strip_prefix("Request decode failed: ").unwrap_or(&text).to_owned()
}

/// A value and its position in the body. It reads values like [`definition::Field`], with the errors of the API.
#[derive(Clone, Debug)]
pub(crate) struct Field<'a> {
    value: &'a Value,
    /// The name of the innermost structure around it, and the fields that lead to it: `NodeService.Service.Port`.
    at: String,
}

impl<'a> Field<'a> {
    /// The whole body.
    pub(crate) const fn body(value: &'a Value) -> Self {
        Self { value, at: String::new() }
    }

    /// The value as it is.
    pub(crate) const fn raw(&self) -> &'a Value {
        self.value
    }

    /// Whether the value is `null`, which stands for the default.
    pub(crate) fn is_null(&self) -> bool {
        self.value.is_null()
    }

    /// Calls `set` with the name, in lower case, and the value of each field of this object. `set`
    /// returns whether the name is known. An object that is `null` has no fields.
    pub(crate) fn each(
        &self,
        structure: &'static str,
        mut set: impl FnMut(&str, &Self) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        let owner = structure.rsplit('.').next().unwrap_or_default();
        let outer = self.at.find('.').map_or("", |dot| &self.at[dot..]);
        for (name, value) in self.object(structure)?.into_iter().flatten() {
            let field = Self { value, at: format!("{owner}{outer}.{name}") };
            if !set(&name.to_ascii_lowercase(), &field)? {
                return Err(DecodeError::UnknownField(name.clone()).into());
            }
        }
        Ok(())
    }

    /// The elements of a list. A list that is `null` has none.
    pub(crate) fn list(&self, expected: &'static str) -> Result<Vec<Self>, Error> {
        self.plain().list(expected)?;
        Ok(self.value.as_array().into_iter().flatten().map(|it| self.inside(it)).collect())
    }

    pub(crate) fn string(&self) -> Result<String, Error> {
        Ok(self.plain().string()?)
    }

    /// A text in Base64, or a list of numbers.
    pub(crate) fn bytes(&self) -> Result<Vec<u8>, Error> {
        let Value::Array(items) = self.value else {
            return json::base64_decode(&self.string()?).map_err(|it| Error::bad(it.to_string()));
        };
        let byte = |it| {
            let number = self.inside(it).uint("uint8")?;
            Ok(u8::try_from(number)
                .map_err(|_| self.plain().error(format!("number {number}"), "uint8"))?)
        };
        items.iter().map(byte).collect()
    }

    pub(crate) fn bool(&self) -> Result<bool, Error> {
        Ok(self.plain().bool()?)
    }

    pub(crate) fn int(&self) -> Result<i64, Error> {
        Ok(self.plain().int()?)
    }

    /// A number that is not negative. `expected` is the name of its type for the error message.
    pub(crate) fn uint(&self, expected: &'static str) -> Result<u64, Error> {
        Ok(self.plain().number(expected, Number::as_u64)?)
    }

    pub(crate) fn float(&self) -> Result<f64, Error> {
        Ok(self.plain().number("float64", Number::as_f64)?)
    }

    /// A text such as `10s`, or a number of nanoseconds. Unlike in a definition, it may not be empty or negative.
    pub(crate) fn duration(&self) -> Result<Duration, Error> {
        match self.value {
            Value::String(text) => Ok(duration::parse(text).map_err(DecodeError::from)?),
            Value::Number(it) if it.as_f64().is_none_or(|it| it < 0.0) => {
                self.uint("time.Duration").map(Duration::from_nanos)
            }
            Value::Number(_)
            | Value::Null
            | Value::Bool(_)
            | Value::Array(_)
            | Value::Object(_) => Ok(self.plain().duration()?),
        }
    }

    pub(crate) fn strings(&self) -> Result<Vec<String>, Error> {
        Ok(self.plain().strings()?)
    }

    /// An object of lists of strings.
    pub(crate) fn string_lists(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        Ok(self.plain().string_list_map()?)
    }

    /// An object of strings. `None`: it is `null`, which clients can distinguish from an empty
    /// object.
    pub(crate) fn map(&self) -> Result<Option<BTreeMap<String, String>>, Error> {
        let map = self.plain().string_map()?;
        Ok((!self.is_null()).then_some(map))
    }

    /// The names and values of an object.
    pub(crate) fn entries(
        &self,
        expected: &'static str,
    ) -> Result<Option<Vec<(&'a str, Self)>>, Error> {
        let Some(fields) = self.object(expected)? else { return Ok(None) };
        Ok(Some(fields.iter().map(|(name, it)| (name.as_str(), self.inside(it))).collect()))
    }

    /// Whether the value is null, false, zero or empty, or contains only such values. Clients send
    /// these for features that they do not use.
    pub(crate) fn is_unset(&self) -> bool {
        is_unset(self.value)
    }

    pub(crate) fn object(
        &self,
        expected: &'static str,
    ) -> Result<Option<&'a Map<String, Value>>, Error> {
        Ok(self.plain().object(expected)?.and_then(|_| self.value.as_object()))
    }

    fn inside(&self, value: &'a Value) -> Self {
        Self { value, at: self.at.clone() }
    }

    fn plain(&self) -> definition::Field<'_> {
        definition::Field { value: self.value, at: &self.at }
    }
}

fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(it) => !it,
        Value::Number(it) => it.as_f64() == Some(0.0),
        Value::String(it) => it.is_empty() || it == "0s",
        Value::Array(it) => it.iter().all(is_unset),
        Value::Object(it) => it.values().all(is_unset),
    }
}
