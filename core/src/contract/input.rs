//! Inputs: the events that the shell reports to the agent.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::keyring::KeyringResult;
use tribune_base::id::{ClusterId, Index, LogId, ServerId};
use tribune_base::time::{Duration, WallTime};
use tribune_local::container::engine;
use tribune_local::{ChangeSeq, CheckOutcome, RunId};
use tribune_raft::{PersistSeq, ProbeId, ProbeResult, SnapshotMeta};
use tribune_state::Store;
use tribune_state::catalog::Name;

use crate::contract::call::Call;
use crate::contract::output::StateHash;
use crate::contract::saved_cache::CacheChange;
use crate::contract::security::Security;
use crate::view::render::RequestId;
use crate::wire::message::ServerMessage;
use crate::wire::pool_kind::PoolKind;
use crate::wire::rpc::{self, CallId, IncomingId, Peer, Reply, RpcError};
use crate::wire::tracking::WriteOrder;

/// An event that the shell reports to the agent.
#[derive(Debug)]
pub enum Input {
    /// A client has sent a request that the [view](crate::View) could not answer.
    Request {
        /// Identifies the reply. The shell uses each id only once.
        id: RequestId,
        /// The request.
        call: Call,
        /// How long the agent that has forwarded the request waits. `None`: the client has sent it to this
        /// agent.
        wait_max: Option<Duration>,
        /// Which other writes it may follow, if it is a write.
        order: WriteOrder,
    },
    /// A request ends without its reply. The shell finishes the write of a client that has gone, if it has room for it.
    Cancel(RequestId),
    /// The permissive mode has permitted a request. The text says what its token lacks.
    Tolerated(String),
    /// A client has asked this agent over DNS for a service or a node. The shell reports only the first question.
    DnsUsed,
    /// The new answer of [`Render`](crate::Output::Render) equals the one that the clients have.
    Unchanged {
        /// The requests of the clients.
        ids: Vec<RequestId>,
        /// The index of the new answer.
        index: Index,
    },
    /// The clients of [`Render`](crate::Output::Render) have got their answer.
    Rendered(Vec<RequestId>),
    /// Another server has sent a message.
    Message {
        /// The sender.
        from: ServerId,
        /// What its certificate proves.
        peer: Peer,
        /// The message.
        message: ServerMessage,
    },
    /// A member of a pool has sent a packet.
    Packet {
        /// The pool.
        pool: PoolKind,
        /// The address of the sender.
        from: SocketAddr,
        /// The packet.
        packet: Bytes,
    },
    /// The result of [`Output::Keyring`](crate::Output::Keyring).
    KeyringExecuted {
        /// The pool.
        pool: PoolKind,
        /// Identifies the operation.
        id: u64,
        /// The listed keys, the primary one first, or the reason for the failure.
        outcome: KeyringResult,
    },
    /// A call of this agent to another one has ended.
    Response {
        /// As in [`Output::Call`](crate::Output::Call).
        id: CallId,
        /// The result.
        result: Result<Reply, RpcError>,
    },
    /// Another agent makes a call. [`Output::Respond`](crate::Output::Respond) follows.
    Call {
        /// Identifies the call.
        id: IncomingId,
        /// What the caller's certificate proves.
        peer: Peer,
        /// The call. Never a [`Forward`](rpc::Call::Forward), which the shell answers itself.
        call: rpc::Call,
    },
    /// The result of a call of another agent is no longer needed.
    CallCancelled(IncomingId),
    /// A connection was closed. The results of the calls that it carried to this agent are no longer needed.
    ConnectionClosed {
        /// The connection, as in [`IncomingId`].
        connection: u64,
    },
    /// The result of [`Probe`](crate::Output::Probe).
    Probed(ProbeId, ProbeResult),
    /// The result of [`ReadSnapshot`](crate::Output::ReadSnapshot).
    SnapshotRead {
        /// The server that needs the piece.
        to: ServerId,
        /// The last entry in the snapshot.
        last: LogId,
        /// The position of the piece in the file.
        offset: u64,
        /// The piece, and whether the snapshot ends with it. `None`: the snapshot no longer exists.
        piece: Option<(Bytes, bool)>,
    },
    /// The piece of [`WriteSnapshot`](crate::Output::WriteSnapshot) is in the temporary file.
    SnapshotWritten {
        /// The last entry in the snapshot.
        last: LogId,
        /// The position after the piece.
        end: u64,
    },
    /// The snapshot of [`InstallSnapshot`](crate::Output::InstallSnapshot) is durable.
    SnapshotInstalled {
        /// The last entry in the snapshot.
        last: LogId,
        /// The state in the snapshot.
        store: Box<Store>,
    },
    /// The temporary file of [`InstallSnapshot`](crate::Output::InstallSnapshot) is damaged. The previous
    /// snapshot remains.
    SnapshotDamaged {
        /// The last entry in the snapshot.
        last: LogId,
    },
    /// The keys or the certificates of this agent have changed.
    Security(Box<Security>),
    /// An operator stops the agent. [`Output::Stop`](crate::Output::Stop) follows when the other agents can
    /// continue without it.
    Stop,
    /// All batches of the log up to this one are durable.
    Persisted(PersistSeq),
    /// The disk is full, so new log entries would have to wait. The text tells operators which disk, and what
    /// they can do.
    NoSpace(String),
    /// The disk has space again.
    Space,
    /// A snapshot of the state is durable.
    SnapshotSaved {
        /// The last entry in the snapshot, and the configuration there.
        meta: SnapshotMeta,
        /// The size in bytes.
        len: u64,
    },
    /// A health check has run.
    Checked {
        /// Identifies the run.
        run: RunId,
        /// The outcome.
        outcome: CheckOutcome,
    },
    /// The engine of containers has answered [`Output::Engine`](crate::Output::Engine), or has sent an event.
    Engine(Box<engine::Report>),
    /// All registrations of this agent up to this change are durable.
    Saved(ChangeSeq),
    /// The registrations could not be written, for this reason. The shell tries again.
    SaveFailed(String),
    /// The wall clock shows this time. The shell reports it before the other inputs of a step. Tokens, certificates and
    /// time stamps follow this clock; sessions and timeouts do not. A jump ends the lease of a leader.
    WallClock(WallTime),
    /// A connection of this agent has had its handshake. The shell reports it before the responses of that connection.
    Handshake {
        /// The address that was called.
        address: Arc<str>,
        /// The [clusters](crate::Agent::clusters) of the agent there.
        clusters: Vec<ClusterId>,
    },
    /// The [lists of this agent](tribune_api::agent::AgentCall::is_list) may take this many bytes of memory.
    ListLimit(usize),
    /// The lookups of these services have found no instance at this client agent. Its next poll tells a server.
    Missed(BTreeSet<Name>),
    /// The last answers in the store of the shell have [changed](crate::fallback::Store::take_change).
    AnswersChanged(CacheChange),
    /// Files of a server are damaged. A new snapshot must replace them, and the log up to this entry.
    Damaged(Index),
    /// The result of [`Output::Hash`](crate::Output::Hash).
    Hashed(StateHash),
    /// The result of [`Output::SaveCache`](crate::Output::SaveCache): the length of the file, or an error.
    CacheSaved(Result<usize, String>),
    /// The shell has refused a call that it would answer itself, because its [route](crate::rpc::Route::admits) does not admit the peer.
    Denied {
        /// The caller.
        peer: Peer,
        /// The name of the route.
        what: &'static str,
    },
}
