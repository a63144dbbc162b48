//! Writes: from a client or another agent to the log, directly or through the leader, and back.

use std::collections::{BTreeMap, VecDeque};
use std::{mem, slice};

use bytes::Bytes;
use tribune_api::config::intentions::{expand, needs_expansion};
use tribune_api::delivery;
use tribune_api::error::Error;
use tribune_api::plan::Write;
use tribune_base::bug;
use tribune_base::id::{Index, LogId};
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_local::{SyncFailed, SyncId};
use tribune_raft::ProposeError;
use tribune_state::entry::Envelope;
use tribune_state::kv::Command::{Cas, Set};
use tribune_state::kv_history::Now;
use tribune_state::quota::Quota;
use tribune_state::receipt::Mark;
use tribune_state::{
    Command, Entry, Format, Outcome, Permit, Refusal, Snapshot, acl, catalog, restore,
};

use super::consensus::Consensus;
use super::copies::ReplicatedKeys;
use super::intentions;
use super::recent_writes::RecentWrites;
use super::replica::Replica;
use super::unapplied::Unapplied;
use crate::common::local::LocalSync;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::contract::reply::{Reply, Restart};
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::pending::{Pending, PendingWrite, Proposer, ServerRequest};
use crate::server::incoming::{CommandResult, IncomingProposals};
use crate::view::render::RequestId;
use crate::wire::rpc::{self, Call, Committed, IncomingId, Proposal, RpcError, SyncCaller};

/// The log entries without a result, by where they are.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// In the log of this leader, uncommitted. Invariants: in the order of the log, and each client among the proposers
    /// is pending, or has cancelled its request.
    proposed: VecDeque<Proposed>,
    /// For the leader, but not sent yet. Those of one step share a call.
    unsent: VecDeque<(Proposer, Proposal)>,
    /// The length of all entries that the leader has received and not answered.
    in_flight: usize,
    /// Changes of this agent's services that the leader has committed and this server has not applied.
    unapplied: BTreeMap<(Index, SyncId), Vec<Outcome>>,
    /// The results of other entries that the leader has committed, oldest first. Each waits until this server has
    /// applied the entry, or until its time, so that its client finds the write in a stale read here.
    held: VecDeque<(Instant, Proposer, Committed)>,
    /// The last entry whose result has waited in vain, and until when.
    overdue: Option<(Index, Instant)>,
    /// The entries that other agents have sent.
    incoming: IncomingProposals,
    /// The results of [`commit_lock`](Self::commit_lock).
    lock_results: VecDeque<(RequestId, CommandResult)>,
    quota: Quota,
    ahead: Unapplied,
    recent: RecentWrites,
    pub(super) copies: ReplicatedKeys,
}

/// An uncommitted entry of this leader.
#[derive(Debug)]
pub(crate) struct Proposed {
    at: LogId,
    pub(crate) proposer: Proposer,
    pub(crate) envelope: Envelope,
    /// The entry, if it is a short one for keys. The leader then need not decode it again.
    pub(crate) entry: Option<Entry>,
}

impl Writes {
    /// Commits a client's entry.
    pub(crate) fn start(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        mut pending: PendingWrite,
    ) {
        let PendingWrite { write, mark, held_since, .. } = &mut pending;
        if let Some(mark) = mark {
            mark.add_wait(cx.now().since(mem::replace(held_since, cx.now())));
        }
        if can_propose(cx, consensus, (&write.entry, *mark)) {
            self.propose_write(cx, consensus, replica, id, pending);
        } else if consensus.other_leader().is_some() || asks_others(cx, consensus, *mark) {
            let entry = Envelope { mark: *mark, ..Envelope::default() }
                .encode(intentions::guarded(&write.entry).as_ref().unwrap_or(&write.entry));
            let proposal = Proposal { entry, token: write.caller.token, sync: None };
            let deadline = cx.now() + cx.config().hold_max;
            if consensus.other_leader().is_some() {
                self.forward(proposal, Proposer::Client(id));
            } else {
                let origin = Origin::Proposals { proposers: vec![Proposer::Client(id)], len: 0 };
                cx.call(Call::Propose(vec![proposal]), Target::AnyServer, origin, deadline);
            }
            cx.pending.wait(id, Pending::ForwardedWrite(pending), deadline);
        } else {
            consensus.hold(cx, id, ServerRequest::Write(pending));
        }
    }

