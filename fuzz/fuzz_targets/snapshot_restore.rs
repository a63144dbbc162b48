//! Snapshots. Restoring any bytes gives a state or an error, and the snapshot of a restored state gives the
//! same state again.
#![cfg_attr(fuzzing, no_main)]

use bytes::Bytes;
use tribune_fuzz::fuzz_target;
use tribune_state::Store;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(store) = Store::restore([Bytes::copy_from_slice(bytes)]) {
        let again = Store::restore(store.to_save().to_chunks());
        assert_eq!(again.as_ref(), Ok(&store));
    }
});
