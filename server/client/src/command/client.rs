//! The HTTP client of the commands. Each call sends one request and blocks until the response.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Method;
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;
use tribune_base::json;
use tribune_base::secret::Secret;
use tribune_io::tls::{Connector, Files, FilesError};
use tribune_local::definition::Tls;

use super::target::Target;
use super::terminal::{Failure, Terminal, describe};
use crate::blocking::block_on;
use crate::reload::Reloaded;
use crate::{ApiClient, ClientState, Endpoint, TOKEN, UnknownScheme};
pub use crate::{Reply, RequestError};

/// Sends requests to one agent.
pub struct Client {
    pub api: ApiClient,
    pub runtime: Runtime,
    /// Whether an import has got a [filtered](Reply::is_filtered) reply since it last asked.
    pub has_hidden: AtomicBool,
}

/// The reason why a client cannot be created. The user has to correct the named setting.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    /// The address is invalid.
    #[error(transparent)]
    Endpoint(#[from] UnknownScheme),
    /// A certificate or key cannot be used.
    #[error("Error loading TLS files: {0}")]
    Files(#[from] FilesError),
    /// The token file cannot be read.
    #[error("Error loading token file: open {path}: {reason}")]
    TokenFile {
        /// The path of the file.
        path: String,
        /// The reason that the operating system gives.
        reason: String,
    },
    /// Both flags name a token.
    #[error("-token and -token-file do not fit each other: give only one")]
    TwoTokens,
    /// The token file is empty.
    #[error("Error loading token file: {0} is empty")]
    TokenEmpty(String),
    /// Flags for TLS come with an address without it.
    #[error("the flags for TLS need an address that begins with https://, and {0} has none")]
    NoTls(String),
    /// The operating system refused the resources for network IO.
    #[error("Error starting: {0}")]
    Runtime(io::Error),
}

impl Client {
    /// Creates a client with the settings of the flags and of the environment. Does not connect yet.
    pub fn new(target: &Target, terminal: &Terminal<'_>) -> Result<Self, TargetError> {
        let api = Self::api(target, terminal)?;
        if target.has_tls_flags() && !matches!(api.endpoint, Endpoint::Tls(_)) {
            return Err(TargetError::NoTls(api.endpoint.host().to_owned()));
        }
        Self::of(api)
    }

    pub fn of(api: ApiClient) -> Result<Self, TargetError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        Ok(Self { api, runtime: runtime.map_err(TargetError::Runtime)?, has_hidden: false.into() })
    }

    /// Like [`new`](Self::new), for requests that an agent answers itself. Fails if `-datacenter` is not the agent's.
    pub fn local(target: &Target, terminal: &Terminal<'_>) -> Result<Self, Failure> {
        let mut client = Self::new(target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        client.api.shared.retain(|it| it.0 != "dc");
        let Some(named) = target.datacenter.as_ref().filter(|it| !it.is_empty()) else {
            return Ok(client);
        };
        let own = client.own_datacenter().map_err(|error| {
            format!("Error! The agent's datacenter is unknown, so omit -datacenter: {error}")
        })?;
        if own == *named {
            return Ok(client);
        }
        Err(Failure::new(format!(
            "Error! This command is for the agent that it calls, which is in {own}. Instead of -datacenter, \
             name an agent of {named} with -http-addr"
        )))
    }

    /// The first request needs no server, and the second no permission.
    fn own_datacenter(&self) -> Result<String, RequestError> {
        let name = match self.get("/v1/agent/self", &[])?.json::<serde_json::Value>() {
            Ok(agent) => agent["Config"]["Datacenter"].as_str().map(str::to_owned),
            Err(_) => {
                let nearest_first: Vec<String> =
                    self.get("/v1/catalog/datacenters", &[])?.json()?;
                nearest_first.into_iter().next()
            }
        };
        Ok(name.unwrap_or_default())
    }

    /// Like [`new`](Self::new), for a caller that has a runtime.
    pub fn api(target: &Target, terminal: &Terminal<'_>) -> Result<ApiClient, TargetError> {
        let address = target.http_addr.as_deref().or_else(|| terminal.env("CONSUL_HTTP_ADDR"));
        let mut endpoint = Endpoint::parse(address.unwrap_or("127.0.0.1:8500"))?;
        if flag(terminal, "CONSUL_HTTP_SSL") == Some(true) {
            endpoint = endpoint.over_tls();
        }
        let (mut headers, state) = (Vec::new(), ClientState::new(terminal.hints.clone()));
        let token = token(target, terminal, &state)?;
        terminal.hints.set_has_token(token.is_some());
        headers.extend(token.map(|it| (TOKEN, it)));
        if let Some(auth) = terminal.env("CONSUL_HTTP_AUTH") {
            let auth = if auth.contains(':') { auth.to_owned() } else { format!("{auth}:") };
            headers.push(("Authorization", format!("Basic {}", json::base64(auth.as_bytes()))));
        }
        let mut shared = Vec::new();
        if let Some(datacenter) = &target.datacenter {
            shared.push(("dc", datacenter.clone()));
        }
        if target.stale {
            shared.push(("stale", String::new()));
        }
        let files = files(target, terminal);
        let paths = [&files.ca_file, &files.ca_path, &files.cert_file, &files.key_file]
            .into_iter()
            .flatten()
            .cloned()
            .collect();
        let connector =
            state.follow_connector(Reloaded::new(paths, move || Connector::new(&files))?);
        let tls = tls(target, terminal);
        Ok(ApiClient { endpoint, headers, shared, connector, tls, state })
    }

    /// Creates a client and checks that its agent answers. Also returns the name of the agent's node.
    pub fn connect(target: &Target, terminal: &Terminal<'_>) -> Result<(Self, String), Failure> {
        let (client, node) = Self::reach(target, terminal)?;
        Ok((client, node.map_err(|it| not_queried(&it))?))
    }

    /// Like [`connect`](Self::connect), for a command that works without `agent:read`, and so without the name.
    pub fn reach(
        target: &Target,
        terminal: &Terminal<'_>,
    ) -> Result<(Self, Result<String, RequestError>), Failure> {
        let client = Self::new(target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let agent = client.get("/v1/agent/self", &[]).and_then(Reply::json::<serde_json::Value>);
        match agent.map(|it| it["Config"]["NodeName"].as_str().unwrap_or_default().to_owned()) {
            Err(error) if !error.is_forbidden() => Err(not_queried(&error)),
            node => Ok((client, node)),
        }
    }

    /// Sends a GET request.
    pub fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Reply, RequestError> {
        self.request(&Method::GET, path, query, Bytes::new())
    }

    /// Like [`get`](Self::get), for an agent that may accept the connection and never answer.
    pub fn get_within(
        &self,
        wait: Duration,
        path: &str,
        query: &[(&str, &str)],
    ) -> Result<Reply, RequestError> {
        let request = self.api.request(&Method::GET, path, query, Bytes::new());
        block_on(&self.runtime, async { timeout(wait, request).await }).unwrap_or_else(|_| {
            let reason = format!("no answer within {} s", wait.as_secs());
            Err(RequestError::Transport { verb: "Get".to_owned(), url: path.to_owned(), reason })
        })
    }

    /// Sends a GET request that serves only a hint or a warning. All of those share a fraction of a second.
    /// `None`: the answer is unknown.
    pub fn get_for_hint(&self, path: &str, query: &[(&str, &str)]) -> Option<Reply> {
        let (hints, start) = (self.api.hints(), Instant::now());
        let reply = self.get_within(hints.lookup_time_left()?, path, query);
        hints.add_lookup_time(start.elapsed());
        reply.ok()
    }

    /// Sends a PUT request.
    pub fn put(
        &self,
        path: &str,
        query: &[(&str, &str)],
        body: impl Into<Bytes>,
    ) -> Result<Reply, RequestError> {
        self.request(&Method::PUT, path, query, body.into())
    }

    /// Sends a DELETE request.
    pub fn delete(&self, path: &str, query: &[(&str, &str)]) -> Result<Reply, RequestError> {
        self.request(&Method::DELETE, path, query, Bytes::new())
    }

    pub fn request(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<Reply, RequestError> {
        self.runtime.block_on(self.api.request(method, path, query, body))
    }
}

fn not_queried(error: &RequestError) -> Failure {
    format!("Error querying Consul agent: {error}").into()
}

/// Returns the files with the trusted authorities and the client's own certificate.
fn files(target: &Target, terminal: &Terminal<'_>) -> Files {
    let path = |flag: &Option<String>, name| {
        let named = flag.as_deref().or_else(|| terminal.env(name));
        named.filter(|it| !it.is_empty()).map(PathBuf::from)
    };
    Files {
        ca_file: path(&target.ca_file, "CONSUL_CACERT"),
        ca_path: path(&target.ca_path, "CONSUL_CAPATH"),
        cert_file: path(&target.client_cert, "CONSUL_CLIENT_CERT"),
        key_file: path(&target.client_key, "CONSUL_CLIENT_KEY"),
    }
}

/// Returns how to verify the agent's certificate.
fn tls(target: &Target, terminal: &Terminal<'_>) -> Tls {
    let name = target.tls_server_name.as_deref();
    let name = name.or_else(|| terminal.env("CONSUL_TLS_SERVER_NAME")).unwrap_or_default();
    Tls {
        skip_verify: flag(terminal, "CONSUL_HTTP_SSL_VERIFY") == Some(false),
        server_name: name.to_owned(),
    }
}

/// Returns the value of a boolean environment variable. `None` if it is unset or has another value.
fn flag(terminal: &Terminal<'_>, name: &str) -> Option<bool> {
    match terminal.env(name)?.to_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

fn token(
    target: &Target,
    terminal: &Terminal<'_>,
    state: &ClientState,
) -> Result<Option<String>, TargetError> {
    if let Some(token) = &target.token {
        if target.token_file.as_ref().is_some_and(|it| !it.is_empty()) {
            return Err(TargetError::TwoTokens);
        }
        return Ok(Some(token.clone()).filter(|it| !it.is_empty()));
    }
    let file = target.token_file.as_deref().or_else(|| terminal.env("CONSUL_HTTP_TOKEN_FILE"));
    let Some(path) = file else {
        return Ok(terminal.env("CONSUL_HTTP_TOKEN").map(str::to_owned));
    };
    let own = path.to_owned();
    Ok(Some(state.follow_token(Reloaded::new(vec![path.into()], move || read_token(&own))?).0))
}

fn read_token(path: &str) -> Result<Secret, TargetError> {
    let text = crate::text::read(path).map_err(|error| TargetError::TokenFile {
        path: path.to_owned(),
        reason: describe(&error),
    })?;
    match text.trim() {
        "" => Err(TargetError::TokenEmpty(path.to_owned())),
        token => Ok(Secret(token.to_owned())),
    }
}
