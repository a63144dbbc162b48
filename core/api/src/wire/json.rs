//! JSON answers, written as tables of names and values.
//!
//! ```text
//! object! { Session, it =>            // how a `Session` is rendered
//!     "ID": it.id,
//!     "Checks"?: it.checks,           // omitted if empty, like Go's `omitempty`
//! }
//! Json::of(&object! { "ID": id })     // an object without a type of its own
//! ```
//!
//! Health checks and load balancers request these answers thousands of times per second, and
//! clients compare them with the original's byte for byte. `serde_json` takes 2.4 times as long,
//! because it looks for characters to escape in every name and value.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use tribune_base::id::{Index, NodeId, ServerId, SessionId, Uuid};
use tribune_base::time::Duration;
use tribune_base::{duration, json};
use tribune_state::limits::{Exceeded, Limit};

use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::pretty;

/// Beyond this length, an answer is measured instead of doubling its buffer again.
pub(crate) const DOUBLED_LEN_MAX: usize = 3 << 20;

/// The error if there is no memory for an answer.
pub(crate) const NO_ROOM: Error = Error::Limited {
    limit: "the memory for all answers in progress (limits.requests_max_size)",
    retry_after_secs: 1,
    is_last_resort: true,
};

/// An empty buffer for a text of `len` bytes. `None`: the text is long, and the heap has no room for it in one piece. A share
/// does not rule that out, because others can take parts of the room before it is used.
pub(super) fn buffer(len: usize) -> Option<Vec<u8>> {
    let mut buffer = Vec::with_capacity(if len <= DOUBLED_LEN_MAX { len } else { 0 });
    buffer.try_reserve_exact(len).is_ok().then_some(buffer)
}

/// A value that has a JSON form. [`object!`] implements it for structures.
pub(crate) trait Render {
    /// Appends the value to `json`.
    fn render(&self, json: &mut Json);

    /// Whether an optional field with this value is omitted: `false`, zero, or without elements.
    fn is_empty(&self) -> bool {
        false
    }
}

/// A compact JSON document.
#[derive(Debug)]
pub(crate) struct Json {
    bytes: Vec<u8>,
    /// Once a list takes the document beyond this length, the document is only measured.
    kept_max: usize,
    /// The bytes that were measured, and the number of them beyond which lists end early.
    measured: usize,
    measured_max: usize,
}

impl Json {
    /// The document that consists of `value`.
    pub(crate) fn of(value: &(impl Render + ?Sized)) -> Self {
        Self::build(value, usize::MAX, |len| Some(Vec::with_capacity(len)))
    }

    /// The same, unless its lists take it beyond `len_max` bytes, or there is no [`buffer`] for it. It is then
    /// not [whole](Self::is_whole).
    pub(crate) fn up_to(value: &(impl Render + ?Sized), len_max: usize) -> Self {
        Self::build(value, len_max, buffer)
    }

    /// A long document is measured first, so that its buffer has no spare room.
    fn build(
        value: &(impl Render + ?Sized),
        len_max: usize,
        buffer: fn(usize) -> Option<Vec<u8>>,
    ) -> Self {
        let (kept_max, measured_max) = (len_max.min(DOUBLED_LEN_MAX), len_max);
        let mut json = Self { kept_max, measured_max, ..Self::with_capacity(CAPACITY) };
        loop {
            value.render(&mut json);
            if json.is_whole() || len_max < json.measured {
                return json;
            }
            let Some(bytes) = buffer(json.measured + json.len()) else { return json };
            json = Self { bytes, ..Self::with_capacity(0) };
        }
    }

    /// The same, for a value that can contain a row several times.
    pub(crate) fn limited(value: &impl Render, limit: Limit) -> Result<Self, Exceeded> {
        Self::up_to(value, limit.max).within(limit)
    }

