//! Patterns for the names of variables and functions.

use regex::Regex;

/// Translates a pattern with `*`, `?`, `[a-z]`, `[^a-z]` and `\`. `None` if it is malformed.
pub(super) fn glob(pattern: &str) -> Option<Regex> {
    let (mut expression, mut is_in_class) = ("(?s)^".to_owned(), false);
    let literal = |it: char| format!("\\x{{{:x}}}", u32::from(it));
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        match (next, is_in_class) {
            ('*', false) => expression += ".*",
            ('?', false) => expression += ".",
            ('^', true) if expression.ends_with('[') => expression.push(next),
            (']' | '-', true) if !expression.ends_with('}') => return None,
            ('[', false) | (']' | '-', true) => {
                is_in_class = next != ']';
                expression.push(next);
            }
            ('\\', _) => expression += &literal(chars.next()?),
            _ => expression += &literal(next),
        }
    }
    Regex::new(&(expression + "$")).ok()
}

/// Whether `name` fits a pattern in which `*` stands for any text.
pub(crate) fn matches(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = name.strip_prefix(first).and_then(|it| it.strip_suffix(last));
    middle.split('*').fold(inner, |rest, part| Some(rest?.split_once(part)?.1)).is_some()
}

#[test]
fn a_star_stands_for_any_text() {
    let fitting = ["a", "a*", "*a", "*", "a*b*a", "a*a*a", "ab"].map(|it| matches(it, "aba"));
    assert_eq!(fitting, [false, true, true, true, true, false, false]);
}

#[test]
fn a_glob_has_classes_and_escapes_or_is_refused() {
    let cases = [
        (r"A_1 A_? A* *1 A_[0-9] A_[^a-z] [A\]]\_1 A[*_]1", Some(true)),
        (r"A A? A.1 a_1 A_[^0-9] A_[!2] A\* A_1]", Some(false)),
        (r"A_[ A_[] A_[^] A_[1-] A_[-1] A\", None),
    ];
    for (patterns, want) in cases {
        for pattern in patterns.split(' ') {
            assert_eq!(glob(pattern).map(|it| it.is_match("A_1")), want, "{pattern}");
        }
    }
}
