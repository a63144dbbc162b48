//! The datacenters with their servers.

use maud::{Html, html};

use crate::Page;
use crate::component::{ago, live_every, milliseconds, note};
use crate::frame::{Datacenter, Frame};

/// The list of datacenters, which are part of the frame.
#[derive(Clone, Debug)]
pub struct Datacenters<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The datacenter of the requested page, if this page replaces it.
    pub unreachable: Option<&'a str>,
}

impl Page for Datacenters<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Datacenters"
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Datacenters" } div.end { (live_every(2)) } }
            @if let Some(name) = self.unreachable { (self.failure(name)) }
            (table(&self.frame, true))
            @if self.frame.datacenters.len() == 1 {
                div.empty {
                    h2 { "No other datacenter" }
                    p { "Run this on a server of this datacenter, with the address of a server of another one." }
                    pre.block tabindex="0" { code { "tribune join -wan 10.2.0.1" } }
                }
            }
            (self.frame.terminal(&[
                self.frame.curl("/v1/catalog/datacenters"),
                Frame::cli_of_agent("catalog datacenters"),
            ]))
        }
    }
}

impl Datacenters<'_> {
    fn failure(&self, name: &str) -> Html {
        let own = self.frame.datacenter;
        let text = html! {
            @if let Some(it) = self.frame.datacenters.iter().find(|it| it.name == name) {
                b { (name) " does not answer. " }
                @if let Some(at) = it.failed() { "Its last server failed " (ago(at)) ". " }
            } @else {
                b { "No datacenter has this name. " }
            }
            a href="" { "Try again" } " or continue in " a href=(self.frame.links.datacenter(own)) { (own) } "."
        };
        note("warn", "alert", &text)
    }
}

/// The datacenters, if wanted with a row for each of their servers.
pub(super) fn table(frame: &Frame<'_>, with_servers: bool) -> Html {
    html! {
        table {
            thead { tr { th { "Datacenter" } th { "Servers" } th.r { "Round trip" } } }
            @for it in &frame.datacenters {
                tbody data-state=(it.health().class()) {
                    tr {
                        td { a.name href=(frame.links.datacenter(it.name)) { (it.health().symbol()) (it.name) } }
                        td.soft {
                            @if it.failed().is_some() { span.crit-ink { "unreachable" } }
                            @else if !it.servers.is_empty() { (it.alive()) " of " (it.servers.len()) " alive" }
                        }
                        td.r.soft {
                            @if it.name == frame.datacenter { "here" }
                            @else if let Some(far) = it.distance { (milliseconds(far)) }
                        }
                    }
                    @if with_servers { (servers(it)) }
                }
            }
        }
    }
}

fn servers(datacenter: &Datacenter<'_>) -> Html {
    html! {
        @for server in datacenter.servers.iter().filter(|it| !it.name.is_empty()) {
            tr.why {
                td colspan="3" {
                    (server.name) " " span.mono { (server.address) }
                    @if let Some(at) = server.failed { " " span.crit-ink { "failed " (ago(at)) } }
                }
            }
        }
    }
}
