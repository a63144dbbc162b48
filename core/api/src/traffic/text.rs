//! The words for callers, targets and numbers, which commands, pages and findings share.

use tribune_acl::Permissions;
use tribune_base::time::Instant;
use tribune_state::Snapshot;

use super::Traffic;
use super::answer::{CallerIdentity, CallerRow, ConsumerRow, Consumers, Load, TargetName, Viewer};
use super::counter::{Counts, MINUTE};
use super::report::{Client, Protocol};
use super::target::TargetKind;
use crate::memory::CONNECTION_LEN;

impl Traffic {
    /// A sentence about the caller that has taken the most memory in the last minute, by an estimate.
    pub fn heaviest_caller(&self, now: Instant) -> Option<String> {
        let cost = |it: &Counts| it.bytes + it.requests + it.watches * CONNECTION_LEN as u64;
        let callers = self.own.callers.entries().chain(self.forwarded.callers.entries());
        // DNS takes nothing from the memory budget.
        let callers = callers.filter(|it| it.key.protocol != Protocol::Dns);
        let callers = callers.map(|it| (&it.key, it.counter.minute(now)));
        let (client, counts) =
            callers.max_by_key(|it| cost(&it.1)).filter(|it| cost(&it.1) != 0)?;
        Some(format!(
            "In the last minute, its heaviest caller ({}) has made {} requests with {}, and {} are open.",
            client.text(),
            counts.requests,
            bytes_text(counts.bytes as f64),
            counts.watches
        ))
    }
}

impl Client {
    fn text(&self) -> String {
        // Without a state, the token has no description. Not each reader of a finding may see that.
        let viewer = Viewer { permissions: &Permissions::ALL, state: &Snapshot::default() };
        let row = viewer.caller(self, Load::of(Counts::default(), MINUTE));
        let mut parts = vec![row.address_text(), row.identity.by()];
        parts.extend(Some(row.node).filter(|it| !it.is_empty()).map(|it| format!("at {it}")));
        parts.extend(row.identity.token());
        parts.extend(Some(row.identity.program).filter(|it| !it.is_empty()));
        parts.join(", ")
    }
}

impl CallerIdentity {
    /// Names the token. `None`: the requests have none.
    pub fn token(&self) -> Option<String> {
        if !self.has_token {
            None
        } else if !self.description.is_empty() {
            Some(format!("token \"{}\"", self.description))
        } else if !self.accessor.is_empty() {
            Some(format!("token {}", self.accessor))
        } else {
            Some("an unconfirmed token".to_owned())
        }
    }

    /// Says how the requests arrive.
    pub fn by(&self) -> String {
        let protocol = match self.protocol {
            Protocol::Dns => "DNS",
            Protocol::Http => "HTTP",
            Protocol::Xds => "xDS",
        };
        let origin = if self.other_datacenter { " from another datacenter" } else { "" };
        format!("{protocol}{origin}")
    }
}

impl CallerRow {
    /// The address, or a word for its absence.
    pub fn address_text(&self) -> String {
        self.address.map_or_else(|| NO_ADDRESS.to_owned(), |it| it.to_string())
    }
}

impl ConsumerRow {
    /// Names the token, or else the address.
    pub fn caller(&self) -> String {
        let address =
            || self.addresses.first().map_or_else(|| NO_ADDRESS.into(), |it| it.to_string());
        self.identity.token().unwrap_or_else(address)
    }

    /// Names the first nodes, and counts the others.
    pub fn nodes_text(&self) -> String {
        let named = &self.nodes[..self.nodes.len().min(2)];
        match (named.join(", "), self.node_count.saturating_sub(named.len())) {
            (names, 0) => names,
            (names, 1) if names.is_empty() => "1 node".to_owned(),
            (names, others) if names.is_empty() => format!("{others} nodes"),
            (names, others) => format!("{names} and {others} more"),
        }
    }

    /// Names what the consumers ask for.
    pub fn reads_text(&self) -> String {
        self.reads.iter().map(TargetName::text).collect::<Vec<_>>().join(", ")
    }

    /// The rate of requests, and the number of open ones.
    pub fn rate_text(&self) -> String {
        let rate = format!("{}/s", rate_text(self.load.requests_per_second));
        match self.load.watches {
            0 => rate,
            1 => format!("{rate}, 1 watch"),
            count => format!("{rate}, {count} watches"),
        }
    }

    /// When the last request came.
    pub fn last_text(&self) -> String {
        match self.idle_seconds {
            0..2 => "now".to_owned(),
            seconds => format!("{} ago", period_text(seconds)),
        }
    }
}

