//! The texts of users: how their files are read, and how they are shown without commanding a terminal.

use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use tribune_base::text::is_control_or_bidi;

/// Returns the text of a file in any encoding that [`tribune_base::text::decode`] knows.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    let invalid = |it| io::Error::new(io::ErrorKind::InvalidData, it);
    Ok(tribune_base::text::decode(&fs::read(path)?).map_err(invalid)?.into_owned())
}

/// Escapes all control characters, so that `text` is one line that is shown as it is.
pub fn one_line(text: &str) -> String {
    escape(text, |_| false)
}

/// Escapes the control characters other than tabs and line breaks.
pub fn inert(text: &str) -> String {
    escape(text, |rest| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n"))
}

/// The escapes are those of JSON, so a JSON text keeps its meaning. `is_kept` gets the text from a control
/// character on.
fn escape(text: &str, is_kept: impl Fn(&str) -> bool) -> String {
    let mut out = String::with_capacity(text.len());
    for (at, it) in text.char_indices() {
        match it {
            _ if !is_control_or_bidi(it) || is_kept(&text[at..]) => out.push(it),
            '\n' | '\r' | '\t' => out.extend(it.escape_default()),
            _ => _ = write!(out, "\\u{:04x}", u32::from(it)),
        }
    }
    out
}

#[test]
fn control_characters_are_escaped() {
    let text = "é\x1b[2J\u{9b}\r\t\r\n";
    assert_eq!(one_line(text), r"é\u001b[2J\u009b\r\t\r\n");
    assert_eq!(inert("a\u{202e}b\u{2067}"), r"a\u202eb\u2067");
    assert_eq!(inert(text), "é\\u001b[2J\\u009b\\r\t\r\n");
}
