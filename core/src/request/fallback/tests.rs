//! Tests of the policy with the keys and the terms of `?cached`.

use tribune_api::cached::Key as ReadKey;
use tribune_api::http::{Method, Request};
use tribune_api::plan::Context;
use tribune_base::secret::Secret;

use super::*;
use crate::view::View;

const NODES: &str = "/v1/catalog/nodes";

fn lookup(path: &str, number: u64, token: Option<&str>) -> (ReadKey, Terms) {
    let (query, view) = (format!("cached={number}"), View::new(Context::new("dc1", "c1").into()));
    let request = Request::new(Method::Get, path, &query, Bytes::new());
    let request = Request { token: token.map(Secret), ..request };
    CachedRead::new(&request, "", &view).unwrap().terms().unwrap().unwrap()
}

fn at(second: u64) -> Instant {
    Instant::START + Duration::from_secs(second)
}

/// Each step has its second, the status with which the servers would answer, and the age of the earlier answer that the
/// client gets.
fn check(path: &str, token: Option<&str>, steps: &[(u64, u16, Option<u64>)]) {
    let (mut store, (key, terms)) = (Store::default(), lookup(path, 0, token));
    for &(second, status, age) in steps {
        let (now, response) = (at(second), Response::text(status, "[1]"));
        let earlier = if let Plan::Use(it) = store.plan(now, &key, &terms, false) {
            Some(it)
        } else {
            let verdict = Verdict::of_http(&key, &response, true);
            store.record(&key, now, verdict, &response, usize::MAX);
            store.replacement(now, &key, &terms, verdict, &response)
        };
        assert_eq!(earlier.map(|it| it.age.as_secs()), age, "{status} at {second}");
    }
}

#[test]
fn an_earlier_answer_is_used_while_it_is_fresh_or_the_servers_fail() {
    let calm = [(0, 200, None), (0, 200, Some(0)), (1, 200, None)];
    let outage = [(6, 500, Some(5)), (6, 200, Some(5)), (7, 429, Some(6))];
    check(NODES, None, &[&calm[..], &outage, &[(8, 403, None), (8, 500, None)]].concat());
}

#[test]
fn with_access_control_busy_servers_are_no_outage() {
    check(NODES, Some("a"), &[(0, 200, None), (2, 500, Some(2)), (3, 429, None), (3, 429, None)]);
}

#[test]
fn a_key_is_read_at_the_servers_even_if_they_have_just_failed() {
    check("/v1/kv/a", None, &[(0, 200, None), (2, 500, Some(2)), (2, 200, None)]);
}

/// Records these bodies one after the other, and returns the numbers of those that stay.
fn kept(path: &str, bodies: impl Iterator<Item = Vec<u8>>, len_max: usize) -> Vec<u64> {
    let (mut store, key) = (Store::default(), |n| lookup(path, n, None).0);
    for (n, response) in (0..).zip(bodies.map(|it| Response::text(200, it))) {
        store.record(
            &key(n),
            at(n),
            Verdict::of_http(&key(n), &response, true),
            &response,
            len_max,
        );
        assert!(store.memory_len() <= len_max);
    }
    (0..100).filter(|it| store.contains(&key(*it))).collect()
}

#[test]
fn answers_for_unknown_names_displace_no_other() {
    for (path, empty, full) in [
        ("/v1/health/service/a", "[]", "[{}]"),
        ("/v1/catalog/node/a", "null\n", r#"{"Node":{}}"#),
        (
            "/v1/catalog/node-services/a",
            r#"{"Node":null,"Services":null}"#,
            r#"{"Node":{"ID":""}}"#,
        ),
        ("/v1/connect/intentions/match", r#"{"CreateIndex":[]}"#, r#"{"a":[],"b":[{}]}"#),
        ("/v1/query/a/execute", r#"{"Service":"a","Nodes":[]}"#, r#"{"Nodes":[{}]}"#),
    ] {
        let bodies = (0..100).map(|n| if n % 50 == 0 { full } else { empty }.into());
        assert_eq!(kept(path, bodies.clone(), 3_500), [0, 50, 99], "{path}");
        assert_eq!(kept(path, bodies, 2_500), [0, 50], "{path}");
    }
}

#[test]
fn long_answers_give_way_to_short_ones_and_old_ones_to_new_ones() {
    let bodies = [10, 1 << 20, 1_000, 1 << 20, 1 << 20, 9 << 20].map(|it| vec![0; it]);
    assert_eq!(kept(NODES, bodies.into_iter(), 3 << 20), [0, 2, 3, 4]);
}
