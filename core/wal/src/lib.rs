//! The format of the write-ahead log: how batches are encoded, and what recovery reads after a crash.
//!
//! This crate is a library for other programs too. They also need the ids and times of `tribune-base`.
//! `cargo run -p tribune-wal --example crash` shows its use.
//!
//! The crate consists of pure functions over bytes. [`Tail`] encodes batches and [`Recovery`] reads them
//! back. The caller owns the files. The fuzzer, the simulated disk and the test that enumerates crash
//! states use the same code.
//!
//! # Assumptions about disk and kernel
//!
//! 1. After a crash, a write without a confirmed sync may be there in any part: each 512-byte sector
//!    holds old bytes, new bytes, zeros or garbage. Sector writes are not atomic.
//! 2. Unconfirmed writes reach the disk in any order, within a file and between files.
//! 3. Bytes outside the range of a write keep their value, even if the power fails during the write
//!    (power-safe overwrite).
//! 4. Bytes that a sync has confirmed stay, except for corruption: bits flip, and sectors are lost or
//!    swapped. Recovery detects corruption and never returns it as data.
//! 5. A segment's file is created with its final length. The file and its directory are synced *before*
//!    the first byte of the log is written to it. Its content does not matter until then: it may be
//!    zeros or an old segment.
//! 6. After a failed sync, the content of the disk is unknown. The page cache may keep the bytes, although
//!    no later sync writes them. The writer stops, and the next one starts with recovery.
//!
//! # Layout
//!
//! ```text
//!   log      := segment*                    numbered without gaps; the number names the file
//!   segment  := start batch* rest           rest: zeros or stale bytes, never valid frames
//!   batch    := (entry | hard | truncate)* commit         durable as a whole or not at all
//!
//!   frame    := crc:u32 len:u32 kind:u8 0:u8[7] body:u8[len] 0:u8[..]   padded to 8 bytes
//!   start    1  version:u32 previous:u32 segment:u64 sequence:u64 next:u64 hard
//!   entry    2  index:u64 term:u64 payload
//!   hard     3  term:u64 voted:u64 vote:u128
//!   truncate 4  from:u64
//!   commit   5  sequence:u64 synced_segment:u64 synced_offset:u64 count:u32 seal:u32
//! ```
//!
//! Numbers are little-endian. Kind zero is invalid, so unwritten space ends the log.
//!
//! **`crc`** is the CRC-32 of the segment's number, the frame's offset and all bytes of the frame after
//! `crc`. It continues the `crc` of the previous frame; the first frame of a segment continues
//! `previous`, the last `crc` of the segment before. Therefore a frame is valid only at its own position,
//! and only after the same frames as when it was written. A stale, misdirected, reordered or torn frame is
//! invalid, and so are all frames after it.
//!
//! **`start`** contains what a reader needs if older segments were removed: the hard state, the number
//! of the last batch and the index of the next entry. It is written together with the segment's first
//! batch, and is valid only if that batch is.
//!
//! **`commit`** ends a batch. It has the batch's number, the count of its records, and the position up to
//! which the log was *synced* when the commit was written. `seal` is a checksum of the commit and its
//! place alone, so that a reader can find a commit even if everything before it is lost.
//!
//! **`truncate`** removes all entries from `from` on. If `from` is after the end, it removes all entries,
//! and the log continues at `from`, after a snapshot.
//!
//! # Recovery
//!
//! Recovery reads frames in order. The log ends with the last valid commit. The first invalid frame
//! after it is either a **torn tail**, which the caller clears, or **damage**, which recovery reports and
//! the caller must not clear. Later commits make the difference: a commit whose synced position is after
//! the invalid frame proves that this frame was valid and confirmed. Batches of the same flush prove
//! nothing about each other, because none of them was confirmed before the flush ended.
//!
//! No later commit protects the last flush, so corruption there looks like a torn tail. Therefore an idle
//! writer appends an empty batch, which needs no sync: once it is on the disk, it proves that the batches
//! before it were confirmed. The next segment continues that batch, so the writer syncs it before it starts one.
//!
//! | Crash or fault | What recovery finds | Why this is safe |
//! | --- | --- | --- |
//! | crash before the sync of a flush, with any sectors missing | an invalid frame or commit | nothing of the flush was confirmed; whole batches at its start may survive, and the caller treats them as written |
//! | a commit survives, but a sector before it does not | an invalid frame before the commit | as above: the commit's `synced` is before that frame, so it proves nothing |
//! | stale frames follow new ones, because an earlier tail was not cleared | the stale frames do not continue the checksum | this is a second protection; see the duties of the caller |
//! | a recycled segment with old content | every checksum has another segment number | stale frames are never valid, and old commits prove only what is before the invalid frame |
//! | of a flush over two segments, only the second part survives | `previous` does not match | nothing proves damage: the first segment is cut and the second removed |
//! | the directory entry of a new segment is lost | no such segment | by assumption 5, nothing in it was confirmed |
//! | a segment in the middle is missing | the next segment does not continue the checksum | its commits prove that the missing segment was synced: damage |
//! | a segment has the name of another one | no valid checksum, but a valid start for another number after the end of the log | damage; a start with a smaller number belongs to a recycled file |
//! | a segment number is passed twice or out of order | – | ignored: a directory has each name once |
//! | corruption before the last flush | an invalid frame, then a commit that proves it was synced | damage, with the segment's file and the offset |
//! | corruption in the zeros after the end | stale bytes | cleared |
//! | crash while the tail is being cleared | the same end, or a later one if zeros completed a frame | clearing changes only bytes after the end, and the caller has not relied on that end yet |
//! | crash while old segments are removed, the oldest first, each confirmed | the log starts later | the caller compares [`Recovered::first`] with its snapshot |
//! | a newer release wrote the log | a valid start with another `version` | reported as damage of its own kind |
//!
//! # Duties of the reader's caller
//!
//! 1. Do not use the log if there is [`Damage`].
//! 2. Write the bytes from [`Tail::confirmed`] to the end again, and sync them, before treating recovered data
//!    as durable. They may exist only in the page cache. By assumption 3, equal bytes do no harm.
//! 3. If the log is torn, remove all segments after the tail's segment before the first append. Remove the
//!    newest first and confirm each removal, because a log may start with any segment and must not
//!    start with one of these. Then clear the tail's segment after [`Tail::position`], and sync it.
//! 4. If there is room, append an empty batch and sync it before relying on recovered data. It proves that
//!    this data was durable.
//! 5. Keep a [`Witness`] if the loss of the newest segment must show. Nothing in the other segments proves it.
//!
//! Clearing is necessary. The checksums reject a stale frame only if the frames before it have changed. If a
//! lost frame is written again with the same bytes, the stale frames after it become valid again.
//!
//! # The witness
//!
//! ```text
//!   witness  := segment:u64 offset:u64 term:u64 index:u64 hard crc:u32      crc: of the bytes before it
//! ```
//!
//! # Snapshot files
//!
//! A snapshot file has the same frames. Its first frame continues checksum zero, and its segment number is
//! zero, which no log has.
//!
//! ```text
//!   file     := start chunk* end
//!   start    6  magic:u8[8] version:u32 0:u32 term:u64 index:u64 meta
//!   chunk    7  bytes
//!   end      8  chunks:u64 bytes:u64
//! ```
//!
//! A file without an `end`, or with bytes after it, is not a snapshot.

#![forbid(unsafe_code)]

mod checksums;
mod frame;
mod planted;
mod record;
mod recover;
mod segment;
mod snapshot;
mod tail;
#[cfg(test)]
mod tests;
mod witness;

pub use checksums::Checksums;
pub use record::{Entry, HardState, Record};
pub use recover::{Cause, Damage, Recovered, Recovery, recover};
pub use segment::{Position, SegmentId};
pub use snapshot::{Piece, SnapshotReader, SnapshotWriter};
pub use tail::Tail;
pub use witness::Witness;