impl TargetName {
    /// Describes the target.
    pub fn text(&self) -> String {
        use TargetKind::{Datacenter, Endpoint, Folder, FolderWrite, Prefix, Query, Service};
        let name = self.name.as_deref().map(|it| match it.floor_char_boundary(SHOWN_LEN_MAX) {
            end if end < it.len() => format!("{}…", &it[..end]),
            _ => it.to_owned(),
        });
        match (self.kind, name.as_deref()) {
            (Service, None) => "hidden services".to_owned(),
            (Query, None) => "hidden queries".to_owned(),
            (Folder | Prefix, None) => "hidden keys".to_owned(),
            (FolderWrite, None) => "writes to hidden keys".to_owned(),
            (Datacenter | Endpoint, None) => "hidden".to_owned(),
            (Service, Some("")) => "all services".to_owned(),
            (Service, Some(name)) => format!("service {name}"),
            (Query, Some(name)) => format!("query {name}"),
            (Folder, Some("")) => "keys outside folders".to_owned(),
            (Folder, Some(name)) => format!("keys in {name}"),
            (Prefix, Some("")) => "all keys".to_owned(),
            (Prefix, Some(name)) => format!("all keys {name}*"),
            (FolderWrite, Some("")) => "writes outside folders".to_owned(),
            (FolderWrite, Some(name)) => format!("writes in {name}"),
            (Datacenter, Some(name)) => format!("datacenter {name}"),
            (Endpoint, Some(name)) => name.to_owned(),
        }
    }
}

impl Consumers {
    /// Whether the list may lack consumers of the time that it covers.
    pub const fn is_incomplete(&self) -> bool {
        self.coverage.answered < self.coverage.agents || self.coverage.truncated
    }

    /// Says what the list is worth, in whole sentences. An empty list is never "no consumers" without a condition.
    pub fn summary(&self) -> String {
        let (coverage, time) = (&self.coverage, period_text(self.coverage.complete_seconds));
        let mut text = match (self.consumers.is_empty(), self.is_incomplete()) {
            (true, true) => {
                "Unknown: the answers have no consumer, but they are incomplete. ".into()
            }
            (true, false) => format!("No consumer in the last {time}. "),
            (false, _) => String::new(),
        };
        text += &coverage.agents_text();
        if coverage.answered != 0 {
            let agent =
                Some(&*coverage.limited_by).filter(|it| !it.is_empty()).unwrap_or("an agent");
            text += &format!(
                " The answers cover the last {time}, because {agent} remembers nothing earlier."
            );
        }
        text
    }
}

impl super::Coverage {
    /// Says which agents have answered, and when, in whole sentences.
    pub fn agents_text(&self) -> String {
        let mut text = format!("{} of {} agents answered", self.answered, self.agents);
        if 5 <= self.age_seconds {
            text += &format!(", {} ago", period_text(self.age_seconds));
        }
        text.push('.');
        let mut names = Vec::new();
        for it in self.missing.iter().take(NAMES_MAX) {
            let node = if it.node.is_empty() { "a hidden node" } else { &it.node };
            names.push(format!("{node} ({})", it.reason));
        }
        match self.agents.saturating_sub(self.answered + names.len()) {
            _ if names.is_empty() => {}
            0 => text += &format!(" Missing: {}.", names.join(", ")),
            others => text += &format!(" Missing: {} and {others} more.", names.join(", ")),
        }
        if self.truncated {
            text += " There are too many rows to list all.";
        }
        text
    }
}

/// A time, rounded down: `90 s`, `3 h`, `30 days`.
pub fn period_text(seconds: u64) -> String {
    tribune_ui::period(tribune_base::time::Duration::from_secs(seconds))
}

/// A rate with few digits: `0.02`, `1.5`, `31`.
pub fn rate_text(rate: f64) -> String {
    let digits = match rate {
        0.0 | 9.95.. => 0,
        ..0.95 => 2,
        _ => 1,
    };
    format!("{rate:.digits$}")
}

/// A number of bytes: `183 B`, `1.1 kB`.
pub fn bytes_text(bytes: f64) -> String {
    tribune_ui::bytes(bytes as usize)
}

/// Stands for a client at a Unix socket, and for an agent itself.
const NO_ADDRESS: &str = "local";

const NAMES_MAX: usize = 8;

/// A longer name would make all rows of a table too wide.
const SHOWN_LEN_MAX: usize = 80;
