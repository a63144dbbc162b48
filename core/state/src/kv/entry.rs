//! One row of the key/value table, in one allocation.

#![allow(single_use_lifetimes, reason = "derived code has them")]

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;
use std::{fmt, iter};

use bytes::BufMut;
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::time::{LeaderTime, WallTime};

/// A key with its value. Clones share one allocation, which is as small as possible: a server keeps
/// hundreds of thousands of entries in memory, most of them without flags or locks.
///
/// ```text
///   create:8  modify:8  key_len:4  present:1  [flags:8]  [lock_index:8]  [lock:24]  [expiry:16]  key  value
/// ```
///
/// The bits of `present` show which of the fields in brackets exist. The others are zero.
#[derive(Clone, Eq, PartialEq)]
pub struct Entry(Arc<[u8]>);

/// An [`Entry`] as an element of an ordered set. Rows are equal if their keys are.
///
/// The nodes of the tree contain the first 16 bytes of each key. Most comparisons need no more, and
/// therefore do not load the entries, which are scattered in memory.
#[derive(Clone, Debug)]
pub(super) struct Row {
    head: Head,
    pub(super) entry: Entry,
}

/// The first 16 bytes of a key as numbers with the same order. Shorter keys are padded with zeros.
type Head = [u64; 2];

/// The parts of an [`Entry`], and its format in snapshots.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub(super) struct Parts<'a> {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) key: &'a [u8],
    #[cbor(n(1), with = "minicbor::bytes")]
    pub(super) value: &'a [u8],
    #[n(2)]
    pub(super) flags: u64,
    #[n(3)]
    pub(super) create: Index,
    #[n(4)]
    pub(super) modify: Index,
    #[n(5)]
    pub(super) lock_index: u64,
    #[n(6)]
    pub(super) lock: Option<Lock>,
    #[n(7)]
    pub(super) expiry: Option<Expiry>,
}

/// The lock of a key.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Lock {
    /// The session that holds it.
    #[n(0)]
    pub session: SessionId,
    /// When the session last acquired it. This is the fencing token.
    #[n(1)]
    pub acquired: Index,
}

/// When a key with a TTL expires.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Expiry {
    /// The deadline.
    #[n(0)]
    pub due: LeaderTime,
    /// The expected wall-clock time, for people.
    #[n(1)]
    pub at: WallTime,
}

const CREATE: usize = 0;
const MODIFY: usize = 8;
const KEY_LEN: usize = 16;
const PRESENT: usize = 20;
const FIXED_LEN: usize = 21;

const FLAGS: u8 = 1;
const LOCK_INDEX: u8 = 2;
const LOCK: u8 = 4;
const EXPIRY: u8 = 8;

impl Entry {
    pub(super) fn new(parts: &Parts<'_>) -> Self {
        let len = key_start(parts.present()) + parts.key.len() + parts.value.len();
        let mut bytes: Arc<[u8]> = iter::repeat_n(0, len).collect();
        write(Arc::get_mut(&mut bytes).expect("new bytes are not shared"), parts);
        Self(bytes)
    }

    /// An empty row for a key that does not exist.
    pub(crate) fn absent(key: &[u8]) -> Self {
        Self::new(&Parts::absent(key))
    }

    /// The same row with an empty value.
    pub(crate) fn without_value(&self) -> Self {
        Self::new(&Parts { value: &[], ..self.parts() })
    }

    /// The same row with the indexes that it has in another datacenter.
    #[must_use]
    pub fn with_indexes(&self, create: Index, modify: Index) -> Self {
        Self::new(&Parts { create, modify, ..self.parts() })
    }

