//! The outputs of Raft: committed entries, confirmed reads, roles and snapshots.

use tribune_api::operator::OperatorReply;
use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_raft::{self as raft, Payload, Role};
use tribune_state::acl::Revision;
use tribune_state::receipt::Fate;
use tribune_state::{Outcome, Snapshot, Store};

use super::consensus::LeaderClock;
use super::leadership::Leadership;
use super::replica::Replica;
use super::{Server, planted};
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::contract::reply::Reply;
use crate::cx::Cx;
use crate::cx::pending::{Pending, Proposer, ServerRequest};
use crate::view::render::RequestId;
use crate::wire::message::ServerMessage;
use crate::wire::rpc::{Committed, RpcError};

impl Server {
    /// The next output of Raft.
    pub(crate) fn poll_raft(&mut self) -> Option<raft::Output> {
        self.greatest_last = self.greatest_last.max(self.raft().last());
        self.consensus.poll_output()
    }

    /// Executes an output of Raft.
    pub(crate) fn on_raft(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        output: raft::Output,
    ) {
        let Self { consensus, replica, .. } = self;
        let output = match output {
            raft::Output::Commit(entries) => return self.apply(cx, membership, local, entries),
            raft::Output::RoleChanged { role, term, leader } => {
                cx.event(Event::RoleChanged { role, term, leader });
                return self.on_role_changed(cx, membership, local, role);
            }
            raft::Output::Send { to, message } => {
                let cluster = consensus.cluster().unwrap_or_default();
                return cx.send(to, ServerMessage::for_server(to, cluster, message));
            }
            raft::Output::Probe { to, id, timeout } => {
                let Some(to) = cx.directory.address(to).cloned() else { return };
                Output::Probe { to, id, timeout }
            }
            raft::Output::ReadReady { id, index } => {
                return self.on_confirmation(cx, membership, RequestId(id.0), Some(index));
            }
            raft::Output::ReadFailed { id } => {
                return self.on_confirmation(cx, membership, RequestId(id.0), None);
            }
            raft::Output::Persist(batch) => Output::Persist(batch),
            raft::Output::TakeSnapshot(meta) => {
                Output::SaveSnapshot { meta, snapshot: replica.store().to_save().into() }
            }
            raft::Output::ForgetLog { through } => {
                Output::ForgetLog { through: consensus.discardable(through) }
            }
            raft::Output::ReadSnapshot { to, last, offset, len } => {
                Output::ReadSnapshot { to, last, offset, len }
            }
            raft::Output::WriteSnapshot { last, offset, data } => {
                Output::WriteSnapshot { last, offset, data }
            }
            raft::Output::InstallSnapshot(meta) => Output::InstallSnapshot(meta),
        };
        cx.push(output);
    }

    /// Continues a request that has waited for a quorum. `index` is `None` if none has confirmed the leader.
    fn on_confirmation(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        id: RequestId,
        index: Option<Index>,
    ) {
        let Self { consensus, replica, reads, .. } = self;
        let Some(Pending::Confirmation(request)) = cx.pending.take(id) else { return };
        match (request, index) {
            (ServerRequest::Read(read), Some(index)) => {
                reads.on_confirmed(cx, consensus, replica, id, read, index);
            }
            (ServerRequest::OperatorCall(call), Some(_)) if consensus.leads() => {
                self.execute_or_hold(cx, membership, id, call);
            }
            (request, _) => consensus.hold(cx, id, request),
        }
    }

    /// Applies committed entries, in order.
    fn apply(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        entries: Vec<raft::Entry>,
    ) {
        let (mut has_configuration, mut has_new_term) = (false, false);
        let restored_at = self.replica.view().restored_at();
        let had_acl = self.replica.view().has_acl();
        let answer_max = cx.config().context.limits.doubled().answer;
        for entry in entries {
            self.replica.advance(entry.id.index);
            match entry.payload {
                Payload::Command(commands) => {
                    let commands = planted::corrupted(cx, &commands).unwrap_or(commands);
                    let proposed = self.writes.committed(entry.id);
                    let proposer = proposed.as_ref().map(|it| it.proposer);
                    let kept = proposed.and_then(|it| Some((it.envelope, it.entry?)));
                    // Only a proposer needs the rows of a transaction. They may have grown since its admission.
                    let results = proposer.map(|_| answer_max);
                    let upload_size = self.replica.view().upload_size();
                    let (fate, applied) = self.replica.apply(entry.id, (&commands, kept), results);
                    if has_ended_large_upload(self.replica.view(), upload_size) {
                        self.consensus.update(cx, |raft, _| raft.restart_snapshot());
                    }
                    for topic in &applied.touched {
                        self.reads.on_change(cx, &self.replica, topic);
                        self.publisher.on_change(self.replica.view(), topic);
                        self.locks.on_change(cx, &mut self.consensus, topic);
                    }
                    if let Some(proposer) = proposer {
                        self.on_outcomes(cx, local, proposer, fate, applied.outcomes);
                    }
                }
                Payload::Configuration(_) => {
                    has_configuration = true;
                    self.on_configuration_committed(cx, entry.id);
                }
                Payload::Empty => has_new_term = true,
            }
            self.comparisons.on_applied(&self.replica);
            if entry.id.index <= self.first_last.index {
                self.change_expiry.on_replayed(self.replica.view(), cx.wall());
            }
        }
        if let Some(revision) = self.replica.take_revision() {
            self.recheck_permissions(cx, &revision);
            if !had_acl {
                local.retry_sync(cx.now());
            }
        }
        if restored_at != self.replica.view().restored_at() {
            self.reads.recheck_parked(cx, &self.replica);
            self.publisher.on_replaced();
        }
        if has_configuration {
            self.consensus.update_directory(cx);
        }
        if self.leader_watches.is_used(cx.now()) {
            self.consensus.update(cx, |raft, _| raft.announce_commit());
        }
        self.reads.on_applied(cx, &mut self.consensus, &self.replica);
        self.writes.on_applied(cx, &self.replica, local);
        self.establish(cx, membership, local);
        self.lead(cx, membership, |leadership, leader| {
            leadership.on_applied(leader, has_configuration, has_new_term);
        });
        // A new leader refuses most requests until it has applied this entry too.
        if has_new_term && self.consensus.other_leader().is_some() {
            self.release(cx, membership);
        }
    }

