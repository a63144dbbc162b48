//! Requests that other agents have forwarded to this one.
//!
//! A task handles each request like a request of one of this agent's clients, and returns the response over
//! the connection of the request. The task is cancelled when the other agent no longer needs the response.

use std::collections::BTreeMap;
use std::pin::pin;
use std::task::{Context, Waker};

use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinSet};
use tribune_api::endpoint::Route;
use tribune_api::error::Error;
use tribune_api::held::{AUDITED_PATH, Fetch, is_offered};
use tribune_api::http::{self, Response};
use tribune_api::memory::{self, CONNECTION_LEN, Purpose};
use tribune_api::query::RemoteQuery;
use tribune_api::traffic::{self, Protocol, RequestInfo, Target};
use tribune_base::cbor;
use tribune_base::id::ServerId;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::Duration;
use tribune_core::admission::{Claim, Origin};
use tribune_core::request::forwarded::{DispatchPolicy, Executor};
use tribune_core::request::{IncomingRequest, Requester};
use tribune_core::rpc::{
    CallId, Forward, IncomingId, Peer, RESPONSE_LEN_MAX, Recipient, Reply, Request, RpcError,
};
use tribune_core::{Answer, Arrival, Pieces, Tracking};

use super::dns::exchange::answer_forwarded;
use super::dns::settings::Settings;
use super::protection::guard::guard;
use super::streamed::Streamed;
use super::traffic::{CountedRequest, origin_of, traffic};
use super::{exchange, held, observation, survey};
use crate::admission::Reservation;
use crate::handle::AgentHandle;
use crate::rpc::Responses;

/// The forwarded requests in progress.
#[derive(Debug)]
pub(crate) struct ForwardedRequests {
    agent: AgentHandle,
    /// The DNS settings of this agent.
    dns: Settings,
    /// The runtime that renders answers.
    edge: Handle,
    tasks: JoinSet<IncomingId>,
    running: BTreeMap<IncomingId, (ServerId, Executor, AbortHandle)>,
    /// The number of requests in `running` that are on the agent's thread.
    own_tasks: usize,
    /// The number of requests in `running` for each agent. Invariant: none is zero.
    counts: BTreeMap<ServerId, usize>,
}

/// The agent that has forwarded a request.
struct Sender {
    id: ServerId,
    peer: Peer,
    /// How long it waits.
    wait: Duration,
    tracking: Option<Tracking>,
}

impl ForwardedRequests {
    pub(crate) fn new(agent: AgentHandle, dns: Settings, edge: Handle) -> Self {
        let (tasks, running, counts) = (JoinSet::new(), BTreeMap::new(), BTreeMap::new());
        agent.shared().edge.http_reads.follow(&edge);
        agent.shared().edge.dns_reads.follow(&edge);
        _ = agent.shared().edge.dns.set(dns.clone());
        Self { agent, dns, edge, tasks, running, own_tasks: 0, counts }
    }

    /// Answers a request of the agent `from`, which waits for `wait`. Call inside a runtime.
    pub(crate) fn start(
        &mut self,
        from: ServerId,
        peer: Peer,
        id: IncomingId,
        wait: Duration,
        forward: Forward,
        responses: &Responses,
    ) {
        while let Some(ended) = self.tasks.try_join_next() {
            // The task of a cancelled request has no result.
            if let Ok(id) = ended {
                self.remove(id);
            }
        }
        if self.counts.get(&from).is_some_and(|it| PER_AGENT_MAX <= *it) {
            return responses.send(id.call, Err(RpcError::Overloaded));
        }
        let (request, tracking) = forward.request.detach();
        let DispatchPolicy { route, may_refuse, may_be_costly, thread } =
            DispatchPolicy::of(&request, || responses.has_backlog(), self.own_tasks);
        let forward = Forward { request, ..forward };
        let sender = Sender { id: from, peer, wait, tracking };
        let (agent, dns, responses) = (self.agent.clone(), self.dns.clone(), responses.clone());
        let mut answer = Box::pin(async move {
            let answering = pin!(async {
                let mut result = answer(&agent, &dns, &sender, forward, route).await;
                (reserve_copy(&agent, &mut result).await, result)
            });
            let lacks_thread =
                || agent.shared().edge.http_reads.refusal().filter(|_| may_be_costly);
            let (_reservation, result) = tokio::select! {
                biased;
                answered = answering => answered,
                error = agent.budget().refuse_within(wait, lacks_thread), if may_refuse => {
                    (None, Reply::to_forward(Err(error)))
                }
            };
            responses.send(id.call, result);
            id
        });
        // Most reads need no task. One that has to wait gets its waker when the task first runs.
        let at_once = &mut Context::from_waker(Waker::noop());
        if thread == Executor::Inline && answer.as_mut().poll(at_once).is_ready() {
            return;
        }
        let runtime = if thread == Executor::Edge { &self.edge } else { &Handle::current() };
        let task = self.tasks.spawn_on(answer, runtime);
        *self.counts.entry(from).or_default() += 1;
        self.own_tasks += usize::from(thread != Executor::Edge);
        self.running.insert(id, (from, thread, task));
    }

