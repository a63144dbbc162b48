//! Text as people write it: booleans, and files in UTF-8 or with a byte order mark.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// Why the content of a file is not text.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NotText {
    /// The file has no byte order mark, and this line is not UTF-8.
    #[error(
        "line {0} is not valid UTF-8: convert the file with `iconv -f <its encoding> -t UTF-8`"
    )]
    OtherEncoding(usize),
    /// This line has a zero character.
    #[error(
        "line {0} is UTF-16, UTF-32 or binary: convert the file with `iconv -f <its encoding> -t UTF-8`"
    )]
    ZeroByte(usize),
    /// This line does not have the encoding that the byte order mark names.
    #[error("line {0} is not valid {1}: save the file as UTF-8")]
    Damaged(usize, &'static str),
}

/// Returns the text of a file. It is UTF-8, unless a byte order mark says that it is UTF-16. The mark is removed.
///
/// # Errors
///
/// The file is damaged, or has another encoding, such as Latin-1 or GBK. A guess could change a name or a secret.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let line = |text: &[u8], at: usize| text[..at].split(|it| *it == b'\n').count();
    let is_marked = Encoding::for_bom(bytes).is_some();
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // Without this check, ASCII in UTF-16 would pass as UTF-8, and UTF-32 as UTF-16.
    if let Some(at) = text.find('\0') {
        return Err(NotText::ZeroByte(line(text.as_bytes(), at)));
    }
    if !is_malformed {
        return Ok(text);
    }
    let line = if encoding == UTF_8 {
        line(bytes, Encoding::utf8_valid_up_to(bytes))
    } else {
        line(text.as_bytes(), text.find(char::REPLACEMENT_CHARACTER).unwrap_or(0))
    };
    Err(if is_marked {
        NotText::Damaged(line, encoding.name())
    } else {
        NotText::OtherEncoding(line)
    })
}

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
fn each_marked_encoding_gives_the_same_text() {
    let text = "a = \"é😀\u{fffd}\"\r\n";
    let marked = format!("\u{feff}{text}");
    let utf16 = |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect();
    let forms: [Vec<u8>; 4] =
        [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)];
    for bytes in forms {
        assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
    }
}

#[test]
fn no_encoding_is_guessed_and_an_error_names_the_line() {
    let cases: [(&[u8], _); 12] = [
        (b"caf\xc3\xa9\nb\0", NotText::ZeroByte(2)),
        (b"a\nb\xe9", NotText::OtherEncoding(2)),
        (b"\xef\xbf\xbd\n\n\xd6\xf7\xbf\xe2", NotText::OtherEncoding(3)),
        (b"a\0=\0b\0", NotText::ZeroByte(1)),
        (b"\0a\0=\0\xe9", NotText::ZeroByte(1)),
        (b"\xff\xfe\0\0a\0\0\0", NotText::ZeroByte(1)),
        (b"\0\0\xfe\xff\0\0\0a", NotText::ZeroByte(1)),
        (b"\xef\xbb\xbfa\n\0", NotText::ZeroByte(2)),
        (b"\xef\xbb\xbf\n\xe9", NotText::Damaged(2, "UTF-8")),
        (b"\xff\xfea\0b", NotText::Damaged(1, "UTF-16LE")),
        (b"\xff\xfe\n\0\x00\xd8a\0", NotText::Damaged(2, "UTF-16LE")),
        (b"\xfe\xff\0\n\xd8\x00\0a", NotText::Damaged(2, "UTF-16BE")),
    ];
    for (bytes, want) in cases {
        assert_eq!(decode(bytes), Err(want), "{bytes:?}");
    }
}
