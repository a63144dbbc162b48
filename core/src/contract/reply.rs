//! The agent's replies to a [`Call`](crate::Call), from which the shell renders responses.

use std::net::SocketAddr;

use tribune_acl::{Caller, ClusterKey};
use tribune_api::agent::{Member, Stats};
use tribune_api::error::Error;
use tribune_api::event::UserEvent;
use tribune_api::http::{ReadMeta, Response};
use tribune_api::kv::lock_response;
use tribune_api::operator::OperatorReply;
use tribune_api::plan::WriteAnswer;
use tribune_api::query::Failover;
use tribune_base::id::Index;
use tribune_state::Outcome;

use crate::view::render::Answer;

/// The result of a [`Call`](crate::Call) that did not fail. `pretty`: the client wants indented JSON.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // Most fields are described above, or by their types.
pub enum Reply {
    /// The call has succeeded and returns no data.
    Done,
    /// Take the first step of the request again, with the newest view.
    Restart(Restart),
    /// A complete answer: to a read, from another agent, or about the services of this one.
    Answer(Answer),
    /// The log entry at `index` was applied with these outcomes. `answer` is the form of the response.
    Committed { index: Index, outcomes: Vec<Outcome>, answer: WriteAnswer, pretty: bool },
    /// A client's wait for a lock has ended. It has a fencing token if it holds the lock.
    Lock { token: Option<Index>, pretty: bool },
    /// What a prepared query has found in other datacenters.
    FailedOver { found: Box<Failover>, meta: ReadMeta },
    /// The event that this agent has sent.
    EventFired { event: UserEvent, pretty: bool },
    /// The result of an operator's call.
    Operator { reply: OperatorReply, pretty: bool },
    /// Whether the agent should join a pool again.
    NeedsRejoin(bool),
    /// The members of a pool.
    Members(Vec<Member>),
    /// The gossip address of each server, and the version of its cluster keys.
    Servers(Vec<(SocketAddr, u64)>),
    /// The cluster keys of another server.
    ClusterKeys(Vec<ClusterKey>),
    /// The numbers of the agent.
    Stats(Box<Stats>),
}

/// Why a request starts again.
#[derive(Clone, Debug)]
pub enum Restart {
    /// The state of this server now includes all changes from before the request.
    Confirmed,
    /// The leader has refused the write. The next attempt finds the reason for the client.
    Refused,
    /// A server has told this client agent who the caller is.
    Resolved(Box<Caller>),
    /// The same from a server that has had no leader since its start.
    Provisional(Box<Caller>),
    /// The request has waited, and its permissions may have changed meanwhile.
    Outdated,
    /// A server has confirmed the views of this client agent, or none will soon.
    Subscribed {
        /// Whether the agent had no view for the request.
        is_new: bool,
    },
    /// The local view of a blocking query has changed or is gone, or the wait time has passed.
    Woken,
}

impl From<Restart> for Reply {
    fn from(reason: Restart) -> Self {
        Self::Restart(reason)
    }
}

impl From<()> for Reply {
    fn from((): ()) -> Self {
        Self::Done
    }
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Self {
        Self::Answer(answer)
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Self {
        Self::Answer(response.into())
    }
}

/// Renders a reply for the client of an API.
impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        let response = match reply {
            Reply::Answer(answer) => return answer,
            Reply::Restart(_) => Error::NotReady.into(),
            // The API has no endpoints for the data in these replies.
            Reply::Done
            | Reply::NeedsRejoin(_)
            | Reply::Members(_)
            | Reply::Stats(_)
            | Reply::Servers(_)
            | Reply::ClusterKeys(_) => Response::empty(200),
            Reply::Committed { index, outcomes, answer, pretty } => {
                Response { committed: Some(index), ..answer.response(index, outcomes, pretty) }
            }
            Reply::Lock { token, pretty } => {
                Response { committed: token, ..lock_response(token, pretty) }
            }
            Reply::FailedOver { found, meta } => found.response(meta),
            Reply::EventFired { event, pretty } => event.fired(pretty),
            Reply::Operator { reply, pretty } => reply.response(pretty),
        };
        response.into()
    }
}
