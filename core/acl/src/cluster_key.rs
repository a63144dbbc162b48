//! The keys with which servers encrypt the secrets in their state. They are in no log, snapshot or backup.

use std::fmt;
use std::sync::Arc;

use aes_gcm::aead::{Aead as _, Payload};
use aes_gcm::{Aes256Gcm, KeyInit as _};
use minicbor::{Decode, Encode};
use tribune_base::secret::{Digest, Secret};
use zeroize::Zeroize as _;

/// A random key that only the servers of a cluster have. Its memory is wiped when it is dropped.
#[derive(Clone, Decode, Encode, Eq, PartialEq)]
#[cbor(transparent)]
pub struct ClusterKey(#[cbor(n(0), with = "minicbor::bytes")] pub [u8; 32]);

/// The keys of a server, the newest first. There are several while a key is being replaced.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ClusterKeys(pub Arc<[ClusterKey]>);

/// An encrypted secret: a nonce, and the output of AES-256-GCM.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(transparent)]
pub struct Sealed(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>);

impl ClusterKeys {
    /// Encrypts the secret of the row `owner` with the newest key. `None`: there is no key.
    ///
    /// The nonce is derived from the key, the owner and the secret, so it repeats only if all three do.
    pub fn seal(&self, owner: &[u8], secret: Secret<&str>) -> Option<Sealed> {
        let key = self.0.first()?;
        let hash = Digest::of(&[b"tribune nonce\0", &key.0, &secret.digest().0, owner]);
        let nonce: [u8; NONCE_LEN] = *hash.0.first_chunk()?;
        let payload = Payload { msg: secret.0.as_bytes(), aad: owner };
        let encrypted = key.cipher().encrypt(&nonce.into(), payload).ok()?;
        Some(Sealed([&nonce[..], &encrypted].concat()))
    }

    /// Decrypts the secret of the row `owner`. `None`: none of the keys has encrypted it for this row.
    pub fn open(&self, owner: &[u8], sealed: &Sealed) -> Option<Secret> {
        let (nonce, msg) = sealed.0.split_first_chunk::<NONCE_LEN>()?;
        let open = |key: &ClusterKey| {
            key.cipher().decrypt(&(*nonce).into(), Payload { msg, aad: owner }).ok()
        };
        String::from_utf8(self.0.iter().find_map(open)?).ok().map(Secret)
    }
}

impl ClusterKey {
    fn cipher(&self) -> Aes256Gcm {
        Aes256Gcm::new(&Digest::of(&[b"tribune seal\0", &self.0]).0.into())
    }
}

impl Drop for ClusterKey {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for ClusterKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterKey(…)")
    }
}

const NONCE_LEN: usize = 12;

#[test]
fn a_sealed_secret_opens_only_with_its_key_and_for_its_owner() {
    let keys = |bytes: &[u8]| ClusterKeys(bytes.iter().map(|it| ClusterKey([*it; 32])).collect());
    let sealed = keys(&[1]).seal(b"a", Secret("hunter2")).unwrap();
    assert_eq!(keys(&[2, 1]).open(b"a", &sealed), Some(Secret("hunter2").owned()));
    assert_eq!(keys(&[2]).open(b"a", &sealed), None);
    assert_eq!(keys(&[1]).open(b"b", &sealed), None);
    assert!(!sealed.0.windows(7).any(|it| it == b"hunter2"));
}
