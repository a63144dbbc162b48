//! Raft consensus as a pure state machine.
//!
//! This crate is a library for other programs too. They also need the ids and times of `tribune-base`.
//! `cargo run -p tribune-raft --example group` shows its use.
//!
//! [`Node`] holds the state of one server in one Raft group. It reads no clock and no source of randomness,
//! and it uses no disk and no socket. The caller passes in messages, completions and the time, and takes
//! [`Output`]s until there are none.
//!
//! ```text
//!   step(now, from, message) ─┐                     ┌─> Output::Persist   (then: persisted)
//!   handle_timeout(now) ──────┤                     ├─> Output::Send
//!   propose(now, payload) ────┼─> [ raft::Node ] ───┼─> Output::Commit
//!   read_index(now, id) ──────┤                     ├─> Output::ReadReady, Output::ReadFailed
//!   persisted(now, seq) ──────┤                     ├─> Output::RoleChanged
//!   probed(now, id, result) ──┤                     ├─> Output::Probe     (then: probed)
//!   snapshot_saved(now, ..) ──┘                     └─> Output::TakeSnapshot, Output::ForgetLog
//! ```
//!
//! # The contract with the caller
//!
//! 1. After one or several calls that take `&mut self`, drain [`Node::poll_output`] until it returns `None`.
//! 2. Outputs of different kinds are independent of each other: execute them in any order. The node emits a
//!    message that promises durability only after [`Node::persisted`] has confirmed it. Write batches and
//!    apply entries in the order of the outputs.
//! 3. `now` never goes back.
//! 4. Confirm [`Persist`] batches in order. Losing an unconfirmed batch is a crash, not an error.
//!
//! # Batches
//!
//! A proposal only appends to the log in memory. When [`Node::poll_output`] has no other output left, it
//! combines all new entries into one [`Persist`] batch and one message per peer. So a caller that proposes 64
//! entries and then drains the outputs pays for one write. The next batch grows while this one is written.
//!
//! # The lease
//!
//! A leader answers reads on its own until [`Node::lease_until`]. This is safe because no other server is
//! elected before, provided that no clock runs more than twice as fast as the leader's:
//!
//! 1. Each heartbeat announces the length of the lease. Its recipient *promises* for twice that time, from
//!    the arrival, neither to vote nor to start an election.
//! 2. The lease begins when the leader *sent* a round of heartbeats that a quorum has answered. So it begins
//!    and ends before each promise of that quorum does, however long messages or processes are delayed.
//! 3. A new leader needs the vote of a member of that quorum. A follower gives it after its promise, and the
//!    old leader after it has stepped down.
//! 4. A later heartbeat replaces the promise. If it is from the same leader, the promise grows. If it is from
//!    a newer one, the old lease has ended by 3.
//! 5. A restarted server has forgotten its promise, and makes one for an election timeout. With
//!    [`Config::lan`], the shortest election timeout is twice the longest lease, so servers may have different
//!    settings.
//! 6. Only the leader can release its followers, by a transfer of leadership. It gives up its lease first.
//!    If it abandons the transfer, it counts only heartbeats that have told the followers so.
//!
//! A monotonic clock may stand still while its machine is suspended. The caller then has to call
//! [`Node::end_lease`] before it passes on a request that has arrived since.
//!
//! Probes have no part in this argument. They decide whether a follower keeps waiting for the election
//! timeout *after* its promise. A wrong result, such as a reset from a firewall, costs at most an election.
//! Commits and [`Node::read_index`] do not depend on clocks at all.
//!
//! # Where to start reading
//!
//! [`Node::step`] processes all messages. `election` has the votes, `replication` the leader's side of the
//! log, and `follower` the other side. `disk` has the order between flushes and messages. `probe` detects a
//! failed leader before the election timeout. `repair` restricts the vote of a server that may have lost entries.
//! `divergence` halts one whose committed entries contradict the leader. `planted` has bugs that tests switch on; skip it.

#![forbid(unsafe_code)]

mod compaction;
mod config;
mod configuration;
mod disk;
mod disk_stall;
mod divergence;
mod election;
mod entry;
mod error;
mod follower;
mod freshness;
mod lease;
mod log;
mod membership;
mod message;
mod node;
mod output;
mod planted;
mod probe;
mod progress;
pub mod quorum;
mod read;
mod recovery;
mod repair;
mod replication;
mod snapshot;
mod status;
mod transfer;

pub use config::{Config, ConfigError};
pub use configuration::Configuration;
pub use entry::{Entry, Payload};
pub use error::{BootstrapError, ChangeError, ProposeError, RecoverError, TransferError};
pub use membership::Change;
pub use message::{Appended, Message, Round};
pub use node::{Node, Restored};
pub use output::{HardState, Output, Persist, PersistSeq, ReadId, Role, SnapshotMeta};
pub use probe::{ProbeId, ProbeResult};
pub use status::{PeerState, PeerStatus};
