//! Notices datacenters that share their tokens and disagree about the primary one.
//!
//! Each server with access control announces its primary datacenter in the WAN pool, and those that its datacenter has
//! copied from before. Two primaries are a fault only if such a copy links them: datacenters may have their own tokens on
//! purpose. Servers of earlier releases announce nothing, and do not count.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::diagnosis::{self, Finding, Severity};
use tribune_gossip::Status;
use tribune_state::Snapshot;

use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::wire::pool_kind::PoolKind;

/// What this server has announced.
#[derive(Debug, Default)]
pub(super) struct Primaries {
    /// The former primaries. `None`: it has announced nothing.
    former: Option<Vec<String>>,
}

/// What the running servers of one datacenter announce.
#[derive(Default)]
struct Claims<'a> {
    /// The servers, by their primary datacenter.
    servers: BTreeMap<&'a str, Vec<&'a str>>,
    former: BTreeSet<&'a str>,
}

impl Primaries {
    pub(super) fn announce(&mut self, cx: &Cx, membership: &mut Membership, state: &Snapshot) {
        let primary = cx.acl().primary.as_ref().unwrap_or_else(|| &cx.config().datacenter);
        let sources = state.sources().map(|it| it.0);
        let former = sources.filter(|it| it.prefix.is_none() && it.datacenter != *primary);
        let former = former.take(FORMER_MAX).map(|it| it.datacenter.clone());
        let former: Option<Vec<_>> = cx.acl().is_on().then(|| former.collect());
        if former == self.former {
            return;
        }
        let mut tags = BTreeMap::new();
        if let Some(former) = &former {
            tags.insert(PRIMARY_TAG.to_owned(), primary.clone());
            if !former.is_empty() {
                tags.insert(FORMER_TAG.to_owned(), former.join(","));
            }
        }
        membership.set_wan_state_tags(cx.now(), tags);
        self.former = former;
    }
}

/// That the global tokens of this datacenter are written in two places, or in none.
pub(super) fn finding(cx: &Cx, membership: &Membership) -> Option<Finding> {
    let mut all = BTreeMap::<&str, Claims<'_>>::new();
    for member in membership.pool(PoolKind::Wan).ok()?.members() {
        let tag = |name: &str| member.tags.get(name).map(|it| &**it);
        if member.status == Status::Alive
            && let (Some(datacenter), Some(primary)) = (tag("dc"), tag(PRIMARY_TAG))
        {
            let claims = all.entry(datacenter).or_default();
            claims.servers.entry(primary).or_default().push(&member.name);
            claims.former.extend(tag(FORMER_TAG).into_iter().flat_map(|it| it.split(',')));
        }
    }
    let own = &*cx.config().datacenter;
    let linked = linked(&all, own);
    let primaries: BTreeSet<_> = linked.values().flat_map(|it| it.servers.keys()).collect();
    if primaries.len() < 2 {
        return None;
    }
    let mut stances = Vec::new();
    for (datacenter, claims) in &linked {
        for (primary, servers) in &claims.servers {
            let mut stance = match primary == datacenter {
                true => format!("{datacenter} is a primary"),
                false => format!("{datacenter} follows {primary}"),
            };
            if 1 < claims.servers.len() {
                stance = format!("{stance} at {}", diagnosis::list(servers));
            }
            stances.push(stance);
        }
    }
    let problem = format!(
        "The servers disagree about the primary datacenter, so changes of tokens do not reach all of them: {}.",
        stances.join("; ")
    );
    let advice = "Set the same primary_datacenter on all servers. If the datacenters should have their own tokens, run \
                  `tribune operator resume-replication` in those that have copied from another one.";
    Some(Severity::Critical.finding("primaries_differ", own, problem, advice))
}

/// The datacenters that have tokens in common with `own`, because one follows or has followed the other.
fn linked<'a>(
    all: &'a BTreeMap<&'a str, Claims<'a>>,
    own: &'a str,
) -> BTreeMap<&'a str, &'a Claims<'a>> {
    let follows = |claims: &Claims<'_>, other: &str| {
        claims.servers.contains_key(other) || claims.former.contains(other)
    };
    let (mut linked, mut due) = (BTreeMap::new(), vec![own]);
    let mut seen = BTreeSet::from([own]);
    while let Some(name) = due.pop() {
        let mut next: Vec<_> =
            all.iter().filter(|it| follows(it.1, name)).map(|it| *it.0).collect();
        if let Some(claims) = all.get(name) {
            linked.insert(name, claims);
            next.extend(claims.servers.keys().chain(&claims.former));
        }
        due.extend(next.into_iter().filter(|it| seen.insert(*it)));
    }
    linked
}

const PRIMARY_TAG: &str = "primary_dc";
const FORMER_TAG: &str = "former_primaries";

/// The tags of a member must fit into a packet.
const FORMER_MAX: usize = 3;
