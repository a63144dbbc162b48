//! Alias checks of other nodes. They read the catalog like a client with the token of the check.
//!
//! With access control, an alias that was registered through the API does not show the output of a target on the same
//! node.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tribune_api::http::{Method, Request, Response};
use tribune_base::secret::Secret;
use tribune_local::{CheckOutcome, alias};
use tribune_state::Check;

use super::critical;
use crate::edge::exchange::answer;
use crate::handle::AgentHandle;

/// Returns the worst status of a node and of its `service`, if that is not empty.
pub(crate) async fn run(
    agent: &AgentHandle,
    node: &str,
    service: &str,
    token: &Secret,
) -> CheckOutcome {
    let outcome = async {
        let found = read(agent, "catalog", node, token).await?;
        if found.is_null() || !service.is_empty() && found["Services"][service].is_null() {
            return Ok(alias::missing(node, service));
        }
        let checks = read(agent, "health", node, token).await?;
        let checks = checks.as_array().into_iter().flatten();
        let checks: Vec<_> = checks
            .filter(|it| it["ServiceID"] == "" || it["ServiceID"] == service)
            .map(row)
            .collect();
        Ok(alias::worst(&checks.iter().collect::<Vec<_>>()))
    };
    outcome.await.unwrap_or_else(|error: String| {
        critical(format!("Failure checking aliased node or service: {error}"))
    })
}

/// Reads the rows of a node from any server, so that an election does not fail the check.
async fn read(
    agent: &AgentHandle,
    module: &str,
    node: &str,
    token: &Secret,
) -> Result<Value, String> {
    let path = format!("/v1/{module}/node/{}", utf8_percent_encode(node, NON_ALPHANUMERIC));
    let token = Some(token.borrowed()).filter(|it| !it.0.is_empty());
    let request = Request { token, ..Request::new(Method::Get, &path, "stale", Bytes::new()) };
    let response = answer(agent, &request, None).await.map_or_else(Response::from, Response::from);
    let rows = serde_json::from_slice(&response.body).ok().filter(|_| response.status == 200);
    rows.ok_or_else(|| String::from_utf8_lossy(&response.body).into_owned())
}

fn row(check: &Value) -> Check {
    let text = |name| check[name].as_str().unwrap_or_default().to_owned();
    let status = text("Status").parse().unwrap_or_default();
    Check { name: text("Name"), status, output: text("Output"), ..Check::default() }
}