    /// The key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        let start = self.key_start();
        &self.0[start..start + self.key_len()]
    }

    /// The value.
    #[inline]
    pub fn value(&self) -> &[u8] {
        &self.0[self.key_start() + self.key_len()..]
    }

    /// A number that only clients interpret.
    #[inline]
    pub fn flags(&self) -> u64 {
        self.optional(FLAGS).map_or(0, |at| self.word(at))
    }

    /// When the key was created.
    #[inline]
    pub fn create(&self) -> Index {
        Index(self.word(CREATE))
    }

    /// When the key or its value was last changed.
    #[inline]
    pub fn modify(&self) -> Index {
        Index(self.word(MODIFY))
    }

    /// How many times sessions have locked the key.
    #[inline]
    pub fn lock_index(&self) -> u64 {
        self.optional(LOCK_INDEX).map_or(0, |at| self.word(at))
    }

    /// The session that holds the lock.
    #[inline]
    pub fn session(&self) -> Option<SessionId> {
        self.lock().map(|it| it.session)
    }

    /// The lock, if a session holds it.
    #[inline]
    pub fn lock(&self) -> Option<Lock> {
        let at = self.optional(LOCK)?;
        let (low, high) = (self.word(at), self.word(at + 8));
        let session = SessionId(Uuid(u128::from(high) << 64 | u128::from(low)));
        Some(Lock { session, acquired: Index(self.word(at + 16)) })
    }

    /// When the key expires, if it has a TTL.
    #[inline]
    pub fn expiry(&self) -> Option<Expiry> {
        let at = self.optional(EXPIRY)?;
        Some(Expiry { due: LeaderTime(self.word(at)), at: WallTime(self.word(at + 8)) })
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        let (flags, lock_index) = (self.flags(), self.lock_index());
        let (lock, expiry) = (self.lock(), self.expiry());
        let (key, value) = (self.key(), self.value());
        let (create, modify) = (self.create(), self.modify());
        Parts { key, value, flags, create, modify, lock_index, lock, expiry }
    }

    /// Whether the row has a lock or a TTL, so that the indexes over those have its key.
    pub(super) fn is_indexed(&self) -> bool {
        self.0[PRESENT] & (LOCK | EXPIRY) != 0
    }

    /// The size in memory, in bytes.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// The position of an optional field, if the entry has it.
    #[inline]
    fn optional(&self, bit: u8) -> Option<usize> {
        let present = self.0[PRESENT];
        (present & bit != 0).then(|| key_start(present & (bit - 1)))
    }

    #[inline]
    fn key_start(&self) -> usize {
        key_start(self.0[PRESENT])
    }

    #[inline]
    fn key_len(&self) -> usize {
        let bytes = self.0[KEY_LEN..PRESENT].try_into().expect("four bytes are a length");
        u32::from_le_bytes(bytes) as usize
    }

    #[inline]
    fn word(&self, at: usize) -> u64 {
        let bytes = self.0[at..at + 8].try_into().expect("eight bytes are a word");
        u64::from_le_bytes(bytes)
    }
}

/// The position of the key after the optional fields that are `present`.
#[inline]
fn key_start(present: u8) -> usize {
    let len = |bit, len| if present & bit != 0 { len } else { 0 };
    FIXED_LEN + len(FLAGS, 8) + len(LOCK_INDEX, 8) + len(LOCK, 24) + len(EXPIRY, 16)
}

fn write(mut buf: &mut [u8], parts: &Parts<'_>) {
    buf.put_u64_le(parts.create.0);
    buf.put_u64_le(parts.modify.0);
    buf.put_u32_le(u32::try_from(parts.key.len()).expect("a key is shorter than a log entry"));
    buf.put_u8(parts.present());
    if parts.flags != 0 {
        buf.put_u64_le(parts.flags);
    }
    if parts.lock_index != 0 {
        buf.put_u64_le(parts.lock_index);
    }
    if let Some(lock) = parts.lock {
        buf.put_u128_le(lock.session.0.0);
        buf.put_u64_le(lock.acquired.0);
    }
    if let Some(expiry) = parts.expiry {
        buf.put_u64_le(expiry.due.0);
        buf.put_u64_le(expiry.at.0);
    }
    buf.put_slice(parts.key);
    buf.put_slice(parts.value);
}

