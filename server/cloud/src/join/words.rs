//! The syntax of a provider's settings: `key=value key="a value with \"quotes\""`.

use std::collections::BTreeMap;

/// An error shows no value, because it may be a secret.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let (mut settings, mut rest) = (BTreeMap::new(), text.trim());
    if rest.starts_with("\"provider=") || rest.starts_with("'provider=") {
        return Err(
            "the text begins with a quote. Remove the quotes around the whole text".to_owned()
        );
    }
    while !rest.is_empty() {
        let (spaced, after) = rest.split_once('=').unwrap_or_default();
        let key = spaced.trim_end().trim_matches('"');
        if key.is_empty() || !key.bytes().all(|it| it.is_ascii_lowercase() || it == b'_') {
            let number = settings.len() + 1;
            return Err(format!(
                "word {number} is not key=value with a key in lower case. Put a value with spaces in double quotes"
            ));
        }
        let after = if spaced.ends_with(char::is_whitespace) { after.trim_start() } else { after };
        let (value, after) = match after.strip_prefix('"') {
            Some(it) => {
                unquote(it).ok_or_else(|| format!("the value of {key} lacks its closing quote"))?
            }
            None => {
                let (value, after) = after.split_once(char::is_whitespace).unwrap_or((after, ""));
                (value.to_owned(), after)
            }
        };
        if settings.insert(key.to_owned(), value).is_some() {
            return Err(format!("the key {key} is given twice"));
        }
        rest = after.trim_start();
    }
    Ok(settings)
}

/// Returns the value up to the closing quote, and the text after that.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut value, mut chars) = (String::new(), text.chars());
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next()?),
            it => value.push(it),
        }
    }
}

#[test]
fn values_may_have_quotes_and_equal_signs() {
    let parsed = parse(" a=b=c\td=\"e \\\" \\\\\"\n f = g h= \"i\"=\"\" ").unwrap();
    let pairs: Vec<_> = parsed.iter().map(|it| (&**it.0, &**it.1)).collect();
    assert_eq!(pairs, [("a", "b=c"), ("d", "e \" \\"), ("f", "g"), ("h", ""), ("i", "")]);
    for text in ["a", "=b", "a=\"b", "a=\"b\\", "a=1 a=2", "a=b c d=e"] {
        assert!(parse(text).is_err(), "{text}");
    }
}
