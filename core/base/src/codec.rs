//! Reads the binary encoding of format 0. Later formats use [`cbor`](crate::cbor).
//!
//! A message is a sequence of fields with a tag and a value. This is the wire format of Protocol Buffers,
//! restricted to two shapes: numbers and bytes. Readers skip unknown tags. An absent field means zero or empty.
//!
//! ```text
//!   message := field*
//!   field   := key:varint value        key = tag << 3 | shape
//!   value   := varint                  shape 0: numbers, flags, small enums
//!            | len:varint byte*        shape 2: bytes, texts, nested messages
//! ```
//!
//! A reader borrows from its input: it slices [`Bytes`] and does not copy them. It checks each length
//! before it allocates memory.

use bytes::Bytes;

use crate::time::Duration;

/// The reason why bytes are not a valid message.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DecodeError {
    /// The message ends inside a field.
    #[error("the message ends inside a field")]
    Truncated,
    /// A number of more than 64 bits.
    #[error("a number is longer than 64 bits")]
    Overlong,
    /// A field has a shape that this format does not have.
    #[error("field {tag} has an unknown shape")]
    Shape {
        /// The field.
        tag: u32,
    },
    /// The value of a field is not allowed there.
    #[error("field {tag} has an invalid value")]
    Value {
        /// The field.
        tag: u32,
    },
    /// A required field is missing.
    #[error("field {tag} is missing")]
    Missing {
        /// The field.
        tag: u32,
    },
}

/// Reads the fields of a message, one after the other.
#[derive(Clone, Debug)]
pub struct Reader {
    bytes: Bytes,
    at: usize,
}

/// One field of a message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Field {
    /// The tag, which identifies the field.
    pub tag: u32,
    value: Value,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Value {
    Number(u64),
    Bytes(Bytes),
}

impl Reader {
    /// Starts to read `bytes`. The values share their memory.
    pub fn new(bytes: Bytes) -> Self {
        Self { bytes, at: 0 }
    }

    /// Reads the next field. Returns `None` at the end.
    ///
    /// # Errors
    ///
    /// The message ends inside a field or is malformed. The reader cannot be used after that.
    pub fn field(&mut self) -> Result<Option<Field>, DecodeError> {
        if self.at == self.bytes.len() {
            return Ok(None);
        }
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| DecodeError::Overlong)?;
        let value = match key & 7 {
            0 => Value::Number(self.varint()?),
            2 => {
                let len = usize::try_from(self.varint()?).map_err(|_| DecodeError::Truncated)?;
                let end = self.at.checked_add(len).ok_or(DecodeError::Truncated)?;
                if self.bytes.len() < end {
                    return Err(DecodeError::Truncated);
                }
                let value = self.bytes.slice(self.at..end);
                self.at = end;
                Value::Bytes(value)
            }
            _ => return Err(DecodeError::Shape { tag }),
        };
        Ok(Some(Field { tag, value }))
    }

    fn varint(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..).step_by(7) {
            let byte = *self.bytes.get(self.at).ok_or(DecodeError::Truncated)?;
            self.at += 1;
            // The tenth byte has room for one bit.
            if shift == 63 && 1 < byte || 63 < shift {
                return Err(DecodeError::Overlong);
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        unreachable!("the loop ends with its tenth byte at the latest")
    }
}

impl Field {
    /// The field as a number.
    ///
    /// # Errors
    ///
    /// It is bytes.
    pub fn u64(&self) -> Result<u64, DecodeError> {
        match self.value {
            Value::Number(value) => Ok(value),
            Value::Bytes(_) => Err(self.invalid_value()),
        }
    }

    /// The field as a flag.
    ///
    /// # Errors
    ///
    /// It is bytes.
    pub fn bool(&self) -> Result<bool, DecodeError> {
        Ok(self.u64()? != 0)
    }

    /// The field as bytes, which share the message's memory.
    ///
    /// # Errors
    ///
    /// It is a number.
    pub fn bytes(&self) -> Result<Bytes, DecodeError> {
        match &self.value {
            Value::Bytes(value) => Ok(value.clone()),
            Value::Number(_) => Err(self.invalid_value()),
        }
    }

    /// The field as an owned text.
    ///
    /// # Errors
    ///
    /// It is a number, or not UTF-8.
    pub fn text(&self) -> Result<String, DecodeError> {
        String::from_utf8(self.bytes()?.into()).map_err(|_| self.invalid_value())
    }

    /// The field as a duration in nanoseconds.
    ///
    /// # Errors
    ///
    /// It is not a number.
    pub fn duration(&self) -> Result<Duration, DecodeError> {
        self.u64().map(Duration::from_nanos)
    }

    /// The field as 128 bits.
    ///
    /// # Errors
    ///
    /// It is a number, or not 16 bytes.
    pub fn u128(&self) -> Result<u128, DecodeError> {
        let bytes = self.bytes()?;
        let bytes = bytes.as_ref().try_into().map_err(|_| self.invalid_value())?;
        Ok(u128::from_be_bytes(bytes))
    }

    /// The error for a value that is not allowed in this field.
    pub const fn invalid_value(&self) -> DecodeError {
        DecodeError::Value { tag: self.tag }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn fields_are_read_in_their_order() {
        let mut reader =
            Reader::new(Bytes::from_static(b"\x08\xac\x02\x12\x03web\x1a\x02\x08\x01"));
        let mut next = || reader.field().unwrap();
        assert_eq!(next().unwrap().u64(), Ok(300));
        assert_eq!(next().unwrap().text().as_deref(), Ok("web"));
        let inner = Reader::new(next().unwrap().bytes().unwrap()).field().unwrap().unwrap();
        assert_eq!(inner.bool(), Ok(true));
        assert_eq!(next(), None);
    }

    #[test]
    fn a_number_has_at_most_64_bits() {
        let read = |last| {
            let bytes = [&[0x08][..], &[0xff; 9], &[last]].concat();
            Reader::new(bytes.into()).field()?.unwrap().u64()
        };
        assert_eq!(read(1), Ok(u64::MAX));
        assert_eq!(read(2), Err(DecodeError::Overlong));
    }

    #[test]
    fn a_length_beyond_the_end_is_an_error() {
        let mut reader =
            Reader::new(Bytes::from_static(b"\x0a\xff\xff\xff\xff\xff\xff\xff\xff\x7f"));
        assert_eq!(reader.field(), Err(DecodeError::Truncated));
    }

    proptest! {
        #[test]
        fn any_bytes_end_in_a_field_or_an_error(bytes: Vec<u8>) {
            let mut reader = Reader::new(Bytes::from(bytes));
            while let Ok(Some(_)) = reader.field() {}
        }
    }
}
