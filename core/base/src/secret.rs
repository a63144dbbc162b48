//! Texts that must not appear in logs, traces and panics.

use std::fmt;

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
        let digit = |it: &u8| char::from(*it).to_digit(16).map(|it| it as u8);
        let byte = |it: &[u8]| Some(digit(it.first()?)? << 4 | digit(it.get(1)?)?);
        let bytes: Vec<_> = text.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
        bytes.try_into().ok().map(Self)
    }

    /// The SHA-256 hash of all parts, one after the other.
    pub fn of(parts: &[&[u8]]) -> Self {
        Self(parts.iter().fold(Sha256::new(), Sha256::chain_update).finalize().into())
    }
}

/// Writes 64 hexadecimal digits.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|it| write!(f, "{it:02x}"))
    }
}

#[test]
fn debug_output_hides_a_secret() {
    assert_eq!(format!("{:?}", Secret("hunter2")), "Secret(…)");
}
