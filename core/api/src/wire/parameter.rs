//! The parameters of a URL.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use tribune_base::duration;
use tribune_base::time::Duration;

/// Decodes the parameters. Invalid escapes stand for themselves.
#[inline]
pub(crate) fn parse(query: &str) -> Vec<(Cow<'_, str>, Cow<'_, str>)> {
    if query.is_empty() {
        return Vec::new();
    }
    pairs(query).map(|(name, value)| (decode(name), decode(value))).collect()
}

/// The names and values as they were sent.
pub fn pairs(query: &str) -> impl Iterator<Item = (&str, &str)> {
    // Old scripts separate parameters by semicolons, as HTML 4 recommends in appendix B.2.2.
    let pairs = query.split(['&', ';']).filter(|it| !it.is_empty());
    pairs.map(|it| it.split_once('=').unwrap_or((it, "")))
}

/// Decodes a name or a value of a parameter: `%xx`, and `+` for a space.
pub(crate) fn decode(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|it| it == b'%' || it == b'+') {
        return Cow::Borrowed(text);
    }
    let text = text.replace('+', " ");
    Cow::Owned(percent_decode_str(&text).decode_utf8_lossy().into_owned())
}

/// Parses a duration. `Some(None)`: it is zero or negative, which counts as not given. `None`: it
/// is invalid.
pub(crate) fn signed_duration(text: &str) -> Option<Option<Duration>> {
    match text.strip_prefix('-') {
        Some(rest) => duration::parse(rest).ok().map(|_| None),
        None => duration::parse(text).ok().map(|it| Some(it).filter(|it| !it.is_zero())),
    }
}
