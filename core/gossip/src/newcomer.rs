//! Which cluster may take in a member that has none yet.
//!
//! A cluster keeps contacting the addresses of its failed members. A new member at such an address may be a replacement,
//! or the beginning of a second cluster. Only the addresses that it is told to join say which. So it ignores an unknown
//! cluster that speaks first, and asks whether that one has servers at these addresses.
//!
//! The addresses may also be outdated. A member that stays alone therefore accepts a cluster that knows its name too.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tribune_base::bug;
use tribune_base::id::ClusterId;
use tribune_base::time::{Duration, Instant};

use crate::exchange::Purpose;
use crate::member::{Member, Status};
use crate::message::Alive;
use crate::pool::Pool;
use crate::state::alive;
use crate::stream::StreamMessage;

/// The addresses of others that a member is told to join.
#[derive(Debug)]
pub(crate) struct JoinAddresses {
    addrs: BTreeSet<SocketAddr>,
    /// From this time, they count as outdated if the member is alone.
    outdated_at: Instant,
}

impl Member {
    /// Whether this member can be joined at an address. A server can at two ports.
    pub fn listens_at(&self, addr: SocketAddr) -> bool {
        self.addr == addr || self.addr.ip() == addr.ip() && self.server_port() == Some(addr.port())
    }

    fn server_port(&self) -> Option<u16> {
        self.tags.get("port")?.parse().ok()
    }
}

impl Pool {
    /// Sets the addresses at which this member expects its cluster. An empty list means that they are being looked up.
    pub fn set_join_addresses(&mut self, all: &[SocketAddr]) {
        let addrs: BTreeSet<_> =
            all.iter().copied().filter(|it| !self.local().listens_at(*it)).collect();
        let outdated_at =
            self.join_addresses.as_ref().map_or(self.now + ALONE_MAX, |it| it.outdated_at);
        let names_only_itself = addrs.is_empty() && !all.is_empty();
        self.join_addresses = (!names_only_itself).then_some(JoinAddresses { addrs, outdated_at });
    }

    /// Whether this member has no cluster, and knows neither the sender of a message nor its cluster.
    pub(crate) fn is_approached(&self, from: SocketAddr, cluster: Option<ClusterId>) -> bool {
        cluster.is_some()
            && self.identities.cluster.is_none()
            && self.members().all(|it| it.addr != from && it.tags.origin() != cluster)
    }

    /// Asks such a sender whether its cluster expects this member. Returns `false` if there is no doubt.
    pub(crate) fn asks_first(&mut self, addr: SocketAddr) -> bool {
        let Some(JoinAddresses { addrs, outdated_at }) = &self.join_addresses else { return false };
        let is_outdated = *outdated_at <= self.now && self.live() == 1;
        if addrs.contains(&addr) || addrs.is_empty() && *outdated_at <= self.now || bug!(I08) {
            return false;
        }
        if !self
            .exchanges
            .values()
            .any(|it| matches!(it, Purpose::Expects { addr: to } if *to == addr))
        {
            let (addrs, me) = (addrs.clone(), is_outdated.then(|| alive(self.local())));
            self.begin_exchange(
                addr,
                Purpose::Expects { addr },
                &StreamMessage::Expects { addrs, me },
            );
        }
        true
    }

    /// The answer to that question.
    pub(crate) fn expects(&self, addrs: &BTreeSet<SocketAddr>, sender: Option<&Alive>) -> bool {
        let servers = self.members().filter(|it| it.status != Status::Left);
        let servers =
            servers.filter_map(|it| Some([it.addr, (it.addr.ip(), it.server_port()?).into()]));
        let told = self.join_addresses.iter().flat_map(|it| it.addrs.iter().copied());
        servers.flatten().chain(told).any(|it| addrs.contains(&it))
            || sender
                .is_some_and(|it| self.member(&it.name).is_some_and(|known| known.addr == it.addr))
    }
}

/// How long a member waits for an answer from its own addresses.
const ALONE_MAX: Duration = Duration::from_secs(10);
