//! What gossip claims about servers, until the servers confirm it.
//!
//! Any member can announce any name, id, address and tags. Where TLS proves roles, an agent therefore calls the
//! announced address. Only a server can receive that call, and the agent uses its reply instead of the claim.
//! Without TLS, a server does so if the address belongs to another server.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::id::NodeId;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_gossip::{Member, Status};

use super::Membership;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::rpc::{Call, Reply, ServerIdentity};
use crate::wire::server_tags::ServerTags;

/// The unconfirmed claims, by the names of their members.
#[derive(Debug, Default)]
pub(crate) struct Claims(BTreeMap<Arc<str>, Claim>);

#[derive(Debug)]
struct Claim {
    /// When to call the member. `None`: a call is pending.
    call_at: Option<Instant>,
    /// The pause after the next call that does not confirm the claim.
    pause: Duration,
}

impl Claims {
    /// A member has joined or changed. Asks it for its identity, if it claims to be another server.
    pub(crate) fn insert(&mut self, cx: &mut Cx, member: &Member) {
        let is_other = *member.name != *cx.config().name;
        let Some(address) = claimed_address(member).filter(|_| is_other) else { return };
        let before =
            self.0.insert(Arc::clone(&member.name), Claim { call_at: None, pause: PAUSE_MIN });
        if before.is_none_or(|it| it.call_at.is_some()) {
            identify(cx, &member.name, address);
        }
    }

    /// A call has ended. Returns the member as it describes itself, if it is a server and still alive.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
        name: &str,
        reply: Option<Reply>,
    ) -> Option<Member> {
        let claim = self.0.get_mut(name)?;
        claim.call_at = Some(cx.now() + claim.pause);
        claim.pause = PAUSE_MAX.min(claim.pause * 2);
        let Reply::Identity(identity) = reply? else { return None };
        let claimed = live_member(membership, name)?;
        if (&*claimed.name, claimed.id) != (&*identity.name, identity.id) {
            // Outdated news has ended by then.
            if claim.pause == PAUSE_MIN * 32 && claimed.id != identity.id {
                let known = (identity.id.into(), identity.addr.to_string());
                cx.event(Event::Conflict {
                    known,
                    claimed: (claimed.id.into(), claimed.addr.to_string()),
                });
            }
            return None;
        }
        let confirmed = Member { addr: identity.addr, tags: identity.tags, ..claimed.clone() };
        if confirmed == *claimed {
            self.0.remove(name);
        }
        Some(confirmed)
    }

    /// Repeats the calls that are due, and forgets the claims that gossip no longer makes.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx, membership: &Membership) {
        self.0.retain(|name, claim| {
            if claim.call_at.take_if(|at| *at <= cx.now()).is_none() {
                return true;
            }
            let Some(address) = live_member(membership, name).and_then(claimed_address) else {
                return false;
            };
            identify(cx, name, address);
            true
        });
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.0.values().filter_map(|it| it.call_at).min().unwrap_or(Instant::NEVER)
    }
}

impl Membership {
    /// The reply of this server to [`Call::Identify`].
    pub(crate) fn identity(&self, evicted: Option<Vec<(NodeId, WallTime)>>) -> Reply {
        let Member { name, id, addr, tags, .. } = self.lan.local().clone();
        Reply::Identity(Box::new(ServerIdentity {
            name: name.to_string(),
            id,
            addr,
            tags,
            evicted,
        }))
    }
}

/// Whether this server believes the news of a member only after it has asked that member.
pub(crate) fn needs_confirmation(cx: &Cx, member: &Member) -> bool {
    let is_taken = |it: ServerTags| {
        it.address == cx.config().rpc_address()
            || cx.directory.has_other_at(member.id.into(), &it.address)
    };
    cx.security().proves_roles()
        || member.id != cx.config().id && ServerTags::of(member).is_some_and(is_taken)
}

fn live_member<'a>(membership: &'a Membership, name: &str) -> Option<&'a Member> {
    membership.lan.member(name).filter(|it| matches!(it.status, Status::Alive | Status::Leaving))
}

fn claimed_address(member: &Member) -> Option<SocketAddr> {
    ServerTags::of(member).map(|it| SocketAddr::new(member.addr.ip(), it.port))
}

fn identify(cx: &mut Cx, name: &Arc<str>, address: SocketAddr) {
    let origin = Origin::Claim(Arc::clone(name));
    cx.call(Call::Identify, Target::Address(address), origin, cx.now() + REPLY_MAX);
}

/// How long a server may take to reply, including the handshake.
const REPLY_MAX: Duration = Duration::from_secs(5);

/// The first pause between two calls. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(100);

/// The longest pause between two calls.
const PAUSE_MAX: Duration = Duration::from_secs(10);
