//! Simulated clients. Each executes its script, one request at a time, and records the responses.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_api::http::{Method, OwnedRequest, Request, Response};
use tribune_base::id::{Index, SessionId};
use tribune_base::time::Duration;

use crate::oracle::{ClientRequest, Observation, Outcome};
use crate::time::SimTime;
use crate::workload::{Action, Coordination, Local, Lookup, Mode, Op, Script};

/// How a request ended, as seen by its client.
#[derive(Debug)]
pub(crate) enum Reply {
    /// No agent listens at the address. The request had no effect.
    Refused,
    /// The connection was lost. The request may have had an effect.
    Reset,
    /// The agent responded.
    Response(Box<Response>),
}

/// A request and its outcome.
#[derive(Clone, Debug)]
pub struct Record {
    /// The request.
    pub request: ClientRequest,
    /// When the client received the response, if it did.
    pub returned: Option<SimTime>,
    /// The content of the response.
    pub observation: Observation,
    /// The value in the response, in base64, if the request was for a single key that exists.
    pub seen: Option<String>,
}

/// A client and its position in its script.
#[derive(Debug, Default)]
pub(crate) struct Client {
    pub(crate) script: Script,
    next: usize,
    /// The number of the current request. Events that belong to an earlier one are ignored.
    pub(crate) generation: u32,
    pub(crate) pending: Option<ClientRequest>,
    /// The last `ModifyIndex` that this client has seen of each key.
    known: BTreeMap<&'static str, u64>,
    /// The last index that this client has seen, by the kind and the subject of the request.
    /// Blocking queries wait for a newer one.
    seen: BTreeMap<(u8, &'static str), u64>,
    /// The session of the client, until it learns that the session has ended.
    session: Option<SessionId>,
    pub(crate) history: Vec<Record>,
}

/// Identifies a request of a client.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Ticket {
    pub(crate) client: usize,
    pub(crate) generation: u32,
}

impl Ticket {
    /// Returns the request, if its client still waits for the response.
    pub(crate) fn pending(self, clients: &mut [Client]) -> Option<&mut ClientRequest> {
        let client = &mut clients[self.client];
        client.pending.as_mut().filter(|_| client.generation == self.generation)
    }
}

impl Client {
    pub(crate) fn new(script: Script) -> Self {
        Self { script, ..Self::default() }
    }

    /// Returns the next request of the script. Its `gap` is the time to wait before.
    pub(crate) fn next(&self) -> Option<Op> {
        self.script.ops.get(self.next).copied()
    }

    /// Starts the request `op` of the client with the number `client` to the agent `server` in its
    /// incarnation `incarnation`. `forwarded` says whether that is a client agent, which forwards the request to a
    /// server. `floor` is the newest index that any client has seen. Returns the pending request.
    pub(crate) fn begin(
        &mut self,
        now: SimTime,
        client: usize,
        op: Op,
        (server, incarnation, forwarded): (usize, u32, bool),
        floor: Index,
    ) -> &ClientRequest {
        self.next += 1;
        self.generation += 1;
        let lacks_session = self.session.is_none()
            && matches!(op.action, Action::Coordination(it) if it.needs_session());
        let action = if lacks_session {
            Action::Coordination(Coordination::Create(self.script.session))
        } else {
            op.action
        };
        let writes = matches!(
            action,
            Action::Set(_) | Action::Cas(_) | Action::Create(_) | Action::Coordination(_)
        );
        let value = if writes { format!("c{client}.{}", op.serial).into() } else { Bytes::new() };
        let subject = action.subject();
        let known =
            if let Action::Coordination(Coordination::AsOf(age) | Coordination::Rollback(age)) =
                action
            {
                Some(&floor.0.saturating_sub(age.into()).max(1))
            } else if action.mode().is_some() && action.wait_time().is_some() {
                self.seen.get(&(action.kind(), subject))
            } else if matches!(action, Action::Create(_) | Action::Local(_) | Action::Lookup(..)) {
                None
            } else {
                self.known.get(subject)
            };
        let known = known.copied().unwrap_or(0);
        let request = ClientRequest {
            client,
            server,
            incarnation,
            forwarded,
            action,
            serial: op.serial,
            value,
            known,
            floor,
            session: self.session.unwrap_or_default(),
            sent: now,
        };
        self.pending.insert(request)
    }

