//! The DNS server of the agent. It answers queries from the catalog.
//!
//! ```text
//!   udp ──┐                                      ┌── encode <── Answer <──┐
//!         ├──> wire::Responder::respond ──decode─┤                        │ tribune_api::dns
//!   tcp ──┘                                      └─────────── Question ───┘
//! ```
//!
//! The task that receives a question also answers it, from the newest view of its [`Source`] and without the
//! thread of the agent. If the answer needs another agent or a recursor, a separate task waits for it.
//!
//! # Where to start reading
//!
//! [`Responder::respond`] answers a packet, for both transports.

mod costly;
mod encode;
mod recursor;
mod recursor_health;
mod repeat;
pub mod srv;
mod tcp;
mod udp;
mod wire;

#[cfg(test)]
mod tests;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use tokio::task::JoinSet;
use tribune_acl::Caller;
use tribune_api::acl::Credential;
use tribune_api::dns::{self, Config, Elsewhere, ForwardedQuestion, OwnRecords, Question, Rcode};
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::query::{Execution, QuerySource, Rows};
use tribune_api::repeated;
use tribune_base::rng::Rng;
use tribune_core::request::dns::{Attempt, answer_for};
use tribune_core::rpc::Recipient;
use tribune_core::{Answer, Call, View};

use self::costly::Cost;
pub use self::recursor::Recursion;
pub use self::udp::Wildcard;
use self::wire::refuse;
pub use self::wire::{Responder, Transport};
use crate::handle::AgentHandle;
use crate::limit::Connections;
use crate::net::{Listener as _, Net, Udp};

/// The data and the settings that answers depend on.
pub trait Source: Send + Sync + 'static {
    /// Returns the newest data, or `None` if it is not fresh enough or lacks the token. With `allow_stale`,
    /// it may be older than that of the leader.
    fn view(&self, allow_stale: bool) -> Option<DnsView>;

    /// Returns the current settings.
    fn config(&self) -> Arc<Config>;

    /// Answers a question from the newest data.
    fn answer(&self, question: &Question<'_>, config: &Config, rng: &mut Rng) -> dns::Answer {
        let Some(DnsView { view, caller, now_unix }) = self.view(config.allow_stale) else {
            return dns::unavailable(question, config);
        };
        answer_for(&caller, (&view, now_unix), question, config, rng).answer
    }

    /// Returns the agent that this source belongs to. It forwards questions to other agents.
    fn agent(&self) -> Option<&AgentHandle> {
        None
    }

    /// Returns how far the questions have come that this source answers.
    fn attempt(&self) -> &Attempt {
        static FIRST: Attempt = Attempt::FIRST;
        &FIRST
    }

    /// Returns the token with which questions are answered. `None`: the anonymous one.
    fn token<'a>(&'a self, view: &'a View) -> Option<&'a Credential> {
        self.attempt().token(view)
    }

    /// Returns the client for recursors, if there is one.
    fn recursion(&self) -> Option<&Arc<Recursion>> {
        None
    }
}

/// The data for the answer to one question.
#[derive(Clone, Debug)]
pub struct DnsView {
    /// The catalog and the network coordinates of nodes.
    pub view: Arc<View>,
    /// The holder of the token for DNS.
    pub caller: Caller,
    /// The seconds since 1970, which are the serial number of the zone.
    pub now_unix: u64,
}

/// A question from a client.
#[derive(Clone, Debug)]
struct ReceivedQuestion {
    packet: Bytes,
    transport: Transport,
    from: SocketAddr,
}

impl ReceivedQuestion {
    fn new(packet: &[u8], transport: Transport, from: SocketAddr) -> Self {
        Self { packet: Bytes::copy_from_slice(packet), transport, from }
    }

    /// Returns an error response.
    fn refuse(&self, rcode: Rcode) -> Bytes {
        refuse(&self.packet, rcode).into()
    }
}

/// Returns the client at the address `from`. Its agent is unknown.
fn caller_at(from: SocketAddr) -> QuerySource {
    QuerySource { ip: Some(from.ip().to_canonical()), ..QuerySource::default() }
}

/// The current DNS settings. All DNS tasks share them, and a reload of the configuration replaces
/// them.
#[derive(Clone, Debug)]
pub struct Settings(Arc<ArcSwap<Config>>);

