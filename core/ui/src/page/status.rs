//! The first page: whether all is well, and otherwise what is not.

use maud::{Html, html};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use crate::Page;
use crate::component::{ago, live_every, note, section, with_code};
use crate::frame::{Datacenter, Frame};
use crate::health::Health;
use crate::link::segment;

/// The status of a datacenter.
#[derive(Clone, Debug)]
pub struct Status<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The sentence that says so, if no problem is more than a notice.
    pub all_is_well: Option<&'a str>,
    /// The worst first.
    pub problems: Vec<StatusLine>,
    /// The number of further ones.
    pub omitted: usize,
    /// The numbers of servers, services and so on.
    pub facts: Vec<StatusLine>,
    /// The newest change first.
    pub keys: Vec<ChangedKey<'a>>,
    /// The row of this datacenter, which is shown if there are several.
    pub own: DatacenterStatus,
    /// The members of the federation that the WAN pool lacks.
    pub absent: Vec<String>,
}

/// One datacenter among others. `None`: the user may not see it.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The names say it.
pub struct DatacenterStatus {
    pub health: Health,
    pub role: Option<String>,
    pub epoch: Option<u64>,
    pub leader: Option<String>,
    pub lag: Option<String>,
    /// The worst problem, or that there is none.
    pub headline: String,
}

/// A problem with its advice, or the name of a number with its value.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The names say it.
pub struct StatusLine {
    pub health: Health,
    pub title: String,
    pub text: String,
    /// The page with the details.
    pub link: String,
}

/// A key that was written or deleted.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The names say it.
pub struct ChangedKey<'a> {
    pub key: &'a [u8],
    pub index: Index,
    pub at: Option<WallTime>,
    pub is_deleted: bool,
}

impl Page for Status<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Status"
    }

    fn content(&self) -> Html {
        let commands = [self.frame.curl("/v1/operator/status"), self.frame.cli("status", &[], &[])];
        html! {
            div.top { h1 { "Status" } div.end { (live_every(2)) } }
            div.verdicts {
                @if let Some(text) = self.all_is_well { (note("pass", "status", &html! { b { (text) } })) }
                @for problem in &self.problems { (problem.note()) }
                @if self.omitted != 0 { p.soft { "and " (self.omitted) " more" } }
            }
            @if 1 < self.frame.datacenters.len() + self.absent.len() { (section("all", "All datacenters", &self.datacenters())) }
            div.cols.even {
                @if !self.facts.is_empty() { (section("numbers", "Overview", &self.facts())) }
                @if !self.keys.is_empty() { (section("keys", "Latest changes of keys", &self.keys())) }
            }
            (self.frame.terminal(&commands))
        }
    }
}

impl Status<'_> {
    /// The script takes the row of each other datacenter from its own status, so that none holds this page up.
    fn datacenters(&self) -> Html {
        html! {
            table {
                thead { tr {
                    @for title in ["Datacenter", "Role", "Epoch", "Leader", "Lag", "Worst problem"] { th { (title) } }
                } }
                @for it in &self.frame.datacenters {
                    @if it.name == self.frame.datacenter { (self.own_row()) } @else { (self.other_row(it)) }
                }
                @for name in &self.absent {
                    tbody id={ "absent-" (segment(name)) } { tr {
                        td { span.name { (name) } }
                        @for _ in 0..4 { td { "unknown" } }
                        td.fill { (Health::Critical.symbol()) " It does not answer. It is not in the WAN pool." }
                    } }
                }
            }
        }
    }

    fn own_row(&self) -> Html {
        let DatacenterStatus { health, role, epoch, leader, lag, headline } = &self.own;
        let epoch = epoch.map(|it| it.to_string());
        html! {
            tbody id="own-datacenter" { tr {
                td { span.name { (self.frame.datacenter) } }
                @for cell in [role, &epoch, leader, lag] { td { (cell.as_deref().unwrap_or("unknown")) } }
                td.fill { (health.symbol()) " " (headline) }
            } }
        }
    }

    fn other_row(&self, other: &Datacenter<'_>) -> Html {
        let (link, failed) = (self.frame.links.status_of(other.name), other.failed());
        // With another id, an update of the page replaces the cells of the script.
        let id = format!(
            "{}-{}",
            if failed.is_some() { "failed" } else { "asked" },
            segment(other.name)
        );
        html! {
            tbody id=(id) data-keep[failed.is_none()] data-status=[failed.is_none().then_some(&link)] { tr {
                td { a.name href=(link) { (other.name) } }
                @for _ in 0..4 { td { "unknown" } }
                td.fill {
                    @if let Some(at) = failed {
                        (Health::Critical.symbol()) " It does not answer. Its last server failed " (ago(at)) "."
                    } @else {
                        span.soft.script { "Asking…" } span.soft.no-script { "Its own page has its status." }
                    }
                }
            } }
        }
    }

    fn facts(&self) -> Html {
        html! {
            dl.list {
                @for it in &self.facts { dt { a href=(it.link) { (it.title) } } dd { (it.text) } }
            }
        }
    }

    fn keys(&self) -> Html {
        html! {
            dl.list {
                @for it in &self.keys {
                    dt { @if let Some(at) = it.at { (ago(at)) } @else { "earlier" } }
                    dd {
                        a href=(self.frame.links.key(it.key)) { (String::from_utf8_lossy(it.key)) }
                        @if it.is_deleted { " deleted" }
                    }
                }
            }
        }
    }
}

impl StatusLine {
    fn note(&self) -> Html {
        let text = html! {
            b { (self.title) } " " a href=(self.link) { "Details" }
            @if !self.text.is_empty() { p.soft { (with_code(&self.text)) } }
        };
        note(self.health.class(), "note", &text)
    }
}
