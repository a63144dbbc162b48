//! Filters, with their regular expressions. For each kind of row, a filter and its negation divide the rows
//! between them.
#![cfg_attr(fuzzing, no_main)]

use serde_json::Value;
use tribune_api::filter::Filter;
use tribune_api::http::Method::Get;
use tribune_fuzz::{Api, escaped, fuzz_target};

fuzz_target!(|text: &str| {
    if Filter::parse(text).is_err() {
        return;
    }
    let mut api = Api::with_catalog();
    for path in PATHS {
        let mut count = |filter: &str| {
            let (status, body) = api.call(Get, &format!("{path}?filter={}", escaped(filter)), "");
            (status == 200).then(|| serde_json::from_slice::<Vec<Value>>(&body).unwrap().len())
        };
        if let Some((some, others)) = count(text).zip(count(&format!("not ({text})"))) {
            assert_eq!(Some(some + others), count(""), "{path}");
        }
    }
});

const PATHS: [&str; 4] = [
    "/v1/catalog/nodes",
    "/v1/catalog/service/db",
    "/v1/health/service/db",
    "/v1/health/state/any",
];