    fn propose_write(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        mut pending: PendingWrite,
    ) {
        let (write, mark) = (&mut pending.write, pending.mark);
        if consensus.is_disk_full() {
            return cx.fail(id, Error::DiskFull);
        }
        if let Err(refusal) = consensus.check_writable(mark) {
            return cx.fail(id, refusal.into());
        }
        if let Err(error) = check_format(cx, consensus, replica, (&write.entry, mark)) {
            return cx.fail(id, error.into());
        }
        replica.view().resolve_ids(&mut write.entry);
        let mut expanded = self.expand(replica, &write.entry);
        let entry = expanded.as_mut().unwrap_or(&mut write.entry);
        let Ok(mut permit) = replica.authorize(cx, entry, write.caller.token) else {
            return cx.reply(id, Restart::Refused);
        };
        if self.recent.supersede(consensus.raft(), cx.wall(), permit.entry_mut(), mark) {
            return cx.fail(id, Error::Superseded);
        }
        // The admission may add commands that the client has no permission for, so a write that must wait goes without it.
        if !consensus.is_transferring()
            && let Err(refusal) =
                self.admit_client(cx, consensus, replica, permit.entry_mut(), write.caller.token)
        {
            return cx.fail(id, refusal.into());
        }
        match self.propose(cx, consensus, replica, (permit, mark), Proposer::Client(id)) {
            Ok(_) => {
                let pending = Pending::Commit { answer: write.answer, pretty: write.pretty };
                cx.pending.wait(id, pending, cx.now() + cx.config().write_max);
            }
            // Another server is about to lead.
            Err(ProposeError::Transferring | ProposeError::NotLeader { .. }) => {
                consensus.hold(cx, id, ServerRequest::Write(pending));
            }
            Err(error @ ProposeError::Overloaded { .. }) => cx.fail(id, error.into()),
        }
    }