    /// Passes the outcomes of an entry to its proposer.
    fn on_outcomes(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        proposer: Proposer,
        fate: Fate,
        outcomes: Vec<Outcome>,
    ) {
        let mut fail = |error| self.writes.fail(cx, &mut self.consensus, local, proposer, error);
        let index = match fate {
            Fate::Executed(index) => index,
            Fate::NotExecuted => return fail(RpcError::NotExecuted),
            Fate::Late => return fail(RpcError::DeadlineExceeded),
            Fate::Unknown => return fail(RpcError::Unsupported),
        };
        match proposer {
            Proposer::Client(id) => match cx.pending.take(id) {
                Some(Pending::Commit { answer, pretty }) => {
                    cx.reply(id, Reply::Committed { index, outcomes, answer, pretty });
                }
                Some(Pending::Renewal { session, pretty }) => {
                    let result = self.renewed_session(cx, session);
                    cx.finish(id, result.map(|reply| Reply::Operator { reply, pretty }));
                }
                // The client has cancelled its request.
                _ => {}
            },
            Proposer::Sync(id) => {
                local.synced(cx.now(), id, Ok(outcomes));
                local.settle(cx);
            }
            Proposer::Peer { call, n } => {
                // A follower answers its client only after it has applied the entry.
                if !bug!(V09) {
                    self.consensus.update(cx, |raft, _| raft.announce_commit());
                }
                self.writes.respond(cx, call, n, Ok(Committed { index, outcomes }));
            }
            Proposer::Lock(id) => self.writes.on_lock_result(id, Ok(Committed { index, outcomes })),
            Proposer::Duty => {}
        }
    }

    /// Replies to the client that has changed the Raft configuration.
    fn on_configuration_committed(&mut self, cx: &mut Cx, at: LogId) {
        if let Some(Proposer::Client(id)) = self.writes.committed(at).map(|it| it.proposer)
            && let Some(Pending::ConfigurationChange) = cx.pending.take(id)
        {
            cx.reply(id, Reply::Operator { reply: OperatorReply::PeerRemoved, pretty: false });
        }
    }

    /// The Raft role of this server, its term or its leader has changed.
    fn on_role_changed(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        local: &mut LocalSync,
        role: Role,
    ) {
        self.writes.on_leader_changed(cx, &mut self.consensus, local);
        self.consensus.on_role_changed();
        self.locks.recheck();
        self.leadership = None;
        if role == Role::Leader {
            return self.establish(cx, membership, local);
        }
        self.writes.on_leadership_lost(cx, &mut self.consensus, local);
        if self.consensus.other_leader().is_some() {
            Self::on_leader_transferred(cx);
            local.retry_sync(cx.now());
            self.release(cx, membership);
        }
    }

    /// Begins the duties of a leader that has applied the first entry of its term. It then has all entries
    /// that earlier leaders have committed.
    fn establish(&mut self, cx: &mut Cx, membership: &mut Membership, local: &mut LocalSync) {
        let (raft, applied) = (self.consensus.raft(), self.replica.applied());
        let term = raft.term();
        if self.leadership.is_some() || !raft.is_leader() || raft.term_at(applied) != Some(term) {
            return;
        }
        let clock = LeaderClock::new(self.replica.view().clock(), cx.now());
        self.consensus.establish(clock);
        self.consensus.update(cx, |raft, _| raft.announce_commit());
        // The writes that have waited for this leader follow at once.
        self.review_split(cx, local);
        self.leadership = Some(Leadership::new(cx, &self.consensus, &self.replica, clock));
        cx.event(Event::Established { term });
        self.lead(cx, membership, Leadership::begin);
        local.retry_sync(cx.now());
        self.release(cx, membership);
    }

    /// A snapshot of the leader has replaced the state.
    pub(super) fn on_installed(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        last: LogId,
        store: Store,
    ) {
        self.replica = Replica::new(store, last.index);
        self.consensus.on_snapshot_installed(cx, last);
        self.comparisons.on_installed(cx, local, last.index);
        self.recheck_permissions(cx, &Revision::ALL);
        self.locks.recheck();
        self.reads.recheck_parked(cx, &self.replica);
        self.publisher.on_replaced();
        self.reads.on_applied(cx, &mut self.consensus, &self.replica);
        self.writes.on_applied(cx, &self.replica, local);
    }
}

/// Whether the upload of a backup has ended, which had `upload_size` before the last entry. A snapshot in progress would keep
/// it in memory, with the rows that it has replaced. Small uploads do not count, or a series of them could prevent all snapshots.
fn has_ended_large_upload(state: &Snapshot, upload_size: usize) -> bool {
    state.upload_size() < upload_size && state.size() / 4 <= upload_size
}
