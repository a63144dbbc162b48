//! `toYAML`, with the bytes of the original, so that a move to Tribune changes no file.
//!
//! `parseYAML` refuses keys that are no texts, tags other than `!!str`, `.inf` and `.nan`. `toYAML` refuses checks,
//! infinity and NaN, texts that are not UTF-8 or have U+2028, U+2029 or U+FEFF, and keys of several lines or above 128
//! bytes.

use std::sync::LazyLock;

use gotmpl::Value;
use regex::Regex;
use tribune_api::yaml::Dialect;

use super::value::{Text, carried, entries, is_record, key, string};
use super::verb::Verb;
use super::{Outcome, Run, unfit};

pub(super) fn to_yaml(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let [value] = args else { return Err(unfit(args)) };
    let mut out = Text::default();
    write(value, if value.as_str().is_some() { 2 } else { 0 }, &mut out)?;
    Ok(string(out.0.trim()))
}

/// `margin` is for the lines after the first.
fn write(value: &Value, margin: usize, out: &mut Text) -> Result<(), String> {
    match value {
        Value::Nil | Value::Function(_) => out.add("null"),
        Value::Float(it) if !it.is_finite() => Err("a number is not finite".into()),
        Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Float(_) => {
            Verb::PLAIN.member(value, out)
        }
        Value::String(it) => text(it, Some(margin), out),
        Value::List(items) if items.is_empty() => out.add("[]"),
        Value::Map(map) if map.is_empty() => out.add("{}"),
        Value::List(items) => items.iter().enumerate().try_for_each(|(n, item)| {
            if 0 < n {
                new_line(margin, out)?;
            }
            out.add("- ").and_then(|()| write(item, margin + 2, out))
        }),
        Value::Map(map) if is_record(map) && map.contains_key("TLSSkipVerify") => {
            Err("checks cannot be written".into())
        }
        Value::Map(map) => {
            let mut entries = entries(map);
            if !is_record(map) {
                entries.sort_by_cached_key(|it| rank(it.0));
            }
            entries.into_iter().enumerate().try_for_each(|(n, (name, value))| {
                if 0 < n {
                    new_line(margin, out)?;
                }
                entry(
                    &if is_record(map) { string(name.to_lowercase()) } else { key(name) },
                    value,
                    margin,
                    out,
                )
            })
        }
    }
}

fn entry(key: &Value, value: &Value, margin: usize, out: &mut Text) -> Result<(), String> {
    match key.as_str() {
        Some(it) if 128 < it.len() || it.contains(['\n', '\r']) => {
            Err("a key has a line break or more than 128 bytes".into())
        }
        Some(it) => text(it, None, out),
        None => write(key, margin, out),
    }?;
    out.add(":")?;
    let margin = if let Value::List(_) = value { margin } else { margin + 2 };
    let is_block = matches!(value, Value::List(_) | Value::Map(_)) && value.is_truthy();
    if is_block { new_line(margin, out) } else { out.add(" ") }?;
    write(value, margin, out)
}

/// Keys sort with signs before numbers before letters, and numbers by their values.
fn rank(name: &str) -> Vec<(u8, u128, usize)> {
    let part = |it: &[char]| match String::from_iter(it).parse() {
        Ok(number) => (1, number, it.len()),
        Err(_) => (2 * u8::from(it[0].is_alphabetic()), it[0].into(), 0),
    };
    Vec::from_iter(name.chars())
        .chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit())
        .map(part)
        .collect()
}

fn new_line(margin: usize, out: &mut Text) -> Result<(), String> {
    out.add(&format!("{}{:margin$}", if out.0.ends_with('\n') { "" } else { "\n" }, ""))
}

/// A key has no margin, because it stays in one line.
fn text(text: &str, margin: Option<usize>, out: &mut Text) -> Result<(), String> {
    static PATTERNS: LazyLock<[Regex; 2]> =
        LazyLock::new(|| [TIME, SYNTAX].map(|it| Regex::new(it).expect("the expression is valid")));
    let [time, syntax] = &*PATTERNS;
    if text.contains(|it| carried(it).is_some() || "\u{2028}\u{2029}\u{feff}".contains(it)) {
        return Err("a text is not UTF-8, or has a byte order mark or a line separator".into());
    }
    let is_other_type =
        time.is_match(text) || Dialect::ConsulTemplate.word(text).is_none_or(|it| !it.is_string());
    let hides_space = text.contains('\n') && text.split('\n').any(|it| it.ends_with(' '));
    if is_other_type || hides_space || !text.chars().all(is_plain) {
        folded(&String::from_iter(text.chars().map(escape)), "\"", margin, out)
    } else if text.contains('\n') {
        out.add(if text.starts_with([' ', '\n']) { "|2" } else { "|" })?;
        out.add(match text.strip_suffix('\n') {
            Some(rest) if rest.is_empty() || rest.ends_with('\n') => "+\n",
            Some(_) => "\n",
            None => "-\n",
        })?;
        text.split_inclusive('\n').try_for_each(|line| {
            new_line(margin.filter(|_| line != "\n").unwrap_or(0), out).and_then(|()| out.add(line))
        })
    } else if syntax.is_match(text) {
        folded(&text.replace('\'', "''"), "'", margin, out)
    } else {
        folded(text, "", margin, out)
    }
}

/// Breaks the line at the first space after column 80.
fn folded(text: &str, quote: &str, margin: Option<usize>, out: &mut Text) -> Result<(), String> {
    out.add(quote)?;
    let mut column = out.0.chars().rev().take_while(|it| *it != '\n').count();
    for (at, it) in text.char_indices() {
        let (before, after) = (&text[..at], &text[at + it.len_utf8()..]);
        let is_gap = it == ' '
            && before.ends_with(|it| it != ' ')
            && after.starts_with(|it| it != ' ' || quote == "\"");
        if let Some(margin) = margin.filter(|_| is_gap && 80 < column) {
            let guard = if after.starts_with(' ') { "\\" } else { "" };
            new_line(margin, out).and_then(|()| out.add(guard))?;
            column = margin + guard.len();
        } else {
            out.0.push(it);
            column += 1;
        }
    }
    out.add(quote)
}

fn is_plain(it: char) -> bool {
    it == '\n' || !it.is_control() && it < '\u{fffe}'
}

fn escape(it: char) -> String {
    match ("\0\x07\x08\t\n\x0b\x0c\r\x1b\"\\\u{85}".find(it), u32::from(it)) {
        (Some(at), _) => format!("\\{}", &"0abtnvfre\"\\N"[at..=at]),
        _ if is_plain(it) => it.into(),
        (_, code @ ..0x100) => format!("\\x{code:02X}"),
        (_, code @ 0x100..0x1_0000) => format!("\\u{code:04X}"),
        (_, code) => format!("\\U{code:08X}"),
    }
}

/// Texts that YAML 1.1 reads as dates, or as numbers of the base 60.
const TIME: &str = r"(?x-u)^( [-+]?\d[\d_]*(:[0-5]?\d)+(\.[\d_]*)?
    | \d{4}-(0?[1-9]|1[0-2])-(0?[1-9]|[12]\d|3[01]) (\ \d+:\d+:[\d.]+ | [Tt]\d+:\d+:[\d.]+(Z|[-+]\d\d:\d\d))? )$";

/// Texts that have a meaning in YAML.
const SYNTAX: &str = r#"^([ #,\[\]{}&*!|>'"%@`]|---|\.\.\.|[-?]( |$))|: | #|[: ]$"#;
