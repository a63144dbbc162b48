//! Networks in which clients reach the servers, but not each other.
//!
//! A probe of a client also asks one server to ping it, so it succeeds there. A client whose probes often succeed only
//! through others is *blocked*, and so gets little gossip. It then relies on the servers:
//!
//! * It compares its members with a server every few seconds, and takes that server's word for failures.
//! * It declares no client dead that has never answered it directly. Without servers, it could not tell.
//!
//! It still notices the deaths of the clients that it reaches. It may have missed a refutation, so it tells a suspected
//! member directly before it declares the death.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use crate::member::{Member, State};
use crate::member_table::Slot;
use crate::message::Message;
use crate::pool::Pool;

/// What a member knows about the network between clients.
#[derive(Debug, Default)]
pub(crate) struct Reachability {
    /// One bit for each of the last probes of a client that has answered, or is out of sight. Set: neither a packet nor
    /// a stream has reached that client directly.
    history: u16,
    /// The probes that were answered through others, and whose streams have not ended.
    relayed: BTreeSet<u64>,
    /// The clients that have told this server that they are blocked, and until when that holds.
    reported: BTreeMap<Slot, Instant>,
}

impl Reachability {
    pub(crate) fn forget(&mut self, slot: Slot) {
        self.reported.remove(&slot);
    }
}

impl Pool {
    /// Whether this is a client that cannot reach many other clients, although they are alive.
    pub fn is_blocked(&self) -> bool {
        let live_servers =
            self.members.servers().filter(|it| self.members.get(*it).state.is_live());
        BLOCKED_MIN <= self.reachability.history.count_ones()
            && live_servers.count() + 1 < self.members.live()
    }

    /// The live clients that have recently told this member that they are blocked.
    pub fn blocked_clients(&self) -> impl Iterator<Item = &Member> {
        let recent = self.reachability.reported.iter().filter(|it| self.now < *it.1);
        let records = recent.map(|it| self.members.get(*it.0));
        records.filter(|it| it.state.is_live()).map(|it| &it.member)
    }

    /// A member has itself answered this one.
    pub(crate) fn on_direct_answer(&mut self, slot: Slot) {
        self.answered.insert(slot);
        // Without a server, blocked probes fail, and only the others would count.
        let has_server =
            self.members.servers().any(|it| self.members.get(it).state == State::Alive);
        if has_server && !self.members.is_server(slot) {
            self.reachability.history <<= 1;
        }
    }

    /// The probe `seq` was answered through another member. `has_stream_failed`: otherwise that may still succeed.
    pub(crate) fn on_relayed_answer(&mut self, slot: Slot, seq: u64, has_stream_failed: bool) {
        if has_stream_failed {
            self.on_blocked_path(slot);
        } else if self.exchanges.values().any(|it| it.is_ping(seq)) {
            self.reachability.relayed.insert(seq);
        }
    }

    /// The stream of the probe `seq` has ended.
    pub(crate) fn on_probe_stream_ended(&mut self, slot: Slot, seq: u64, is_answered: bool) {
        if self.reachability.relayed.remove(&seq) && !is_answered {
            self.on_blocked_path(slot);
        }
    }

    /// No member has answered a probe. Blocked probes end so while this member has not noticed the loss of its servers.
    pub(crate) fn on_failed_probe(&mut self, slot: Slot) {
        if self.is_out_of_sight(slot) {
            self.on_blocked_path(slot);
        }
    }

    fn on_blocked_path(&mut self, slot: Slot) {
        let is_of_clients = !self.members.is_server(self.me) && !self.members.is_server(slot);
        if !is_of_clients || !self.members.has_servers() {
            return;
        }
        self.answered.remove(&slot);
        let was_blocked = self.is_blocked();
        self.reachability.history = self.reachability.history << 1 | 1;
        if self.is_blocked() && !was_blocked {
            let at = self.now + self.rng.up_to(self.blocked_sync_interval());
            self.timers.push_pull = self.timers.push_pull.min(at);
        }
    }

    /// Whether the silence of this client says nothing to this member.
    pub(crate) fn is_out_of_sight(&self, slot: Slot) -> bool {
        self.is_blocked()
            && !self.members.is_server(slot)
            && !self.answered.contains(&slot)
            && !bug!(G17)
    }

    /// The time between two push/pulls of a blocked client.
    pub(crate) fn blocked_sync_interval(&self) -> Duration {
        let members = u32::try_from(self.members.live()).unwrap_or(u32::MAX);
        (SYNC_PER_MEMBER * members).max(self.config.probe_interval * SYNC_PROBES_MIN)
    }

    /// The sender of a push/pull has said whether it is blocked.
    pub(crate) fn on_blocked_report(&mut self, name: &str, is_blocked: bool) {
        let Some(slot) = self.members.find(name) else { return };
        if is_blocked {
            let until = self.now + self.blocked_sync_interval() * REPORT_SYNCS;
            self.reachability.reported.insert(slot, until);
        } else {
            self.reachability.forget(slot);
        }
    }

    /// The addresses of the other servers whose state satisfies `pass`, live ones first.
    pub(crate) fn other_servers(&self, pass: impl Fn(State) -> bool) -> Vec<SocketAddr> {
        let others = self.members.servers().filter(|it| *it != self.me);
        let mut records: Vec<_> =
            others.map(|it| self.members.get(it)).filter(|it| pass(it.state)).collect();
        records.sort_by_key(|it| it.state);
        records.iter().take(SERVERS_MAX).map(|it| it.member.addr).collect()
    }

    /// A random server among the other ones that are most likely to answer.
    pub(crate) fn pick_server(&mut self) -> Option<SocketAddr> {
        let others = self.members.servers().filter(|it| *it != self.me);
        let mut ranked = Vec::new();
        for record in others.map(|it| self.members.get(it)).filter(|it| it.state != State::Left) {
            ranked.push(((record.state, record.silent), record.member.addr));
        }
        let best = ranked.iter().map(|it| it.0).min()?;
        ranked.retain(|it| it.0 == best);
        Some(ranked[self.rng.below(ranked.len() as u64) as usize].1)
    }

    /// Sends the servers a message about a client. Those that count as dead get it too, because this member may have
    /// been cut off.
    pub(crate) fn tell_servers(&mut self, about: Slot, message: &Message) {
        if self.members.is_server(about) {
            return;
        }
        for to in self.other_servers(|it| it != State::Left) {
            self.send_alone(to, std::slice::from_ref(message));
        }
    }
}

/// A client is blocked if so many of its last 16 probes were.
const BLOCKED_MIN: u32 = 3;

/// A whole fleet causes at most 50 push/pulls in a second, and a client at most one in five probes.
const SYNC_PER_MEMBER: Duration = Duration::from_millis(20);
const SYNC_PROBES_MIN: u32 = 5;

/// A server keeps the report of a client for this many of its push/pulls, most of which go to other servers.
const REPORT_SYNCS: u32 = 12;

const SERVERS_MAX: usize = 9;
