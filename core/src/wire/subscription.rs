//! Subscriptions: a client agent keeps a *local view* of each service, node, key and prefix that its clients ask
//! for, and a server sends it the changes.
//!
//! ```text
//!   client agent ── Poll: the views that are new, updated or dropped ──> server
//!                <── Delivery: updates, at once or after a change ──────
//! ```
//!
//! An agent has one poll at a time for all its views. The next one confirms the updates, so a lost delivery is
//! repeated, and a slow agent gets many changes in one update. A server knows a subscriber by its connection. On a
//! new connection, the agent lists all its views with their indexes, and gets only what has changed since.
//!
//! # What holds
//!
//! * A view equals the servers' state at its index. A server that is behind the agent sends nothing.
//! * A view belongs to one token, which may read all its rows. A server ends the view when that changes. The
//!   views of one subject share their rows.
//! * If its age matters, a view answers only within [`LEASE`] after a server has confirmed it. A later lookup waits
//!   for the next poll. So does any lookup after a write or a newer answer has passed through the agent: its client
//!   sees nothing older. Only a server that has applied the write answers that poll.
//! * An agent that reaches no server is *cut off*. Its views then answer with their age, as far as `max_stale` and
//!   the down policy allow. While no leader can record them, the agent applies the failures that gossip reports, and
//!   the changes of its own services.
//!
//! The agent's side is in `client`, and the server's in `server/publisher`.

use minicbor::{Decode, Encode};
use tribune_api::plan::Read;
use tribune_base::id::{ClusterId, Index, Uuid};
use tribune_base::rng::Rng;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::excerpt::{Subject, Update};

/// A lookup that waits for its view.
#[derive(Clone, Debug)]
pub struct Lookup {
    /// What the view is about.
    pub subject: Subject,
    /// The token of the client. `None`: the anonymous one.
    pub token: Option<Secret>,
    /// A blocking query that waits for a change. `None`: the lookup waits until the view is confirmed.
    pub read: Option<Read>,
}

/// Identifies a view: the token, and the subject.
pub(crate) type ViewKey = (Option<Digest>, Subject);

/// The number of a view. An agent does not use a number twice while it runs.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(transparent)]
pub struct ViewId(#[n(0)] pub u64);

/// An agent's request for the updates of its views.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct Poll {
    /// Greater than that of each earlier poll, which this one replaces.
    #[n(1)]
    pub sequence: u64,
    /// Whether `views` lists all views, and not only those that have changed since the last delivery.
    #[n(2)]
    pub is_first: bool,
    /// How long the server waits for a change.
    #[n(3)]
    pub hold: Duration,
    /// The cluster that the views come from, unless there are none yet.
    #[n(4)]
    pub cluster: Option<ClusterId>,
    /// The greatest index that a server has delivered, or at which it has acknowledged a write to this agent.
    #[n(5)]
    pub floor: Index,
    /// The views that are new, or were updated.
    #[n(6)]
    pub views: Vec<Wanted>,
    /// The views that the agent no longer has.
    #[n(7)]
    pub dropped: Vec<ViewId>,
    /// The services whose lookups have found no instance since the last poll. The servers do not see these lookups.
    #[n(8)]
    pub missed: Option<Vec<String>>,
}

impl Poll {
    /// Whether the poll is held, but returns before the lease of the views ends. Earlier releases send no such poll.
    pub fn is_renewal(&self) -> bool {
        !self.hold.is_zero() && self.hold < LEASE
    }
}

/// While lookups are steady, each poll returns just before the lease ends. One small call then confirms all views, and no
/// lookup waits. The agent does not see the lookups that a lease covers, so it lets one end now and then.
#[derive(Clone, Copy, Debug, Default)]
pub struct Renewal {
    until: Instant,
}

impl Renewal {
    /// For so long after its hold, a lookup waits for the reply to a renewal. Another poll would only add to the load that
    /// has delayed it.
    pub const GRACE: Duration = Duration::from_millis(400);

    /// A lookup waits for a confirmation. The last one counts until `lease_end`.
    pub fn on_lookup(&mut self, now: Instant, lease_end: Instant, rng: &mut Rng) {
        if (lease_end..lease_end + LEASE).contains(&now) {
            self.until = now + rng.jitter(HOLD);
        }
    }

    /// How long the next poll is held, if it has to renew the lease.
    pub fn hold(&self, now: Instant) -> Option<Duration> {
        (now < self.until).then_some(RENEWAL_HOLD)
    }
}

/// A view in a [`Poll`].
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Wanted {
    /// Its number.
    #[n(0)]
    pub id: ViewId,
    /// The view has all changes up to this index. Zero: it needs all rows.
    #[n(1)]
    pub known: Index,
    /// What it is about.
    #[n(2)]
    pub subject: Subject,
    /// Its token. `None`: the anonymous one.
    #[n(3)]
    pub token: Option<Secret>,
}

/// A server's reply to a [`Poll`].
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub enum Delivery {
    /// The updates, if there are any.
    #[n(1)]
    Updates(#[n(0)] Updates),
    /// The server does not know the earlier polls, or has a later one. The agent begins with a first poll.
    #[n(2)]
    Unknown,
    /// The views come from a history that the servers no longer have. The agent begins without indexes.
    #[n(3)]
    Diverged,
}

/// The news for the views of one agent.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct Updates {
    /// The cluster of the server.
    #[n(1)]
    pub cluster: Option<ClusterId>,
    /// The index of its state.
    #[n(2)]
    pub index: Index,
    /// Whether all views now have all changes up to that index. Otherwise the next delivery has more.
    #[n(3)]
    pub is_complete: bool,
    /// How long the poll has waited at the server.
    #[n(4)]
    pub held: Duration,
    /// For how long the server may have missed commits.
    #[n(5)]
    pub lag: Duration,
    /// Whether the server knows a leader.
    #[n(6)]
    pub has_leader: bool,
    /// The views that have changed.
    #[n(7)]
    pub changed: Vec<Changed>,
    /// The views that the server does not keep current: their tokens may not read all rows, or a limit is reached.
    #[n(8)]
    pub refused: Vec<ViewId>,
}

/// The update of one view.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Changed {
    /// The view.
    #[n(0)]
    pub id: ViewId,
    /// Its new rows.
    #[n(1)]
    pub update: Update,
    /// Its token.
    #[n(2)]
    pub grant: Grant,
}

/// What an agent learns about the token of a view.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, PartialEq)]
pub struct Grant {
    /// The public id. `None`: access control is off.
    #[n(0)]
    pub accessor: Option<Uuid>,
    /// When the token expires.
    #[n(1)]
    pub expires: Option<WallTime>,
    /// True if the token may read no node, or for the view of a service no service. Absent otherwise.
    #[n(2)]
    pub reads_none: Option<bool>,
}

/// For how long views answer after a server has confirmed them. A revocation takes effect within a second.
pub const LEASE: Duration = Duration::from_millis(900);

/// Leaves a tenth of a second of the lease for the network.
const RENEWAL_HOLD: Duration = Duration::from_millis(800);

/// How long a poll waits for a change, unless a lookup waits for it.
pub const HOLD: Duration = Duration::from_secs(20);

/// The maximum number of views of one agent.
pub const VIEWS_MAX: usize = 4_096;

/// The maximum number of services without instances that an agent remembers or reports at a time.
pub const MISSED_MAX: usize = 256;

/// The maximum length of the name of a view's subject, in bytes.
pub(crate) const NAME_LEN_MAX: usize = 512;

/// The output of the check for an agent that has failed.
pub(crate) const AGENT_FAILED: &str = "Agent not live or unreachable";
