//! The members of other clusters that have spoken to this agent.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, SPLIT_ADVICE, Severity};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::{Identity, Member, Status, Tags};

use crate::common::membership::Membership;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::wire::server_tags::{FOUNDED_TAG, ServerTags};

/// By their addresses, and when each has last spoken.
#[derive(Debug, Default)]
pub(crate) struct Strangers(BTreeMap<SocketAddr, (Identity, Instant)>);

impl Strangers {
    pub(crate) fn insert(&mut self, cx: &mut Cx, address: SocketAddr, it: Identity) {
        let (now, is_server) = (cx.now(), it.tags.has_server_role());
        self.0.retain(|_, it| now < it.1 + MEMORY);
        if is_server && self.0.values().all(|known| known.0.id != it.id) {
            cx.event(Event::ForeignServer { id: it.id.into(), address: it.addr.to_string() });
        }
        if self.0.len() < STRANGERS_MAX * (1 + usize::from(is_server))
            || self.0.contains_key(&address)
        {
            self.0.insert(address, (it, now));
        }
    }

    pub(crate) fn get(&self, address: &SocketAddr) -> Option<&(Identity, Instant)> {
        self.0.get(address)
    }

    /// Whether a member of another cluster has recently spoken from this address. That shows sooner than probes that the
    /// own member there is gone.
    pub(crate) fn is_foreign(&self, cx: &Cx, address: SocketAddr) -> bool {
        self.0
            .get(&address)
            .is_some_and(|(it, at)| cx.now() < *at + MEMORY && it.tags.origin() != cx.origin)
    }

    /// `is_superseded` tells whether this agent has left the cluster with these tags for a later restore.
    pub(crate) fn findings(
        &self,
        cx: &Cx,
        membership: &Membership,
        is_superseded: impl Fn(&Tags) -> bool,
    ) -> Vec<Finding> {
        let (now, node) = (cx.now(), &cx.config().name);
        let has_joined = |it: &Identity| {
            membership.lan().member(&it.name).is_some_and(|own| {
                own.addr == it.addr && own.tags.origin() == cx.origin && own.status == Status::Alive
            })
        };
        let recent = self.0.values().filter(|it| now < it.1 + MEMORY).map(|it| &it.0);
        let strangers = recent.filter(|it| it.tags.origin() != cx.origin && !has_joined(it));
        let own = own_servers(cx, membership).max_by_key(|it| it.tags.contains_key(FOUNDED_TAG));
        let own = describe(&own.unwrap_or_else(|| membership.lan().local()).tags);
        let finding = |it: &Identity| {
            let (name, address, other) = (&it.name, it.addr.to_string(), describe(&it.tags));
            let problem =
                format!("{node} belongs to {own}, but {name} at {address} belongs to {other}.");
            if it.tags.has_server_role() {
                let problem = format!("There are two clusters with different data. {problem}");
                let advice = if is_superseded(&it.tags) { RETURN_ADVICE } else { SPLIT_ADVICE };
                return Severity::Critical.finding("split_cluster", "", problem, advice);
            }
            Severity::Warning.finding("member_refused", &address, problem, STRANGER_ADVICE)
        };
        let (servers, clients): (Vec<_>, Vec<_>) =
            strangers.partition(|it| it.tags.has_server_role());
        let shown = servers.into_iter().take(1).chain(clients.into_iter().take(SHOWN_MAX));
        shown.map(finding).collect()
    }
}

pub(crate) fn own_servers<'a>(
    cx: &'a Cx,
    membership: &'a Membership,
) -> impl Iterator<Item = &'a Member> {
    let is_own = |it: &&Member| ServerTags::of(it).is_some_and(|it| it.origin == cx.origin);
    membership.lan().members().filter(|it| it.status != Status::Left).filter(is_own)
}

/// The cluster of a member, with its age if the member is a server.
pub(crate) fn describe(tags: &Tags) -> String {
    let founded = tags.get(FOUNDED_TAG).and_then(|it| it.parse().ok()).map(WallTime);
    let age = founded.map(|it| format!(" (founded {it})")).unwrap_or_default();
    format!("cluster {}{age}", tags.origin().unwrap_or_default())
}

const STRANGER_ADVICE: &str = "If that agent only has the address of a failed member, remove the member with `tribune \
    force-leave`. To move it to this cluster, name only this cluster's servers in its retry_join, and restart it. \
    If it has left this cluster for a restored one, also run `tribune join` there, with its recovery token.";

const RETURN_ADVICE: &str = "This agent has left that cluster for one that has restored a backup, and does not return by \
    itself. To move it back, run `tribune join` here with the addresses of those servers, and with the token in \
    recovery.token.";

/// How long the diagnosis shows a member of another cluster. Gossip contacts a failed member every 30 seconds.
pub(crate) const MEMORY: Duration = Duration::from_secs(90);

/// How many client agents of other clusters are remembered, and how many are shown.
const STRANGERS_MAX: usize = 64;

const SHOWN_MAX: usize = 8;