    /// Appends an entry to the log of this leader, and returns its index.
    pub(crate) fn propose(
        &mut self,
        cx: &Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        (mut permit, mark): (Permit<'_>, Option<Mark>),
        proposer: Proposer,
    ) -> Result<Index, ProposeError> {
        let is_needed = Unapplied::keeps(permit.entry_mut())
            && !mark.is_some_and(|it| self.is_late(replica, it));
        let needed = is_needed.then(|| permit.entry_mut().clone());
        let mut format = replica.view().format();
        // Each write gains from receipts. A later format waits for an entry that needs it.
        if format < Format::SECOND {
            format = usable_format(cx, consensus, replica).min(Format::SECOND);
        }
        // Until all servers support such a format, they agree in applying the entry by the earlier rules.
        let for_conditions = replica.view().format_for_conditions(permit.entry_mut());
        for wanted in [for_conditions, replica.view().format_for_time(cx.wall())] {
            if format < wanted && wanted <= usable_format(cx, consensus, replica) {
                format = wanted;
            }
        }
        let envelope = Envelope { format, mark: mark.map(|it| Mark { arrival: None, ..it }) };
        let (at, len) = consensus.propose(cx, &mut permit, envelope)?;
        self.recent.on_proposed(at.index, permit.entry_mut(), mark);
        if let Some(entry) = needed {
            self.ahead.push(replica.view(), at.index, Entry { stamp: cx.wall(), ..entry });
        }
        let entry = permit.into_entry();
        let envelope = Envelope { format: envelope.format_of(entry), ..envelope };
        let is_kept = len <= KEPT_LEN_MAX
            && self.proposed.len() < KEPT_MAX
            && matches!(entry.commands[..], [Command::Kv(Set { .. } | Cas { .. })]);
        let entry = is_kept.then(|| mem::replace(entry, Vec::new().into()));
        self.push(Proposed { at, proposer, envelope, entry });
        Ok(at.index)
    }

    /// Whether the next entry will be skipped if it has this mark. O(uncommitted entries).
    fn is_late(&self, replica: &Replica, mark: Mark) -> bool {
        let mut earlier = self.proposed.iter().filter_map(|it| it.envelope.mark);
        replica.store().is_late(mark)
            || earlier.any(|it| it.lane == mark.lane && mark.number <= it.number)
    }

    /// The entry that this leader proposes instead of `entry`, if there is one.
    pub(crate) fn expand(&self, replica: &Replica, entry: &Entry) -> Option<Entry> {
        if !intentions::is_of_mesh(entry) {
            return None;
        }
        expand(self.ahead.applied_to(replica.view()).view(), entry)
    }

    /// Like [`admit`](Self::admit), for the entry of a client with this token. It must not change copied keys, or restore
    /// the wrong backup.
    fn admit_client(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        replica: &Replica,
        entry: &mut Entry,
        token: Option<Digest>,
    ) -> Result<(), Refusal> {
        let state = replica.view();
        self.copies.admit(cx.config().kv_replication.as_ref(), state, entry)?;
        check_first_record(cx, state, entry)?;
        if entry.has_guard() {
            let request = restore::Request {
                datacenter: &cx.config().datacenter,
                caller: token.and_then(|it| state.token(&it)).map(|it| it.0.id),
                now: cx.wall(),
                is_report: delivery::is_reserved,
            };
            entry.guard_restore(self.ahead.applied_to(state).view(), request)?;
        }
        self.admit(cx, consensus, replica, entry)
    }

    /// Places the times in the next entry of this leader, and checks that the state has room for it.
    pub(crate) fn admit(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        replica: &Replica,
        entry: &mut Entry,
    ) -> Result<(), Refusal> {
        let clock = consensus.time(cx.now()).max(replica.view().clock());
        replica.view().place_rollbacks(entry, Now { wall: cx.wall(), clock })?;
        let (at, len) = (consensus.raft().last().index.next(), entry.commands.len());
        self.quota.admit(replica.view(), cx.config().context.state_max, entry, at)?;
        if len < entry.commands.len() {
            cx.event(Event::KvHistoryTrimmed);
        }
        Ok(())
    }

    /// Stores the proposer of the configuration `at`.
    pub(crate) fn add(&mut self, at: LogId, proposer: Proposer) {
        self.push(Proposed { at, proposer, envelope: Envelope::default(), entry: None });
    }

    fn push(&mut self, proposed: Proposed) {
        let at = proposed.at;
        assert!(self.proposed.back().is_none_or(|it| it.at < at), "{at} was proposed twice");
        self.proposed.push_back(proposed);
    }

    /// Removes and returns the entry `at`, which is committed. `None`: another server has proposed it.
    pub(crate) fn committed(&mut self, at: LogId) -> Option<Proposed> {
        self.proposed.pop_front_if(|it| it.at == at)
    }

    /// Queues an encoded entry for the leader.
    fn forward(&mut self, proposal: Proposal, proposer: Proposer) {
        self.unsent.push_back((proposer, proposal));
    }

    /// Sends entries to the leader, up to a limit: entries that the connection cannot take yet would delay
    /// Raft's messages.
    pub(crate) fn send(&mut self, cx: &mut Cx) {
        while !self.unsent.is_empty() && self.in_flight < IN_FLIGHT_MAX {
            let (mut proposers, mut entries, mut len) = (Vec::new(), Vec::new(), 0);
            while self.in_flight + len < IN_FLIGHT_MAX
                && let Some((proposer, proposal)) = self.unsent.pop_front()
            {
                // The request may have timed out.
                if matches!(proposer, Proposer::Client(id) if !cx.pending.is_waiting(id)) {
                    continue;
                }
                len += proposal.entry.len();
                proposers.push(proposer);
                entries.push(proposal);
            }
            if entries.is_empty() {
                return;
            }
            self.in_flight += len;
            let origin = Origin::Proposals { proposers, len };
            let deadline = cx.now() + cx.config().hold_max;
            cx.call(Call::Propose(entries), Target::Leader, origin, deadline);
        }
    }

    /// Processes the results of entries that this server has sent to the leader.
    pub(crate) fn on_results(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
        (proposers, len): (Vec<Proposer>, usize),
        result: Result<rpc::Reply, RpcError>,
    ) {
        self.in_flight -= len;
        let results = match result {
            Ok(rpc::Reply::Committed(results)) => results,
            Ok(_) => vec![Err(RpcError::Unsupported); proposers.len()],
            Err(error) => vec![Err(error); proposers.len()],
        };
        for (proposer, result) in proposers.into_iter().zip(results) {
            match (proposer, result) {
                // A client that has registered a service expects it in this server's state.
                (Proposer::Sync(id), Ok(it)) => {
                    self.unapplied.insert((it.index, id), it.outcomes);
                }
                (_, Ok(it)) if it.index == Index(0) || bug!(V09) => {
                    self.acknowledge(cx, proposer, it);
                }
                (_, Ok(it)) => self.held.push_back((cx.now() + APPLY_MAX, proposer, it)),
                (_, Err(error)) => self.fail(cx, consensus, local, proposer, error),
            }
        }
    }

    /// Tells the proposer of an entry why it has no outcomes.
    pub(crate) fn fail(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
        proposer: Proposer,
        error: RpcError,
    ) {
        use RpcError::{Denied, NoLeader, NotExecuted, NotLeader, Unsent};
        match proposer {
            Proposer::Client(id) => match (cx.pending.take(id), error) {
                // The client has cancelled its request.
                (None, _) => {}
                (Some(Pending::ForwardedWrite(it)), NotLeader | NoLeader | Unsent) => {
                    consensus.hold(cx, id, ServerRequest::Write(it));
                }
                (Some(Pending::ForwardedWrite(it)), Denied) if it.write.caller.token.is_some() => {
                    cx.reply(id, Restart::Refused);
                }
                // A renewal may be executed twice.
                (Some(Pending::Renewal { .. }), _) => cx.reply(id, Restart::Outdated),
                (Some(_), NotExecuted) => cx.reply(id, Restart::Refused),
                (Some(_), error) => cx.fail(id, error.into()),
            },
            Proposer::Sync(id) => local.synced(cx.now(), id, Err(SyncFailed)),
            Proposer::Peer { call, n } => self.respond(cx, call, n, Err(error)),
            Proposer::Lock(id) => self.on_lock_result(id, Err(error)),
            Proposer::Duty => {}
        }
    }

    /// Passes on the leader's result of an entry.
    fn acknowledge(&mut self, cx: &mut Cx, proposer: Proposer, committed: Committed) {
        match proposer {
            Proposer::Client(id) => {
                // The client may have cancelled its request.
                let Some(Pending::ForwardedWrite(pending)) = cx.pending.take(id) else { return };
                let (Committed { index, outcomes }, Write { answer, pretty, .. }) =
                    (committed, pending.write);
                match &outcomes[..] {
                    // The leader has refused the whole entry.
                    [Err(it), ..] if index == Index(0) => cx.fail(id, it.clone().into()),
                    _ => cx.reply(id, Reply::Committed { index, outcomes, answer, pretty }),
                }
            }
            Proposer::Peer { call, n } => self.respond(cx, call, n, Ok(committed)),
            Proposer::Lock(id) => self.on_lock_result(id, Ok(committed)),
            Proposer::Sync(_) | Proposer::Duty => unreachable!("{proposer:?} is not held"),
        }
    }

    /// Passes on the held results that this server has applied, or that have waited long enough.
    pub(crate) fn release(&mut self, cx: &mut Cx, replica: &Replica) {
        let (now, applied) = (cx.now(), replica.view().index());
        while let Some((_, proposer, committed)) =
            self.held.pop_front_if(|(until, _, it)| it.index <= applied || *until <= now)
        {
            if applied < committed.index {
                self.overdue = Some((committed.index, now));
            }
            self.acknowledge(cx, proposer, committed);
        }
    }

    /// Whether client agents should prefer other servers, because their writes would wait here.
    pub(crate) fn is_lagging(&self, now: Instant, replica: &Replica) -> bool {
        self.overdue
            .is_some_and(|(index, at)| replica.view().index() < index || now < at + LAGGING_MIN)
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.held.front().map_or(Instant::NEVER, |it| it.0)
    }

    /// This server has applied more entries. Reports the writes of its clients and services that are among them.
    pub(crate) fn on_applied(&mut self, cx: &mut Cx, replica: &Replica, local: &mut LocalSync) {
        self.release(cx, replica);
        while let Some(first) = self.unapplied.first_entry()
            && first.key().0 <= replica.view().index()
        {
            let ((_, id), outcomes) = first.remove_entry();
            local.synced(cx.now(), id, Ok(outcomes));
        }
        local.settle(cx);
    }

    /// The leader has changed. The previous one cannot commit entries that it has not received.
    pub(crate) fn on_leader_changed(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) {
        for (proposer, _) in mem::take(&mut self.unsent) {
            self.fail(cx, consensus, local, proposer, RpcError::NotLeader);
        }
        cx.on_leader_changed(consensus.raft().leader());
    }

    /// This server no longer leads. The next leader may still commit its uncommitted entries.
    pub(crate) fn on_leadership_lost(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) {
        self.ahead = Unapplied::default();
        self.recent = RecentWrites::default();
        self.copies = ReplicatedKeys::default();
        for Proposed { proposer, .. } in mem::take(&mut self.proposed) {
            self.fail(cx, consensus, local, proposer, RpcError::LeadershipLost);
        }
    }

    /// Commits changes of this agent's services.
    pub(crate) fn sync(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        local: &mut LocalSync,
        id: SyncId,
        commands: Vec<Command>,
    ) {
        let caller =
            SyncCaller::new(cx.config().name.clone(), true, &local.tokens_for(cx, &commands));
        let proposal =
            Proposal { sync: Some(caller.into()), ..Entry::from(commands).encode().into() };
        if let Some(result) = self.commit(cx, consensus, replica, proposal, Proposer::Sync(id)) {
            local.synced(cx.now(), id, result.map(|it| it.outcomes).map_err(|_| SyncFailed));
            local.settle(cx);
        }
    }

    /// Commits a command for a client that waits for a lock. Exactly one result follows.
    pub(crate) fn commit_lock(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        id: RequestId,
        proposal: Proposal,
    ) {
        if let Some(result) = self.commit(cx, consensus, replica, proposal, Proposer::Lock(id)) {
            self.on_lock_result(id, result);
        }
    }

    /// Commits an entry here or through the leader. Returns its result if it enters no log.
    fn commit(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        proposal: Proposal,
        proposer: Proposer,
    ) -> Option<CommandResult> {
        if consensus.other_leader().is_some() {
            self.forward(proposal, proposer);
            return None;
        }
        self.propose_encoded(cx, consensus, replica, &proposal, proposer).transpose()
    }

    pub(crate) fn on_lock_result(&mut self, id: RequestId, result: CommandResult) {
        self.lock_results.push_back((id, result));
    }

    pub(crate) fn poll_lock_result(&mut self) -> Option<(RequestId, CommandResult)> {
        self.lock_results.pop_front()
    }

    /// Commits entries of another server's clients. Only the leader does.
    pub(crate) fn on_propose(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        call: IncomingId,
        entries: &[Proposal],
    ) {
        self.incoming.insert(call, entries.len());
        for (n, entry) in entries.iter().enumerate() {
            let proposer = Proposer::Peer { call, n };
            if let Some(result) =
                self.propose_encoded(cx, consensus, replica, entry, proposer).transpose()
            {
                self.respond(cx, call, n, result);
            }
        }
    }

    /// Commits changes of a client agent's services, here or through the leader.
    pub(crate) fn on_sync(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        call: IncomingId,
        caller: SyncCaller,
        entry: Bytes,
    ) {
        if let Err(error) = check_sync(&caller.node, &entry) {
            return cx.push(Output::Respond { to: call, result: Err(error) });
        }
        self.incoming.insert(call, 1);
        let proposal = Proposal { sync: Some(caller.into()), ..entry.into() };
        if let Some(result) =
            self.commit(cx, consensus, replica, proposal, Proposer::Peer { call, n: 0 })
        {
            self.respond(cx, call, 0, result);
        }
    }

    /// Returns outcomes at once if the entry has nothing but refusals.
    fn propose_encoded(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        replica: &Replica,
        proposal: &Proposal,
        proposer: Proposer,
    ) -> Result<Option<Committed>, RpcError> {
        let (Envelope { mark, .. }, entry) = decode(&proposal.entry)?;
        // No inquiry follows the rows of an agent, so they can do without their mark.
        let mark = mark.filter(|it| {
            proposal.sync.is_none() || !it.is_inquiry && Format::SECOND <= replica.view().format()
        });
        if !can_propose(cx, consensus, (&entry, mark)) {
            return Err(RpcError::NotLeader);
        }
        if consensus.is_disk_full() {
            return Err(RpcError::DiskFull);
        }
        if let Err(refusal) = consensus.check_writable(mark) {
            return super::split::refuse(proposal, &entry, refusal).map(Some);
        }
        let mut entry = self.expand(replica, &entry).unwrap_or(entry);
        if proposal.sync.is_none() {
            replica.view().resolve_ids(&mut entry);
        }
        check_format(cx, consensus, replica, (&entry, mark))?;
        if let Some(caller) = proposal.sync.as_ref().filter(|_| cx.acl().is_on()) {
            // The first tokens are in the log, and an agent repeats a refused change only after a minute.
            if !replica.view().has_acl() {
                return Err(RpcError::NotLeader);
            }
            replica.authorize_sync(cx, &mut entry, caller);
        }
        if proposal.sync.is_some() {
            // An agent admits its own registrations, unless it is of an earlier release.
            let limits = cx.config().context.limits.doubled();
            for command in &mut entry.commands {
                if let Err(exceeded) =
                    replica.view().admit_commands(slice::from_ref(command), &limits)
                {
                    *command = acl::Command::Refuse(exceeded.to_string()).into();
                }
            }
            let at = consensus.raft().last().index.next();
            self.quota.admit_each(replica.view(), cx.config().context.state_max, &mut entry, at);
            if let Some(outcomes) = entry.commands.iter().map(refusal).collect() {
                return Ok(Some(Committed { index: Index(0), outcomes }));
            }
        }
        let mut permit = replica.authorize(cx, &mut entry, proposal.token)?;
        if self.recent.supersede(consensus.raft(), cx.wall(), permit.entry_mut(), mark) {
            return Err(RpcError::Superseded);
        }
        if proposal.sync.is_none()
            && let Err(refusal) =
                self.admit_client(cx, consensus, replica, permit.entry_mut(), proposal.token)
        {
            let outcomes = vec![Err(refusal); entry.commands.len()];
            return Ok(Some(Committed { index: Index(0), outcomes }));
        }
        self.propose(cx, consensus, replica, (permit, mark), proposer)?;
        Ok(None)
    }

    /// Stores the result of entry `n` of another agent's call, and responds after the last one.
    pub(crate) fn respond(
        &mut self,
        cx: &mut Cx,
        call: IncomingId,
        n: usize,
        result: CommandResult,
    ) {
        let Some(results) = self.incoming.committed(call, n, result) else { return };
        // The error of a single entry is that of its call, so that the caller can retry it.
        let result = match results[..] {
            [Err(error)] => Err(error),
            _ => Ok(rpc::Reply::Committed(results)),
        };
        cx.push(Output::Respond { to: call, result });
    }

    /// Another agent no longer needs the result of its call. The entries stay in the log.
    pub(crate) fn cancel(&mut self, call: IncomingId) {
        self.incoming.cancel(call);
    }

    /// A connection of another agent is closed, and with it all its calls.
    pub(crate) fn on_connection_closed(&mut self, connection: u64) {
        self.incoming.on_connection_closed(connection);
    }
}

/// Whether this server leads, and knows the tokens, intentions and format that it needs. A new leader may not have
/// applied the last revocation yet. One with a full disk leaves the entry to its successor, while it may get one.
fn can_propose(cx: &Cx, consensus: &Consensus, (entry, mark): (&Entry, Option<Mark>)) -> bool {
    let needs_state = cx.acl().is_on() && !bug!(A04)
        || needs_expansion(entry)
        || mark.is_some()
        || entry.has_guard();
    let hands_over = consensus.awaits_successor(cx);
    !hands_over && if needs_state { consensus.leads() } else { consensus.raft().is_leader() }
}

/// Whether an inquiry goes to other servers, because this one may no longer learn of a leader: it may be removed.
fn asks_others(cx: &Cx, consensus: &Consensus, mark: Option<Mark>) -> bool {
    let raft = consensus.raft();
    let silence = cx.now().since(raft.leader_contact().unwrap_or_default());
    mark.is_some_and(|it| it.is_inquiry)
        && raft.leader().is_none()
        && cx.config().hold_max <= silence
}

/// Checks that all servers of the Raft configuration can apply an entry.
fn check_format(
    cx: &Cx,
    consensus: &Consensus,
    replica: &Replica,
    (entry, mark): (&Entry, Option<Mark>),
) -> Result<(), RpcError> {
    let format = Envelope { mark, ..Envelope::default() }.format_of(entry);
    if format <= replica.view().format() || format <= usable_format(cx, consensus, replica) {
        Ok(())
    } else {
        Err(RpcError::Unsupported)
    }
}

/// Checks that each datacenter can follow the record of the federation, before an entry creates it.
fn check_first_record(cx: &Cx, state: &Snapshot, entry: &Entry) -> Result<(), Refusal> {
    if matches!(entry.commands[..], [Command::Federation(_), ..])
        && state.federation().is_none()
        && let Some(server) = cx.directory.lacking(Format::FIFTH)
    {
        let name = server.name();
        return Err(Refusal::new(format!(
            "The server {name} does not support the format 5. Upgrade it, or remove its max_format. If it is lost, run \
             `tribune force-leave -wan {name}`"
        )));
    }
    Ok(())
}

/// The newest format for this leader's entries: that of the state, or a newer one once all servers run and support it.
pub(super) fn usable_format(cx: &Cx, consensus: &Consensus, replica: &Replica) -> Format {
    let (format, raft) = (replica.view().format(), consensus.raft());
    if cx.formats.max() <= format {
        return format;
    }
    let others = raft.configuration().members().filter(|it| *it != raft.id());
    let others: Vec<_> = others.collect();
    let mut newer = (format.0 + 1..=cx.announced_format().0).map(Format);
    newer.rfind(|it| cx.directory.all_support(others.iter().copied(), *it)).unwrap_or(format)
}

/// The outcome of a command that stands for a refusal.
fn refusal(command: &Command) -> Option<Outcome> {
    if let Command::Acl(acl::Command::Refuse(text)) = command {
        Some(Err(Refusal::new(text)))
    } else {
        None
    }
}

/// Decodes the entry of another agent. One that this release does not know must not enter the log, because
/// servers could not apply it.
fn decode(entry: &[u8]) -> Result<(Envelope, Entry), RpcError> {
    Envelope::decode(entry).map_err(|_| RpcError::Unsupported)
}

/// Checks that the entry of a client agent changes only the catalog's rows of its own node.
fn check_sync(node: &str, entry: &[u8]) -> Result<(), RpcError> {
    // The leader runs checks that have a definition. An agent could make it call any address.
    let has_definition = |it: &catalog::Command| matches!(it, catalog::Command::Register(it) if it.checks.iter().any(|it| it.definition.is_some()));
    let is_own = |it: &Command| matches!(it, Command::Catalog(it) if it.node() == node && !has_definition(it));
    if decode(entry)?.1.commands.iter().all(is_own) { Ok(()) } else { Err(RpcError::Denied) }
}

/// How long a follower delays the result of a committed write. One that lags further must not stop its writers.
const APPLY_MAX: Duration = Duration::from_secs(1);

/// A leader keeps so many entries of at most this length decoded. Each may keep the buffer of its connection.
const KEPT_MAX: usize = 256;
const KEPT_LEN_MAX: usize = 1 << 10;

/// The maximum length of entries that were sent to the leader and have no result. More entries wait.
const IN_FLIGHT_MAX: usize = 4 << 20;

#[test]
fn a_client_agent_may_synchronise_only_the_rows_of_its_own_node() {
    use tribune_state::{Check, Deregistration, Registration, kv};

    let remove =
        |node: &str| Command::from(Deregistration { node: node.into(), ..Default::default() });
    let check = |other| check_sync("c1", &Entry::from(vec![remove("c1"), other]).encode());
    assert_eq!(check(remove("c1")), Ok(()));
    let checks = vec![Check { definition: Some(Box::default()), ..Check::default() }];
    assert_eq!(
        check(Registration { node: "c1".into(), checks, ..Default::default() }.into()),
        Err(RpcError::Denied)
    );
    assert_eq!(check(remove("c2")), Err(RpcError::Denied));
    assert_eq!(check(kv::Command::Delete { key: "a".into() }.into()), Err(RpcError::Denied));
}

/// How long a follower counts as lagging at least, so that client agents do not move back and forth.
const LAGGING_MIN: Duration = Duration::from_secs(30);
