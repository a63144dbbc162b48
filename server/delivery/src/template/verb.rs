//! Prints one value by a verb of Go's package `fmt`, such as `%-8s`.

use std::sync::LazyLock;

use gotmpl::Value;
use regex::Regex;

use super::spelling::{ESCAPED, LETTERS};
use super::value::{Map, Text, carried, entries, is_record, key, string, to_bytes};

#[derive(Clone, Copy, Debug)]
pub(super) struct Verb<'a> {
    pub(super) letter: char,
    pub(super) flags: &'a str,
    /// A negative one fills on the right.
    pub(super) width: i16,
    pub(super) precision: Option<usize>,
}

type Written = Result<(), String>;

impl Verb<'_> {
    pub(super) const PLAIN: Self = Self { letter: 'v', flags: "", width: 0, precision: None };

    /// Writes an argument of a function.
    pub(super) fn argument(self, value: &Value, out: &mut Text) -> Written {
        match (self.letter, value) {
            ('v' | 'T', Value::Nil) => out.add(&self.padded("<nil>")),
            (letter, Value::Nil) => out.add(&format!("%!{letter}(<nil>)")),
            ('T', _) => Self { letter: 's', ..self }.member(&string(type_name(value)?), out),
            (_, Value::Map(map)) if is_pointer(map) => {
                out.add("&").and_then(|()| self.member(value, out))
            }
            _ => self.member(value, out),
        }
    }

    /// Writes a value as it looks inside of another. The verb applies to each item of a list or a map.
    pub(super) fn member(self, value: &Value, out: &mut Text) -> Written {
        if self.is_syntax() || self.letter == 'p' {
            type_name(value)?;
        }
        if let (Value::Float(_), 'b' | 'x' | 'X') = (value, self.letter) {
            return Err(format!(
                "%{} does not apply to floats, such as the numbers of JSON",
                self.letter
            ));
        }
        let (open, members, close): (_, Vec<_>, _) = if let Value::List(items) = value {
            ("[", items.iter().map(|it| ("", it)).collect(), "]")
        } else if let Value::Map(map) = value {
            if is_record(map) { ("{", entries(map), "}") } else { ("map[", entries(map), "]") }
        } else if let Some(text) = self.scalar(value) {
            return out.add(&text);
        } else {
            out.add(&format!("%!{}(", self.letter))?;
            return self.with_type(value, out).and_then(|()| out.add(")"));
        };
        out.add(open)?;
        for (n, (name, member)) in members.into_iter().enumerate() {
            out.add(if n == 0 { "" } else { " " })?;
            if open == "map[" {
                self.member(&key(name), out).and_then(|()| out.add(":"))?;
            } else if open == "{" && self.letter == 'v' && self.flags.contains('+') {
                out.add(&format!("{name}:"))?;
            }
            self.member(member, out)?;
        }
        out.add(close)
    }

    /// Writes a value that fits no verb, as in `int=5`.
    pub(super) fn with_type(self, value: &Value, out: &mut Text) -> Written {
        if *value != Value::Nil {
            out.add(&format!("{}=", type_name(value)?))?;
        }
        let text = "sdgt".chars().find_map(|letter| Self { letter, ..self }.scalar(value));
        out.add(&text.unwrap_or_default())
    }

    /// With `v`, the flags `+` and `#` have other meanings.
    fn has(self, flag: char) -> bool {
        self.flags.contains(flag) && !(self.letter == 'v' && "+#".contains(flag))
    }

    fn is_syntax(self) -> bool {
        self.letter == 'v' && self.flags.contains('#')
    }

    /// `None`: the verb is not for this type.
    fn scalar(self, value: &Value) -> Option<String> {
        match value {
            Value::Nil => Some("<nil>".to_owned()),
            Value::Bool(it) => "tv".contains(self.letter).then(|| self.padded(&it.to_string())),
            Value::Uint(_) if self.is_syntax() => {
                Verb { letter: 'x', flags: &self.flags.replace('+', ""), ..self }.scalar(value)
            }
            Value::Uint(it) => self.integer((*it).into()),
            Value::Int(it) => self.integer((*it).into()),
            Value::Float(it) => self.float(*it),
            Value::String(it) => self.text(it).map(|it| self.padded(&it)),
            Value::List(_) | Value::Map(_) | Value::Function(_) => None,
        }
    }

    fn padded(self, text: &str) -> String {
        match usize::from(self.width.unsigned_abs()) {
            width if self.width < 0 => format!("{text:width$}"),
            width if self.has('0') => format!("{text:0>width$}"),
            width => format!("{text:>width$}"),
        }
    }

    fn spaced(self, text: &str) -> String {
        Self { flags: "", ..self }.padded(text)
    }

    /// The sign of a number, and the length to which zeros fill the rest.
    fn sign(self, is_negative: bool) -> (&'static str, usize) {
        let signs = [(is_negative, "-"), (self.has('+'), "+"), (self.has(' '), " ")];
        let sign = signs.into_iter().find(|it| it.0).map_or("", |it| it.1);
        let width = usize::try_from(self.width).ok().filter(|_| self.has('0')).unwrap_or(0);
        (sign, width.saturating_sub(sign.len()))
    }

    fn integer(self, number: i128) -> Option<String> {
        let character = u32::try_from(number).ok().and_then(char::from_u32);
        let (shown, size) = (String::from(character.unwrap_or('\u{fffd}')), number.unsigned_abs());
        let (prefix, digits) = match self.letter {
            'd' | 'v' => ("", size.to_string()),
            'b' => ("0b", format!("{size:b}")),
            'o' | 'O' => ("0", format!("{size:o}")),
            'x' => ("0x", format!("{size:x}")),
            'X' => ("0X", format!("{size:X}")),
            'c' => return Some(self.padded(&shown)),
            'q' => return Some(self.padded(&self.quoted(&shown, '\''))),
            'U' => {
                let mut text =
                    format!("U+{:01$X}", number as u64, self.precision.unwrap_or(0).max(4));
                text.extend(
                    character
                        .filter(|it| self.has('#') && is_printable(*it))
                        .map(|it| format!(" '{it}'")),
                );
                return Some(self.spaced(&text));
            }
            _ => return None,
        };
        if (number, self.precision) == (0, Some(0)) {
            return Some(self.spaced(""));
        }
        let (sign, len) = self.sign(number < 0);
        let digits = format!("{digits:0>0$}", self.precision.unwrap_or(len));
        let prefix =
            if self.has('#') && !(prefix == "0" && digits.starts_with('0')) { prefix } else { "" };
        Some(
            self.spaced(
                &[sign, if self.letter == 'O' { "0o" } else { "" }, prefix, &digits].concat(),
            ),
        )
    }

    fn float(self, number: f64) -> Option<String> {
        "veEfFgG".find(self.letter)?;
        let (sign, len) = self.sign(number.is_sign_negative() && !number.is_nan());
        let (size, precision) = (number.abs(), self.precision.unwrap_or(6));
        let mut digits = match self.letter {
            _ if number.is_nan() => return Some(self.spaced(&format!("{sign}NaN"))),
            _ if number.is_infinite() => return Some(self.spaced(&format!("{sign:+>1}Inf"))),
            'f' | 'F' => format!("{size:.precision$}"),
            'e' | 'E' => with_long_exponent(&format!("{size:.precision$e}"))?,
            _ => self.compact(size)?,
        };
        if self.has('#') && !digits.contains('.') {
            digits.insert(digits.find('e').unwrap_or(digits.len()), '.');
        }
        if self.letter.is_uppercase() {
            digits.make_ascii_uppercase();
        }
        Some(self.spaced(&format!("{sign}{digits:0>len$}")))
    }

    /// The digits of `%g`, whose precision counts the significant ones.
    fn compact(self, size: f64) -> Option<String> {
        let count = self.precision.unwrap_or(6).max(1);
        let text = self
            .precision
            .map_or_else(|| format!("{size:e}"), |_| format!("{size:.0$e}", count - 1));
        let (digits, exponent) = text.split_once('e')?;
        let exponent: isize = exponent.parse().ok()?;
        let used = digits.get(2..).unwrap_or_default().trim_end_matches('0').len();
        let decimals = if self.has('#') { used.max(count - 1) } else { used };
        let is_plain = (-4..count as isize).contains(&exponent);
        // Rounding to the length of the shortest form may give another last digit.
        if self.precision.is_none() && decimals == used {
            return if is_plain { Some(size.to_string()) } else { with_long_exponent(&text) };
        }
        if is_plain {
            return Some(format!("{size:.0$}", decimals.saturating_add_signed(-exponent)));
        }
        with_long_exponent(&format!("{size:.decimals$e}"))
    }

    fn text(self, text: &str) -> Option<String> {
        let end = self.precision.and_then(|it| text.char_indices().nth(it));
        let start = end.map_or(text, |it| &text[..it.0]);
        let is_raw = |it: char| {
            it == '\t'
                || !it.is_ascii_control() && !"`\u{feff}".contains(it) && carried(it).is_none()
        };
        Some(match self.letter {
            's' | 'v' if !self.is_syntax() => start.to_owned(),
            'q' if self.has('#') && start.chars().all(is_raw) => format!("`{start}`"),
            'q' | 'v' => self.quoted(start, '"'),
            'X' => Self { letter: 'x', ..self }.text(text)?.to_ascii_uppercase(),
            'x' => {
                let byte = |(it, n): (&u8, usize)| {
                    let gap = if self.has(' ') && 0 < n { " " } else { "" };
                    let prefix = if self.has('#') && (self.has(' ') || n == 0) { "0x" } else { "" };
                    format!("{gap}{prefix}{it:02x}")
                };
                to_bytes(text)
                    .iter()
                    .zip(0..self.precision.unwrap_or(usize::MAX))
                    .map(byte)
                    .collect()
            }
            _ => return None,
        })
    }

    fn quoted(self, text: &str, quote: char) -> String {
        let escape = |it: char| match (carried(it), ESCAPED.find(it), u32::from(it)) {
            (Some(byte), ..) => format!("\\x{byte:02x}"),
            _ if it == quote => format!("\\{it}"),
            (_, Some(at), _) if it != '"' => format!("\\{}", &LETTERS[at..=at]),
            _ if is_printable(it) && (it.is_ascii() || !self.has('+')) => it.into(),
            (.., code @ ..0x80) => format!("\\x{code:02x}"),
            (.., code @ 0x80..0x1_0000) => format!("\\u{code:04x}"),
            (.., code) => format!("\\U{code:08x}"),
        };
        format!("{quote}{}{quote}", String::from_iter(text.chars().map(escape)))
    }
}

fn with_long_exponent(number: &str) -> Option<String> {
    let (digits, exponent) = number.split_once('e')?;
    Some(format!("{digits}e{:+03}", exponent.parse::<i32>().ok()?))
}

pub(super) fn is_printable(it: char) -> bool {
    static PRINTABLE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"[\pL\pM\pN\pP\pS]").expect("the expression is valid"));
    matches!(it, ' '..='~') || PRINTABLE.is_match(it.encode_utf8(&mut [0; 4]))
}

/// The original points to its rows. Weights, addresses and definitions are parts of rows.
fn is_pointer(map: &Map) -> bool {
    is_record(map) && ["Node", "Path", "Tags"].iter().any(|it| map.contains_key(*it))
}

fn type_name(value: &Value) -> Result<&'static str, &'static str> {
    match value.type_name() {
        "list" | "map" => Err("%T, %p and %#v do not apply to lists, maps and rows"),
        "uint" => Ok("uint64"),
        name => Ok(name),
    }
}
