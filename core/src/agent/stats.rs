//! Collects the numbers of all components, for `/v1/agent/self`, metrics and diagnoses.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_api::agent::{Certificate, MemberSummary, ServerMember, Stats, ViewStats};
use tribune_base::time::WallTime;
use tribune_gossip::{Member, Status};
use tribune_local::LocalServices;
use tribune_state::federation::Federation;

use crate::agent::news::News;
use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::server::Server;
use crate::wire::pool_kind::PoolKind;
use crate::wire::server_tags::ServerTags;

/// The numbers without the lists of members.
pub(crate) fn collect(
    cx: &Cx,
    membership: &Membership,
    server: Option<&Server>,
    local: &LocalServices,
) -> Stats {
    let of_kind = |kind| local.checks().filter(|it| it.kind == kind).count();
    Stats {
        node: cx.config().name.clone(),
        version: cx.config().version.clone(),
        has_acl: cx.config().context.acl.is_on(),
        pending: cx.pending.len(),
        services: local.services().count(),
        checks: local.checks().count(),
        ttl_checks: of_kind("ttl"),
        script_checks: of_kind("script"),
        critical_checks: local
            .checks()
            .filter(|it| it.status == tribune_state::Status::Critical)
            .count(),
        engine_error: local.engine_error().map(str::to_owned),
        lan: membership.lan().stats(),
        wan: membership.stats(PoolKind::Wan),
        known_servers: cx.directory.own_servers().count(),
        server: server.map(|it| it.stats(cx)),
        ..Stats::default()
    }
}

/// The numbers for [`Call::Stats`](crate::Call::Stats).
pub(crate) fn with_members(
    cx: &Cx,
    membership: &Membership,
    server: Option<&Server>,
    local: &LocalServices,
    (news, views): (&News, ViewStats),
) -> Stats {
    let state = server.map(|it| news.access(it));
    let mut stats = Stats {
        views,
        lan_members: summarize(membership),
        failed_datacenters: failed_datacenters(membership, server),
        ..collect(cx, membership, server, local)
    };
    // After a restart, gossip does not know the names of the servers that are still down.
    for peer in stats.server.iter_mut().flat_map(|it| &mut it.servers).map(|it| &mut it.server) {
        let recorded = || Some(state?.all().holder(peer.id.into())?.holder.name.clone());
        peer.name = peer.name.clone().or_else(recorded);
    }
    stats
}

fn summarize(membership: &Membership) -> MemberSummary {
    let mut summary = MemberSummary::default();
    let mut versions = BTreeMap::<&str, Vec<_>>::new();
    for member in membership.lan().members().filter(|it| it.status != Status::Left) {
        let is_alive = member.status != Status::Failed;
        summary.certificates.extend(certificate(member).filter(|_| is_alive));
        if let Some(port) = ServerTags::port_of(member) {
            summary.servers.push(ServerMember {
                name: member.name.to_string(),
                address: SocketAddr::new(member.addr.ip(), port),
                gossip: Some(member.addr),
                is_alive,
                expect: ServerTags::expect_of(member) as usize,
                cluster: ServerTags::cluster_of(member),
            });
        } else if !is_alive {
            summary.failed_clients.push(Arc::clone(&member.name));
        }
        if is_alive
            && let Some((version, _)) = member.tags.get("build").and_then(|it| it.split_once(':'))
        {
            versions.entry(version).or_default().push(Arc::clone(&member.name));
        }
    }
    summary.versions = versions.into_iter().map(|(it, names)| (it.to_owned(), names)).collect();
    summary
}

fn certificate(member: &Member) -> Option<Certificate> {
    let time = |tag| member.tags.get(tag)?.parse::<u64>().ok()?.checked_mul(1_000).map(WallTime);
    Some(Certificate {
        end: time("tls_expires")?,
        authority_end: time("tls_ca_expires"),
        is_renewed: member.tags.get("tls_renewed").is_some(),
        node: Arc::clone(&member.name),
    })
}

/// The datacenters whose servers have all failed, and the members of the federation that the WAN pool lacks. A suspicion
/// there lasts for more than a minute.
fn failed_datacenters(membership: &Membership, server: Option<&Server>) -> Vec<String> {
    let Ok(wan) = membership.pool(PoolKind::Wan) else { return Vec::new() };
    let record = server.and_then(|it| it.store().view().federation());
    let mut have_failed = BTreeMap::new();
    for name in record.map(Federation::member_names).unwrap_or_default() {
        // This server may be leaving, and is then left out below.
        if wan.local().tags.get("dc").is_none_or(|own| **own != *name) {
            have_failed.insert(name.to_owned(), true);
        }
    }
    for member in wan.members().filter(|it| !matches!(it.status, Status::Leaving | Status::Left)) {
        if let Some(name) = member.tags.get("dc") {
            let has_failed = member.status == Status::Failed || wan.is_suspect(&member.name);
            *have_failed.entry(name.to_string()).or_insert(true) &= has_failed;
        }
    }
    have_failed.into_iter().filter_map(|(name, has_failed)| has_failed.then_some(name)).collect()
}
