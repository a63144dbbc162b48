//! Requests that the HTTP and DNS servers submit to the agent.

use std::net::SocketAddr;

use tribune_acl::Caller;
use tribune_api::acl;
use tribune_api::agent::AgentCall;
use tribune_api::event::{EventList, FireEvent};
use tribune_api::http::OwnedRequest;
use tribune_api::keyring::KeyringCall;
use tribune_api::kv::LockWait;
use tribune_api::operator::OperatorCall;
use tribune_api::plan::{Read, Write, WriteAnswer};
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_state::receipt::Mark;

use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{Forward, Recipient, Request};
use crate::wire::subscription::Lookup;
use crate::wire::tracking::{Tracking, agent_of, derive, lane_of};

/// A request that only the agent can execute. It replies with a [`Reply`](crate::Reply) or an error.
#[derive(Debug)]
pub enum Call {
    /// Commit a log entry.
    Write(Write),
    /// Commit a log entry whose agent [tracks](crate::Tracking) it, or an inquiry about one.
    Tracked(Write, Mark),
    /// Wait in the queue of a lock.
    Lock(LockWait),
    /// The same for another agent, which may move on to another server.
    TrackedLock(LockWait, Mark),
    /// Answer a query that the [view](crate::View) cannot answer, because it is not fresh enough or the
    /// client waits for a change.
    Read {
        /// The query.
        read: Read,
        /// A hash of the answer that the client has, if the state can change without a change of it.
        seen: Option<u64>,
    },
    /// Wait for a local view of this client agent. The reply is a restart.
    LookUp(Box<Lookup>),
    /// Read or change the services and checks of this agent.
    Agent(AgentCall, Caller),
    /// Find out what this token, or the anonymous one, permits now. The reply is a restart.
    Confirm(Option<Digest>),
    /// Apply the settings of access control from a new configuration. Tokens that clients have set stay, unless
    /// the configuration has a new one for the same purpose.
    ReloadAcl(Box<acl::Settings>),
    /// Apply the services and checks of a new configuration.
    Reload(Box<tribune_local::Reload>),
    /// Join the members of a pool at these addresses.
    Join {
        /// The pool.
        pool: PoolKind,
        /// The addresses.
        addrs: Vec<SocketAddr>,
    },
    /// Like [`Join`](Self::Join), but not on an operator's request. That limits when the agent changes its cluster.
    Rejoin {
        /// Where the addresses come from.
        source: Source,
        /// The pool.
        pool: PoolKind,
        /// The addresses.
        addrs: Vec<SocketAddr>,
    },
    /// Find out whether the agent should join a pool again: no other member is alive, or, in the pool of its
    /// datacenter, a client agent knows no server, or a server misses other servers.
    NeedsRejoin {
        /// The pool.
        pool: PoolKind,
    },
    /// List the members of a pool.
    Members {
        /// The pool.
        pool: PoolKind,
    },
    /// List the servers of this datacenter that are alive. The list is empty if most of them miss the probes of
    /// this agent, and once after it has missed them and failed to join.
    Servers,
    /// Get the cluster keys of the server at this address.
    ClusterKeys(SocketAddr),
    /// Collect the numbers for metrics and for a diagnosis.
    Stats,
    /// Ask the server at this address for its report.
    Report(SocketAddr),
    /// The same for an operator with this token.
    ReportFor(SocketAddr, Digest),
    /// Treat a failed member as one that has left.
    ForceLeave {
        /// The pool.
        pool: PoolKind,
        /// The name of the member.
        node: String,
        /// Whether to remove the member from the list at once.
        prune: bool,
    },
    /// Send an event to all agents of the datacenter.
    FireEvent(FireEvent),
    /// List the events that this agent has received, or wait for a new one.
    Events(EventList),
    /// List or change the encryption keys of all members.
    Keyring(KeyringCall),
    /// Read or change the servers of the Raft configuration.
    Operator {
        /// What to do.
        call: OperatorCall,
        /// Whether the client wants indented JSON.
        pretty: bool,
        /// The request, which goes to the leader if that is another server. `None`: only this server may
        /// execute the call.
        request: Option<OwnedRequest>,
    },
    /// Forward a request to another agent.
    Forward {
        /// The request, and the agents that may answer it.
        forward: Forward,
        /// How long the request may wait there for a change.
        wait: Duration,
    },
}

/// A call of the agent's own process.
impl From<AgentCall> for Call {
    fn from(call: AgentCall) -> Self {
        Self::Agent(call, Caller::UNRESTRICTED)
    }
}

