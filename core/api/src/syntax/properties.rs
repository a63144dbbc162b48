//! Java's `.properties`, with Spring's separator of documents. The crate `java-properties` refuses valid files: those
//! with surrogate pairs, or with `C:\users` in a comment.

use super::Setting;

const SPACE: [char; 3] = [' ', '\t', '\x0c'];

/// The settings of the only document.
pub(super) fn settings(text: &str) -> Result<Vec<Setting>, String> {
    let mut filled = documents(text)?.into_iter().filter(|it| !it.is_empty());
    let first = filled.next().unwrap_or_default();
    filled.next().map_or(Ok(first), |second| Err(super::second_document(second[0].line)))
}

pub(super) fn documents(text: &str) -> Result<Vec<Vec<Setting>>, String> {
    let (mut documents, mut settings) = (Vec::new(), Vec::new());
    let (mut lines, mut previous) = (text.lines().zip(1..), "");
    while let Some((first, line)) = lines.next() {
        // Below a comment of its own kind, the separator is a comment too.
        if matches!(first, "#---" | "!---") && !previous.starts_with(&first[..1]) {
            documents.push(std::mem::take(&mut settings));
        }
        let mut part = first.trim_start_matches(SPACE);
        previous = part;
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = String::new();
        while part.bytes().rev().take_while(|it| *it == b'\\').count() % 2 == 1 {
            whole += &part[..part.len() - 1];
            part = lines.next().map_or("", |it| it.0.trim_start_matches(SPACE));
        }
        let setting = setting(&(whole + part), line);
        settings.push(setting.ok_or_else(|| format!("line {line}: {INVALID_ESCAPE}"))?);
    }
    documents.push(settings);
    Ok(documents)
}

const INVALID_ESCAPE: &str =
    r"\u needs a character in four hexadecimal digits. Write \\ for a backslash";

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