    /// An empty document with room for `len` bytes.
    pub(crate) fn with_capacity(len: usize) -> Self {
        let bytes = Vec::with_capacity(len);
        Self { bytes, kept_max: usize::MAX, measured: 0, measured_max: usize::MAX }
    }

    pub(crate) const fn is_whole(&self) -> bool {
        self.measured == 0
    }

    /// Refuses a document that is longer than `limit`.
    pub(crate) fn within(self, limit: Limit) -> Result<Self, Exceeded> {
        limit.check("The answer", self.measured + self.len()).map(|()| self)
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// A response with status 200 and this document, indented if `pretty`.
    pub(crate) fn response(self, pretty: bool) -> Response {
        self.try_response(200, pretty).unwrap_or_else(|| NO_ROOM.into())
    }

    /// The same with any status. `None`: there is no memory for it.
    pub(crate) fn try_response(self, status: u16, pretty: bool) -> Option<Response> {
        let bytes = self.is_whole().then_some(self.bytes)?;
        Some(Response::json(status, if pretty { pretty::indent(&bytes)? } else { bytes }))
    }

    /// Makes room for a row of `len` bytes, in a document that ends with the row that brings it to `len_max`.
    pub(crate) fn reserve_row(&mut self, len: usize, len_max: usize) {
        let (used, capacity) = (self.len(), self.bytes.capacity());
        if capacity < used + len && len_max <= 2 * capacity {
            self.bytes.reserve_exact(len_max.saturating_sub(used) + len + len / 8 + CAPACITY);
        }
    }

    /// Appends an array or an object. `render` appends one element.
    fn elements<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        brackets: [u8; 2],
        render: impl Fn(T, &mut Self),
    ) {
        let start = self.len();
        for item in items {
            self.raw(",");
            render(item, self);
            if self.kept_max < self.len() {
                (self.measured, self.kept_max) = (self.measured + self.len(), 0);
                self.bytes.clear();
                if self.measured_max < self.measured {
                    break;
                }
            }
        }
        self.enclose(start, brackets);
    }

    /// Appends `text` without quotes or escapes.
    pub(crate) fn raw(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Makes an object or an array of what was appended since `start`. Each element begins with a
    /// comma, and the first comma becomes the opening bracket, so no element needs to know whether
    /// it is the first.
    pub(crate) fn enclose(&mut self, start: usize, [open, close]: [u8; 2]) {
        match self.bytes.get_mut(start) {
            Some(comma) => *comma = open,
            None => self.bytes.push(open),
        }
        self.bytes.push(close);
    }

    fn string(&mut self, text: &str) {
        self.text(text.as_bytes());
    }

    fn text(&mut self, text: &[u8]) {
        // Most strings are names and addresses without a character to escape.
        if !text.iter().all(|it| PLAIN[usize::from(*it)]) {
            let text =
                str::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::from);
            return json::string_into(&text, &mut self.bytes);
        }
        self.bytes.reserve(text.len() + 2);
        self.bytes.push(b'"');
        self.bytes.extend_from_slice(text);
        self.bytes.push(b'"');
    }
}

/// Implements [`Render`] for a type, or makes a value that is rendered as an object.
macro_rules! object {
    ($type:ty, $it:ident => $($fields:tt)*) => {
        impl $crate::wire::json::Render for $type {
            fn render(&self, json: &mut $crate::wire::json::Json) {
                let ($it, start) = (self, json.len());
                $crate::wire::json::fields!(json, $($fields)*);
                json.enclose(start, *b"{}");
            }
        }
    };
    ($($fields:tt)*) => {
        $crate::wire::json::Object(|json: &mut $crate::wire::json::Json| {
            $crate::wire::json::fields!(json, $($fields)*);
        })
    };
}

