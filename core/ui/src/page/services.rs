//! The list of services.

use maud::{Html, html};
use tribune_base::time::WallTime;

use crate::Page;
use crate::component::{PROBLEMS_MAX, Problem, live, problems, time};
use crate::frame::Frame;
use crate::health::Health;
use crate::history::{Period, day};
use crate::link::segment;
use crate::list::{Counts, List, Order, invalid_filter};

/// The list of services.
#[derive(Clone, Debug)]
pub struct Services<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// Which services are shown.
    pub list: &'a List,
    /// Why the filter is invalid. All services are shown then.
    pub invalid_filter: Option<String>,
    /// Whether the datacenter has any service.
    pub has_services: bool,
    /// The services that match the filter, also those on other pages.
    pub counts: Counts,
    /// The services on this page.
    pub rows: Vec<ServiceRow<'a>>,
}

/// A service in the list.
#[derive(Clone, Debug)]
pub struct ServiceRow<'a> {
    /// The name.
    pub name: &'a str,
    /// The tags of all instances.
    pub tags: Vec<&'a str>,
    /// The instances.
    pub instances: Counts,
    /// The failing checks, the worst first.
    pub problems: Vec<Problem<'a>>,
    /// When it was not passing, as far as the history goes back.
    pub day: Vec<Period>,
    /// When an instance or a check last changed.
    pub changed: Option<WallTime>,
}

impl Page for Services<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Services"
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Services" } div.end { (live()) } }
            @if self.has_services { (self.table()) } @else { (self.frame.empty(empty(self.frame.datacenter))) }
            @if !self.list.is_filtered() {
                (self.frame.terminal(&[
                    self.frame.curl("/v1/catalog/services"),
                    self.frame.cli("services list", &[], &[]),
                ]))
            }
        }
    }
}

impl Services<'_> {
    fn table(&self) -> Html {
        let (total, shared) = (self.list.total(self.counts), self.shared_problems());
        html! {
            @for (problem, count) in &shared { (problem.note(*count)) }
            (self.list.controls(self.counts, "services", "Name, tag or expression"))
            @if let Some(why) = &self.invalid_filter { (invalid_filter(why)) }
            @if self.rows.is_empty() {
                (self.list.no_match("services"))
            } @else {
                table {
                    thead {
                        tr {
                            (self.list.column("Service", Order::Name))
                            (self.list.column("Instances", Order::Size))
                            th.w2 { "Tags" }
                            th.w2.script width="24%" { "Last 24 hours" }
                            th.r { "Changed" }
                        }
                    }
                    @for row in &self.rows { (self.row(row, &shared)) }
                }
                (self.list.pager(total, "service"))
            }
        }
    }

    /// The problems that many rows have in common, such as a failed node, each with the number of these rows.
    fn shared_problems(&self) -> Vec<(&Problem<'_>, usize)> {
        let mut counts = Vec::<(&Problem<'_>, usize)>::new();
        for problem in self.rows.iter().flat_map(|it| it.problems.iter().take(PROBLEMS_MAX)) {
            match counts.iter_mut().find(|it| it.0 == problem) {
                Some((_, count)) => *count += 1,
                None => counts.push((problem, 1)),
            }
        }
        counts.retain(|it| SHARED_MIN <= it.1);
        counts
    }

    fn row(&self, row: &ServiceRow<'_>, shared: &[(&Problem<'_>, usize)]) -> Html {
        let health = row.instances.of_service();
        let mut own = row.problems.clone();
        if health != Health::Critical {
            own.retain(|problem| shared.iter().all(|it| it.0 != problem));
            own.iter_mut().for_each(|it| it.health = it.health.min(Health::Warning));
        }
        html! {
            tbody id={ "s-" (segment(row.name)) } data-state=(health.class()) {
                tr {
                    td {
                        a.name href=(self.frame.links.service(row.name)) {
                            (health.symbol()) (row.name)
                        }
                        (row.instances.service_label())
                    }
                    td { (row.instances.bars()) }
                    td.w2 {
                        @for tag in row.tags.iter().take(TAGS_MAX) { (self.list.tag(tag)) }
                        @if TAGS_MAX < row.tags.len() {
                            span.soft title=(row.tags[TAGS_MAX..].join(", ")) {
                                "+" (row.tags.len() - TAGS_MAX)
                            }
                        }
                    }
                    td.w2.script { (day(&row.day)) }
                    td.r.soft { (time(row.changed)) }
                }
                (problems(&own, COLUMNS))
            }
        }
    }
}

fn empty(datacenter: &str) -> Html {
    html! {
        div.empty {
            h2 { "Nothing is registered" }
            p {
                "Tell any agent of " (datacenter) " about a service and how to check it. It appears here within a second."
            }
            pre.block tabindex="0" { code { (EXAMPLE) } }
        }
    }
}

/// The request that registers a first service.
const EXAMPLE: &str = r#"curl -X PUT localhost:8500/v1/agent/service/register -d '{
  "Name": "web", "Port": 9000,
  "Check": { "HTTP": "http://localhost:9000/", "Interval": "5s" } }'"#;

/// A problem of so many rows stands once, above the list.
const SHARED_MIN: usize = 3;

const COLUMNS: usize = 5;

/// The maximum number of tags in a row.
const TAGS_MAX: usize = 5;
