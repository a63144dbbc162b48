//! The events of the gossip pools.

use tribune_base::id::ServerId;
use tribune_gossip::{Change, Member, MemberEvent, Status};

use super::Agent;
use crate::cx::Cx;
use crate::event::Event;
use crate::identity::generation::Generation;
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
            PoolEvent::Namesake(name, address) => {
                if let (PoolKind::Lan, Some(server)) = (pool, &self.server) {
                    server.on_namesake(cx, &name, address);
                }
            }
            PoolEvent::User(event) => events.on_event(cx, &event, local.services()),
            PoolEvent::Joined(id, outcome) => {
                let now = cx.now();
                cx.directory
                    .on_joined(outcome.result.is_ok(), |name| membership.lan().doubts(now, name));
                let chosen = self.home.chosen_generation(cx, membership, id, &outcome);
                self.home.on_joined(cx, (membership, local), id, outcome);
                if let Some(generation) = chosen {
                    self.follow_generation(generation);
                }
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
                let has_news = has_news || self.home.raised_by(&event.member.tags).is_some();
                self.cx.security().proves_roles() && (has_news || self.changes_acl(&event.member))
            };
            if needs_proof {
                self.claims.insert(&mut self.cx, &event.member);
            } else {
                self.believe(&event.member);
            }
        }
        self.local.set_member_count(self.cx.now(), self.membership.lan().live_count());
        if !self.membership.lan().is_alone() {
            self.on_company();
        }
        match &mut self.server {
            Some(server) => server.on_member(&mut self.cx, &mut self.membership, event),
            None => self.on_member_of_client(event),
        }
    }

    /// A member of the datacenter of this client agent has changed.
    fn on_member_of_client(&mut self, event: &MemberEvent) {
        let Self { cx, membership, local, home, .. } = self;
        let is_server = update_directory(cx, local, event, home.may_call(&event.member));
        if ServerTags::of(&event.member).is_some() {
            let origin = cx.origin;
            home.on_servers_changed(cx, membership, local);
            // The first server of a cluster may already have a later generation.
            if origin.is_none()
                && cx.origin.is_some()
                && home.raised_by(&event.member.tags).is_some()
            {
                return self.on_member(event);
            }
        }
        self.lookups.on_member(cx, (membership, local.services()), &event.member, is_server);
    }

    /// Acts on the tags of a member that is alive.
    fn believe(&mut self, member: &Member) {
        self.on_member_alive(member);
        if let Some(generation) = self.home.raised_by(&member.tags) {
            self.follow_generation(generation);
        }
    }

    /// From now on, this client agent calls only the servers of this generation.
    pub(super) fn follow_generation(&mut self, generation: Generation) {
        let Self { cx, membership, local, home, .. } = self;
        home.set_generation(cx, local, generation);
        for member in membership.lan().members().filter(|it| it.status == Status::Alive) {
            let may_call = home.may_call(member);
            if ServerTags::of(member).is_some()
                && may_call != cx.directory.get(member.id.into()).is_some()
            {
                let event = MemberEvent { member: member.clone(), change: Change::Join };
                update_directory(cx, local, &event, may_call);
            }
        }
        // A recovery may have lost rows of this agent.
        local.compare_with_server(cx.now());
    }

    /// A server has described itself over a connection that proves its role.
    pub(super) fn on_server_confirmed(&mut self, member: &Member) {
        self.believe(member);
        if let Some(server) = &mut self.server {
            server.on_server_confirmed(&mut self.cx, &mut self.membership, member);
        }
    }
}

/// Stores the change of a member in the directory of a client agent. Returns whether it is a server to call.
fn update_directory(
    cx: &mut Cx,
    local: &mut LocalSync,
    event: &MemberEvent,
    may_call: bool,
) -> bool {
    let MemberEvent { member, change, .. } = event;
    let id = ServerId::from(member.id);
    let is_alive = matches!(change, Change::Join | Change::Update);
    let Some(tags) = ServerTags::of(member).filter(|_| is_alive && may_call) else {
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
