//! The incarnation of this agent, and what its disk remembers of its moves.

use std::net::SocketAddr;

use tribune_base::id::LogId;
use tribune_base::time::{Duration, Instant};
use tribune_local::ChangeSeq;
use tribune_raft as raft;

use super::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::wire::identity::{Incarnation, Lineage};

/// The addresses of this server, which a leader may commit before they reach its own log.
#[derive(Debug)]
pub(crate) struct ServerMoves {
    /// [`Lineage::addresses`], the oldest first.
    addresses: Vec<String>,
    /// The change that writes them.
    change: ChangeSeq,
}

impl ServerMoves {
    pub(crate) fn new(
        cx: &mut Cx,
        files: &Files,
        raft: &raft::Node,
        local: &mut LocalSync,
    ) -> Self {
        let stored: Vec<String> = files.list(cx, ADDRESSES);
        let mut addresses = stored.clone();
        let configured = raft.configuration().address(raft.id()).map(str::to_owned);
        for address in configured.into_iter().chain([cx.config().rpc_address()]) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        while ADDRESSES_MAX < addresses.len() {
            addresses.remove(ADDRESSES_MAX / 2);
        }
        if addresses != stored {
            local.save(cx.now(), vec![(ADDRESSES, text(&addresses))]);
        }
        Self { addresses, change: local.services().last_change() }
    }

    /// Forgets the moves once the current log has the current address. A copy may later move to a former one.
    pub(crate) fn follow_log(&mut self, cx: &Cx, raft: &raft::Node, local: &mut LocalSync) {
        if self.addresses.len() == 1 {
            return;
        }
        let is_current = raft.current_as_of().is_some() || raft.lease_until().is_some();
        if is_current && raft.is_configuration_settled() && is_configured(cx, raft) {
            self.addresses = vec![cx.config().rpc_address()];
            local.save(cx.now(), vec![(ADDRESSES, text(&self.addresses))]);
        }
    }

    pub(crate) fn lineage(&self, last: LogId, local: &LocalSync) -> Lineage {
        // A full disk must not keep the server from its group.
        let is_durable =
            local.services().is_settled(self.change).saved || local.save_error.is_some();
        Lineage { last, addresses: self.addresses.clone(), is_durable }
    }
}

/// Whether the log of this server has it at the address of this process.
pub(crate) fn is_configured(cx: &Cx, raft: &raft::Node) -> bool {
    raft.configuration().address(raft.id()) == Some(&cx.config().rpc_address())
}

/// The moves of this client agent.
#[derive(Debug)]
pub(crate) struct ClientMoves {
    count: u64,
    /// Where a server has last accepted it.
    address: Option<SocketAddr>,
    /// When the move to the current address counts.
    accepted_at: Option<Instant>,
}

impl ClientMoves {
    pub(crate) fn new(cx: &mut Cx, files: &Files) -> Self {
        let count = files.value(cx, INCARNATION).unwrap_or(0);
        Self { count, address: files.value(cx, ADDRESS), accepted_at: None }
    }

    pub(crate) const fn incarnation(&self) -> Incarnation {
        Incarnation::Client(self.count)
    }

    pub(crate) const fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// A server has answered this agent.
    pub(crate) fn on_served(&mut self, cx: &Cx, local: &mut LocalSync) {
        match self.address {
            None => self.store(cx, local),
            Some(address) if address == cx.config().lan_address() => {}
            Some(_) => _ = self.accepted_at.get_or_insert_with(|| cx.now() + OBJECTION_MAX),
        }
    }

    pub(crate) fn handle_timeout(&mut self, cx: &Cx, local: &mut LocalSync) {
        if self.accepted_at.take_if(|it| *it <= cx.now()).is_some() {
            self.count = self.count.saturating_add(1);
            self.store(cx, local);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.accepted_at.unwrap_or(Instant::NEVER)
    }

    fn store(&mut self, cx: &Cx, local: &mut LocalSync) {
        self.address = Some(cx.config().lan_address());
        let count = (self.count != 0).then_some(self.count);
        local.save(cx.now(), vec![(ADDRESS, text(self.address)), (INCARNATION, text(count))]);
    }
}

/// How long a server may take to show a client agent that it still runs elsewhere.
const OBJECTION_MAX: Duration = Duration::from_secs(2);

/// A server that restarts at ever new addresses keeps the first and the last ones.
const ADDRESSES_MAX: usize = 64;

const ADDRESSES: &str = "raft/status/addresses";
const ADDRESS: &str = "identity/address";
const INCARNATION: &str = "identity/incarnation";
