//! Looking up rows and writing them as JSON, without the cache of answers.

use divan::Bencher;

use crate::data::{INSTANCE_COUNT, bench_read};

#[divan::bench]
fn one_key(bencher: Bencher<'_, '_>) {
    bench_read(bencher, "/v1/kv/app/1/1", "", 1);
}

#[divan::bench]
fn hundred_keys(bencher: Bencher<'_, '_>) {
    bench_read(bencher, "/v1/kv/app/1/", "recurse", 100);
}

#[divan::bench(args = ["passing", "pretty"])]
fn hundred_instances(bencher: Bencher<'_, '_>, query: &str) {
    bench_read(bencher, "/v1/health/service/web", query, INSTANCE_COUNT);
}
