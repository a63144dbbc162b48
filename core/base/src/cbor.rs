//! The binary encoding of messages and files: CBOR (RFC 8949), derived by `minicbor` where each type is
//! defined.
//!
//! ```
//! use minicbor::{Decode, Encode};
//! use tribune_base::cbor;
//!
//! #[derive(Debug, Encode, Decode, PartialEq)]
//! #[cbor(map)]
//! struct Row {
//!     #[n(1)]
//!     name: String,
//!     /// Added in a later release: absent in rows that an earlier one wrote.
//!     #[n(2)]
//!     port: Option<u16>,
//! }
//!
//! let row = Row { name: "web".to_owned(), port: None };
//! assert_eq!(cbor::decode(&cbor::encode(&row)), Ok(row));
//! ```
//!
//! Rules for formats that other releases read:
//!
//! 1. The number of a field or variant is never used again for something else.
//! 2. A new field is optional, or has `#[cbor(default)]`. Readers skip fields that they do not know.
//! 3. An unknown variant is an error, so a new variant needs a receiver that is known to understand it.
//! 4. Golden bytes in a test next to the type show every change of its format in a review.
//!
//! A length beyond the end of the input is an error before anything is allocated for it.

use ::bytes::Bytes;
use minicbor::{Decode, Encode};

/// The input is not a value of the expected type. It contains an error at this byte, if that is known.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("malformed data{}", .at.map_or_else(String::new, |it| format!(" at byte {it}")))]
pub struct Malformed {
    /// The position of the first invalid byte.
    pub at: Option<usize>,
}

/// The encoding of a value.
pub fn encode(value: &impl Encode<()>) -> Bytes {
    let mut buf = Vec::with_capacity(64);
    encode_to(&mut buf, value);
    buf.into()
}

/// Appends the encoding of a value to `buf`.
pub fn encode_to(buf: &mut Vec<u8>, value: &impl Encode<()>) {
    minicbor::encode(value, Appender(buf)).expect("writing to memory does not fail");
}

/// Most parts of an encoding are single bytes. The library's writer for a vector takes two calls for each.
struct Appender<'a>(&'a mut Vec<u8>);

impl minicbor::encode::Write for Appender<'_> {
    type Error = !;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Reads a value that fills the whole input.
///
/// # Errors
///
/// The input is no such value, or continues after it.
pub fn decode<'b, T: Decode<'b, ()>>(input: &'b [u8]) -> Result<T, Malformed> {
    let (value, rest) = decode_first(input)?;
    let end = input.len() - rest.len();
    if rest.is_empty() { Ok(value) } else { Err(Malformed { at: Some(end) }) }
}

/// Reads the value at the start of the input, and returns it with the bytes after it.
///
/// # Errors
///
/// The input does not start with such a value.
pub fn decode_first<'b, T: Decode<'b, ()>>(input: &'b [u8]) -> Result<(T, &'b [u8]), Malformed> {
    let mut decoder = minicbor::Decoder::new(input);
    let value = decoder.decode().map_err(|it| Malformed { at: it.position() })?;
    Ok((value, &input[decoder.position()..]))
}

/// For fields of type [`Bytes`], also in an `Option` or a `Vec`: `#[cbor(with = "cbor::bytes", has_nil)]`.
/// Decoding copies them, which is faster than sharing the input's memory.
pub mod bytes {
    use ::bytes::Bytes;
    use minicbor::decode::{Decoder, Error as DecodeError};
    use minicbor::encode::{Encoder, Error as EncodeError, Write};

    /// A type that holds [`Bytes`].
    pub trait Field: Sized {
        /// Writes the bytes as a CBOR byte string.
        #[allow(missing_docs, clippy::missing_errors_doc)] // As in `minicbor::Encode`.
        fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), EncodeError<W::Error>>;
        /// Reads what [`write`](Self::write) wrote.
        #[allow(missing_docs, clippy::missing_errors_doc)] // As in `minicbor::Decode`.
        fn read(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError>;
        /// The value of an absent field, if it may be absent.
        fn absent() -> Option<Self> {
            None
        }
        /// Whether the field can be left out.
        fn is_absent(&self) -> bool {
            false
        }
    }

    impl Field for Bytes {
        fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), EncodeError<W::Error>> {
            encoder.bytes(self)?.ok()
        }

