//! The server's part in the comparison of an agent's services with the catalog, also of its own.

use tribune_acl::Visibility;
use tribune_local::SyncFailed;
use tribune_state::Registration;

use super::Server;
use crate::common::local::{LocalSync, SyncRequest};
use crate::cx::Cx;
use crate::cx::directory::LAG_MAX;
use crate::wire::rpc::RpcError;

impl Server {
    /// Executes a request of this agent's services and checks.
    pub(crate) fn sync(&mut self, cx: &mut Cx, local: &mut LocalSync, request: SyncRequest) {
        let Self { consensus, replica, writes, .. } = self;
        match request {
            SyncRequest::Sync { id, commands } => {
                writes.sync(cx, consensus, replica, local, id, commands);
            }
            SyncRequest::ReadCatalog { id } => {
                match self.read_node(&cx.config().name, &Visibility::All) {
                    Ok(rows) => {
                        self.has_compared_early = !self.is_recent(cx);
                        local.compare(cx, id, rows);
                    }
                    Err(_) => local.synced(cx.now(), id, Err(SyncFailed)),
                }
            }
        }
    }

    /// A state that is far behind lacks rows that this server has to remove. So it looks again after it has caught up.
    pub(crate) fn repeat_early_comparison(&mut self, cx: &Cx, local: &mut LocalSync) {
        if self.has_compared_early && self.is_recent(cx) && local.is_synced() {
            self.has_compared_early = false;
            if let Ok(rows) = self.read_node(&cx.config().name, &Visibility::All) {
                local.compare_soon_if_different(cx.now(), rows);
            }
        }
    }

    pub(super) fn is_recent(&self, cx: &Cx) -> bool {
        self.consensus.leads()
            || self.consensus.freshness().age(cx.now()).is_some_and(|it| it <= LAG_MAX)
    }

    /// Returns the catalog's rows of a node, so that its agent can compare them with its own. The state of a
    /// follower is good enough: an agent that misses a row writes it again, which changes nothing.
    pub(super) fn read_node(
        &self,
        name: &str,
        visibility: &Visibility,
    ) -> Result<Registration, RpcError> {
        if !self.consensus.leads() && self.consensus.other_leader().is_none() {
            return Err(RpcError::NotLeader);
        }
        let rows = self.replica.view().reader(visibility);
        let mut registration = Registration::default();
        if let Some(node) = rows.node(name).1 {
            registration.id = node.id;
            registration.node = node.name.clone();
            registration.address = node.address.clone();
            registration.datacenter = node.datacenter.clone();
            registration.tagged_addresses = node.tagged_addresses.clone();
            registration.node_meta = node.meta.clone();
        }
        let services = rows.node_services(name).1;
        registration.services = services.into_iter().flat_map(|it| it.services).cloned().collect();
        registration.checks = rows.node_checks(name).1.into_iter().cloned().collect();
        Ok(registration)
    }
}
