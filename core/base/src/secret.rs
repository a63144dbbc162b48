//! Texts that must not appear in logs, traces and panics.

use std::fmt;

use minicbor::{Decode, Encode};

/// A token or another secret value. Its `Debug` output hides it.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(transparent)]
pub struct Secret<T = String>(#[n(0)] pub T);

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

#[test]
fn debug_output_hides_a_secret() {
    assert_eq!(format!("{:?}", Secret("hunter2")), "Secret(…)");
}
