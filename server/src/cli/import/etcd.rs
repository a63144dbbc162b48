//! Reads the keys of etcd through the JSON gateway of its API v3, which omits fields with default values.

use hyper::Method;
use serde_json::{Value, json};
use tribune_base::json::{base64, base64_decode};

use super::http;
use super::object::{items, text};
use super::source::Entry;
use crate::cli::client::Client;

/// Gets a token for the next requests. `credentials` is `user:password`.
pub(super) fn log_in(client: &mut Client, credentials: &str) -> Result<(), String> {
    let (name, password) =
        credentials.split_once(':').ok_or("the token for etcd must be user:password")?;
    client.api.headers.clear();
    let answer =
        post(client, "/v3/auth/authenticate", &json!({ "name": name, "password": password }))?;
    client.api.headers.push(("Authorization", text(&answer, "token").to_owned()));
    Ok(())
}

pub(super) fn revision(client: &Client, prefix: &str) -> Result<String, String> {
    let answer = post(client, RANGE, &json!({ "key": bounds(prefix).0 }))?;
    Ok(text(&answer["header"], "revision").to_owned())
}

pub(super) fn read(client: &Client, prefix: &str) -> Result<Vec<Entry>, String> {
    read_pages(prefix, |request| post(client, RANGE, request))
}

/// Reads all pages at the revision of the first one.
fn read_pages(
    prefix: &str,
    mut range: impl FnMut(&Value) -> Result<Value, String>,
) -> Result<Vec<Entry>, String> {
    let (start, end) = bounds(prefix);
    let mut request = json!({ "key": start, "range_end": end, "limit": 1000 });
    let mut entries = Vec::new();
    loop {
        let page = range(&request)?;
        let revision = page["header"].get("revision").ok_or("the answer is not from etcd")?;
        if entries.is_empty() {
            request["revision"] = revision.clone();
        }
        for it in items(&page["kvs"]) {
            let key = base64_decode(text(it, "key")).map_err(|it| it.to_string())?;
            let is_ephemeral = !matches!(text(it, "lease"), "" | "0");
            entries.push(Entry { key, value: text(it, "value").to_owned(), is_ephemeral });
        }
        let Some(last) = entries.last().filter(|_| page["more"] == true) else {
            return Ok(entries);
        };
        request["key"] = base64(&[&last.key[..], &[0]].concat()).into();
    }
}

/// The range of the keys with `prefix`. A zero byte means no bound.
fn bounds(prefix: &str) -> (String, String) {
    match prefix.as_bytes() {
        [] => (base64(&[0]), base64(&[0])),
        // UTF-8 has no byte 255.
        all @ [rest @ .., last] => (base64(all), base64(&[rest, &[last + 1]].concat())),
    }
}

fn post(client: &Client, path: &str, body: &Value) -> Result<Value, String> {
    let reply = http::send(client, &Method::POST, path, &[], body.to_string().into())?;
    reply.json().map_err(|it| format!("{path}: {it}"))
}

const RANGE: &str = "/v3/kv/range";

#[test]
fn each_page_continues_after_the_last_key_at_the_first_revision() {
    let pages = [
        r#"{"header":{"revision":"4"},"kvs":[{"key":"L2E=","value":"MQ=="}],"more":true}"#,
        r#"{"header":{"revision":"5"},"kvs":[{"key":"L2I=","lease":"7587"}],"more":true}"#,
        r#"{"header":{"revision":"6"},"kvs":[{"key":"L2M="}]}"#,
    ];
    let mut requests = Vec::new();
    let entries = read_pages("/", |request| {
        requests.push(request.clone());
        Ok(pages[requests.len() - 1].parse().unwrap())
    })
    .unwrap();
    let found: Vec<_> = entries.iter().map(|it| (&*it.value, it.is_ephemeral)).collect();
    assert_eq!(found, [("MQ==", false), ("", true), ("", false)]);
    assert_eq!(
        requests[2],
        json!({ "key": "L2IA", "range_end": "MA==", "limit": 1000, "revision": "4" })
    );
}
