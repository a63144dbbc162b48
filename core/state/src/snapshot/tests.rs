use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::Command;
use crate::kv;
use crate::script::entry;
use crate::store::Store;

fn many_keys(count: u32) -> Store {
    let mut store = Store::default();
    for n in 0..count {
        let key = Bytes::from(format!("key/{n}"));
        let value = Bytes::from(vec![n as u8; 256]);
        store.next(Command::from(kv::Command::Set { key, value, flags: u64::from(n % 3) }));
    }
    store
}

proptest! {
    #[test]
    fn a_restored_store_equals_the_saved_one(entries in prop::collection::vec(entry(), 0..40)) {
        let mut store = Store::default();
        entries.iter().for_each(|it| _ = store.next(it));
        let mut restored = Store::restore(store.view().to_chunks()).unwrap();
        prop_assert_eq!(&restored, &store);
        prop_assert_eq!(restored.view().digest(), store.view().digest());

        // Further entries have the same effects on both.
        for entry in &entries {
            prop_assert_eq!(restored.next(entry), store.next(entry));
        }
        prop_assert_eq!(&restored, &store);
    }

    #[test]
    fn restoring_never_panics(chunks: Vec<Vec<u8>>) {
        let _ = Store::restore(chunks.into_iter().map(Bytes::from));
    }

    #[test]
    fn a_damaged_snapshot_is_an_error_or_consistent(
        entries in prop::collection::vec(entry(), 0..20),
        at: prop::sample::Index,
        byte: u8,
    ) {
        let mut store = Store::default();
        entries.iter().for_each(|it| _ = store.next(it));
        let mut bytes = store.view().to_chunks().into_iter().flatten().collect::<Vec<u8>>();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(restored) = Store::restore([bytes.into()]) {
            prop_assert_eq!(restored.view().check_integrity(), Ok(()));
        }
    }

    #[test]
    fn a_part_of_a_snapshot_is_an_error(
        entries in prop::collection::vec(entry(), 0..20),
        cut: prop::sample::Index,
    ) {
        let mut store = Store::default();
        entries.iter().for_each(|it| _ = store.next(it));
        let bytes = store.view().to_chunks().into_iter().flatten().collect::<Bytes>();
        let part = bytes.slice(..cut.index(bytes.len()));
        prop_assert!(Store::restore([part]).is_err());
    }
}

#[test]
fn chunks_are_bounded_and_none_may_be_missing() {
    let store = many_keys(2_000);
    let chunks = store.view().to_chunks();
    assert!(chunks.iter().all(|it| it.len() < 66 << 10));
    assert_eq!(chunks.len(), 9);
    assert_eq!(Store::restore(chunks.clone()), Ok(store));

    let mut fewer = chunks;
    fewer.remove(4);
    let error = Err(RestoreError::Inconsistent("records are missing"));
    assert_eq!(Store::restore(fewer), error);
}

#[test]
fn saving_ends_at_the_first_error() {
    let mut calls = 0;
    let result = many_keys(2_000).view().save(|_| {
        calls += 1;
        if calls == 3 { Err("disk full") } else { Ok(()) }
    });
    assert_eq!((result, calls), (Err("disk full"), 3));
}

#[test]
fn a_snapshot_of_a_later_release_is_an_error() {
    let restore = |values: &[&[u8]]| Store::restore([values.concat().into()]);
    let header = &[&[0x84, 1, 7, 0x80 + 16][..], &[0; 17]].concat()[..];
    assert_eq!(restore(&[header, &[0]]).map(|it| it.index()), Ok(Index(7)));
    assert_eq!(restore(&[&[0x84, 9], &header[2..]]), Err(RestoreError::Version { version: 9 }));
    let unknown_table: &[u8] = &[0x82, 23, 0x80];
    let error = restore(&[header, unknown_table, &[1]]);
    assert!(matches!(error, Err(RestoreError::Malformed(_))), "{error:?}");
    assert_eq!(
        restore(&[header, &[0], &[0]]),
        Err(RestoreError::Inconsistent("values after the end"))
    );
}
