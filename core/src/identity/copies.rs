//! Of two processes with one id, the newer one stops.
//!
//! An agent that starts at another address first asks its former one, and does nothing else until then. So a copy
//! sends no vote, no gossip and no registration. If the two cannot reach each other, or meet only later, a server
//! that hears of both shows each one the other. Until then a copy gets no vote. A lone voter needs none, so after a move
//! it first sends no Raft messages.
//!
//! An age is measured before it is sent, and compared after it has arrived. So no delay makes both stop, and no wall
//! clock matters. A late message may come from a run that has ended, so only a reply to this run ends it.
//! Only a server or the node itself can show a rival, as far as certificates prove that.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::Identity;

use super::{Meeting, Run};
use crate::cx::Cx;
use crate::event::Event;
use crate::local::LocalSync;
use crate::output::Output;
use crate::rpc::calls::{Origin, Target};
use crate::rpc::{Call, Group, Peer, Reply, RpcError};

/// This process, and what it knows of others with its id.
#[derive(Debug)]
pub(crate) struct Copies {
    nonce: u64,
    standing: Standing,
    /// Whether the data directory has a former address.
    has_run: bool,
    /// Whether that differs from the current one.
    has_moved: bool,
    /// Whether this agent has been in a pool with others since its start.
    has_joined: bool,
    /// The addresses at which it is asking for its id.
    asking: BTreeSet<SocketAddr>,
    /// The last copy that it has met, and when.
    met: Option<(Finding, Instant)>,
    /// When the last writes of that copy have reached the catalog.
    compare_at: Option<Instant>,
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

/// The purpose of a [`Call::Meet`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Errand {
    /// This agent looks for its own id at this address.
    Own(SocketAddr),
    /// This server shows each reply to the next of these addresses, from the last to the first.
    Introduction(Box<Meeting>, Vec<SocketAddr>),
}

impl Copies {
    /// `former`: where this agent has listened before.
    pub(crate) fn new(cx: &mut Cx, nonce: u64, former: Option<SocketAddr>) -> Self {
        let (standing, has_run, asking) =
            (Standing::Acting(cx.now()), former.is_some(), BTreeSet::new());
        let mut this = Self {
            nonce,
            standing,
            has_run,
            has_moved: false,
            has_joined: false,
            asking,
            met: None,
            compare_at: None,
        };
        let is_own = |it: &SocketAddr| {
            *it == cx.config().lan_address() || it.to_string() == cx.config().rpc_address()
        };
        if let Some(former) = former.filter(|it| !is_own(it)) {
            this.has_moved = true;
            this.ask(cx, former, true);
        }
        this
    }

    /// Whether the agent may do anything else than to ask for its id.
    pub(crate) const fn may_act(&self) -> bool {
        matches!(self.standing, Standing::Acting(_))
    }

    /// Whether the agent has moved so recently that a server may yet show it its original.
    pub(crate) fn has_just_moved(&self, now: Instant) -> bool {
        self.has_moved
            && matches!(self.standing, Standing::Acting(since) if now < since + ANSWER_MAX)
    }

    pub(crate) fn refusal(&self) -> Option<&str> {
        if let Standing::Refused(text) = &self.standing { Some(text) } else { None }
    }

    /// The pool has another live member. A copy whose configuration has the address of the original shows only by a
    /// call to that address.
    pub(crate) fn on_company(&mut self, cx: &mut Cx) {
        if !std::mem::replace(&mut self.has_joined, true) && self.has_run {
            self.ask(cx, cx.config().lan_address(), false);
        }
    }

    /// Gossip has the id of a running agent at another address.
    pub(crate) fn on_sighting(&mut self, cx: &mut Cx, holder: &Identity, other: SocketAddr) {
        if holder.id == cx.config().id {
            self.ask(cx, other, !self.has_run && !self.has_joined);
        } else if cx.config().server {
            let is_server = holder.tags.get("role").is_some_and(|it| &**it == "consul");
            let meeting =
                Meeting { node: (!is_server).then(|| holder.name.to_string()), rival: None };
            introduce(cx, meeting, vec![holder.addr, other, holder.addr, other]);
        }
    }

    fn ask(&mut self, cx: &mut Cx, address: SocketAddr, waits: bool) {
        if bug!(I02) || QUESTIONS_MAX <= self.asking.len() || !self.asking.insert(address) {
            return;
        }
        if waits {
            self.standing = Standing::Waiting;
        }
        let node = (!cx.config().server).then(|| cx.config().name.clone());
        call(cx, address, Meeting { node, rival: Some(self.run(cx)) }, Errand::Own(address));
    }

