//! The events of the gossip pools.

use tribune_base::id::ServerId;
use tribune_gossip::{Change, Member, MemberEvent};

use super::Agent;
use crate::cx::Cx;
use crate::event::Event;
use crate::local::LocalSync;
use crate::membership::claims::needs_confirmation;
use crate::membership::{PoolEvent, ServerTags};
use crate::pool_kind::PoolKind;
use crate::rpc::calls::{Origin, Target};

impl Agent {
    pub(super) fn on_pool_event(&mut self, pool: PoolKind, event: PoolEvent) {
        let Self { cx, membership, events, local, leave, .. } = self;
        match event {
            PoolEvent::Member(event) => {
                cx.event(Event::member(pool, &event));
                let event = membership.under_other_name(pool, &event).unwrap_or(event);
                match pool {
                    PoolKind::Lan => self.on_member(&event),
                    PoolKind::Wan => membership.on_wan_member(cx, &event),
                }
            }
            PoolEvent::User(event) => events.on_event(cx, &event, local.services()),
            PoolEvent::Joined(id, outcome) => {
                let now = cx.now();
                cx.directory
                    .on_joined(outcome.result.is_ok(), |name| membership.lan().doubts(now, name));
                self.home.on_joined(cx, (membership, local), id, outcome);
            }
            PoolEvent::Keyring(outcome) => membership.on_keyring_outcome(cx, outcome),
            PoolEvent::RemoteKeyring(query, operation) => {
                if let Some(server) = &self.server {
                    membership.on_remote_keyring(cx, server.store().view(), query, operation);
                }
            }
            PoolEvent::Exchange { id, to, call, timeout } => {
                let (target, origin) = (Target::Address(to), Origin::Exchange(pool, id));
                cx.call(call, target, origin, cx.now() + timeout);
            }
            PoolEvent::Left => {
                if let Some(leave) = leave {
                    leave.on_left(pool);
                }
                self.advance_leave();
            }
        }
    }

    /// A member of this datacenter has changed.
    fn on_member(&mut self, event: &MemberEvent) {
        if matches!(event.change, Change::Join | Change::Update) {
            let needs_proof = if self.server.is_some() {
                needs_confirmation(&self.cx, &event.member)
            } else {
                let has_news = self.news.on_member(&self.cx, &event.member, &mut self.local);
                self.cx.security().proves_roles() && (has_news || self.changes_acl(&event.member))
            };
            if needs_proof {
                self.claims.insert(&mut self.cx, &event.member);
            } else {
                self.on_member_alive(&event.member);
            }
        }
        let Self { cx, membership, local, server, .. } = self;
        local.set_member_count(cx.now(), membership.lan().live_count());
        if !membership.lan().is_alone() {
            self.copies.on_company(cx);
        }
        match server {
            Some(server) => server.on_member(cx, membership, event),
            None => {
                let is_server = on_member_of_client(cx, local, event);
                if ServerTags::of(&event.member).is_some() {
                    self.home.on_servers_changed(cx, membership, local);
                }
                self.lookups.on_member(
                    cx,
                    (membership, local.services()),
                    &event.member,
                    is_server,
                );
            }
        }
    }

    /// A server has described itself over a connection that proves its role.
    pub(super) fn on_server_confirmed(&mut self, member: &Member) {
        self.on_member_alive(member);
        if let Some(server) = &mut self.server {
            server.on_server_confirmed(&mut self.cx, &mut self.membership, member);
        }
    }
}

/// A member of the datacenter of a client agent has changed. Returns whether it is a server that is alive.
fn on_member_of_client(cx: &mut Cx, local: &mut LocalSync, event: &MemberEvent) -> bool {
    let MemberEvent { member, change, .. } = event;
    let id = ServerId::from(member.id);
    let is_alive = matches!(change, Change::Join | Change::Update);
    let Some(tags) = ServerTags::of(member).filter(|_| is_alive) else {
        if cx.directory.remove(id) {
            cx.on_server_failed(id);
        }
        return false;
    };
    let datacenter = cx.config().datacenter.clone();
    let has_moved = cx.directory.address(id).is_some_and(|it| **it != *tags.address);
    // A recovery changes the id of the cluster, and may have lost rows of this agent.
    let former = cx.directory.get(id).and_then(|it| it.tags().cluster);
    let has_recovered = former.is_some_and(|it| Some(it) != tags.cluster);
    let mut replaced = cx.directory.insert(id, (&member.name, &datacenter), tags, &mut cx.rng);
    replaced.extend(has_moved.then_some(id));
    replaced.iter().for_each(|it| cx.on_server_failed(*it));
    local.retry_sync(cx.now());
    if *change == Change::Join || !replaced.is_empty() || has_recovered {
        local.compare_with_server(cx.now());
    }
    cx.on_server_joined();
    true
}