impl Call {
    /// The request has already taken `spent`, so it waits that much less for a change or a lock.
    pub(crate) fn shorten_wait(&mut self, spent: Duration) {
        let shorten =
            |wait: &mut Duration| *wait = wait.saturating_sub(spent).max(Duration::from_millis(1));
        match self {
            Self::Read { read, .. } => shorten(&mut read.wait),
            Self::LookUp(lookup) => lookup.read.iter_mut().for_each(|it| shorten(&mut it.wait)),
            Self::Lock(lock) | Self::TrackedLock(lock, _) => shorten(&mut lock.request.wait),
            Self::Events(list) => shorten(&mut list.wait),
            Self::Agent(AgentCall::Service(read), _) => shorten(&mut read.wait),
            Self::Forward { forward, wait } if !wait.is_zero() => {
                shorten(wait);
                *forward = forward.waiting_for(*wait);
            }
            Self::Write(_)
            | Self::Tracked(..)
            | Self::Forward { .. }
            | Self::Operator { .. }
            | Self::Agent(..)
            | Self::Confirm(_)
            | Self::ReloadAcl(_)
            | Self::Reload(_)
            | Self::Join { .. }
            | Self::Rejoin { .. }
            | Self::NeedsRejoin { .. }
            | Self::Members { .. }
            | Self::Servers
            | Self::ClusterKeys(_)
            | Self::Stats
            | Self::Report(_)
            | Self::ReportFor(..)
            | Self::ForceLeave { .. }
            | Self::FireEvent(_)
            | Self::Keyring(_) => {}
        }
    }

    /// Whether the call may still take effect if the agent stops before it replies, and must not be repeated.
    pub fn changes(&self) -> bool {
        match self {
            Self::Write(_) | Self::Tracked(..) => true,
            Self::Operator { call, .. } => call.changes(),
            Self::Forward { forward, .. } => forward.request.changes(),
            Self::Read { .. }
            | Self::LookUp(_)
            | Self::Lock(_)
            | Self::TrackedLock(..)
            | Self::Agent(..)
            | Self::Confirm(_)
            | Self::ReloadAcl(_)
            | Self::Reload(_)
            | Self::Join { .. }
            | Self::Rejoin { .. }
            | Self::NeedsRejoin { .. }
            | Self::Members { .. }
            | Self::Servers
            | Self::ClusterKeys(_)
            | Self::Stats
            | Self::Report(_)
            | Self::ReportFor(..)
            | Self::ForceLeave { .. }
            | Self::FireEvent(_)
            | Self::Events(_)
            | Self::Keyring(_) => false,
        }
    }
}

/// Where addresses come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Source {
    /// The [members that the agent has stored](crate::background::join::members_to_store).
    Stored,
    /// All of `retry_join`.
    All,
    /// `retry_join` without its commands, which may be expensive.
    Names,
}

impl Source {
    /// The call that joins addresses from this source.
    pub const fn call(self, pool: PoolKind, addrs: Vec<SocketAddr>) -> Call {
        Call::Rejoin { source: self, pool, addrs }
    }
}

impl Tracking {
    /// Attaches this to a call that commits the write or passes it on. Other calls stay as they are.
    pub fn attach(mut self, call: Call) -> Call {
        if let Call::Write(write) = call {
            return Call::Tracked(write, self.mark);
        }
        if let Call::Lock(lock) = call {
            return Call::TrackedLock(lock, self.mark);
        }
        let Call::Forward { forward: Forward { request, recipient }, wait } = call else {
            return call;
        };
        // The servers of another datacenter must not be able to ask for results in this one.
        if let Recipient::Datacenter(name) = &recipient {
            self.mark.lane = lane_of(agent_of(self.mark.lane), derive(self.mark.lane, name)[0]);
        }
        let request = match (request, &recipient) {
            (Request::Http(it), Recipient::AnyServer | Recipient::Datacenter(_)) => {
                Request::Tracked(Box::new((it, self)))
            }
            (request, _) => request,
        };
        Call::Forward { forward: Forward { request, recipient }, wait }
    }
}

/// The call that commits an inquiry, once it has the mark. If the write was not executed, its reply is
/// [`Restart::Refused`](crate::Restart::Refused).
pub(crate) fn inquiry_entry(answer: WriteAnswer, pretty: bool) -> Call {
    Call::Write(Write { entry: Vec::new().into(), caller: Caller::UNRESTRICTED, answer, pretty })
}
