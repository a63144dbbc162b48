//! Regular expressions of clients, with the error messages of the original.

use regex::{Regex, RegexBuilder};

use crate::limits::Limit;

/// What the expressions of one request have cost. They are compiled before the token is checked, so any client
/// could otherwise occupy a thread for seconds.
#[derive(Debug, Default)]
pub(crate) struct Cost {
    /// In units of about a millisecond at worst.
    time: usize,
    /// The memory of the compiled expressions, in bytes.
    size: usize,
}

/// A compiled expression.
#[derive(Debug)]
pub(crate) struct Compiled {
    pub(crate) regex: Regex,
    /// The steps that a search takes at worst for each byte of a text.
    pub(crate) steps: usize,
}

/// Compiles the only expression of a request.
pub fn compile(text: &str) -> Result<Regex, String> {
    compile_within(text, &mut Cost::default()).map(|it| it.regex)
}

/// Compiles an expression. The error message is for the client that sent it.
pub(crate) fn compile_within(text: &str, spent: &mut Cost) -> Result<Compiled, String> {
    let pattern = with_ascii_classes(text);
    spent.time += cost(&pattern);
    let too_large = || Err("expression too large".to_owned());
    if COST_MAX < spent.time {
        return too_large();
    }
    // The library does not tell the size, only whether it exceeds a limit.
    let mut size = (32 * pattern.len()).clamp(SIZE_MIN, SIZE_MAX);
    let regex = loop {
        match RegexBuilder::new(&pattern).size_limit(size).dfa_size_limit(8 * size).build() {
            Err(regex::Error::CompiledTooBig(_)) if size < SIZE_MAX => {
                size = SIZE_MAX.min(4 * size);
            }
            result => break result,
        }
    };
    let regex = regex.map_err(|error| {
        // The library's message marks the position over several lines. The last line has the
        // reason.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        original_message(reason, text).unwrap_or_else(|| reason.to_owned())
    })?;
    spent.size += size;
    if 2 * SIZE_MAX < spent.size {
        return too_large();
    }
    GROUPS.check("The expression", regex.captures_len() - 1).map_err(|it| it.to_string())?;
    // Only a counted repetition makes an expression longer than its text.
    let positions = if text.contains('{') { size / 32 } else { text.len() };
    Ok(Compiled { regex, steps: 1 + positions / 4 })
}

/// Limits `\d`, `\s` and `\w` to ASCII, as the original does. With all of Unicode, each takes up to 50 KB.
fn with_ascii_classes(text: &str) -> String {
    let (mut pattern, mut chars) = (String::new(), text.chars());
    while let Some(next) = chars.next() {
        let escaped = if next == '\\' { chars.next() } else { None };
        match escaped {
            Some('d') => pattern.push_str("[0-9]"),
            Some('D') => pattern.push_str("[^0-9]"),
            Some('s') => pattern.push_str(r"[\t\n\f\r\ ]"),
            Some('S') => pattern.push_str(r"[^\t\n\f\r\ ]"),
            Some('w') => pattern.push_str("[0-9A-Za-z_]"),
            Some('W') => pattern.push_str("[^0-9A-Za-z_]"),
            _ => pattern.extend([next].into_iter().chain(escaped)),
        }
    }
    pattern
}

/// An upper bound of the cost. To ignore case, the library visits each character of each class.
fn cost(pattern: &str) -> usize {
    let count = |parts: &[&str]| parts.iter().map(|it| pattern.matches(it).count()).sum::<usize>();
    let mut flags = pattern.split("(?").skip(1).filter_map(|it| it.split([':', ')', '<']).next());
    // The flag `x` permits spaces, which hide other flags and negations.
    let (is_spaced, ignores_case) =
        (flags.clone().any(|it| it.contains('x')), flags.any(|it| it.contains('i')));
    let properties = count(&[r"\p", r"\P"]);
    let is_wide =
        !pattern.is_ascii() || 0 < properties + count(&["[^", "[:^", r"\x{", r"\u", r"\U"]);
    let classes = if is_spaced || ignores_case && is_wide {
        properties + count(&["[", "&&", "--", "~~"])
    } else {
        0
    };
    1 + pattern.len() / 256 + properties + 8 * classes
}

