//! Encrypts the outgoing messages of a gossip pool, and decrypts the incoming ones.

use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use arc_swap::ArcSwap;
use bytes::Bytes;
use tracing::{debug, info, warn};
use tribune_api::keyring::{KeyringOperation, KeyringResult};
use tribune_core::Encryption;
use tribune_gossip::codec::{self, PacketError};

use super::file;
use super::key::Key;
use super::keyring::Keyring;
use super::seal::{self, NONCE_LEN};

/// Encrypts and decrypts the messages of one pool. Clones share their keys. The default guard is
/// for a pool without keys, and leaves all messages unchanged.
#[derive(Clone, Debug, Default)]
pub struct Guard(Option<Arc<Keys>>);

/// Whether a guard requires encryption. Both settings are off only while the members of a pool
/// change to encryption one after the other.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Strictness {
    /// Whether unencrypted incoming messages are dropped.
    pub incoming: bool,
    /// Whether outgoing messages are encrypted.
    pub outgoing: bool,
}

/// The kind of a message. A message that was encrypted as one kind cannot be decrypted as another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A UDP packet.
    Packet,
    /// The first message of an exchange over a stream.
    Request,
    /// The response to it.
    Answer,
}

struct Keys {
    keyring: ArcSwap<Keyring>,
    /// The keyring file, if there is one. Changes of the keys hold this lock, so that they run one
    /// after the other.
    file: Mutex<Option<PathBuf>>,
    pool: String,
    strictness: Strictness,
    /// The first nonce. Each message takes the next one.
    first: u128,
    used: AtomicU64,
}

impl Guard {
    /// Returns a guard for `pool` with the keys of `keyring`. `entropy` must be new random bits.
    /// Nonces are counted from there, so that different members are unlikely to use the same one:
    /// for ten thousand members that send 2³² messages each, the probability is one in 2³⁷.
    ///
    /// Without a `file`, changes of the keys are lost when the agent ends.
    pub fn new(
        keyring: Keyring,
        file: Option<PathBuf>,
        pool: &str,
        strictness: Strictness,
        entropy: u128,
    ) -> Self {
        Self(Some(Arc::new(Keys {
            keyring: ArcSwap::from_pointee(keyring),
            file: Mutex::new(file),
            pool: pool.to_owned(),
            strictness,
            first: entropy,
            used: AtomicU64::new(0),
        })))
    }

    /// Returns the keys, if this pool is encrypted.
    pub fn keyring(&self) -> Option<Arc<Keyring>> {
        self.0.as_ref().map(|it| it.keyring.load_full())
    }

    /// Returns which messages of this pool are encrypted.
    pub fn encryption(&self) -> Encryption {
        match &self.0 {
            None => Encryption::Off,
            Some(keys) if keys.strictness.outgoing => Encryption::On,
            Some(_) => Encryption::Incoming,
        }
    }

