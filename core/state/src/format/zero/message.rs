//! The messages of format 0, by the tags of their fields.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::codec::{DecodeError, Field, Reader};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;

/// The fields of a message. A missing field is zero or empty, unless its value is optional.
///
/// Each method fails if the field has another type.
#[derive(Debug, Default)]
pub struct Message(Vec<Field>);

type Result<T> = std::result::Result<T, DecodeError>;

impl Message {
    /// Splits `bytes` into fields.
    pub fn read(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes);
        std::iter::from_fn(|| reader.field().transpose()).collect::<Result<_>>().map(Self)
    }

    /// Reads an optional field with `read`.
    pub fn optional<T>(&self, tag: u32, read: impl Fn(&Field) -> Result<T>) -> Result<Option<T>> {
        self.all(tag).last().map(read).transpose()
    }

    /// The messages in a repeated field.
    pub fn messages(&self, tag: u32) -> Result<Vec<Self>> {
        self.all(tag).map(Self::inside).collect()
    }

    /// A text.
    pub fn text(&self, tag: u32) -> Result<String> {
        self.or_default(tag, Field::text)
    }

    /// An optional id.
    pub fn id(&self, tag: u32) -> Result<Option<Uuid>> {
        self.optional(tag, |it| it.u128().map(Uuid))
    }

    pub(super) fn message(&self, tag: u32) -> Result<Self> {
        self.or_default(tag, Self::inside)
    }

    pub(super) fn number(&self, tag: u32) -> Result<u64> {
        self.or_default(tag, Field::u64)
    }

    pub(super) fn signed(&self, tag: u32) -> Result<i64> {
        self.number(tag).map(u64::cast_signed)
    }

    pub(super) fn index(&self, tag: u32) -> Result<Index> {
        self.number(tag).map(Index)
    }

    pub(super) fn flag(&self, tag: u32) -> Result<bool> {
        self.or_default(tag, Field::bool)
    }

    pub(super) fn duration(&self, tag: u32) -> Result<Duration> {
        self.or_default(tag, Field::duration)
    }

    pub(super) fn bytes(&self, tag: u32) -> Result<Bytes> {
        self.or_default(tag, Field::bytes)
    }

    pub(super) fn texts(&self, tag: u32) -> Result<Vec<String>> {
        self.all(tag).map(Field::text).collect()
    }

    /// An optional list of texts.
    pub(super) fn list(&self, tag: u32) -> Result<Option<Vec<String>>> {
        self.optional(tag, |it| Self::inside(it)?.texts(1))
    }

    /// An optional map of texts.
    pub(super) fn map(&self, tag: u32) -> Result<Option<BTreeMap<String, String>>> {
        self.optional(tag, |it| Self::inside(it)?.pairs(1, |it| it.text(2)))
    }

    /// A repeated field whose messages begin with a name. `value` reads the rest of each.
    pub(super) fn pairs<T>(
        &self,
        tag: u32,
        value: impl Fn(&Self) -> Result<T>,
    ) -> Result<BTreeMap<String, T>> {
        self.messages(tag)?.iter().map(|it| Ok((it.text(1)?, value(it)?))).collect()
    }

    pub(super) fn inside(field: &Field) -> Result<Self> {
        Self::read(field.bytes()?)
    }

    fn or_default<T: Default>(&self, tag: u32, read: impl Fn(&Field) -> Result<T>) -> Result<T> {
        self.optional(tag, read).map(Option::unwrap_or_default)
    }

    fn all(&self, tag: u32) -> impl Iterator<Item = &Field> {
        self.0.iter().filter(move |it| it.tag == tag)
    }
}
