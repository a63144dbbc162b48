//! The first page: whether all is well, and otherwise what is not.

use maud::{Markup, html};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use crate::Page;
use crate::component::{ago, live_every, note, section, with_code};
use crate::frame::Frame;
use crate::health::Health;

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

    fn content(&self) -> Markup {
        let commands = [self.frame.curl("/v1/operator/status"), self.frame.cli("status", &[], &[])];
        html! {
            div.top { h1 { "Status" } div.end { (live_every(2)) } }
            div.verdicts {
                @if let Some(text) = self.all_is_well { (note("pass", "status", &html! { b { (text) } })) }
                @for problem in &self.problems { (problem.note()) }
                @if self.omitted != 0 { p.soft { "and " (self.omitted) " more" } }
            }
            div.cols.even {
                @if !self.facts.is_empty() { (section("numbers", "Overview", &self.facts())) }
                @if !self.keys.is_empty() { (section("keys", "Latest changes of keys", &self.keys())) }
            }
            (self.frame.terminal(&commands))
        }
    }
}

impl Status<'_> {
    fn facts(&self) -> Markup {
        html! {
            dl.list {
                @for it in &self.facts { dt { a href=(it.link) { (it.title) } } dd { (it.text) } }
            }
        }
    }

    fn keys(&self) -> Markup {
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
    fn note(&self) -> Markup {
        let text = html! {
            b { (self.title) } " " a href=(self.link) { "Details" }
            @if !self.text.is_empty() { p.soft { (with_code(&self.text)) } }
        };
        note(self.health.class(), "note", &text)
    }
}
