//! Transactions, from the HTTP request to the response. A transaction that fails changes nothing and wakes no
//! query. One that succeeds equals its commands without the transaction. The tables stay consistent.
//!
//! Each line of the input is a transaction. A line that starts with `[` is the body itself. In other lines,
//! three bytes select an operation on a few keys, nodes, services, checks and sessions.
#![cfg_attr(fuzzing, no_main)]

use tribune_api::http::{Method, Request};
use tribune_api::plan::{self, Caller, Context, Plan};
use tribune_base::id::Uuid;
use tribune_fuzz::fuzz_target;
use tribune_state::{Entry, Store};

fuzz_target!(|bytes: &[u8]| {
    let mut store = Store::default();
    for (path, body) in SETUP {
        assert_eq!(put(&mut store, path, body.into()), Some(200));
    }
    for line in bytes.split(|it| *it == b'\n').take(TRANSACTIONS_MAX) {
        let operations: Vec<_> = line.as_chunks().0.iter().map(operation).collect();
        let body = if line.starts_with(b"[") {
            line.to_vec()
        } else {
            format!("[{}]", operations.join(",")).into()
        };
        put(&mut store, "/v1/txn", body);
    }
    assert_eq!(Store::restore(store.view().to_chunks()), Ok(store));
});

/// Executes a request. Returns the status if it needs a log entry.
fn put(store: &mut Store, path: &str, body: Vec<u8>) -> Option<u16> {
    let (request, context) =
        (Request::new(Method::Put, path, "", body.into()), Context::new("dc1", "n0"));
    let plan = plan::plan(&request, &Caller::UNRESTRICTED, &context);
    if let Plan::Read(read) = &plan {
        read.query.evaluate(store.view().all(), &Default::default(), &context, false);
    }
    let Plan::Write(mut write) = plan else { return None };
    let (at, mut expected) = (store.index().next(), Store::from(store.snapshot()));
    write.identify(|| Uuid(at.0.into()));
    let applied = store.apply(at, &write.entry);
    let status = write.answer.response(at, applied.outcomes, false).status;
    let commands = if status == 200 { write.entry.commands } else { Vec::new() };
    assert_eq!(applied.touched, expected.apply(at, &Entry::from(commands)).touched);
    assert_eq!(*store, expected);
    assert_eq!(store.view().check_integrity(), Ok(()));
    Some(status)
}

fn operation(&[kind, row, operand]: &[u8; 3]) -> String {
    let pick = |items: &[&'static str], byte: u8| items[usize::from(byte) % items.len()];
    let (index, value) = (operand % 16, operand / 16);
    let (node, id) = (pick(&["n0", "n1", "N0", "n2"], row), row / 4 % 2);
    let uuid = if row < 64 { String::new() } else { Uuid((row / 64).into()).to_string() };
    let verb = pick(if kind % 4 == 0 { &VERBS } else { &VERBS[..5] }, kind / 4);
    let (table, fields) = match kind % 4 {
        0 => {
            let key = pick(&["a", "a/", "a/b", "b"], row);
            ("KV", format!(r#""Key":"{key}","Flags":{value},"Index":{index},"Session":"{uuid}""#))
        }
        1 => {
            let row = format!(r#""Node":"{node}","ID":"{uuid}","Address":"10.0.0.{value}""#);
            ("Node", format!(r#""Node":{{{row},"ModifyIndex":{index}}}"#))
        }
        2 => {
            let row = format!(r#""ID":"s{id}","Service":"{}""#, pick(&["web", "Web", "db"], value));
            ("Service", format!(r#""Node":"{node}","Service":{{{row},"ModifyIndex":{index}}}"#))
        }
        _ => {
            let (service, status) =
                (pick(&["", "s0", "s1"], value), pick(&["passing", "critical"], value));
            let row = format!(r#""Node":"{node}","CheckID":"c{id}","ServiceID":"{service}""#);
            ("Check", format!(r#""Check":{{{row},"Status":"{status}","ModifyIndex":{index}}}"#))
        }
    };
    format!(r#"{{"{table}":{{"Verb":"{verb}",{fields}}}}}"#)
}

/// A node with a check, and the sessions 2 and 3.
const SETUP: [(&str, &str); 3] = [
    (
        "/v1/catalog/register",
        r#"{"Node":"n0","Address":"a","Check":{"Name":"c0","Status":"passing"}}"#,
    ),
    ("/v1/session/create", r#"{"NodeChecks":["c0"]}"#),
    ("/v1/session/create", r#"{"NodeChecks":[],"Behavior":"delete","LockDelay":"0s"}"#),
];

/// The verbs for keys. The catalog has the first five.
const VERBS: [&str; 13] = [
    "set",
    "cas",
    "get",
    "delete",
    "delete-cas",
    "delete-tree",
    "get-tree",
    "get-or-empty",
    "lock",
    "unlock",
    "check-index",
    "check-session",
    "check-not-exists",
];

const TRANSACTIONS_MAX: usize = 12;
