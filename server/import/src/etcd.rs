//! Reads the keys of etcd through the JSON gateway of its API v3, which omits fields with default values.

use hyper::Method;
use serde_json::{Value, json};
use tribune_base::json::items;
use tribune_base::json::{base64, base64_decode};
use tribune_client::command::client::Client;

use super::consul::fails_with;
use super::http;
use super::object::text;
use super::source::{Entry, State};

/// Gets a token for the next requests, which expires after a few minutes. `credentials` is `user:password`.
pub(super) fn log_in(client: &mut Client, credentials: Option<&str>) -> Result<(), String> {
    let Some(credentials) = credentials else { return Ok(()) };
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

/// Reads all pages at the revision of the first one. Begins again if etcd has discarded that revision.
pub(super) fn read_pages(
    prefix: &str,
    mut range: impl FnMut(&Value) -> Result<Value, String>,
) -> Result<Vec<Entry>, String> {
    let (start, end) = bounds(prefix);
    let first = json!({ "key": start, "range_end": end, "limit": 1000 });
    let (mut request, mut entries, mut attempts) = (first.clone(), Vec::new(), 1);
    loop {
        let page = match range(&request) {
            Err(error) if error.contains("has been compacted") && attempts < ATTEMPTS_MAX => {
                (request, entries, attempts) = (first.clone(), Vec::new(), attempts + 1);
                continue;
            }
            page => page?,
        };
        let revision = page["header"].get("revision").ok_or("the answer is not from etcd")?;
        if entries.is_empty() {
            request["revision"] = revision.clone();
        }
        for it in items(&page["kvs"]) {
            let key = base64_decode(text(it, "key")).map_err(|it| it.to_string())?;
            let has_lease = !matches!(text(it, "lease"), "" | "0");
            let state = if has_lease { State::Ephemeral } else { State::Permanent };
            entries.push(Entry { key, value: text(it, "value").to_owned(), state });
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
    let remedy = if reply.status == 404 {
        ". The import needs the JSON gateway of etcd 3.4 or later: set `enable-grpc-gateway: true` in its \
         configuration file"
    } else if fails_with(&reply, "CommonName of client") {
        ". Use a -source-client-cert without a common name (CN), and give user:password as -source-token"
    } else {
        ""
    };
    reply.json().map_err(|it| format!("{path}: {it}{remedy}"))
}

const RANGE: &str = "/v3/kv/range";
const ATTEMPTS_MAX: usize = 10;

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
    let found: Vec<_> =
        entries.iter().map(|it| (&*it.value, it.state == State::Ephemeral)).collect();
    assert_eq!(found, [("MQ==", false), ("", true), ("", false)]);
    assert_eq!(
        requests[2],
        json!({ "key": "L2IA", "range_end": "MA==", "limit": 1000, "revision": "4" })
    );
}

#[test]
fn a_compaction_between_two_pages_begins_the_read_again() {
    let read = |compactions: usize| {
        let mut revision = 0;
        read_pages("/", |request| {
            if request.get("revision").is_none() {
                revision += 1;
                let key = json!({ "key": "L2E=", "value": revision.to_string() });
                Ok(json!({ "header": { "revision": revision }, "kvs": [key], "more": true }))
            } else if revision <= compactions {
                Err("400 (etcdserver: mvcc: required revision has been compacted)".to_owned())
            } else {
                Ok(json!({ "header": { "revision": revision } }))
            }
        })
        .map(|all| all.into_iter().map(|it| it.value).collect::<Vec<_>>())
    };
    assert_eq!(read(2), Ok(vec!["3".to_owned()]));
    assert!(read(usize::MAX).unwrap_err().contains("compacted"));
}
