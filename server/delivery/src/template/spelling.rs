//! Respells the parts of a template that the library reads differently from Go: strings, and the reach of `{{-`.

use std::fmt::Write as _;
use std::sync::LazyLock;

use regex::Regex;

use super::value::{from_bytes, to_bytes};

/// The lines keep their numbers. The error begins with the line.
pub(super) fn respell(text: &str, left: &str, right: &str) -> Result<String, String> {
    static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r#"^(?s:/\*.*?\*/|"(\\.|[^"\\])*"|'(\\.|[^'\\])*'|`[^`]*`|.)"#)
            .expect("the expression is valid")
    });
    // No trimming passes a comment.
    let barrier = format!("{left}/**/{right}");
    let (mut out, mut rest) = (String::new(), text);
    loop {
        let (plain, action) = rest.split_at(rest.find(left).unwrap_or(rest.len()));
        for it in plain.chars() {
            let fence = if it.is_whitespace() && !" \t\r\n".contains(it) { &barrier } else { "" };
            out.extend([fence, it.encode_utf8(&mut [0; 4]), fence]);
        }
        let Some(inner) = action.strip_prefix(left) else { return Ok(out) };
        (out, rest) = (out + left, inner);
        while !rest.starts_with(right) {
            let Some(token) = TOKEN.find(rest).map(|it| it.as_str()) else { return Ok(out) };
            rest = &rest[token.len()..];
            match token.strip_prefix('"').and_then(|it| it.strip_suffix('"')).map(unescape) {
                Some(Some(text)) => quote(&text, &mut out),
                Some(None) => return Err(format!("line {}: {INVALID}", out.split('\n').count())),
                None if token.starts_with('`') => out += &token.replace('\r', ""),
                None => out += token,
            }
        }
        // The library would apply the `{{-` of a comment to both sides.
        out.extend([right, if out.trim_end().ends_with("*/") { &barrier } else { "" }]);
        rest = &rest[right.len()..];
    }
}

const INVALID: &str = r"a string has a line break or an invalid escape. A backslash is written \\";

/// Escapes with `x` or with octal digits stand for bytes.
fn unescape(text: &str) -> Option<String> {
    let (mut bytes, mut rest) = (Vec::new(), Some(text).filter(|it| !it.contains('\n'))?);
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(&*to_bytes(plain));
        let (digits, base) = match escape.chars().next()? {
            '0'..='7' => (0..3, 8),
            'x' => (1..3, 16),
            'u' => (1..5, 16),
            'U' => (1..9, 16),
            letter => {
                bytes.push(ESCAPED.as_bytes()[LETTERS.find(letter)?]);
                rest = &escape[1..];
                continue;
            }
        };
        rest = escape.get(digits.end..)?;
        let code =
            u32::from_str_radix(escape.get(digits).filter(|it| !it.contains('+'))?, base).ok()?;
        if escape.starts_with(['u', 'U']) {
            bytes.extend(char::from_u32(code)?.to_string().bytes());
        } else {
            bytes.push(code.try_into().ok()?);
        }
    }
    bytes.extend(&*to_bytes(rest));
    Some(from_bytes(&bytes))
}

fn quote(text: &str, out: &mut String) {
    _ = write!(out, "\"{}\"", text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"));
}

/// After a backslash, each of these stands for the character at its position in [`ESCAPED`].
pub(super) const LETTERS: &str = "abfnrtv\\\"";
pub(super) const ESCAPED: &str = "\x07\x08\x0c\n\r\t\x0b\\\"";
