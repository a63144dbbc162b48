//! The servers of a datacenter, its agents, and the other datacenters.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::id::{Index, Term};
use tribune_base::time::{Duration, WallTime};

use super::datacenters;
use crate::Page;
use crate::action::{Action, menu};
use crate::component::{ago, live_every, milliseconds, note, section, time};
use crate::frame::{Frame, Section};
use crate::health::Health;
use crate::history::{Event, log};
use crate::link::segment;
use crate::shell::ShellCommand;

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
    /// The findings of the last diagnosis.
    pub problems: Vec<Finding<'a>>,
    /// The log of the leader.
    pub log: RaftLog,
    /// The gossip pool.
    pub agents: Agents,
    /// The last leaders, the newest first.
    pub leaders: Vec<Leader<'a>>,
    /// The last changes of the pool, the newest first.
    pub members: Vec<Event<'a>>,
    /// The prefixes of keys that are copied from another datacenter.
    pub replication: Vec<Replication<'a>>,
}

/// A finding of a diagnosis.
#[derive(Clone, Copy, Debug)]
pub struct Finding<'a> {
    /// Whether requests fail, or will fail soon.
    pub is_critical: bool,
    /// What is wrong.
    pub text: &'a str,
    /// What the operator can do.
    pub advice: &'a str,
}

/// The Raft log of a server.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct RaftLog {
    /// The current term.
    pub term: Term,
    /// The oldest entry that the log still has.
    pub first: Index,
    /// The last committed entry.
    pub commit: Index,
    /// The last entry in the newest snapshot. Zero: there is no snapshot.
    pub snapshot: Index,
}

/// The number of agents in the gossip pool by their status.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The words are those of `tribune members`.
pub struct Agents {
    pub alive: usize,
    pub failed: usize,
    pub left: usize,
    pub is_encrypted: bool,
}

/// The beginning of a server's leadership.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The words are those of Raft.
pub struct Leader<'a> {
    pub at: WallTime,
    pub name: &'a str,
    pub term: Term,
    /// The previous leader's failure or departure at about that time.
    pub cause: Option<Event<'a>>,
}

/// The replication of a prefix.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The fields are those of `/v1/operator/kv/replication`.
pub struct Replication<'a> {
    pub source: &'a str,
    pub prefix: &'a str,
    pub keys: usize,
    pub lag: Duration,
    pub last_error: &'a str,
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
    /// How long its disk takes to make a write durable, if that is known.
    pub flush: Option<Duration>,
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

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Cluster " (self.frame.datacenter) } div.end { (self.actions()) } }
            (self.frame.result())
            @if self.frame.is_unconfirmed { (self.quorum()) } @else { (self.summary()) }
            @if !self.problems.is_empty() { (section("problems", "Problems", &self.problems())) }
            (section("servers", "Servers", &self.servers()))
            div.cols.even {
                (section("log", "Raft log", &self.log()))
                (section("pool", "Gossip pool", &self.agents()))
                div {
                    @if !self.leaders.is_empty() { (section("leaders", "Leader history", &self.leaders())) }
                    (section("datacenters", "Datacenters", &datacenters::table(&self.frame, false)))
                    @if !self.replication.is_empty() {
                        (section("replication", "Replicated keys", &self.replication()))
                    }
                }
                (log("Member history", &self.members))
            }
            (self.frame.terminal(&self.commands()))
        }
    }
}

