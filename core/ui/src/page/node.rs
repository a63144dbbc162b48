//! One node with its services and checks.

use maud::{Html, html};
use tribune_base::time::WallTime;

use super::nodes::{Agent, Role};
use crate::Page;
use crate::action::{Action, menu};
use crate::component::{copy, heading, live, milliseconds, section, time};
use crate::frame::{Frame, Section};
use crate::health::Health;
use crate::history::{Event, log};
use crate::link::{instance_anchor, segment};

/// One node.
#[derive(Clone, Debug)]
pub struct Node<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The name.
    pub name: &'a str,
    /// The id, if the node has an agent.
    pub id: Option<String>,
    /// The address.
    pub address: &'a str,
    /// The agent.
    pub agent: Agent<'a>,
    /// The worst health of all checks.
    pub health: Health,
    /// The services, the worst first.
    pub services: Vec<NodeService<'a>>,
    /// The checks of the node itself.
    pub checks: Vec<CheckRow<'a>>,
    /// The newest changes of its checks.
    pub history: Vec<Event<'a>>,
    /// The keys that sessions of the node have locked, each after the name of its holder.
    pub locks: Vec<(String, &'a [u8])>,
    /// The metadata.
    pub meta: Vec<(&'a str, &'a str)>,
}

/// A service of the node.
#[derive(Clone, Debug)]
pub struct NodeService<'a> {
    /// The name.
    pub name: &'a str,
    /// The id, which is unique on the node.
    pub id: &'a str,
    /// The port; zero if it has none.
    pub port: i64,
    /// The checks.
    pub checks: Vec<CheckRow<'a>>,
}

/// A check.
#[derive(Clone, Copy, Debug)]
pub struct CheckRow<'a> {
    /// The name, or else the id.
    pub name: &'a str,
    /// How it is checked: `http`, `ttl`, …, or empty.
    pub kind: &'a str,
    /// The health.
    pub health: Health,
    /// The output of the check. For maintenance, the reason that the operator gave.
    pub output: &'a str,
    /// When the status or the output last changed.
    pub changed: Option<WallTime>,
}

impl CheckRow<'_> {
    pub(crate) fn output(&self) -> Html {
        let output = self.output.trim();
        html! {
            @if self.health == Health::Maintenance { (output) }
            @else if !output.is_empty() { pre { code { (output) } } }
        }
    }
}

impl Page for Node<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        self.name
    }

    fn content(&self) -> Html {
        let breadcrumbs =
            html! { a href=(self.frame.links.section(Section::Nodes)) { "Nodes" } " /" };
        let title = html! { (self.health.symbol()) (self.name) };
        html! {
            (heading(&breadcrumbs, &title, &self.actions()))
            (self.frame.result())
            (self.facts())
            div.cols {
                div { (self.services()) (self.own_checks()) }
                div {
                    @if !self.locks.is_empty() { (section("locks", "Locks", &self.locks())) }
                    @if !self.meta.is_empty() {
                        section aria-labelledby="meta" {
                            h2 #meta { "Meta" }
                            dl.list {
                                @for (name, value) in &self.meta { dt { (name) } dd { (value) } }
                            }
                        }
                    }
                    (log("History", &self.history))
                }
            }
            (self.frame.terminal(&[
                self.frame.curl(&format!("/v1/health/node/{}", segment(self.name))),
                self.frame.cli("catalog services", &[("node", self.name)], &[]),
            ]))
        }
    }
}

impl Node<'_> {
    fn actions(&self) -> Html {
        let is_off = self.checks.iter().any(|it| it.health == Health::Maintenance);
        let maintenance = if is_off { Action::MaintenanceOff } else { Action::MaintenanceOn };
        let has_agent = self.agent.role != Role::External && !self.agent.has_failed;
        html! {
            (live())
            @if has_agent && self.frame.allows(maintenance, self.name) { (maintenance.button()) }
            (menu(&self.frame.buttons(&[Action::RemoveNode], self.name)))
        }
    }

    fn locks(&self) -> Html {
        html! {
            dl.list {
                @for (holder, key) in &self.locks {
                    dt { (holder) }
                    dd { a href=(self.frame.links.key(key)) { (String::from_utf8_lossy(key)) } }
                }
            }
        }
    }

    fn facts(&self) -> Html {
        html! {
            dl.facts {
                div { dt { "Address" } dd { code { (self.address) } " " (copy(self.address, "address")) } }
                div {
                    dt { "Agent" }
                    dd {
                        @if self.agent.has_failed { span.crit-ink { "failed" } " " }
                        (self.agent.role.word()) " " small { (self.agent.version) }
                    }
                }
                @if let Some(distance) = self.agent.distance {
                    div {
                        dt { "Round trip" }
                        dd { (milliseconds(distance)) " " small { "from " (self.frame.server) } }
                    }
                }
                @if let Some(id) = &self.id {
                    div { dt { "Id" } dd { code { (id[..8]) } " " (copy(id, "id")) } }
                }
            }
        }
    }

    fn services(&self) -> Html {
        html! {
            section aria-labelledby="services" {
                h2 #services { "Services" }
                @if self.services.is_empty() { p.soft { "No service runs here." } }
                @else {
                    table {
                        thead {
                            tr {
                                th { "Service" }
                                th { "Check" }
                                th.w2 { "Type" }
                                th.r { "Changed" }
                            }
                        }
                        @for service in &self.services { (self.service(service)) }
                    }
                }
            }
        }
    }

    fn service(&self, service: &NodeService<'_>) -> Html {
        let name = html! {
            a.name href=(self.frame.links.service(service.name)) { (service.name) }
            " " small { a href=(self.frame.links.instance(service.name, self.name, service.id)) { (service.id) } }
            @if service.port != 0 { " " small { ":" (service.port) } }
        };
        html! {
            tbody id=(instance_anchor(service.id)) {
                @for (n, check) in service.checks.iter().enumerate() {
                    tr {
                        td.fill { @if n == 0 { (name) } }
                        td { span.check { (check.health.symbol()) (check.name) } }
                        td.w2.soft { (check.kind) }
                        td.r.soft { (time(check.changed)) }
                    }
                    @if check.health != Health::Passing {
                        tr.why.w[check.health == Health::Warning] {
                            td.w2 {}
                            td colspan="3" { (check.output()) }
                        }
                    }
                }
                @if service.checks.is_empty() {
                    tr { td { (name) } td.soft colspan="3" { "without checks" } }
                }
            }
        }
    }

    fn own_checks(&self) -> Html {
        html! {
            @if !self.checks.is_empty() {
                section aria-labelledby="checks" {
                    h2 #checks { "Node checks" }
                    table {
                        thead.vh { tr { th { "Check" } th { "Output" } th { "Changed" } } }
                        @for check in &self.checks {
                            tbody {
                                tr {
                                    td { span.name { (check.health.symbol()) (check.name) } }
                                    td.soft.fill { (check.output) }
                                    td.r.soft { (time(check.changed)) }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}
