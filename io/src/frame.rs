//! The frames of a connection. A frame has the length of its payload and a checksum.

use std::collections::VecDeque;
use std::io;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use minicbor::encode::{Encode, Write};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Why bytes are not a valid frame. The start of the next frame is then unknown, so the caller must close the
/// connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FrameError {
    /// The announced length exceeds the limit.
    #[error("a frame of {len} bytes is longer than {len_max}")]
    TooLong {
        /// The announced length.
        len: u32,
        /// The limit.
        len_max: usize,
    },
    /// The frame was damaged during the transmission.
    #[error("the checksum of a frame is wrong")]
    Checksum,
}

/// Appends `payload` to `out` as a frame.
///
/// # Panics
///
/// The payload has 4 GiB or more.
pub fn put(payload: &[u8], out: &mut BytesMut) {
    out.reserve(HEADER_LEN + payload.len());
    put_header(payload.len(), [payload], out);
    out.put_slice(payload);
}

/// Appends the bytes before a payload of `len` bytes that has these parts.
fn put_header(len: usize, parts: impl IntoIterator<Item: AsRef<[u8]>>, out: &mut BytesMut) {
    let len = u32::try_from(len).expect("limits are far below 4 GiB");
    out.put_u32_le(len);
    out.put_u32_le(checksum(len, parts));
}

/// A payload in short parts. A long one so fits into the gaps of the memory, and is freed while it is sent.
#[derive(Debug, Default)]
pub(crate) struct Payload {
    /// Invariant: each has [`PART_LEN`] bytes.
    full: VecDeque<Vec<u8>>,
    /// Invariant: its capacity is at most [`PART_LEN`].
    last: Vec<u8>,
}

impl Payload {
    pub(crate) fn of(value: &impl Encode<()>) -> Self {
        let mut payload = Self { last: Vec::with_capacity(512), ..Self::default() };
        minicbor::encode(value, &mut payload).expect("writing to memory does not fail");
        payload
    }

    /// The number of bytes that are left.
    pub(crate) fn len(&self) -> usize {
        self.full.len() * PART_LEN + self.last.len()
    }

    /// Moves the whole frame to `out`.
    pub(crate) fn put(&mut self, out: &mut BytesMut) {
        out.reserve(HEADER_LEN + self.len());
        self.put_header(out);
        while !self.put_part(out) {}
    }

    /// Appends the header of the frame. The [parts](Self::put_part) must follow it.
    pub(crate) fn put_header(&self, out: &mut BytesMut) {
        put_header(self.len(), self.full.iter().chain([&self.last]), out);
    }

    /// Moves the next part to `out`. Returns whether it was the last one.
    pub(crate) fn put_part(&mut self, out: &mut BytesMut) -> bool {
        out.put_slice(&self.full.pop_front().unwrap_or_else(|| std::mem::take(&mut self.last)));
        self.len() == 0
    }

    /// Appends bytes that the last part has no room for.
    #[inline(never)]
    fn grow(&mut self, mut bytes: &[u8]) {
        // A long body would otherwise fill its part exactly, and the fields after it would double that.
        let capacity = (self.last.len() + bytes.len() + 512).max(2 * self.last.len());
        self.last.reserve_exact(capacity.min(PART_LEN) - self.last.len());
        while let Some(part) = bytes.split_off(..PART_LEN - self.last.len()) {
            self.last.extend_from_slice(part);
            self.full.push_back(std::mem::replace(&mut self.last, Vec::with_capacity(PART_LEN)));
        }
        self.last.extend_from_slice(bytes);
    }
}

impl Write for Payload {
    type Error = !;

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> Result<(), !> {
        if bytes.len() < self.last.capacity().wrapping_sub(self.last.len()) {
            self.last.extend_from_slice(bytes);
        } else {
            self.grow(bytes);
        }
        Ok(())
    }
}

/// Removes the first frame from `buffer`, and returns its payload. Returns `None` if the frame is not
/// complete yet.
///
/// # Errors
///
/// The buffer does not start with a valid frame whose payload has at most `len_max` bytes.
pub fn take(buffer: &mut BytesMut, len_max: usize) -> Result<Option<Bytes>, FrameError> {
    let Some((head, _)) = buffer.split_first_chunk::<HEADER_LEN>() else { return Ok(None) };
    let mut head = &head[..];
    let (len, crc) = (head.get_u32_le(), head.get_u32_le());
    if usize::try_from(len).map_or(true, |it| len_max < it) {
        return Err(FrameError::TooLong { len, len_max });
    }
    let end = HEADER_LEN + len as usize;
    if buffer.len() < end {
        return Ok(None);
    }
    let payload = buffer.split_to(end).freeze().slice(HEADER_LEN..);
    if crc == checksum(len, [&payload]) { Ok(Some(payload)) } else { Err(FrameError::Checksum) }
}

