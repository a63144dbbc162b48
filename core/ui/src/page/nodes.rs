//! The list of nodes.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::time::{Duration, WallTime};

use crate::Page;
use crate::action::{Action, checkbox};
use crate::component::{Problem, copy, live, milliseconds, problems, time};
use crate::frame::Frame;
use crate::health::Health;
use crate::link::segment;
use crate::list::{Counts, List, Order, invalid_filter};

/// The list of nodes.
#[derive(Clone, Debug)]
pub struct Nodes<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// Which nodes are shown.
    pub list: &'a List,
    /// Why the filter is invalid. All nodes are shown then.
    pub invalid_filter: Option<String>,
    /// The nodes that match the filter, also those on other pages.
    pub counts: Counts,
    /// The nodes on this page.
    pub rows: Vec<NodeRow<'a>>,
}

/// A node in the list.
#[derive(Clone, Debug)]
pub struct NodeRow<'a> {
    /// The name.
    pub name: &'a str,
    /// The address.
    pub address: &'a str,
    /// The agent.
    pub agent: Agent<'a>,
    /// The health of its own checks. A failing service does not make its node critical.
    pub health: Health,
    /// The checks of the node and its services.
    pub checks: Counts,
    /// The failing checks, the worst first.
    pub problems: Vec<Problem<'a>>,
    /// When a check last changed.
    pub changed: Option<WallTime>,
}

/// The agent on a node.
#[derive(Clone, Copy, Debug)]
pub struct Agent<'a> {
    /// Its kind.
    pub role: Role,
    /// Whether it does not answer.
    pub has_failed: bool,
    /// Its release; empty if it is unknown.
    pub version: &'a str,
    /// The round-trip time from the server that renders the page.
    pub distance: Option<Duration>,
}

/// The kind of agent on a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Role {
    /// A server.
    Server,
    /// A client agent.
    Client,
    /// No agent: another program has registered the node.
    External,
}

impl Role {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Client => "client",
            Self::External => "no agent",
        }
    }
}

impl Page for Nodes<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Nodes"
    }

    fn content(&self) -> Html {
        let total = self.list.total(self.counts);
        html! {
            div.top { h1 { "Nodes" } div.end { (live()) } }
            (self.frame.result())
            (self.list.controls(self.counts, "nodes", "Name, address or expression"))
            @if let Some(why) = &self.invalid_filter { (invalid_filter(why)) }
            @if self.rows.is_empty() && *self.list == List::default() {
                (self.frame.empty(self.list.no_match("nodes")))
            } @else if self.rows.is_empty() {
                (self.list.no_match("nodes"))
            } @else {
                table {
                    thead {
                        tr {
                            th.select { span.vh { "Select" } }
                            (self.list.column("Node", Order::Name))
                            (self.list.column("Checks", Order::Size))
                            th.w2 { "Address" }
                            th.w2 { "Agent" }
                            th.w3 { "Version" }
                            th.w2.r { "Round trip" }
                            th.r { "Changed" }
                        }
                    }
                    @for row in &self.rows { (self.row(row)) }
                }
                @let names = Vec::from_iter(self.rows.iter().map(|it| it.name));
                (self.frame.selection(&[Action::MaintenanceOn, Action::MaintenanceOff, Action::RemoveNode], &names))
                (self.list.pager(total, "node"))
            }
            @if !self.list.is_filtered() {
                (self.frame.terminal(&[
                    self.frame.curl("/v1/catalog/nodes"),
                    self.frame.cli("catalog nodes", &[], &[]),
                ]))
            }
        }
    }
}

impl Nodes<'_> {
    fn row(&self, row: &NodeRow<'_>) -> Html {
        html! {
            tbody id={ "n-" (segment(row.name)) } data-state=(row.health.class()) {
                tr {
                    td { @if self.frame.may_write(Resource::Node, row.name) { (checkbox(row.name, row.name)) } }
                    td {
                        a.name href=(self.frame.links.node(row.name)) { (row.health.symbol()) (row.name) }
                    }
                    td { (row.checks.bars()) }
                    td.w2 { code { (row.address) } " " (copy(row.address, "address")) }
                    td.w2.soft {
                        span.tag[row.agent.role == Role::Server] { (row.agent.role.word()) }
                        @if row.agent.has_failed { ", " span.crit-ink { "failed" } }
                    }
                    td.w3.soft { (row.agent.version) }
                    td.w2.r.soft { @if let Some(it) = row.agent.distance { (milliseconds(it)) } }
                    td.r.soft { (time(row.changed)) }
                }
                (problems(&row.problems, 8))
            }
        }
    }
}
