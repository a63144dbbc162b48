//! The binary formats of log entries and snapshots.

use divan::counter::BytesCount;
use divan::{Bencher, black_box};
use tribune_state::{Entry, Store};

use crate::data;

#[divan::bench(args = KINDS)]
fn encode_entry(bencher: Bencher<'_, '_>, kind: &str) {
    let entry = entry(kind);
    bencher.bench_local(|| black_box(&entry).encode());
}

#[divan::bench(args = KINDS)]
fn decode_entry(bencher: Bencher<'_, '_>, kind: &str) {
    let bytes = entry(kind).encode();
    bencher.bench_local(|| Entry::decode(black_box(&bytes)).unwrap());
}

#[divan::bench(sample_count = 10)]
fn save_snapshot(bencher: Bencher<'_, '_>) {
    let state = data::store().snapshot();
    bencher
        .counter(BytesCount::of_slice(&state.to_chunks().concat()))
        .bench_local(|| state.to_chunks());
}

#[divan::bench(sample_count = 10)]
fn restore_snapshot(bencher: Bencher<'_, '_>) {
    let chunks = data::store().snapshot().to_chunks();
    bencher
        .counter(BytesCount::of_slice(&chunks.concat()))
        .bench_local(|| Store::restore(chunks.clone()).unwrap());
}

fn entry(kind: &str) -> Entry {
    if kind == "key" { data::put("app/colour", 1) } else { data::register(1, "passing") }
}

const KINDS: [&str; 2] = ["key", "service"];
