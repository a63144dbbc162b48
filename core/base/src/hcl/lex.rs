//! The lexer: splits a text into words, strings, numbers and signs.

use serde_json::Number;

use super::SyntaxError;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token<'a> {
    /// A name, or `true`, `false` and `null`.
    Word(&'a str),
    /// The value of a string or heredoc.
    Text(String),
    Number(Number),
    /// Punctuation, or any other character. The parser rejects those that the grammar does not have.
    Sign(char),
    End,
}

impl Token<'_> {
    /// The token as error messages show it. A word or a number may be a secret without its quotes.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Word(_) => "a word without quotes".into(),
            Self::Text(_) => "a string".into(),
            Self::Number(_) => "a number".into(),
            Self::Sign(sign) => format!("`{}`", sign.escape_debug()),
            Self::End => "the end of the text".into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Lexer<'a> {
    text: &'a str,
    /// The position of the next byte to read.
    at: usize,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { text, at: 0 }
    }

    /// Reads the next token. Returns it with the position of its first byte.
    pub(super) fn next(&mut self) -> Result<(usize, Token<'a>), SyntaxError> {
        self.skip_blank()?;
        let start = self.at;
        let rest = self.rest();
        let digit = |it: &str| it.starts_with(|it: char| it.is_ascii_digit());
        let token = match rest.chars().next() {
            None => Token::End,
            Some('"') => Token::Text(self.string()?),
            Some('<') if rest.starts_with("<<") => Token::Text(self.heredoc()?),
            Some(_) if digit(rest.strip_prefix('-').unwrap_or(rest)) => {
                Token::Number(self.number()?)
            }
            Some(it) if it.is_alphabetic() || it == '_' => Token::Word(self.take(is_word)),
            Some(it) => {
                self.at += it.len_utf8();
                Token::Sign(it)
            }
        };
        Ok((start, token))
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Skips `prefix` if the rest of the text starts with it. Returns whether it does.
    fn eat(&mut self, prefix: &str) -> bool {
        let found = self.rest().starts_with(prefix);
        if found {
            self.at += prefix.len();
        }
        found
    }

    fn take(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let taken = &rest[..rest.find(|it| !wanted(it)).unwrap_or(rest.len())];
        self.at += taken.len();
        taken
    }

    fn char(&mut self) -> Option<char> {
        let it = self.rest().chars().next()?;
        self.at += it.len_utf8();
        Some(it)
    }

    /// Skips white space and comments.
    fn skip_blank(&mut self) -> Result<(), SyntaxError> {
        loop {
            self.take(char::is_whitespace);
            let start = self.at;
            if self.eat("#") || self.eat("//") {
                self.take(|it| it != '\n');
            } else if self.eat("/*") {
                let length = self.rest().find("*/");
                let length =
                    length.ok_or_else(|| SyntaxError::new(start, "expected `*/` after `/*`"))?;
                self.at += length + 2;
            } else {
                return Ok(());
            }
        }
    }

    fn string(&mut self) -> Result<String, SyntaxError> {
        let start = self.at;
        let open = || SyntaxError::new(start, "expected a closing `\"` on the line of the string");
        let mut out = Vec::new();
        self.at += 1;
        loop {
            out.extend(self.take(|it| !matches!(it, '"' | '\\' | '$' | '\n')).bytes());
            if self.rest().starts_with("${") {
                out.extend(self.interpolation()?.bytes());
                continue;
            }
            match self.char().ok_or_else(open)? {
                '"' => break,
                '\n' => return Err(open()),
                '\\' => self.escaped(&mut out)?,
                _ => out.push(b'$'),
            }
        }
        String::from_utf8(out)
            .map_err(|_| SyntaxError::new(start, "expected escapes that form UTF-8"))
    }

    /// Reads `${…}` up to the closing brace, including nested braces.
    fn interpolation(&mut self) -> Result<&'a str, SyntaxError> {
        let start = self.at;
        let mut depth = 0_usize;
        loop {
            match self.char() {
                Some('{') => depth += 1,
                Some('}') if depth == 1 => return Ok(&self.text[start..self.at]),
                Some('}') => depth -= 1,
                Some(_) => {}
                None => return Err(SyntaxError::new(start, "expected a closing `}` after `${`")),
            }
        }
    }

    /// Reads the rest of an escape sequence after the backslash, and appends its bytes to `out`.
    fn escaped(&mut self, out: &mut Vec<u8>) -> Result<(), SyntaxError> {
        let start = self.at - 1;
        let letter = self.char().unwrap_or_default();
        if let Some(n) = "\"\\/nrtabfv".find(letter) {
            out.push(b"\"\\/\n\r\t\x07\x08\x0c\x0b"[n]);
            return Ok(());
        }
        let (digits, radix, kind) = match letter {
            '0'..='3' => {
                self.at -= 1;
                (3, 8, "octal")
            }
            'x' => (2, 16, "hex"),
            'u' => (4, 16, "hex"),
            'U' => (8, 16, "hex"),
            _ => {
                let what =
                    "expected one of `\\\"`, `\\\\`, `\\n`, `\\r`, `\\t`, `\\x`, `\\u`, `\\U`";
                return Err(SyntaxError::new(start, what));
            }
        };
        let code = self.rest().get(..digits).filter(|it| it.chars().all(|it| it.is_digit(radix)));
        let code = code.and_then(|it| u32::from_str_radix(it, radix).ok()).and_then(char::from_u32);
        let code = code.ok_or_else(|| {
            SyntaxError::new(
                start,
                format!("expected a character's number in {digits} {kind} digits"),
            )
        })?;
        self.at += digits;
        // The short forms stand for one byte.
        if digits < 4 {
            out.push(code as u8);
        } else {
            out.extend(code.encode_utf8(&mut [0; 4]).bytes());
        }
        Ok(())
    }

    /// Reads the lines between `<<MARK` and `MARK`. Line ends become `\n`.
    fn heredoc(&mut self) -> Result<String, SyntaxError> {
        let start = self.at;
        self.at += 2;
        let indented = self.eat("-");
        let mark = self.take(is_word);
        if mark.is_empty() || !(self.eat("\n") || self.eat("\r\n")) {
            return Err(SyntaxError::new(
                self.at,
                "expected a word and the end of the line after `<<`",
            ));
        }
        let mut lines = Vec::new();
        loop {
            let line = self.take(|it| it != '\n');
            let line = line.strip_suffix('\r').unwrap_or(line);
            let margin = &line[..line.len() - line.trim_start_matches([' ', '\t']).len()];
            if &line[margin.len()..] == mark {
                return Ok(joined(&lines, if indented { margin } else { "" }));
            }
            lines.push(line);
            if !self.eat("\n") {
                return Err(SyntaxError::new(
                    start,
                    format!("expected a line `{mark}` after this one"),
                ));
            }
        }
    }

    fn number(&mut self) -> Result<Number, SyntaxError> {
        let start = self.at;
        self.eat("-");
        let hex = self.rest().starts_with("0x") || self.rest().starts_with("0X");
        self.take(is_number);
        let exponent = self.text[..self.at].ends_with(['e', 'E']);
        if !hex && exponent && (self.eat("-") || self.eat("+")) {
            self.take(is_number);
        }
        let word = &self.text[start..self.at];
        number(word).ok_or_else(|| {
            SyntaxError::new(start, "expected a number of at most 64 bits, or a string in quotes")
        })
    }
}

