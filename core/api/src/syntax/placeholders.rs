//! Fills a template with plain values, so that the rest of it can be checked.

/// The signs around a placeholder of shells, Go, Jinja and ERB.
const DELIMITERS: [(&str, &str); 6] =
    [("${", "}"), ("{{{", "}}}"), ("{{", "}}"), ("{%", "%}"), ("{#", "#}"), ("<%", "%>")];

#[derive(Clone, Copy, Eq, PartialEq)]
enum Kind {
    Value,
    /// Such as `if` and `range`.
    Begin,
    Else,
    End,
    /// A comment or an assignment.
    Silent,
    /// Only the opening signs, which are ordinary text.
    Unclosed,
}

/// Puts a number in the place of each value, which suits keys and strings too. Of a condition, it keeps the first branch.
/// Each line keeps its number.
pub(super) fn filled(text: &str) -> String {
    let (mut out, mut rest, mut last) = (String::new(), text, Kind::Value);
    // How many blocks are open, since an `else`.
    let mut skipped = 0_usize;
    while let Some((before, placeholder, after)) = split(rest) {
        let kind = Kind::of(placeholder);
        // Only a second item of a list gets it.
        let is_separator = before.trim() == "," && (last, kind) == (Kind::Begin, Kind::End);
        if skipped == 0 && !is_separator {
            out += before;
        } else {
            out.extend(before.matches('\n'));
        }
        // A placeholder on a line of its own stands for whole lines.
        let is_alone =
            out.trim_end_matches([' ', '\t']).chars().next_back().is_none_or(|it| it == '\n')
                && after
                    .trim_start_matches([' ', '\t'])
                    .chars()
                    .next()
                    .is_none_or(|it| "\n#".contains(it));
        match kind {
            // No other key has this name.
            Kind::Value if skipped == 0 && !is_alone => {
                out += &format!("9{}", 100_000 + after.len());
            }
            Kind::Unclosed if skipped == 0 => out += placeholder,
            Kind::Begin if skipped != 0 => skipped += 1,
            Kind::Else => skipped = skipped.max(1),
            Kind::End => skipped = skipped.saturating_sub(1),
            Kind::Value | Kind::Begin | Kind::Silent | Kind::Unclosed => {}
        }
        out.extend(placeholder.matches('\n'));
        (rest, last) = (after, kind);
    }
    out + rest
}

/// The text before the first placeholder, that placeholder, and the text after it.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (start, close) = text.match_indices(['$', '{', '<']).find_map(|(at, _)| {
        let (_, close) = DELIMITERS.into_iter().find(|it| text[at..].starts_with(it.0))?;
        Some((at, close))
    })?;
    let (before, rest) = text.split_at(start);
    // Signs that are not closed on their line must not hide the next lines. Only actions of templates may span some.
    let line = if close == "}" { rest.lines().next()? } else { rest };
    // A default can have further variables, as in `${A:-${B}}`.
    let mut ends = line[2..].match_indices(close).map(|it| 2 + it.0 + close.len()).enumerate();
    let end =
        ends.find(|&(inner, end)| close != "}" || line[2..end].matches("${").count() == inner);
    let (placeholder, after) = rest.split_at(end.map_or(2, |it| it.1));
    Some((before, placeholder, after))
}

impl Kind {
    fn of(placeholder: &str) -> Self {
        let inner = placeholder[2..].trim_start_matches(['-', '~', '+', ' ', '\t', '\n']);
        let word = inner
            .split(|it: char| !it.is_ascii_alphanumeric() && it != '_')
            .next()
            .unwrap_or_default();
        if placeholder.len() == 2 {
            Self::Unclosed
        } else if placeholder.starts_with('$') || placeholder.starts_with("<%=") {
            Self::Value
        } else if placeholder.starts_with("{#") || inner.starts_with("/*") || inner.starts_with('!')
        {
            Self::Silent
        } else if ["if", "range", "with", "for", "unless"].contains(&word) || inner.starts_with('#')
        {
            Self::Begin
        } else if ["else", "elif", "elsif"].contains(&word) || inner.starts_with('^') {
            Self::Else
        } else if ["end", "endif", "endfor", "endunless", "endwith"].contains(&word)
            || inner.starts_with('/')
        {
            Self::End
        } else if placeholder.starts_with("{{") && !inner.contains(":=") {
            Self::Value
        } else {
            Self::Silent
        }
    }
}
