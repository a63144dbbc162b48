//! One instance of a service.

use maud::{Html, html};
use tribune_acl::Resource;

use super::node::CheckRow;
use super::service::{ACTIONS, Instance, SERVERS};
use crate::Page;
use crate::action::menu;
use crate::component::{copy, heading, live, section, time};
use crate::frame::{Frame, Section};
use crate::history::{Event, day, log};

/// One instance of a service.
#[derive(Clone, Debug)]
pub struct InstanceDetails<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The name of the service.
    pub service: &'a str,
    /// What the page of the service shows of it.
    pub instance: Instance<'a>,
    /// Its tags.
    pub tags: Vec<&'a str>,
    /// Its metadata.
    pub meta: Vec<(&'a str, &'a str)>,
    /// Its tagged addresses that differ from the main one.
    pub other_addresses: Vec<(&'a str, String)>,
    /// Its weight while it passes.
    pub passing_weight: i64,
    /// Its weight during a warning.
    pub warning_weight: i64,
    /// Its region. Empty: it is unknown.
    pub region: String,
    /// Its zone. Empty: it is unknown.
    pub zone: String,
    /// Its checks and those of its node, the worst first, each with what it examines.
    pub checks: Vec<(CheckRow<'a>, String)>,
    /// The newest changes of these checks.
    pub history: Vec<Event<'a>>,
}

impl Page for InstanceDetails<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        self.instance.id
    }

    fn content(&self) -> Html {
        let links = &self.frame.links;
        let breadcrumbs = html! {
            a href=(links.section(Section::Services)) { "Services" } " / "
            a href=(links.service(self.service)) { (self.service) } " /"
        };
        let title = html! { (self.instance.health.symbol()) (self.instance.id) };
        html! {
            (heading(&breadcrumbs, &title, &self.actions()))
            (self.frame.result())
            (self.facts())
            div.cols {
                div { (section("checks", "Checks", &self.checks())) (log("History", &self.history)) }
                (section("definition", "Definition", &self.definition()))
            }
            (self.frame.terminal(&[self.frame.cli("services show", &[], &[self.service])]))
        }
    }
}

impl InstanceDetails<'_> {
    fn actions(&self) -> Html {
        let links = ACTIONS.map(|it| it.link(it.label(), &[("object", &self.instance.object)]));
        html! {
            (live())
            @if self.service != SERVERS && self.frame.may_write(Resource::Service, self.service) { (menu(&links)) }
        }
    }

    fn facts(&self) -> Html {
        let Instance { address, node, .. } = &self.instance;
        html! {
            dl.facts {
                div { dt { "Address" } dd { code { (address) } " " (copy(address, "address")) } }
                div { dt { "Node" } dd { a href=(self.frame.links.node(node)) { (node) } } }
                div {
                    dt { "Zone" }
                    dd { @if self.zone.is_empty() { "none" } @else { (self.zone) } " " small { (self.region) } }
                }
                div {
                    dt { "Weight" }
                    dd { (self.passing_weight) " " small { "or " (self.warning_weight) " during a warning" } }
                }
                div.script { dt { "Last 24 hours" } dd { (day(&self.instance.day)) } }
            }
        }
    }

    fn checks(&self) -> Html {
        html! {
            @if self.checks.is_empty() { p.soft { "It has none, so it counts as passing." } }
            @else {
                table {
                    thead { tr { th { "Check" } th.w2 { "Type" } th.r { "Changed" } } }
                    @for (check, definition) in &self.checks {
                        tbody {
                            tr {
                                td.fill { span.check { (check.health.symbol()) (check.name) } " " small { (definition) } }
                                td.w2.soft { (check.kind) }
                                td.r.soft { (time(check.changed)) }
                            }
                            @if !check.output.trim().is_empty() { tr { td.output colspan="3" { (check.output()) } } }
                        }
                    }
                }
            }
        }
    }

    fn definition(&self) -> Html {
        html! {
            dl.list {
                dt { "Tags" }
                dd { @if self.tags.is_empty() { "none" } @for tag in &self.tags { span.tag { (tag) } " " } }
                dt { "Meta" }
                dd {
                    @if self.meta.is_empty() { "none" }
                    @for (name, value) in &self.meta { div { code { (name) "=" (value) } } }
                }
                @for (tag, address) in &self.other_addresses { dt { "Address " (tag) } dd { code { (address) } } }
            }
        }
    }
}
