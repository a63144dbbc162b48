//! A client of the Kubernetes API.

mod access;
mod plugin;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hyper::Method;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tribune_client::{ApiClient, ClientState, RequestError, Stream};

/// Reads its credentials again for each request, because Kubernetes replaces them.
#[derive(Default)]
pub(crate) struct Kubernetes {
    /// `None`: that of `kubectl`, or else the service account of this pod.
    kubeconfig: Option<PathBuf>,
    plugin: plugin::Cache,
    /// Has the pause of the last `Retry-After`.
    state: ClientState,
}

/// One API server with its credentials, even if the kubeconfig changes meanwhile.
pub(crate) struct Server<'a> {
    api: ApiClient,
    /// The beginning of all paths.
    prefix: String,
    plugin: &'a plugin::Cache,
}

#[derive(Debug)]
pub(crate) struct Error {
    /// `None`: there was no response.
    pub(crate) status: Option<u16>,
    text: String,
}

impl Kubernetes {
    pub(crate) fn new(kubeconfig: Option<PathBuf>) -> Self {
        Self { kubeconfig, ..Self::default() }
    }

    /// Returns the current server, after the pause that the last one has asked for.
    pub(crate) async fn server(&self) -> Result<Server<'_>, Error> {
        loop {
            let (mut api, prefix) = access::load(self.kubeconfig.as_deref(), &self.plugin).await?;
            api.state = self.state.clone();
            match api.retry_after() {
                Duration::ZERO => return Ok(Server { api, prefix, plugin: &self.plugin }),
                pause => sleep(pause).await,
            }
        }
    }
}

impl Server<'_> {
    /// What tells this cluster from others.
    pub(crate) async fn cluster_id(&self) -> Result<String, Error> {
        let system = self.call(&Method::GET, "/api/v1/namespaces/kube-system", &[], None).await?;
        let uid = system["metadata"]["uid"].as_str().map(str::to_owned);
        uid.ok_or_else(|| "kube-system has no uid".to_owned().into())
    }

    /// Sends a request. Returns the body of a response with a status of success.
    pub(crate) async fn open(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Stream, Error> {
        let mut api = self.api.clone();
        let kind = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        api.headers.push(("Content-Type", kind.to_owned()));
        let (path, body) =
            (self.prefix.clone() + path, body.map(Value::to_string).unwrap_or_default());
        let opened = timeout(RESPONSE_MAX, api.stream(method, &path, query, body.into())).await;
        if matches!(opened, Ok(Err(RequestError::Status { status: 401, .. }))) {
            self.plugin.clear().await;
        }
        let host = api.endpoint.host();
        opened.map_err(|_| format!("{host} does not answer"))?.map_err(|error| match error {
            RequestError::Status { status, body } => {
                let message = serde_json::from_str::<Value>(&body).ok();
                let message =
                    message.as_ref().and_then(|it| it["message"].as_str()).unwrap_or(&body);
                Error {
                    status: Some(status),
                    text: format!("{host} answers {status}: {message:.400}"),
                }
            }
            RequestError::Transport { reason, .. } => format!("{host}: {reason}").into(),
            RequestError::Body(error) => error.to_string().into(),
        })
    }

    /// Sends a request, and returns the object in its response.
    pub(crate) async fn call(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<&Value>,
    ) -> Result<Value, Error> {
        let stream = self.open(method, path, query, body).await?;
        let body = timeout(RESPONSE_MAX, stream.collect(BODY_MAX)).await;
        let body = body.map_err(|_| "a response is too slow".to_owned())??;
        Ok(serde_json::from_slice(&body).map_err(|it| format!("a response is no JSON: {it}"))?)
    }

    /// Reads an object, unless it does not exist.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>, Error> {
        match self.call(&Method::GET, path, &[], None).await {
            Err(Error { status: Some(404), .. }) => Ok(None),
            result => result.map(Some),
        }
    }
}

/// The API server as `host:port`, if this process is in a pod.
pub(crate) fn address_in_pod() -> Option<String> {
    let port =
        crate::variable("KUBERNETES_SERVICE_PORT").and_then(|it| it.parse().ok()).unwrap_or(443);
    Some(tribune_io::address::with_port(&crate::variable("KUBERNETES_SERVICE_HOST")?, port))
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Self { status: None, text }
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Kubernetes: {}", self.text)
    }
}

const RESPONSE_MAX: Duration = Duration::from_secs(15);
const BODY_MAX: usize = 16 << 20;
