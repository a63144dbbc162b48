//! Text as people write it: booleans, and files in UTF-8, with or without a byte order mark, or in UTF-16.

use std::borrow::Cow;

/// Why the content of a file is not text.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line} is not valid {encoding}: save the file as UTF-8")]
pub struct NotText {
    line: usize,
    encoding: &'static str,
}

/// Returns the text of a file, without a byte order mark.
///
/// # Errors
///
/// The file is damaged, or has another encoding, such as Latin-1. A guess could change a name or a secret.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, 1..0x80, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => {
            let bytes = bytes.strip_prefix(MARK.as_bytes()).unwrap_or(bytes);
            let invalid = |it: std::str::Utf8Error| after(&bytes[..it.valid_up_to()], "UTF-8");
            return str::from_utf8(bytes).map(Cow::from).map_err(invalid);
        }
    };
    Ok(text.strip_prefix(MARK).unwrap_or(&text).to_owned().into())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks();
    let mut text = String::new();
    for it in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(it.map_err(|_| after(text.as_bytes(), "UTF-16"))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(after(text.as_bytes(), "UTF-16")) }
}

/// The error for a mistake that follows the text `valid`.
fn after(valid: &[u8], encoding: &'static str) -> NotText {
    NotText { line: valid.split(|it| *it == b'\n').count(), encoding }
}

const MARK: &str = "\u{feff}";

/// Parses a boolean in one of Go's forms.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Whether a character is a control character, or changes the direction of the text after it.
pub fn is_control_or_bidi(it: char) -> bool {
    it.is_control() || matches!(it, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Whether a DNS question can have the name of this service. What precedes a dot would be a tag.
pub fn is_dns_label(name: &str) -> bool {
    name.len() <= 63 && name.bytes().all(|it| it.is_ascii_graphic() && !matches!(it, b'.' | b'\\'))
}

/// A text as one word for a shell, in quotes if it needs them. Control characters, which a page or a terminal would
/// change, get the escapes of `$'…'`.
pub fn shell_word(text: &str) -> Cow<'_, str> {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_./:".contains(it);
    if !text.is_empty() && text.chars().all(is_plain) {
        return text.into();
    }
    let mut word = String::from("'");
    for it in text.chars() {
        match it {
            '\'' => word.push_str(r"'\''"),
            _ if is_control_or_bidi(it) => {
                let escapes: String =
                    it.to_string().bytes().map(|it| format!("\\{it:03o}")).collect();
                word.push_str(&format!("'$'{escapes}''"));
            }
            _ => word.push(it),
        }
    }
    (word + "'").into()
}

/// Whether a key has a segment `.` or `..`. Most clients remove these from a path, and so read another key.
pub fn has_dot_segment(key: &[u8]) -> bool {
    key.split(|it| *it == b'/').any(|it| matches!(it, b"." | b".."))
}

#[test]
fn a_word_for_a_shell_has_quotes_and_no_control_characters() {
    let cases = [
        ("app/a.b", "app/a.b"),
        ("", "''"),
        ("订单 $(x)", "'订单 $(x)'"),
        ("it's", r"'it'\''s'"),
        ("a\nb", r"'a'$'\012''b'"),
    ];
    for (text, want) in cases {
        assert_eq!(shell_word(text), want);
    }
}

#[test]
fn each_encoding_gives_the_same_text() {
    let text = "a = \"é😀\"\r\n";
    for marked in [text.to_owned(), format!("{MARK}{text}")] {
        let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
        for bytes in [marked.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)]
        {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
    }
}

#[test]
fn an_error_names_the_line_and_the_encoding() {
    let cases: [(&[u8], _); 3] = [
        (b"a\nb\xe9", "line 2 is not valid UTF-8"),
        (b"\xff\xfea\0b", "line 1 is not valid UTF-16"),
        (b"\xff\xfe\n\0\x00\xd8a\0", "line 2 is not valid UTF-16"),
    ];
    for (bytes, want) in cases {
        assert_eq!(
            decode(bytes).unwrap_err().to_string(),
            format!("{want}: save the file as UTF-8")
        );
    }
}
