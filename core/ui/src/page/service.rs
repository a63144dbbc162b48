//! One service with its instances.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::time::WallTime;

use super::consumers;
use super::node::CheckRow;
use crate::Page;
use crate::action::{Action, checkbox, menu};
use crate::component::{ago, copy, heading, live, shortened, time};
use crate::frame::{Frame, Section};
use crate::health::Health;
use crate::history::{Event, Period, day, log};
use crate::link::segment;
use crate::list::{Counts, List, invalid_filter};
use crate::shell::{ShellCommand, dig};

/// One service.
#[derive(Clone, Debug)]
pub struct Service<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The name.
    pub name: &'a str,
    /// The tags of all instances.
    pub tags: Vec<&'a str>,
    /// All instances, also those on other pages.
    pub counts: Counts,
    /// The instances that match the filter of the list.
    pub matching: Counts,
    /// Why the filter is invalid. All instances are shown then.
    pub invalid_filter: Option<String>,
    /// The versions of the instances, with the number of instances and of those that do not pass.
    pub versions: Vec<(&'a str, usize, usize)>,
    /// The number of the page.
    pub list: &'a List,
    /// The instances on this page, the worst first.
    pub instances: Vec<Instance<'a>>,
    /// One for each of these instances.
    pub placements: Vec<Placement>,
    /// The newest changes of its checks.
    pub history: Vec<Event<'a>>,
    /// Metadata that all instances have.
    pub meta: Vec<(&'a str, &'a str)>,
    /// Prepared queries for the service.
    pub queries: Vec<&'a str>,
    /// The folder `config/NAME/`, if it exists.
    pub config: Option<String>,
    /// The DNS domain.
    pub domain: &'a str,
    /// The URL of the service's dashboard.
    pub dashboard: Option<String>,
    /// The ports of the instances.
    pub ports: Vec<i64>,
    /// The weights of passing instances and of those with a warning, if all have the same.
    pub weights: Option<(i64, i64)>,
}

/// Which share of the traffic an instance gets.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    /// Empty: it has none.
    pub zone: String,
    /// `None`: all instances have the same.
    pub weight: Option<i64>,
}

/// The columns that only some services have.
#[derive(Clone, Copy)]
struct OptionalColumns {
    has_zones: bool,
    has_weights: bool,
}

/// An instance of the service.
#[derive(Clone, Debug)]
pub struct Instance<'a> {
    /// The id, which is unique on its node.
    pub id: &'a str,
    /// The name of the node.
    pub node: &'a str,
    /// What identifies the instance in a form.
    pub object: String,
    /// The address with the port.
    pub address: String,
    /// The worst health of its checks.
    pub health: Health,
    /// The number of its checks, including those of the node.
    pub checks: usize,
    /// The checks that do not pass.
    pub failing: Vec<CheckRow<'a>>,
    /// The version in its metadata.
    pub version: Option<&'a str>,
    /// When it was not passing, as far as the history goes back.
    pub day: Vec<Period>,
    /// When a check last changed.
    pub changed: Option<WallTime>,
}

impl Page for Service<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        self.name
    }

    fn content(&self) -> Html {
        let breadcrumbs =
            html! { a href=(self.frame.links.section(Section::Services)) { "Services" } " /" };
        let title =
            html! { (self.counts.of_service().symbol()) (self.name) (self.counts.service_label()) };
        let columns = OptionalColumns {
            has_zones: self.placements.iter().any(|it| !it.zone.is_empty()),
            has_weights: self.placements.iter().any(|it| it.weight.is_some()),
        };
        html! {
            (heading(&breadcrumbs, &title, &self.actions()))
            (self.frame.result())
            (self.facts())
            @if FILTER_MIN <= self.counts.total() || self.list.is_filtered() {
                (self.list.controls(self.matching, "instances", "Id, node, address, zone, tag or expression"))
            }
            @if let Some(why) = &self.invalid_filter { (invalid_filter(why)) }
            table {
                thead {
                    tr {
                        th.select { span.vh { "Select" } }
                        th { "Instance" }
                        th { "Node" }
                        th.w2 { "Address" }
                        th.w2 { "Checks" }
                        @if columns.has_zones { th.w3 { "Zone" } }
                        @if columns.has_weights { th.w3 { "Weight" } }
                        @if self.has_versions() { th.w3 { "Version" } }
                        th.w2.script width="20%" { "Last 24 hours" }
                        th.r { "Changed" }
                    }
                }
                @for (instance, placement) in self.instances.iter().zip(&self.placements) {
                    (self.row(instance, columns, placement))
                }
            }
            (self.frame.selection(&ACTIONS, &[self.name]))
            (self.list.pager(self.list.total(self.matching), "instance"))
            (consumers::in_page(&self.frame))
            div.cols { div { (log("History", &self.history)) } (self.definition()) }
            (self.frame.terminal(&self.commands()))
        }
    }
}