/// Reads one frame. `buffer` has the bytes that were read before, and keeps those after the frame.
pub(crate) async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    len_max: usize,
) -> io::Result<Bytes> {
    loop {
        if let Some(payload) = take(buffer, len_max).map_err(io::Error::other)? {
            return Ok(payload);
        }
        if stream.read_buf(buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

/// Sends one frame.
pub(crate) async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    payload: &[u8],
) -> io::Result<()> {
    let mut frame = BytesMut::new();
    put(payload, &mut frame);
    stream.write_all(&frame).await?;
    stream.flush().await
}

/// Returns the length of the payload of the first frame in `buffer`, if the length has arrived.
pub fn announced_len(buffer: &[u8]) -> Option<usize> {
    let (len, _) = buffer.split_first_chunk::<4>()?;
    usize::try_from(u32::from_le_bytes(*len)).ok()
}

fn checksum(len: u32, parts: impl IntoIterator<Item: AsRef<[u8]>>) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&len.to_le_bytes());
    parts.into_iter().for_each(|it| hasher.update(it.as_ref()));
    hasher.finalize()
}

/// The number of bytes before a payload.
pub const HEADER_LEN: usize = 8;

const PART_LEN: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LEN_MAX: usize = 1_000;

    fn framed(payloads: &[Vec<u8>]) -> BytesMut {
        let mut out = BytesMut::new();
        payloads.iter().for_each(|it| put(it, &mut out));
        out
    }

    #[test]
    fn a_payload_in_parts_gives_the_same_frame_as_a_whole_one() {
        for len in [0, 9, PART_LEN - 6, PART_LEN - 5, PART_LEN - 4, 3 * PART_LEN] {
            let value = ("x".repeat(len), 7_u8);
            let (mut payload, mut out) = (Payload::of(&value), BytesMut::new());
            payload.put_header(&mut out);
            while !payload.put_part(&mut out) {}
            assert_eq!(out, framed(&[tribune_base::cbor::encode(&value).into()]), "{len}");
        }
    }

    proptest! {
        #[test]
        fn payloads_are_read_in_order_however_tcp_splits_the_stream(
            payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..50), 0..9),
            cut in 1..60_usize,
        ) {
            let (mut buffer, mut found) = (BytesMut::new(), Vec::new());
            for piece in framed(&payloads).chunks(cut) {
                buffer.put_slice(piece);
                while let Some(payload) = take(&mut buffer, LEN_MAX).unwrap() {
                    found.push(payload.to_vec());
                }
            }
            prop_assert_eq!(found, payloads);
            prop_assert!(buffer.is_empty());
        }

        #[test]
        fn arbitrary_bytes_never_cause_a_panic(bytes: Vec<u8>) {
            let mut buffer = BytesMut::from(&bytes[..]);
            while let Ok(Some(_)) = take(&mut buffer, LEN_MAX) {}
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let whole = framed(&[b"payload".to_vec()]);
        for bit in 0..whole.len() * 8 {
            let mut flipped = whole.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(!matches!(take(&mut flipped, LEN_MAX), Ok(Some(_))), "bit {bit}");
        }
    }

    #[test]
    fn zeros_are_not_a_valid_frame() {
        let mut zeros = BytesMut::zeroed(64);
        assert_eq!(take(&mut zeros, LEN_MAX), Err(FrameError::Checksum));
    }

    #[test]
    fn a_frame_that_is_too_long_is_refused_before_memory_is_allocated() {
        let mut buffer = BytesMut::from(&b"\xff\xff\xff\x7f\0\0\0\0"[..]);
        let capacity = buffer.capacity();
        let error = FrameError::TooLong { len: 0x7fff_ffff, len_max: LEN_MAX };
        assert_eq!(take(&mut buffer, LEN_MAX), Err(error));
        assert_eq!(buffer.capacity(), capacity);
    }
}