    /// Cancels a request whose response is no longer needed. Returns false if there is no such request.
    pub(crate) fn cancel(&mut self, id: IncomingId) -> bool {
        let task = self.remove(id);
        task.inspect(AbortHandle::abort).is_some()
    }

    /// Cancels all requests of a closed connection.
    pub(crate) fn cancel_all(&mut self, connection: u64) {
        let first = IncomingId { connection, call: CallId(0) };
        let last = IncomingId { connection, call: CallId(u64::MAX) };
        let ids: Vec<_> = self.running.range(first..=last).map(|(id, _)| *id).collect();
        for id in ids {
            self.cancel(id);
        }
    }

    fn remove(&mut self, id: IncomingId) -> Option<AbortHandle> {
        let (from, thread, task) = self.running.remove(&id)?;
        self.own_tasks -= usize::from(thread != Executor::Edge);
        let count = self.counts.get_mut(&from).expect("each request is counted");
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&from);
        }
        Some(task)
    }
}

impl Sender {
    const fn requester(&self, recipient: Recipient) -> Requester {
        Requester::Agent { recipient, wait: self.wait, tracking: self.tracking }
    }
}

/// Answers a request, or returns an error if another agent should answer it.
async fn answer(
    agent: &AgentHandle,
    dns: &Settings,
    sender: &Sender,
    forward: Forward,
    route: Route,
) -> Result<Reply, RpcError> {
    forward.check(&agent.view())?;
    let (Forward { request, recipient }, Sender { peer, tracking, .. }) = (forward, sender);
    let answer = match request {
        Request::Http(it) => answer_http(agent, sender, &it.as_request(), route, recipient).await,
        Request::Tracked(_) => unreachable!("the tracking is detached"),
        Request::Query(query) => {
            count_query(agent, peer, &query);
            let (incoming, requester) =
                (IncomingRequest::Query(query), sender.requester(recipient));
            let mut exchange = Box::new(exchange::begin(agent, incoming, route, requester));
            Box::pin(exchange::run(agent, &mut exchange, None)).await
        }
        Request::Page(request) => {
            let (incoming, requester) =
                (IncomingRequest::Page(request), sender.requester(recipient));
            let mut exchange = Box::new(exchange::begin(agent, incoming, route, requester));
            Box::pin(exchange::run(agent, &mut exchange, None)).await
        }
        Request::Report => Box::pin(answer_report(agent, peer, None)).await,
        Request::ReportFor(token) => Box::pin(answer_report(agent, peer, Some(token))).await,
        Request::Survey(question) => Box::pin(survey::answer(agent, &question)).await,
        Request::Dns(question) => {
            let response = Box::pin(answer_forwarded(agent, dns, *question, &recipient)).await;
            return Reply::to_forward(Ok(response));
        }
    };
    let result = match answer {
        Ok(Answer { response, pieces: None }) => Ok(response),
        Ok(Answer { response, pieces: Some(pieces) }) => {
            Box::pin(render_all(agent, response, pieces)).await
        }
        Err(error) => Err(error),
    };
    if let Some(it) = tracking { it.to_forward(result) } else { Reply::to_forward(result) }
}

