//! Java's `.properties`, with Spring's separator of documents. The crate `java-properties` refuses valid files: those
//! with surrogate pairs, or with `C:\users` in a comment.

use super::Setting;

const SPACE: [char; 3] = [' ', '\t', '\x0c'];

/// The settings of the only document.
pub(super) fn settings(text: &str) -> impl Iterator<Item = Result<Setting, String>> {
    let filled = documents(text)
        .map(Iterator::peekable)
        .filter_map(|mut it| it.peek().is_some().then_some(it));
    filled.enumerate().flat_map(|(n, all)| {
        all.map(move |it| if n == 0 { it } else { Err(super::second_document(it?.line)) })
    })
}

pub(super) fn documents(
    text: &str,
) -> impl Iterator<Item = impl Iterator<Item = Result<Setting, String>>> {
    let mut next_line = 1;
    text.split_inclusive("\n#---\n").flat_map(|it| it.split_inclusive("\n!---\n")).map(move |text| {
        let mut lines = text.lines().map(|it| it.trim_start_matches(SPACE)).zip(next_line..);
        next_line += text.lines().count();
        std::iter::from_fn(move || {
            let (mut part, line) = lines.find(|it| !it.0.is_empty() && !it.0.starts_with(['#', '!']))?;
            let mut whole = String::new();
            while part.bytes().rev().take_while(|it| *it == b'\\').count() % 2 == 1 {
                whole += &part[..part.len() - 1];
                part = lines.next().map_or("", |it| it.0);
            }
            let invalid = || format!(r"line {line}: \u needs a character in four hexadecimal digits. Write \\ for a backslash");
            Some(setting(&(whole + part), line).ok_or_else(invalid))
        })
    })
}

fn setting(text: &str, line: usize) -> Option<Setting> {
    let mut is_escaped = false;
    let end = text.find(|it| {
        let is_end = !is_escaped && (SPACE.contains(&it) || "=:".contains(it));
        is_escaped = !is_escaped && it == '\\';
        is_end
    });
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    let rest = rest.trim_start_matches(SPACE);
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(SPACE);
    Some(Setting { path: unescape(name)?, value: unescape(value)?, line })
}

fn unescape(text: &str) -> Option<String> {
    let (mut units, mut chars) = (Vec::new(), text.chars());
    while let Some(it) = chars.next() {
        let plain =
            match if it == '\\' { chars.next() } else { None } {
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    units.push((0..4).try_fold(0, |unit, _| {
                        Some(unit << 4 | chars.next()?.to_digit(16)? as u16)
                    })?);
                    continue;
                }
                other => other.unwrap_or(it),
            };
        units.extend_from_slice(plain.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}
