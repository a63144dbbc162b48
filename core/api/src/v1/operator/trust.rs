//! `/v1/operator/join-token`, `cluster-key` and `evict`: the cluster's own certificate authority.

use tribune_base::duration;
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_state::federation::{self, Federation};
use tribune_state::trust::{Command, Invitation, KeyId, MemberAuthorities, Row, Stage};
use tribune_state::{Entry, Reader};

use crate::ask::Ask;
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::json::{Json, object};

/// Adds a join token. The client draws the secret, and sends only its digest.
pub(super) fn invite(ask: &Ask<'_>) -> Result<Plan, Error> {
    let ttl = duration::parse(ask.filled("ttl").unwrap_or("24h")).ok().filter(|it| !it.is_zero());
    let ttl = ttl.ok_or_else(|| Error::bad("Invalid ttl: use a duration such as 30m"))?;
    if let Some(name) = ask.filled("new-datacenter") {
        return invite_datacenter(ask, name, ttl);
    }
    let node = ask.filled("node").unwrap_or("*");
    if NODE_LEN_MAX < node.len() || node.strip_suffix('*').unwrap_or(node).contains('*') {
        return Err(Error::bad("Invalid node: use a name, or a prefix and *"));
    }
    let invitation = Invitation {
        digest: digest(ask)?,
        is_server: match ask.filled("role") {
            None | Some("client") => false,
            Some("server") => true,
            Some("datacenter") => return Err(Error::bad("Missing new-datacenter")),
            Some(_) => return Err(Error::bad("Invalid role: use client or server")),
        },
        node: node.to_owned(),
        uses: ask.number("uses")?.filter(|it| *it != 0),
        datacenter: None,
    };
    ask.commit(Command::Invite(Box::new(invitation), ttl))
}

/// The first such token creates the record of the federation. The request must also name its role, which 0.4.0 refuses.
/// That release would ignore `new-datacenter` alone, and admit client agents.
fn invite_datacenter(ask: &Ask<'_>, name: &str, ttl: Duration) -> Result<Plan, Error> {
    let is_limited = ask.filled("node").is_some() || ask.filled("uses").is_some();
    if ask.filled("role") != Some("datacenter") || is_limited {
        return Err(Error::bad(
            "A join token for a new datacenter has the role datacenter, and no node or uses",
        ));
    }
    let is_allowed = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || b"-_".contains(&it);
    if NODE_LEN_MAX < name.len() || !name.bytes().all(is_allowed) {
        return Err(Error::bad("Invalid name of a datacenter: use only [a-z0-9-_]"));
    }
    let begin = federation::Command::Begin(ask.context.configured().into());
    let invitation = Invitation::of_datacenter(digest(ask)?, name.to_owned());
    let commands = vec![begin.into(), Command::Invite(invitation.into(), ttl).into()];
    ask.commit(Entry { atomic: true, ..commands.into() })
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
    let record = state.snapshot().federation().filter(|_| keys.is_secure);
    let own = record.and_then(|it| it.member(&it.position().own.datacenter));
    let lists_old_key =
        own.is_some_and(|it| it.authorities.iter().any(|it| !keys.ids.contains(it)));
    let stage = match keys.stage {
        Stage::Stable if lists_old_key => "withdrawing",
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
        "RegisteredAt"?: record.and_then(|_| state.snapshot().keys_registered_at()).unwrap_or(0),
        "Datacenters"?: record.map(datacenters).unwrap_or_default(),
    }))
}

/// A datacenter in the record of the federation.
struct Datacenter {
    name: String,
    authorities: Vec<String>,
    is_retired: bool,
}

fn datacenters(record: &Federation) -> Vec<Datacenter> {
    let mut all = MemberAuthorities::of(record).datacenters;
    for name in record.member_names() {
        all.entry(name.to_owned()).or_default();
    }
    let mut rows = Vec::new();
    for (name, ids) in all {
        let authorities = ids.iter().map(KeyId::to_string).collect();
        rows.push(Datacenter { is_retired: record.is_retired(&name), name, authorities });
    }
    rows
}

object! { Datacenter, it =>
    "Name": it.name,
    "Authorities": it.authorities,
    "Retired": it.is_retired,
}

/// A join token with its expiry.
struct JoinToken<'a>(&'a Invitation, String);

object! { JoinToken<'_>, it =>
    "ID": it.0.digest.to_string(),
    "Role": if it.0.datacenter.is_some() { "datacenter" } else { role(it.0.is_server) },
    "Node": it.0.datacenter.as_ref().map_or(it.0.node.as_str(), |it| it.name.as_str()),
    "UsesLeft": it.0.datacenter.as_ref().map(|it| u64::from(it.attempt.is_none())).or(it.0.uses),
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
