//! Go's regular expressions, translated for the library, which reads some of their syntax in another way.

use std::fmt::{self, Write as _};

use regex::{Captures, Regex, RegexBuilder};

use super::spelling::{ESCAPED, LETTERS};
use super::value::Text;

pub(super) struct Expression {
    pub(super) regex: Regex,
    /// The names of the groups. They may be empty or equal.
    names: Vec<String>,
}

impl Expression {
    pub(super) fn new(pattern: &str) -> Result<Self, String> {
        let mut reader = Reader { rest: pattern, names: Vec::new() };
        let mut translated = String::new();
        while !reader.rest.is_empty() {
            let rest = reader.rest;
            translated +=
                &reader.part().ok_or_else(|| format!("invalid expression at `{rest:.20}`"))?;
        }
        let regex =
            RegexBuilder::new(&translated).size_limit(4 << 20).build().map_err(|error| {
                let text = error.to_string();
                format!("invalid expression: {}", text.rsplit("error: ").next().unwrap_or_default())
            })?;
        Ok(Self { regex, names: reader.names })
    }

    pub(super) fn replace(&self, text: &str, new: &str, out: &mut Text) -> fmt::Result {
        let mut end = 0;
        for groups in self.regex.captures_iter(text) {
            out.write_str(&text[end..groups.get_match().start()])?;
            end = groups.get_match().end();
            let mut rest = new;
            while let Some((plain, after)) = rest.split_once('$') {
                let dollar = ("$", after.strip_prefix('$').unwrap_or(after));
                let (value, after) =
                    reference(after).map_or(dollar, |it| (self.group(&groups, it.0), it.1));
                write!(out, "{plain}{value}")?;
                rest = after;
            }
            out.write_str(rest)?;
        }
        out.write_str(&text[end..])
    }

    fn group<'a>(&self, groups: &Captures<'a>, name: &str) -> &'a str {
        let mut named = self.names.iter().zip(1..).filter(|it| it.0 == name);
        let group =
            number(name).map_or_else(|| named.find_map(|it| groups.get(it.1)), |it| groups.get(it));
        group.map_or("", |it| it.as_str())
    }
}

/// Splits `name` or `{name}` from the start of a text.
fn reference(text: &str) -> Option<(&str, &str)> {
    let (inner, close) = text.strip_prefix('{').map_or((text, ""), |it| (it, "}"));
    let rest = inner.trim_start_matches(|it: char| it.is_alphanumeric() || it == '_');
    Some((inner.strip_suffix(rest).filter(|it| !it.is_empty())?, rest.strip_prefix(close)?))
}

fn number(text: &str) -> Option<usize> {
    text.parse().ok().filter(|it: &usize| it.to_string() == text)
}

/// Its methods consume a part of a pattern and return the translation, or `None` for a mistake.
struct Reader<'a> {
    rest: &'a str,
    names: Vec<String>,
}

impl<'a> Reader<'a> {
    fn eat(&mut self, start: &str) -> bool {
        self.rest.strip_prefix(start).map(|it| self.rest = it).is_some()
    }

