//! `.env` files. `$NAME` stays as it is. The crate `dotenvy` would replace it from the environment, which could put the
//! secrets of a CI job into keys.

use super::Setting;

pub(super) fn settings(text: &str) -> impl Iterator<Item = Result<Setting, String>> {
    let mut lines = text.lines().zip(1..);
    std::iter::from_fn(move || {
        let (first, line) = lines.find(|it| !is_comment(it.0))?;
        Some(match assignment(first.trim_start(), &mut lines.by_ref().map(|it| it.0)) {
            Ok((name, value)) => Ok(Setting { path: name.to_owned(), value, line }),
            Err(why) => Err(format!("line {line}: {why}")),
        })
    })
}

fn is_comment(text: &str) -> bool {
    text.trim_start().chars().next().is_none_or(|it| it == '#')
}

/// A value in quotes can continue in `more` lines.
fn assignment<'a>(
    line: &'a str,
    more: &mut dyn Iterator<Item = &'a str>,
) -> Result<(&'a str, String), &'static str> {
    let is_name = |name: &str| {
        !name.is_empty() && name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it))
    };
    let parts =
        line.strip_prefix("export ").unwrap_or(line).split_once('=').map(|it| (it.0.trim(), it.1));
    let (name, rest) = parts.filter(|it| is_name(it.0)).ok_or("expected NAME=value")?;
    let (mut chars, mut value) = (rest.trim_start().chars(), String::new());
    let Some(quote @ ('"' | '\'')) = chars.next() else {
        let comment = [" #", "\t#"].iter().filter_map(|it| rest.find(it)).min();
        let (value, comment) = rest.split_at(comment.unwrap_or(rest.len()));
        // Node's dotenv takes backticks for quotes, and Compose does not.
        if value.trim().strip_prefix('`').is_some_and(|it| !it.contains('`'))
            && comment.contains('`')
        {
            return Err("programs disagree about # between backticks: use ' or \" instead");
        }
        return Ok((name, value.trim().to_owned()));
    };
    loop {
        value.push(match chars.next() {
            Some(it) if it == quote && is_comment(chars.as_str()) => return Ok((name, value)),
            Some(it) if it == quote => return Err("text follows the closing quote"),
            Some('\\')
                if quote == '"' && chars.as_str().starts_with(['n', 'r', 't', '"', '$', '\\']) =>
            {
                match chars.next() {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    other => other.unwrap_or_default(),
                }
            }
            // In `'C:\dir\'`, the quote still ends the value.
            Some('\\')
                if quote == '\''
                    && chars.as_str().strip_prefix(quote).is_some_and(|it| !is_comment(it)) =>
            {
                chars.next();
                quote
            }
            Some(it) => it,
            None => {
                chars = more.next().ok_or("the quote is not closed")?.chars();
                '\n'
            }
        });
    }
}
