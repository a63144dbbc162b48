//! The page for a request that has failed.

use maud::{Markup, html};

use crate::Page;
use crate::component::note;
use crate::frame::{Frame, Section};

/// An error instead of a page.
#[derive(Clone, Debug)]
pub struct Failure<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The HTTP status.
    pub status: u16,
    /// The error of the API.
    pub text: &'a str,
}

impl Page for Failure<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        match self.status {
            403 => "Not allowed",
            404 => "There is no such page",
            500.. => "No answer",
            _ => "This does not work",
        }
    }

    fn content(&self) -> Markup {
        html! {
            div.top { h1 { (self.title()) } }
            (note("crit", "alert", &html! { (self.text) }))
            p {
                @if 500 <= self.status { a.button href="" { "Try again" } " " }
                a.button href=(self.frame.links.section(Section::Services)) {
                    "Services of " (self.frame.datacenter)
                }
            }
        }
    }
}
