//! The client for the API of Docker and Podman. [`tribune_local::container`] decides what to ask.
//!
//! Podman sends no event when a stop begins, so the agent asks it once a second. `podman kill` takes a container out
//! only when its process ends.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HOST};
use http::{Method, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::net::UnixStream;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tribune_base::time::Duration;
use tribune_local::container::engine::{Event, Inspection, Listed, Report, Request};

use crate::net::Stream;
use crate::tls;

/// An engine of containers. Clones share their state.
#[derive(Clone, Debug)]
pub struct Engine {
    endpoint: Endpoint,
    state: Arc<Mutex<State>>,
}

/// Where an engine listens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Endpoint {
    /// At the socket with this path.
    Unix(PathBuf),
    /// At `host:port`, without TLS.
    Tcp(String),
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// The prefix of paths, such as `/v1.44`. Engines refuse versions that they find too old, so each subscription
    /// asks for the engine's own. Empty: the engine chooses.
    version: String,
    subscription: Option<AbortHandle>,
    /// The executions of Docker checks that have timed out, by container and arguments.
    pub(crate) overdue: BTreeMap<(String, Vec<String>), String>,
}

impl Engine {
    /// Returns a client. It connects for each request.
    pub fn new(endpoint: Endpoint) -> Self {
        Self { endpoint, state: Arc::default() }
    }

    /// Executes a request in a task of `runtime`, and passes all that the engine says to `report`.
    pub(crate) fn start(
        &self,
        runtime: &Handle,
        request: Request,
        report: impl Fn(Report) + Send + Sync + 'static,
    ) {
        let (engine, subscribes) = (self.clone(), matches!(request, Request::Connect { .. }));
        let task = runtime.spawn(async move {
            let failed = |why| {
                format!("The engine of containers at {} is unreachable: {why}", engine.endpoint)
            };
            report(match request {
                Request::Connect { connection } => {
                    let ended = engine.subscribe(connection, &report).await.err();
                    let reason =
                        failed(ended.unwrap_or_else(|| "it has closed the connection".into()));
                    Report::Lost { connection, reason }
                }
                Request::List => Report::Listed(engine.list("").await.map_err(failed)),
                Request::ListStopping => Report::ListedStopping(engine.list(STOPPING).await),
                Request::Inspect { id } => {
                    Report::Inspected { result: engine.inspect(&id).await, id }
                }
            });
        });
        if subscribes && let Some(last) = self.state().subscription.replace(task.abort_handle()) {
            last.abort();
        }
    }

    async fn subscribe(&self, connection: u64, report: &impl Fn(Report)) -> Result<(), String> {
        self.state().version.clear();
        let pong = within(self.send(Method::GET, "/_ping", None)).await?;
        let version = pong.headers().get("api-version").and_then(|it| it.to_str().ok());
        let version = version.filter(|it| it.bytes().all(|it| it.is_ascii_digit() || it == b'.'));
        self.state().version = version.map(|it| format!("/v{it}")).unwrap_or_default();
        let mut body =
            within(async { accepted(self.send(Method::GET, EVENTS, None).await?).await }).await?;
        let is_podman = pong.headers().contains_key("libpod-api-version");
        report(Report::Connected { connection, is_podman });
        let mut buffer = Vec::new();
        while let Some(frame) = body.frame().await {
            buffer.extend(frame.map_err(|it| it.to_string())?.into_data().unwrap_or_default());
            let complete = buffer.iter().rposition(|it| *it == b'\n').map_or(0, |it| it + 1);
            buffer[..complete]
                .split(|it| *it == b'\n')
                .filter_map(Event::from_json)
                .map(Report::Event)
                .for_each(report);
            buffer.drain(..complete);
            if BODY_LEN_MAX < buffer.len() {
                return Err("an event has no end".into());
            }
        }
        Ok(())
    }

    async fn list(&self, query: &str) -> Result<Vec<Listed>, String> {
        let body = self.call(Method::GET, &format!("/containers/json{query}"), None).await?;
        Listed::from_json(&body.ok_or("it has no list of containers")?)
    }

    async fn inspect(&self, id: &str) -> Result<Option<Box<Inspection>>, String> {
        let body = self.call(Method::GET, &format!("/containers/{id}/json"), None).await?;
        body.map(|it| Inspection::from_json(&it).map(Box::new)).transpose()
    }

