//! Of two processes with one id, the one with the lower incarnation stops. If those are equal, the newer one does.
//!
//! An agent that starts at another address first asks its former one, and does nothing else until then. So a copy
//! sends no vote, no gossip and no registration. If the two cannot reach each other, or meet only later, a server
//! that hears of both shows each one the other. Until then a copy gets no vote. A lone voter needs none, so after a move
//! it first sends no Raft messages.
//!
//! Incarnations and ages only grow. They are measured before they are sent, and compared after they have arrived. So no
//! delay makes both stop, and no wall clock matters. A late message may come from a run that has ended, so only a reply
//! to this run ends it. Only a server or the node itself can show a rival, as far as certificates prove that.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::bug;
use tribune_base::id::Term;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::Identity;

use crate::common::local::LocalSync;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::calls::{Errand, Origin, Target};
use crate::wire::identity::{Incarnation, Lineage, Meeting, RaftStatus, Run};
use crate::wire::rpc::{Call, Group, Peer, Reply, RpcError};

/// This process, and what it knows of others with its id.
#[derive(Debug)]
pub(crate) struct Copies {
    nonce: u64,
    standing: Standing,
    /// Whether the data directory has a former address.
    has_run: bool,
    /// That address, if it differs from the current one.
    moved_from: Option<SocketAddr>,
    /// Whether this agent has been in a pool with others since its start.
    has_joined: bool,
    /// The addresses at which it is asking for its id.
    asking: BTreeSet<SocketAddr>,
    /// The addresses for which it has waited before it joined. Each member may name them again.
    awaited: BTreeSet<SocketAddr>,
    /// When to ask a process again that is stopping, and its address.
    predecessor: Option<(Instant, SocketAddr)>,
    /// The last copy that it has met, and when.
    met: Option<(Finding, Instant)>,
    /// When the last writes of that copy have reached the catalog.
    compare_at: Option<Instant>,
}

/// What the other components know about this process.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    pub(crate) incarnation: Incarnation,
    pub(crate) lineage: Option<Lineage>,
    /// The Raft term of a server.
    pub(crate) term: Option<Term>,
    pub(crate) is_stopping: bool,
    pub(crate) view: Option<RaftStatus>,
}

#[derive(Debug)]
enum Standing {
    /// It waits for an answer from its former address.
    Waiting,
    /// It has acted under its id since this time.
    Acting(Instant),
    /// It has stopped, for this reason.
    Refused(String),
}

impl Copies {
    /// `former`: where this agent has listened before. Call [`Self::ask_former_address`] next.
    pub(crate) fn new(cx: &Cx, nonce: u64, former: Option<SocketAddr>) -> Self {
        let is_own = |it: &SocketAddr| {
            *it == cx.config().lan_address() || it.to_string() == cx.config().rpc_address()
        };
        Self {
            nonce,
            standing: Standing::Acting(cx.now()),
            has_run: former.is_some(),
            moved_from: former.filter(|it| !is_own(it)),
            has_joined: false,
            asking: BTreeSet::new(),
            awaited: BTreeSet::new(),
            predecessor: None,
            met: None,
            compare_at: None,
        }
    }

    /// Looks for this agent where it has moved from. `waits`: it does nothing else meanwhile.
    pub(crate) fn ask_former_address(&mut self, cx: &mut Cx, own: &Process, waits: bool) {
        if let Some(former) = self.moved_from {
            self.ask(cx, own, former, waits);
        }
    }

    /// Whether the agent may do anything else than to ask for its id.
    pub(crate) const fn may_act(&self) -> bool {
        matches!(self.standing, Standing::Acting(_))
    }

    /// Whether the agent has moved so recently that a server may yet show it its original.
    pub(crate) fn has_just_moved(&self, now: Instant) -> bool {
        self.moved_from.is_some()
            && matches!(self.standing, Standing::Acting(since) if now < since + ANSWER_MAX)
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        if let Standing::Refused(text) = &self.standing { Some(text) } else { None }
    }

    /// Whether this agent has been in a pool with others since its start.
    pub(crate) const fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// The pool has another live member for the first time. A copy whose configuration has the address of the original
    /// shows only by a call to that address.
    pub(crate) fn on_joined(&mut self, cx: &mut Cx, own: &Process) {
        self.has_joined = true;
        if self.has_run {
            self.ask(cx, own, cx.config().lan_address(), false);
        }
    }

    /// Gossip has the id of a running agent at another address.
    pub(crate) fn on_sighting(
        &mut self,
        cx: &mut Cx,
        own: &Process,
        holder: &Identity,
        other: SocketAddr,
    ) {
        if holder.id == cx.config().id {
            let waits = !self.has_run && !self.has_joined && self.awaited.insert(other);
            self.ask(cx, own, other, waits);
        } else if cx.config().server {
            let is_server = holder.tags.has_server_role();
            introduce(cx, (!is_server).then(|| holder.name.to_string()), holder.addr, other);
        }
    }