/// The original's message for the library's `reason`, as far as it is known.
fn original_message(reason: &str, text: &str) -> Option<String> {
    let from = |what: char| &text[text.find(what).unwrap_or(0)..];
    Some(match reason {
        "unclosed character class" => format!("missing closing ]: `{}`", from('[')),
        "unclosed group" => format!("missing closing ): `{text}`"),
        "unopened group" => format!("unexpected ): `{text}`"),
        "repetition operator missing expression" => {
            let operator = text.find(['*', '+', '?']).and_then(|at| text.get(at..=at))?;
            format!("missing argument to repetition operator: `{operator}`")
        }
        "incomplete escape sequence, reached end of pattern prematurely" => {
            "trailing backslash at end of expression: ``".to_owned()
        }
        "unrecognized escape sequence" | "backreferences are not supported" => {
            let known = |it: &(usize, &str)| Regex::new(&text[it.0..it.0 + 2]).is_err();
            let escapes = text.match_indices('\\').filter(|(at, _)| text.is_char_boundary(at + 2));
            let (at, _) = escapes.filter(|(at, _)| at + 2 <= text.len()).find(known)?;
            format!("invalid escape sequence: `{}`", &text[at..at + 2])
        }
        "invalid repetition count range, the start must be <= the end" => {
            format!("invalid repeat count: `{}`", between(text, '{', '}')?)
        }
        "unclosed capture group name" | "invalid capture group character" => {
            format!("invalid named capture: `{}`", &text[text.find("(?P<")?..])
        }
        "look-around, including look-ahead and look-behind, is not supported"
        | "unrecognized flag" => {
            let at = text.find("(?")?;
            let len = if text[at..].starts_with("(?<") { 4 } else { 3 };
            format!("invalid or unsupported Perl syntax: `{}`", text[at..].get(..len)?)
        }
        "invalid character class range, the start must be <= the end" => {
            let backwards = |it: &&[char]| it[1] == '-' && it[2] < it[0];
            let chars: Vec<_> = text.chars().collect();
            let range: String = chars.windows(3).find(backwards)?.iter().collect();
            format!("invalid character class range: `{range}`")
        }
        "Unicode property not found" => {
            let property = text[text.find("\\p").or_else(|| text.find("\\P"))?..].chars();
            let braced = property.clone().nth(2) == Some('{');
            let len = if braced { property.clone().position(|it| it == '}')? + 1 } else { 3 };
            format!("invalid character class range: `{}`", property.take(len).collect::<String>())
        }
        _ => return None,
    })
}

/// The text from the first `open` to the first `close` after it, both included.
fn between(text: &str, open: char, close: char) -> Option<&str> {
    let rest = &text[text.find(open)?..];
    Some(&rest[..=rest.find(close)?])
}

/// The memory that a compiled expression may take, in bytes.
pub(crate) const SIZE_MAX: usize = 256 << 10;

/// The least memory that a compiled expression counts as.
const SIZE_MIN: usize = 8 << 10;

const COST_MAX: usize = 64;

/// A search keeps the positions of all groups for each state of the expression.
const GROUPS: Limit = Limit::fixed(32, "groups");

#[test]
fn expressions_that_take_long_to_compile_are_refused() {
    assert!(compile(&format!("(?i){}", r"[\x{0}-\x{10ffff}]".repeat(50))).is_err());
    let mut cost = Cost::default();
    assert!((0..100).any(|_| compile_within("a", &mut cost).is_err()));
    assert!(compile(&"()".repeat(33)).unwrap_err().contains("more than 32 groups"));
    let mut cost = Cost::default();
    assert!((0..3).any(|_| compile_within("a{5000}", &mut cost).is_err()));
    let usual = compile(r"(?i)^web\s[^-]+-[\w.]{18}\\d$").unwrap();
    assert!(usual.is_match(r"WEB a-0123456789.1234567\d"));
}

#[test]
fn an_invalid_expression_has_the_error_message_of_the_original() {
    let cases = [
        ("[", "missing closing ]: `[`"),
        ("a[b", "missing closing ]: `[b`"),
        ("(", "missing closing ): `(`"),
        ("(a", "missing closing ): `(a`"),
        (")", "unexpected ): `)`"),
        ("a)b", "unexpected ): `a)b`"),
        ("*", "missing argument to repetition operator: `*`"),
        ("+", "missing argument to repetition operator: `+`"),
        ("\\", "trailing backslash at end of expression: ``"),
        ("\\d\\q", "invalid escape sequence: `\\q`"),
        ("\\1", "invalid escape sequence: `\\1`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("a(?P<x", "invalid named capture: `(?P<x`"),
        ("(?=x)", "invalid or unsupported Perl syntax: `(?=`"),
        ("x(?<!y)", "invalid or unsupported Perl syntax: `(?<!`"),
        ("[b-a]", "invalid character class range: `b-a`"),
        ("\\p{Foo}x", "invalid character class range: `\\p{Foo}`"),
    ];
    for (text, want) in cases {
        assert_eq!(compile(text).unwrap_err(), want, "{text}");
    }
    assert!(compile("^geo-(.*?)-([^\\-]+?)$").is_ok());
}
