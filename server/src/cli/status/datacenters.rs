//! The rows of `tribune status -all`, one for each datacenter.
//!
//! A datacenter is critical if it does not answer, has no leader, or has a primary that was rebuilt. A secondary that has
//! never copied is at least a warning. One that refuses the token, or shows it less than the agent's datacenter does, is
//! unknown. That does not change the exit code if it belongs to another federation.

use std::process::ExitCode;
use std::thread;

use serde::Deserialize;
use serde_json::{Value, json};
use tribune_api::federation;

use super::{Summary, ask_servers, get, is_outage};
use crate::cli::client::{Client, RequestError};
use crate::cli::datacenter::{ABSENT, absent_members, reason};
use crate::cli::terminal::Terminal;

/// How a datacenter is. The greatest one sets the exit code, so a known problem counts more than an unknown state.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum State {
    Ok,
    Unknown,
    Warning,
    Critical,
}

/// What one datacenter has answered.
pub(super) struct Row {
    datacenter: String,
    state: State,
    /// Whether it announces another federation, so that it is likely to have other tokens.
    is_unrelated: bool,
    /// Its worst problem, or why that is unknown.
    headline: String,
    /// `None`: that is unknown.
    has_leader: Option<bool>,
    leader: Option<String>,
    /// `None`: it runs 0.4.0, refuses the token, or does not answer.
    place: Option<federation::Status>,
}

/// Asks all datacenters at once. `own` is the status of the agent's own one. There are no rows if it is the only one.
pub(super) fn ask(client: &Client, own: &Summary, terminal: &mut Terminal<'_>) -> Vec<Row> {
    let names = get(client, "/v1/catalog/datacenters", &[]);
    let names = names.map(|it| Vec::<String>::deserialize(it).unwrap_or_default());
    let names = names.unwrap_or_else(|error| {
        terminal.note(format!("Warning: the other datacenters are unknown: {error}"));
        Vec::new()
    });
    // The agent's own datacenter is the first one.
    let [first, others @ ..] = &names[..] else { return Vec::new() };
    let mut rows = thread::scope(|scope| {
        let ask = |name| scope.spawn(move || Row::of_other(client, name, own));
        let threads: Vec<_> = others.iter().map(String::as_str).map(ask).collect();
        let mut rows = vec![Row::of_summary(first, own).with_place(client)];
        rows.extend(threads.into_iter().map(|it| it.join().expect("a request does not panic")));
        rows
    });
    client.api.hints().clear();
    compare(&mut rows, &names);
    if rows.len() == 1 {
        return Vec::new();
    }
    rows.sort_by(|a, b| a.datacenter.cmp(&b.datacenter));
    rows
}

/// Adds what the datacenters say about each other. `names` are those of the rows, of which the agent's own is the first.
fn compare(rows: &mut Vec<Row>, names: &[String]) {
    let Some(own) = rows[0].place.clone() else { return };
    let places: Vec<_> = rows.iter().filter_map(|it| it.place.clone()).collect();
    for name in absent_members(&own, &places, names) {
        rows.push(Row::new(&name, State::Critical, format!("It does not answer: {ABSENT}")));
    }
    for row in rows {
        row.is_unrelated = own.unrelated.contains(&row.datacenter);
        if let Some(place) = &row.place
            && places.iter().any(|it| place.has_rebuilt_primary(it))
        {
            let problem = federation::rebuilt_text(&place.primary);
            row.state = State::Critical;
            row.headline = format!("{problem}. Run `tribune datacenter promote -force`.");
        }
    }
}

pub(super) fn print(rows: &[Row], terminal: &mut Terminal<'_>) {
    if !rows.is_empty() {
        let titles = ["Datacenter", "Status", "Role", "Epoch", "Leader", "Lag", "Worst problem"];
        terminal.line("");
        terminal.table(&titles, rows.iter().map(Row::cells));
    }
}

impl State {
    pub(super) fn of(summary: &Summary) -> Self {
        match &*summary.severity {
            "ok" => Self::Ok,
            "warning" => Self::Warning,
            _ => Self::Critical,
        }
    }

    pub(super) fn exit_code(self) -> ExitCode {
        ExitCode::from(match self {
            Self::Ok => 0,
            Self::Warning => 1,
            Self::Critical => 2,
            Self::Unknown => 3,
        })
    }

    const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl Row {
    /// Its state for the exit code.
    pub(super) fn counted_state(&self) -> State {
        if self.is_unrelated && self.state == State::Unknown { State::Ok } else { self.state }
    }

    fn of_other(client: &Client, name: &str, own: &Summary) -> Self {
        let summary = match ask_servers(client, &[("dc", name)]).map(Summary::deserialize) {
            Ok(Ok(summary)) => summary,
            Ok(Err(error)) => {
                return Self::new(name, State::Unknown, format!("Unexpected response: {error}"));
            }
            Err(error) => return Self::of_error(name, error),
        };
        let mut row = Self::of_summary(name, &summary);
        // A local token stays in its datacenter, so the others answer as they would without a token.
        if row.state == State::Ok && own.complete && !summary.complete {
            row.state = State::Unknown;
            row.headline = "It shows only a part of its status to this token.".to_owned();
        }
        row.with_place(client)
    }

    fn new(name: &str, state: State, headline: String) -> Self {
        let datacenter = name.to_owned();
        let (has_leader, leader, place) = (None, None, None);
        Self { datacenter, state, is_unrelated: false, headline, has_leader, leader, place }
    }

    fn of_summary(name: &str, summary: &Summary) -> Self {
        let servers = summary.servers.as_ref();
        Self {
            has_leader: servers.map(|it| it.leader.is_some()),
            leader: servers.and_then(|it| it.leader.clone()),
            ..Self::new(name, State::of(summary), summary.headline.clone())
        }
    }

    fn of_error(name: &str, error: RequestError) -> Self {
        if is_outage(&error) || matches!(error, RequestError::Transport { .. }) {
            Self::new(name, State::Critical, format!("It does not answer: {}", reason(error)))
        } else {
            Self::new(name, State::Unknown, format!("It refuses the request: {}", reason(error)))
        }
    }

    fn with_place(mut self, client: &Client) -> Self {
        let mut query = vec![("dc", self.datacenter.as_str())];
        // A request for the leader would wait for an election.
        if self.has_leader != Some(true) {
            query.push(("stale", ""));
        }
        let answer = get(client, "/v1/federation/status", &query).ok();
        self.place = answer.and_then(|it| federation::Status::deserialize(it).ok());
        if let Some(problem) = self.place.as_ref().and_then(federation::Status::missing_copy)
            && self.state < State::Warning
        {
            (self.state, self.headline) = (State::Warning, problem);
        }
        self
    }

    fn cells(&self) -> Vec<String> {
        let place = self.place.as_ref();
        let cells = [
            Some(self.datacenter.clone()),
            Some(self.state.name().to_owned()),
            place.map(federation::Status::role_and_standing),
            place.map(|it| it.epoch.to_string()),
            self.has_leader.map(|_| self.leader.as_deref().unwrap_or("none").to_owned()),
            place.map(federation::Status::lag),
            Some(self.headline.clone()),
        ];
        cells.map(|it| it.unwrap_or_else(|| "unknown".to_owned())).into()
    }

    pub(super) fn json(&self) -> Value {
        json!({
            "Datacenter": self.datacenter,
            "Severity": self.state.name(),
            "Headline": self.headline,
            "HasLeader": self.has_leader,
            "Leader": self.leader,
            "Federation": self.place,
        })
    }
}
