//! Sends transactions.

use hyper::Method;
use serde_json::{Value, json};
use tribune_base::json::items;
use tribune_client::ApiClient;
use tribune_client::command::client::Reply;

use super::catalog::{Check, Row};
use super::machine::Outcome;
use super::probe;
use super::work::{Operation, Work};
use crate::http;
use crate::object::text;

/// Fails unless `source` says that the missing originals do not exist. A list may omit a row without a sign, if the
/// token may not see it. A transaction that gets the row tells both cases apart.
pub(super) async fn confirm(
    source: &ApiClient,
    node: &str,
    missing: &[&Row],
) -> Result<(), Outcome> {
    let get = |row: &Row| match row {
        Row::Node => json!({ "Node": { "Verb": "get", "Node": { "Node": node } } }),
        Row::Service(id) => {
            json!({ "Service": { "Verb": "get", "Node": node, "Service": { "ID": id } } })
        }
        Row::Check(id) => {
            json!({ "Check": { "Verb": "get", "Check": { "Node": node, "CheckID": id } } })
        }
    };
    let count = missing.len();
    if count == 0 {
        return Ok(());
    }
    let reply = transact(source, missing.iter().copied().map(get).collect()).await?;
    // Consul answers that a hidden row exists. Tribune answers that it does not, with a header for known tokens.
    if reply.denies_by_default && source.token().is_none() {
        return Err("without a token for the other side, no copy is deleted".to_owned().into());
    }
    let is_complete = !reply.is_filtered;
    let absent = errors(reply)?.iter().filter(|it| it.ends_with("doesn't exist")).count();
    if is_complete && absent == count {
        return Ok(());
    }
    Err("the other side hides rows of it from the token, so their copies stay".to_owned().into())
}

/// Sends the operations of `work`. It is no error if a row has changed meanwhile.
pub(super) async fn apply(target: &ApiClient, work: &Work) -> Result<(), Outcome> {
    let node = &work.node;
    if work.deletes_node() && !probe::is_empty(target, node).await? {
        return Err(Outcome::Kept);
    }
    let on_check = |verb, check: &Check| {
        let mut row = json!(check);
        row["Node"] = json!(node);
        json!({ "Check": { "Verb": verb, "Check": row } })
    };
    let on_service = |verb, it| json!({ "Service": { "Verb": verb, "Node": node, "Service": it } });
    let on_node = |verb, it| json!({ "Node": { "Verb": verb, "Node": it } });
    let operations = work.operations().map(|it| match it {
        Operation::PutNode(it) => on_node("cas", it),
        Operation::PutService(it) => on_service("cas", it),
        Operation::PutCheck(it) => on_check("cas", it),
        Operation::DeleteNode(it) => on_node("delete-cas", it),
        Operation::DeleteService(it) => on_service("delete-cas", it),
        Operation::DeleteCheck(it) => on_check("delete-cas", it),
    });
    let errors = errors(transact(target, operations.collect()).await?)?;
    errors
        .into_iter()
        .next()
        .filter(|it| !it.ends_with("index is stale"))
        .map_or(Ok(()), |it| Err(it.into()))
}

async fn transact(api: &ApiClient, operations: Value) -> Result<Reply, Outcome> {
    let reply = http::ask(api, &Method::PUT, "/v1/txn", &[], operations.to_string().into()).await?;
    if reply.is_rate_limited() { Err(Outcome::Limited) } else { Ok(reply) }
}

impl From<String> for Outcome {
    fn from(error: String) -> Self {
        Self::Failed(error)
    }
}

/// The errors of the operations.
fn errors(reply: Reply) -> Result<Vec<String>, String> {
    if reply.status != 409 {
        return reply.ok().map(|_| Vec::new()).map_err(|it| it.to_string());
    }
    let body: Value = serde_json::from_slice(&reply.body).map_err(|it| it.to_string())?;
    Ok(items(&body["Errors"]).iter().map(|it| text(it, "What").to_owned()).collect())
}
