//! The servers compare a hash of their states, which shows a difference of any cause.
//!
//! ```text
//!   leader ── HashRequest ──> each server    hash your state when you have applied this entry
//!   server ── HashReply ────> leader         the hash
//!   leader ── HashRequest ──> a server       most voters have another hash: halt
//! ```
//!
//! The leader names the end of its log. No server has applied more, and the call travels with the entries, so it arrives
//! in time. The log needs no entry for this, and a server of an earlier release only refuses the call.
//!
//! The hash covers what a backup has, in its format, which is the same in all releases. Without a majority for one
//! hash, no server halts, and the leader reports the difference.
//!
//! A state from a snapshot has the faults of its source. So it is a *copy*, and no witness, until a majority of witnesses
//! or all voters have had its hash.
//!
//! The pause between two comparisons is ten seconds, and one more second for each MiB of the state. A server that differs
//! keeps answering for that long.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::diagnosis::{Finding, Severity, list};
use tribune_base::bug;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::time::{Duration, Instant};
use tribune_state::Snapshot;

use super::consensus::Consensus;
use super::halt::Reason;
use super::replica::Replica;
use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::contract::output::{HashJob, Output, StateHash};
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::message::{HashReply, HashRequest};
use crate::wire::rpc::{Call, IncomingId, Reply, RpcError};

/// This server's part in the comparisons.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    /// The last entry of the snapshot, while the state is a copy.
    copied_at: Option<Index>,
    /// What the file says about that.
    saved: Option<Index>,
    /// The entry after which the state is to be hashed, and the leader's call unless this server leads.
    question: Option<(Index, Option<IncomingId>)>,
    job: Option<HashJob>,
    /// The last answer to a leader.
    answer: Option<HashReply>,
    /// The current comparison of this leader.
    round: Option<Round>,
}

#[derive(Debug)]
struct Round {
    term: Term,
    index: Index,
    /// When the next one begins.
    ends_at: Instant,
    hashes: BTreeMap<ServerId, u64>,
    /// Those of these servers that have a copy.
    copies: BTreeSet<ServerId>,
    /// The servers by their hashes, if the last comparison has found no majority for one.
    groups: Vec<Vec<ServerId>>,
}

impl Comparisons {
    pub(super) fn new(cx: &mut Cx, files: &Files) -> Self {
        let copied_at = files.value(cx, COPIED).map(Index);
        Self { copied_at, saved: copied_at, ..Self::default() }
    }

    /// The state is now that of a snapshot of the leader.
    pub(super) fn on_installed(&mut self, cx: &Cx, local: &mut LocalSync, index: Index) {
        self.copied_at = Some(index);
        self.save(cx, local);
    }

    /// Stores whether the state is a copy, if that has changed.
    pub(super) fn save(&mut self, cx: &Cx, local: &mut LocalSync) {
        if std::mem::replace(&mut self.saved, self.copied_at) != self.copied_at {
            local.save(cx.now(), vec![(COPIED, text(self.copied_at))]);
        }
    }

    /// Begins a comparison, if this server leads and it is time.
    pub(super) fn check(&mut self, cx: &mut Cx, consensus: &Consensus, replica: &Replica) {
        let (now, raft) = (cx.now(), consensus.raft());
        let (term, index) = (raft.term(), raft.last().index);
        self.round.take_if(|it| it.term != term || !consensus.leads());
        if !consensus.leads() || !consensus.has_peers() || bug!(I17) {
            return;
        }
        let (hashes, groups) = (BTreeMap::new(), Vec::new());
        let round = self.round.get_or_insert_with(|| Round {
            term,
            index,
            ends_at: now + FIRST_PAUSE,
            hashes,
            copies: BTreeSet::new(),
            groups,
        });
        if now < round.ends_at {
            return;
        }
        round.hashes.clear();
        round.copies.clear();
        (round.index, round.ends_at) = (index, now + interval(replica.view()));
        for id in raft.configuration().members().filter(|it| *it != raft.id()) {
            let call = Call::Hash(Box::new(request(consensus, id, index)));
            cx.call(call, Target::Server(id), Origin::Comparison(id, index), round.ends_at);
        }
        self.ask(cx, replica, index, None);
    }

