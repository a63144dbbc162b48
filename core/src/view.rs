//! Views: snapshots of an agent that other threads read.

pub(crate) mod render;
pub(crate) mod shown;

use std::sync::Arc;

use tribune_acl::Caller;
use tribune_api::acl::Redactor;
use tribune_api::coordinate::Coordinates;
use tribune_api::diagnosis::{Exclusion, Finding, Severity};
use tribune_api::error::Error;
use tribune_api::http::{Effective, ReadMeta};
use tribune_api::plan::{Consistency, Context};
use tribune_base::bug;
use tribune_base::id::{Index, ServerId, Term};
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::Snapshot;

pub use self::shown::{LocalView, LocalViews};
use crate::wire::rpc::{self, Forward, Recipient, Request, RpcError};

/// The state of an agent at one moment, and how fresh it is.
///
/// The shell publishes a view after each step that has changed it. The tasks of connections answer most
/// reads from the view, without the agent's thread.
#[derive(Clone, Debug)]
pub struct View {
    /// The settings that requests depend on.
    pub context: Arc<Context>,
    /// Whether the agent is a server. Client agents have no replicated state.
    pub is_server: bool,
    /// Whether the agent is leaving its cluster or stopping, or is a server that has halted.
    pub is_leaving: bool,
    /// Whether the agent has been in a cluster, also before its start.
    pub has_cluster: bool,
    /// Whether a write may go on without its client, because no server would let it overwrite a later one.
    pub orders_writes: bool,
    /// The wall-clock time at which the agent started, as the clock is set now.
    pub started: WallTime,
    /// The replicated state.
    pub snapshot: Snapshot,
    /// Clients get no changes up to this index, because of their age.
    pub expired_changes: Index,
    /// The tokens and certificates at the end of the log with which this server has started, until it has applied
    /// that log. Its last entries may not be committed.
    pub logged: Option<Snapshot>,
    /// The local views of a client agent, unless it does without them.
    pub local_views: Option<Arc<LocalViews>>,
    /// How fresh the state is.
    pub freshness: Freshness,
    /// TLS between agents.
    pub tls: TlsStatus,
    /// Why the other agents refuse this one, if it knows that they do.
    pub exclusion: Option<Exclusion>,
    /// The current Raft term.
    pub term: Term,
    /// The address of the leader, if it is known.
    pub leader_addr: Option<Arc<str>>,
    /// The addresses of the voters.
    pub peers: Arc<[String]>,
    /// The network coordinates of all agents.
    pub coordinates: Arc<Coordinates>,
}

/// How fresh the state of a server is.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Freshness {
    /// Whether this server is the leader and has applied all entries of earlier terms.
    pub leads: bool,
    /// The end of the leader's lease. Until then, no other server can lead (Raft dissertation, section
    /// 6.4.1). `None` unless this server leads.
    pub lease_until: Option<Instant>,
    /// The latest time at which this server had all committed entries. `None` if never since the start.
    pub current_as_of: Option<Instant>,
}

/// The version of a view. Two views of one agent with equal versions are equal.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of `View`, `Freshness` and Raft.
pub struct ViewVersion {
    pub applied: Index,
    pub expired_changes: Index,
    pub term: Term,
    pub leads: bool,
    pub leader: Option<ServerId>,
    pub lease_until: Option<Instant>,
    pub current_as_of: Option<Instant>,
    /// Changes with the keys, the certificates, the settings of access control, and when the wall clock is set.
    pub security: u64,
    /// Changes with the coordinates.
    pub coordinates: u64,
    /// Changes with the local views.
    pub local_views: u64,
    pub is_leaving: bool,
    pub has_cluster: bool,
    pub orders_writes: bool,
}

impl Freshness {
    /// Whether a response at `now` is as fresh as `consistency` requires. For stale reads, the state may be
    /// at most `max_stale` behind the leader, if that is set.
    #[inline]
    pub fn satisfies(
        &self,
        now: Instant,
        consistency: Consistency,
        max_stale: Option<Duration>,
    ) -> bool {
        let holds_lease = self.lease_until.is_some_and(|it| now < it);
        match consistency {
            Consistency::Stale => {
                self.age(now).is_some_and(|it| max_stale.is_none_or(|max| it <= max))
            }
            Consistency::Default => holds_lease,
            // A lone voter has a lease without an end, because no other server can be elected.
            Consistency::Consistent => self.lease_until == Some(Instant::NEVER),
        }
    }

