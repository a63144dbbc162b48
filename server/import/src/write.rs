//! Sends changes to the target. Keys, the catalog and configuration entries are written only if they still have
//! the index that was read. The other endpoints have no such condition.

use hyper::Method;
use indicatif::ProgressBar;
use serde_json::{Value, json};
use tribune_base::json::base64_decode;
use tribune_base::json::items;
use tribune_client::command::client::{Client, Reply};

use super::consul::{self, fails_with};
use super::journal::Journal;
use super::object::{Kind, Omission, Part, is_mirrored, text};
use super::plan::{Change, LACKS_PARENT, Plan};
use super::{batch, canonical, http};

/// Executes `plan`. Changes that the target refuses move to its omissions.
pub(super) fn apply(
    client: &Client,
    plan: &mut Plan<'_>,
    journal: &mut Journal,
    bar: &ProgressBar,
) -> Result<(), String> {
    record_done(journal, &plan.settled)?;
    journal.record(plan.changes.iter().map(|it| (it.id, announced(*it, journal))).collect())?;
    journal.flush()?;
    let mut changes = std::mem::take(&mut plan.changes);
    batch::sort(&mut changes);
    let (mut pending, mut failures) = (batch::all(&changes), Vec::new());
    pending.reverse();
    while let Some(batch) = pending.pop() {
        // A new failure may cross without its node.
        let adds_failure = |it: Change<'_>| it.old.is_none() && batch::writes_failure(it);
        let refusal =
            if batch.iter().any(|it| failures.iter().any(|check| batch::needs(*it, *check))) {
                Ok(Some("a failing check of the same instance was not copied".to_owned()))
            } else if batch.iter().any(|it| plan.lacks_parent(*it) && !adds_failure(*it)) {
                Ok(Some(LACKS_PARENT.to_owned()))
            } else {
                match loses_rows(client, batch[0]) {
                    Ok(None) => send(client, batch).and_then(refusal),
                    other => other,
                }
            };
        if let Some(reason) = refusal.map_err(|it| format!("Error writing to the target: {it}"))? {
            let parts = batch::smallest(batch);
            if 1 < parts.len() {
                pending.extend(parts.into_iter().rev());
                continue;
            }
            let omission = Omission::Failed(format!("the target refuses it: {reason}"));
            plan.omitted.extend(batch.iter().map(|it| (it.id, omission.clone())));
            failures.extend(batch.iter().filter(|it| batch::writes_failure(**it)));
        } else {
            record_done(journal, batch)?;
            plan.changes.extend(batch);
        }
        bar.inc(batch.len() as u64);
    }
    journal.flush()
}

/// Says so if the change would delete a node together with rows that are hidden, or newer than the plan.
fn loses_rows(
    client: &Client,
    Change { id, new, .. }: Change<'_>,
) -> Result<Option<String>, String> {
    if id.kind != Kind::Node || new.is_some() {
        return Ok(None);
    }
    let reply = consul::get(client, &format!("internal/ui/node/{}", id.name), &[])?;
    if reply.is_filtered {
        return Ok(Some("it has services there that the token cannot see".to_owned()));
    }
    let node: Value = reply.json().unwrap_or_default();
    let mut rows = items(&node["Services"]).iter().chain(items(&node["Checks"]));
    Ok((!rows.all(is_mirrored)).then(|| "it still has a service or a check there".to_owned()))
}

/// The fingerprints that a copy may have while it is written. An object of the target's own does not become a
/// copy by an attempt to overwrite it.
fn announced(change: Change<'_>, journal: &Journal) -> Vec<Option<u64>> {
    let [old, new] = change.fingerprints();
    if old.is_none() || journal.expected(change.id).contains(&old) {
        vec![old, new]
    } else {
        vec![new]
    }
}

fn record_done(journal: &mut Journal, changes: &[Change<'_>]) -> Result<(), String> {
    journal.record(
        changes.iter().map(|it| (it.id, Vec::from_iter(it.new.map(|it| it.fingerprint)))).collect(),
    )
}

fn send(client: &Client, batch: &[Change<'_>]) -> Result<Reply, String> {
    let change @ Change { id, old, new } = batch[0];
    let (index, body) = (old.map_or(0, |it| it.index).to_string(), &change.object().body);
    let cas = ("cas", index.as_str());
    let call = |method, path: &str, query: &[_], body: Vec<u8>| {
        http::send(client, &method, &format!("/v1/{path}"), query, body.into())
    };
    let in_collection = |create, path: &str| match (old, new) {
        (None, _) => call(create, path, &[], body.to_string().into()),
        (Some(old), Some(_)) => {
            call(Method::PUT, &format!("{path}/{}", old.handle), &[], body.to_string().into())
        }
        (Some(old), None) => {
            call(Method::DELETE, &format!("{path}/{}", old.handle), &[], Vec::new())
        }
    };
    match id.kind.part() {
        // In base64, the largest values exceed the limit of a transaction.
        Part::Kv if new.is_some() && batch::LEN_MAX < batch::len(change) => {
            let value = base64_decode(text(body, "Value")).map_err(|it| it.to_string())?;
            let flags = body["Flags"].to_string();
            call(Method::PUT, &format!("kv/{}", id.name), &[cas, ("flags", &flags)], value)
        }
        Part::Kv | Part::Catalog => {
            let operations: Value = batch.iter().copied().map(operation).collect();
            call(Method::PUT, "txn", &[], operations.to_string().into())
        }
        Part::Config if new.is_some() => {
            call(Method::PUT, "config", &[cas], body.to_string().into())
        }
        Part::Config => {
            let path = format!("config/{}/{}", text(body, "Kind"), text(body, "Name"));
            call(Method::DELETE, &path, &[cas], Vec::new())
        }
        Part::Acl => in_collection(Method::PUT, &format!("acl/{}", id.kind.name())),
        Part::Queries => in_collection(Method::POST, "query"),
        Part::Intentions => in_collection(Method::POST, "connect/intentions"),
        Part::Services => unreachable!("no kind of object belongs to this part"),
    }
}

/// The change of a key or of the catalog as an operation of a transaction.
fn operation(change: Change<'_>) -> Value {
    let Change { id, old, new } = change;
    let (verb, index) =
        (if new.is_some() { "cas" } else { "delete-cas" }, old.map_or(0, |it| it.index));
    if id.kind == Kind::Key {
        let mut it = new.map(|it| it.body.clone()).unwrap_or_default();
        (it["Verb"], it["Key"], it["Index"]) = (json!(verb), json!(id.name), json!(index));
        return Value::from_iter([("KV", it)]);
    }
    let (name, mut row, mut it) =
        (id.kind.name(), change.object().body.clone(), json!({ "Verb": verb }));
    row["ModifyIndex"] = json!(index);
    if id.kind == Kind::Service {
        it["Node"] = row["Node"].take();
        canonical::remove(&mut row, "Node");
    }
    it[name] = row;
    Value::from_iter([(name, it)])
}

/// Why the target has refused this request, if it has. An error if other requests would fail too.
fn refusal(reply: Reply) -> Result<Option<String>, String> {
    let body = String::from_utf8_lossy(&reply.body).trim().to_owned();
    match reply.status {
        200 => Ok((body == "false").then(|| "it has just changed there".to_owned())),
        409 => Ok(Some(
            body.parse::<Value>().map_or(body, |it| text(&it["Errors"][0], "What").to_owned()),
        )),
        status if status == 403 || 502 <= status || fails_with(&reply, "leader") => {
            Err(format!("{status} ({body})"))
        }
        _ => Ok(Some(body)),
    }
}