    /// Returns the body of the response. `None`: the engine says that there is no such object.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        json: Option<Value>,
    ) -> Result<Option<Bytes>, String> {
        within(async {
            let response = self.send(method, path, json).await?;
            // The 404 of a proxy says nothing about containers.
            let is_json = response
                .headers()
                .get(CONTENT_TYPE)
                .is_some_and(|it| it.as_bytes().starts_with(b"application/json"));
            if response.status() == StatusCode::NOT_FOUND && is_json {
                return Ok(None);
            }
            collect(accepted(response).await?).await.map(Some)
        })
        .await
    }

    /// Sends a request on a new connection.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        json: Option<Value>,
    ) -> Result<Response<Incoming>, String> {
        let mut request =
            http::Request::builder().method(method).uri(format!("{}{path}", self.state().version));
        if json.is_some() {
            request = request.header(CONTENT_TYPE, "application/json");
        }
        let body = Full::new(json.map(|it| it.to_string()).unwrap_or_default().into());
        let request = request.header(HOST, "localhost").body(body).map_err(|it| it.to_string())?;
        let stream: Box<dyn Stream> = match &self.endpoint {
            Endpoint::Unix(path) => Box::new(UnixStream::connect(path).await.map_err(|error| {
                let is_denied = error.kind() == ErrorKind::PermissionDenied;
                if is_denied { DENIED.to_owned() } else { tls::reason(&error) }
            })?),
            Endpoint::Tcp(address) => {
                Box::new(tls::connect(address).await.map_err(|it| it.to_string())?.0)
            }
        };
        let (mut sender, connection) = http1::handshake::<_, Full<Bytes>>(TokioIo::new(stream))
            .await
            .map_err(|it| it.to_string())?;
        // This task ends with the response. If it fails, the response or its body has the error.
        tokio::spawn(connection);
        sender.send_request(request).await.map_err(|it| it.to_string())
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the body of a successful response, or else the engine's message.
pub(crate) async fn accepted(response: Response<Incoming>) -> Result<Incoming, String> {
    let status = response.status();
    if status.is_success() {
        return Ok(response.into_body());
    }
    let body: Value =
        serde_json::from_slice(&collect(response.into_body()).await?).unwrap_or_default();
    Err(body["message"]
        .as_str()
        .map_or_else(|| format!("it answers {status}"), |it| format!("it answers {status}: {it}")))
}

async fn collect(body: Incoming) -> Result<Bytes, String> {
    Ok(Limited::new(body, BODY_LEN_MAX).collect().await.map_err(|it| it.to_string())?.to_bytes())
}

async fn within<T>(answer: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    tokio::time::timeout(ANSWER_MAX, answer).await.map_err(|_| "it does not answer".to_owned())?
}

impl Default for Endpoint {
    fn default() -> Self {
        Self::Unix("/var/run/docker.sock".into())
    }
}

impl FromStr for Endpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once("://").unwrap_or(("unix", text)) {
            ("unix", path) if path.starts_with('/') => Ok(Self::Unix(path.into())),
            ("tcp" | "http", host) if !host.is_empty() => {
                Ok(Self::Tcp(crate::address::with_port(host.trim_end_matches('/'), 2375)))
            }
            _ => Err(
                "use unix:///PATH, or tcp://HOST:PORT for a proxy. TLS and SSH are not supported",
            ),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
        }
    }
}

/// The events of containers and networks. Versions of Podman miss events with a filter by action.
const EVENTS: &str = "/events?filters=%7B%22type%22%3A%5B%22container%22%2C%22network%22%5D%7D";

/// Selects the containers in the state `stopping`, which only Podman has.
const STOPPING: &str = "?filters=%7B%22status%22%3A%5B%22stopping%22%5D%7D";

const DENIED: &str = "permission denied. The agent needs the group of the socket: `group_add` in a container, or \
                      `SupplementaryGroups=docker` in its systemd unit";

const ANSWER_MAX: Duration = Duration::from_secs(30);

/// Enough for the list of 10,000 containers.
const BODY_LEN_MAX: usize = 64 << 20;
