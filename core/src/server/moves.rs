//! Servers that the pool has at another address or under another id than the log.
//!
//! Gossip grants an id or a name to any process while the holder is silent. That may be an old machine. So a voter
//! gets Raft messages at another address only after it has shown that its disk is not older than its last move, as
//! [`identity`](crate::wire::identity) explains. And a server that the log has replaced does not get its name back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::bug;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::Member;
use tribune_raft as raft;
use tribune_state::{Node, Snapshot};

use crate::common::copies::introduce;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::identity::Lineage;
use crate::wire::rpc::{Call, Reply, RpcError};
use crate::wire::server_tags::ServerTags;

/// The moves of other servers that this one has not accepted.
#[derive(Debug, Default)]
pub(crate) struct Moves {
    /// The servers that are being asked, each with the address.
    asking: BTreeSet<(ServerId, Arc<str>)>,
    /// Since when each process is known to have an outdated disk.
    outdated: BTreeMap<(ServerId, Arc<str>), Instant>,
}

impl Moves {
    /// Asks the members that have moved.
    pub(super) fn check(&mut self, cx: &mut Cx, raft: &raft::Node) {
        let open = cx.directory.open_moves().map(|(id, it)| (id, Arc::clone(it.address())));
        let open: Vec<_> = open.collect();
        self.outdated.retain(|it, _| open.contains(it));
        for (id, address) in open {
            // Another leader may undo a demotion that is not committed.
            let has_no_vote = !raft.configuration().is_voter(id) && raft.is_configuration_settled();
            if has_no_vote || raft.is_recovering() || bug!(I10) {
                cx.directory.accept_move(id, address);
            } else if let Ok(target) = address.parse()
                && self.asking.insert((id, Arc::clone(&address)))
            {
                let (call, origin) = (Call::Meet(Box::default()), Origin::Move(id, address));
                cx.call(call, Target::Address(target), origin, cx.now() + REPLY_MAX);
            }
        }
    }

    /// The call to a member at `address` has ended. Returns whether the move is accepted.
    pub(super) fn on_reply(
        &mut self,
        cx: &mut Cx,
        raft: &raft::Node,
        id: ServerId,
        address: Arc<str>,
        result: Result<Reply, RpcError>,
    ) -> bool {
        let process = (id, Arc::clone(&address));
        self.asking.remove(&process);
        let Ok(Reply::Run(run)) = result else { return false };
        let Some(lineage) = run.lineage.filter(|_| id == run.id.into()) else { return false };
        if is_outdated(raft, id, &lineage) {
            self.outdated.entry(process).or_insert_with(|| cx.now());
            // The current process may run too, and get no gossip since the pool has given its id away.
            if let Some(Ok(current)) = raft.configuration().address(id).map(str::parse)
                && let Ok(outdated) = address.parse()
                && !bug!(I20)
            {
                introduce(cx, None, current, outdated);
            }
            return false;
        }
        let is_open = cx.directory.open_moves().any(|it| (it.0, it.1.address()) == (id, &address));
        let is_accepted = is_open && lineage.is_durable;
        if is_accepted {
            self.outdated.remove(&process);
            cx.directory.accept_move(id, address);
        }
        is_accepted
    }

    /// Since when a process of this server is known to have an outdated disk.
    pub(super) fn outdated_since(&self, id: ServerId) -> Option<Instant> {
        self.outdated.iter().find(|(process, _)| process.0 == id).map(|(_, since)| *since)
    }

    pub(super) fn findings(&self, cx: &Cx) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (id, address) in self.outdated.keys() {
            let Some(server) = cx.directory.get(*id) else { continue };
            let (name, current) =
                (server.name(), cx.directory.member_address(*id).unwrap_or_default());
            let problem = format!(
                "{name} runs at {address} with a disk from before its move to {current}. It may lack acknowledged \
                 writes, so its vote does not count. A disk that was full during that move looks the same."
            );
            let advice = "Start the server with its current disk. If that is lost, a leader takes the old one back \
                          as a new server. Without a leader, start the other servers.";
            findings.push(Severity::Warning.finding("disk_outdated", name, problem, advice));
        }
        findings
    }
}

/// Whether a disk of the server `id` lacks the configuration of this log, and has not run at its address there.
fn is_outdated(raft: &raft::Node, id: ServerId, disk: &Lineage) -> bool {
    let index = raft.configuration_index();
    let entry = raft.term_at(index).map_or_else(|| raft.base(), |term| LogId::new(term, index));
    let has_run_at = |address: &str| disk.addresses.iter().any(|it| it == address);
    // A server without a log has no vote until a leader has admitted it anew.
    disk.last.index != Index(0)
        && disk.last < entry
        && raft.configuration().address(id).is_some_and(|it| !has_run_at(it))
}

/// The voter that has replaced this server under its name. A member without a vote may be only old gossip. A new server
/// has no log, and takes the name of one that does not answer.
pub(super) fn successor<'a>(
    raft: &raft::Node,
    state: &'a Snapshot,
    server: &Member,
) -> Option<&'a Node> {
    let configuration = raft.configuration();
    let tags = ServerTags::of(server)?;
    if tags.fresh
        || tags.cluster != configuration.cluster()
        || configuration.is_member(server.id.into())
    {
        return None;
    }
    let node = state.all().node(&server.name).1?;
    configuration.is_voter(node.id?.into()).then_some(node)
}

/// How long a server may take to reply.
const REPLY_MAX: Duration = Duration::from_millis(2_500);
