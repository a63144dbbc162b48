//! The machine: all streams of an agent.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::acl::AgentToken;
use tribune_api::dns;
use tribune_api::plan::Context;
use tribune_api::traffic::Target;
use tribune_base::id::Uuid;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, Instant};

use crate::audience::Audience;
use crate::name;
use crate::request::Request;
use crate::resource::Kind;
use crate::session::Session;
use crate::source::{AudienceKey, Query, QueryId, Reading};
use crate::status;

/// The streams of an agent, and the queries for them. After each call, drain [`poll_output`](Self::poll_output).
#[derive(Debug)]
pub struct Discovery {
    sessions: BTreeMap<StreamId, Session>,
    /// Each with its [`Audience::memory_len`].
    audiences: BTreeMap<AudienceKey, (Audience, usize)>,
    /// Invariant: the sum of these lengths.
    shared_len: usize,
    /// The token of the clients that have none.
    default_token: Option<Digest>,
    cx: Cx,
}

/// The shell's number for a stream.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct StreamId(pub u64);

/// What the shell has to do.
#[derive(Debug)]
pub enum Output {
    /// Make this request, and pass its outcome to [`Discovery::on_reading`].
    Ask(Box<Query>),
    /// Abandon a query.
    Cancel(QueryId),
    /// Call [`Discovery::poll_update`] as soon as the stream has room.
    Wake(StreamId),
    /// Tell the operator.
    Warn {
        /// A name or a client.
        subject: String,
        /// What is wrong with it.
        problem: String,
    },
}

/// Who the client of a stream is and which services it follows, for the [traffic](tribune_api::traffic) of the agent.
#[derive(Debug, Eq, PartialEq)]
pub struct Subscriber {
    /// Its token, while access control is on.
    pub token: Option<Secret>,
    /// The public id of that token, once a server has said it.
    pub accessor: Option<Uuid>,
    /// Its library or program, as it names itself.
    pub program: String,
    /// The services that it dials, and those that their entries lead to.
    pub targets: Vec<Target<'static>>,
}

/// What all parts of the machine use.
#[derive(Debug)]
pub(crate) struct Cx {
    /// The datacenter and the domains of names.
    pub(crate) zone: dns::Config,
    pub(crate) outputs: VecDeque<Output>,
    /// The resources that the current step has changed. A step concerns one audience.
    pub(crate) changed: Vec<(Kind, Arc<str>)>,
    pub(crate) has_acl: bool,
    last_query: u64,
}

impl Cx {
    pub(crate) const fn next_query(&mut self) -> QueryId {
        self.last_query += 1;
        QueryId(self.last_query)
    }
}

impl Discovery {
    /// A machine without streams, at an agent with these settings for DNS.
    pub const fn new(zone: dns::Config) -> Self {
        let cx = Cx {
            zone,
            outputs: VecDeque::new(),
            changed: Vec::new(),
            has_acl: false,
            last_query: 0,
        };
        Self {
            sessions: BTreeMap::new(),
            audiences: BTreeMap::new(),
            shared_len: 0,
            default_token: None,
            cx,
        }
    }

    /// Takes the settings of the agent, at the start and after each change.
    pub fn configure(&mut self, agent: &Context) {
        self.cx.has_acl = agent.acl.is_on();
        let token = agent.acl.token(&[AgentToken::Default]).map(|it| it.digest);
        if std::mem::replace(&mut self.default_token, token) != token {
            for (_, (audience, _)) in self.audiences.iter_mut().filter(|it| it.0.token.is_none()) {
                audience.restart(&mut self.cx);
            }
        }
    }

    /// Takes a request of the `client` at this address. The first one opens the stream, whose token is that of its
    /// `header`, or else that of the request. Call [`poll_update`](Self::poll_update) afterwards.
    pub fn on_request(
        &mut self,
        now: Instant,
        stream: StreamId,
        (client, header): (SocketAddr, Option<&Secret>),
        request: Request,
    ) {
        let session = self.sessions.entry(stream).or_insert_with(|| {
            let token = header.or(request.token.as_ref());
            let key = AudienceKey {
                token: token.map(Secret::digest),
                locality: request.locality.clone(),
            };
            let new = || (Audience::new(&mut self.cx, key.clone(), token.cloned(), client), 0);
            let (audience, _) = self.audiences.entry(key.clone()).or_insert_with(new);
            (audience.client, audience.stream_count) = (client, audience.stream_count + 1);
            Session::new(stream, key, client, &request)
        });
        let key = session.audience.clone();
        if let Some((audience, _)) = self.audiences.get_mut(&key) {
            session.on_request(&mut self.cx, audience, now, request);
        }
        self.finish(&key);
    }