impl Settings {
    /// Returns shared settings with the initial value `config`.
    pub fn new(config: Config) -> Self {
        Self(Arc::new(ArcSwap::from_pointee(config)))
    }

    /// Returns the current settings.
    pub fn get(&self) -> Arc<Config> {
        self.0.load_full()
    }

    /// Replaces the settings.
    pub fn set(&self, config: Config) {
        self.0.store(Arc::new(config));
    }
}

/// The newest view of an agent, as a [`Source`].
#[derive(Clone, Debug)]
pub struct Catalog {
    agent: AgentHandle,
    settings: Settings,
    recursion: Option<Arc<Recursion>>,
    attempt: Attempt,
}

impl Catalog {
    /// Returns the source of `agent`. Without `recursion`, questions about other zones are not answered.
    pub const fn new(
        agent: AgentHandle,
        settings: Settings,
        recursion: Option<Arc<Recursion>>,
    ) -> Self {
        Self { agent, settings, recursion, attempt: Attempt::FIRST }
    }
}

impl Source for Catalog {
    fn view(&self, allow_stale: bool) -> Option<DnsView> {
        let (view, now) = (self.agent.view(), self.agent.now());
        let max_stale = || self.settings.0.load().max_stale;
        let caller = self.attempt.caller(&view, now, allow_stale, max_stale)?;
        Some(DnsView { view: Arc::clone(&view), caller, now_unix: view.wall(now).0 / 1_000 })
    }

    fn answer(&self, question: &Question<'_>, config: &Config, rng: &mut Rng) -> dns::Answer {
        let step = self.attempt.step((&self.agent.view(), self.agent.now()), question, config, rng);
        step.tolerated.into_iter().for_each(|it| self.agent.tolerate(it));
        step.answer
    }

    fn attempt(&self) -> &Attempt {
        &self.attempt
    }

    fn config(&self) -> Arc<Config> {
        self.settings.get()
    }

    fn agent(&self) -> Option<&AgentHandle> {
        Some(&self.agent)
    }

    fn recursion(&self) -> Option<&Arc<Recursion>> {
        self.recursion.as_ref()
    }
}

/// Returns the response to any question, wherever its answer is.
async fn answer<S: Source>(source: &Arc<S>, question: &ReceivedQuestion) -> Response {
    match respond(source, question, None).await {
        (fallback, Some(elsewhere)) => ask_elsewhere(source, question, elsewhere, fallback).await,
        (body, None) => plain(body),
    }
}

/// Returns a response without headers for the agent that has forwarded its question.
fn plain(body: Bytes) -> Response {
    Response { body, ..Response::empty(200) }
}

/// Returns the response to a question that needs the leader, a server, other datacenters or recursors. Returns
/// `fallback` if there are none to ask.
async fn ask_elsewhere<S: Source>(
    source: &Arc<S>,
    question: &ReceivedQuestion,
    elsewhere: Elsewhere,
    fallback: Bytes,
) -> Response {
    let Some(mut source) = confirmed(&**source, &elsewhere).await else {
        return ask_outside(source, question, elsewhere, fallback).await;
    };
    loop {
        let (response, next) = respond(&source, question, None).await;
        let Some(next) = next else { return plain(response) };
        match confirmed(&*source, &next).await {
            Some(again) => source = again,
            None => return ask_outside(&source, question, next, response).await,
        }
    }
}

/// Waits for the confirmation of this agent's data, if `elsewhere` is one, and returns a source that accepts the data.
async fn confirmed(source: &impl Source, elsewhere: &Elsewhere) -> Option<Arc<Catalog>> {
    let agent = source.agent()?;
    let call = source.attempt().confirmation_for(elsewhere, &agent.view())?;
    agent.submit(call).await.ok()?;
    let settings = Settings(Arc::new(ArcSwap::new(source.config())));
    let catalog = Catalog::new(agent.clone(), settings, source.recursion().cloned());
    Some(Arc::new(Catalog { attempt: source.attempt().confirmed(&agent.view()), ..catalog }))
}

