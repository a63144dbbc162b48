//! Runs the [machine](tribune_xds) and its queries.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tracing::warn;
use tribune_acl::{Access, Permissions, Resource};
use tribune_api::admission::Sender;
use tribune_api::agent::XdsList;
use tribune_api::dns;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_api::memory::Purpose;
use tribune_core::Answer;
use tribune_core::admission::Origin;
use tribune_xds::status::Listener;
use tribune_xds::{Discovery, Output, Query, QueryId, StreamId};

use crate::admission::Reservation;
use crate::edge::api::Api;
use crate::edge::client;
use crate::edge::protection::guard::guard;
use crate::edge::state::XdsStatus;
use crate::edge::streamed::Streamed;
use crate::limit::Connections;
use crate::throttle::LogThrottle;

/// What all listeners for xDS share.
#[derive(Debug)]
pub struct Server {
    pub(super) api: Arc<Api>,
    listeners: Vec<Listener>,
    pub(super) connections: Connections,
    state: Mutex<State>,
    log_throttle: LogThrottle,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) machine: Discovery,
    pub(super) streams: BTreeMap<StreamId, Arc<Notify>>,
    pub(super) last_stream: u64,
    queries: BTreeMap<QueryId, AbortHandle>,
    /// The memory that the streams share.
    reservation: Reservation,
}

impl Server {
    /// The server makes its queries at `api`. The agent reports these `listeners` to its clients.
    pub fn new(api: Arc<Api>, zone: dns::Config, listeners: Vec<Listener>) -> Arc<Self> {
        let state = Mutex::new(State {
            machine: Discovery::new(zone),
            streams: BTreeMap::new(),
            last_stream: 0,
            queries: BTreeMap::new(),
            reservation: api.agent.budget().record(Purpose::Queries, 0),
        });
        let (connections, log_throttle) =
            (api.connections.share(CONNECTIONS_PER_ADDRESS), LogThrottle::default());
        let this = Arc::new(Self { api, listeners, connections, state, log_throttle });
        _ = this.api.agent.shared().edge.xds.set(Arc::downgrade(&this) as _);
        tokio::spawn(Arc::clone(&this).follow_settings());
        this
    }

    async fn follow_settings(self: Arc<Self>) {
        loop {
            let context = Arc::clone(&self.api.agent.view().context);
            self.step(|state| state.machine.configure(&context));
            self.api.agent.shared().context_changed.notified().await;
        }
    }

    /// Changes the machine, and executes its outputs.
    pub(super) fn step<T>(self: &Arc<Self>, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *self.lock();
        let result = change(state);
        while let Some(output) = state.machine.poll_output() {
            match output {
                Output::Ask(query) => {
                    state.queries.insert(query.id, self.spawn(*query));
                }
                Output::Cancel(id) => {
                    if let Some(query) = state.queries.remove(&id) {
                        query.abort();
                    }
                }
                Output::Wake(id) => {
                    if let Some(stream) = state.streams.get(&id) {
                        stream.notify_one();
                    }
                }
                Output::Warn { subject, problem } => self.warn(&subject, &problem),
            }
        }
        state.reservation.resize(state.machine.shared_len());
        result
    }

    fn spawn(self: &Arc<Self>, query: Query) -> AbortHandle {
        let this = Arc::clone(self);
        let task = tokio::spawn(async move {
            if !query.pause.is_zero() {
                tokio::time::sleep(query.pause).await;
            }
            let (id, agent) = (query.id, &this.api.agent);
            let response = Box::pin(this.ask(&query)).await.unwrap_or_else(Response::from);
            let context = Arc::clone(&agent.view().context);
            let reading = query.read(&response, &context);
            this.step(|state| {
                state.queries.remove(&id);
                state.machine.on_reading(agent.now(), reading);
            });
        });
        task.abort_handle()
    }

    /// Makes a request in the name of a client, with its limits and the audit log.
    async fn ask(&self, query: &Query) -> Result<Response, Error> {
        let (request, agent) = (query.request(), &self.api.agent);
        let answering = pin!(async {
            if query.shows_rows() {
                agent.protection().admission.admit(&request)?;
            }
            match client::collect(&request, request.route(), &self.api).await? {
                Streamed { response, rest: None } => Ok(Answer::from(response)),
                Streamed { .. } => Err(Purpose::Answers.refusal()),
            }
        });
        let sender = Sender { user_agent: Some("xDS"), ..Sender::default() };
        let origin = Origin::Client(query.client, &sender);
        Ok(guard(agent, &request, origin, answering).await?.response)
    }

    pub(super) fn warn(&self, subject: &str, problem: &str) {
        if self.log_throttle.is_due(problem) {
            warn!(target: "tribune_io::edge::xds", "{subject}: {problem}");
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl XdsStatus for Server {
    fn list(&self, list: XdsList, permissions: &Permissions, pretty: bool) -> Response {
        let may_read =
            |it: &str| Access::Read <= permissions.access(Resource::Service, it.as_bytes());
        match list {
            XdsList::Listeners => json(&self.listeners, pretty),
            XdsList::Clients if permissions.reads_all(&[Resource::Service]) => {
                json(&self.lock().machine.clients(), pretty)
            }
            XdsList::Clients => json(&self.lock().machine.clients_for(may_read), pretty),
        }
    }
}

fn json(rows: &[impl serde::Serialize], pretty: bool) -> Response {
    let text = if pretty { serde_json::to_vec_pretty(rows) } else { serde_json::to_vec(rows) };
    Response::json(200, text.expect("the rows have only texts and numbers"))
}

/// All programs of a machine have one address, and gRPC may open a connection for each name.
const CONNECTIONS_PER_ADDRESS: usize = 4_096;
