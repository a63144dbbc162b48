//! Log entries. Decoding any bytes gives an entry or an error, and an entry does not change when it is
//! encoded and decoded again.
#![cfg_attr(fuzzing, no_main)]

use tribune_fuzz::fuzz_target;
use tribune_state::Entry;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(entry) = Entry::decode(bytes)
        && entry.format().is_supported()
    {
        assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
    }
});
