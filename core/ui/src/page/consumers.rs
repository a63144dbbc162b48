//! The consumers of a service or a folder. A server has to ask the agents for them, so they are a page of their own. The
//! script includes it in the page of their subject.

use maud::{Html, html};
use tribune_acl::{Access, Resource};

use crate::Page;
use crate::component::{heading, note, section};
use crate::frame::{Frame, Section};

/// The consumers of a service or a folder.
#[derive(Clone, Debug)]
pub struct Consumers<'a> {
    /// The part around the page. Its section says which of the two it is about.
    pub frame: Frame<'a>,
    /// The name of the service or the folder.
    pub name: &'a str,
    /// `None`: the agents are so many that the user has to request it.
    pub list: Option<ConsumerList>,
}

/// What the agents have answered.
#[derive(Clone, Debug)]
pub struct ConsumerList {
    /// The most recent first.
    pub rows: Vec<Consumer>,
    /// Says which agents and which time the rows cover.
    pub summary: String,
    /// Whether answers are missing.
    pub is_incomplete: bool,
}

/// The cells of a row.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The names are those of the columns.
pub struct Consumer {
    pub caller: String,
    pub program: String,
    pub by: String,
    pub nodes: String,
    pub reads: String,
    pub rate: String,
    pub last: String,
}

impl Page for Consumers<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Used by"
    }

    fn content(&self) -> Html {
        let links = &self.frame.links;
        let link = if self.frame.section == Section::Keys {
            links.key(self.name.as_bytes())
        } else {
            links.service(self.name)
        };
        let name = if self.name.is_empty() { "All keys" } else { self.name };
        html! {
            (heading(&html! { a href=(link) { (name) } " /" }, &html! { "Used by" }, &html! {}))
            div #included {
                @if let Some(list) = &self.list { (list.content()) (ask_link("Ask again")) }
                @else { (ask_link("Ask all agents")) }
            }
        }
    }
}

impl ConsumerList {
    fn content(&self) -> Html {
        html! {
            @if !self.rows.is_empty() {
                table.consumers {
                    thead {
                        tr {
                            th { "Caller" } th { "By" } th.w2 { "Nodes" } th.w3 { "Reads" }
                            th.w2.r { "Rate" } th.r { "Last" }
                        }
                    }
                    @for row in self.rows.iter().take(ROWS_MAX) { (row.content()) }
                }
            }
            @if ROWS_MAX < self.rows.len() { p.page { "and " (self.rows.len() - ROWS_MAX) " more" } }
            @if self.is_incomplete { (note("warn", "status", &html! { (self.summary) })) }
            @else { p.soft { (self.summary) } }
        }
    }
}

impl Consumer {
    fn content(&self) -> Html {
        html! {
            tbody {
                tr {
                    td { (self.caller) " " small { (self.program) } }
                    td { (self.by) }
                    td.w2 { (self.nodes) }
                    td.w3.soft { (self.reads) }
                    td.w2.r { (self.rate) }
                    td.r.soft { (self.last) }
                }
            }
        }
    }
}

/// The place of the consumers in the page of their subject. The script asks for them unless the fleet is large.
pub(super) fn in_page(frame: &Frame<'_>) -> Html {
    section("used", "Used by", &included(frame, "?consumers=auto"))
}

/// The same in the question before a deletion. There the script always asks.
pub(super) fn in_question(frame: &Frame<'_>) -> Html {
    html! { h2 { "Still read by" } (included(frame, "?consumers")) }
}

fn included(frame: &Frame<'_>, url: &str) -> Html {
    html! {
        @if frame.permissions.access(Resource::Operator, b"") < Access::Read {
            p.soft { "Unknown. Only a token with " code { "operator:read" } " sees the callers." }
        } @else {
            div data-include=(url) data-keep { (ask_link("Ask all agents")) }
        }
    }
}

fn ask_link(label: &str) -> Html {
    html! { p.ask { a.button href="?consumers" { (label) } } }
}

const ROWS_MAX: usize = 100;
