//! Tells the loss of the quorum from an election. Only the former moves prepared queries to other datacenters.
//!
//! The quorum is lost if this server has had no leader for longer than an election takes, and gossip reports so many
//! voters as failed that none can be elected. That lasts until there is a leader again, which then records the failures.
//!
//! A server that hears no other agent of its datacenter may be the one that is cut off. It answers only stale reads, with
//! all instances. A query whose targets have no instances either returns those of the catalog. Reads that permit no stale
//! answer still fail.

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_api::coordinate::QuorumLoss;
use tribune_base::bug;
use tribune_base::id::ServerId;

use super::Server;
use crate::common::membership::Membership;
use crate::cx::Cx;
use crate::wire::pool_kind::PoolKind;

impl Server {
    /// A packet of gossip has arrived.
    pub(crate) fn on_packet(&mut self, cx: &Cx, pool: PoolKind) {
        if pool == PoolKind::Lan {
            self.failure_reports.on_packet(cx.now(), cx.config().gossip.probe_interval);
        }
    }

    /// Publishes whether the quorum is lost, and which agents have failed. Call this regularly.
    pub(super) fn check_quorum(&mut self, cx: &mut Cx, membership: &mut Membership) {
        let was_lost = cx.directory.coordinates().quorum_loss.is_some();
        let is_lost = self.consensus.raft().leader().is_none()
            && (was_lost || self.has_lost_quorum(cx, membership));
        let loss = is_lost.then(|| {
            let failed = membership.lan().members().filter(|it| self.failure_reports.is_gone(it));
            QuorumLoss { failed: failed.map(|it| Arc::clone(&it.name)).collect() }
        });
        cx.directory.set_quorum_loss(loss);
        if is_lost && !was_lost {
            self.release(cx, membership);
        }
    }

    fn has_lost_quorum(&self, cx: &Cx, membership: &Membership) -> bool {
        // A server that has had no leader since its start has no state to answer from.
        let Some(age) = self.consensus.freshness().age(cx.now()) else { return false };
        let election_max = self.consensus.election_max().max(cx.config().hold_max);
        election_max < age && !self.can_elect(membership) || bug!(D11)
    }

    /// Whether a majority of the voters may be running. A server that hears no member believes none of its failures.
    fn can_elect(&self, membership: &Membership) -> bool {
        let running = membership.lan().members().filter(|it| !self.failure_reports.is_gone(it));
        let running: BTreeSet<_> = running.map(|it| ServerId::from(it.id)).collect();
        let voters = &self.consensus.raft().configuration().voters;
        voters.len() < 2 * voters.keys().filter(|it| running.contains(it)).count()
    }
}