/// Returns the response from the data of `source` and from the instances `found` in other datacenters, and
/// where a better one may be.
async fn respond<S: Source>(
    source: &Arc<S>,
    question: &ReceivedQuestion,
    found: Option<&Rows>,
) -> (Bytes, Option<Elsewhere>) {
    let mut responder =
        Responder::new(Arc::clone(source), source.agent().map_or(0, AgentHandle::draw));
    let (caller, mut response) = (caller_at(question.from), Vec::new());
    let ReceivedQuestion { packet, transport, .. } = question;
    let compute = || responder.respond(packet, *transport, &caller, found, &mut response);
    if Cost::of(&**source, packet).in_turn(compute).await.is_none() {
        return (recursor::failure(&**source, question), None);
    }
    (response.into(), responder.elsewhere().filter(|it| source.attempt().follows(it)))
}

/// The part of [`ask_elsewhere`] that leaves this agent.
async fn ask_outside<S: Source>(
    source: &Arc<S>,
    question: &ReceivedQuestion,
    elsewhere: Elsewhere,
    fallback: Bytes,
) -> Response {
    let mut headers = Vec::new();
    let response = match (elsewhere, source.agent()) {
        (Elsewhere::Recursor | Elsewhere::Leader | Elsewhere::View(_), _) | (_, None) => fallback,
        (Elsewhere::Server, Some(agent)) => {
            repeat::ask_server(agent, question, &**source).await.unwrap_or(fallback)
        }
        (Elsewhere::Datacenter(datacenter), Some(agent)) => {
            let recipient = Recipient::Datacenter(datacenter.clone());
            let result = ask(agent, question, &**source, recipient).await;
            headers.push(repeated::origin(datacenter, result.is_ok()));
            match result {
                Ok(response) => response.body,
                Err(Error::NoPathToDatacenter) => fallback,
                Err(_) => recursor::failure(&**source, question),
            }
        }
        (Elsewhere::Query(execution), Some(agent)) => {
            match execute(agent, &**source, execution).await {
                Some((found, response)) => {
                    headers = response.headers;
                    respond(source, question, Some(&found)).await.0
                }
                None => fallback,
            }
        }
    };
    Response { headers, ..plain(recursor::complete(source, question, response).await) }
}

/// Forwards a question to `recipient`, with the settings of `source`, and returns the response.
fn ask<S: Source>(
    agent: &AgentHandle,
    question: &ReceivedQuestion,
    source: &S,
    recipient: Recipient,
) -> impl Future<Output = Result<Response, Error>> + use<S> {
    let config = &*source.config();
    let client_datacenter = config.client_datacenter.as_ref().unwrap_or(&config.datacenter);
    let forwarded = ForwardedQuestion {
        packet: question.packet.clone(),
        tcp: question.transport == Transport::Tcp,
        client: question.from.ip(),
        node: config.node.clone(),
        zone: Config { client_datacenter: Some(client_datacenter.clone()), ..config.clone() },
        translate_wan_addrs: config.translate_wan_addrs,
        token: None,
    };
    let call = source.attempt().forward(forwarded, recipient, &agent.view());
    let agent = agent.clone();
    async move { Ok(Response::from(Answer::from(agent.submit(call).await?))) }
}

/// Answers a question that another agent has forwarded to this server. `own` are the settings of this server.
pub(crate) async fn answer_forwarded(
    agent: &AgentHandle,
    own: &Settings,
    forwarded: ForwardedQuestion,
    recipient: &Recipient,
) -> Response {
    let attempt = Attempt::forwarded(&forwarded, recipient);
    let settings = Settings::new(attempt.config(&forwarded, &own.get()));
    let source = Arc::new(Catalog { attempt, ..Catalog::new(agent.clone(), settings, None) });
    let transport = if forwarded.tcp { Transport::Tcp } else { Transport::Udp };
    let from = (forwarded.client, 0).into();
    let question = ReceivedQuestion { packet: forwarded.packet, transport, from };
    let mut response = answer(&source, &question).await;
    if wire::rcode(&response.body) != Some(Rcode::NoError as u8) {
        return response;
    }
    let add_own_records = || {
        wire::with_question(&question.packet, |_, question| {
            let aliases = wire::aliases(&response.body);
            for name in aliases.iter().map(String::as_str).chain([question.name]) {
                let (at, question) =
                    ((&**agent.view(), agent.now()), Question { name, ..*question });
                let own = source.attempt.own_records(at, &question, &source.config());
                response.headers.extend(own.iter().map(OwnRecords::header));
            }
            Some(())
        })
    };
    Cost::of(&*source, &question.packet).of_second_part().in_turn(add_own_records).await;
    response
}