    /// Executes a [`Call::Hash`]. Returns why this server has to halt.
    pub(super) fn on_call(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        replica: &Replica,
        id: IncomingId,
        call: &HashRequest,
    ) -> Option<Reason> {
        let raft = consensus.raft();
        let is_from_leader = (Some(call.cluster), call.term) == (consensus.cluster(), raft.term());
        if !is_from_leader || call.to != raft.id() || consensus.other_leader().is_none() {
            cx.push(Output::Respond { to: id, result: Err(RpcError::NoLeader) });
            return None;
        }
        if call.confirms == Some(true) {
            self.copied_at.take_if(|it| *it <= call.index);
            cx.push(Output::Respond { to: id, result: Ok(Reply::Hash(HashReply::default())) });
            return None;
        }
        let Some(refuted) = call.refuted else {
            self.ask(cx, replica, call.index, Some(id));
            return None;
        };
        cx.push(Output::Respond { to: id, result: Ok(Reply::Hash(refuted)) });
        let reason = if refuted.hash.is_some() { Reason::State } else { Reason::Log };
        let is_own = |it: HashReply| (it.applied, it.hash) == (refuted.applied, refuted.hash);
        self.answer.is_some_and(is_own).then_some(reason)
    }

    fn ask(&mut self, cx: &mut Cx, replica: &Replica, index: Index, call: Option<IncomingId>) {
        let late = HashReply { applied: replica.applied(), hash: None, is_copy: None };
        self.answer(cx, late);
        self.question = Some((index, call));
        if index < replica.applied() {
            self.answer(cx, late);
        }
        self.on_applied(replica);
    }

    /// Answers the open question, if there is one.
    fn answer(&mut self, cx: &mut Cx, answer: HashReply) {
        if let Some((_, Some(to))) = self.question.take() {
            self.answer = Some(answer);
            cx.push(Output::Respond { to, result: Ok(Reply::Hash(answer)) });
        }
    }

    /// One more entry was applied.
    pub(super) fn on_applied(&mut self, replica: &Replica) {
        if self.question.is_some_and(|it| it.0 == replica.applied()) {
            self.job =
                Some(HashJob { index: replica.applied(), state: replica.store().snapshot() });
        }
    }

    pub(super) const fn poll_job(&mut self) -> Option<HashJob> {
        self.job.take()
    }

    /// The own state is hashed. Returns why this server has to halt.
    pub(super) fn on_hashed(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        StateHash(own): StateHash,
    ) -> Option<Reason> {
        let (index, call) = self.question.filter(|it| it.0 == own.applied)?;
        let own = HashReply { is_copy: self.copied_at.map(|_| true), ..own };
        self.answer(cx, own);
        if call.is_some() {
            return None;
        }
        self.on_answer(cx, consensus, consensus.raft().id(), index, own)
    }

