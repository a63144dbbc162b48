//! Outputs: what the shell does for the agent.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::keyring::KeyringOperation;
use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::Duration;
use tribune_local::container::engine;
use tribune_local::{ChangeSeq, CheckSpec, RunId};
use tribune_raft::{Persist, ProbeId, SnapshotMeta};
use tribune_state::Snapshot;

use crate::contract::event::Event;
use crate::contract::reply::Reply;
use crate::contract::saved_cache::CacheJob;
use crate::view::render::{RenderJob, RequestId};
use crate::wire::message::{HashReply, ServerMessage};
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{self, Call, CallId, Channel, IncomingId, RpcError};

/// An action for the shell. Actions are independent of each other. Before the shell replies or renders, it
/// publishes the view.
#[derive(Debug)]
pub enum Output {
    /// Make a batch of the log durable, and then report [`Persisted`](crate::Input::Persisted).
    Persist(Persist),
    /// Send a message to another server. It may be lost, reordered or duplicated.
    Send {
        /// The address of the recipient, as `host:port`.
        to: Arc<str>,
        /// The message.
        message: ServerMessage,
    },
    /// Open a TCP connection to a server, close it, and report [`Probed`](crate::Input::Probed).
    Probe {
        /// The address of the server, as `host:port`.
        to: Arc<str>,
        /// Identifies the result.
        id: ProbeId,
        /// How long to wait for the connection.
        timeout: Duration,
    },
    /// Call another agent, and report the result as a [`Response`](crate::Input::Response). A connection that
    /// breaks or cannot be opened is a result, too.
    Call {
        /// The address of the recipient, as `host:port`.
        to: Arc<str>,
        /// Identifies the result.
        id: CallId,
        /// How long the result is useful.
        wait: Duration,
        /// The call.
        call: Call,
    },
    /// Tell the recipient of a [`Call`](Self::Call) that its result is no longer needed.
    CancelCall {
        /// The address of the recipient.
        to: Arc<str>,
        /// The connection that carried the call.
        channel: Channel,
        /// Identifies the call.
        id: CallId,
    },
    /// Return the result of a call that another agent made, over the connection that carried it.
    Respond {
        /// Identifies the call.
        to: IncomingId,
        /// Its result.
        result: Result<rpc::Reply, RpcError>,
    },
    /// Send a packet to a member of a pool. It may be lost, reordered or duplicated.
    Packet {
        /// The pool.
        pool: PoolKind,
        /// The address of the recipient.
        to: SocketAddr,
        /// The packet.
        bytes: Bytes,
    },
    /// List or change the encryption keys of a pool, and then report [`KeyringExecuted`](crate::Input::KeyringExecuted).
    Keyring {
        /// The pool.
        pool: PoolKind,
        /// Identifies the result.
        id: u64,
        /// The operation.
        operation: KeyringOperation,
    },
    /// Read a piece of a durable snapshot, and then report [`SnapshotRead`](crate::Input::SnapshotRead).
    ReadSnapshot {
        /// The server that needs the piece.
        to: ServerId,
        /// The last entry in the snapshot, which identifies it.
        last: LogId,
        /// The first byte to read.
        offset: u64,
        /// The number of bytes. The snapshot may end before.
        len: u64,
    },
    /// Write a piece of a snapshot into a temporary file, and then report
    /// [`SnapshotWritten`](crate::Input::SnapshotWritten). Offset zero starts a new file. Execute these outputs
    /// in their order.
    WriteSnapshot {
        /// The last entry in the snapshot, which identifies it.
        last: LogId,
        /// The position of the piece in the file.
        offset: u64,
        /// The piece.
        data: Bytes,
    },
    /// The temporary file is complete. Make it durable, replace the snapshot by it, read the state from it, and
    /// report [`SnapshotInstalled`](crate::Input::SnapshotInstalled).
    InstallSnapshot(SnapshotMeta),
    /// Send a reply to a client.
    Reply {
        /// Identifies the client's request.
        id: RequestId,
        /// The result of its call.
        result: Result<Reply, Error>,
    },
    /// Evaluate a query once, and send the answer to all clients that wait for it. Report the end as
    /// [`Rendered`](crate::Input::Rendered) or [`Unchanged`](crate::Input::Unchanged).
    Render(RenderJob),
    /// Write a snapshot to the disk, and then report [`SnapshotSaved`](crate::Input::SnapshotSaved). An earlier one that is
    /// still being written is no longer needed.
    SaveSnapshot {
        /// The last entry in the snapshot, and the configuration there.
        meta: SnapshotMeta,
        /// The state.
        snapshot: Box<Snapshot>,
    },
    /// Remove the beginning of the log, which is in a durable snapshot.
    ForgetLog {
        /// The last entry to remove.
        through: Index,
    },
    /// Run a health check, and then report [`Checked`](crate::Input::Checked) in any case.
    RunCheck {
        /// Identifies the run.
        run: RunId,
        /// The check.
        spec: CheckSpec,
        /// How long the check may take.
        timeout: Duration,
    },
    /// The outcome of a run is no longer needed.
    StopCheck {
        /// Identifies the run.
        run: RunId,
    },
    /// Ask the engine of containers, and then report [`Engine`](crate::Input::Engine) in any case.
    Engine(engine::Request),
    /// Make registrations of this agent durable, and then report [`Saved`](crate::Input::Saved).
    Save {
        /// The last change in the files.
        seq: ChangeSeq,
        /// The files to write, or to remove if there is no content. The paths are relative to the data directory.
        writes: Vec<(String, Option<Bytes>)>,
    },
    /// The configuration of [`Restored::recover`](crate::Restored::recover) is in the log. Do not pass it again.
    Recovered,
    /// Write an event to the log for operators.
    Event(Event),
    /// Stop. The agent has left its datacenter or has prepared the other agents for its stop.
    Stop {
        /// Why it stops, if another agent has its id or its name, or if its cluster is too old. The text has the remedy.
        refusal: Option<String>,
        /// The last cache to save, after a save that is in progress. Without one, an [`Output::SaveCache`] can still
        /// follow in this step, and the shell waits for that too.
        cache: Option<Box<CacheJob>>,
    },
    /// Run this on another thread, and report [`Input::Hashed`](crate::Input::Hashed).
    Hash(Box<HashJob>),
    /// Write this on another thread, and report [`Input::CacheSaved`](crate::Input::CacheSaved).
    SaveCache(Box<CacheJob>),
}

/// A state that the shell hashes on another thread.
#[derive(Debug)]
pub struct HashJob {
    pub(crate) index: Index,
    pub(crate) state: Snapshot,
}

impl HashJob {
    /// O(size).
    pub fn run(self) -> StateHash {
        StateHash(HashReply {
            applied: self.index,
            hash: Some(self.state.to_backup().digest()),
            is_copy: None,
        })
    }
}

/// The result of a [`HashJob`].
#[derive(Debug)]
pub struct StateHash(pub(crate) HashReply);
