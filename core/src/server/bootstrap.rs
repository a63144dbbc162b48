//! Bootstrap: servers without a log agree which of them are the first voters of a new cluster.
//!
//! With `bootstrap_expect = 3`, the first three servers that find each other in the pool bootstrap
//! together. Two groups with a common server must not both bootstrap, because that server could help each
//! to a majority. So the server with the lowest id proposes a group, and each server promises itself to
//! one group at a time. Member tags only select the candidates: they may be old, so the agreement does
//! not rely on them.
//!
//! ```text
//!   first ── Propose ──> all    shall these servers, and no others, bootstrap a cluster?
//!   all ── Agree ──> first      yes, and this server joins no other group until you withdraw
//!   first ── Begin ──> all      all of them have agreed
//! ```
//!
//! All members then write the same first log entry, and Raft takes over. If a `Begin` is lost and no
//! leader is elected without its receiver, the members that have bootstrapped propose the group again.
//!
//! A server without a log may have lost one, and with it its votes. It ignores Raft messages until it
//! bootstraps a cluster here, or until the leader of an existing one admits it.
//!
//! A server with a log delays a bootstrap, even if only gossip knows of it: it may have the last copy of the data. So
//! does a silent address in `retry_join`, until client agents have had the time to tell of such a server. A single
//! server needs no agreement, but waits in the same way: its cluster may have grown before it has lost its disk. Servers
//! that have met at a part of `retry_join` wait until they have tried the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_base::bug;
use tribune_base::id::{ClusterId, Index, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::Status;
use tribune_raft::{Configuration, HardState};

use super::consensus::Consensus;
use crate::common::membership::Membership;
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::wire::message::{BootstrapMessage, ServerAddress, ServerMessage};
use crate::wire::server_tags::ServerTags;

/// This server's state in the protocol. It is in memory only: a restarted server has promised nothing.
#[derive(Debug, Default)]
pub(crate) struct Bootstrap {
    promise: Option<Promise>,
    proposal: Option<Proposal>,
    /// When this server has first looked at its pool.
    began: Option<Instant>,
    /// Whether it waits for news of an address to join.
    is_listening: bool,
    /// The servers with a log, by name, and since when each has failed.
    elders: BTreeMap<Arc<str>, (ServerId, Option<Instant>)>,
}

/// The group that this server may bootstrap a cluster with.
#[derive(Debug)]
struct Promise {
    proposer: ServerId,
    round: u64,
    servers: Vec<ServerAddress>,
}

/// The group that this server has proposed.
#[derive(Debug)]
struct Proposal {
    round: u64,
    at: Instant,
    servers: Vec<ServerAddress>,
    agreed: BTreeSet<ServerId>,
}

impl Proposal {
    fn is_open(&self, now: Instant) -> bool {
        now < self.at + PROPOSAL_MAX
    }
}

impl Bootstrap {
    /// Finds the servers that delay a bootstrap.
    pub(super) fn look_for_logs(
        &mut self,
        cx: &Cx,
        membership: &Membership,
        consensus: &Consensus,
    ) {
        let (now, before) = (cx.now(), std::mem::take(&mut self.elders));
        if consensus.cluster().is_some() || bug!(I05) {
            return;
        }
        let silent = membership.silent_told_address();
        let began = *self.began.get_or_insert(now);
        let is_untried = cx.config().bootstrap_expect == 1 && membership.awaits_first_join();
        self.is_listening = silent.is_some() && now < began + NEWS_MAX
            || is_untried && now < began + LOOKUP_MAX
            || membership.has_joined_in_part() && now < began + SEARCH_MAX;
        let since = |name: &str| before.get(name).and_then(|it| it.1).unwrap_or(now);
        let servers =
            membership.lan().members().filter_map(|it| Some((it, ServerTags::of(it)?.fresh)));
        let (new, old): (Vec<_>, Vec<_>) =
            servers.filter(|it| it.0.status != Status::Left).partition(|it| it.1);
        for (server, _) in old {
            if !new.iter().any(|it| it.0.addr == server.addr && it.0.status == Status::Alive) {
                let failed = (server.status == Status::Failed).then(|| since(&server.name));
                self.elders.insert(Arc::clone(&server.name), (server.id.into(), failed));
            }
        }
        // A client agent shows that there was a cluster, also if it has no news of its servers, or outdated news.
        if let Some(name) = silent.filter(|_| self.elders.is_empty()).map(|it| format!("at {it}"))
            && membership.lan().members().any(|it| it.tags.origin().is_some())
        {
            self.elders.insert(name.as_str().into(), (ServerId(0), Some(since(&name))));
        }
    }

    /// Whether a group has to wait. Its own members have a log if they have got the `Begin` of an earlier proposal.
    fn delays(&self, now: Instant, group: &[ServerAddress]) -> bool {
        let mut elders =
            self.elders.values().filter(|it| it.1.is_none_or(|it| now < it + FAILED_MAX));
        self.is_listening || elders.any(|elder| group.iter().all(|it| it.id != elder.0))
    }

    /// The failed server for which this one waits.
    pub(super) fn finding(&self, cx: &Cx) -> Option<Finding> {
        let is_awaited =
            |since: Instant| cx.now() < since + FAILED_MAX && 0 < cx.config().bootstrap_expect;
        let (name, _) = self.elders.iter().find(|it| it.1.1.is_some_and(is_awaited))?;
        let problem = format!(
            "The server {name} is down, and may have the last copy of the data. Servers without data wait for it for a \
             minute, and then begin an empty cluster."
        );
        let advice = "If its disk is intact, start it, and recover with raft/peers.json if it finds no majority.";
        Some(Severity::Critical.finding("bootstrap_delayed", name, problem, advice))
    }

    /// Proposes to bootstrap a cluster, if this server is the one to do it.
    pub(super) fn propose(&mut self, cx: &mut Cx, consensus: &mut Consensus) {
        if self.proposal.as_ref().is_some_and(|it| it.is_open(cx.now())) {
            return;
        }
        let own = consensus.raft().id();
        let is_new =
            consensus.cluster().is_none() && consensus.raft().hard_state() == HardState::default();
        if is_new && cx.config().bootstrap_expect == 1 && !self.delays(cx.now(), &[]) {
            return write_first_entry(
                cx,
                consensus,
                vec![ServerAddress { id: own, address: cx.config().rpc_address() }],
            );
        }
        let servers = if has_only_begun(consensus) {
            first_voters(consensus)
        } else {
            match bootstrap_group(cx, consensus) {
                Some(servers) if servers[0].id == own && !self.delays(cx.now(), &[]) => servers,
                _ => return,
            }
        };
        let round = cx.rng.draw();
        if consensus.is_fresh() && !self.promise(cx, own, (own, round), &servers) {
            return;
        }
        for it in servers.iter().filter(|it| it.id != own) {
            let servers = servers.clone();
            send(cx, it.id, BootstrapMessage::Propose { round, servers });
        }
        let agreed = BTreeSet::from([own]);
        self.proposal = Some(Proposal { round, at: cx.now(), servers, agreed });
    }

    /// Promises this server, `own`, to a group. Returns `false` if it has promised itself to another one,
    /// whose proposer then gets the chance to withdraw.
    fn promise(
        &mut self,
        cx: &mut Cx,
        own: ServerId,
        (proposer, round): (ServerId, u64),
        servers: &[ServerAddress],
    ) -> bool {
        if let Some(promise) = &self.promise
            && promise.servers != servers
            && promise.proposer != proposer
        {
            if promise.proposer != own {
                send(cx, promise.proposer, BootstrapMessage::Agree { round: promise.round });
                return false;
            }
            if self.proposal.as_ref().is_some_and(|it| it.is_open(cx.now())) {
                return false;
            }
        }
        self.promise = Some(Promise { proposer, round, servers: servers.to_vec() });
        true
    }

    /// Processes a message of another server of this datacenter.
    pub(super) fn on_message(
        &mut self,
        cx: &mut Cx,
        consensus: &mut Consensus,
        from: ServerId,
        message: BootstrapMessage,
    ) {
        match message {
            BootstrapMessage::Propose { round, servers } => {
                self.on_propose(cx, consensus, (from, round), &servers);
            }
            BootstrapMessage::Agree { round } => self.on_agree(cx, consensus, from, round),
            BootstrapMessage::Begin { round } => {
                let promise = self.promise.take_if(|it| it.round == round);
                if let Some(promise) = promise {
                    begin_cluster(cx, consensus, promise.servers);
                }
            }
            BootstrapMessage::Withdraw { round } => {
                self.promise.take_if(|it| (it.proposer, it.round) == (from, round));
            }
            BootstrapMessage::Admit { clusters } => on_admit(cx, consensus, &clusters),
        }
    }

    fn on_propose(
        &mut self,
        cx: &mut Cx,
        consensus: &Consensus,
        (from, round): (ServerId, u64),
        servers: &[ServerAddress],
    ) {
        let own = consensus.raft().id();
        let is_member = |id: ServerId| servers.iter().any(|it| it.id == id);
        let fits = is_member(own)
            && is_member(from)
            && servers.len() as u64 == cx.config().bootstrap_expect;
        let agrees = if consensus.cluster().is_none() {
            fits && !self.delays(cx.now(), servers) && self.promise(cx, own, (from, round), servers)
        } else {
            has_only_begun(consensus) && first_voters(consensus) == servers
        };
        if agrees {
            send(cx, from, BootstrapMessage::Agree { round });
        }
    }

    fn on_agree(&mut self, cx: &mut Cx, consensus: &mut Consensus, from: ServerId, round: u64) {
        let proposal = self.proposal.take_if(|it| it.round == round && it.is_open(cx.now()));
        let Some(mut proposal) = proposal else {
            if consensus.cluster().is_none() {
                send(cx, from, BootstrapMessage::Withdraw { round });
            }
            return;
        };
        proposal.agreed.insert(from);
        if proposal.agreed.len() < proposal.servers.len() {
            self.proposal = Some(proposal);
            return;
        }
        let own = consensus.raft().id();
        for it in proposal.servers.iter().filter(|it| it.id != own) {
            send(cx, it.id, BootstrapMessage::Begin { round });
        }
        begin_cluster(cx, consensus, proposal.servers);
    }
}

/// The first voters of a new cluster: of the servers that have no log and expect as many, those with the
/// lowest ids. `None` if there are too few.
fn bootstrap_group(cx: &Cx, consensus: &Consensus) -> Option<Vec<ServerAddress>> {
    let expect = cx.config().bootstrap_expect;
    if expect < 2 || consensus.cluster().is_some() {
        return None;
    }
    let own = ServerAddress { id: consensus.raft().id(), address: cx.config().rpc_address() };
    let mut servers = vec![own];
    for (id, server) in cx.directory.own_servers() {
        if server.tags().fresh && server.is_alive() && server.tags().expect == expect {
            servers.push(ServerAddress { id, address: server.address().to_string() });
        }
    }
    servers.sort();
    let expect = usize::try_from(expect).unwrap_or(usize::MAX);
    (expect <= servers.len()).then(|| {
        servers.truncate(expect);
        servers
    })
}

/// Whether this server has bootstrapped, and nothing has happened since. Then a majority may have missed the
/// `Begin` message.
fn has_only_begun(consensus: &Consensus) -> bool {
    let raft = consensus.raft();
    (raft.last().index, raft.commit()) == (Index(1), Index(0))
        && raft.leader().is_none()
        && 1 < raft.configuration().voters.len()
}

fn first_voters(consensus: &Consensus) -> Vec<ServerAddress> {
    let voters = consensus.raft().configuration().voters.iter();
    voters.map(|(id, it)| ServerAddress { id: *id, address: it.clone() }).collect()
}

fn begin_cluster(cx: &mut Cx, consensus: &mut Consensus, servers: Vec<ServerAddress>) {
    if !consensus.is_fresh() || consensus.cluster().is_some() {
        return;
    }
    cx.event(Event::Bootstrapped { servers: servers.len() });
    write_first_entry(cx, consensus, servers);
}

fn write_first_entry(cx: &mut Cx, consensus: &mut Consensus, servers: Vec<ServerAddress>) {
    let voters = Configuration::of_voters(servers.into_iter().map(|it| (it.id, it.address)));
    consensus
        .update(cx, |raft, now| raft.bootstrap(now, voters))
        .expect("a server without a log can begin a cluster");
    consensus.update_directory(cx);
}

fn on_admit(cx: &mut Cx, consensus: &mut Consensus, clusters: &[ClusterId]) {
    let Some((current, former)) = clusters.split_last() else { return };
    match consensus.cluster() {
        None => cx.event(Event::Admitted),
        Some(own) if former.contains(&own) => {}
        Some(_) => return,
    }
    consensus.on_admitted(*current);
}

fn send(cx: &mut Cx, to: ServerId, message: BootstrapMessage) {
    cx.send(to, ServerMessage::Bootstrap(message));
}

/// How long a proposal is open. After that, the server makes a new one.
const PROPOSAL_MAX: Duration = Duration::from_secs(1);

/// How long client agents may take to reach a new server at the address of an old one.
const NEWS_MAX: Duration = Duration::from_secs(4);

/// How long the addresses to join may take to be looked up and tried.
const LOOKUP_MAX: Duration = Duration::from_secs(10);

/// The same for servers that have met at the first addresses, while a name, a command or a provider is slow.
const SEARCH_MAX: Duration = Duration::from_secs(60);

/// How long a failed server with a log keeps others from bootstrapping a new cluster.
const FAILED_MAX: Duration = Duration::from_secs(60);
