//! Frames of calls between agents. Any bytes are decoded as a preamble and frames, or give an error.
//! Decoded frames do not change when they are encoded and decoded again. The first byte of the input
//! selects whether it has a preamble.
#![cfg_attr(fuzzing, no_main)]

use bytes::BytesMut;
use tribune_base::cbor;
use tribune_core::rpc::Frame;
use tribune_fuzz::fuzz_target;
use tribune_io::frame;
use tribune_io::rpc::Preamble;

fuzz_target!(|bytes: &[u8]| {
    let Some((first, rest)) = bytes.split_first() else { return };
    check(rest);
    let mut buffer = BytesMut::from(rest);
    if first & 1 == 1 {
        let Ok(Some(preamble)) = Preamble::take(&mut buffer) else { return };
        let again = Preamble::take(&mut preamble.encode());
        assert_eq!(again.expect("an encoded preamble is valid"), Some(preamble));
    }
    while let Ok(Some(payload)) = frame::take(&mut buffer, LEN_MAX) {
        let mut framed = BytesMut::new();
        frame::put(&payload, &mut framed);
        assert_eq!(frame::take(&mut framed, LEN_MAX), Ok(Some(payload.clone())));
        check(&payload);
    }
});

fn check(payload: &[u8]) {
    if let Ok(frame) = cbor::decode::<Frame>(payload) {
        assert_eq!(cbor::decode(&cbor::encode(&frame)), Ok(frame));
    }
}

const LEN_MAX: usize = 1 << 16;