        fn read(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
            decoder.bytes().map(Self::copy_from_slice)
        }
    }

    impl<T: Field> Field for Option<T> {
        fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), EncodeError<W::Error>> {
            match self {
                Some(value) => value.write(encoder),
                None => encoder.null()?.ok(),
            }
        }

        fn read(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
            if decoder.datatype()? == minicbor::data::Type::Null {
                decoder.skip()?;
                return Ok(None);
            }
            T::read(decoder).map(Some)
        }

        fn absent() -> Option<Self> {
            Some(None)
        }

        fn is_absent(&self) -> bool {
            self.is_none()
        }
    }

    impl<T: Field> Field for Vec<T> {
        fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), EncodeError<W::Error>> {
            encoder.array(self.len() as u64)?;
            self.iter().try_for_each(|it| it.write(encoder))
        }

        fn read(decoder: &mut Decoder<'_>) -> Result<Self, DecodeError> {
            let at = decoder.position();
            let len = decoder.array()?.ok_or_else(|| {
                DecodeError::message("an array without a length is not allowed here").at(at)
            })?;
            // Reserve no capacity, because the input may claim any length.
            (0..len).map(|_| T::read(decoder)).collect()
        }
    }

    /// Called by derived code.
    #[allow(clippy::missing_errors_doc)] // As in `minicbor::Encode`.
    pub fn encode<C, T: Field, W: Write>(
        value: &T,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        value.write(encoder)
    }

    /// Called by derived code.
    #[allow(clippy::missing_errors_doc)] // As in `minicbor::Decode`.
    pub fn decode<C, T: Field>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<T, DecodeError> {
        T::read(decoder)
    }

    /// Called by derived code.
    pub fn nil<T: Field>() -> Option<T> {
        T::absent()
    }

    /// Called by derived code.
    pub fn is_nil<T: Field>(value: &T) -> bool {
        value.is_absent()
    }
}

/// For fields of type `Arc<T>`: `#[cbor(with = "cbor::shared")]`.
pub mod shared {
    use std::sync::Arc;

    use minicbor::decode::{Decoder, Error as DecodeError};
    use minicbor::encode::{Encoder, Error as EncodeError, Write};
    use minicbor::{Decode, Encode};

    /// Called by derived code.
    #[allow(clippy::missing_errors_doc)] // As in `minicbor::Encode`.
    pub fn encode<C, T: Encode<C> + ?Sized, W: Write>(
        value: &Arc<T>,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        (**value).encode(encoder, context)
    }

    /// Called by derived code.
    #[allow(clippy::missing_errors_doc)] // As in `minicbor::Decode`.
    pub fn decode<'b, C, T: ?Sized>(
        decoder: &mut Decoder<'b>,
        context: &mut C,
    ) -> Result<Arc<T>, DecodeError>
    where
        Box<T>: Decode<'b, C>,
    {
        Box::<T>::decode(decoder, context).map(Arc::from)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::id::{Index, LogId, ServerId, Term, Uuid};
    use crate::time::{Instant, WallTime};

    #[derive(Clone, Debug, Default, Encode, Decode, PartialEq)]
    #[cbor(map)]
    struct Row {
        #[cbor(n(1), with = "super::bytes")]
        value: Bytes,
        #[cbor(n(2), with = "super::bytes", has_nil)]
        note: Option<Bytes>,
        #[cbor(n(3), with = "super::bytes")]
        parts: Vec<Bytes>,
        #[cbor(n(4), with = "super::shared", default)]
        name: Arc<str>,
        #[cbor(n(5), with = "super::shared", default)]
        index: Arc<Index>,
    }

    #[test]
    fn fields_keep_their_values() {
        let full = Row {
            value: Bytes::from_static(b"\0\xff"),
            note: Some(Bytes::new()),
            parts: vec![Bytes::from_static(b"a"), Bytes::new()],
            name: "web".into(),
            index: Arc::new(Index(7)),
        };
        for row in [full, Row::default()] {
            assert_eq!(decode(&encode(&row)), Ok(row));
        }
    }

    /// Later releases must read these bytes.
    #[test]
    fn identifiers_keep_their_bytes() {
        fn check<T: for<'b> Decode<'b, ()> + Encode<()> + PartialEq + std::fmt::Debug>(
            value: T,
            want: &[u8],
        ) {
            assert_eq!(&encode(&value)[..], want, "{value:?}");
            assert_eq!(decode::<T>(want), Ok(value));
        }
        let id = [&[0x50][..], &[0; 15], &[7]].concat();
        check(Uuid(7), &id);
        check(ServerId(7), &id);
        check(LogId::new(Term(2), Index(300)), &[0x82, 2, 0x19, 1, 44]);
        check(WallTime(5), &[5]);
        check(Instant::START, &[0]);
    }

    #[test]
    fn bytes_after_the_value_are_an_error() {
        assert_eq!(decode::<Index>(&[1, 2]), Err(Malformed { at: Some(1) }));
        assert_eq!(decode_first(&[1, 2]), Ok((Index(1), &[2][..])));
    }

    #[test]
    fn a_length_beyond_the_end_allocates_nothing() {
        // An array of 2^62 byte strings, and a byte string of 2^62 bytes.
        let array = [0xa1, 3, 0x9b, 0x40, 0, 0, 0, 0, 0, 0, 0];
        let bytes = [0xa1, 1, 0x5b, 0x40, 0, 0, 0, 0, 0, 0, 0];
        for input in [array, bytes] {
            assert!(decode::<Row>(&input).is_err());
        }
    }
}
