//! Applies the limits on the work of one request, as far as it depends on the text of the request or of the answer.

use std::cell::Cell;

pub use tribune_state::limits::{Exceeded, Limit, Limits};

use crate::endpoint::BodyFormat;
use crate::wire::http::Request;

/// Checks a request before it is parsed. A parsed value takes up to a hundred times the memory of its text.
pub(crate) fn check_request(
    request: &Request<'_>,
    body: BodyFormat,
    limits: &Limits,
) -> Result<(), Exceeded> {
    let count =
        |text: &[u8], separators: &[u8]| text.iter().filter(|it| separators.contains(it)).count();
    limits.values.check("The URL", count(request.query.as_bytes(), b"&;"))?;
    match body {
        BodyFormat::Json | BodyFormat::CheckOutput => check_json(&request.body, limits),
        BodyFormat::Form => limits.values.check("The form", count(&request.body, b"&")),
        BodyFormat::Value | BodyFormat::Archive | BodyFormat::Other => Ok(()),
    }
}

/// Checks the number of values, their nesting and their names in a text that may be JSON.
pub(crate) fn check_json(text: &[u8], limits: &Limits) -> Result<(), Exceeded> {
    let (mut values, mut depth, mut string_len) = (1, 0_usize, 0);
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                let before = bytes.len();
                while let Some(byte) = bytes.next().filter(|it| **it != b'"') {
                    if *byte == b'\\' {
                        bytes.next();
                    }
                }
                string_len = (before - bytes.len()).saturating_sub(1);
            }
            b':' => limits.name.check("The name of a field", string_len)?,
            b',' => values += 1,
            b'[' | b'{' => {
                (values, depth) = (values + 1, depth + 1);
                DEPTH.check("The nesting of the body", depth)?;
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    limits.values.check("The body", values)
}

/// The work that the selection of rows has taken for one answer. A step is a few nanoseconds.
#[derive(Debug)]
pub(crate) struct Steps {
    taken: Cell<usize>,
    limit: Limit,
}

impl Steps {
    pub(crate) const fn new(limit: Limit) -> Self {
        Self { taken: Cell::new(0), limit }
    }

    /// For work that another limit bounds.
    pub(crate) const fn unlimited() -> Self {
        Self::new(Limit::fixed(usize::MAX, "steps"))
    }

    /// Returns whether the work may be done. If not, the answer is incomplete, and [`check`](Self::check) fails.
    pub(crate) fn take(&self, count: usize) -> bool {
        self.taken.set(self.taken.get().saturating_add(count));
        self.taken.get() <= self.limit.max
    }

    pub(crate) const fn check(&self) -> Result<(), Exceeded> {
        self.limit.check("The selection of the rows", self.taken.get())
    }
}

/// Far enough below the 128 levels of the JSON parser that a file or an answer can enclose the value.
const DEPTH: Limit = Limit::fixed(64, "levels");

#[test]
fn only_the_structure_of_json_counts() {
    let mut limits = Limits::default();
    (limits.values.max, limits.name.max) = (4, 3);
    let check = |text: &str| check_json(text.as_bytes(), &limits).map_err(|it| it.to_string());
    assert_eq!(check(r#"{"abc":["[{,:\",,,\\",2]}"#), Ok(()));
    assert_eq!(
        check("[1,2,3,4]").unwrap_err(),
        "The body: more than 4 values. limits.request_max_values sets the limit"
    );
    assert!(check(r#"{"abcd" :1}"#).unwrap_err().contains("limits.name_max_size"));
    assert!(check(&"[".repeat(65)).unwrap_err().contains("more than 64 levels"));
}
