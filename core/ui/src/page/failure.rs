//! The page for a request that has failed.

use maud::{Html, html};

use crate::Page;
use crate::component::{hidden, note};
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
    /// The names and values of the form that has failed, so that the user can send it again.
    pub fields: Vec<(&'a str, &'a str)>,
    /// If another token would help: the URL to return to after the sign-in.
    pub sign_in: Option<String>,
}

impl Page for Failure<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        match self.status {
            _ if !self.fields.is_empty() => "The action has failed",
            403 => "Not allowed",
            404 => "There is no such page",
            500.. => "No answer",
            _ => "This does not work",
        }
    }

    fn content(&self) -> Html {
        html! {
            div.top { h1 { (self.title()) } }
            (note("crit", "alert", &html! { @for line in self.text.lines() { p { (line) } } }))
            @if !self.fields.is_empty() { (self.form()) }
            p {
                @if let Some(next) = &self.sign_in {
                    // The form stays open, so that the user can send it again.
                    @let target = (!self.fields.is_empty()).then_some("_blank");
                    a.button.main href=(self.frame.links.sign_in(next)) target=[target] { "Use another token" } " "
                }
                @if 500 <= self.status && self.fields.is_empty() { a.button href="" { "Try again" } " " }
                a.button href=(self.frame.links.section(Section::Services)) {
                    "Services of " (self.frame.datacenter)
                }
            }
        }
    }
}

impl Failure<'_> {
    fn form(&self) -> Html {
        html! {
            form.form.again method="post" {
                @for (name, value) in &self.fields {
                    @if *name == "value" {
                        label { "Your text" textarea.mono name=(name) rows="16" { "\n" (value) } }
                    } @else { (hidden(name, value)) }
                }
                div.row { button.main { "Try again" } a.button href="?" { "Back" } }
            }
        }
    }
}
