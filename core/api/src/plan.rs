//! The plan for a request: what is necessary to answer it.

mod needs;

use minicbor::{Decode, Encode};
use tribune_acl::Visibility;
use tribune_base::bug;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::Duration;
use tribune_state::acl::StoredSecret;
use tribune_state::{
    Author, Command, Entry, Outcome, Reply, Snapshot, Topic, combine, mesh, prepared_query, session,
};

use crate::traffic::TrafficCall;
use crate::v1::agent::AgentCall;
use crate::v1::event::{EventList, FireEvent};
use crate::v1::keyring::KeyringCall;
use crate::v1::kv::{LockWait, lock_response};
use crate::v1::operator::OperatorCall;
use crate::v1::snapshot::Download;
use crate::v1::{acl, txn};
use crate::wan;
use crate::wire::error::Error;
use crate::wire::http::{OwnedRequest, Request, Response};
use crate::wire::json::{Json, object};

pub use tribune_acl::Caller;

pub use self::needs::Authority;
pub use crate::context::Context;
pub use crate::endpoint::Query;
pub use crate::evaluate::{Evaluation, Selection};
pub use crate::v1::status::StatusCall;

/// What is necessary to answer a request.
#[derive(Clone, Debug)]
pub enum Plan {
    /// Nothing: this is the response.
    Answer(Response),
    /// Commit a command.
    Write(Write),
    /// Prepare a change of access control, and commit it.
    Acl {
        /// The change.
        change: Box<acl::Change>,
        /// Whether the client wants indented JSON.
        pretty: bool,
    },
    /// Wait in the queue of a lock.
    Lock(LockWait),
    /// Evaluate a query on the replicated state.
    Read(Read),
    /// Read or change this agent's own services and checks:
    /// [`agent::perform`](crate::v1::agent::perform).
    Agent(AgentCall),
    /// Begin or continue the download of a backup from this server.
    Download(Download),
    /// Ask this agent for the servers that it knows.
    Status(StatusCall),
    /// Ask or change the gossip pools.
    Pool(PoolCall),
    /// Ask or change the servers of the Raft configuration.
    Operator {
        /// What to do.
        call: OperatorCall,
        /// Whether the client wants indented JSON.
        pretty: bool,
    },
    /// Forward the request to another datacenter.
    Remote(Remote),
    /// Forward the request to the agent with this name in this datacenter.
    OtherAgent(String),
}

/// A request that another datacenter answers.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Remote {
    /// The datacenter.
    pub datacenter: String,
    /// How long the request may wait there for a change, before jitter.
    pub wait: Duration,
}

/// A request to the gossip pools.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum PoolCall {
    /// Join the pool of another agent.
    Join {
        /// A host, with or without a port.
        address: String,
        /// Join the pool of all datacenters' servers instead of this datacenter's pool.
        wan: bool,
    },
    /// Treat a failed member as one that has left.
    ForceLeave {
        /// The name of its node.
        node: String,
        /// Also remove the member from the list at once.
        prune: bool,
        /// Use the pool of all datacenters' servers.
        wan: bool,
    },
    /// Send an event to all agents.
    FireEvent(FireEvent),
    /// List the events that this agent has received.
    Events(EventList),
    /// List or change the encryption keys of all members.
    Keyring(KeyringCall),
}

/// A log entry to commit, and the response to the client.
#[derive(Clone, Debug)]
pub struct Write {
    /// The leader adds the time.
    pub entry: Entry,
    /// The leader checks that this client may make the change.
    pub caller: Caller,
    /// The form of the response.
    pub answer: WriteAnswer,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
}

/// The response to a successful write.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum WriteAnswer {
    /// `true`, or `false` if a condition did not hold.
    Bool,
    /// The id of the new row. Zero until [`Write::identify`].
    Id(Uuid),
    /// As `Bool`. If it is `true`, a header contains the fencing token of the lock: the index of the log
    /// entry.
    Lock,
    /// `{}`.
    EmptyObject,
    /// No body.
    Empty,
    /// The rows that a transaction has read or written, or the errors of its operations.
    Txn,
    /// The row of access control that was written.
    Acl(acl::Written),
    /// The next page of the web interface.
    Form(crate::v1::ui::Form),
}

