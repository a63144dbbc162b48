//! Before a recovery begins, its server asks the others whether they need it. It does nothing else until then.
//!
//! | A server answers that | Why the recovery is cancelled |
//! | --- | --- |
//! | has a leader | that cluster takes writes |
//! | forms a majority with others that `peers.json` leaves out | they are about to elect a leader |
//! | `peers.json` leaves out, has a newer log, and does not count this one as a voter | this is the wrong disk |
//!
//! A server that does not answer may be any of these. `server/generations.rs` deals with it later.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::bug;
use tribune_base::id::LogId;
use tribune_base::time::{Duration, Instant};
use tribune_raft as raft;

use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::identity::Run;
use crate::wire::rpc::{Call, Reply};

/// The questions of this server, and their result.
#[derive(Debug, Default)]
pub(crate) struct RecoveryCheck {
    /// The number of calls without a result.
    open: usize,
    answers: Vec<Run>,
    /// Why the recovery was cancelled, and when.
    refusal: Option<(Finding, Instant)>,
}

impl RecoveryCheck {
    /// Asks the servers in the log and in the file, unless the log already has this recovery.
    pub(crate) fn begin(&mut self, cx: &mut Cx, raft: &raft::Node) {
        let (logged, forced) = (raft.logged_configuration(), raft.configuration());
        if logged.cluster() == forced.cluster() || bug!(I24) {
            return;
        }
        let mut addresses = BTreeSet::<SocketAddr>::new();
        for configuration in [logged, forced] {
            for id in configuration.members().filter(|it| *it != raft.id()) {
                addresses
                    .extend(configuration.address(id).and_then(|it| it.parse::<SocketAddr>().ok()));
            }
        }
        self.open = addresses.len();
        for address in addresses {
            let call = Call::Meet(Box::default());
            cx.call(call, Target::Address(address), Origin::Recovery, cx.now() + ANSWER_MAX);
        }
    }

    /// Whether a server may yet answer.
    pub(crate) const fn is_open(&self) -> bool {
        self.open != 0
    }

    /// A call has ended.
    pub(crate) fn on_reply(&mut self, cx: &Cx, reply: Option<Reply>) {
        self.open -= 1;
        // A server may have answered at two addresses.
        if let Some(Reply::Run(run)) = reply
            && run.cluster == cx.origin
            && run.id != cx.config().id
            && self.answers.iter().all(|it| it.id != run.id)
        {
            self.answers.push(*run);
        }
    }

    /// Decides after the last call has ended. Returns whether the recovery may begin.
    pub(crate) fn decide(&mut self, cx: &mut Cx, raft: &raft::Node) -> bool {
        let answers = std::mem::take(&mut self.answers);
        let Some(reason) = answers.iter().find_map(|it| objection(raft, it, &answers)) else {
            return true;
        };
        let node = &cx.config().name;
        let problem = format!(
            "{node} has not begun a recovery, because {reason}. It has deleted raft/peers.json, and is unchanged."
        );
        let advice = "Nothing has to be done. If you do want to give up the data of the other servers, save a backup \
                      there, stop all of them, and write the file again.";
        let finding = Severity::Warning.finding("recovery_refused", node, problem, advice);
        cx.event(Event::Found(Box::new(finding.clone())));
        self.refusal = Some((finding, cx.now()));
        false
    }

    pub(crate) fn finding(&self, now: Instant) -> Option<Finding> {
        self.refusal.as_ref().filter(|it| now < it.1 + MEMORY).map(|it| it.0.clone())
    }
}

/// Why the answer of one server, among `all`, speaks against the recovery.
fn objection(raft: &raft::Node, server: &Run, all: &[Run]) -> Option<String> {
    let (name, forced, logged) = (&server.name, raft.configuration(), raft.logged_configuration());
    if server.view.as_ref().is_some_and(|it| it.has_leader && Some(it.cluster) != forced.cluster())
    {
        return Some(format!("{name} has a leader"));
    }
    let last = |run: &Run| run.lineage.as_ref().map(|it| it.last).unwrap_or_default();
    // A server that knows no cluster shows only its log.
    let is_left_out = |run: &Run| {
        !forced.is_member(run.id.into())
            && last(run) != LogId::default()
            && run
                .view
                .as_ref()
                .is_none_or(|it| !it.has_halted && Some(it.cluster) == logged.cluster())
    };
    if !is_left_out(server) {
        return None;
    }
    let voters = match &server.view {
        Some(view) => view.voters.clone(),
        None => logged.voters.keys().copied().collect(),
    };
    let running = all.iter().filter(|it| is_left_out(it) && voters.contains(&it.id.into()));
    if voters.len() / 2 < running.count() {
        return Some(format!("{name} and other servers that run are a majority"));
    }
    (raft.last() < last(server) && !voters.contains(&raft.id()))
        .then(|| format!("{name} has a newer log, in which this server has no vote"))
}

/// How long a recovery waits for a silent server.
const ANSWER_MAX: Duration = Duration::from_millis(2_500);

/// How long the diagnosis shows a refusal.
const MEMORY: Duration = Duration::from_mins(10);