impl Cluster<'_> {
    fn commands(&self) -> [ShellCommand; 3] {
        let frame = &self.frame;
        let diagnosis =
            ShellCommand { label: "Diagnosis", ..frame.cli("operator diagnose", &[], &[]) };
        // Only a leader knows the state of autopilot.
        let path = if frame.is_unconfirmed { "raft/configuration" } else { "autopilot/state" };
        [
            frame.curl(&format!("/v1/operator/{path}")),
            frame.cli("operator raft list-peers", &[], &[]),
            diagnosis,
        ]
    }

    fn actions(&self) -> Html {
        let actions = [Action::Transfer, Action::Autopilot, Action::RemoveServer];
        let name = segment(self.frame.datacenter);
        html! {
            (live_every(2))
            @if self.frame.may_write(Resource::Acl, "") {
                a.button href=(self.frame.links.snapshot()) download={ (name) ".snap" } { "Download backup" }
            }
            (menu(&self.frame.buttons(&actions, "")))
        }
    }

    /// What an election needs.
    fn quorum(&self) -> Html {
        html! { p { "An election needs " (self.voters / 2 + 1) " of the " (self.voters) " voters." } }
    }

    /// Whether the cluster survives the loss of a server.
    fn summary(&self) -> Html {
        let class = match (self.is_healthy, self.tolerance) {
            (true, 1..) => "pass",
            (true, 0) | (false, _) => "warn",
        };
        let more = self.tolerance + 1;
        let text = html! {
            @if !self.is_healthy { b { "A server is unhealthy. " } }
            @else if self.problems.is_empty() { b { "Healthy. " } }
            @if self.voters == 1 { "This is the only server. If it fails, nothing can be changed." }
            @else if self.tolerance == 0 {
                "The cluster does not survive the loss of one more server: nothing could be changed then."
            }
            @else { (self.tolerance) " of the " (self.voters) " servers can fail without an outage." }
            @if self.is_healthy {
                " To survive " (more) " failure" @if more != 1 { "s" } ", run " (2 * more + 1) " servers."
            }
        };
        note(class, "status", &text)
    }

    fn problems(&self) -> Html {
        html! {
            @for it in &self.problems {
                @let class = if it.is_critical { "crit" } else { "warn" };
                (note(class, "note", &html! { b { (it.text) } " " (it.advice) }))
            }
        }
    }

    fn servers(&self) -> Html {
        html! {
            table {
                thead {
                    tr {
                        th { "Server" }
                        th { "Role" }
                        th { "Log index" }
                        th.w2 { "Lag" }
                        th.w2 { "Last contact" }
                        th.w2 { "Disk flush" }
                        th.w3 { "Version" }
                        th.r { "Unchanged for" }
                    }
                }
                @for server in &self.servers { (self.server(server)) }
            }
        }
    }

    fn server(&self, server: &Server<'_>) -> Html {
        // Only a leader knows the logs of other servers.
        let is_known = !self.frame.is_unconfirmed || server.name == self.frame.server;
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
                    td.num { @if is_known { (server.index) } }
                    td.w2.num.soft {
                        @if is_known { @if server.lag == 0 { "none" } @else { (server.lag) " entries" } }
                    }
                    td.w2.num.soft { @if let Some(it) = server.contact { (milliseconds(it)) } }
                    td.w2.num.soft { @if let Some(it) = server.flush { (milliseconds(it)) } }
                    td.w3.soft { (server.version) }
                    td.r.soft { @if !self.frame.is_unconfirmed { (time(Some(server.stable_since))) } }
                }
            }
        }
    }

    fn log(&self) -> Html {
        let RaftLog { term, first, commit, snapshot } = self.log;
        html! {
            dl.list {
                dt { "Committed" } dd { (commit) " " span.soft { "in term " (term.0) } }
                dt { "Compacted up to" } dd { @if snapshot == Index(0) { "not yet" } @else { (snapshot) } }
                dt { "Oldest entry" } dd { (first) }
            }
        }
    }

    fn agents(&self) -> Html {
        let Agents { alive, failed, left, is_encrypted } = self.agents;
        let squares = [(Some("c"), failed), (None, alive), (Some("n"), left)];
        let squares =
            squares.into_iter().flat_map(|(class, count)| std::iter::repeat_n(class, count));
        html! {
            div.members aria-hidden="true" { @for class in squares.take(SQUARES_MAX) { i class=[class] {} } }
            dl.list {
                dt { "Agents" }
                dd {
                    (alive) " alive"
                    @if failed != 0 {
                        ", " a.crit-ink href=(self.frame.links.section(Section::Nodes)) { (failed) " failed" }
                    }
                    @if left != 0 { ", " (left) " left" }
                }
                dt { "Encryption" } dd { (if is_encrypted { "on" } else { "off" }) }
            }
        }
    }

    fn leaders(&self) -> Html {
        html! {
            ol.log {
                @for it in &self.leaders {
                    li {
                        (ago(it.at))
                        span.s.pass aria-hidden="true" {}
                        p {
                            b { (it.name) } " in term " (it.term.0)
                            @if let Some(cause) = it.cause {
                                " " span.soft { (cause.place) " " (cause.check) " at that time" }
                            }
                        }
                    }
                }
            }
        }
    }

    fn replication(&self) -> Html {
        html! {
            dl.list {
                @for it in &self.replication {
                    dt { code { (it.prefix) } " from " (it.source) }
                    dd {
                        (it.keys) " keys, "
                        @if it.lag.is_zero() { "no known lag" } @else { (milliseconds(it.lag)) " behind" }
                        @if !it.last_error.is_empty() { p.soft { "Last error: " (it.last_error) } }
                    }
                }
            }
        }
    }
}

/// The maximum number of agents in the picture.
const SQUARES_MAX: usize = 400;
