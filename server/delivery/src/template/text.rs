//! The functions for texts.

use gotmpl::Value;
use md5::{Digest as _, Md5};
use tribune_base::json::{base64, base64_decode};
use tribune_base::secret::Digest;

use super::expression::Expression;
use super::value::{LEN_MAX, TOO_LONG, Text, carried, from_bytes, string, to_bytes};
use super::{Outcome, Run, texts, unfit};

pub(super) fn edit(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    Ok(match (name, &texts(args)?[..]) {
        ("toLower", [text]) => string(each_letter(&text.replace('İ', "i"), char::to_lowercase)),
        ("toUpper", [text]) => string(each_letter(text, char::to_uppercase)),
        ("toTitle", [text]) => string(title(text)),
        ("trimSpace", [text]) => string(text.trim()),
        ("trim", [set, text]) => string(text.trim_matches(|it| set.contains(it))),
        ("trimPrefix", [prefix, text]) => string(text.strip_prefix(prefix).unwrap_or(text)),
        ("trimSuffix", [suffix, text]) => string(text.strip_suffix(suffix).unwrap_or(text)),
        ("replaceAll", [old, new, text]) => {
            check_growth(text.matches(old).count(), new.len())?;
            string(text.replace(old, new))
        }
        _ => return Err(unfit(args)),
    })
}

/// Go leaves a letter alone that would become several, like `ß`. It replaces bytes that are not UTF-8.
pub(crate) fn each_letter<I: ExactSizeIterator<Item = char>>(
    text: &str,
    change: fn(char) -> I,
) -> String {
    let one = |it| Some(change(it)).filter(|it| it.len() == 1)?.next();
    text.chars()
        .map(|it| if carried(it).is_some() { '\u{fffd}' } else { one(it).unwrap_or(it) })
        .collect()
}

/// Digits, `_`, and a single apostrophe, dot or colon do not end a word.
fn title(text: &str) -> String {
    let (mut out, mut is_in_word, mut follows_sign) = (String::new(), false, false);
    for it in text.chars() {
        let is_cased = it.is_lowercase() || it.is_uppercase() || it.to_lowercase().ne([it]);
        let is_sign = "'’.:·".contains(it);
        if is_cased && !is_in_word {
            out += &initial(it);
        } else {
            out.push(it);
        }
        let continues = it.is_alphanumeric() || it == '_' || is_sign && !follows_sign;
        (is_in_word, follows_sign) = (is_cased || is_in_word && continues, is_sign);
    }
    out
}

/// Unicode's title case. It is not the upper case for digraphs, Georgian, and Greek with an iota below.
fn initial(letter: char) -> String {
    let code = match u32::from(letter) {
        0x149 => return letter.to_uppercase().collect(),
        code @ 0x1c4..=0x1cc => code - (code - 0x1c4) % 3 + 1,
        0x1f1..=0x1f3 => 0x1f2,
        code @ (0x10d0..=0x10ff | 0x1fbc | 0x1fcc | 0x1ffc) => code,
        code @ 0x1f80..=0x1faf => code | 8,
        code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => code + 9,
        _ => {
            let rest = letter.to_uppercase().skip(1).flat_map(char::to_lowercase);
            return String::from_iter(letter.to_uppercase().take(1).chain(rest))
                .replace('ι', "\u{345}");
        }
    };
    char::from_u32(code).unwrap_or(letter).into()
}

pub(super) fn encode(_: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let [text] = texts(args)?[..] else { return Err(unfit(args)) };
    let decode =
        |it: &str| base64_decode(it).map(|it| from_bytes(&it)).map_err(|it| it.to_string());
    Ok(string(match name {
        "base64Encode" => base64(&to_bytes(text)),
        "base64URLEncode" => base64(&to_bytes(text)).replace('+', "-").replace('/', "_"),
        "base64Decode" => decode(text)?,
        "md5sum" => format!("{:032x}", u128::from_be_bytes(Md5::digest(to_bytes(text)).into())),
        "base64URLDecode" if text.contains(['+', '/']) => {
            return Err("the text has a + or a /".into());
        }
        "base64URLDecode" => decode(&text.replace('-', "+").replace('_', "/"))?,
        _ => Digest::of(&[&to_bytes(text)]).to_string(),
    }))
}

/// HMAC with SHA-256, by RFC 2104.
pub(super) fn sign(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let [message, key] = texts(args)?[..] else { return Err(unfit(args)) };
    let key = to_bytes(key);
    let mut block = if 64 < key.len() { Digest::of(&[&key]).0.to_vec() } else { key.to_vec() };
    block.resize(64, 0);
    let round = |mask: u8, text: &[u8]| {
        Digest::of(&[&Vec::from_iter(block.iter().map(|it| it ^ mask)), text])
    };
    Ok(string(round(0x5c, &round(0x36, &to_bytes(message)).0).to_string()))
}

pub(super) fn search(run: &mut Run, name: &str, args: &[Value]) -> Outcome {
    let words = texts(args)?;
    let (pattern, rest) = words.split_first().ok_or_else(|| unfit(args))?;
    if !run.expressions.contains_key(*pattern) {
        if EXPRESSIONS_MAX <= run.expressions.len() {
            run.expressions.pop_last();
        }
        run.expressions.insert((*pattern).to_owned(), Expression::new(pattern)?);
    }
    let expression = &run.expressions[*pattern];
    match (name, rest) {
        ("regexMatch", [text]) => Ok(Value::Bool(expression.regex.is_match(text))),
        ("regexReplaceAll", [new, text]) => {
            let mut out = Text::default();
            expression.replace(text, new, &mut out).or(Err(TOO_LONG))?;
            Ok(string(out.0))
        }
        _ => Err(unfit(args)),
    }
}

/// The compiled expressions that a rendering keeps.
const EXPRESSIONS_MAX: usize = 64;

pub(super) fn indent(_: &mut Run, _: &str, args: &[Value]) -> Outcome {
    let [Value::Int(width), Value::String(text)] = args else { return Err(unfit(args)) };
    let width = usize::try_from(*width).or(Err("the width is negative"))?;
    check_growth(text.lines().count().max(1), width)?;
    let margin = " ".repeat(width);
    let lines =
        text.split_inclusive('\n').flat_map(|it| [if it == "\n" { "" } else { &margin }, it]);
    Ok(string(lines.collect::<String>()))
}

/// Refuses `count` insertions of `len` bytes before they take the memory.
fn check_growth(count: usize, len: usize) -> Result<(), &'static str> {
    if LEN_MAX < count.saturating_mul(len) { Err(TOO_LONG) } else { Ok(()) }
}
