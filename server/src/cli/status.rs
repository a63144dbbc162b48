//! `tribune status`

mod datacenters;

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_base::text::shell_word;
use tribune_client::command::colour::Colour;

use self::datacenters::{Row, State};
use super::client::{Client, Reply, RequestError};
use super::config::open;
use super::format::{Format, print_json};
use super::target::Target;
use super::terminal::{Failure, Terminal};
use super::{age, counted, table};

/// Say whether all is well. Exits with 0 if it is, 1 for a warning, 2 if it is critical, and 3 if that is unknown
#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Print all problems, with their advice, and a row for each datacenter.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Summary {
    severity: String,
    headline: String,
    problems: Vec<Line>,
    omitted_problems: usize,
    facts: Vec<Line>,
    keys: Vec<ChangedKey>,
    /// Whether the token may see everything.
    complete: bool,
    /// `None`: the token may not see them.
    servers: Option<Servers>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Servers {
    leader: Option<String>,
}

/// A problem or a fact.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Line {
    #[serde(alias = "Severity")]
    name: String,
    #[serde(alias = "Problem")]
    text: String,
    advice: String,
    command: String,
    argument: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ChangedKey {
    key: String,
    time: Option<String>,
    deleted: bool,
}

impl Status {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<ExitCode, Failure> {
        let unknown = |message: String| Failure { code: 3, ..Failure::new(message) };
        if let Some(first) = self.args.first() {
            return Err(unknown(format!(
                "Unexpected argument {first:?}. Use `tribune services show NAME`"
            )));
        }
        let client = open(&self.target, terminal).map_err(unknown)?;
        let mut answer = self
            .fetch(&client)
            .map_err(|error| unknown(format!("Error requesting the status: {error}")))?;
        let summary = Summary::deserialize(&answer)
            .map_err(|it| unknown(format!("Unexpected response: {it}")))?;
        // Without a server, the agent reaches no other datacenter either.
        let asks_all = self.all && self.target.datacenter.is_none() && answer["Datacenter"] != "";
        let rows =
            if asks_all { datacenters::ask(&client, &summary, terminal) } else { Vec::new() };
        if self.format.is_json() {
            if !rows.is_empty() {
                answer["Datacenters"] = rows.iter().map(Row::json).collect();
            }
            print_json(&answer, terminal);
        } else {
            self.print(&summary, terminal);
            datacenters::print(&rows, terminal);
        }
        let states = rows.iter().map(Row::counted_state);
        Ok(states.fold(State::of(&summary), State::max).exit_code())
    }

    /// Asks the servers, or else the agent.
    fn fetch(&self, client: &Client) -> Result<Value, RequestError> {
        match ask_servers(client, &[]) {
            Err(error) if is_outage(&error) && self.target.datacenter.is_none() => {
                Ok(outage(client, &error))
            }
            answer => answer,
        }
    }

    fn print(&self, summary: &Summary, terminal: &mut Terminal<'_>) {
        if summary.severity == "ok" {
            terminal.coloured_item(
                Some(Colour::Green),
                &format!("{:INDENT$}{}", "OK", summary.headline),
            );
        }
        let shown = summary.problems.len().min(if self.all { usize::MAX } else { PROBLEMS_MAX });
        for problem in &summary.problems[..shown] {
            let line = format!("{:INDENT$}{}", problem.name.to_uppercase(), problem.text);
            terminal.coloured_item(Colour::of_health(&problem.name), &line);
            if self.all && !problem.advice.is_empty() {
                terminal.item(format!("{:INDENT$}{}", "", problem.advice));
            }
            terminal.item(format!("{:INDENT$}{}", "", self.command(problem)));
        }
        let others = summary.problems.len() - shown + summary.omitted_problems;
        if others != 0 {
            let hint = if self.all { "" } else { ", which -all prints" };
            terminal.item(format!("{:INDENT$}{}{hint}", "", counted(others, "further problem")));
        }
        if !summary.facts.is_empty() {
            terminal.line("");
            let row = |it: &Line| vec![format!("{:8}", it.name), it.text.clone(), self.command(it)];
            terminal.line(table::columns(summary.facts.iter().map(row)));
        }
        if !summary.keys.is_empty() {
            terminal.line("\nLatest changes of keys");
            let row = |it: &ChangedKey| {
                let time = it
                    .time
                    .as_deref()
                    .and_then(age)
                    .map_or_else(|| "earlier".to_owned(), |it| it + " ago");
                vec![
                    format!("  {time}"),
                    (if it.deleted { "deleted" } else { "written" }).to_owned(),
                    it.key.clone(),
                ]
            };
            terminal.line(table::columns(summary.keys.iter().map(row)));
        }
    }

