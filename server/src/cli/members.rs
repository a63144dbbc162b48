//! `tribune members`

use std::collections::BTreeMap;

use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use tribune_base::json;

use super::client::Client;
use super::format::{Format, print_json};
use super::pattern;
use super::target::Target;
use super::terminal::{Failure, Terminal};

/// List the members of a gossip pool
#[derive(Args, Debug)]
pub(crate) struct Members {
    /// Also show all tags of each member.
    #[arg(long)]
    detailed: bool,
    /// Only members that match this expression.
    #[arg(long, value_name = "filter")]
    filter: Option<String>,
    /// Only members of this segment.
    #[arg(long, default_value = "_all", value_name = "name")]
    segment: String,
    /// Only members whose status (alive, leaving, left, failed) matches this regular expression.
    #[arg(long, default_value = ".*", value_name = "regexp")]
    status: String,
    /// Show the WAN pool: the servers of all datacenters.
    #[arg(long)]
    wan: bool,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Member {
    name: String,
    addr: String,
    port: u16,
    #[serde(default, deserialize_with = "json::null_is_empty")]
    tags: BTreeMap<String, String>,
    status: u8,
}

impl Members {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let status = pattern::compile(&self.status)
            .map_err(|error| format!("Failed to compile status regexp: {error}"))?;
        let client = Client::local(&self.target, terminal)?;
        let mut query = vec![("segment", self.segment.as_str())];
        query.extend(self.filter.as_deref().map(|it| ("filter", it)));
        if self.wan {
            query.push(("wan", "1"));
        }
        let members = client.get("/v1/agent/members", &query).and_then(|it| it.json());
        // A client agent has no WAN pool.
        let members: Option<Vec<Member>> =
            members.map_err(|error| format!("Error retrieving members: {error}"))?;
        let mut members = members.unwrap_or_default();
        members.retain(|it| status.is_match(it.status()));
        members.sort_by(|a, b| (a.segment(), &a.name).cmp(&(b.segment(), &b.name)));
        if self.format.is_json() {
            print_json(&Vec::from_iter(members.iter().map(Member::to_json)), terminal);
        } else if members.is_empty() {
            // The original prints no titles either.
        } else if self.detailed {
            let titles = ["Node", "Address", "Status", "Tags"];
            terminal.table(&titles, members.iter().map(Member::detailed));
        } else {
            terminal.table(HEADING, members.iter().map(Member::brief));
        }
        if members.is_empty() { Err(Failure::silent(2)) } else { Ok(()) }
    }
}

impl Member {
    fn to_json(&self) -> Value {
        json!({
            "Name": self.name, "Addr": self.addr, "Port": self.port,
            "Status": self.status(), "Type": self.role(), "Tags": self.tags,
        })
    }

    fn role(&self) -> &'static str {
        match self.tag("role") {
            "consul" => "server",
            "node" => "client",
            _ => "unknown",
        }
    }

    fn brief(&self) -> Vec<String> {
        // `1.8.7:c9322c3a` is a version and a revision.
        let build =
            self.tags.get("tribune_build").map_or_else(|| self.tag("build"), String::as_str);
        let build = build.split(':').next().unwrap_or_default();
        let [address, status] = [self.address(), self.status().to_owned()];
        let rest = [self.role(), build, self.tag("vsn"), self.tag("dc"), self.segment()];
        [self.name.clone(), address, status].into_iter().chain(rest.map(str::to_owned)).collect()
    }

    fn detailed(&self) -> Vec<String> {
        let tags: Vec<_> = self
            .tags
            .iter()
            .map(|(name, value)| match name.as_str() {
                "segment" => format!("segment={}", self.segment()),
                _ => format!("{name}={value}"),
            })
            .collect();
        vec![self.name.clone(), self.address(), self.status().to_owned(), tags.join(",")]
    }

    fn address(&self) -> String {
        if self.addr.contains(':') {
            return format!("[{}]:{}", self.addr, self.port);
        }
        format!("{}:{}", self.addr, self.port)
    }

    /// Servers are in all segments. Members without a segment are in the default one.
    fn segment(&self) -> &str {
        match (self.tag("role"), self.tag("segment")) {
            ("consul", _) => "<all>",
            (_, "") => "<default>",
            (_, segment) => segment,
        }
    }

    fn status(&self) -> &'static str {
        match self.status {
            0 => "none",
            1 => "alive",
            2 => "leaving",
            3 => "left",
            4 => "failed",
            _ => "unknown",
        }
    }

    fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }
}

const HEADING: &[&str] =
    &["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Segment"];