/// Waits for the memory of the copy of a response that the connection sends. Without it, a read fails.
async fn reserve_copy(
    agent: &AgentHandle,
    result: &mut Result<Reply, RpcError>,
) -> Option<Reservation> {
    let Ok(Reply::Response(response)) = result else { return None };
    let len =
        Some(response.body.len()).filter(|it| CONNECTION_LEN < *it && response.meta.is_some())?;
    let reservation =
        agent.budget().reserve(Claim::urgent(Purpose::Answers, memory::cost(len))).await;
    reservation.map_err(|error| **response = error.into()).ok()
}

async fn answer_http(
    agent: &AgentHandle,
    sender: &Sender,
    request: &http::Request<'_>,
    route: Route,
    recipient: Recipient,
) -> Result<Answer, Error> {
    let origin = match recipient {
        Recipient::AnyServer => Origin::ClientAgent(sender.id),
        Recipient::Datacenter(_) => Origin::OtherDatacenter,
        Recipient::Leader | Recipient::Agent(_) => Origin::Counted,
    };
    let counted_as = origin_of(&recipient, request.agent.unwrap_or_default());
    let fetch = Fetch::of(request);
    let relayed = fetch.is_some().then(|| http::Request { path: AUDITED_PATH, ..request.clone() });
    // The limits and the audit log have had the request for the whole list.
    if let Some(fetch) = fetch
        && let Some(response) = Box::pin(held::answer(agent, fetch)).await
    {
        return Ok(response.into());
    }
    let (incoming, requester) =
        (IncomingRequest::Http(request.clone()), sender.requester(recipient));
    let exchange = &mut exchange::begin(agent, incoming, route, requester);
    let answering = pin!(exchange::run(agent, exchange, None));
    // They have also had the write that an inquiry is about.
    if sender.tracking.is_some_and(Tracking::is_inquiry) {
        return answering.await;
    }
    let mut counted = counted_as.map(|it| CountedRequest::begin(agent, request, &route, it, ""));
    let result = guard(agent, relayed.as_ref().unwrap_or(request), origin, answering).await;
    if let Some(counted) = &mut counted {
        match &result {
            Ok(answer) => counted.on_response(&route, &answer.response),
            Err(error) => counted.on_response(&route, &error.clone().into()),
        }
    }
    let answer = result?;
    if held::is_long(&answer) && is_offered(request) {
        held::begin(agent, answer)
    } else {
        Ok(answer)
    }
}

/// Counts a prepared query of another datacenter. Its client is not known here, so the server that asks stands for it.
fn count_query(agent: &AgentHandle, peer: &Peer, query: &RemoteQuery) {
    let info = RequestInfo {
        origin: traffic::Origin::OtherDatacenter(peer.node.as_deref().unwrap_or_default()),
        protocol: Protocol::Http,
        address: None,
        token: query.token.as_ref().map(Secret::borrowed),
        accessor: None,
        program: "failover of a prepared query",
        targets: &[Target::service(query.service())],
    };
    traffic(agent).record(agent.now(), &info, 0);
}

async fn answer_report(
    agent: &AgentHandle,
    peer: &Peer,
    token: Option<Digest>,
) -> Result<Answer, Error> {
    let mut report = observation::report(agent).await?;
    let ((view, now), answers) = (agent.leased_view(), agent.answers());
    if !(Arrival { from: None, view: &view, now, answers }).shows_problems(peer, token) {
        report = report.without_problems();
    }
    Ok(Response { body: cbor::encode(&report), ..Response::empty(200) }.into())
}

/// Renders the whole body for an agent that does not fetch pieces. Stops once the body is too long to be forwarded.
async fn render_all(
    agent: &AgentHandle,
    response: Response,
    pieces: Pieces,
) -> Result<Response, Error> {
    let list = Streamed::of_list(response, pieces, agent.budget());
    let Streamed { response, rest } = list.collect(agent.budget(), RESPONSE_LEN_MAX).await?;
    let lacks_memory = rest.is_some() && response.body.len() <= RESPONSE_LEN_MAX;
    if lacks_memory { Err(Purpose::Answers.refusal()) } else { Ok(response) }
}

/// The maximum number of requests in progress that one agent has forwarded.
const PER_AGENT_MAX: usize = 16_384;