    /// The next message for a stream. Call this only when the earlier ones have left, so that a slow client gets
    /// only the newest state.
    pub fn poll_update(&mut self, stream: StreamId) -> Option<Bytes> {
        let session = self.sessions.get_mut(&stream)?;
        session.poll_update(&self.audiences.get(&session.audience)?.0)
    }

    /// When to call [`on_timeout`](Self::on_timeout) for a stream. Only its requests set this time.
    pub fn poll_timeout(&self, stream: StreamId) -> Option<Instant> {
        self.sessions.get(&stream)?.poll_timeout()
    }

    /// That time has come. Call [`poll_update`](Self::poll_update) afterwards.
    pub fn on_timeout(&mut self, now: Instant, stream: StreamId) {
        self.sessions.get_mut(&stream).into_iter().for_each(|it| it.on_timeout(now));
    }

    /// A stream has ended. The entries of its token stay current for a while, as the views of its services do. So a
    /// program can start again while the servers are down.
    pub fn close(&mut self, now: Instant, stream: StreamId) {
        let Some(session) = self.sessions.remove(&stream) else { return };
        let key = session.audience.clone();
        let Some((audience, _)) = self.audiences.get_mut(&key) else { return };
        session.close(&mut self.cx, audience);
        (audience.stream_count, audience.idle_since) = (audience.stream_count - 1, now);
        let is_idle = audience.stream_count == 0;
        self.finish(&key);
        if is_idle {
            let idle = self.audiences.iter().filter(|it| it.1.0.stream_count == 0);
            if IDLE_COUNT_MAX < idle.clone().count()
                && let Some((oldest, _)) = idle.min_by_key(|it| it.1.0.idle_since)
            {
                self.remove(&oldest.clone());
            }
        }
    }

    /// A query has ended.
    pub fn on_reading(&mut self, now: Instant, reading: Reading) {
        let (key, is_answered) = (reading.audience.clone(), reading.result.is_ok());
        let Some((audience, _)) = self.audiences.get_mut(&key) else { return };
        if audience.stream_count == 0 && is_answered && audience.idle_since + IDLE_MAX <= now {
            return self.remove(&key);
        }
        audience.on_reading(&mut self.cx, reading);
        self.finish(&key);
    }

    /// Ends a step that has concerned the audience with this key.
    fn finish(&mut self, key: &AudienceKey) {
        let Some((audience, len)) = self.audiences.get_mut(key) else { return };
        for (kind, name) in self.cx.changed.drain(..) {
            for stream in audience.get(&name).iter().flat_map(|it| &it.streams) {
                self.sessions.get_mut(stream).into_iter().for_each(|it| it.on_change(kind, &name));
                self.cx.outputs.push_back(Output::Wake(*stream));
            }
        }
        let before = std::mem::replace(len, audience.memory_len());
        self.shared_len = self.shared_len - before + *len;
        if audience.stream_count == 0 && audience.policy().is_none() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: &AudienceKey) {
        if let Some((audience, len)) = self.audiences.remove(key) {
            self.shared_len -= len;
            audience.close(&mut self.cx);
        }
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.cx.outputs.pop_front()
    }

    /// An estimate of the memory of one stream, in bytes.
    pub fn stream_len(&self, stream: StreamId) -> usize {
        self.sessions.get(&stream).map_or(0, Session::memory_len)
    }

    /// What a stream follows. `None`: it has sent no request yet.
    pub fn subscriber(&self, stream: StreamId) -> Option<Subscriber> {
        let session = self.sessions.get(&stream)?;
        Some(session.subscriber(&self.cx, &self.audiences.get(&session.audience)?.0))
    }

    /// An estimate of the memory that the streams share, in bytes.
    pub const fn shared_len(&self) -> usize {
        self.shared_len
    }

    /// The streams, in the order of their numbers.
    pub fn clients(&self) -> Vec<status::Client> {
        let status = |it: &Session| Some(it.status(&self.cx, &self.audiences.get(&it.audience)?.0));
        self.sessions.values().filter_map(status).collect()
    }

    /// Like [`clients`](Self::clients), for a caller that may read only some services. Problems can name any service.
    pub fn clients_for(&self, may_read: impl Fn(&str) -> bool) -> Vec<status::Client> {
        let mut clients = self.clients();
        for client in &mut clients {
            client.problems.clear();
            client.names.retain_mut(|it| {
                it.problems.clear();
                name::parse(&it.name, &self.cx.zone).is_ok_and(|it| may_read(it.service()))
            });
        }
        clients
    }
}

/// For how long the entries of a token without streams stay current, unless the servers are down.
const IDLE_MAX: Duration = Duration::from_secs(3_600);

/// How many such tokens there may be. Each has a blocking query at a server for each kind of entry.
const IDLE_COUNT_MAX: usize = 64;
