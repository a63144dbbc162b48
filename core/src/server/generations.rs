//! What a server does when it meets a later generation of its cluster.
//!
//! | This server | Result |
//! | --- | --- |
//! | has a leader, or hears from another server that its cluster had one beside that generation | The recovery is *contested*. It never halts this server, and an operator decides. Until then, [at most one side writes](super::split). |
//! | has only just lost its leader | It waits. |
//! | does not count the recovered disk as a member | Nothing: that disk was outdated. |
//! | any other | It halts. |
//!
//! The operator *abandons* one generation. Its servers halt, and those that it has halted resume.

use std::fmt;
use std::str::FromStr;

use tribune_base::bug;
use tribune_base::id::{ClusterId, Index, ServerId};

use super::consensus::Consensus;
use super::halt::Reason;
use crate::common::files::{Files, text};
use crate::common::local::LocalSync;
use crate::cx::Cx;
use crate::wire::server_tags::{Halt, ServerTags};
use crate::wire::split_tags::{Damaged, parse, words};

/// What this server remembers of recoveries.
#[derive(Debug)]
pub(super) struct Generations {
    survival: Option<RecoveryPoint>,
    /// The ids of the contested recoveries, the newest last.
    contested: Vec<ClusterId>,
    /// Whether an operator has told this process to abandon its generation.
    is_abandoned: bool,
}

/// The last recovery for which this server had a `peers.json`, and where its log has ended then.
#[derive(Clone, Copy, Debug)]
struct RecoveryPoint(ClusterId, Index);

/// What this server has to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Verdict {
    Halt(Reason),
    /// A halt as [`Reason::Superseded`] ends.
    Resume,
}

impl Generations {
    pub(super) fn new(cx: &mut Cx, files: &Files) -> Self {
        Self {
            survival: files.value(cx, SURVIVAL),
            contested: files.list(cx, CONTESTED),
            is_abandoned: false,
        }
    }

    /// The recovery of this server begins, or goes on after a restart.
    pub(super) fn on_recovery(&mut self, cx: &Cx, consensus: &Consensus, local: &mut LocalSync) {
        if let Some(cluster) = consensus.unlogged_recovery() {
            self.survival = Some(RecoveryPoint(cluster, consensus.raft().last().index));
            local.save(cx.now(), vec![(SURVIVAL, text(self.survival))]);
        }
    }

    /// [`ServerTags::survived_at`] of this server.
    pub(super) fn survived_at(&self, cluster: Option<ClusterId>) -> Option<Index> {
        self.survival.filter(|it| Some(it.0) == cluster).map(|it| it.1)
    }

    /// The contested recoveries, the newest last.
    pub(super) fn contested(&self) -> &[ClusterId] {
        &self.contested
    }

    /// Lets the next review halt this server. Returns false if no other generation is left to take over.
    pub(super) fn abandon(&mut self, cx: &Cx, consensus: &Consensus) -> bool {
        self.is_abandoned = cx.directory.own_servers().any(|(id, server)| {
            let tags = server.tags();
            server.is_alive()
                && tags.origin == cx.origin
                && tags.halt != Some(Halt::Abandoned)
                && consensus.is_foreign(id, tags)
        });
        self.is_abandoned
    }

    /// Compares the generation of this server with those of the others.
    pub(super) fn review(
        &mut self,
        cx: &Cx,
        consensus: &Consensus,
        local: &mut LocalSync,
    ) -> Option<Verdict> {
        if self.is_abandoned || peers(cx, consensus).any(|it| it.halt == Some(Halt::Abandoned)) {
            return Some(Verdict::Halt(Reason::Abandoned));
        }
        for (_, tags) in later_servers(cx, consensus) {
            if let Some(cluster) = tags.cluster.filter(|it| !self.contested.contains(it))
                && is_contested(cx, consensus, tags)
            {
                self.contest(cx, local, cluster);
            }
        }
        let is_harmless =
            |tags: &ServerTags| tags.cluster.is_some_and(|it| self.contested.contains(&it));
        if later_servers(cx, consensus)
            .any(|(id, it)| !is_harmless(it) && supersedes(consensus, id, it))
        {
            return (!may_elect(cx, consensus)).then_some(Verdict::Halt(Reason::Superseded));
        }
        later_servers(cx, consensus).any(|it| is_harmless(it.1)).then_some(Verdict::Resume)
    }

    fn contest(&mut self, cx: &Cx, local: &mut LocalSync, cluster: ClusterId) {
        if self.contested.len() == CONTESTED_MAX {
            self.contested.remove(0);
        }
        self.contested.push(cluster);
        local.save(cx.now(), vec![(CONTESTED, text(&self.contested))]);
    }
}

/// How many entries this server has beyond the logs from which a later generation was recovered. `None`: unknown.
pub(super) fn entries_beyond_recovery(cx: &Cx, consensus: &Consensus) -> Option<u64> {
    let recovered_at = later_servers(cx, consensus).filter_map(|it| it.1.survived_at).max()?;
    Some(consensus.raft().last().index.0.saturating_sub(recovered_at.0))
}

/// Whether the recovery of the server with these tags must not halt this one.
fn is_contested(cx: &Cx, consensus: &Consensus, later: &ServerTags) -> bool {
    consensus.has_leader(cx.now()) && !bug!(I22)
        || later.halt == Some(Halt::Abandoned)
        || peers(cx, consensus).any(|it| it.contested == later.cluster)
}

/// Whether a server of a later generation can take the place of this one's cluster.
fn supersedes(consensus: &Consensus, id: ServerId, later: &ServerTags) -> bool {
    let is_outdated =
        later.survived_at.is_some() && !consensus.raft().configuration().is_member(id);
    later.halt.is_none() && !is_outdated && !bug!(I14)
}

/// Whether this server has lost its leader so recently that an election may still bring another one.
fn may_elect(cx: &Cx, consensus: &Consensus) -> bool {
    let election_max = consensus.election_max();
    consensus.freshness().age(cx.now()).is_some_and(|it| it < election_max) && !bug!(I22)
}

/// The other servers of this generation.
pub(super) fn peers<'a>(
    cx: &'a Cx,
    consensus: &Consensus,
) -> impl Iterator<Item = &'a ServerTags> + use<'a> {
    let own = consensus.cluster();
    related(cx).map(|it| it.1).filter(move |it| own.is_some() && it.cluster == own)
}

/// The other servers of all generations of this cluster.
pub(super) fn related(cx: &Cx) -> impl Iterator<Item = (ServerId, &ServerTags)> {
    let servers = cx.directory.own_servers().map(|(id, it)| (id, it.tags()));
    servers.filter(|it| it.1.origin == cx.origin)
}

fn later_servers<'a>(
    cx: &'a Cx,
    consensus: &Consensus,
) -> impl Iterator<Item = (ServerId, &'a ServerTags)> + use<'a> {
    let own = consensus.recoveries();
    related(cx).filter(move |it| own.is_some() && own < it.1.recoveries)
}

impl fmt::Display for RecoveryPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0, self.1)
    }
}

impl FromStr for RecoveryPoint {
    type Err = Damaged;

    fn from_str(line: &str) -> Result<Self, Damaged> {
        let [cluster, last] = words(line)?;
        Ok(Self(parse(cluster)?, Index(parse(last)?)))
    }
}

const CONTESTED_MAX: usize = 16;

const SURVIVAL: &str = "raft/status/survived";
const CONTESTED: &str = "raft/status/contested";
