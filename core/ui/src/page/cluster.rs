//! The servers of a datacenter, its agents, and the other datacenters.

use maud::{Markup, html};
use tribune_base::id::{Index, Term};
use tribune_base::time::{Duration, WallTime};

use crate::Page;
use crate::component::{live_every, milliseconds, note, terminal, time};
use crate::frame::Frame;
use crate::health::Health;
use crate::list::Counts;

/// The state of a cluster, as its leader sees it.
#[derive(Clone, Debug)]
pub struct Cluster<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// Whether all servers are healthy.
    pub is_healthy: bool,
    /// The number of voters.
    pub voters: usize,
    /// How many of them can fail without an outage.
    pub tolerance: usize,
    /// The servers.
    pub servers: Vec<Server<'a>>,
    /// The agents: those that are alive pass, and failed ones are critical.
    pub agents: Counts,
    /// The last leaders, the newest first.
    pub leaders: Vec<(WallTime, &'a str, Term)>,
}

/// A server of the cluster.
#[derive(Clone, Debug)]
pub struct Server<'a> {
    /// The name of its node, or else its address.
    pub name: &'a str,
    /// `leader`, `voter` or `non-voter`.
    pub role: &'static str,
    /// Whether it is healthy.
    pub is_healthy: bool,
    /// The last entry in its log.
    pub index: Index,
    /// The number of entries that it does not have yet.
    pub lag: u64,
    /// The time since its last message to the leader. `None`: it is the leader, or there was none.
    pub contact: Option<Duration>,
    /// The release.
    pub version: &'a str,
    /// Since when it is healthy or not.
    pub stable_since: WallTime,
}

impl Page for Cluster<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Cluster"
    }

    fn content(&self) -> Markup {
        html! {
            div.top { h1 { "Cluster " (self.frame.datacenter) } div.end { (live_every(2)) } }
            @if !self.frame.is_unconfirmed { (self.summary()) }
            section aria-labelledby="servers" { h2 #servers { "Servers" } (self.servers()) }
            div.cols.even {
                section aria-labelledby="pool" { h2 #pool { "Agents" } (self.agents()) }
                section aria-labelledby="datacenters" {
                    h2 #datacenters { "Datacenters" }
                    (self.datacenters())
                }
                @if !self.leaders.is_empty() {
                    section aria-labelledby="leaders" { h2 #leaders { "Leaders" } (self.leaders()) }
                }
            }
            (terminal(&[
                ("API", "curl localhost:8500/v1/operator/autopilot/state".to_owned()),
                ("Command", "tribune operator raft list-peers".to_owned()),
            ]))
        }
    }
}

impl Cluster<'_> {
    /// Whether the cluster survives the loss of a server.
    fn summary(&self) -> Markup {
        let class = match (self.is_healthy, self.tolerance) {
            (true, 1..) => "pass",
            (true, 0) => "warn",
            (false, _) => "crit",
        };
        let more = self.tolerance + 1;
        let text = html! {
            b { (if self.is_healthy { "Healthy. " } else { "A server is unhealthy. " }) }
            @if self.voters == 1 { "This is the only server. If it fails, nothing can be changed." }
            @else if self.tolerance == 0 { "If one more server fails, nothing can be changed." }
            @else { (self.tolerance) " of the " (self.voters) " servers can fail without an outage." }
            " To survive " (more) " failure" @if more != 1 { "s" } ", run " (2 * more + 1) " servers."
        };
        note(class, "status", &text)
    }

    fn servers(&self) -> Markup {
        html! {
            table {
                thead {
                    tr {
                        th { "Server" }
                        th { "Role" }
                        th { "Log index" }
                        th.w2 { "Lag" }
                        th.w2 { "Last contact" }
                        th.w3 { "Version" }
                        th.r { "Stable for" }
                    }
                }
                @for server in &self.servers { (self.server(server)) }
            }
        }
    }

    fn server(&self, server: &Server<'_>) -> Markup {
        let health = if server.is_healthy { Health::Passing } else { Health::Critical };
        html! {
            tbody {
                tr {
                    td {
                        a.name href=(self.frame.links.node(server.name)) {
                            (health.symbol()) (server.name)
                        }
                    }
                    td { span.tag.you[server.role == "leader"] { (server.role) } }
                    td.num { (server.index) }
                    td.w2.num.soft {
                        @if server.lag == 0 { "none" } @else { (server.lag) " entries" }
                    }
                    td.w2.num.soft { @if let Some(it) = server.contact { (milliseconds(it)) } }
                    td.w3.soft { (server.version) }
                    td.r.soft { (time(Some(server.stable_since))) }
                }
            }
        }
    }

    fn agents(&self) -> Markup {
        let [alive, failed] = [Health::Passing, Health::Critical].map(|it| self.agents.of(it));
        html! {
            div.members role="img" aria-label={ (alive) " alive, " (failed) " failed" } {
                @for _ in 0..failed.min(SQUARES_MAX) { i.c {} }
                @for _ in 0..alive.min(SQUARES_MAX - failed.min(SQUARES_MAX)) { i {} }
            }
            dl.list {
                dt { "Alive" } dd { (alive) }
                dt { "Failed" }
                dd {
                    @if failed == 0 { "none" } @else {
                        a.crit-ink href={ (self.frame.links.section(crate::Section::Nodes)) "?state=critical" } {
                            (failed)
                        }
                    }
                }
            }
        }
    }

    fn datacenters(&self) -> Markup {
        html! {
            dl.list {
                @for it in &self.frame.datacenters {
                    dt { a href=(self.frame.links.datacenter(it.name)) { (it.name) } }
                    dd { @if let Some(far) = it.distance { (milliseconds(far)) } @else { "here" } }
                }
            }
        }
    }

    fn leaders(&self) -> Markup {
        html! {
            ol.log {
                @for (at, name, term) in &self.leaders {
                    li {
                        (time(Some(*at)))
                        span.s.pass aria-hidden="true" {}
                        p { b { (name) } " in term " (term.0) }
                    }
                }
            }
        }
    }
}

/// The maximum number of agents in the picture.
const SQUARES_MAX: usize = 400;