    /// Records the outcome of the pending request.
    pub(crate) fn end(
        &mut self,
        now: SimTime,
        returned: bool,
        observation: Observation,
        seen: Option<String>,
    ) {
        let Some(request) = self.pending.take() else { return };
        let subject = request.action.subject();
        if let Some(modify) = observation.modify {
            self.known.insert(subject, modify);
        }
        if let Some(index) = observation.index {
            self.seen.insert((request.action.kind(), subject), index);
        }
        self.session = match (request.action, observation.outcome) {
            (Action::Coordination(Coordination::Create(_)), _) => observation.session,
            (Action::Coordination(Coordination::Renew), Outcome::Done(false))
            | (Action::Coordination(Coordination::Destroy), Outcome::Done(true)) => None,
            _ => self.session,
        };
        let returned = returned.then_some(now);
        self.history.push(Record { request, returned, observation, seen });
    }

    /// Skips the next request of the script.
    pub(crate) fn skip(&mut self) {
        self.next += 1;
    }

    /// Ends the script after the pending request.
    pub(crate) fn stop(&mut self) {
        self.next = self.script.ops.len();
    }
}

/// Returns how long a client waits for the response to `action`.
pub(crate) fn timeout(action: Action) -> Duration {
    let Some(it) = action.wait_time() else { return Duration::from_secs(8) };
    // A server with a slow clock responds later than the client asked for.
    it.disconnects.unwrap_or_else(|| (it.wait + it.wait / 16) * 2 + Duration::from_secs(9))
}

/// Returns the HTTP request. `is_cached`: a stale read has `?cached` in place of `?stale`.
pub(crate) fn http(request: &ClientRequest, is_cached: bool) -> OwnedRequest {
    let (action, known) = (request.action, request.known);
    let mode = match action.mode() {
        None | Some(Mode::Default) => "",
        Some(Mode::Consistent) => "&consistent",
        Some(Mode::Stale) if is_cached => "&cached",
        Some(Mode::Stale) => "&stale",
    };
    let wait =
        action.wait_time().map(|it| format!("&index={known}&wait={}ms", it.wait.as_millis()));
    let read = |options: &str| format!("{options}{}{mode}", wait.as_deref().unwrap_or_default());
    let build = |method, path: &str, query: &str, body: Bytes| {
        Request::new(method, path, query.trim_start_matches('&'), body).to_owned("")
    };
    let (method, query) = match action {
        Action::Set(_) => (Method::Put, String::new()),
        Action::Cas(_) | Action::Create(_) => (Method::Put, format!("cas={known}")),
        Action::Delete(_) => (Method::Delete, String::new()),
        Action::DeleteCas(_) => (Method::Delete, format!("cas={known}")),
        Action::DeleteTree(_) => (Method::Delete, "recurse".to_owned()),
        Action::Get(..) | Action::Watch(..) => (Method::Get, read("")),
        Action::List(..) | Action::WatchTree(..) => (Method::Get, read("recurse")),
        Action::Keys(..) | Action::WatchKeys(..) => (Method::Get, read("keys")),
        Action::Coordination(it) => {
            let (method, target, body) = it.http(request);
            let (path, query) = target.split_once('?').unwrap_or((&target, ""));
            return build(method, &format!("/v1/{path}"), query, body.into());
        }
        Action::Local(it) => {
            let method = if matches!(it, Local::Health(_)) { Method::Get } else { Method::Put };
            let (path, query, body) = it.request(request.server, request.client, request.serial);
            return build(method, &path, &query, body.into());
        }
        Action::Lookup(it, ..) => {
            let query = read(if matches!(it, Lookup::Passing(_)) { "passing" } else { "" });
            return build(Method::Get, &it.path(), &query, Bytes::new());
        }
    };
    build(method, &format!("/v1/kv/{}", action.subject()), &query, request.value.clone())
}
