//! Applying log entries, and looking up rows.

use divan::Bencher;

use crate::data::{self, INSTANCE_COUNT, apply, key};

#[divan::bench]
fn get_key(bencher: Bencher<'_, '_>) {
    let (state, mut keys) = (data::store().snapshot(), (0..).map(key));
    bencher
        .with_inputs(|| keys.next().unwrap())
        .bench_local_refs(|key| state.all().kv_get(key.as_bytes()).1.unwrap().modify());
}

/// While a reader has a snapshot, a write copies the path to its key.
#[divan::bench(args = ["alone", "with_reader"])]
fn put_key(bencher: Bencher<'_, '_>, case: &str) {
    let (mut store, mut entries) = (data::store(), (1..).map(|it| data::put(&key(it), it)));
    let has_reader = case == "with_reader";
    bencher.with_inputs(|| entries.next().unwrap()).bench_local_refs(|entry| {
        let _snapshot = has_reader.then(|| store.snapshot());
        apply(&mut store, entry)
    });
}

#[divan::bench]
fn change_health(bencher: Bencher<'_, '_>) {
    let statuses = ["critical", "passing"].into_iter().cycle();
    let mut entries =
        statuses.flat_map(|status| (0..INSTANCE_COUNT).map(move |it| data::register(it, status)));
    let mut store = data::store();
    bencher
        .with_inputs(|| entries.next().unwrap())
        .bench_local_refs(|entry| apply(&mut store, entry));
}
