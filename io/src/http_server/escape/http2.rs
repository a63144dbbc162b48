//! Finds the targets of HTTP/2: the field `:path` in each HEADERS frame (RFC 9113, section 6.2, and RFC 7541).
//!
//! A target that does not fit into that frame stays as it is.

use std::borrow::Cow;

use httlib_huffman::DecoderSpeed;

use super::{Escaper, NextHead, escaped};

pub(crate) struct Http2Escaper {
    /// The bytes to pass over before the next frame.
    opaque: usize,
    /// Whether a head ends after them.
    ends_head: bool,
    /// The beginning of the next frame. Only a HEADERS frame is collected beyond its header.
    frame: Vec<u8>,
    head: NextHead,
}

impl Default for Http2Escaper {
    /// The preface has the timeout of a head.
    fn default() -> Self {
        Self {
            opaque: PREFACE_LEN,
            ends_head: true,
            frame: Vec::new(),
            head: NextHead { number: 0, len: PREFACE_LEN },
        }
    }
}

impl Escaper for Http2Escaper {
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
            out.extend(with_escaped_path(&frame, flags).unwrap_or(frame));
            (self.opaque, self.ends_head) = (len - wanted, is_head && flags & END_HEADERS != 0);
        }
        out.into()
    }

    fn head(&self) -> NextHead {
        self.head
    }
}

/// `None`: the frame stays as it is.
fn with_escaped_path(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let mut rest = frame.get(HEADER_LEN..)?;
    let padding = if flags & PADDED == 0 { 0 } else { usize::from(*rest.split_off_first()?) };
    rest = rest.get(if flags & PRIORITY == 0 { 0 } else { 5 }..)?;
    skip_to_path(&mut rest)?;
    let start = frame.len() - rest.len();
    let path = escaped(&decoded_string(&mut rest)?)?;
    let mut new = [&frame[..start], &encoded_len(path.len()), &path, rest].concat();
    let len = (new.len() - HEADER_LEN) as u32;
    new[..3].copy_from_slice(&len.to_be_bytes()[1..]);
    (padding <= rest.len() && new.len() <= FRAME_LEN_MAX).then_some(new)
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

const PREFACE_LEN: usize = 24;
const HEADER_LEN: usize = 9;
const FRAME_LEN_MAX: usize = HEADER_LEN + (16 << 10);

const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;
