//! The functions that print values like Go's package `fmt`. `verb.rs` prints each single value.

use gotmpl::Value;

use super::number::integer;
use super::value::{Text, carried, string, to_bytes};
use super::verb::{Verb, is_printable};
use super::{Outcome, Run, unfit};

/// The output of an action.
pub(super) fn show(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    if let Value::Nil | Value::String(_) = &args[0] {
        return Ok(args[0].clone());
    }
    let mut out = Text::default();
    Verb::PLAIN.member(&args[0], &mut out)?;
    Ok(string(out.0))
}

/// Only `println` has a space beside a text.
pub(super) fn print(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let (is_line, mut out) = (name == "println", Text::default());
    for (n, value) in args.iter().enumerate() {
        let has_space =
            0 < n && (is_line || args[n - 1..=n].iter().all(|it| it.as_str().is_none()));
        out.0.extend(has_space.then_some(' '));
        Verb::PLAIN.argument(value, &mut out)?;
    }
    out.0.extend(is_line.then_some('\n'));
    Ok(string(out.0))
}

pub(super) fn escape(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let shown = |it: &Value| if *it == Value::Nil { string("<no value>") } else { it.clone() };
    let text = print(run, name, &Vec::from_iter(args.iter().map(shown)))?.to_string();
    let in_script = |it: char| match it.to_string() {
        ascii if it.is_ascii() && it != '\x7f' => gotmpl::js_escape(&ascii),
        same if it == '\x7f' || is_printable(it) || carried(it).is_some() => same,
        _ => format!("\\u{:04X}", u32::from(it)),
    };
    let in_query = |it: &u8| match str::from_utf8(&[*it]) {
        Ok(ascii) => gotmpl::url_encode(ascii),
        Err(_) => format!("%{it:02X}"),
    };
    Ok(string(match name {
        "html" => gotmpl::html_escape(&text),
        "js" => text.chars().map(in_script).collect(),
        _ => to_bytes(&text).iter().map(in_query).collect(),
    }))
}

/// As in Go, a mistake in the format shows in the output.
pub(super) fn printf(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let Some((Value::String(rest), args)) = args.split_first() else { return Err(unfit(args)) };
    let (mut format, mut out) = (Format { rest, args, next: 0, has_index: false }, Text::default());
    while let Some((plain, rest)) = format.rest.split_once('%') {
        out.add(plain)?;
        format.rest = rest;
        match (format.verb()?, args.get(format.next)) {
            (None, _) => out.add("%!(NOVERB)")?,
            (Some(Verb { letter: '%', .. }), _) => out.add("%")?,
            (Some(verb), None) => out.add(&format!("%!{}(MISSING)", verb.letter))?,
            (Some(verb), Some(value)) => {
                verb.argument(value, &mut out)?;
                format.next += 1;
            }
        }
    }
    out.add(format.rest)?;
    if !format.has_index && format.next < args.len() {
        for (n, value) in args[format.next..].iter().enumerate() {
            out.add(if n == 0 { "%!(EXTRA " } else { ", " })?;
            Verb::PLAIN
                .with_type(value, &mut out)
                .or(Err("there are more arguments than verbs"))?;
        }
        out.add(")")?;
    }
    Ok(string(out.0))
}

struct Format<'a> {
    rest: &'a str,
    args: &'a [Value],
    /// The position of the next argument.
    next: usize,
    has_index: bool,
}

impl<'a> Format<'a> {
    fn eat(&mut self, start: char) -> bool {
        self.rest.strip_prefix(start).map(|it| self.rest = it).is_some()
    }

    fn span(&mut self, members: &str) -> &'a str {
        let len = self.rest.find(|it| !members.contains(it)).unwrap_or(self.rest.len());
        let (span, rest) = self.rest.split_at(len);
        self.rest = rest;
        span
    }

    fn verb(&mut self) -> Result<Option<Verb<'a>>, String> {
        let (flags, width) = (self.span("+-# 0"), self.number()?);
        let width = if flags.contains('-') { -width.abs() } else { width };
        let precision = if self.eat('.') { usize::try_from(self.number()?).ok() } else { None };
        self.index()?;
        let letter = self.rest.chars().next().filter(|it| self.eat(*it));
        Ok(letter.map(|letter| Verb { letter, flags, width, precision }))
    }

    /// Reads `[n]`, which selects an argument.
    fn index(&mut self) -> Result<(), String> {
        if self.eat('[') {
            let index =
                self.span(DIGITS).parse().ok().filter(|it| (1..=self.args.len()).contains(it));
            let is_closed = self.eat(']') && self.span(".0123456789").is_empty();
            self.next =
                index.filter(|_| is_closed).ok_or("the index of an argument is invalid")? - 1;
            self.has_index = true;
        }
        Ok(())
    }

    fn number(&mut self) -> Result<i16, String> {
        self.index()?;
        let number = if self.eat('*') {
            self.next += 1;
            self.args.get(self.next - 1).and_then(integer).and_then(|it| it.try_into().ok())
        } else {
            format!("0{}", self.span(DIGITS)).parse().ok()
        };
        Ok(number
            .filter(|it| *it != i16::MIN)
            .ok_or("a width or a precision must be an integer up to 32767")?)
    }
}

const DIGITS: &str = "0123456789";
