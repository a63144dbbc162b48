//! Asks all datacenters for their place in the federation, through one agent.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tokio::time::timeout;
use tribune_api::federation::{ANY_OPEN, Report, Status};

use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// A client for several datacenters.
pub(super) struct Survey {
    pub(super) client: Client,
    /// The datacenters, that of the agent first.
    pub(super) names: Vec<String>,
    /// Those that have not answered the last time. They hold the next round up only briefly.
    silent: BTreeSet<String>,
    /// Whether the command is about all datacenters.
    is_of_all: bool,
}

impl Survey {
    /// For a command that reads. `-datacenter` selects one.
    pub(super) fn for_reading(target: &Target, terminal: &Terminal<'_>) -> Result<Self, Failure> {
        let mut client = Client::new(target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        client.api.shared.retain(|it| it.0 != "dc");
        match &target.datacenter {
            Some(name) if !name.is_empty() => Ok(Self {
                client,
                names: vec![name.clone()],
                silent: BTreeSet::new(),
                is_of_all: false,
            }),
            Some(_) | None => Self::of_all(client),
        }
    }

    /// For a command that changes the federation. It must not decide by an old state.
    pub(super) fn for_changing(target: &Target, terminal: &Terminal<'_>) -> Result<Self, Failure> {
        if target.stale {
            return Err(Failure::new(
                "Error! This command needs the leaders' answers, so omit -stale",
            ));
        }
        Self::of_all(Client::local(target, terminal)?)
    }

    pub(super) fn of_all(client: Client) -> Result<Self, Failure> {
        let names = client.get("/v1/catalog/datacenters", &[]).and_then(Reply::json);
        let names = names.map_err(|error| format!("Error listing the datacenters: {error}"))?;
        Ok(Self { client, names, silent: BTreeSet::new(), is_of_all: true })
    }

    /// The reports of all datacenters. Fails if the first one refuses the token. Another one may have tokens of its own.
    pub(super) fn ask(&mut self) -> Result<Vec<Report>, Failure> {
        let answers: Vec<_> = thread::scope(|scope| {
            let this = &*self;
            let threads: Vec<_> =
                this.names.iter().map(|it| scope.spawn(move || this.status(it))).collect();
            threads.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
        });
        if let Some(Err(error)) = answers.first()
            && (error.is_forbidden() || matches!(error, RequestError::Status { status: 404, .. }))
        {
            return Err(Failure::new(format!(
                "Error reading the status of {}: {error}",
                self.names[0]
            )));
        }
        self.client.api.hints().clear();
        let mut reports = Vec::new();
        self.silent.clear();
        for (name, answer) in self.names.iter().zip(answers) {
            if answer.is_err() {
                self.silent.insert(name.clone());
            }
            reports.push(Report { datacenter: name.clone(), status: answer.map_err(reason) });
        }
        if self.is_of_all {
            add_absent_primaries(&mut reports);
        }
        Ok(reports)
    }

    fn status(&self, name: &str) -> Result<Status, RequestError> {
        let (path, query) = ("/v1/federation/status", [("dc", name)]);
        let wait = if self.silent.contains(name) { RETRY_MAX } else { WAIT_MAX };
        let request = self.client.api.request(&Method::GET, path, &query, Bytes::new());
        let Ok(reply) = self.client.runtime.block_on(async { timeout(wait, request).await }) else {
            return Err(RequestError::Status { status: 504, body: "no answer in time".to_owned() });
        };
        reply.and_then(Reply::json)
    }

    /// Sends a request that changes something.
    pub(super) fn change(
        &self,
        method: &Method,
        path: &str,
        query: &[(&str, &str)],
        body: Bytes,
    ) -> Result<(), RequestError> {
        self.client.request(method, path, query, body)?.json::<serde_json::Value>().map(drop)
    }
}

/// A server that has restarted does not know a datacenter that is down. The record names those that were the primary.
fn add_absent_primaries(reports: &mut Vec<Report>) {
    let answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let primaries: BTreeSet<_> = answers.flat_map(|it| it.relatives.clone()).collect();
    for datacenter in primaries {
        if datacenter != ANY_OPEN && reports.iter().all(|it| it.datacenter != datacenter) {
            let status = Err("it is not in the WAN pool".to_owned());
            reports.push(Report { datacenter, status });
        }
    }
}

/// The status of the agent's own datacenter.
pub(super) fn own(reports: &[Report]) -> Result<&Status, Failure> {
    let first =
        reports.first().ok_or_else(|| Failure::new("Error! The agent knows no datacenter"))?;
    let name = &first.datacenter;
    first.status.as_ref().map_err(|it| Failure::new(format!("Error! {name} does not answer: {it}")))
}

/// The primary of the highest epoch in the federation of `own`.
pub(super) fn primary<'a>(own: &'a Status, reports: &'a [Report]) -> &'a str {
    let answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let newer = answers.filter(|it| it.is_related(own) && own.epoch < it.epoch);
    &newer.max_by_key(|it| it.epoch).unwrap_or(own).primary
}

/// Why a request has failed, without its status code.
pub(crate) fn reason(error: RequestError) -> String {
    match error {
        RequestError::Status { status: 404, .. } => "its release has no federation".to_owned(),
        RequestError::Status { body, .. } => body.trim_end().to_owned(),
        RequestError::Transport { .. } | RequestError::Body(_) => error.to_string(),
    }
}

/// A datacenter without a leader fails sooner.
const WAIT_MAX: Duration = Duration::from_secs(12);
const RETRY_MAX: Duration = Duration::from_secs(1);
