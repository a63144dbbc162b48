//! Notices datacenters that share their tokens and disagree about the primary one.
//!
//! Each server with access control announces its primary datacenter in the WAN pool, and those that its datacenter has
//! copied from before. Two primaries are a fault only if such a copy links them: datacenters may have their own tokens on
//! purpose. Servers of earlier releases announce nothing, and do not count.
//!
//! With a record of the federation, a server announces its epoch too, and the primaries are those of the record.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::diagnosis::{self, Finding, Severity};
use tribune_api::federation::relatives;
use tribune_gossip::Status;
use tribune_state::Snapshot;
use tribune_state::federation::{Epoch, Federation};

use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::wire::pool_kind::PoolKind;
use crate::wire::server_tags::{FORMER_TAG, PRIMARY_TAG};

/// What this server has announced.
#[derive(Debug, Default)]
pub(super) struct Primaries {
    /// The epoch, and the former primaries. `None`: it has announced nothing.
    announced: Option<(Option<Epoch>, Vec<String>)>,
}

/// What the running servers of one datacenter announce.
#[derive(Default)]
struct Claims<'a> {
    /// The servers, by their primary datacenter.
    servers: BTreeMap<&'a str, Vec<&'a str>>,
    former: BTreeSet<&'a str>,
    /// The highest one. Zero: they have no record.
    epoch: u64,
    /// When that epoch began. It tells two epochs with the same number and the same primary apart.
    began: u64,
}

impl Primaries {
    pub(super) fn announce(&mut self, cx: &Cx, membership: &mut Membership, state: &Snapshot) {
        let epoch = state.federation().map(Federation::epoch);
        if epoch.is_some() && self.announced.as_ref().is_some_and(|it| it.0.as_ref() == epoch) {
            return;
        }
        let configured = cx.acl().primary.as_ref().unwrap_or_else(|| &cx.config().datacenter);
        let primary = epoch.map_or(configured, |it| &it.primary.datacenter);
        let mut former: Vec<&str> = match epoch {
            Some(_) => relatives(state, &cx.config().context).into_iter().collect(),
            None => {
                let sources = state.sources().map(|it| it.0).filter(|it| it.prefix.is_none());
                sources.map(|it| &*it.datacenter).collect()
            }
        };
        former.retain(|it| it != primary);
        // The other datacenters are likely to have the same configuration.
        former.sort_by_key(|it| it != configured);
        let former = former.into_iter().take(FORMER_MAX).map(str::to_owned);
        let announced = (cx.acl().is_on() || epoch.is_some())
            .then(|| (epoch.cloned(), former.collect::<Vec<_>>()));
        if announced == self.announced {
            return;
        }
        let mut tags = BTreeMap::new();
        if let Some((epoch, former)) = &announced {
            tags.insert(PRIMARY_TAG.to_owned(), primary.clone());
            if !former.is_empty() {
                tags.insert(FORMER_TAG.to_owned(), former.join(","));
            }
            if let Some(epoch) = epoch {
                tags.insert(EPOCH_TAG.to_owned(), epoch.number.to_string());
                tags.insert(BEGAN_TAG.to_owned(), epoch.began.0.to_string());
            }
        }
        membership.set_wan_state_tags(cx.now(), tags);
        self.announced = announced;
    }
}

/// The other datacenters of this federation, each with the highest epoch that a running server there announces. Zero: it has
/// no record.
pub(super) fn epochs<'a>(
    cx: &Cx,
    membership: &'a Membership,
    state: &Snapshot,
) -> Vec<(&'a str, u64)> {
    let own = relatives(state, &cx.config().context);
    let mut epochs = Vec::new();
    for (datacenter, claims) in claims(membership) {
        let is_related = claims.servers.keys().chain(&claims.former).any(|it| own.contains(it));
        if is_related && datacenter != cx.config().datacenter {
            epochs.push((datacenter, claims.epoch));
        }
    }
    epochs
}

/// By datacenter.
fn claims(membership: &Membership) -> BTreeMap<&str, Claims<'_>> {
    let mut all = BTreeMap::<&str, Claims<'_>>::new();
    let Ok(wan) = membership.pool(PoolKind::Wan) else { return all };
    for member in wan.members() {
        let tag = |name: &str| member.tags.get(name).map(|it| &**it);
        if member.status == Status::Alive
            && let (Some(datacenter), Some(primary)) = (tag("dc"), tag(PRIMARY_TAG))
        {
            let claims = all.entry(datacenter).or_default();
            claims.servers.entry(primary).or_default().push(&member.name);
            claims.former.extend(tag(FORMER_TAG).into_iter().flat_map(|it| it.split(',')));
            let number = |name| tag(name).and_then(|it| it.parse().ok()).unwrap_or(0);
            (claims.epoch, claims.began) =
                (claims.epoch, claims.began).max((number(EPOCH_TAG), number(BEGAN_TAG)));
        }
    }
    all
}

/// That the global tokens of this datacenter are written in two places, or in none.
pub(super) fn finding(cx: &Cx, membership: &Membership) -> Option<Finding> {
    let all = claims(membership);
    let own = &*cx.config().datacenter;
    let linked = linked(&all, own);
    let primaries: BTreeSet<_> = linked.values().flat_map(|it| it.servers.keys()).collect();
    // The target of a handover can be promoted by force before it has heard of the handover.
    let epoch = linked.values().map(|it| it.epoch).max()?;
    let newest = linked.values().filter(|it| it.epoch == epoch);
    let has_two_epochs = 1 < newest.map(|it| it.began).collect::<BTreeSet<_>>().len();
    if primaries.len() < 2 && !has_two_epochs {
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
    if has_two_epochs {
        stances.push(format!("two different epochs have the number {epoch}"));
    }
    let problem = format!(
        "The servers disagree about the primary datacenter, so changes of tokens do not reach all of them: {}.",
        stances.join("; ")
    );
    let advice = if linked.values().any(|it| it.epoch != 0) {
        "Run `tribune datacenter promote` for the one to keep. It says whether that needs -force."
    } else {
        "Set the same primary_datacenter on all servers. If the datacenters should have their own tokens, run \
         `tribune operator resume-replication` in those that have copied from another one."
    };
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

const EPOCH_TAG: &str = "epoch";
const BEGAN_TAG: &str = "epoch_began";

/// The tags of a member must fit into a packet.
const FORMER_MAX: usize = 3;
