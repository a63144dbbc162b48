//! The format of encrypted gossip messages.
//!
//! # Format, version 1
//!
//! ```text
//!   version: u8 = 1 │ nonce: 12 bytes │ the message, encrypted │ tag: 16 bytes
//! ```
//!
//! The cipher is AES-GCM (NIST SP 800-38D) with the primary key of the sender. It also
//! authenticates the version and then the associated data of the caller. So a message cannot be
//! decrypted with another version or for another purpose.
//!
//! A message does not name its key. The receiver tries all its keys, the primary one first. There
//! are few keys, and the primary one is nearly always right.
//!
//! # The nonce
//!
//! The caller supplies the nonce and must never use one twice with the same key. All members of a
//! pool share their keys, so counters that start at zero would repeat nonces. Each member therefore
//! counts from a random number (see [`Guard`](super::Guard)).

use aes_gcm::Nonce;
use aes_gcm::aead::{Aead as _, Payload};
use bytes::{BufMut as _, Bytes, BytesMut};

use super::key::{Cipher, Key};
use super::keyring::Keyring;

/// The length of a nonce in bytes.
pub const NONCE_LEN: usize = 12;

/// The number of bytes that encryption adds to a message.
pub const OVERHEAD: usize = 1 + NONCE_LEN + TAG_LEN;

/// Why a message cannot be decrypted. Its sender does not belong to the pool, or has other keys
/// during a change of keys. The caller counts and drops the message.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum OpenError {
    /// The message is shorter than any encrypted one.
    #[error("message is too short to be encrypted")]
    TooShort,
    /// The message has a newer version, or it is not encrypted.
    #[error("unsupported encryption version {0}")]
    Version(u8),
    /// The message was encrypted with another key or for another purpose, or it is damaged.
    #[error("No installed keys could decrypt the message")]
    NoKey,
}

/// Encrypts `plain` with the primary key. `nonce` must not have been used with this key before.
/// `aad` is associated data, which is authenticated but not sent, so the receiver must know it.
pub fn seal(keyring: &Keyring, nonce: [u8; NONCE_LEN], aad: &[u8], plain: &[u8]) -> Bytes {
    let aad = bound(aad);
    let sealed = encrypt(keyring.primary(), nonce, &aad, plain);
    let mut out = BytesMut::with_capacity(plain.len() + OVERHEAD);
    out.put_u8(VERSION);
    out.put_slice(&nonce);
    out.put_slice(&sealed);
    assert_eq!(out.len(), plain.len() + OVERHEAD, "the cipher changed the length");
    out.freeze()
}

/// Decrypts a message with any of the keys.
///
/// # Errors
///
/// None of the keys can decrypt the message with this associated data.
pub fn open(keyring: &Keyring, aad: &[u8], sealed: &[u8]) -> Result<Bytes, OpenError> {
    let (version, rest) = sealed.split_first().ok_or(OpenError::TooShort)?;
    if *version != VERSION {
        return Err(OpenError::Version(*version));
    }
    let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>().ok_or(OpenError::TooShort)?;
    if rest.len() < TAG_LEN {
        return Err(OpenError::TooShort);
    }
    let aad = bound(aad);
    let plain = keyring.keys().iter().find_map(|key| decrypt(key, *nonce, &aad, rest));
    plain.map(Bytes::from).ok_or(OpenError::NoKey)
}

/// Returns the data that is authenticated besides the message.
fn bound(aad: &[u8]) -> Vec<u8> {
    [&[VERSION], aad].concat()
}

fn encrypt(key: &Key, nonce: [u8; NONCE_LEN], aad: &[u8], msg: &[u8]) -> Vec<u8> {
    let (nonce, payload) = (Nonce::from(nonce), Payload { msg, aad });
    let sealed = match &key.cipher {
        Cipher::Aes128(cipher) => cipher.encrypt(&nonce, payload),
        Cipher::Aes192(cipher) => cipher.encrypt(&nonce, payload),
        Cipher::Aes256(cipher) => cipher.encrypt(&nonce, payload),
    };
    sealed.expect("messages are shorter than 64 GiB")
}