    /// Returns whether changes of the keys are written to a disk.
    pub fn is_on_disk(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.file.lock().is_ok_and(|it| it.is_some()))
    }

    /// Executes an operator's command about the keys. A change is saved before it takes effect,
    /// because a member that restarted with older keys could not communicate with the others.
    ///
    /// # Errors
    ///
    /// The command was refused and the keys are unchanged. The text gives the reason in the words
    /// of the original.
    pub fn execute(&self, operation: &KeyringOperation) -> KeyringResult {
        let change = *operation != KeyringOperation::List;
        let none = if change { "No keyring to modify" } else { "Keyring is empty" };
        let none = || format!("{none} (encryption not enabled)");
        let keys = self.0.as_ref().ok_or_else(none)?;
        let file = keys.file.lock().map_err(|error| error.to_string())?;
        let mut keyring = (*keys.keyring.load_full()).clone();
        let parse = |key: &str| Key::parse(key).map_err(|it| it.to_string());
        let changed = match operation {
            KeyringOperation::List => {
                return Ok(keyring.keys().iter().map(Key::to_base64).collect());
            }
            KeyringOperation::Install(key) => {
                keyring.install(parse(key)?);
                Ok(())
            }
            KeyringOperation::Use(key) => keyring.make_primary(&parse(key)?),
            KeyringOperation::Remove(key) => keyring.remove(&parse(key)?),
        };
        changed.map_err(|it| it.to_string())?;
        if let Some(path) = &*file {
            file::save(path, &keyring).map_err(|it| it.to_string())?;
        }
        info!(target: "gossip", ?operation, keys = keyring.keys().len(), "the gossip keys changed");
        keys.keyring.store(Arc::new(keyring));
        Ok(Vec::new())
    }

    /// Returns a proof that a holder of the primary key makes a statement, if this pool has keys. Each proof is
    /// different.
    pub(crate) fn prove(&self, statement: &[u8]) -> Option<Bytes> {
        let keys = self.0.as_ref()?;
        Some(seal::seal(&keys.keyring.load(), keys.nonce(), &[PROOF, statement].concat(), &[]))
    }

    /// Whether a holder of a key has made a statement, or this pool requires no key.
    pub(crate) fn accepts(&self, statement: &[u8], proof: &Bytes) -> bool {
        self.0.as_ref().filter(|it| it.strictness.incoming).is_none_or(|keys| {
            seal::open(&keys.keyring.load(), &[PROOF, statement].concat(), proof).is_ok()
        })
    }

    /// Encrypts an outgoing message, if this pool requires it.
    pub fn seal(&self, kind: Kind, plain: Bytes) -> Bytes {
        match &self.0 {
            Some(keys) if keys.strictness.outgoing => {
                seal::seal(&keys.keyring.load(), keys.nonce(), &keys.aad(kind), &plain)
            }
            Some(_) | None => plain,
        }
    }

    /// Decrypts an incoming message. Returns `None` if it must be dropped.
    pub fn open(&self, kind: Kind, bytes: Bytes) -> Option<Bytes> {
        let Some(keys) = &self.0 else {
            // The pool drops malformed messages without a warning. The sender probably encrypts them, so warn
            // about that here.
            let header = codec::open(bytes.clone(), None);
            if matches!(header, Err(PacketError::Malformed(_))) {
                let count = UNREADABLE.fetch_add(1, Ordering::Relaxed) + 1;
                if count.is_power_of_two() {
                    warn!(
                        target: "gossip", count,
                        "received an unreadable gossip message: its sender probably has an \
                         `encrypt` key, and this agent has none. All agents of a pool need the \
                         same key"
                    );
                }
            }
            return Some(bytes);
        };
        match seal::open(&keys.keyring.load(), &keys.aad(kind), &bytes) {
            Ok(plain) => Some(plain),
            // The message may be unencrypted. If it is not, the pool rejects it as malformed.
            Err(_) if !keys.strictness.incoming => Some(bytes),
            Err(error) => {
                let count = UNREADABLE.fetch_add(1, Ordering::Relaxed) + 1;
                debug!(target: "gossip", ?kind, %error, "dropped an undecryptable gossip message");
                // Warn about the first message, the second, the fourth and so on, so that the log
                // does not overflow.
                if count.is_power_of_two() {
                    let pool = &keys.pool;
                    warn!(
                        target: "gossip", pool, count,
                        "dropped a gossip message that is unencrypted or encrypted with another \
                         key: all agents of a pool need the same `encrypt` key"
                    );
                }
                None
            }
        }
    }
}

impl Keys {
    fn nonce(&self) -> [u8; NONCE_LEN] {
        let number = u128::from(self.used.fetch_add(1, Ordering::Relaxed));
        let bytes = self.first.wrapping_add(number).to_be_bytes();
        let (_, nonce) = bytes.split_last_chunk().expect("a nonce has at most 16 bytes");
        *nonce
    }

    /// Returns the associated data, which sender and receiver both know: the kind of the message
    /// and the name of the pool.
    fn aad(&self, kind: Kind) -> Vec<u8> {
        let kind = match kind {
            Kind::Packet => b'p',
            Kind::Request => b'r',
            Kind::Answer => b'a',
        };
        [&[kind], self.pool.as_bytes()].concat()
    }
}

/// Distinguishes the associated data of proofs from that of messages.
const PROOF: &[u8] = b"handshake";

/// Returns the number of messages that this process could not read, because it lacks their key or requires one.
pub(crate) fn unreadable_count() -> u64 {
    UNREADABLE.load(Ordering::Relaxed)
}

static UNREADABLE: AtomicU64 = AtomicU64::new(0);