/// Appends fields. Names and punctuation are joined at compile time.
macro_rules! fields {
    ($json:ident,) => {};
    ($json:ident, $name:literal: $value:expr $(, $($rest:tt)*)?) => {
        $json.raw(concat!(",\"", $name, "\":"));
        $crate::wire::json::Render::render(&$value, $json);
        $crate::wire::json::fields!($json, $($($rest)*)?);
    };
    ($json:ident, $name:literal?: $value:expr $(, $($rest:tt)*)?) => {
        let value = &$value;
        if !$crate::wire::json::Render::is_empty(value) {
            $json.raw(concat!(",\"", $name, "\":"));
            $crate::wire::json::Render::render(value, $json);
        }
        $crate::wire::json::fields!($json, $($($rest)*)?);
    };
}

pub(crate) use {fields, object};

/// The result of [`object!`] without a type.
pub(crate) struct Object<F>(pub(crate) F);

/// An object of pairs of names and values.
pub(crate) struct Map<I>(pub(crate) I);

/// An array of the items of an iterator.
pub(crate) struct List<I>(pub(crate) I);

/// Text that is JSON already.
pub(crate) struct Raw<T>(pub(crate) T);

/// Bytes as a string. Invalid UTF-8 is replaced, as the original does.
#[derive(PartialEq)]
pub(crate) struct Text<'a>(pub(crate) &'a [u8]);

/// Bytes as a string in base64; `null` if there are none.
pub(crate) struct Base64<'a>(pub(crate) &'a [u8]);

/// A value, or this JSON if it is absent.
pub(crate) struct Or<T>(pub(crate) Option<T>, pub(crate) &'static str);

impl<F: Fn(&mut Json)> Render for Object<F> {
    fn render(&self, json: &mut Json) {
        let start = json.len();
        self.0(json);
        json.enclose(start, *b"{}");
    }
}

impl<K: Render, V: Render, I: Clone + IntoIterator<Item = (K, V)>> Render for Map<I> {
    fn render(&self, json: &mut Json) {
        json.elements(self.0.clone(), *b"{}", |(name, value), json| {
            name.render(json);
            json.raw(":");
            value.render(json);
        });
    }
}

impl<I: Clone + IntoIterator<Item: Render>> Render for List<I> {
    fn render(&self, json: &mut Json) {
        json.elements(self.0.clone(), *b"[]", |item, json| item.render(json));
    }
}

impl<T: AsRef<str>> Render for Raw<T> {
    fn render(&self, json: &mut Json) {
        json.raw(self.0.as_ref());
    }
}

impl Render for Text<'_> {
    fn render(&self, json: &mut Json) {
        json.text(self.0);
    }
}

impl Render for Base64<'_> {
    fn render(&self, json: &mut Json) {
        if self.0.is_empty() {
            return json.raw("null");
        }
        json.bytes.push(b'"');
        json::base64_into(self.0, &mut json.bytes);
        json.bytes.push(b'"');
    }
}

impl<T: Render> Render for Or<T> {
    fn render(&self, json: &mut Json) {
        match &self.0 {
            Some(it) => it.render(json),
            None => json.raw(self.1),
        }
    }
}

impl<T: Render + ?Sized> Render for &T {
    fn render(&self, json: &mut Json) {
        (**self).render(json);
    }

    fn is_empty(&self) -> bool {
        (**self).is_empty()
    }
}

/// `None` is `null`.
impl<T: Render> Render for Option<T> {
    fn render(&self, json: &mut Json) {
        match self {
            Some(it) => it.render(json),
            None => json.raw("null"),
        }
    }

    fn is_empty(&self) -> bool {
        self.as_ref().is_none_or(Render::is_empty)
    }
}

