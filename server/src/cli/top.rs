//! `tribune top`

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde_json::Value;
use tribune_api::traffic::{self, CallerRow, Load, TargetRow, bytes_text, rate_text};
use tribune_client::command::keyboard::wait_for_quit;

use super::client::{Client, Reply};
use super::config::open;
use super::format::{Format, print_json};
use super::table;
use super::target::Target;
use super::terminal::{Failure, Terminal};
use crate::text::one_line;

/// Show the heaviest callers and targets of the last five seconds. In a terminal, it repeats until q or Ctrl-C
#[derive(Args, Debug)]
pub(crate) struct Top {
    /// Ask all agents of the datacenter.
    #[arg(long, conflicts_with = "node")]
    all: bool,
    /// Ask this agent. [default: the one at -http-addr]
    #[arg(long, value_name = "name")]
    node: Option<String>,
    /// What makes a row heavy.
    #[arg(long, value_name = "string", default_value = "requests")]
    sort: SortKey,
    /// The number of callers and of targets, at most 50.
    #[arg(long, value_name = "int", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=50))]
    limit: u8,
    /// Print once, also in a terminal. JSON is always printed once.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum SortKey {
    Requests,
    Bytes,
    Watches,
}

/// The descriptions of tokens, by accessor. A client agent does not know them.
#[derive(Default)]
struct TokenDescriptions {
    known: BTreeMap<String, String>,
    /// Whether a lookup has got no answer, so that further lookups would only take time.
    has_failed: bool,
}

impl Top {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if let Some(first) = self.args.first() {
            return Err(format!("Unexpected argument {first:?}. Name an agent with -node").into());
        }
        let (client, mut descriptions) =
            (open(&self.target, terminal)?, TokenDescriptions::default());
        let top = self.fetch(&client, &mut descriptions)?;
        if self.format.is_json() {
            print_json(&top, terminal);
            return Ok(());
        }
        let mut text = self.text(&top);
        if self.once || !terminal.tty.is_out {
            terminal.line(text);
            return Ok(());
        }
        while terminal.out.write_all(CLEAR_SCREEN).is_ok() {
            terminal.line(&text);
            if wait_for_quit(INTERVAL) {
                break;
            }
            // An agent under load may refuse a request, or restart.
            text = self.fetch(&client, &mut descriptions).map_or_else(|it| it, |it| self.text(&it));
        }
        Ok(())
    }

    fn fetch(
        &self,
        client: &Client,
        descriptions: &mut TokenDescriptions,
    ) -> Result<traffic::Top, String> {
        // Without a name, no agent of another datacenter is the obvious one.
        let is_survey = self.all || self.node.is_none() && self.target.datacenter.is_some();
        let reply = if is_survey {
            client.get("/v1/operator/top", &[])
        } else {
            client.get("/v1/agent/top", &[("agent", self.node.as_deref().unwrap_or_default())])
        };
        let top = reply.and_then(Reply::json::<traffic::Top>);
        let mut top = top.map_err(|error| format!("Error requesting the load: {error}"))?;
        self.keep_heaviest(&mut top.callers, |it| &it.load);
        self.keep_heaviest(&mut top.targets, |it| &it.load);
        for CallerRow { identity, .. } in top.callers.iter_mut().filter(|_| !is_survey) {
            if identity.description.is_empty() && !identity.accessor.is_empty() {
                identity.description = descriptions.get(client, &identity.accessor);
            }
        }
        Ok(top)
    }

    fn keep_heaviest<T>(&self, rows: &mut Vec<T>, load: fn(&T) -> &Load) {
        let weight = |row: &T| match self.sort {
            SortKey::Requests => load(row).requests_per_second,
            SortKey::Bytes => load(row).bytes_per_second,
            SortKey::Watches => load(row).watches as f64,
        };
        rows.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        rows.truncate(self.limit.into());
    }

    fn text(&self, top: &traffic::Top) -> String {
        let caller = |it: &CallerRow| {
            let or_dash =
                |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
            let (token, program) = (it.identity.token().unwrap_or_default(), &it.identity.program);
            let who = [
                or_dash(&it.node),
                it.address_text(),
                it.identity.by(),
                or_dash(&token),
                or_dash(program),
            ];
            cells(&it.load).into_iter().chain(who).collect()
        };
        let target =
            |it: &TargetRow| cells(&it.load).into_iter().chain([it.target.text()]).collect();
        let titles = |more: &[&'static str]| [&["Requests/s", "Bytes/s", "Watches"], more].concat();
        let [requests, bytes, watches] = cells(&top.total);
        let mut heading = format!("Requests/s: {requests}. Bytes/s: {bytes}. Watches: {watches}. ");
        heading += &match (top.coverage.agents, &*top.coverage.limited_by) {
            (1, node) if !node.is_empty() => format!("At {node}."),
            _ => top.coverage.agents_text(),
        };
        let callers = titles(&["Node", "Address", "By", "Token", "Program"]);
        let callers = table::titled(&callers, top.callers.iter().map(caller));
        let targets = table::titled(&titles(&["Target"]), top.targets.iter().map(target));
        format!("{}\n\n{callers}\n\n{targets}", one_line(&heading))
    }
}

fn cells(load: &Load) -> [String; 3] {
    [
        rate_text(load.requests_per_second),
        bytes_text(load.bytes_per_second),
        load.watches.to_string(),
    ]
}

impl TokenDescriptions {
    /// Empty if the token has none, or the user may not read it.
    fn get(&mut self, client: &Client, accessor: &str) -> String {
        if !self.has_failed && !self.known.contains_key(accessor) {
            let (path, query) = (format!("/v1/acl/token/{accessor}"), [("stale", "")]);
            let Ok(reply) = client.get_within(LOOKUP_MAX, &path, &query) else {
                self.has_failed = true;
                return String::new();
            };
            let token: Value = reply.json().unwrap_or_default();
            let description = token["Description"].as_str().unwrap_or_default();
            self.known.insert(accessor.to_owned(), description.to_owned());
        }
        self.known.get(accessor).cloned().unwrap_or_default()
    }
}

const INTERVAL: Duration = Duration::from_secs(2);

/// The command is needed most while the servers are slow.
const LOOKUP_MAX: Duration = Duration::from_secs(1);

/// Moves the cursor to the top, and erases all below it (ECMA-48).
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[J";