fn decrypt(key: &Key, nonce: [u8; NONCE_LEN], aad: &[u8], msg: &[u8]) -> Option<Vec<u8>> {
    let (nonce, payload) = (Nonce::from(nonce), Payload { msg, aad });
    let plain = match &key.cipher {
        Cipher::Aes128(cipher) => cipher.decrypt(&nonce, payload),
        Cipher::Aes192(cipher) => cipher.decrypt(&nonce, payload),
        Cipher::Aes256(cipher) => cipher.decrypt(&nonce, payload),
    };
    plain.ok()
}

const VERSION: u8 = 1;
const TAG_LEN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    const AAD: &[u8] = b"dc1";

    fn key(n: u8) -> Key {
        Key::new(&[n; 32]).unwrap()
    }

    fn sealed(keyring: &Keyring, plain: &[u8]) -> Bytes {
        seal(keyring, [9; NONCE_LEN], AAD, plain)
    }

    #[test]
    fn a_message_can_be_decrypted_for_every_key_length() {
        for len in [16, 24, 32] {
            let keyring = Keyring::new(Key::new(&vec![1; len]).unwrap());
            for plain in [&b""[..], b"x", &[7; 1_400], &[0; 65_536]] {
                let sealed = sealed(&keyring, plain);
                assert_eq!(sealed.len(), plain.len() + OVERHEAD);
                assert_eq!(open(&keyring, AAD, &sealed).as_deref(), Ok(plain));
            }
        }
    }

    /// The members of a pool are upgraded one after the other, so version 1 must not change.
    #[test]
    fn the_bytes_of_version_1_do_not_change() {
        let keyring = Keyring::new(Key::new(&[1; 16]).unwrap());
        let sealed = seal(&keyring, [2; NONCE_LEN], b"dc1", b"hello");
        let hex: String = sealed.iter().map(|it| format!("{it:02x}")).collect();
        assert_eq!(hex, "010202020202020202020202023b817c0fa94053001ec75259ab4211e281b3e37250");
    }

    #[test]
    fn members_one_step_apart_in_a_key_change_understand_each_other() {
        let (old, new) = (key(1), key(2));
        // One of the two members is always a step ahead of the other.
        let (mut ahead, mut behind) = (Keyring::new(old.clone()), Keyring::new(old.clone()));
        let understood = |one: &Keyring, other: &Keyring| {
            open(other, AAD, &sealed(one, b"m")).is_ok()
                && open(one, AAD, &sealed(other, b"m")).is_ok()
        };
        let steps: [fn(&mut Keyring, &Key, &Key); 3] = [
            |ring, _, new| ring.install(new.clone()),
            |ring, _, new| ring.make_primary(new).unwrap(),
            |ring, old, _| ring.remove(old).unwrap(),
        ];
        let first = sealed(&ahead, b"first");
        for (n, step) in steps.into_iter().enumerate() {
            step(&mut ahead, &old, &new);
            assert!(understood(&ahead, &behind), "step {n}");
            step(&mut behind, &old, &new);
            assert!(understood(&ahead, &behind), "step {n}");
            // Earlier messages can be decrypted until the old key is removed.
            let want = if n < 2 { Ok(&b"first"[..]) } else { Err(OpenError::NoKey) };
            assert_eq!(open(&behind, AAD, &first).as_deref().map_err(|it| *it), want);
        }
    }

    #[test]
    fn a_message_is_rejected_if_the_receiver_does_not_have_the_key_of_the_sender() {
        let mut sender = Keyring::new(key(1));
        sender.install(key(2));
        sender.make_primary(&key(2)).unwrap();
        let receiver = Keyring::new(key(1));
        assert_eq!(open(&receiver, AAD, &sealed(&sender, b"m")), Err(OpenError::NoKey));
    }

    #[test]
    fn a_changed_truncated_or_misdirected_message_cannot_be_decrypted() {
        let keyring = Keyring::new(key(1));
        let sealed = sealed(&keyring, b"hello");
        for at in 0..sealed.len() {
            for bit in [1, 128] {
                let mut changed = sealed.to_vec();
                changed[at] ^= bit;
                assert!(open(&keyring, AAD, &changed).is_err(), "byte {at}");
            }
            let want =
                if at == 0 || at < OVERHEAD { OpenError::TooShort } else { OpenError::NoKey };
            assert_eq!(open(&keyring, AAD, &sealed[..at]), Err(want), "{at} bytes");
        }
        assert_eq!(open(&keyring, b"dc2", &sealed), Err(OpenError::NoKey));
        assert_eq!(open(&keyring, AAD, b"\0plain"), Err(OpenError::Version(0)));
    }
}
