//! The search for request lines among the bytes of a connection. Its result does not depend on the pieces in which
//! they arrive. The first byte of the input is the length of a piece.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_io::http::HEAD_LEN;

#[path = "../../io/src/edge/http/framing.rs"]
mod framing;

fuzz_target!(|input: &[u8]| {
    let Some((len, bytes)) = input.split_first() else { return };
    let found = |len: usize| {
        let (mut framing, mut found) = (framing::Framing::default(), Vec::new());
        for (n, piece) in bytes.chunks(len).enumerate() {
            framing.advance(piece, |line| found.extend(line.map(|at| n * len + at)));
        }
        found
    };
    assert_eq!(found(1 + usize::from(*len)), found(input.len()));
});
