//! Whether this server's gossip reaches the other servers, and the keys that it fetches if not.
//!
//! Raft has its own connections, so a server can vote and lead while it is alone in its pool. It is *cut off* if it
//! does not gossip with most voters. Its pool then says nothing about other nodes.
//!
//! The cause may be a key that was replaced while the server was down. Keys have no versions, so the majority decides:
//! a server that is cut off takes the keys of one that most voters have answered. TLS has to prove that both are servers.
//! Just after an operator's command it takes none, because that might undo the command.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use tribune_api::diagnosis::{Finding, Severity};
use tribune_api::keyring::{KeyringOperation, KeyringResult};
use tribune_base::bug;
use tribune_base::id::{ClusterId, ServerId};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};

use super::consensus::Consensus;
use crate::common::membership::Membership;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::contract::security::gossip_changes;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Call, IncomingId, Peer, Reply, Role, RpcError};

/// The contact of this server with the others.
#[derive(Debug, Default)]
pub(crate) struct GossipContact {
    /// Since when this server is cut off in the LAN pool.
    cut_off_since: Option<Instant>,
    /// Until then, members may still refute the failures that it has declared meanwhile.
    settled_at: Instant,
    /// For each pool in which keys may be missing, when to ask next.
    ask_at: BTreeMap<PoolKind, Instant>,
    /// Until then, another server may offer the keys from before an operator's last command.
    changing_until: Instant,
    /// The number of questions so far, which selects the next server.
    asked: usize,
    /// The operations that the shell executes. Their ids count down, because those of the pools count up.
    jobs: BTreeMap<u64, (PoolKind, Job)>,
}

/// What follows after an operation on a keyring.
#[derive(Debug)]
enum Job {
    /// Send the listed keys to another server.
    Answer(IncomingId),
    /// Compare the listed keys with those of another server.
    Compare(Vec<Secret>),
    /// Execute these operations.
    Change(VecDeque<KeyringOperation>),
}

impl GossipContact {
    /// Whether the LAN pool of this server shows which nodes have failed.
    pub(super) fn is_reliable(
        &self,
        cx: &Cx,
        membership: &Membership,
        consensus: &Consensus,
    ) -> bool {
        let is_settled = self.cut_off_since.is_none() && self.settled_at <= cx.now();
        is_settled && has_majority(cx, (membership, PoolKind::Lan), consensus, false) || bug!(I01)
    }

    /// Looks at the pools, and asks for keys if that is due.
    pub(super) fn check(
        &mut self,
        cx: &mut Cx,
        membership: &mut Membership,
        consensus: &Consensus,
    ) {
        let now = cx.now();
        if !consensus.is_fresh() && !has_majority(cx, (membership, PoolKind::Lan), consensus, false)
        {
            self.cut_off_since.get_or_insert(now);
        } else if let Some(since) = self.cut_off_since.take() {
            self.settled_at = self.settled_at.max(now + now.since(since).min(REFUTATION_MAX));
            if PATIENCE <= now.since(since) {
                membership.join_members(now, members(cx, consensus).collect());
            }
        }
        for pool in [PoolKind::Lan, PoolKind::Wan] {
            if !may_lack_keys(cx, (membership, pool), consensus) {
                self.ask_at.remove(&pool);
                continue;
            }
            // New servers must not begin a cluster of their own meanwhile.
            let pause = if consensus.is_fresh() { PATIENCE / 4 } else { PATIENCE };
            if *self.ask_at.entry(pool).or_insert(now + pause) <= now {
                self.ask_at.insert(pool, now + pause / 2);
                self.ask(cx, (membership, pool), consensus);
            }
        }
    }

    fn ask(
        &mut self,
        cx: &mut Cx,
        (membership, pool): (&Membership, PoolKind),
        consensus: &Consensus,
    ) {
        let told = membership.told().filter(|it| *it != cx.config().lan_address());
        let servers: Vec<_> = members(cx, consensus).chain(told).collect();
        self.asked += usize::from(self.ask_at.first_key_value().is_some_and(|it| *it.0 == pool));
        if let Some(at) = self.asked.checked_rem(servers.len()) {
            let (call, target) = (Call::GossipKeys(pool, cx.origin), Target::Address(servers[at]));
            cx.call(call, target, Origin::GossipKeys(pool), cx.now() + PATIENCE);
        }
    }

