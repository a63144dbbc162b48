//! The heads and bodies of the requests on one connection. A body does not depend on the pieces in which it arrives.
//! The first byte of the input is the length of a piece.
#![cfg_attr(fuzzing, no_main)]

use bytes::BytesMut;
use tribune_fuzz::fuzz_target;

#[allow(dead_code)] // The server uses more of it.
#[path = "../../io/src/edge/http/framing.rs"]
mod framing;
#[allow(dead_code)] // The same.
#[path = "../../io/src/edge/http/head.rs"]
mod head;

fuzz_target!(|input: &[u8]| {
    let Some((len, mut bytes)) = input.split_first() else { return };
    while let Some(end) = memchr::memmem::find(bytes, b"\r\n\r\n") {
        let ((lines, rest), mut head) = (bytes.split_at(end + 4), head::Head::default());
        let Ok(()) = head.parse(lines) else { return };
        let whole = body(head.framing, rest, input.len());
        assert_eq!(body(head.framing, rest, 1 + usize::from(*len)), whole);
        let Some((_, end)) = whole else { return };
        bytes = &rest[end..];
    }
});

/// The body at the start of `bytes`, and its end. `None`: it is malformed or incomplete.
fn body(mut framing: framing::Framing, bytes: &[u8], len: usize) -> Option<(Vec<u8>, usize)> {
    let (mut body, mut input, mut pieces) = (Vec::new(), BytesMut::new(), bytes.chunks(len));
    while !framing.has_ended() {
        input.extend_from_slice(pieces.next()?);
        while let Some(part) = framing.take_part(&mut input).ok()? {
            body.extend_from_slice(&part);
        }
    }
    Some((body, bytes.len() - input.len() - pieces.flatten().count()))
}