    /// The command with the details of a line.
    fn command(&self, Line { command, argument, .. }: &Line) -> String {
        // An agent knows only the members of its own datacenter.
        let is_local = self.target.datacenter.is_some() && command.starts_with("members");
        let mut text = format!("tribune {}", if is_local { "catalog nodes" } else { command });
        text.extend(
            self.target.datacenter.as_deref().map(|it| format!(" -datacenter={}", shell_word(it))),
        );
        if argument.starts_with('-') {
            text += " --";
        }
        if argument.is_empty() { text } else { format!("{text} {}", shell_word(argument)) }
    }
}

/// Asks the leader, or else any server. `query` may name another datacenter.
fn ask_servers(client: &Client, query: &[(&str, &str)]) -> Result<Value, RequestError> {
    let path = "/v1/operator/status";
    // A request for the leader would wait for an election.
    let has_leader = match get(client, "/v1/status/leader", query) {
        Err(error) if !is_outage(&error) && !error.is_forbidden() => return Err(error),
        // The endpoint may be blocked.
        leader => leader.map_or_else(|it| it.is_forbidden(), |it| it != ""),
    };
    if has_leader {
        match get(client, path, query) {
            Err(error) if is_outage(&error) => {}
            answer => return answer,
        }
    }
    get(client, path, &[query, &[("stale", "")]].concat())
}

const fn is_outage(error: &RequestError) -> bool {
    matches!(error, RequestError::Status { status: 500.., .. })
}

fn get(client: &Client, path: &str, query: &[(&str, &str)]) -> Result<Value, RequestError> {
    client.get_within(WAIT_MAX, path, query).and_then(Reply::json)
}

/// The status if no server has given one. The agent's own diagnosis says why, if the token may read it.
fn outage(client: &Client, error: &RequestError) -> Value {
    let diagnosis = get(client, "/v1/operator/diagnose", &[]);
    client.api.hints().clear();
    let mut problems =
        diagnosis.ok().and_then(|it| it["Findings"].as_array().cloned()).unwrap_or_default();
    if problems.first().is_none_or(|it| it["Severity"] != "critical") {
        let problem = format!("No server answers: {error}");
        let finding = json!({ "Severity": "critical", "Kind": "no_servers", "Subject": "", "Problem": problem, "Advice": "" });
        problems.insert(0, finding);
    }
    for problem in &mut problems {
        (problem["Command"], problem["Argument"]) = (json!("operator diagnose"), json!(""));
    }
    json!({
        "Datacenter": "", "Time": tribune_io::clock::wall().to_string(),
        "Severity": "critical", "Headline": problems[0]["Problem"], "Complete": false,
        "Problems": problems, "OmittedProblems": 0, "Facts": [],
        "Servers": null, "Services": null, "Nodes": null, "Backup": null, "Quota": null, "Keys": [],
    })
}

/// The width of the first column.
const INDENT: usize = 10;

/// With these, the status fits on a screen.
const PROBLEMS_MAX: usize = 5;

/// A frozen agent accepts connections and never answers. One that waits for a leader gives up sooner.
const WAIT_MAX: Duration = Duration::from_secs(12);