impl Render for str {
    fn render(&self, json: &mut Json) {
        json.string(self);
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Render for String {
    fn render(&self, json: &mut Json) {
        json.string(self);
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Render for Cow<'_, str> {
    fn render(&self, json: &mut Json) {
        json.string(self);
    }

    fn is_empty(&self) -> bool {
        str::is_empty(self)
    }
}

impl<T: Render> Render for [T] {
    fn render(&self, json: &mut Json) {
        List(self).render(json);
    }

    fn is_empty(&self) -> bool {
        <[T]>::is_empty(self)
    }
}

impl<T: Render> Render for Vec<T> {
    fn render(&self, json: &mut Json) {
        self.as_slice().render(json);
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl<T: Render> Render for BTreeSet<T> {
    fn render(&self, json: &mut Json) {
        List(self).render(json);
    }
}

impl<K: Render, V: Render> Render for BTreeMap<K, V> {
    fn render(&self, json: &mut Json) {
        Map(self).render(json);
    }

    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Render for serde_json::Value {
    fn render(&self, json: &mut Json) {
        json.raw(&self.to_string());
    }
}

impl Render for bool {
    fn render(&self, json: &mut Json) {
        json.raw(if *self { "true" } else { "false" });
    }

    fn is_empty(&self) -> bool {
        !self
    }
}

impl Render for u64 {
    fn render(&self, json: &mut Json) {
        if *self < 10 {
            return json.bytes.push(b'0' + *self as u8);
        }
        let (mut rest, mut digits) = (*self, [0; 20]);
        let mut at = digits.len();
        loop {
            at -= 1;
            digits[at] = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                break;
            }
        }
        json.bytes.extend_from_slice(&digits[at..]);
    }

    fn is_empty(&self) -> bool {
        *self == 0
    }
}

impl Render for usize {
    fn render(&self, json: &mut Json) {
        (*self as u64).render(json);
    }
}

impl Render for i64 {
    fn render(&self, json: &mut Json) {
        if *self < 0 {
            json.raw("-");
        }
        self.unsigned_abs().render(json);
    }
}

/// Very small and very large numbers have an exponent of at least two digits, as the original
/// writes them. NaN and infinity, which JSON does not have, become zero.
impl Render for f64 {
    fn render(&self, json: &mut Json) {
        let size = self.abs();
        if !self.is_finite() || size == 0.0 {
            return json.raw("0");
        }
        if (1e-4..1e21).contains(&size) {
            return json.raw(&self.to_string());
        }
        let text = format!("{self:e}");
        let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let (sign, exponent) = exponent.strip_prefix('-').map_or(('+', exponent), |it| ('-', it));
        json.raw(&format!("{digits}e{sign}{exponent:0>2}"));
    }
}

impl Render for Index {
    fn render(&self, json: &mut Json) {
        self.0.render(json);
    }
}

impl Render for Uuid {
    fn render(&self, json: &mut Json) {
        let mut text = *b"\"00000000-0000-0000-0000-000000000000\"";
        let mut rest = self.0;
        for at in text.iter_mut().rev().filter(|it| **it == b'0') {
            *at = b"0123456789abcdef"[(rest & 0xf) as usize];
            rest >>= 4;
        }
        json.bytes.extend_from_slice(&text);
    }
}

impl Render for NodeId {
    fn render(&self, json: &mut Json) {
        self.0.render(json);
    }
}

/// Servers are shown by the ids of their nodes.
impl Render for ServerId {
    fn render(&self, json: &mut Json) {
        NodeId::from(*self).render(json);
    }
}

impl Render for SessionId {
    fn render(&self, json: &mut Json) {
        self.0.render(json);
    }
}

/// Text such as `1m30s`.
impl Render for Duration {
    fn render(&self, json: &mut Json) {
        json.string(&duration::format(*self));
    }

    fn is_empty(&self) -> bool {
        self.is_zero()
    }
}

/// The initial capacity of a document, in bytes. It suffices for most answers about one row.
const CAPACITY: usize = 512;

/// The bytes that need no escape in a string.
const PLAIN: [bool; 256] = {
    let mut plain = [false; 256];
    let mut byte = b' ';
    while byte < 0x7f {
        plain[byte as usize] = !matches!(byte, b'"' | b'\\' | b'<' | b'>' | b'&');
        byte += 1;
    }
    plain
};

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: impl Render) -> String {
        String::from_utf8(Json::of(&value).into_bytes()).unwrap()
    }

    #[test]
    fn an_object_has_its_fields_in_order_without_empty_optional_ones() {
        struct Row {
            name: String,
            tags: Vec<String>,
            port: u64,
        }
        object! { Row, it => "Kind"?: "", "Name": it.name, "Tags"?: it.tags, "Port"?: it.port }

        let (name, tags) = ("a\"b".to_owned(), vec!["x".to_owned(), "y".to_owned()]);
        let row = Row { name, tags, port: 80 };
        assert_eq!(text(&row), r#"{"Name":"a\"b","Tags":["x","y"],"Port":80}"#);
        let bare = Row { name: String::new(), tags: Vec::new(), port: 0 };
        assert_eq!(text(bare), r#"{"Name":""}"#);
        assert_eq!(text(object! { "A"?: false }), "{}");
        assert_eq!(text(object! { "A": object! { "B": None::<bool> } }), r#"{"A":{"B":null}}"#);
    }

    #[test]
    fn lists_and_maps_have_commas_between_their_elements() {
        assert_eq!(text(vec![0_u64; 0]), "[]");
        assert_eq!(text(vec![1_u64, 2]), "[1,2]");
        assert_eq!(text(BTreeMap::<String, bool>::new()), "{}");
        assert_eq!(text(Map([("a", true), ("b", false)])), r#"{"a":true,"b":false}"#);
    }

    #[test]
    fn a_long_list_gets_a_buffer_of_its_own_length() {
        let rows = vec![vec!["x".repeat(100_000); 10]; 10];
        let value = object! { "Rows": rows, "Empty": [0_u64; 0][..] };
        let json = Json::of(&value).into_bytes();
        let rows = serde_json::to_string(&rows).unwrap();
        assert_eq!(json, format!(r#"{{"Rows":{rows},"Empty":[]}}"#).as_bytes());
        assert!(json.capacity() < json.len() + 100, "{}", json.capacity());
        for len_max in [1_000, 5_000_000] {
            let stopped = Json::up_to(&value, len_max);
            assert!(!stopped.is_whole() && stopped.measured < len_max + 200_000);
        }
    }

    #[test]
    fn a_document_without_a_buffer_is_refused() {
        let endless = Object(|json: &mut Json| json.measured += 1 << 60);
        let json = || Json::up_to(&endless, usize::MAX);
        assert_eq!(json().response(false).status, 503);
        assert!(!json().is_whole());
    }

    #[test]
    fn integers_are_written_in_decimal() {
        for value in [0, 9, 10, u64::MAX] {
            assert_eq!(text(value), value.to_string());
        }
        for value in [0, -1, i64::MIN, i64::MAX] {
            assert_eq!(text(value), value.to_string());
        }
    }

    #[test]
    fn floats_are_written_as_the_original_does() {
        let cases = [
            (0.0, "0"),
            (1.5, "1.5"),
            (1e-5, "1e-05"),
            (-0.000_123, "-0.000123"),
            (1.25e-12, "1.25e-12"),
            (2e21, "2e+21"),
            (f64::NAN, "0"),
        ];
        for (number, want) in cases {
            assert_eq!(text(number), want);
        }
    }

    #[test]
    fn identifiers_are_written_like_their_text() {
        for value in [0, 1, u128::MAX, 0x40e4_a748_2192_161a_0510_9bf5_9fe9_50b5] {
            assert_eq!(text(Uuid(value)), format!("\"{}\"", Uuid(value)));
        }
    }

    #[test]
    fn the_fast_path_for_strings_writes_the_same_bytes() {
        for it in '\0'..='\u{2100}' {
            let value = format!("a{it}b");
            let mut want = Vec::new();
            json::string_into(&value, &mut want);
            assert_eq!(text(&value).into_bytes(), want, "{it:?}");
        }
    }
}
