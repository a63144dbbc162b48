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
            && self.is_new_to(from)
            && self.members().all(|it| it.tags.origin() != cluster)
    }

    /// Whether this member has no cluster, and does not know the sender of a message.
    pub(crate) fn is_new_to(&self, from: SocketAddr) -> bool {
        self.identities.cluster.is_none() && self.members().all(|it| it.addr != from)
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

#[test]
fn a_new_member_ignores_the_end_of_a_push_pull_with_its_predecessor() {
    use tribune_base::id::{NodeId, Uuid};

    use crate::member::{Identity, State, Tags};
    use crate::stream::Entry;

    let address = |n: u8| SocketAddr::from(([10, 0, 0, n], 8301));
    let pool = |n: u8, tags: Tags| {
        let me = Identity::new(format!("n{n}"), NodeId(Uuid(n.into())), address(n), tags);
        Pool::new(crate::Config::lan("dc1"), me, 1, Instant::START)
    };
    let origin = (crate::ORIGIN_TAG.into(), ClusterId(7).to_string().into());
    let senders = [pool(1, Tags::from_iter([origin])), pool(1, Tags::default())];
    for (sender, told, members) in senders.iter().flat_map(|it| [(it, 9, 1), (it, 1, 2)]) {
        let mut new = pool(2, Tags::default());
        new.set_join_addresses(&[address(told)]);
        let (alive, status_ltime) = (alive(sender.local()), sender.local().status_ltime);
        let entry = Entry { alive, state: State::Alive, leaving: false, status_ltime, age: 0 };
        let push = StreamMessage::Push { entries: vec![entry], events: Vec::new() };
        new.handle_exchange(Instant::START, address(1), push.to_bytes("dc1"), |_| false);
        assert_eq!(new.members().count(), members, "told to join {}", address(told));
    }
}
