//! Finds the targets of HTTP/2: the field `:path` in each HEADERS frame (RFC 9113, section 6.2, and RFC 7541).
//!
//! A target that does not fit into that frame stays as it is.
//!
//! An escaped target takes more room in the dynamic table than its client counts, so hyper would forget entries that the
//! client still uses. Clients are therefore told to use no table. Go before 1.20 ignores that, so hyper's table is also
//! enlarged to hold all that such a client's does.

use std::borrow::Cow;
use std::ops::Range;

use httlib_huffman::DecoderSpeed;

use super::{Escaper, NextHead, Probe, escaped};

pub(crate) struct Http2Escaper {
    /// The bytes to pass over before the next frame.
    opaque: usize,
    /// Whether a head ends after them.
    ends_head: bool,
    /// The beginning of the next frame. Only a HEADERS frame is collected beyond its header.
    frame: Vec<u8>,
    head: NextHead,
    /// Whether the client has confirmed hyper's settings, and the table has not been enlarged since.
    may_enlarge_table: bool,
}

impl Default for Http2Escaper {
    /// The preface has the timeout of a head.
    fn default() -> Self {
        Self {
            opaque: PREFACE_LEN,
            ends_head: true,
            frame: Vec::new(),
            head: NextHead { number: 0, len: PREFACE_LEN },
            may_enlarge_table: false,
        }
    }
}

impl Escaper for Http2Escaper {
    /// The value of the first setting in hyper's first frame, which is the size of the table.
    const ZEROED: Range<usize> = HEADER_LEN + 2..HEADER_LEN + 6;

    /// A PING frame (RFC 9113, section 6.7).
    const PROBE: Probe = Probe::Input(b"\0\0\x08\x06\0\0\0\0\0tribune?");

    fn escape<'a>(&mut self, mut bytes: &'a [u8]) -> Cow<'a, [u8]> {
        let mut out = Vec::with_capacity(bytes.len());
        let mut take = |len: usize| bytes.split_off(..len.min(bytes.len())).unwrap_or_default();
        loop {
            let passed = take(self.opaque);
            out.extend_from_slice(passed);
            self.opaque -= passed.len();
            if self.opaque == 0 && std::mem::take(&mut self.ends_head) {
                self.head.complete();
            }
            let is_new = self.frame.len() < HEADER_LEN;
            self.frame.extend_from_slice(take(HEADER_LEN.saturating_sub(self.frame.len())));
            let Some(&[a, b, c, kind, flags, ..]) = self.frame.first_chunk::<HEADER_LEN>() else {
                break;
            };
            let len = HEADER_LEN + u32::from_be_bytes([0, a, b, c]) as usize;
            let is_head = matches!(kind, HEADERS | CONTINUATION) && len <= FRAME_LEN_MAX;
            self.head.len += if is_head && is_new { len } else { 0 };
            let wanted = if is_head && kind == HEADERS { len } else { HEADER_LEN };
            self.frame.extend_from_slice(take(wanted - self.frame.len()));
            if self.frame.len() < wanted {
                break;
            }
            let frame = std::mem::take(&mut self.frame);
            let mut frame = with_escaped_path(&frame, flags).unwrap_or(frame);
            self.may_enlarge_table |= kind == SETTINGS && flags & ACK != 0;
            if self.may_enlarge_table
                && let Some(longer) = with_table_update(&frame, flags)
            {
                (frame, self.may_enlarge_table) = (longer, false);
            }
            out.extend(frame);
            (self.opaque, self.ends_head) = (len - wanted, is_head && flags & END_HEADERS != 0);
        }
        out.into()
    }

    fn head(&self) -> NextHead {
        self.head
    }

    fn is_within_request(&self) -> bool {
        self.head.len != 0 || self.opaque != 0 || !self.frame.is_empty()
    }
}

/// `None`: the frame stays as it is.
fn with_escaped_path(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let (mut rest, padding) = fields(frame, flags)?;
    skip_to_path(&mut rest)?;
    let start = frame.len() - rest.len();
    let path = escaped(&decoded_string(&mut rest)?)?;
    joined(&[&frame[..start], &encoded_len(path.len()), &path, rest])
        .filter(|_| padding <= rest.len())
}

/// Puts the instruction to enlarge the table before the fields. `None`: the frame has none, or no room.
fn with_table_update(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let (rest, _) = fields(frame, flags).filter(|it| it.1 < it.0.len())?;
    let excess = TABLE_LEN - 0x1f;
    let update = [0x3f, excess as u8 | 0x80, (excess >> 7) as u8];
    joined(&[&frame[..frame.len() - rest.len()], &update, rest])
}

/// The end of a HEADERS frame from its first field on, and the length of the padding in that.
fn fields(frame: &[u8], flags: u8) -> Option<(&[u8], usize)> {
    let mut rest = frame.get(HEADER_LEN..)?;
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*rest.split_off_first()?) };
    Some((rest.get(if flags & PRIORITY == 0 { 0 } else { 5 }..)?, padding))
}

/// A frame of these parts, with its new length. `None`: it is too long.
fn joined(parts: &[&[u8]]) -> Option<Vec<u8>> {
    let mut frame = parts.concat();
    let len = (frame.len() - HEADER_LEN) as u32;
    frame[..3].copy_from_slice(&len.to_be_bytes()[1..]);
    (frame.len() <= FRAME_LEN_MAX).then_some(frame)
}

/// Takes all bytes before the value of `:path`.
fn skip_to_path(fields: &mut &[u8]) -> Option<()> {
    loop {
        let (bits, is_literal) = match fields.first()? {
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            // A new size of the table.
            0x20..0x40 => (5, false),
            ..0x20 => (4, true),
        };
        match integer(fields, bits)? {
            _ if !is_literal => {}
            // The entries for `:path` in the static table.
            4 | 5 => return Some(()),
            0 if *decoded_string(fields)? == *b":path" => return Some(()),
            _ => _ = string(fields)?,
        }
    }
}

/// Takes an integer that begins with the lowest `bits` of a byte.
fn integer(bytes: &mut &[u8], bits: u32) -> Option<usize> {
    let full = (1 << bits) - 1;
    let mut value = usize::from(*bytes.split_off_first()?) & full;
    if value < full {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = *bytes.split_off_first()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

fn string<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = integer(bytes, 7)?;
    bytes.split_off(..len)
}

fn decoded_string<'a>(bytes: &mut &'a [u8]) -> Option<Cow<'a, [u8]>> {
    let (is_plain, string) = (*bytes.first()? < 0x80, string(bytes)?);
    if is_plain {
        return Some(string.into());
    }
    let mut plain = Vec::with_capacity(2 * string.len());
    httlib_huffman::decode(string, &mut plain, DecoderSpeed::FourBits).ok()?;
    Some(plain.into())
}

/// The length of a plain string that fits into a frame.
fn encoded_len(len: usize) -> Vec<u8> {
    len.checked_sub(0x7f)
        .map_or_else(|| vec![len as u8], |it| vec![0x7f, it as u8 | 0x80, (it >> 7) as u8])
}

/// The default size of a table, times the most by which escaping lengthens an entry.
pub(crate) const TABLE_LEN: u32 = 3 * 4_096;

const PREFACE_LEN: usize = 24;
const HEADER_LEN: usize = 9;
const FRAME_LEN_MAX: usize = HEADER_LEN + (16 << 10);

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;

const ACK: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
