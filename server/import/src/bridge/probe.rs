//! Finds out what is behind an address, and whether it hides rows from the token.

use serde_json::Value;
use tribune_base::json::items;
use tribune_client::ApiClient;

use super::catalog::Side;
use super::machine::SAME_CLUSTER;
use super::read;
use crate::consul::{MANAGEMENT_POLICY, fails_with};
use crate::object::text;

/// Why no bridge may run between these addresses. `None` also if a side does not answer.
pub(super) async fn obstacle(apis: [&ApiClient; 2], writes_to_consul: bool) -> Option<String> {
    if !is_tribune(apis[Side::Tribune as usize]).await.ok()? {
        return Some(NOT_TRIBUNE.to_owned());
    }
    let [consul, tribune] = &read::catalogs(apis).await.ok()?;
    if consul.is_same_cluster(tribune) {
        return Some(SAME_CLUSTER.to_owned());
    }
    let in_consul =
        consul.foreign(tribune).filter(|_| writes_to_consul).map(|it| (Side::Consul, it));
    let (side, node) =
        tribune.foreign(consul).map(|it| (Side::Tribune, it)).chain(in_consul).next()?;
    Some(format!(
        "{side} has copies from another cluster, such as the node {:?}. Finish that move with -remove-copies",
        node.head.name
    ))
}

/// Only Tribune has lists of changes.
pub(super) async fn is_tribune(api: &ApiClient) -> Result<bool, String> {
    let reply = read::ask(api, "changes/nodes", &[("index", "0"), ("wait", "1ms")]).await?;
    if reply.status == 404 {
        return Ok(false);
    }
    reply.ok().map(|it| it.index.is_some()).map_err(|it| it.to_string())
}

/// Whether the agent is one of Consul. This needs no token: every release of Tribune lists the changes of keys.
pub(crate) async fn is_consul(api: &ApiClient) -> bool {
    let query = [("index", "0"), ("wait", "1ms")];
    is_tribune(api).await == Ok(false)
        && read::ask(api, "changes/kv/service/bridge/", &query)
            .await
            .is_ok_and(|it| it.status == 404)
        && read::read::<Vec<String>>(api, "status/peers").await.is_ok()
}

/// Whether it is certain that a node has no service and no check, not even a hidden one. No transaction has such a
/// condition, so the last request before the deletion asks the leader.
pub(super) async fn is_empty(api: &ApiClient, node: &str) -> Result<bool, String> {
    if may_hide_silently(api).await? {
        return Ok(false);
    }
    let mut api = api.clone();
    api.shared.retain(|it| it.0 != "stale");
    let reply = read::ask(&api, &format!("internal/ui/node/{node}"), &[("consistent", "")]).await?;
    if reply.is_filtered || reply.status == 404 {
        return Ok(!reply.is_filtered);
    }
    let node: Value = reply.json().map_err(|it| it.to_string())?;
    Ok(items(&node["Services"]).is_empty() && items(&node["Checks"]).is_empty())
}

/// Tribune and Consul since 1.11 tell a client with a token when they omit rows.
async fn may_hide_silently(api: &ApiClient) -> Result<bool, String> {
    let reply = read::ask(api, "acl/token/self", &[]).await?;
    if fails_with(&reply, "ACL support disabled") {
        return Ok(false);
    }
    let token: Value = reply.json().unwrap_or_default();
    // Another policy could deny a service.
    let sees_all = matches!(items(&token["Policies"]), [it] if it["ID"] == MANAGEMENT_POLICY)
        && items(&token["Roles"]).is_empty();
    if sees_all || api.token().is_none() {
        return Ok(!sees_all);
    } else if is_tribune(api).await == Ok(true) {
        return Ok(false);
    }
    let members: Vec<Value> = read::read(api, "agent/members").await?;
    let release = |member: &Value| -> Vec<u32> {
        text(&member["Tags"], "build").split('.').map_while(|it| it.parse().ok()).collect()
    };
    Ok(members.iter().map(release).min() < Some(vec![1, 11]))
}

pub(crate) const NOT_TRIBUNE: &str = "-http-addr is not the address of an agent of Tribune";
