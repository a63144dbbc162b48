//! The types of JSON documents that Tribune stores without using most of their fields.
//!
//! A [`Shape`] checks a document, and gives its fields the spelling and the order of the API. Clients with
//! typed fields can then read all documents that other clients have written.

use std::borrow::Cow;

use serde_json::{Map, Value};
use tribune_base::{duration, hcl};

use super::decode::{self, DecodeError, Field, UnknownFields};
use super::{as_items, is_default_name};

/// The type of a value.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The others are the types of JSON.
pub enum Shape {
    Text,
    Int,
    Float,
    Bool,
    /// A text such as `10s`, or nanoseconds.
    Duration,
    /// An object whose fields are stored as they are.
    Opaque,
    List(&'static Self),
    /// An object with any names, and values of one type.
    Map(&'static Self),
    /// An object with these fields. Those with a default value are left out.
    Object(&'static [(&'static str, Self)]),
    /// A field that is not left out if it has its default value.
    Always(&'static Self),
}

impl Shape {
    /// Returns `value` in the form of the API. `at` is its path, for errors.
    ///
    /// # Errors
    ///
    /// A field is unknown, or has another type.
    pub fn read(
        self,
        value: &Value,
        at: &str,
        policy: UnknownFields,
    ) -> Result<Value, DecodeError> {
        let field = Field { value, at };
        // A file may repeat a block, and converters from HCL to JSON write a block as a list of one object.
        let is_block = matches!(self, Self::Object(_) | Self::Opaque | Self::Map(_));
        let merged = (is_block && value.is_array()).then(|| hcl::one_block(value.clone()));
        let block = Field { value: merged.as_ref().unwrap_or(value), at };
        Ok(match self {
            Self::Always(shape) => shape.read(value, at, policy)?,
            Self::Text => field.string()?.into(),
            Self::Int => field.int()?.into(),
            Self::Bool => field.bool()?.into(),
            Self::Object(fields) => read_object(fields, block, policy)?,
            _ if value.is_null() => Value::Null,
            Self::Float if value.is_number() => value.clone(),
            Self::Float => return Err(field.mismatch("float32")),
            Self::Duration if i64::try_from(field.duration()?.as_nanos()).is_err() => {
                return Err(field.mismatch("time.Duration"));
            }
            Self::Duration => {
                Some(field.duration()?).filter(|it| !it.is_zero()).map(duration::format).into()
            }
            Self::List(shape) => as_items(value)
                .iter()
                .map(|it| shape.read(it, at, policy))
                .collect::<Result<_, _>>()?,
            Self::Opaque => {
                let mut value = Value::from(block.object("map")?.cloned());
                value.sort_all_objects();
                value
            }
            Self::Map(shape) => {
                let mut map = Map::new();
                for (name, value) in block.object("map")?.into_iter().flatten() {
                    map.insert(name.clone(), shape.read(value, at, policy)?);
                }
                map.sort_keys();
                map.into()
            }
        })
    }

    /// Gives the numbers, flags and texts in `value` the types of their fields, if that loses nothing: `"80"` and
    /// `80.0` become `80`. [`read`](Self::read) reports the others.
    pub fn coerce(self, value: &mut Value) {
        match (self, &mut *value) {
            (Self::Always(shape), _) => shape.coerce(value),
            (Self::List(shape), Value::Array(items)) => {
                items.iter_mut().for_each(|it| shape.coerce(it));
            }
            (Self::List(shape), _) => shape.coerce(value),
            (Self::Map(_) | Self::Object(_), Value::Array(blocks)) => {
                blocks.iter_mut().for_each(|it| self.coerce(it));
            }
            (Self::Map(shape), Value::Object(map)) => {
                map.values_mut().for_each(|it| shape.coerce(it));
            }
            (Self::Object(fields), Value::Object(object)) => {
                for (name, value) in object {
                    let name = decode::normalized(name);
                    let field = fields.iter().find(|it| it.0.eq_ignore_ascii_case(&name));
                    field.into_iter().for_each(|it| it.1.coerce(value));
                }
            }
            (Self::Int | Self::Float | Self::Bool, Value::String(text)) => {
                if let Ok(it @ (Value::Number(_) | Value::Bool(_))) = text.parse() {
                    *value = it;
                }
            }
            (Self::Int, Value::Number(number)) => {
                if let Some(whole) =
                    number.as_f64().filter(|it| it.fract() == 0.0 && it.abs() < 9e15)
                {
                    *value = (whole as i64).into();
                }
            }
            // `1.10` would become `1.1`.
            (Self::Text, Value::Number(number)) if !number.is_f64() => {
                *value = number.to_string().into();
            }
            _ => {}
        }
    }

    /// Whether a field with this value, which [`read`](Self::read) has returned, is left out.
    pub(super) fn omits(self, value: &Value) -> bool {
        let default = || self.read(&Value::Null, "", UnknownFields::Refused);
        let is_empty = value.as_array().is_some_and(Vec::is_empty)
            || value.as_object().is_some_and(Map::is_empty);
        !matches!(self, Self::Always(_)) && (is_empty || default().as_ref() == Ok(value))
    }
}

fn read_object(
    fields: &[(&str, Shape)],
    object: Field<'_>,
    policy: UnknownFields,
) -> Result<Value, DecodeError> {
    let mut values = vec![Cow::Borrowed(&Value::Null); fields.len()];
    for (name, value) in object.object("struct")?.into_iter().flatten() {
        let plain = decode::normalized(name);
        let is_scope = plain.ends_with("namespace") || plain.ends_with("partition");
        match fields.iter().position(|it| it.0.eq_ignore_ascii_case(&plain)) {
            Some(n) if values[n].is_null() => values[n] = Cow::Borrowed(value),
            Some(n) => hcl::add_up(values[n].to_mut(), value.clone()),
            None if is_scope && is_default_name(value) => {}
            // Clients send back what they read.
            None if ["createindex", "modifyindex", "hash"].contains(&plain.as_str()) => {}
            None => decode::unknown(name, policy)?,
        }
    }
    let mut read = Map::new();
    for ((name, shape), value) in fields.iter().zip(values) {
        let value = shape.read(&value, &format!("{}.{name}", object.at), policy)?;
        if !shape.omits(&value) {
            read.insert((*name).to_owned(), value);
        }
    }
    Ok(read.into())
}
