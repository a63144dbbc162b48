//! Snapshot files and encrypted gossip. The input is damage to a valid one, which is then refused or has the same
//! content.
#![cfg_attr(fuzzing, no_main)]

use tribune_base::id::{Index, LogId, Term};
use tribune_fuzz::{Edit, edit, fuzz_target};
use tribune_io::disk::snapshot;
use tribune_io::gossip::{self, Key, Keyring};

fuzz_target!(|edits: Vec<Edit<'_>>| {
    let (last, chunks) = (LogId::new(Term(2), Index(3)), [&b"one"[..], b"two"]);
    let file = snapshot::to_bytes(b"meta", last, |write| chunks.into_iter().try_for_each(write));
    if let Ok((meta, read)) = snapshot::from_bytes(edit(file.into(), &edits).into(), last) {
        assert!(meta == "meta" && read == chunks);
    }
    let keyring = Keyring::new(Key::new(&[1; 32]).unwrap());
    let sealed = gossip::seal(&keyring, [2; gossip::NONCE_LEN], b"pool", b"plain");
    if let Ok(plain) = gossip::open(&keyring, b"pool", &edit(sealed.into(), &edits)) {
        assert_eq!(plain, "plain");
    }
});
