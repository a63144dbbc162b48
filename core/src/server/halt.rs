//! A server whose data is not that of its cluster *halts*: it keeps its data, and does not vote, lead or answer.
//!
//! The reason is in a file, so that a restart changes nothing. Two more files have what Raft needs to find a
//! contradiction, and would forget: a committed entry, and the compacted terms. They are at most a second behind.
//!
//! An older disk does not set the clock back. So the wall time in milliseconds is a term that no lost history has used.
//!
//! A server misses a loss of the last second before its own crash, and may miss one if the leader was itself rebuilt from
//! a snapshot. If the clocks have gone back too, the server with the lost writes can lead, and the others halt. Or the
//! two histories get the same term and are mixed, until the comparison of the states finds that.

use std::fmt;
use std::str::FromStr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::id::{ClusterId, Index, LogId, Term};

use super::consensus::Consensus;
use super::generations::entries_beyond_recovery;
use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::wire::server_tags::ABANDONED;
use crate::wire::split_tags::{Damaged, parse, words};

/// Whether this server has halted, and what its files say.
#[derive(Debug)]
pub(super) struct Halt {
    halted: Option<Halted>,
    /// What the file says while a recovery may still be cancelled.
    suspended: Option<Halted>,
    committed: Option<LogId>,
    compacted_terms: Vec<LogId>,
}

/// Why a server halts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Reason {
    /// The log of a leader contradicts its committed entries.
    Log,
    /// Most servers have another state.
    State,
    /// A recovery has left it out.
    Superseded,
    /// An operator has given up its generation.
    Abandoned,
}

/// The reason holds while the server has this cluster id. So a recovery ends it.
#[derive(Clone, Copy, Debug)]
struct Halted(Reason, ClusterId);

/// The id of an entry as a line.
struct Line(LogId);

impl Halt {
    pub(super) fn new(
        cx: &mut Cx,
        files: &Files,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) -> Self {
        let committed = files.value(cx, COMMITTED).map(|Line(id)| id);
        let compacted_terms: Vec<_> =
            files.list(cx, TERMS).into_iter().map(|Line(id)| id).collect();
        let now = Term(cx.wall().0);
        let has_peers = consensus.has_peers();
        consensus.update(cx, |raft, _| {
            if has_peers {
                raft.assume_unused(now);
            }
            raft.assume_committed(committed.unwrap_or_default());
            raft.assume_compacted_terms(compacted_terms.clone());
        });
        let suspended = files.value(cx, HALTED);
        let mut this = Self { halted: None, suspended, committed, compacted_terms };
        if !consensus.raft().is_recovering() {
            this.apply_file(cx, consensus, local);
        }
        this
    }

    /// Halts as the file says, or removes it after a recovery. Call this once it is known whether one begins.
    pub(super) fn apply_file(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) {
        let Some(halted @ Halted(_, cluster)) = self.suspended.take() else { return };
        if Some(cluster) == consensus.cluster() && !consensus.raft().is_recovering() {
            self.begin(cx, consensus, halted);
        } else {
            local.save(cx.now(), vec![(HALTED, None)]);
        }
    }

    /// Halts this server, unless it has.
    pub(super) fn halt(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
        reason: Reason,
    ) {
        if let (None, Some(cluster)) = (self.halted, consensus.cluster()) {
            self.begin(cx, consensus, Halted(reason, cluster));
            local.save(cx.now(), vec![(HALTED, text(self.halted))]);
        }
    }

    fn begin(&mut self, cx: &mut Cx, consensus: &mut Consensus, halted: Halted) {
        self.halted = Some(halted);
        consensus.update(cx, |raft, now| raft.halt(now));
        cx.event(Event::Found(Box::new(halted.0.finding(cx, consensus))));
    }

    /// Follows Raft after a message: it may have found a contradiction, or a leader may have admitted this server.
    pub(super) fn on_message(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) {
        match self.halted {
            None if consensus.raft().divergence().is_some() => {
                self.halt(cx, consensus, local, Reason::Log);
            }
            Some(Halted(Reason::Superseded, cluster)) if Some(cluster) != consensus.cluster() => {
                self.end_supersession(cx, consensus, local);
            }
            Some(_) | None => {}
        }
    }

