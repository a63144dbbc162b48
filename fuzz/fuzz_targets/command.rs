//! Log entries. Decoding any bytes gives an entry or an error, and an entry does not change when it is
//! encoded and decoded again, in any format. Neither does its mark.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_state::Format;
use tribune_state::entry::Envelope;

fuzz_target!(|bytes: &[u8]| {
    if let Ok((Envelope { mark, .. }, entry)) = Envelope::decode(bytes)
        && entry.format().is_supported()
    {
        let oldest = Envelope { format: entry.format(), mark: None };
        for envelope in [oldest, Envelope { format: Format::NEWEST, mark }] {
            assert_eq!(Envelope::decode(&envelope.encode(&entry)), Ok((envelope, entry.clone())));
        }
    }
});