    /// A server has answered the question of this leader about `index`. Returns why the leader has to halt.
    pub(super) fn on_answer(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        from: ServerId,
        index: Index,
        answer: HashReply,
    ) -> Option<Reason> {
        let raft = consensus.raft();
        let is_current =
            |it: &&mut Round| (it.term, it.index) == (raft.term(), index) && consensus.leads();
        let round = self.round.as_mut().filter(is_current)?;
        // Only another leader of the same term can have committed more than this log has.
        if raft.last().index < answer.applied {
            refute(cx, consensus, from, answer);
        }
        round.hashes.insert(from, answer.hash?);
        if answer.is_copy == Some(true) && !bug!(I26) {
            round.copies.insert(from);
        }
        let mut groups = BTreeMap::<u64, Vec<ServerId>>::new();
        for (id, hash) in &round.hashes {
            groups.entry(*hash).or_default().push(*id);
        }
        let configuration = raft.configuration();
        let is_right = |group: &[ServerId]| {
            configuration.agreed(|id| group.contains(&id) && !round.copies.contains(&id))
                || configuration.voters.keys().all(|id| group.contains(id))
        };
        let Some((&agreed, group)) = groups.iter().find(|it| is_right(it.1)) else {
            if 1 < groups.len() {
                round.groups = groups.into_values().collect();
            }
            return None;
        };
        round.groups.clear();
        for id in round.copies.extract_if(.., |it| group.contains(it)) {
            if id == raft.id() {
                self.copied_at.take_if(|it| *it <= index);
            } else {
                notify(cx, HashRequest { confirms: Some(true), ..request(consensus, id, index) });
            }
        }
        for (&id, &hash) in round.hashes.iter().filter(|it| *it.1 != agreed && *it.0 != raft.id()) {
            refute(
                cx,
                consensus,
                id,
                HashReply { applied: index, hash: Some(hash), is_copy: None },
            );
        }
        round.hashes.get(&raft.id()).filter(|it| **it != agreed).map(|_| Reason::State)
    }

    /// That the servers differ, and that no majority says which of them is right.
    pub(super) fn finding(&self, cx: &Cx) -> Option<Finding> {
        let round = self.round.as_ref().filter(|it| !it.groups.is_empty())?;
        let name = |id: &ServerId| match cx.directory.get(*id) {
            _ if *id == cx.config().id.into() => cx.config().name.clone(),
            known => known.map_or_else(|| id.to_string(), |it| it.name().to_owned()),
        };
        let group =
            |ids: &Vec<ServerId>| format!("({})", list(&ids.iter().map(name).collect::<Vec<_>>()));
        let mut problem = format!(
            "These servers have different states after the same entries, and no majority agrees: {}.",
            list(&round.groups.iter().map(group).collect::<Vec<_>>())
        );
        if !round.copies.is_empty() {
            let copies: Vec<_> = round.copies.iter().map(name).collect();
            problem += &format!(
                " These only have a copy of another state, and do not count: {}.",
                list(&copies)
            );
        }
        let advice = "Start the missing servers with their own disks, so that a majority decides. An empty one may only \
                      copy the leader. Otherwise compare `tribune kv export -stale` at each, and let one with the \
                      right data lead. Then, one at a time, stop the others, move the content of their data directories \
                      aside, and start them again.";
        Some(Severity::Critical.finding("states_differ", "", problem, advice))
    }
}

fn request(consensus: &Consensus, to: ServerId, index: Index) -> HashRequest {
    let (cluster, term) = (consensus.cluster().unwrap_or_default(), consensus.raft().term());
    HashRequest { cluster, term, to, index, refuted: None, confirms: None }
}

/// Tells a server that its answer is wrong.
fn refute(cx: &mut Cx, consensus: &Consensus, to: ServerId, answer: HashReply) {
    notify(cx, HashRequest { refuted: Some(answer), ..request(consensus, to, answer.applied) });
}

/// Sends a verdict. If it is lost, the next comparison repeats it.
fn notify(cx: &mut Cx, verdict: HashRequest) {
    let target = Target::Server(verdict.to);
    cx.call(Call::Hash(Box::new(verdict)), target, Origin::Notice, cx.now() + INTERVAL_MIN);
}

/// The time between two comparisons, of which hashing takes less than a hundredth.
fn interval(state: &Snapshot) -> Duration {
    INTERVAL_MIN + Duration::from_secs((state.size() >> 20) as u64)
}

const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// A new leader first answers the requests that have waited for it.
const FIRST_PAUSE: Duration = Duration::from_secs(2);

const COPIED: &str = "raft/status/copied-state";