    /// Executes [`Call::GossipKeys`].
    pub(super) fn on_call(
        &mut self,
        cx: &mut Cx,
        (membership, consensus): (&mut Membership, &Consensus),
        (id, peer): (IncomingId, &Peer),
        (pool, origin): (PoolKind, Option<ClusterId>),
    ) {
        let is_own = peer.role == Role::Server && origin.or(cx.origin) == cx.origin;
        if is_own
            && cx.security().proves_roles()
            && let Ok(gossip) = membership.pool(pool)
            // It may take many probes to get to each voter.
            && !gossip.misses_responses()
        {
            let voters = gossiping_voters(cx, (membership, pool), consensus, true);
            let (proven, untried): (Vec<_>, Vec<_>) =
                voters.into_iter().partition(|it| gossip.has_answered(&it.name));
            if is_majority(consensus, proven.len()) {
                return self.execute(cx, pool, KeyringOperation::List, Job::Answer(id));
            }
            // After a restart, this server may know the voters only from a member that has both keys.
            let addrs = untried.iter().map(|it| it.addr).collect();
            membership.join_pool(cx.now(), pool, addrs);
        }
        cx.push(Output::Respond { to: id, result: Err(RpcError::Denied) });
    }

    /// Another server has sent its keys.
    pub(super) fn on_keys(&mut self, cx: &mut Cx, pool: PoolKind, keys: Vec<Secret>) {
        if self.ask_at.contains_key(&pool) && self.jobs.values().all(|it| it.0 != pool) {
            self.execute(cx, pool, KeyringOperation::List, Job::Compare(keys));
        }
    }

    fn execute(&mut self, cx: &mut Cx, pool: PoolKind, operation: KeyringOperation, job: Job) {
        let id = self.jobs.first_key_value().map_or(u64::MAX, |it| it.0 - 1);
        self.jobs.insert(id, (pool, job));
        cx.push(Output::Keyring { pool, id, operation });
    }

    /// An operator's command has changed a keyring.
    pub(super) fn on_keys_changed(&mut self, now: Instant) {
        self.changing_until = now + CHANGE_MAX;
    }

    pub(super) fn awaits(&self, id: u64) -> bool {
        self.jobs.contains_key(&id)
    }

    /// The shell has executed an operation. After a failure, this server is still cut off and asks again.
    pub(super) fn on_executed(
        &mut self,
        cx: &mut Cx,
        (membership, consensus): (&mut Membership, &Consensus),
        id: u64,
        outcome: KeyringResult,
    ) {
        let Some((pool, job)) = self.jobs.remove(&id) else { return };
        let mut changes = match (job, outcome) {
            (Job::Answer(to), outcome) => {
                let keys =
                    outcome.map(|it| Reply::GossipKeys(it.into_iter().map(Secret).collect()));
                return cx.push(Output::Respond { to, result: keys.or(Err(RpcError::Denied)) });
            }
            // Keys that only differ may belong to a change in progress. A command may also have overtaken the list.
            (Job::Compare(theirs), Ok(own))
                if !understand_each_other(&own, &theirs) && self.changing_until <= cx.now() =>
            {
                gossip_changes(own, &theirs).into()
            }
            (Job::Change(rest), Ok(_)) => rest,
            (Job::Compare(_) | Job::Change(_), _) => return,
        };
        if let Some(next) = changes.pop_front() {
            return self.execute(cx, pool, next, Job::Change(changes));
        }
        let (node, pool) = (&cx.config().name, pool.name());
        let problem = format!("{node} lacked the current gossip key of the {pool} pool.");
        let finding = Severity::Notice.finding(
            "keys_fetched",
            node,
            problem,
            "It has fetched the keys from another server.",
        );
        cx.event(Event::Found(Box::new(finding)));
        let addrs = members(cx, consensus).chain(membership.told()).collect();
        membership.join_members(cx.now(), addrs);
        membership.on_servers_changed(cx.now());
    }