    /// Answers a [`Call::Meet`].
    pub(crate) fn on_call(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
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
        let reply = Reply::Run(Box::new(Run { seen, ..self.run(cx) }));
        meeting.rival.iter().for_each(|it| self.compare(cx, local, it));
        Ok(reply)
    }

    /// A call has ended.
    pub(crate) fn on_reply(
        &mut self,
        cx: &mut Cx,
        local: &mut LocalSync,
        errand: Errand,
        reply: Option<Reply>,
    ) {
        let run = if let Some(Reply::Run(run)) = reply { Some(*run) } else { None };
        match errand {
            Errand::Own(address) => {
                self.asking.remove(&address);
                run.iter().for_each(|it| self.compare(cx, local, it));
                if self.asking.is_empty() && matches!(self.standing, Standing::Waiting) {
                    self.standing = Standing::Acting(cx.now());
                }
            }
            Errand::Introduction(meeting, next) => {
                let Some(run) = run else { return };
                match &meeting.rival {
                    Some(shown) if shown.is_rival_of(&run) => self.report(cx, [shown, &run]),
                    Some(_) => return,
                    None => {}
                }
                introduce(cx, Meeting { rival: Some(run), ..*meeting }, next);
            }
        }
    }

    /// Stops this agent if `other` is an older run of it. A newer one may have changed its rows in the catalog.
    fn compare(&mut self, cx: &mut Cx, local: &mut LocalSync, other: &Run) {
        let own = self.run(cx);
        if !own.is_rival_of(other) || self.refusal().is_some() {
            return;
        }
        let is_simultaneous = other.seen == Some(self.nonce);
        if !is_simultaneous && other.address == own.address {
            return;
        }
        if other.age <= own.age {
            self.report(cx, [&own, other]);
            self.compare_at = Some(cx.now() + ANSWER_MAX * 2);
            return local.compare_with_server(cx.now());
        }
        if !is_simultaneous {
            return self.ask(cx, other.address, false);
        }
        self.standing = Standing::Refused(format!(
            "this agent stops, because {:?} at {} has the same node id ({}) and has run for longer. {REMEDY}",
            other.name, other.address, own.id
        ));
        cx.push(Output::Stop);
    }

    fn report(&mut self, cx: &mut Cx, mut runs: [&Run; 2]) {
        runs.sort_by_key(|it| it.age);
        let [copy, original] = runs;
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

    pub(crate) fn handle_timeout(&mut self, now: Instant, local: &mut LocalSync) {
        if self.compare_at.take_if(|it| *it <= now).is_some() {
            local.compare_with_server(now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.compare_at.unwrap_or(Instant::NEVER)
    }

    pub(crate) fn finding(&self, now: Instant) -> Option<Finding> {
        self.met.as_ref().filter(|it| now < it.1 + MEMORY).map(|it| it.0.clone())
    }

    fn run(&self, cx: &Cx) -> Run {
        let config = cx.config();
        let age = if let Standing::Acting(since) = self.standing {
            Some(cx.now().since(since))
        } else {
            None
        };
        let (name, address) = (config.name.clone(), config.lan_address());
        Run { id: config.id, name, address, cluster: cx.origin, nonce: self.nonce, age, seen: None }
    }
}

impl Run {
    fn is_rival_of(&self, other: &Self) -> bool {
        let is_same_cluster = self.cluster.zip(other.cluster).is_none_or(|it| it.0 == it.1);
        self.id == other.id && self.nonce != other.nonce && is_same_cluster
    }
}

fn introduce(cx: &mut Cx, meeting: Meeting, mut addresses: Vec<SocketAddr>) {
    if let Some(address) = addresses.pop() {
        call(cx, address, meeting.clone(), Errand::Introduction(Box::new(meeting), addresses));
    }
}

fn call(cx: &mut Cx, address: SocketAddr, meeting: Meeting, errand: Errand) {
    let (call, origin) = (Call::Meet(Box::new(meeting)), Origin::Meeting(errand));
    cx.call(call, Target::Address(address), origin, cx.now() + ANSWER_MAX);
}

const REMEDY: &str = "One of the two machines is probably a clone. To add it as a new node, give it its own node_name \
    and a new data_dir, and no copy of node_id. To move a node, stop it at the old place first.";

/// How long an agent that has moved waits for its former address.
const ANSWER_MAX: Duration = Duration::from_millis(2_500);

/// Gossip can name any number of addresses.
const QUESTIONS_MAX: usize = 8;

/// How long the diagnosis shows a copy.
const MEMORY: Duration = Duration::from_mins(5);
