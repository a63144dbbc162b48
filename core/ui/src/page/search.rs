//! Results of the search for services, nodes and keys.

use maud::{Html, html};

use crate::Page;
use crate::frame::{Frame, Section};

/// The results of a search.
#[derive(Clone, Debug)]
pub struct Search<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The text that the user searches for.
    pub text: &'a str,
    /// The results, the best first.
    pub hits: Vec<Hit>,
}

/// An object that matches a search.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Hit {
    /// The section of its page.
    pub section: Section,
    /// The name.
    pub name: String,
    /// The URL of its page.
    pub link: String,
}

impl Page for Search<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        "Search"
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { "Search" } }
            form.filter role="search" data-plain {
                div.box {
                    i.icon.i-search {}
                    input name="q" value=(self.text) aria-label="Search" autofocus
                        placeholder="Service, instance, address, node or key" autocomplete="off" spellcheck="false";
                }
            }
            @if self.hits.is_empty() { p.empty { "Nothing has this name." } }
            ul.tree #found {
                @for hit in &self.hits {
                    li {
                        a href=(hit.link) {
                            i class={ "icon i-" (hit.section.icon()) } {}
                            span { (hit.name) }
                            small { @if hit.name == hit.section.name() { "page" } @else { (hit.section.object()) } }
                        }
                    }
                }
            }
        }
    }
}