fn is_word(it: char) -> bool {
    it.is_alphanumeric() || matches!(it, '_' | '.' | '-')
}

fn is_number(it: char) -> bool {
    it.is_alphanumeric() || matches!(it, '_' | '.')
}

/// Joins `lines`, without `margin` if all of them start with it.
fn joined(lines: &[&str], margin: &str) -> String {
    let margin = if lines.iter().all(|it| it.starts_with(margin)) { margin.len() } else { 0 };
    lines.iter().flat_map(|it| [&it[margin..], "\n"]).collect()
}

/// Parses a number: decimal, hexadecimal after `0x`, octal after `0`, or with a fraction or an exponent.
fn number(word: &str) -> Option<Number> {
    let digits = word.strip_prefix('-').unwrap_or(word);
    let (radix, digits) = match digits.strip_prefix('0') {
        Some(rest) if rest.starts_with(['x', 'X']) => (16, &rest[1..]),
        Some(rest) if !rest.is_empty() => (8, rest),
        _ => (10, digits),
    };
    if digits.bytes().all(|it| it.is_ascii_digit()) || radix == 16 {
        let size = i128::from_str_radix(digits, radix).ok()?;
        let number = if word.starts_with('-') { -size } else { size };
        return i64::try_from(number)
            .map(Into::into)
            .or_else(|_| u64::try_from(number).map(Into::into))
            .ok();
    }
    // Rust would also accept `1.`, which HCL does not.
    let whole = |it: &str| !it.is_empty() && it.bytes().all(|it| it.is_ascii_digit());
    let mantissa = word.split(['e', 'E']).next()?.trim_start_matches('-');
    if !mantissa.split('.').all(whole) {
        return None;
    }
    Number::from_f64(word.parse().ok()?)
}
