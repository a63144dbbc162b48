//! The state on which the benchmarks work. It is built from requests, so its rows are like those of a real agent.

use divan::Bencher;
use serde_json::{Value, json};
use tribune_api::coordinate::Coordinates;
use tribune_api::http::{Method, Request};
use tribune_api::plan::{Caller, Context, Plan, plan};
use tribune_state::{Applied, Entry, Store};

/// An unoptimised build only checks that the benchmarks work.
pub(crate) const KEY_COUNT: usize = if cfg!(debug_assertions) { 1_000 } else { 100_000 };
pub(crate) const INSTANCE_COUNT: usize = 100;

/// Returns a store with keys in folders of 100, and the instances of the service `web`.
pub(crate) fn store() -> Store {
    let mut store = Store::default();
    let instances = (0..INSTANCE_COUNT).map(|it| register(it, "passing"));
    for entry in instances.chain((0..KEY_COUNT).map(|it| put(&key(it), 0))) {
        apply(&mut store, &entry);
    }
    store
}

pub(crate) fn apply(store: &mut Store, entry: &Entry) -> Applied {
    store.apply(store.index().next(), entry)
}

/// Consecutive numbers give keys that are far apart.
pub(crate) fn key(number: usize) -> String {
    let position = number * 7_919 % KEY_COUNT;
    format!("app/{}/{}", position / 100, position % 100)
}

/// Returns the write of a value of 128 bytes.
pub(crate) fn put(key: &str, value: usize) -> Entry {
    write(&format!("/v1/kv/{key}"), format!("{value:0128}"))
}

pub(crate) fn register(number: usize, status: &str) -> Entry {
    let meta = json!({ "zone": format!("z{}", number % 10) });
    let body = json!({
        "Node": format!("n{number}"),
        "Address": format!("10.0.0.{number}"),
        "Service": { "Service": "web", "Port": 80, "Tags": ["http", "v2"], "Meta": meta },
        "Check": { "Name": "http", "ServiceID": "web", "Status": status },
    });
    write("/v1/catalog/register", body.to_string())
}

/// Measures the answer to a GET request, after checking its number of rows.
pub(crate) fn bench_read(bencher: Bencher<'_, '_>, path: &str, query: &str, row_count: usize) {
    let Plan::Read(read) = parse(Method::Get, path, query, String::new()) else {
        panic!("{path} is no read")
    };
    let (state, coordinates, context) = (store().snapshot(), Coordinates::default(), context());
    let answer = || read.query.evaluate(state.all(), &coordinates, &context, read.pretty);
    assert_eq!(serde_json::from_slice::<Vec<Value>>(&answer().body).unwrap().len(), row_count);
    bencher.bench_local(answer);
}

fn write(path: &str, body: String) -> Entry {
    let Plan::Write(write) = parse(Method::Put, path, "", body) else {
        panic!("{path} is no write")
    };
    write.entry
}

fn parse(method: Method, path: &str, query: &str, body: String) -> Plan {
    plan(&Request::new(method, path, query, body.into()), &Caller::UNRESTRICTED, &context())
}

fn context() -> Context {
    Context::new("dc1", "n1")
}