impl Service<'_> {
    fn actions(&self) -> Html {
        let for_all = |it: Action| it.link(&format!("{}: all", it.label()), &[("all", "1")]);
        html! {
            (live())
            @if let Some(url) = &self.dashboard { a.button href=(url) { "Dashboard" } }
            @if self.is_changeable() { (menu(&ACTIONS.map(for_all))) }
        }
    }

    fn is_changeable(&self) -> bool {
        self.name != SERVERS && self.frame.may_write(Resource::Service, self.name)
    }

    /// `None`: the name is not one label.
    fn dns(&self) -> Option<String> {
        let name = || format!("{}.service.{}.{}", self.name, self.frame.datacenter, self.domain);
        tribune_base::text::is_dns_label(self.name).then(name)
    }

    fn commands(&self) -> Vec<ShellCommand> {
        let mut all = vec![self.frame.curl(&format!("/v1/health/service/{}", segment(self.name)))];
        all.extend(self.dns().as_deref().map(dig));
        all.push(self.frame.cli("services show", &[], &[self.name]));
        all
    }

    fn has_versions(&self) -> bool {
        !self.versions.is_empty()
    }

    fn facts(&self) -> Html {
        let dns = self.dns();
        html! {
            dl.facts {
                div {
                    dt { "Healthy" }
                    dd {
                        (self.counts.of(Health::Passing)) " of " (self.counts.total()) " "
                        small { "instances" }
                    }
                }
                @for health in [Health::Critical, Health::Warning] {
                    @if self.counts.of(health) != 0 {
                        div {
                            dt { (if health == Health::Critical { "Critical" } else { "Warning" }) }
                            dd class={ (health.class()) "-ink" } { (self.counts.of(health)) }
                        }
                    }
                }
                @if 1 < self.versions.len() {
                    div {
                        dt { "Versions" }
                        dd {
                            @for (n, (version, count, failing)) in self.versions.iter().enumerate() {
                                @if n != 0 { ", " }
                                (version) " "
                                small { "×" (count) @if *failing != 0 { ", " (failing) " unhealthy" } }
                            }
                        }
                    }
                }
                @if !self.tags.is_empty() {
                    div { dt { "Tags" } dd { @for tag in &self.tags { span.tag { (tag) } " " } } }
                }
                div {
                    dt { "DNS" }
                    @if let Some(dns) = dns { dd { code { (dns) } " " (copy(&dns, "name")) } }
                    @else { dd { "None, because the name has a dot, a space, a character outside ASCII, or more than 63 bytes" } }
                }
            }
        }
    }

    fn row(
        &self,
        instance: &Instance<'_>,
        optional: OptionalColumns,
        placement: &Placement,
    ) -> Html {
        let links = &self.frame.links;
        let node = links.node(instance.node);
        let name = format!("{} on {}", instance.id, instance.node);
        let shown = instance.failing.len().min(FAILING_MAX);
        let columns = 6 + [self.has_versions(), optional.has_zones, optional.has_weights]
            .map(usize::from)
            .iter()
            .sum::<usize>();
        // The newest version, if it differs from that of most instances.
        let is_rare = self.versions.first().is_some_and(|it| Some(it.0) != instance.version);
        html! {
            tbody id={ "i-" (instance.object) }
                data-state=(instance.health.class()) {
                tr {
                    td { @if self.is_changeable() { (checkbox(&instance.object, &name)) } }
                    td {
                        a.name href=(links.instance(self.name, instance.node, instance.id)) {
                            (instance.health.symbol()) (instance.id)
                        }
                    }
                    td { a href=(node) { (instance.node) } }
                    td.w2 { code { (instance.address) } " " (copy(&instance.address, "address")) }
                    td.w2 {
                        @if instance.failing.is_empty() { (instance.checks) " pass" }
                        @else { (instance.failing.len()) " of " (instance.checks) " not passing" }
                    }
                    @if optional.has_zones { td.w3.soft { (placement.zone) } }
                    @if let Some(weight) = placement.weight { td.w3.soft { (weight) } }
                    @if self.has_versions() {
                        td.w3.soft {
                            @if is_rare { b.warn-ink { (instance.version.unwrap_or_default()) } }
                            @else { (instance.version.unwrap_or_default()) }
                        }
                    }
                    td.w2.script { (day(&instance.day)) }
                    td.r.soft { (time(instance.changed)) }
                }
                @for check in &instance.failing[..shown] {
                    tr.why.w[check.health == Health::Warning] {
                        td {}
                        td colspan=(columns) {
                            (check.name) @if check.health == Health::Starting { " has no result yet" }
                            @if let Some(at) = check.changed { " · began " (ago(at)) }
                            " " (CheckRow { output: shortened(check.output, shown), ..*check }.output())
                        }
                    }
                }
            }
        }
    }

    fn definition(&self) -> Html {
        let ports: Vec<_> = self.ports.iter().map(i64::to_string).collect();
        html! {
            section aria-labelledby="definition" {
                h2 #definition { "Definition" }
                dl.list {
                    dt { "Ports" }
                    dd { @if ports.is_empty() { "none" } @else { (ports.join(", ")) } }
                    @if let Some((passing, warning)) = self.weights {
                        dt { "DNS weight" }
                        dd { (passing) ", or " (warning) " during a warning" }
                    }
                    @if !self.meta.is_empty() {
                        dt { "Meta" }
                        dd { @for (name, value) in &self.meta { code { (name) "=" (value) } " " } }
                    }
                    @if !self.queries.is_empty() {
                        dt { "Prepared queries" }
                        dd { (self.queries.join(", ")) }
                    }
                    @if let Some(folder) = &self.config {
                        dt { "Keys" }
                        @let link = self.frame.links.key(folder.as_bytes());
                        dd { a href=(link) { (folder) } ", " a href={ (link) "?history" } { "their changes" } }
                    }
                }
            }
        }
    }
}

/// Fewer instances need no filter.
const FILTER_MIN: usize = 10;

/// The failing checks that are shown for an instance. Its own page has all.
const FAILING_MAX: usize = 10;

/// The service of the servers themselves, which the leader registers.
pub(super) const SERVERS: &str = "consul";

pub(super) const ACTIONS: [Action; 3] =
    [Action::MaintenanceOn, Action::MaintenanceOff, Action::Deregister];
