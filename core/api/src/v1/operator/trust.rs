//! `/v1/operator/join-token`, `cluster-key` and `evict`: the cluster's own certificate authority.

use tribune_base::duration;
use tribune_base::secret::Digest;
use tribune_state::Reader;
use tribune_state::trust::{Command, Invitation, Row, Stage};

use crate::ask::Ask;
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::json::{Json, object};

/// Adds a join token. The client draws the secret, and sends only its digest.
pub(super) fn invite(ask: &Ask<'_>) -> Result<Plan, Error> {
    let ttl = duration::parse(ask.filled("ttl").unwrap_or("24h")).ok().filter(|it| !it.is_zero());
    let ttl = ttl.ok_or_else(|| Error::bad("Invalid ttl: use a duration such as 30m"))?;
    let node = ask.filled("node").unwrap_or("*");
    if NODE_LEN_MAX < node.len() || node.strip_suffix('*').unwrap_or(node).contains('*') {
        return Err(Error::bad("Invalid node: use a name, or a prefix and *"));
    }
    let invitation = Invitation {
        digest: digest(ask)?,
        is_server: match ask.filled("role") {
            None | Some("client") => false,
            Some("server") => true,
            Some(_) => return Err(Error::bad("Invalid role: use client or server")),
        },
        node: node.to_owned(),
        uses: ask.number("uses")?.filter(|it| *it != 0),
    };
    ask.commit(Command::Invite(Box::new(invitation), ttl))
}

pub(super) fn revoke(ask: &Ask<'_>) -> Result<Plan, Error> {
    ask.commit(Command::Revoke(digest(ask)?))
}

pub(super) fn evict(ask: &Ask<'_>) -> Result<Plan, Error> {
    ask.commit(Command::Evict(ask.name("Missing node name")?))
}

pub(super) fn rotate(ask: &Ask<'_>) -> Result<Plan, Error> {
    ask.commit(Command::Rotate)
}

fn digest(ask: &Ask<'_>) -> Result<Digest, Error> {
    Digest::parse(&ask.rest_text())
        .ok_or_else(|| Error::bad("The ID of a join token has 64 hexadecimal digits"))
}

pub(super) fn join_tokens(state: Reader<'_>) -> Json {
    let rows = state.invitations().map(|(it, expires)| JoinToken(it, expires.to_string()));
    Json::of(&rows.collect::<Vec<_>>())
}

pub(super) fn cluster_key(state: Reader<'_>) -> Result<Json, Error> {
    let keys = state.cluster_keys().ok_or(Error::PermissionDenied)?;
    let stage = match keys.stage {
        Stage::Stable => "stable",
        Stage::Requested => "requested",
        Stage::Distributing => "distributing",
        Stage::Switching => "switching",
    };
    Ok(Json::of(&object! {
        "Version": keys.version,
        "Stage": stage,
        "Secure": keys.is_secure,
        "Authorities": keys.ids.iter().map(Digest::to_string).collect::<Vec<_>>(),
        "Nodes": state.holders().collect::<Vec<_>>(),
    }))
}

/// A join token with its expiry.
struct JoinToken<'a>(&'a Invitation, String);

object! { JoinToken<'_>, it =>
    "ID": it.0.digest.to_string(),
    "Role": role(it.0.is_server),
    "Node": it.0.node,
    "UsesLeft": it.0.uses,
    "Expires": it.1,
}

object! { Row, it =>
    "ID": it.holder.id,
    "Node": it.holder.name,
    "Role": role(it.holder.is_server),
    "Version": it.holder.version,
    "Expires": it.expires.to_string(),
    "Evicted": it.is_evicted,
}

const fn role(is_server: bool) -> &'static str {
    if is_server { "server" } else { "client" }
}

const NODE_LEN_MAX: usize = 128;