    /// Resumes this server, if only a recovery has halted it.
    pub(super) fn end_supersession(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        local: &mut LocalSync,
    ) {
        if self.halted.take_if(|it| it.0 == Reason::Superseded).is_some() {
            consensus.update(cx, |raft, now| raft.resume(now));
            local.save(cx.now(), vec![(HALTED, None)]);
        }
    }

    /// Writes the ids that have changed.
    pub(super) fn save_ids(&mut self, cx: &Cx, consensus: &Consensus, local: &mut LocalSync) {
        let raft = consensus.raft();
        if !consensus.has_peers() || consensus.is_disk_full() {
            return;
        }
        let mut files = Vec::new();
        if let Some(id) = raft.committed_in_term().filter(|it| Some(*it) != self.committed) {
            self.committed = Some(id);
            files.push((COMMITTED, text([Line(id)])));
        }
        if self.compacted_terms != raft.compacted_terms() {
            self.compacted_terms = raft.compacted_terms().to_vec();
            files.push((TERMS, text(self.compacted_terms.iter().copied().map(Line))));
        }
        if !files.is_empty() {
            local.save(cx.now(), files);
        }
    }

    pub(super) fn finding(&self, cx: &Cx, consensus: &Consensus) -> Option<Finding> {
        self.halted.map(|it| it.0.finding(cx, consensus))
    }

    /// The reason, for the member tags.
    pub(super) fn tag(&self) -> Option<&'static str> {
        self.halted.map(|it| it.0.name())
    }
}

impl Reason {
    const ALL: [Self; 4] = [Self::Log, Self::State, Self::Superseded, Self::Abandoned];

    const fn name(self) -> &'static str {
        match self {
            Self::Log => "log-differs",
            Self::State => "state-differs",
            Self::Superseded => "superseded",
            Self::Abandoned => ABANDONED,
        }
    }

    fn finding(self, cx: &Cx, consensus: &Consensus) -> Finding {
        let node = &cx.config().name;
        let (kind, cause, advice) = match self {
            Self::Log => (
                "server_diverged",
                "it has committed entries that the leader lacks. Most servers have lost data, and it may have the \
                 last copy of acknowledged writes",
                "Copy its data directory first. To keep its data, save a backup of the other servers, stop them, and \
                 recover from it with raft/peers.json. To keep theirs, start it with an empty data directory.",
            ),
            Self::State => (
                "server_diverged",
                "most servers have another state after the same entries",
                "Stop it, move the content of its data directory aside, and start it again. If other servers have \
                 gone back to older disks, keep that content: it may have lost writes. Otherwise check its memory \
                 and its disk.",
            ),
            Self::Superseded => (
                "server_superseded",
                "a recovery has continued the cluster without it",
                "Stop it, and move the content of its data directory aside: it may have writes that the recovery \
                 has lost. With an empty directory, it joins as a new server.",
            ),
            Self::Abandoned => (
                "server_superseded",
                "an operator has abandoned its side of a split cluster",
                "If the other side has a leader, stop it, and move the content of its data directory aside: it has \
                 the last copy of the writes of its side. With an empty directory, it joins as a new server. If both \
                 sides were abandoned, recover the one to keep with raft/peers.json.",
            ),
        };
        let mut problem = format!("{node} does not vote or answer, because {cause}.");
        let mut advice = advice.to_owned();
        if let (Self::Superseded, Some(count @ 1..)) =
            (self, entries_beyond_recovery(cx, consensus))
        {
            problem += &format!(
                " It has newer data: its log had {count} more entries than the recovered one."
            );
            advice += " To keep its data instead, start most of the former servers, and run `tribune operator raft \
                       abandon FILE` at a recovered one.";
        }
        Severity::Critical.finding(kind, node, problem, &advice)
    }
}

impl fmt::Display for Halted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.name(), self.1)
    }
}

impl FromStr for Halted {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let [name, cluster] = words(line)?;
        let reason = Reason::ALL.into_iter().find(|it| it.name() == name).ok_or(Damaged)?;
        Ok(Self(reason, parse(cluster)?))
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.term.0, self.0.index.0)
    }
}

impl FromStr for Line {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let [term, index] = words(line)?;
        Ok(Self(LogId::new(Term(parse(term)?), Index(parse(index)?))))
    }
}

const HALTED: &str = "raft/status/halted";
const COMMITTED: &str = "raft/status/committed";
const TERMS: &str = "raft/status/compacted-terms";
