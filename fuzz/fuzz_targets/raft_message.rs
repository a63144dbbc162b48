//! Raft messages. Decoding any bytes gives a message or an error, and a message does not change when it is
//! encoded and decoded again.
#![cfg_attr(fuzzing, no_main)]

use tribune_base::cbor;
use tribune_fuzz::fuzz_target;
use tribune_raft::Message;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(message) = cbor::decode::<Message>(bytes) {
        assert_eq!(cbor::decode(&cbor::encode(&message)), Ok(message));
    }
});