/// Executes a prepared query, and returns the instances that it finds in any datacenter, with their response. Returns `None` if
/// that fails.
async fn execute(
    agent: &AgentHandle,
    source: &impl Source,
    execution: Box<Execution>,
) -> Option<(Rows, Response)> {
    let DnsView { view, caller, .. } = source.view(true)?;
    let token = source.attempt().token_to_send(&view);
    let read = Execution { token, ..*execution }.read(caller.visibility());
    let reply = agent.submit(Call::Read { read, seen: None }).await.ok()?;
    let response = Response::from(Answer::from(reply));
    Rows::decode(&response.body).ok().filter(|_| response.status == 200).zip(Some(response))
}

/// The maximum number of connections from one address. The server closes further ones at once.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 1_024;

/// The maximum number of questions from one UDP socket that wait for other agents or recursors. The server
/// drops further ones.
const FORWARDS_MAX: usize = 1_024;

/// A running DNS server. Dropping it stops the server.
#[derive(Debug)]
pub struct Server {
    addr: SocketAddr,
    _tasks: JoinSet<()>,
}

impl Server {
    /// Starts a server at `addr`, with one TCP listener and `sockets` UDP sockets. The kernel
    /// distributes packets among the sockets, so use one for each core. Port zero selects a free
    /// port.
    ///
    /// # Errors
    ///
    /// The server cannot listen at the address.
    pub async fn start<N: Net, S: Source>(
        net: &N,
        addr: SocketAddr,
        sockets: usize,
        source: Arc<S>,
        seed: u64,
    ) -> io::Result<Self> {
        let mut rng = Rng::stream(seed, "dns");
        let mut responder = || Responder::new(Arc::clone(&source), rng.draw());
        let first = net.bind(addr).await?;
        let addr = first.local_addr()?;
        let listener = net.listen(addr).await?;

        let mut tasks = JoinSet::new();
        tasks.spawn(udp::serve(first, responder()));
        for _ in 1..sockets {
            tasks.spawn(udp::serve(net.bind(addr).await?, responder()));
        }
        let limits = Connections::new(CONNECTIONS_PER_ADDRESS_MAX, 0);
        tasks.spawn(tcp::serve(listener, Arc::clone(&source), limits, rng.draw()));
        Ok(Self { addr, _tasks: tasks })
    }

    /// Starts a server at `addr` for TCP only. [`serve_udp`] answers UDP packets, on other threads. The
    /// server shares the total limit of `connections`.
    ///
    /// # Errors
    ///
    /// The server cannot listen at the address.
    pub async fn start_tcp<N: Net, S: Source>(
        net: &N,
        addr: SocketAddr,
        source: Arc<S>,
        connections: &Connections,
        seed: u64,
    ) -> io::Result<Self> {
        let limits = connections.share(CONNECTIONS_PER_ADDRESS_MAX);
        let listener = net.listen(addr).await?;
        let addr = listener.local_addr()?;
        let mut tasks = JoinSet::new();
        tasks.spawn(tcp::serve(listener, source, limits, seed));
        Ok(Self { addr, _tasks: tasks })
    }

    /// Returns the local address of the server.
    pub const fn local_addr(&self) -> SocketAddr {
        self.addr
    }
}

/// Answers the packets that arrive at `socket`, without end. Run it on its own thread with its own runtime.
/// Otherwise a packet may have to wait until another thread wakes up.
pub async fn serve_udp<U: Udp, S: Source>(socket: U, source: Arc<S>, seed: u64) {
    udp::serve(socket, Responder::new(source, seed)).await;
}

/// Like [`serve_udp`]. Each response comes from the address that its question was sent to.
pub async fn serve_wildcard<S: Source>(socket: Wildcard, source: Arc<S>, seed: u64) {
    udp::serve(socket, Responder::new(source, seed)).await;
}
