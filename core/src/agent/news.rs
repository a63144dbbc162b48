//! What an agent has to know before, or without, a state that the leader has confirmed: the tokens in its own log,
//! the evicted agents, and that a backup was restored.
//!
//! A server announces the last two in its member tags. Gossip is only a hint, so a client agent that sees other
//! tags asks the server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_api::diagnosis::Exclusion;
use tribune_base::hash::{FNV1A_START, fnv1a_from};
use tribune_base::id::{Index, LogId, NodeId, ServerId};
use tribune_base::time::WallTime;
use tribune_gossip::Member;
use tribune_raft::{self as raft, Payload};
use tribune_state::entry::Envelope;
use tribune_state::trust::{self, CLOCK_DIFFERENCE_MAX};
use tribune_state::{Snapshot, Store};

use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::server::Server;
use crate::wire::rpc::ServerIdentity;
use crate::wire::server_tags::{EVICTIONS_TAG, FOUNDED_TAG, RESTORE_TAG, ServerTags};

/// This knowledge, of a server or of a client agent.
#[derive(Debug, Default)]
pub(crate) struct News {
    /// The last entry of the log at the start, and [`View::logged`](crate::View::logged).
    logged: Option<(LogId, Snapshot)>,
    /// On a server: the indexes of the table `trust` and of the last restore that its tags stand for.
    announced: Option<(Index, Index)>,
    /// On a server: when its cluster was founded, if it has an entry of that time.
    founded: Option<WallTime>,
    /// Whether it has applied that entry.
    is_founded: bool,
    /// The evicted agents, and until when their certificates may be valid.
    evicted_until: BTreeMap<NodeId, WallTime>,
    evicted: Arc<BTreeSet<ServerId>>,
    /// On a client agent: the tag of the server that has last sent its evictions.
    evictions_tag: Option<Arc<str>>,
    /// On a client agent: the last tag of a restore.
    restore_tag: Option<Arc<str>>,
}

impl News {
    /// A server does not know after a start which entries of its log are committed, and applies none until a
    /// leader tells it. In an outage, the tokens of its snapshot would be all that it has.
    pub(crate) fn new(cx: &Cx, store: &Store, log: &raft::Restored) -> Self {
        let covered = log.snapshot.as_ref().map_or(Index(0), |it| it.last.index);
        let tail = || log.entries.iter().filter(|it| covered < it.id.index);
        let entries = tail().filter_map(|it| match &it.payload {
            Payload::Command(bytes) => Some((it.id.index, Envelope::decode(bytes).ok()?)),
            Payload::Empty | Payload::Configuration(_) => None,
        });
        let may_have_acl = cx.acl().is_on() || cx.acl().is_explicit || store.view().has_acl();
        let last = tail().next_back().filter(|_| may_have_acl);
        Self {
            founded: store.view().founded().or_else(|| Some(entries.clone().next()?.1.1.stamp)),
            logged: last.map(|it| (it.id, store.view().access_after(store.without_late(entries)))),
            ..Self::default()
        }
    }

    pub(crate) fn logged(&self) -> Option<&Snapshot> {
        self.logged.as_ref().map(|it| &it.1)
    }

    /// The newest tokens and certificates that a server knows.
    pub(crate) fn access<'a>(&'a self, server: &'a Server) -> &'a Snapshot {
        self.logged().unwrap_or_else(|| server.store().view())
    }

    /// Why the other agents refuse this one.
    pub(crate) fn exclusion(&self, cx: &Cx, server: Option<&Server>) -> Option<Exclusion> {
        if server.is_some_and(|it| cx.security().has_foreign_key(self.access(it))) {
            return Some(Exclusion::ForeignKey);
        }
        cx.is_evicted().then_some(Exclusion::Evicted)
    }

    /// The agents whose connections the shell has to refuse.
    pub(crate) const fn evicted(&self) -> &Arc<BTreeSet<ServerId>> {
        &self.evicted
    }

    /// The same for [`ServerIdentity::evicted`].
    pub(crate) fn evictions(&self, cx: &Cx) -> Option<Vec<(NodeId, WallTime)>> {
        let valid = self.evicted_until.iter().filter(|it| cx.wall() < *it.1);
        Some(valid.map(|(id, until)| (*id, *until)).collect::<Vec<_>>()).filter(|it| !it.is_empty())
    }

    /// Follows the state of this server, and announces what has changed.
    pub(crate) fn follow(
        &mut self,
        cx: &Cx,
        server: &Server,
        membership: &mut Membership,
        local: &mut LocalSync,
    ) {
        let applied = server.applied();
        // An entry of a later term shows that a leader has replaced the end of the log.
        let is_passed = |(last, _): &mut (LogId, _)| {
            last.index <= applied || Some(last.term) < server.raft().term_at(applied)
        };
        let was_logged = self.logged.take_if(is_passed).is_some();
        let state = server.store().view();
        let indexes = (state.index_of(&trust::Topic.into()), state.restored_at());
        let before = self.announced.replace(indexes);
        let is_founded = !self.is_founded && state.founded().is_some();
        if before == Some(indexes) && !was_logged && !is_founded {
            return;
        }
        // The backup may have the tokens for the rows that the catalog has refused.
        if before.is_some_and(|it| it.1 != indexes.1) {
            local.compare_with_server(cx.now());
        }
        let rows = self.access(server).all().holders().filter(|it| it.is_evicted);
        let all: BTreeMap<_, _> =
            rows.map(|it| (it.holder.id, it.expires + CLOCK_DIFFERENCE_MAX)).collect();
        let hash = all.keys().fold(FNV1A_START, |hash, it| fnv1a_from(hash, &it.0.0.to_le_bytes()));
        self.is_founded |= is_founded;
        self.founded = state.founded().or(self.founded);
        let tags = [
            self.founded.map(|it| (FOUNDED_TAG.to_owned(), it.0.to_string())),
            (!all.is_empty()).then(|| (EVICTIONS_TAG.to_owned(), format!("{hash:x}"))),
            (indexes.1 != Index(0)).then(|| (RESTORE_TAG.to_owned(), indexes.1.to_string())),
        ];
        membership.set_state_tags(cx.now(), tags.into_iter().flatten().collect());
        self.evicted = ids(&all);
        self.evicted_until = all;
    }

    /// A member of a client agent's pool is alive. Returns whether the agent has to ask it for its evictions.
    pub(crate) fn on_member(&mut self, cx: &Cx, member: &Member, local: &mut LocalSync) -> bool {
        let tag = |name| member.tags.get(name).filter(|_| ServerTags::is_server(member));
        if let Some(restore) = tag(RESTORE_TAG).filter(|it| self.restore_tag.as_ref() != Some(it)) {
            self.restore_tag = Some(Arc::clone(restore));
            local.compare_with_server(cx.now());
        }
        tag(EVICTIONS_TAG).is_some_and(|it| self.evictions_tag.as_ref() != Some(it))
    }

    /// A server has described itself to this client agent. One that lags behind takes no eviction back.
    pub(crate) fn on_identity(&mut self, cx: &Cx, server: &ServerIdentity) {
        self.evictions_tag = server.tags.get(EVICTIONS_TAG).cloned();
        self.evicted_until.extend(server.evicted.iter().flatten().copied());
        self.evicted_until.retain(|_, until| cx.wall() < *until);
        self.evicted = ids(&self.evicted_until);
    }
}

fn ids(nodes: &BTreeMap<NodeId, WallTime>) -> Arc<BTreeSet<ServerId>> {
    Arc::new(nodes.keys().map(|it| ServerId::from(*it)).collect())
}