    fn take(&mut self, len: usize) -> Option<&'a str> {
        let (taken, rest) = self.rest.split_at_checked(len)?;
        self.rest = rest;
        Some(taken)
    }

    fn until(&mut self, end: &str) -> Option<&'a str> {
        self.take(self.rest.find(end)? + end.len())?.strip_suffix(end)
    }

    fn part(&mut self) -> Option<String> {
        if let Some((len, count)) = self.repetition() {
            let operator = self.take(len + usize::from(self.rest[len..].starts_with('?')))?;
            return (count <= 1_000 && self.repetition().is_none()).then(|| operator.to_owned());
        }
        if let Some(same) =
            [")", "|", ".", "^", "$", r"\A", r"\z"].into_iter().find(|it| self.eat(it))
        {
            Some(same.to_owned())
        } else if let Some(boundary) = [r"\b", r"\B"].into_iter().find(|it| self.eat(it)) {
            Some(format!("(?-u:{boundary})"))
        } else if self.eat(r"\Q") {
            self.until(r"\E").or_else(|| self.take(self.rest.len())).map(regex::escape)
        } else if self.eat("(") {
            self.group()
        } else if self.eat("[") {
            self.class()
        } else {
            self.named_class().or_else(|| self.character())
        }
    }

    /// The length and the count of the operator that comes next. Other braces are plain characters.
    fn repetition(&self) -> Option<(usize, usize)> {
        if self.rest.starts_with(['*', '+', '?']) {
            return Some((1, 1));
        }
        let inner = self.rest.strip_prefix('{')?.split_once('}')?.0;
        let (min, max) = inner.split_once(',').unwrap_or((inner, ""));
        Some((inner.len() + 2, number(min)?.max(if max.is_empty() { 0 } else { number(max)? })))
    }

    fn group(&mut self) -> Option<String> {
        let mut name = "";
        if self.eat("?P<") || self.eat("?<") {
            let is_word = |it: u8| it.is_ascii_alphanumeric() || it == b'_';
            name = self.until(">").filter(|it| !it.is_empty() && it.bytes().all(is_word))?;
        } else if self.eat("?") {
            let flags = self.take(self.rest.find(|it| !"imsU-".contains(it))? + 1)?;
            return flags.ends_with([':', ')']).then(|| format!("(?{flags}"));
        }
        self.names.push(name.to_owned());
        Some("(".to_owned())
    }

    fn class(&mut self) -> Option<String> {
        let mut class = if self.eat("^") { "[^" } else { "[" }.to_owned();
        loop {
            if self.rest.starts_with("[:") && self.rest[2..].contains(":]") {
                let name = self.until(":]")?.get(2..)?;
                CLASSES.split(' ').find(|it| *it == name.strip_prefix('^').unwrap_or(name))?;
                class.extend(["[:", name, ":]"]);
            } else if let Some(named) = self.named_class() {
                class += &named;
            } else {
                class += &self.character()?;
                if !self.rest.starts_with("-]") && self.eat("-") {
                    class = class + "-" + &self.character()?;
                }
            }
            if self.eat("]") {
                return Some(class + "]");
            }
        }
    }

    fn named_class(&mut self) -> Option<String> {
        let (letter, rest) = self.rest.strip_prefix('\\')?.split_at_checked(1)?;
        let mut is_negated = "DSWP".contains(letter);
        let (members, rest) = match letter {
            "d" | "D" => ("0-9".to_owned(), rest),
            "s" | "S" => (r"\t\n\f\r ".to_owned(), rest),
            "w" | "W" => ("0-9A-Za-z_".to_owned(), rest),
            "p" | "P" => {
                let braced = rest.strip_prefix('{').map(|it| it.split_once('}'));
                let (name, rest) = braced.unwrap_or_else(|| rest.split_at_checked(1))?;
                is_negated ^= name.starts_with('^');
                (format!(r"\p{{{}}}", name.strip_prefix('^').unwrap_or(name)), rest)
            }
            _ => return None,
        };
        self.rest = rest;
        Some(format!("[{}{members}]", if is_negated { "^" } else { "" }))
    }

    fn character(&mut self) -> Option<String> {
        let is_escaped = self.eat("\\");
        let octal = self.rest.bytes().take(3).take_while(|it| matches!(it, b'0'..=b'7')).count();
        let code = if is_escaped && (1 < octal || self.rest.starts_with('0')) {
            u32::from_str_radix(self.take(octal)?, 8).ok()?
        } else if is_escaped && self.eat("x") {
            u32::from_str_radix(if self.eat("{") { self.until("}") } else { self.take(2) }?, 16)
                .ok()?
        } else {
            let next = self.rest.chars().next()?;
            self.take(next.len_utf8())?;
            if is_escaped && (next.is_ascii_alphanumeric() || !next.is_ascii()) {
                ESCAPED.as_bytes()[LETTERS.find(next).filter(|_| next != 'b')?].into()
            } else {
                next.into()
            }
        };
        Some(format!(r"\x{{{code:x}}}"))
    }
}

const CLASSES: &str =
    "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
