//! The text of a path: its escapes, its canonical form, and the forms that the configuration and the logs use.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::v1::{flags, ui};
use crate::wire::error::Error;
use crate::wire::http::{Request, Response};
use crate::wire::parameter::pairs;

/// Translates a path below the `root` of the web interface to `/ui/…`. Without a root, that is disabled.
#[allow(clippy::result_large_err)] // The caller sends the response at once.
#[inline]
pub(crate) fn locate<'a>(root: Option<&str>, path: &'a str) -> Result<Cow<'a, str>, Response> {
    let Some(root) = root else {
        let is_page = path == "/ui" || path.starts_with("/ui/");
        return if is_page { Err(Error::NoWebInterface.into()) } else { Ok(path.into()) };
    };
    let is_api = path.starts_with("/v1/") || path.starts_with(flags::PROTOCOL);
    if is_api || root == "/ui/" && path.starts_with("/ui/") {
        return Ok(path.into());
    }
    match path.strip_prefix(root) {
        Some(rest) => Ok(format!("/ui/{rest}").into()),
        None if path == "/" || root.strip_suffix('/') == Some(path) => {
            Err(Response::empty(302).with_header("Location", root.to_owned()))
        }
        None => Ok(path.into()),
    }
}

/// Whether the path of a request begins with one of the `blocked` prefixes, or has the same data as such a path.
pub(crate) fn is_blocked(request: &Request<'_>, blocked: &[String]) -> bool {
    // Decoded, because a client can write `k` as `%6b`.
    let path = percent_decode_str(request.path).decode_utf8_lossy();
    let mut same = ui::same_data(&path);
    same.extend(ui::same_consumers(request));
    same.extend(path.strip_prefix("/v1/dns/").map(|it| format!("/v1/health/{it}")));
    blocked.iter().any(|it| path.starts_with(it) || same.iter().any(|path| path.starts_with(it)))
}

/// A path for the audit log. Old clients append the secret of a token to some paths.
pub fn without_secret(path: &str) -> &str {
    let prefixes = ["/v1/acl/info/", "/v1/acl/clone/", "/v1/acl/destroy/"];
    prefixes.into_iter().find(|it| path.starts_with(it)).unwrap_or(path)
}

/// A path for the agent's log. It lacks all ids of access control, because people mistake secrets for them.
pub fn without_acl_id(path: &str) -> &str {
    let id = path.split_once("/v1/acl/").and_then(|it| it.1.split_once('/'));
    let id = id.or_else(|| path.split_once("/acls/")?.1.split_once('/'));
    before_token(&path[..path.len() - id.map_or(0, |it| it.1.len())])
}

/// A part of a URL up to a token that a script has appended with the wrong separator.
#[inline]
pub(crate) fn before_token(text: &str) -> &str {
    // Most texts have no such sign, and it is found faster than the word.
    if !text.contains('=') {
        return text;
    }
    text.split("token=").next().unwrap_or(text)
}

/// The parameters for the agent's log. Only some keep their values, because others can be secrets.
pub fn logged_parameters(query: &str) -> Option<String> {
    const SHOWN: [&str; 7] = ["agent", "dc", "index", "limit", "near", "tag", "wait"];
    let mut logged = Vec::new();
    for (name, value) in pairs(query) {
        if SHOWN.contains(&name) {
            logged.push(format!("{name}={}", before_token(value)));
        } else if name.len() <= 24 && !name.contains(|it: char| it.is_ascii_digit()) {
            logged.push(name.to_owned());
        }
    }
    (!logged.is_empty()).then(|| logged.join("&"))
}

/// Whether a path is printable ASCII without escapes, and no segment is empty or begins with a dot. Most paths are.
pub(super) fn is_plain(path: &str) -> bool {
    // Bit 0: the byte must not follow any byte. Bit 1: it must not follow a slash. Bits 2 and 3 select these for the next.
    const CLASSES: &[u8; 256] = &{
        let (mut classes, mut byte) = ([0b0101; 256], b' ');
        while byte <= b'~' {
            classes[byte as usize] = match byte {
                b'%' => 0b0101,
                b'/' => 0b1110,
                b'.' => 0b0110,
                _ => 0b0100,
            };
            byte += 1;
        }
        classes
    };
    let classes = path.bytes().map(|it| CLASSES[usize::from(it)]);
    classes.fold((0, 0b01), |(found, forbidden), it| (found | it & forbidden, it >> 2)).0 == 0
}

/// Replaces the escapes in a path.
pub(super) fn decode(path: &str) -> Result<Cow<'_, [u8]>, Error> {
    // A client with an invalid escape must get an error. Otherwise its mistake would become part of a key.
    match invalid_escape(path) {
        Some(escape) => Err(Error::bad(format!("invalid URL escape {escape:?}"))),
        None => Ok(percent_decode_str(path).into()),
    }
}

/// The first `%` of `path` without two hexadecimal digits after it, and the next two characters.
pub(super) fn invalid_escape(path: &str) -> Option<&str> {
    let digit = |it: Option<&u8>| it.is_some_and(u8::is_ascii_hexdigit);
    let bytes = path.as_bytes();
    let invalid =
        |at: &usize| bytes[*at] == b'%' && !(digit(bytes.get(at + 1)) && digit(bytes.get(at + 2)));
    let at = (0..bytes.len()).find(invalid)?;
    Some(path.get(at..at + 3).unwrap_or_else(|| &path[at..]))
}

/// The path without empty, `.` and `..` segments; `None` if it has none.
pub(super) fn clean(path: &str) -> Option<String> {
    let dotted = |it: &str| it.is_empty() || it == "." || it == "..";
    let (inner, last) = path.strip_prefix('/')?.rsplit_once('/')?;
    if !inner.split('/').any(dotted) && last != "." && last != ".." {
        return None;
    }
    let mut kept: Vec<&str> = Vec::new();
    for segment in inner.split('/').chain([last]) {
        match segment {
            "" | "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    let slash = if last.is_empty() && !kept.is_empty() { "/" } else { "" };
    Some(format!("/{}{slash}", kept.join("/")))
}

/// Whether `path` has no control characters, invisible characters or spaces other than `U+0020`.
/// Invalid UTF-8 counts as printable.
pub(super) fn is_printable(path: &[u8]) -> bool {
    let unprintable = |it: char| match it {
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}' => true,
        '\u{2060}'..='\u{206f}' | '\u{e000}'..='\u{f8ff}' => true,
        ' ' => false,
        _ => it.is_control() || it.is_whitespace(),
    };
    !String::from_utf8_lossy(path).contains(unprintable)
}
