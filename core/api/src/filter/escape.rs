//! The escapes in a quoted text: those of Go, and the surrogate pairs of JSON.

/// What becomes of a backslash that begins no escape.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum UnknownEscape {
    /// For a regular expression, which has escapes of its own.
    Stays,
    LosesBackslash,
}

/// Decodes the text between two quotes.
pub(super) fn decode(mut rest: &str, unknown: UnknownEscape) -> String {
    let mut bytes = Vec::with_capacity(rest.len());
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend(plain.as_bytes());
        rest = if let Some((byte, after)) = byte(escape) {
            bytes.push(byte);
            after
        } else if let Some((character, after)) = character(escape) {
            bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
            after
        } else {
            bytes.extend((unknown == UnknownEscape::Stays).then_some(b'\\'));
            escape
        };
    }
    bytes.extend(rest.as_bytes());
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The byte that the text after a backslash stands for, and what follows.
fn byte(text: &str) -> Option<(u8, &str)> {
    let (first, rest) = text.split_at_checked(1)?;
    let (value, rest) = match first {
        "a" => (0x07, rest),
        "b" => (0x08, rest),
        "t" => (0x09, rest),
        "n" => (0x0a, rest),
        "v" => (0x0b, rest),
        "f" => (0x0c, rest),
        "r" => (0x0d, rest),
        "\"" => (0x22, rest),
        "\\" => (0x5c, rest),
        "x" => number(rest, 2, 16)?,
        _ => number(text, 3, 8)?,
    };
    Some((value.try_into().ok()?, rest))
}

/// The same for a character.
fn character(text: &str) -> Option<(char, &str)> {
    if let Some(digits) = text.strip_prefix('U') {
        let (value, rest) = number(digits, 8, 16)?;
        return Some((char::from_u32(value)?, rest));
    }
    let (first, rest) = number(text.strip_prefix('u')?, 4, 16)?;
    if let Some(character) = char::from_u32(first) {
        return Some((character, rest));
    }
    let (second, rest) = number(rest.strip_prefix("\\u")?, 4, 16)?;
    Some((char::decode_utf16([first as u16, second as u16]).next()?.ok()?, rest))
}

/// Reads a number with exactly `len` digits.
fn number(text: &str, len: usize, radix: u32) -> Option<(u32, &str)> {
    let (digits, rest) = text.split_at_checked(len).filter(|it| !it.0.starts_with('+'))?;
    Some((u32::from_str_radix(digits, radix).ok()?, rest))
}

#[test]
fn escapes_give_their_bytes_and_only_a_pattern_keeps_other_backslashes() {
    let cases = [
        (r"\u751f\u4ea7 \u0026", "生产 &", "生产 &"),
        (r"\xc3\xa9\303\251", "éé", "éé"),
        (r"\U0001F600\ud83d\ude00", "😀😀", "😀😀"),
        (r#"\\d\"\n\a"#, "\\d\"\n\x07", "\\d\"\n\x07"),
        (r"^1\.\d+$", "^1.d+$", r"^1\.\d+$"),
        (r"\x4 \ud83d \777 \é", "x4 ud83d 777 é", r"\x4 \ud83d \777 \é"),
    ];
    for (text, value, pattern) in cases {
        assert_eq!(decode(text, UnknownEscape::LosesBackslash), value);
        assert_eq!(decode(text, UnknownEscape::Stays), pattern);
    }
}
