//! Prepared queries without instances in this datacenter: they continue in other datacenters, one after the
//! other.

use tribune_api::acl::DownPolicy;
use tribune_api::http::Response;
use tribune_api::plan::{Consistency, Read};
use tribune_api::query::Failover;
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};

use super::consensus::Consensus;
use super::replica::Replica;
use crate::contract::reply::Reply;
use crate::cx::Cx;
use crate::cx::calls::Origin;
use crate::cx::pending::Pending;
use crate::view::render::RequestId;
use crate::wire::rpc::Request;

/// Whether a default read is answered like a stale one: it executes a query with failover, and the quorum is lost.
pub(super) fn needs_no_leader(
    cx: &Cx,
    consensus: &Consensus,
    replica: &Replica,
    read: &Read,
) -> bool {
    if cx.directory.coordinates().quorum_loss.is_none() || consensus.raft().leader().is_some() {
        return false;
    }
    // This server may have missed the revocation of the token.
    let distrusts_tokens = cx.acl().is_on() && cx.acl().down_policy == DownPolicy::Deny;
    let rows = replica.view().reader(&read.visibility);
    read.consistency == Consistency::Default
        && !distrusts_tokens
        && read.query.execution().is_some_and(|it| it.has_failover(rows))
}

/// The other datacenters for a read, if it is a query that finds nothing here.
pub(super) fn of_read(cx: &Cx, replica: &Replica, read: &Read) -> Option<Box<Failover>> {
    let execution = read.query.execution()?;
    let rows = replica.view().reader(&read.visibility);
    Failover::begin(execution, rows, cx.directory.coordinates(), read.pretty)
        .map(|it| it.with_token(replica.view(), &cx.config().context).into())
}

/// Sends the query to the next datacenter, or replies if there is none.
pub(super) fn call_next(
    cx: &mut Cx,
    consensus: &Consensus,
    id: RequestId,
    mut failover: Box<Failover>,
) {
    let Some((datacenter, request)) = failover.ask_next() else {
        return reply(cx, consensus, id, failover);
    };
    cx.pending.wait(id, Pending::Failover(failover), Instant::NEVER);
    let request = Request::Query(Box::new(request));
    cx.call_datacenter(&datacenter, request, WAIT_MAX, Origin::Failover(id));
}

/// Processes the response of a datacenter. `None`: the call has failed.
pub(super) fn on_response(
    cx: &mut Cx,
    consensus: &Consensus,
    id: RequestId,
    response: Option<&Response>,
) {
    // The client may have cancelled its request.
    let Some(Pending::Failover(mut failover)) = cx.pending.take(id) else { return };
    if failover.answered(response) {
        reply(cx, consensus, id, failover);
    } else {
        call_next(cx, consensus, id, failover);
    }
}

fn reply(cx: &mut Cx, consensus: &Consensus, id: RequestId, found: Box<Failover>) {
    let knows_leader = consensus.raft().leader().is_some();
    let meta = consensus.freshness().meta(cx.now(), Index(1), found.consistency(), knows_leader);
    cx.reply(id, Reply::FailedOver { found, meta });
}

/// How long a datacenter may take, in addition to the round trip. The client waits meanwhile,
/// and a farther datacenter may answer.
const WAIT_MAX: Duration = Duration::from_secs(1);
