//! The addresses at which this server has run, which show its [lineage](crate::identity).

use tribune_base::id::LogId;
use tribune_local::ChangeSeq;
use tribune_raft as raft;

use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::wire::identity::Lineage;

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

/// A server that restarts at ever new addresses keeps the first and the last ones.
const ADDRESSES_MAX: usize = 64;

const ADDRESSES: &str = "raft/status/addresses";