impl<C> Encode<C> for Entry {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        self.parts().encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Entry {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Self, DecodeError> {
        Parts::decode(decoder, context).map(|it| Self::new(&it))
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts().fmt(f)
    }
}

impl<'a> Parts<'a> {
    /// A key that does not exist yet.
    pub(super) const fn absent(key: &'a [u8]) -> Self {
        let (create, modify) = (Index(0), Index(0));
        let (lock, expiry) = (None, None);
        Self { key, value: &[], flags: 0, create, modify, lock_index: 0, lock, expiry }
    }

    /// The bits of the optional fields that an entry with these parts has.
    fn present(&self) -> u8 {
        let bit = |is_present, bit| if is_present { bit } else { 0 };
        bit(self.flags != 0, FLAGS)
            | bit(self.lock_index != 0, LOCK_INDEX)
            | bit(self.lock.is_some(), LOCK)
            | bit(self.expiry.is_some(), EXPIRY)
    }

    /// The parts whose changes wake blocking queries.
    pub(super) fn watched(&self) -> (&'a [u8], u64, u64, Option<SessionId>) {
        (self.value, self.flags, self.lock_index, self.lock.map(|it| it.session))
    }
}

impl Row {
    pub(super) fn new(entry: Entry) -> Self {
        Self { head: head(entry.key()), entry }
    }

    /// Returns a function that compares `key` with that of a row.
    pub(super) fn order_of(key: &[u8]) -> impl Fn(&Self) -> Ordering {
        let head = head(key);
        move |row| if head == row.head { row.order_in_full(key) } else { order(head, row.head) }
    }

    /// This stays out of the loop of a search, which most heads decide.
    #[inline(never)]
    fn order_in_full(&self, key: &[u8]) -> Ordering {
        key.cmp(self.entry.key())
    }
}

fn head(key: &[u8]) -> Head {
    let mut bytes = [0; 16];
    let len = key.len().min(bytes.len());
    bytes[..len].copy_from_slice(&key[..len]);
    let [first, second] = [0, 8].map(|at| bytes[at..at + 8].try_into());
    [first, second].map(|it| u64::from_be_bytes(it.expect("eight bytes are a word")))
}

/// Compares two heads that differ.
fn order(a: Head, b: Head) -> Ordering {
    let number = |[high, low]: Head| u128::from(high) << 64 | u128::from(low);
    if number(a) < number(b) { Ordering::Less } else { Ordering::Greater }
}

impl Borrow<[u8]> for Row {
    fn borrow(&self) -> &[u8] {
        self.entry.key()
    }
}

impl Ord for Row {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if self.head == other.head {
            other.order_in_full(self.entry.key())
        } else {
            order(self.head, other.head)
        }
    }
}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Row {}

#[test]
fn an_entry_has_the_parts_that_it_was_created_from() {
    let lock = Lock { session: SessionId(Uuid(u128::MAX / 3)), acquired: Index(5) };
    let expiry = Expiry { due: LeaderTime(u64::MAX), at: WallTime(9) };
    let long = [7; 2_048];
    for present in 0..32_u64 {
        let parts = Parts {
            key: b"key",
            value: if present & 8 == 0 { b"value" } else { &long },
            flags: (present & 1) * 7,
            create: Index(3),
            modify: Index(u64::MAX),
            lock_index: (present >> 1 & 1) * 9,
            lock: (present & 4 != 0).then_some(lock),
            expiry: (present & 16 != 0).then_some(expiry),
        };
        assert_eq!(Entry::new(&parts).parts(), parts);
    }
}

#[test]
fn rows_have_the_order_of_their_keys() {
    let keys: [&[u8]; 9] = [
        b"",
        b"\0",
        b"a",
        b"a\0",
        b"a\0b",
        b"sixteen bytes: a",
        b"sixteen bytes: a\0",
        b"sixteen bytes: ab",
        b"sixteen bytes: b",
    ];
    let row = |key| Row::new(Entry::new(&Parts::absent(key)));
    for (a, key) in keys.into_iter().enumerate() {
        for (b, other) in keys.into_iter().enumerate() {
            assert_eq!(Row::order_of(key)(&row(other)), a.cmp(&b));
            assert_eq!(row(key).cmp(&row(other)), a.cmp(&b), "{key:?} and {other:?}");
        }
    }
}
