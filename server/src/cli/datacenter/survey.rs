//! Asks all datacenters for their place in the federation, through one agent.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use tribune_api::error::Error;
use tribune_api::federation::{Report, Status};

use crate::cli::client::{Client, Reply, RequestError};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// A client for several datacenters.
pub(super) struct Survey {
    pub(super) client: Client,
    /// The datacenters, that of the agent first. Once they have been asked, also the members that the WAN pool lacks.
    pub(super) names: Vec<String>,
    /// The reports that the last round has left out: those without a status, from other federations.
    pub(super) unrelated: Vec<Report>,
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
                unrelated: Vec::new(),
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
        Ok(Self { client, names, unrelated: Vec::new(), silent: BTreeSet::new(), is_of_all: true })
    }

    /// The reports of all datacenters that are not retired. Fails if the first one refuses the token. Another one may have
    /// tokens of its own.
    pub(super) fn ask(&mut self) -> Result<Vec<Report>, Failure> {
        let answers: Vec<_> = thread::scope(|scope| {
            let this = &*self;
            let threads: Vec<_> =
                this.names.iter().map(|it| scope.spawn(move || this.status(it))).collect();
            threads.into_iter().map(|it| it.join().expect("a request does not panic")).collect()
        });
        match answers.first() {
            Some(Err(RequestError::Status { status: 404, .. })) => {
                self.client.api.hints().clear();
                return Err(Failure::new(format!(
                    "Error! The release of the agent, or of the servers of {}, lacks this command. Name an upgraded server \
                     with -http-addr",
                    self.names[0]
                )));
            }
            Some(Err(error)) if error.is_forbidden() => {
                let name = &self.names[0];
                return Err(Failure::new(format!("Error reading the status of {name}: {error}")));
            }
            Some(_) | None => self.client.api.hints().clear(),
        }
        let mut reports = Vec::new();
        self.silent.clear();
        for (name, answer) in self.names.iter().zip(answers) {
            if answer.is_err() {
                self.silent.insert(name.clone());
            }
            reports.push(Report { datacenter: name.clone(), status: answer.map_err(reason) });
        }
        if self.is_of_all {
            self.follow_members(&mut reports);
        }
        Ok(reports)
    }

    /// Corrects the list of the WAN pool by that of the record.
    fn follow_members(&mut self, reports: &mut Vec<Report>) {
        let answers: Vec<_> = reports.iter().filter_map(|it| it.status.clone().ok()).collect();
        // Without a leader, the agent's datacenter has no status.
        let Some(own) = answers.first() else { return };
        for datacenter in absent_members(own, &answers, &self.names) {
            // It may have been reinstated since the command began.
            let status = self.status(&datacenter).map_err(reason);
            self.client.api.hints().clear();
            self.names.push(datacenter.clone());
            reports.push(Report { datacenter, status });
        }
        let first = &self.names[0];
        reports.retain(|it| it.datacenter == *first || !own.retired.contains(&it.datacenter));
        let is_unrelated = |it: &mut Report| {
            own.datacenter == *first && it.status.is_err() && own.unrelated.contains(&it.datacenter)
        };
        self.unrelated = reports.extract_if(.., is_unrelated).collect();
    }

    fn status(&self, name: &str) -> Result<Status, RequestError> {
        let wait = if self.silent.contains(name) { RETRY_MAX } else { WAIT_MAX };
        self.client.get_within(wait, "/v1/federation/status", &[("dc", name)]).and_then(Reply::json)
    }

    /// Whether any server of a datacenter answers, also without a leader or with a refusal.
    pub(super) fn runs(&self, name: &str) -> bool {
        let reply = self.client.get_within(WAIT_MAX, "/v1/status/leader", &[("dc", name)]);
        self.client.api.hints().clear();
        reply.is_ok_and(|it| it.status < 500)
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

/// The members of the federation of `own` that are not among the `known` datacenters, by all that have answered.
pub(crate) fn absent_members(
    own: &Status,
    answers: &[Status],
    known: &[String],
) -> BTreeSet<String> {
    let related = answers.iter().filter(|it| it.is_related(own));
    related.flat_map(|it| it.absent(known)).filter(|it| !own.retired.contains(it)).collect()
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
        RequestError::Status { body, .. }
            if body.trim_end() == Error::NoPathToDatacenter.to_string() =>
        {
            ABSENT.to_owned()
        }
        RequestError::Status { body, .. } => body.trim_end().to_owned(),
        RequestError::Transport { .. } | RequestError::Body(_) => error.to_string(),
    }
}

/// Why a member does not answer after a server has forgotten it.
pub(crate) const ABSENT: &str = "the datacenter is not in the WAN pool";

/// A datacenter without a leader fails sooner.
const WAIT_MAX: Duration = Duration::from_secs(12);
const RETRY_MAX: Duration = Duration::from_secs(1);