    fn ask(&mut self, cx: &mut Cx, own: &Process, address: SocketAddr, waits: bool) {
        if bug!(I02) || QUESTIONS_MAX <= self.asking.len() || !self.asking.insert(address) {
            return;
        }
        if waits {
            self.standing = Standing::Waiting;
        }
        let node = (!cx.config().server).then(|| cx.config().name.clone());
        let meeting = Meeting { node, rival: Some(self.run(cx, own)), replaced: None };
        call(cx, address, meeting, Errand::Own(address));
    }

    /// Answers a [`Call::Meet`].
    pub(crate) fn on_call(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        own: &Process,
        peer: &Peer,
        meeting: &Meeting,
    ) -> Result<Reply, RpcError> {
        let config = cx.config();
        let is_trusted = peer.is_in(&Group::<&str>::Servers)
            || !config.server && peer.is_in(&Group::Node(&config.name));
        if !is_trusted || meeting.node.is_none() != config.server || self.refusal().is_some() {
            return Err(RpcError::Denied);
        }
        let seen = meeting.rival.as_ref().map(|it| it.nonce);
        let reply = Reply::Run(Box::new(Run { seen, ..self.run(cx, own) }));
        if let Some(rival) = &meeting.rival {
            self.compare(cx, local, own, rival);
        } else if let Some((id, name, term)) = &meeting.replaced
            && own.term.is_some_and(|it| it <= *term)
            && (*id, name) == (config.id, &config.name)
        {
            let reason = format!(
                "the cluster has a server {name:?} with another node id. {REPLACED_REMEDY}"
            );
            self.stop(cx, &reason);
        }
        Ok(reply)
    }

    /// A call has ended.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        own: &Process,
        errand: Errand,
        reply: Option<Reply>,
    ) {
        let run = if let Some(Reply::Run(run)) = reply { Some(*run) } else { None };
        match errand {
            Errand::Own(address) => {
                self.asking.remove(&address);
                if let Some(run) = run {
                    if run.is_stopping && self.run(cx, own).is_rival_of(&run) {
                        self.predecessor = Some((cx.now() + STOP_PAUSE, address));
                    }
                    self.compare(cx, local, own, &run);
                }
                let is_answered = self.asking.is_empty() && self.predecessor.is_none();
                if is_answered && matches!(self.standing, Standing::Waiting) {
                    self.standing = Standing::Acting(cx.now());
                }
            }
            Errand::Introduction(meeting, next) => {
                let Some(run) = run.filter(|it| !it.is_stopping) else { return };
                match &meeting.rival {
                    Some(shown) if shown.is_rival_of(&run) => self.report(cx, [shown, &run]),
                    Some(_) => return,
                    None => {}
                }
                continue_introduction(cx, Meeting { rival: Some(run), ..*meeting }, next);
            }
        }
    }

    /// Stops this agent if it has to yield to `other`. Otherwise that one may have changed its rows in the catalog.
    fn compare(&mut self, cx: &mut Cx, local: &mut LocalSync, process: &Process, other: &Run) {
        let own = self.run(cx, process);
        if !own.is_rival_of(other)
            || own.is_stopping
            || other.is_stopping
            || self.refusal().is_some()
        {
            return;
        }
        let is_simultaneous = other.seen == Some(self.nonce);
        if !is_simultaneous && other.address == own.address {
            return;
        }
        if !own.yields_to(other) {
            self.report(cx, [&own, other]);
            self.compare_at = Some(cx.now() + ANSWER_MAX * 2);
            return local.compare_with_server(cx.now());
        }
        if !is_simultaneous {
            return self.ask(cx, process, other.address, false);
        }
        let reason = format!(
            "{:?} at {} has the same node id ({}), and the cluster has granted it to that process. {REMEDY}",
            other.name, other.address, own.id
        );
        self.stop(cx, &reason);
    }

    /// Stops this agent at once, without a word to the others.
    pub(crate) fn stop(&mut self, cx: &mut Cx, reason: &str) {
        self.standing = Standing::Refused(format!("this agent stops, because {reason}"));
        self.predecessor = None;
        cx.push(Output::Stop { refusal: self.refusal().map(str::to_owned), cache: None });
    }

    fn report(&mut self, cx: &mut Cx, [one, other]: [&Run; 2]) {
        let (copy, original) = if one.yields_to(other) { (one, other) } else { (other, one) };
        let problem = format!(
            "An agent at {} had the node id of {} at {}, and was told to stop.",
            copy.address, original.name, original.address
        );
        let finding = Severity::Warning.finding("copy_refused", &original.name, problem, REMEDY);
        if self.finding(cx.now()).as_ref() != Some(&finding) {
            cx.event(Event::Found(Box::new(finding.clone())));
        }
        self.met = Some((finding, cx.now()));
    }

    pub(crate) fn handle_timeout(&mut self, cx: &mut Cx, local: &mut LocalSync, own: &Process) {
        let now = cx.now();
        if self.compare_at.take_if(|it| *it <= now).is_some() {
            local.compare_with_server(now);
        }
        if let Some((_, address)) = self.predecessor.take_if(|it| it.0 <= now) {
            self.ask(cx, own, address, false);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        let ask_at = self.predecessor.map_or(Instant::NEVER, |it| it.0);
        self.compare_at.map_or(ask_at, |it| it.min(ask_at))
    }

    pub(crate) fn finding(&self, now: Instant) -> Option<Finding> {
        self.met.as_ref().filter(|it| now < it.1 + MEMORY).map(|it| it.0.clone())
    }

    fn run(&self, cx: &Cx, own: &Process) -> Run {
        let config = cx.config();
        let age = if let Standing::Acting(since) = self.standing {
            Some(cx.now().since(since))
        } else {
            None
        };
        Run {
            id: config.id,
            name: config.name.clone(),
            address: config.lan_address(),
            cluster: cx.origin,
            nonce: self.nonce,
            age,
            seen: None,
            incarnation: own.incarnation,
            lineage: own.lineage.clone(),
            is_stopping: own.is_stopping,
            view: own.view.clone(),
        }
    }
}