    /// For how long the state may have missed commits. A leader may be replaced as soon as its lease ends,
    /// long before it steps down.
    pub(crate) fn age(&self, now: Instant) -> Option<Duration> {
        self.lease_until.or(self.current_as_of).map(|at| now.since(at))
    }

    /// The metadata for a response at `now`, which tell the client how fresh it is.
    pub(crate) fn meta(
        &self,
        now: Instant,
        index: Index,
        consistency: Consistency,
        known_leader: bool,
    ) -> ReadMeta {
        let is_confirmed = self.leads && consistency != Consistency::Stale;
        let last_contact =
            self.age(now).filter(|_| !is_confirmed && !bug!(K13)).unwrap_or_default();
        let effective = match consistency {
            Consistency::Default => Effective::Leader,
            Consistency::Consistent => Effective::Consistent,
            Consistency::Stale => Effective::Stale,
        };
        let (index, effective) = (index.max(Index(1)), Some(effective));
        ReadMeta { index, known_leader, last_contact, effective }
    }
}

impl View {
    /// The view of an agent without replicated state.
    pub fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            is_server: false,
            is_leaving: false,
            has_cluster: false,
            orders_writes: true,
            started: WallTime::default(),
            snapshot: Snapshot::default(),
            expired_changes: Index(0),
            logged: None,
            local_views: None,
            freshness: Freshness::default(),
            tls: TlsStatus::default(),
            exclusion: None,
            term: Term(0),
            leader_addr: None,
            peers: Arc::default(),
            coordinates: Arc::default(),
        }
    }

    /// The caller with this token at a server, or the anonymous one. `None`: the view has no such token.
    pub fn caller(&self, token: Option<Digest>, now: Instant) -> Option<Caller> {
        self.context.acl.caller(&self.snapshot, token, self.wall(now))
    }

    /// Removes secrets from the texts of a request with this token.
    pub fn redactor<'a>(&'a self, token: Option<Secret<&'a str>>) -> Redactor<'a> {
        let has_tokens = self.snapshot.has_acl() && self.leader_addr.is_some();
        Redactor { settings: &self.context.acl, state: &self.snapshot, has_tokens, token }
    }

    /// As [`Freshness::satisfies`].
    #[inline]
    pub fn satisfies(
        &self,
        now: Instant,
        consistency: Consistency,
        max_stale: Option<Duration>,
    ) -> bool {
        self.freshness.satisfies(now, consistency, max_stale)
    }

    /// Whether the view has a lease that ends. It holds only until the clock [jumps](Self::after_jump).
    #[inline]
    pub fn relies_on_clock(&self) -> bool {
        self.freshness.lease_until.is_some_and(|it| it != Instant::NEVER)
    }

    /// The view without its lease, if the wall clock has jumped since the agent's last step. The agent's own clock
    /// stands still in a suspend, so that jump is the only sign of one.
    pub fn after_jump(&self, now: Instant, wall: WallTime) -> Option<Self> {
        moved_start(self.started, now, wall)?;
        let freshness = Freshness { leads: self.freshness.leads, ..Freshness::default() };
        Some(Self { freshness, ..self.clone() })
    }

    /// The wall-clock time at `now`.
    #[inline]
    pub fn wall(&self, now: Instant) -> WallTime {
        self.started + now.since_start()
    }

    /// The metadata for a response at `now`, which tell the client how fresh it is.
    pub fn meta(&self, now: Instant, index: Index, consistency: Consistency) -> ReadMeta {
        self.freshness.meta(now, index, consistency, self.leader_addr.is_some())
    }
}

/// The start of the agent by a wall clock that shows `wall` at `now`, if that is no longer `started`.
pub(crate) fn moved_start(started: WallTime, now: Instant, wall: WallTime) -> Option<WallTime> {
    let uptime = u64::try_from(now.since_start().as_millis()).unwrap_or(u64::MAX);
    let moved = wall.0.saturating_sub(uptime);
    (CLOCK_JITTER_MS < moved.abs_diff(started.0)).then_some(WallTime(moved))
}

/// The two clocks are not read at the same moment. Up to this difference, the wall clock was not set.
const CLOCK_JITTER_MS: u64 = 20;