/// A query with its consistency and the change that it waits for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Read {
    /// The query.
    pub query: Query,
    /// Which rows the answer may contain.
    pub visibility: Visibility,
    /// The caller of a read that has to wait. If its permissions change meanwhile, the request starts again.
    pub caller: Option<Box<Caller>>,
    /// How fresh the answer must be.
    pub consistency: Consistency,
    /// How far behind the leader a stale answer may be. A server that is further behind asks the
    /// leader.
    pub max_stale: Option<Duration>,
    /// Wait until the index is greater than this. Zero: do not wait.
    pub min_index: Index,
    /// How long to wait, before jitter.
    pub wait: Duration,
    /// Whether the client wants indented JSON.
    pub pretty: bool,
}

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(index_only)]
pub enum Consistency {
    /// The leader answers while it holds its lease.
    #[default]
    #[n(0)]
    Default,
    /// The leader answers after a quorum has confirmed its leadership.
    #[n(1)]
    Consistent,
    /// Any server answers.
    #[n(2)]
    Stale,
}

/// Routes `request`, and makes its plan. For an invalid request, that is the response with the error.
pub fn plan(request: &Request<'_>, caller: &Caller, context: &Context) -> Plan {
    request.route().plan(request, caller, context)
}

impl Plan {
    /// How long the request may wait for a change of the replicated state.
    pub fn wait(&self) -> Duration {
        if let Self::Read(read) = self
            && read.min_index != Index(0)
        {
            read.wait
        } else if let Self::Lock(lock) = self {
            lock.request.wait
        } else if self.is_survey() {
            TrafficCall::WAIT
        } else {
            Duration::ZERO
        }
    }

    /// Whether a server answers the request by asking the other agents.
    pub fn is_survey(&self) -> bool {
        matches!(self, Self::Agent(AgentCall::Traffic(call)) if call.question().is_some())
    }

    /// Whether the request is for the load of one agent.
    pub(crate) const fn is_agent_load(&self) -> bool {
        matches!(self, Self::Agent(AgentCall::Traffic(call)) if call.question().is_none())
    }

    /// The request that a client agent forwards to a server. A prepared query may find its instances in another
    /// datacenter, so it says whether this agent translates addresses.
    pub fn forwarded(&self, request: &Request<'_>, context: &Context) -> OwnedRequest {
        if matches!(self, Self::Read(read) if read.query.execution().is_some()) {
            wan::marked(request, context)
        } else {
            request.to_owned(&context.node).with_own_zone(context)
        }
    }

    /// Whether another agent may ask this one to execute the plan on itself. These plans only take services
    /// and nodes out of use or back, diagnose, or continue a download. A registration is not among them,
    /// because its checks can run programs.
    pub const fn is_open_to_agents(&self) -> bool {
        matches!(
            self,
            Self::Agent(
                AgentCall::Maintenance { .. }
                    | AgentCall::ServiceMaintenance { .. }
                    | AgentCall::DeregisterService { .. }
                    | AgentCall::Diagnose { .. }
            ) | Self::Pool(PoolCall::ForceLeave { .. })
                | Self::Download(Download::Piece(_))
        ) || self.is_agent_load()
    }
}

impl Remote {
    /// The request for the other datacenter. With `translate_wan_addrs`, a parameter requests the
    /// addresses tagged `wan`.
    pub fn addressed(&self, request: &Request<'_>, context: &Context) -> OwnedRequest {
        wan::marked(request, context).with_own_zone(context)
    }
}

impl Write {
    /// Names the client of `request` as the author of the entry, if any keys have a history.
    pub fn set_author(&mut self, request: &Request<'_>, context: &Context, state: &Snapshot) {
        // The state of a new server does not have the rules yet.
        if state.has_kv_history() || context.kv_history.as_ref().is_some_and(|it| !it.is_empty()) {
            let agent = request.agent.unwrap_or(&context.node).to_owned();
            let (accessor, address) = (self.caller.accessor, self.caller.address);
            self.entry.author = Some(Box::new(Author { accessor, address, agent }));
        }
    }

