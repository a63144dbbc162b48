//! Texts that must not appear in logs, traces and panics.

use std::fmt;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use minicbor::{Decode, Encode};
use sha2::{Digest as _, Sha256};

/// A token or another secret value. Its `Debug` output hides it.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(transparent)]
pub struct Secret<T = String>(#[n(0)] pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// The hash by which a secret is recognised. It does not reveal a random secret, so it may be stored, and a
/// comparison need not take constant time. It is never accepted in place of the secret.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct Digest(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

impl<T: AsRef<str>> Secret<T> {
    /// The digest of a token.
    pub fn digest(&self) -> Digest {
        Digest::of(&[b"tribune token\0", self.0.as_ref().as_bytes()])
    }

    /// The secret as a reference.
    pub fn borrowed(&self) -> Secret<&str> {
        Secret(self.0.as_ref())
    }

    /// A copy of the secret.
    pub fn owned(&self) -> Secret {
        Secret(self.0.as_ref().to_owned())
    }
}

impl Digest {
    /// Parses 64 hexadecimal digits.
    pub fn parse(text: &str) -> Option<Self> {
        HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?.try_into().ok().map(Self)
    }

    /// The SHA-256 hash of all parts, one after the other.
    pub fn of(parts: &[&[u8]]) -> Self {
        Self(parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize().into())
    }
}

/// Writes 64 hexadecimal digits.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        HEXLOWER.encode_write(&self.0, f)
    }
}

/// A URL for messages. It keeps neither a password, nor the value of a parameter whose name suggests a secret.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RedactedUrl(String);

impl RedactedUrl {
    /// Takes any text, because errors also name URLs that are invalid.
    pub fn new(url: &str) -> Self {
        let (scheme, credentials, rest) = split_url(url);
        // A user without a password is often a token.
        let hidden = |it: &str| {
            it.split_once(':')
                .filter(|it| !it.1.is_empty())
                .map_or_else(|| "***@".to_owned(), |it| format!("{}:***@", it.0))
        };
        let mut text = scheme.to_owned() + &credentials.map(hidden).unwrap_or_default();
        let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        text += path;
        let parameters = query.split('&').map(|it| match it.split_once('=') {
            Some((name, value))
                if !value.is_empty()
                    && SECRET_NAMES.iter().any(|it| name.to_lowercase().contains(it)) =>
            {
                format!("{name}=***")
            }
            _ => it.to_owned(),
        });
        Self(text + &parameters.collect::<Vec<_>>().join("&"))
    }

    /// Keeps only the scheme and the host, for a URL whose path may be the secret, as in many webhooks.
    pub fn origin(url: &str) -> Self {
        let (scheme, _, rest) = split_url(url);
        Self(format!("{scheme}{}", rest.split(['/', '?', '#']).next().unwrap_or_default()))
    }
}

impl fmt::Display for RedactedUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the scheme with its slashes, the credentials, and the rest.
fn split_url(url: &str) -> (&str, Option<&str>, &str) {
    let start = url.find("//").filter(|it| {
        url[..*it].trim_end_matches(':').bytes().all(|it| it.is_ascii_alphanumeric() || it == b' ')
    });
    let (scheme, rest) = url.split_at(start.map_or(0, |it| it + 2));
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    // What seems to be an invalid port begins a password with a sign that should have been escaped.
    let is_cut = authority
        .rsplit_once(':')
        .is_some_and(|it| !it.1.ends_with(']') && it.1.parse::<u16>().is_err());
    match authority.rfind('@').or_else(|| rest.rfind('@').filter(|_| is_cut)) {
        Some(at) => (scheme, Some(&rest[..at]), &rest[at + 1..]),
        None => (scheme, None, rest),
    }
}

/// Parts of the names of parameters.
const SECRET_NAMES: [&str; 9] =
    ["auth", "credential", "jwt", "key", "passw", "pwd", "secret", "sig", "token"];

#[test]
fn a_url_loses_its_secrets_and_nothing_else() {
    for (url, want) in [
        ("http://u:p@ss@h:1/a@b", "http://u:***@h:1/a@b"),
        ("https://t@h/", "https://***@h/"),
        ("http://u:p/#s@h/", "http://u:***@h/"),
        ("u:p@h", "u:***@h"),
        ("//u:p@h", "//u:***@h"),
        ("/a?full=1&API_Key=s&keys=&token=s", "/a?full=1&API_Key=***&keys=&token=***"),
        ("http://h:80/@me", "http://h:80/@me"),
        ("http://[::1]/@me?a", "http://[::1]/@me?a"),
    ] {
        assert_eq!(RedactedUrl::new(url).to_string(), want);
    }
    assert_eq!(RedactedUrl::origin("https://u:p@h:1/s?s").to_string(), "https://h:1");
}

#[test]
fn debug_output_hides_a_secret() {
    assert_eq!(format!("{:?}", Secret("hunter2")), "Secret(…)");
}
