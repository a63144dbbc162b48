//! The page about an object that does not exist.

use maud::{Html, html};

use crate::Page;
use crate::component::live;
use crate::frame::Frame;
use crate::history::{Event, log};

/// A page about an object that does not exist, or that the user may not see.
#[derive(Clone, Debug)]
pub struct Absent<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// A sentence without its end: `No service has the name web`.
    pub title: String,
    /// Objects with similar names, and their URLs.
    pub similar: Vec<(&'a str, String)>,
    /// The last changes of the object, if it existed before.
    pub history: Vec<Event<'a>>,
}

impl Page for Absent<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        &self.title
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { (self.title) } div.end { (live()) } }
            (self.frame.result())
            p {
                "This page shows it as soon as it is registered"
                @if !self.frame.permissions.is_total() { ", if your token may read it" } "."
            }
            (log("History", &self.history))
            @if !self.similar.is_empty() {
                section {
                    h2 { "Similar names" }
                    ul.tree { @for (name, link) in &self.similar { li { a href=(link) { (name) } } } }
                }
            }
        }
    }
}