    /// That this server is cut off, unless it has no leader either.
    pub(super) fn finding(&self, cx: &Cx, consensus: &Consensus) -> Option<Finding> {
        consensus
            .raft()
            .leader()
            .and(self.cut_off_since)
            .filter(|it| *it + REFUTATION_MAX <= cx.now())?;
        let node = &cx.config().name;
        let problem = format!(
            "{node} takes part in Raft, but its gossip does not reach most servers. While it leads, the failure of a \
             node goes unnoticed."
        );
        let advice = "Start the other servers, open ports.serf_lan between them, and compare their gossip keys. Until \
                      then, let another server lead, with `tribune operator raft transfer-leader`.";
        let severity = if consensus.leads() { Severity::Critical } else { Severity::Warning };
        Some(severity.finding("gossip_cut_off", node, problem, advice))
    }
}

/// Whether most voters are alive in a pool. `directly`: not only because other members pass on their answers.
fn has_majority(
    cx: &Cx,
    pool: (&Membership, PoolKind),
    consensus: &Consensus,
    directly: bool,
) -> bool {
    pool.0.pool(pool.1).is_ok()
        && is_majority(consensus, gossiping_voters(cx, pool, consensus, directly).len())
}

/// Whether this server and so many other voters are a majority.
fn is_majority(consensus: &Consensus, others: usize) -> bool {
    let (id, configuration) = (consensus.raft().id(), consensus.raft().configuration());
    configuration.voters.len() < 2 * (others + usize::from(configuration.voters.contains_key(&id)))
}

/// The other voters that are alive in a pool.
fn gossiping_voters<'a>(
    cx: &Cx,
    (membership, kind): (&'a Membership, PoolKind),
    consensus: &Consensus,
    directly: bool,
) -> Vec<&'a Member> {
    let (Ok(pool), raft) = (membership.pool(kind), consensus.raft()) else { return Vec::new() };
    let gossiping = |id: ServerId| {
        let name = cx.directory.own_server(id)?.name();
        let name = if kind == PoolKind::Wan { cx.config().wan_name(name) } else { name.to_owned() };
        let is_doubted = pool.doubts(cx.now(), &name) || directly && pool.is_silent(&name);
        pool.member(&name).filter(|it| it.status == Status::Alive && !is_doubted)
    };
    let others = raft.configuration().voters.keys().filter(|it| **it != raft.id());
    others.filter_map(|it| gossiping(*it)).collect()
}

fn may_lack_keys(
    cx: &Cx,
    (membership, pool): (&Membership, PoolKind),
    consensus: &Consensus,
) -> bool {
    cx.security().proves_roles()
        && membership.pool(pool).is_ok_and(|it| it.has_keys())
        && !has_majority(cx, (membership, pool), consensus, true)
        && !bug!(I03)
}

/// The addresses of the other members of the Raft configuration. After a move, one of them may also have the address
/// that it lists for this server.
fn members<'a>(cx: &'a Cx, consensus: &'a Consensus) -> impl Iterator<Item = SocketAddr> {
    let (id, configuration) = (consensus.raft().id(), consensus.raft().configuration());
    let former = configuration.address(id).filter(|it| *it != cx.config().rpc_address());
    let others = configuration.members().filter(move |it| *it != id);
    let others = others.filter_map(|it| cx.directory.address(it)?.parse().ok());
    others.chain(former.and_then(|it| it.parse().ok()))
}

/// Whether each side has the primary key of the other.
fn understand_each_other(own: &[String], theirs: &[Secret]) -> bool {
    theirs.first().is_none_or(|primary| {
        own.contains(&primary.0) && theirs.iter().any(|it| Some(&it.0) == own.first())
    })
}

/// How long a server tries to gossip with the keys that it has.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long members may take to refute their failures, once this server has joined the others again.
const REFUTATION_MAX: Duration = Duration::from_secs(10);

/// How long a server that has missed a change of keys may take to notice that it is cut off.
const CHANGE_MAX: Duration = Duration::from_secs(10);
