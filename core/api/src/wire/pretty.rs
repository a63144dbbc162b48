//! Indented JSON, for people who read answers.

use crate::wire::json::buffer;

/// A longer document is measured before it is indented.
const GUESSED_LEN_MAX: usize = 16 << 10;

/// Indents compact JSON by four spaces per level and appends a newline. Empty objects and arrays
/// stay on one line. The last lines of a long document that is nested deeply are not indented.
///
/// `None`: there is no [`buffer`] for it.
pub(crate) fn indent(compact: &[u8]) -> Option<Vec<u8>> {
    let is_long = GUESSED_LEN_MAX < compact.len();
    let len = if is_long { write(compact, |_| {}) } else { compact.len() * 2 + 1 };
    let mut out = buffer(len)?;
    write(compact, |it| out.extend_from_slice(it));
    Some(out)
}

/// Passes the parts of the indented document to `out`. Returns its length.
fn write(compact: &[u8], mut out: impl FnMut(&[u8])) -> usize {
    let (mut rest, mut depth, mut len) = (compact, 0, 0);
    let indented_max = 3 * compact.len() + (256 << 10);
    let mut put = |bytes: &[u8], depth_of_next_line: Option<usize>| {
        out(bytes);
        len += bytes.len();
        if let Some(depth) = depth_of_next_line {
            out(b"\n");
            len += 1;
            let depth = if len < indented_max { depth } else { 0 };
            (0..depth).for_each(|_| out(b"    "));
            len += 4 * depth;
        }
    };
    while !rest.is_empty() {
        let token = match rest {
            [b'"', ..] => string_len(rest),
            [b'{' | b'[', b'}' | b']', ..] => 2,
            _ => 1,
        };
        match rest.split_off(..token).unwrap_or_default() {
            open @ (b"{" | b"[") => {
                depth += 1;
                put(open, Some(depth));
            }
            close @ (b"}" | b"]") => {
                depth -= 1;
                put(b"", Some(depth));
                put(close, None);
            }
            b"," => put(b",", Some(depth)),
            b":" => put(b": ", None),
            other => put(other, None),
        }
    }
    put(b"", Some(0));
    len
}

/// The length of the string with which `text` begins, with its quotes.
fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = text.get(at).filter(|it| **it != b'"') {
        at += if *byte == b'\\' { 2 } else { 1 };
    }
    text.len().min(at + 1)
}

#[test]
fn elements_are_on_their_own_lines() {
    let cases = [
        ("true", "true\n"),
        ("[]", "[]\n"),
        (
            r#"{"a":{},"b":[1,2]}"#,
            "{\n    \"a\": {},\n    \"b\": [\n        1,\n        2\n    ]\n}\n",
        ),
        // Brackets and commas inside a string have no effect.
        (r#"["{\"a\":[,]}\\"]"#, "[\n    \"{\\\"a\\\":[,]}\\\\\"\n]\n"),
    ];
    for (compact, want) in cases {
        let got = String::from_utf8(indent(compact.as_bytes()).unwrap()).unwrap();
        assert_eq!(got, want, "{compact}");
    }
}

#[test]
fn a_long_document_gets_a_buffer_of_its_own_length() {
    let indented = indent(format!("[{}1]", r#"{"a":[1,"b"]},"#.repeat(20_000)).as_bytes()).unwrap();
    assert_eq!(indented.capacity(), indented.len());
}