/// Omits the keys, so that they do not appear in logs.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, strictness, .. } = self;
        f.debug_struct("Keys").field("pool", pool).field("strictness", strictness).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::super::key::Key;
    use super::*;

    const STRICT: Strictness = Strictness { incoming: true, outgoing: true };
    const PLAIN: &[u8] = b"a message";

    fn keyring(n: u8) -> Keyring {
        Keyring::new(Key::new(&[n; 32]).unwrap())
    }

    fn guard(n: u8, pool: &str, strictness: Strictness) -> Guard {
        Guard::new(keyring(n), None, pool, strictness, u128::from(n) << 64)
    }

    fn passes(from: &Guard, to: &Guard) -> bool {
        let sent = from.seal(Kind::Packet, PLAIN.into());
        to.open(Kind::Packet, sent).is_some_and(|it| it == PLAIN)
    }

    #[test]
    fn only_members_with_the_same_key_and_pool_can_exchange_messages() {
        let (one, other) = (guard(1, "dc1", STRICT), guard(1, "dc1", STRICT));
        assert!(passes(&one, &other) && passes(&other, &one));
        let sealed = one.seal(Kind::Packet, PLAIN.into());
        assert!(!sealed.windows(PLAIN.len()).any(|it| it == PLAIN));
        for outsider in [guard(2, "dc1", STRICT), guard(1, "dc2", STRICT), Guard::default()] {
            assert!(!passes(&one, &outsider), "{outsider:?}");
            assert!(!passes(&outsider, &one), "{outsider:?}");
        }
    }

    #[test]
    fn a_message_cannot_be_decrypted_as_another_kind() {
        let guard = guard(1, "dc1", STRICT);
        let kinds = [Kind::Packet, Kind::Request, Kind::Answer];
        for sealed_as in kinds {
            for opened_as in kinds {
                let sealed = guard.seal(sealed_as, PLAIN.into());
                let opened = guard.open(opened_as, sealed).is_some();
                assert_eq!(opened, sealed_as == opened_as, "{sealed_as:?} as {opened_as:?}");
            }
        }
    }

    /// The steps for each member: install keys, then encrypt outgoing messages, then drop
    /// unencrypted incoming ones.
    #[test]
    fn members_can_change_to_encryption_one_at_a_time() {
        let steps = [(false, false), (false, true), (true, true)];
        let member = |(incoming, outgoing)| guard(1, "dc1", Strictness { incoming, outgoing });
        let steps = [Guard::default(), member(steps[0]), member(steps[1]), member(steps[2])];
        for (n, pair) in steps.windows(2).enumerate() {
            for (from, to) in [(0, 1), (1, 0), (0, 0), (1, 1)] {
                assert!(passes(&pair[from], &pair[to]), "step {n}, from {from} to {to}");
            }
        }
        assert!(!passes(&steps[0], &steps[3]), "an unencrypted message was accepted");
    }

    #[test]
    fn members_understand_each_other_while_the_key_changes() {
        let (one, other) = (guard(1, "dc1", STRICT), guard(1, "dc1", STRICT));
        let (old, new) = (Key::new(&[1; 32]).unwrap(), Key::new(&[2; 32]).unwrap());
        for step in 0..3 {
            for member in [&one, &other] {
                let operation = match step {
                    0 => KeyringOperation::Install(new.to_base64()),
                    1 => KeyringOperation::Use(new.to_base64()),
                    _ => KeyringOperation::Remove(old.to_base64()),
                };
                assert_eq!(member.clone().execute(&operation), Ok(vec![]));
                assert!(passes(&one, &other) && passes(&other, &one), "step {step}");
            }
        }
        assert!(!passes(&guard(1, "dc1", STRICT), &one), "the old key was accepted");
    }

    #[test]
    fn commands_are_refused_with_the_messages_of_the_original() {
        let text = |n| Key::new(&[n; 32]).unwrap().to_base64();
        let off = Guard::default();
        let cases = [
            (&off, KeyringOperation::List, "Keyring is empty (encryption not enabled)"),
            (&off, KeyringOperation::Use(text(1)), "No keyring to modify (encryption not enabled)"),
        ];
        let on = guard(1, "dc1", STRICT);
        let more = [
            (
                &on,
                KeyringOperation::Install("eHh4".to_owned()),
                "key size must be 16, 24 or 32 bytes",
            ),
            (&on, KeyringOperation::Use(text(2)), "Requested key is not in the keyring"),
            (&on, KeyringOperation::Remove(text(1)), "Removing the primary key is not allowed"),
        ];
        for (guard, operation, want) in cases.into_iter().chain(more) {
            assert_eq!(guard.execute(&operation), Err(want.to_owned()), "{operation:?}");
        }
        assert_eq!(on.execute(&KeyringOperation::Remove(text(3))), Ok(vec![]));
        assert_eq!(on.execute(&KeyringOperation::List), Ok(vec![text(1)]));
    }

    #[test]
    fn no_nonce_is_used_twice() {
        // The counter wraps around within this test.
        let guard = Guard::new(keyring(1), None, "dc1", STRICT, u128::MAX - 5);
        let nonce = |_| guard.seal(Kind::Packet, PLAIN.into()).slice(1..=NONCE_LEN);
        let nonces: std::collections::BTreeSet<_> = (0..1_000).map(nonce).collect();
        assert_eq!(nonces.len(), 1_000);
    }
}
