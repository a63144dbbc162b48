//! Adds HTTP requests and open streams to the [traffic](tribune_api::traffic) of the agent, and logs the requests.

use std::mem;
use std::sync::MutexGuard;

use tracing::debug;
use tribune_api::endpoint::{Route, logged_parameters, without_acl_id};
use tribune_api::error::Outcome;
use tribune_api::http::{Request, Response};
use tribune_api::traffic::{Origin, Protocol, RequestInfo, Target, Traffic, Watch};
use tribune_base::id::Uuid;
use tribune_core::rpc::Recipient;

use crate::admission::lock;
use crate::handle::AgentHandle;
use crate::http_server::{Body, Rest};

pub(super) fn traffic(agent: &AgentHandle) -> MutexGuard<'_, Traffic> {
    lock(&agent.shared().edge.traffic)
}

/// How a request counts that the agent of `node` has received first. `None`: not at all, because servers pass on
/// such requests among themselves.
pub(super) const fn origin_of<'a>(recipient: &Recipient, node: &'a str) -> Option<Origin<'a>> {
    match recipient {
        Recipient::AnyServer => Some(Origin::ClientAgent(node)),
        Recipient::Datacenter(_) => Some(Origin::OtherDatacenter(node)),
        Recipient::Leader | Recipient::Agent(_) => None,
    }
}

/// An HTTP request in progress. It is counted when this is dropped, so also if its client disconnects.
pub(super) struct CountedRequest<'a> {
    agent: &'a AgentHandle,
    request: &'a Request<'a>,
    origin: Origin<'a>,
    program: &'a str,
    has_acl: bool,
    targets: Vec<Target<'a>>,
    /// `Some` for a blocking query.
    open: Option<OpenRequest>,
    /// Those of the response, once there is one.
    status: Option<u16>,
    accessor: Option<Uuid>,
    /// The bytes of the two bodies.
    len: usize,
}

/// A blocking query, a stream or a long body, which counts as open until this is dropped.
pub(super) struct OpenRequest {
    agent: AgentHandle,
    watch: Watch,
}

impl<'a> CountedRequest<'a> {
    pub(super) fn begin(
        agent: &'a AgentHandle,
        request: &'a Request<'a>,
        route: &Route,
        origin: Origin<'a>,
        program: &'a str,
    ) -> Self {
        let view = agent.view();
        let mut this = Self {
            agent,
            request,
            origin,
            program,
            has_acl: view.context.acl.is_on(),
            targets: route.targets(request, &view.context),
            open: None,
            status: None,
            accessor: None,
            len: request.body.len(),
        };
        if route.may_block(request.query) || route.may_queue(request.query) {
            this.open = Some(OpenRequest::new(agent, &this.info()));
        }
        this
    }

    /// The body of the request was counted as an [upload](OpenRequest::of_upload).
    pub(super) const fn omit_body(&mut self) {
        self.len = 0;
    }

    /// The request has this response, or its first piece.
    pub(super) fn on_response(&mut self, route: &Route, response: &Response) {
        (self.status, self.accessor) = (Some(response.status), response.accessor);
        self.len += response.body.len();
        if !self.request.body.is_empty() && response.outcome() == Outcome::Answered {
            let in_body = route.targets_in_body(self.request, &self.agent.view().context);
            if !in_body.is_empty() {
                self.targets = in_body;
            }
        }
    }

    /// The same pieces, which are counted while the request stays open.
    pub(super) fn with_rest(&mut self, rest: Rest) -> Rest {
        let open = self.open.take();
        open.unwrap_or_else(|| OpenRequest::new(self.agent, &self.info())).follow(rest)
    }

    fn info(&self) -> RequestInfo<'_> {
        RequestInfo {
            origin: self.origin,
            protocol: Protocol::Http,
            address: self.request.remote,
            token: self.request.token.filter(|_| self.has_acl),
            accessor: self.accessor,
            program: self.program,
            targets: &self.targets,
        }
    }
}

impl Drop for CountedRequest<'_> {
    fn drop(&mut self) {
        let (now, request) = (self.agent.now(), self.request);
        traffic(self.agent).record(now, &self.info(), self.len);
        let redact = |text: &str| self.agent.view().redactor(request.token).text(text).into_owned();
        debug!(
            target: "tribune_io::edge::http",
            method = %request.method.name(),
            path = redact(without_acl_id(request.path)),
            status = self.status,
            parameters = logged_parameters(request.query).map(|it| redact(&it)),
            client = request.remote.map(display),
            agent = request.agent,
            accessor = self.accessor.map(display),
            program = Some(self.program).filter(|it| !it.is_empty()).map(redact),
            "{}",
            if self.status.is_some() { "answered a request" } else { "a client has given up its request" }
        );
    }
}

impl OpenRequest {
    pub(super) fn new(agent: &AgentHandle, info: &RequestInfo<'_>) -> Self {
        let now = agent.now();
        Self { watch: traffic(agent).open(now, info), agent: agent.clone() }
    }

    /// A client of this agent has announced a body of `len` bytes.
    pub(super) fn of_upload(
        agent: &AgentHandle,
        request: &Request<'_>,
        route: &Route,
        program: &str,
        len: usize,
    ) -> Self {
        let context = &agent.view().context;
        let info = RequestInfo {
            origin: Origin::Local,
            protocol: Protocol::Http,
            address: request.remote,
            token: request.token.filter(|_| context.acl.is_on()),
            accessor: None,
            program,
            targets: &route.targets(request, context),
        };
        let this = Self::new(agent, &info);
        this.add_bytes(len);
        this
    }

    pub(super) fn add_bytes(&self, len: usize) {
        let now = self.agent.now();
        traffic(&self.agent).add_bytes(now, &self.watch, len);
    }

    fn follow(self, rest: Rest) -> Rest {
        Box::pin(async move {
            let Body { first, rest } = rest.await?;
            self.add_bytes(first.len());
            Ok(Body { first, rest: rest.map(|it| self.follow(it)) })
        })
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let now = self.agent.now();
        traffic(&self.agent).close(now, mem::take(&mut self.watch));
    }
}
