//! Parsing `?filter=`, and answers for which it selects 10 of 100 instances.

use divan::{Bencher, black_box};
use tribune_api::filter::Filter;

use crate::data::bench_read;

#[divan::bench]
fn parse() -> Filter {
    Filter::parse(black_box(
        "Service.Meta.zone == z3 and (v2 in Service.Tags or Service.Port != 80)",
    ))
    .unwrap()
}

#[divan::bench]
fn equality(bencher: Bencher<'_, '_>) {
    bench_read(bencher, "/v1/health/service/web", "filter=Service.Meta.zone+==+z3", 10);
}

#[divan::bench]
fn regular_expression(bencher: Bencher<'_, '_>) {
    bench_read(bencher, "/v1/health/service/web", "filter=Node.Node+matches+`^n3[0-9]$`", 10);
}