/// How far an agent uses TLS with other agents.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TlsStatus {
    /// When the certificate of the agent expires. `None`: it has none.
    pub expires: Option<WallTime>,
    /// When the last of the trusted authorities expires. `None`: there is none.
    pub authority_expires: Option<WallTime>,
    /// Whether the agent renews its certificate itself.
    pub is_renewed: bool,
    /// Whether outgoing connections require TLS.
    pub verify_outgoing: bool,
    /// Whether incoming connections require TLS and a certificate.
    pub verify_incoming: bool,
    /// Whether servers need the certificate of a server.
    pub verify_server_hostname: bool,
}

impl TlsStatus {
    /// That TLS is configured, but does not yet keep others out.
    pub(crate) fn finding(self, node: &str, is_server: bool) -> Option<Finding> {
        let (problem, key) = if is_server && self.verify_outgoing && !self.verify_incoming {
            (
                format!("{node} uses TLS, but still admits agents without a certificate."),
                "verify_incoming",
            )
        } else if (self.verify_incoming || self.verify_outgoing) && !self.verify_server_hostname {
            (
                format!("{node} accepts an agent with any certificate as a server."),
                "verify_server_hostname",
            )
        } else {
            return None;
        };
        let advice =
            format!("Set {key} = true. `tribune operator tls` shows how far each agent is.");
        Some(Severity::Warning.finding("tls_incomplete", node, problem, &advice))
    }
}

impl Forward {
    /// Checks whether the agent with this view may answer. A server that takes no other requests still says why.
    ///
    /// # Errors
    ///
    /// The caller should ask another agent.
    pub fn check(&self, view: &View) -> Result<(), RpcError> {
        if view.is_server && matches!(self.request, Request::Report | Request::ReportFor(_)) {
            return Ok(());
        }
        // The report is not filtered, and only servers may send to this kind of recipient.
        if matches!(self.request, Request::Survey(_))
            && !matches!(self.recipient, Recipient::Agent(_))
        {
            return Err(RpcError::Denied);
        }
        // Only for this kind of recipient does the route prove the datacenter of the caller.
        if matches!(self.request, Request::Page(_))
            && !matches!(self.recipient, Recipient::Datacenter(_))
        {
            return Err(RpcError::Denied);
        }
        self.recipient.check(view)
    }

    /// The result for a request of the datacenter `from`, if that is another one and retired.
    pub fn refusal(&self, from: &str, view: &View) -> Option<Result<rpc::Reply, RpcError>> {
        if from == view.context.datacenter || !view.snapshot.is_retired(from) {
            return None;
        }
        let error = Err(Error::Retired(from.to_owned()));
        Some(match &self.request {
            Request::Tracked(it) => it.1.to_forward(error),
            Request::Http(_) | Request::Query(_) | Request::Page(_) => {
                rpc::Reply::to_forward(error)
            }
            // Their responses have no room for a text.
            Request::Dns(_) | Request::Report | Request::ReportFor(_) | Request::Survey(_) => {
                Err(RpcError::Denied)
            }
        })
    }
}

impl Recipient {
    /// Checks whether the agent with this view may answer the request.
    ///
    /// # Errors
    ///
    /// The caller should ask another agent.
    pub fn check(&self, view: &View) -> Result<(), RpcError> {
        match self {
            Self::Agent(name) if *name == view.context.node => Ok(()),
            Self::Agent(_) => Err(RpcError::Denied),
            _ if !view.is_server => Err(RpcError::Denied),
            Self::AnyServer | Self::Datacenter(_) if view.is_leaving => Err(RpcError::ShuttingDown),
            Self::AnyServer => Ok(()),
            Self::Leader if view.freshness.leads => Ok(()),
            Self::Datacenter(name) if *name == view.context.datacenter => Ok(()),
            Self::Leader | Self::Datacenter(_) => Err(RpcError::NotLeader),
        }
    }
}

#[test]
fn the_state_of_a_leader_ages_after_its_lease() {
    let (second, end) = (Duration::from_secs(1), Instant::START + Duration::from_secs(5));
    let leader = Freshness { leads: true, lease_until: Some(end), current_as_of: None };
    let contact = |now| leader.meta(now, Index(1), Consistency::Stale, true).last_contact;
    assert_eq!([end - second, end + second].map(contact), [Duration::ZERO, second]);
    let confirmed = leader.meta(end + second, Index(1), Consistency::Consistent, true);
    assert_eq!(confirmed.last_contact, Duration::ZERO);
    assert!(leader.satisfies(end + second, Consistency::Stale, Some(second)));
    assert!(!leader.satisfies(end + second * 2, Consistency::Stale, Some(second)));
}
