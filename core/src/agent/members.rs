//! The events of the gossip pools.

use std::net::SocketAddr;

use tribune_base::id::ServerId;
use tribune_gossip::{Change, Member, MemberEvent, Status};

use super::Agent;
use super::role::Role;
use crate::common::generation::Generation;
use crate::common::local::LocalSync;
use crate::common::membership::PoolEvent;
use crate::common::membership::claims::needs_confirmation;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::Reply;
use crate::wire::server_tags::ServerTags;

impl Agent {
    pub(super) fn on_pool_event(&mut self, pool: PoolKind, event: PoolEvent) {
        let Self { cx, membership, events, local, leave, .. } = self;
        match event {
            PoolEvent::Member(event) => {
                cx.event(Event::member(pool, &event));
                let event = membership.under_other_name(pool, &event).unwrap_or(event);
                match pool {
                    PoolKind::Lan => self.on_member(&event),
                    PoolKind::Wan => {
                        membership.on_wan_member(cx, &event);
                        if let Some(server) = self.role.server_mut() {
                            server.on_wan_member(cx, membership);
                        }
                    }
                }
            }
            PoolEvent::Namesake(name, address) => {
                if let (PoolKind::Lan, Some(server)) = (pool, self.role.server()) {
                    server.on_namesake(cx, &name, address);
                }
            }
            PoolEvent::User(event) => events.on_event(cx, &event, local.services()),
            PoolEvent::Joined(id, outcome) => {
                let now = cx.now();
                cx.directory
                    .on_joined(outcome.result.is_ok(), |name| membership.lan().doubts(now, name));
                match &mut self.role {
                    Role::Server(_) => cx.finish(id, outcome.result),
                    Role::Client(client) => {
                        client.home.on_joined(cx, (membership, local), id, outcome);
                    }
                }
            }
            PoolEvent::Keyring(outcome) => membership.on_keyring_outcome(cx, outcome),
            PoolEvent::RemoteKeyring(query, operation) => {
                if let Role::Server(server) = &self.role {
                    membership.on_remote_keyring(cx, server.store().view(), query, operation);
                }
            }
            PoolEvent::Exchange { id, to, call, timeout } => {
                let (target, origin) = (Target::Address(to), Origin::Exchange(pool, id));
                cx.call(call, target, origin, cx.now() + timeout);
            }
            // The leader may have removed this node. A suspicion may be all that this agent hears of that.
            PoolEvent::Refuted => {
                if pool == PoolKind::Lan {
                    local.compare_after_removal(cx.now());
                }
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
            self.examine(&event.member);
        } else if let Role::Client(client) = &mut self.role {
            client.home.on_member_gone(&event.member);
        }
        self.local.set_member_count(self.cx.now(), self.membership.lan().live_count());
        if !self.membership.lan().is_alone() {
            self.on_company();
        }
        match &mut self.role {
            Role::Server(server) => server.on_member(&mut self.cx, &mut self.membership, event),
            Role::Client(_) => self.on_member_of_client(event),
        }
    }

    /// Believes the tags of a member that is alive, or first asks it for them.
    fn examine(&mut self, member: &Member) {
        let needs_proof = match &self.role {
            Role::Server(_) => needs_confirmation(&self.cx, member),
            Role::Client(client) => {
                let has_news = self.news.on_member(&self.cx, member, &mut self.local);
                let has_news = has_news || client.home.is_concerned_by(member);
                self.cx.security().proves_roles() && (has_news || self.changes_acl(member))
            }
        };
        if needs_proof {
            self.claims.insert(&mut self.cx, member);
        } else {
            self.believe(member);
        }
    }

    /// A member of the datacenter of this client agent has changed.
    fn on_member_of_client(&mut self, event: &MemberEvent) {
        let Self { cx, membership, local, role: Role::Client(client), .. } = self else { return };
        let home = &mut client.home;
        let is_server = update_directory(cx, local, event, home.may_call(&event.member));
        if ServerTags::is_server(&event.member) {
            let origin = cx.origin;
            home.on_servers_changed(cx, membership, local);
            // The first server of a cluster may already have a later generation.
            if origin.is_none() && cx.origin.is_some() && home.is_concerned_by(&event.member) {
                return self.on_member(event);
            }
        }
        client.lookups.on_member(cx, (membership, local.services()), &event.member, is_server);
    }

    /// Acts on the tags of a member that is alive.
    fn believe(&mut self, member: &Member) {
        self.on_member_alive(member);
        if let Role::Client(client) = &mut self.role
            && let Some(generation) = client.home.on_member_alive(member)
        {
            self.follow_generation(generation);
        }
    }

    /// From now on, this client agent calls only the servers of this generation.
    fn follow_generation(&mut self, generation: Generation) {
        let Self { cx, membership, local, role: Role::Client(client), .. } = self else { return };
        let home = &mut client.home;
        home.set_generation(cx, local, generation);
        for member in membership.lan().members().filter(|it| it.status == Status::Alive) {
            let may_call = home.may_call(member);
            if ServerTags::is_server(member)
                && may_call != cx.directory.get(member.id.into()).is_some()
            {
                let event = MemberEvent { member: member.clone(), change: Change::Join };
                update_directory(cx, local, &event, may_call);
            }
        }
        // A recovery may have lost rows of this agent.
        local.compare_with_server(cx.now());
        let alive = membership.lan().members().filter(|it| it.status == Status::Alive);
        let others: Vec<_> = alive.filter(|it| home.is_concerned_by(it)).cloned().collect();
        for server in &others {
            self.examine(server);
        }
    }

    /// A server has said whether it has a leader, or has not answered.
    pub(super) fn on_generation_reply(&mut self, address: SocketAddr, has_leader: bool) {
        let Self { cx, membership, local, role: Role::Client(client), .. } = self else { return };
        let home = &mut client.home;
        if let Some(generation) = home.on_reply(cx, membership, local, address, has_leader) {
            self.follow_generation(generation);
        }
    }

    /// The call to a member that claims to be a server has ended.
    pub(super) fn on_claim_reply(&mut self, name: &str, mut reply: Option<Reply>) {
        let Self { cx, membership, claims, news, role, .. } = self;
        // The call also reaches other generations, and so any cluster that has taken the address.
        reply.take_if(|reply| {
            let Reply::Identity(identity) = reply else { return false };
            cx.origin.zip(identity.tags.origin()).is_some_and(|(own, theirs)| own != theirs)
        });
        if let (Some(Reply::Identity(identity)), Role::Client(_)) = (&reply, role) {
            news.on_identity(cx, identity);
        }
        if let Some(member) = claims.on_reply(cx, membership, name, reply) {
            self.on_server_confirmed(&member);
        }
    }

    /// A server has described itself over a connection that proves its role.
    fn on_server_confirmed(&mut self, member: &Member) {
        self.believe(member);
        if let Role::Server(server) = &mut self.role {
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