    /// Replaces the token of a prepared query by its digest and a sealed copy.
    pub fn hide_secrets(&mut self, context: &Context) {
        use prepared_query::Command::{Create, Update};
        if let [Command::PreparedQuery(Create(query) | Update(query))] = &mut *self.entry.commands {
            if !query.token.is_empty() {
                query.stored_token =
                    Some(context.store_secret(Secret(&std::mem::take(&mut query.token))));
            } else if bug!(A12) {
                query.stored_token =
                    self.caller.token.map(|digest| StoredSecret { digest, sealed: None });
            }
        }
    }

    /// Sets the id of a new row, if the command creates one. `draw` returns a new id.
    pub fn identify(&mut self, draw: impl FnOnce() -> Uuid) {
        let ([command], WriteAnswer::Id(id @ Uuid(0))) =
            (&mut *self.entry.commands, &mut self.answer)
        else {
            return;
        };
        *id = draw();
        if let Command::PreparedQuery(prepared_query::Command::Create(query)) = command {
            query.id = *id;
        } else if let Command::Mesh(mesh::Command::CreateIntention(intention)) = command {
            intention.id = *id;
        } else if let Command::Session(session::Command::Create(session)) = command {
            session.id = SessionId(*id);
        }
    }
}

impl WriteAnswer {
    /// The response after the commands were applied at `index` with these outcomes.
    pub fn response(self, index: Index, outcomes: Vec<Outcome>, pretty: bool) -> Response {
        if self == Self::Txn {
            return txn::response(&outcomes, false, pretty);
        }
        let done = match combine(outcomes) {
            Ok(Reply::Acl(row)) if let Self::Acl(written) = self => {
                return written.response(*row, pretty);
            }
            Ok(reply) => reply != Reply::Unmet,
            Err(refusal) => return Error::from(refusal).into(),
        };
        match self {
            Self::Lock => lock_response(done.then_some(index), pretty),
            Self::Bool if !pretty => Response::json(200, if done { "true" } else { "false" }),
            Self::Bool => Json::of(&done).response(pretty),
            Self::EmptyObject => Response::json(200, "{}"),
            Self::Id(id) => Json::of(&object! { "ID": id }).response(pretty),
            Self::Empty | Self::Txn | Self::Acl(_) => Response::empty(200),
            Self::Form(form) => form.response(done, index),
        }
    }
}

impl Read {
    /// A read of all rows with the default consistency, which does not wait.
    pub fn new(query: impl Into<Query>) -> Self {
        Self {
            query: query.into(),
            visibility: Visibility::All,
            caller: None,
            consistency: Consistency::Default,
            max_stale: None,
            min_index: Index(0),
            wait: Duration::ZERO,
            pretty: false,
        }
    }

    /// Whether the read goes on waiting if its index moves but its answer stays the same. A list of changes does so
    /// if only hidden rows have changed.
    pub fn may_hide_changes(&self) -> bool {
        let lists_changes = matches!(self.query, Query::Changes(_));
        self.query.may_hide_changes() || lists_changes && self.visibility != Visibility::All
    }

    /// What a blocking query waits for, if its [topic](Query::topic) is much wider than its answer. The next change of the
    /// answer after `snapshot` touches one of these topics.
    pub fn narrow_topics(&self, snapshot: &Snapshot) -> Option<Vec<Topic>> {
        self.query.unpaged().module().narrow_topics(snapshot.reader(&self.visibility))
    }

    /// The [signal](Query::signal) of a blocking query.
    #[inline]
    pub fn signal(&self, snapshot: &Snapshot) -> Option<Topic> {
        (self.min_index != Index(0)).then(|| self.query.signal(snapshot))?
    }

    /// Whether the query has to wait, because `snapshot` has nothing newer than what the client
    /// knows.
    #[inline]
    pub fn waits(&self, snapshot: &Snapshot) -> bool {
        self.min_index != Index(0)
            && self.query.module().waits(snapshot.reader(&self.visibility), self.min_index)
    }
}