impl Run {
    fn yields_to(&self, other: &Self) -> bool {
        if bug!(I09) {
            return self.age < other.age;
        }
        (self.incarnation_against(other), self.age) < (other.incarnation_against(self), other.age)
    }

    /// After a move, a lone voter leaves its newest entries out of its incarnation. A copy of its disk has those too.
    fn incarnation_against(&self, other: &Self) -> Incarnation {
        if let Incarnation::Server { is_configured, .. } = self.incarnation
            && let (Some(own), Some(theirs)) = (&self.lineage, &other.lineage)
            && theirs.descends_from(own)
        {
            return Incarnation::Server { last: own.last, is_configured };
        }
        self.incarnation
    }

    fn is_rival_of(&self, other: &Self) -> bool {
        let is_same_cluster = self.cluster.zip(other.cluster).is_none_or(|it| it.0 == it.1);
        self.id == other.id && self.nonce != other.nonce && is_same_cluster
    }
}

/// Shows two processes with one id to each other, if both answer. `node`: their name, unless they are servers.
pub(crate) fn introduce(cx: &mut Cx, node: Option<String>, holder: SocketAddr, other: SocketAddr) {
    let meeting = Meeting { node, ..Meeting::default() };
    continue_introduction(cx, meeting, vec![holder, other, holder, other]);
}

fn continue_introduction(cx: &mut Cx, meeting: Meeting, mut addresses: Vec<SocketAddr>) {
    if let Some(address) = addresses.pop() {
        call(cx, address, meeting.clone(), Errand::Introduction(Box::new(meeting), addresses));
    }
}

fn call(cx: &mut Cx, address: SocketAddr, meeting: Meeting, errand: Errand) {
    let (call, origin) = (Call::Meet(Box::new(meeting)), Origin::Meeting(errand));
    cx.call(call, Target::Address(address), origin, cx.now() + ANSWER_MAX);
}

const REMEDY: &str = "The refused machine is a clone, or the node has moved away from it. To add it as a new node, give \
    it its own node_name and a new data_dir, and no copy of node_id. To move a node, stop it at the old place first.";

const REPLACED_REMEDY: &str = "If only the file node-id was lost, write the id from `tribune operator raft list-peers` \
    there. If another server has replaced it, give this machine its own node_name and a new data_dir.";

/// The pause between two questions to a process that is stopping.
const STOP_PAUSE: Duration = Duration::from_millis(250);

/// How long an agent that has moved waits for its former address.
const ANSWER_MAX: Duration = Duration::from_millis(2_500);

/// Gossip can name any number of addresses.
const QUESTIONS_MAX: usize = 8;

/// How long the diagnosis shows a copy.
const MEMORY: Duration = Duration::from_mins(5);

#[test]
fn a_lone_voter_that_has_just_moved_yields_to_its_original_and_not_to_its_copy() {
    use tribune_base::id::{Index, LogId, NodeId};

    let run = |at_start, last, age_ms: Option<u64>, addresses: &[&str]| {
        let [at_start, last] = [at_start, last].map(|it| LogId::new(Term(1), Index(it)));
        let addresses = addresses.iter().map(|it| (*it).to_owned()).collect();
        Run {
            id: NodeId::default(),
            name: String::new(),
            address: SocketAddr::from(([10, 0, 0, 1], 8301)),
            cluster: None,
            nonce: 0,
            age: age_ms.map(Duration::from_millis),
            seen: None,
            incarnation: Incarnation::Server { last: at_start, is_configured: false },
            lineage: Some(Lineage { last, addresses, is_durable: true }),
            is_stopping: false,
            view: None,
        }
    };
    let original = run(10, 10, Some(9_000), &["a"]);
    let moved = run(10, 15, Some(900), &["a", "b"]);
    let copy = run(15, 15, None, &["a", "b", "c"]);
    assert!(moved.yields_to(&original) && !original.yields_to(&moved));
    assert!(copy.yields_to(&moved) && !moved.yields_to(&copy));
}
