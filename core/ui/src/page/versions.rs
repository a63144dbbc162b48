//! The history of keys, and the forms that put earlier values back.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::id::Index;
use tribune_base::json::base64;
use tribune_base::time::{Duration, WallTime};

use super::keys::{Keys, Pane};
use super::value::{as_text, show};
use crate::component::{ago, bytes, hidden, period, section};
use crate::diff::{difference, summary};
use crate::list::List;

/// The versions of a key, or of all keys in a folder.
#[derive(Clone, Debug)]
pub struct Versions<'a> {
    /// How many versions of a key are kept, and for how long.
    pub limits: (u32, Duration),
    /// The number of the page.
    pub list: &'a List,
    /// The number of versions on all pages.
    pub total: usize,
    /// The versions on this page, the newest first.
    pub rows: Vec<Version<'a>>,
}

/// A key after a change.
#[derive(Clone, Debug)]
pub struct Version<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The index of the change.
    pub index: Index,
    /// The time of the change.
    pub at: Option<WallTime>,
    /// The client that made the change.
    pub author: Option<String>,
    /// `None`: the change deleted the key.
    pub value: Option<&'a [u8]>,
    /// The index and the value before the change, if the history has one.
    pub previous: Option<(Index, &'a [u8])>,
    /// Whether the change created the key.
    pub is_creation: bool,
    /// Whether the key has this version now.
    pub is_current: bool,
}

/// An earlier version beside the current one.
#[derive(Clone, Debug)]
pub struct Comparison<'a> {
    /// The earlier version.
    pub version: Version<'a>,
    /// The current value. `None`: the key was deleted.
    pub current: Option<&'a [u8]>,
    /// What puts the earlier value back.
    pub restore: Restore<'a>,
}

/// A form that returns to an earlier state, unless there was a change after the index `cas`.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs)] // The fields are those of the API.
pub enum Restore<'a> {
    /// Writes a value. The form contains it, so this also works without a history.
    Value { value: &'a [u8], flags: u64, cas: Index },
    /// Deletes the key.
    Absence { cas: Index },
    /// Undoes the change of a folder at `cas`.
    Folder { cas: Index },
}

impl Restore<'_> {
    pub(super) fn form(self, label: &str, class: &str) -> Html {
        let (action, cas) = match self {
            Self::Value { cas, .. } => ("restore", cas),
            Self::Absence { cas } => ("delete", cas),
            Self::Folder { cas } => ("restore-all", cas),
        };
        html! {
            form method="post" action="?" {
                (hidden("cas", cas.0))
                @if let Self::Value { value, flags, .. } = self {
                    (hidden("bytes", base64(value))) (hidden("flags", flags))
                }
                button class=(class) name="do" value=(action) { (label) }
            }
        }
    }
}

impl Comparison<'_> {
    pub(super) fn content(&self, page: &Keys<'_>) -> Html {
        let old = self.version.value.unwrap_or_default();
        let texts = as_text(old).zip(as_text(self.current.unwrap_or_default()));
        let changes = html! {
            @match texts.and_then(|(old, new)| difference(new, old)) {
                _ if self.current.is_none() => p { "The key was deleted, and is created again." },
                _ if self.current == Some(old) => p { "The current value is the same." },
                Some((_, lines)) => {
                    (lines)
                    p.page { "Lines with − are in the current value, lines with + in the earlier one." }
                }
                None => p { "The values are binary or too long to compare." },
            }
        };
        html! {
            div.note.version {
                span {
                    b { "Earlier value" } " at index " (self.version.index)
                    @if let Some(at) = self.version.at { ", written " (ago(at)) }
                }
                @if page.frame.may_write(Resource::Key, page.key) {
                    div.end { (self.restore.form("Restore this value", "main")) }
                }
            }
            (show(page.key, old))
            (section("changes", "What restoring changes", &changes))
        }
    }
}

/// The history below a key, or how to enable it.
pub(super) fn history(page: &Keys<'_>) -> Html {
    let Some(Versions { limits: (count, age), list, total, rows }) = &page.versions else {
        let setting = html! { code { r#"kv_history = [{ prefix = "" }]"# } };
        let text = html! { p.soft { "Earlier values are not kept here. With " (setting) ", servers keep those of all keys." } };
        return section("versions", "History", &text);
    };
    let view = if matches!(page.pane, Pane::History) { "&history" } else { "" };
    let table = html! {
        table {
            thead {
                tr {
                    th { "Changed" } th.w2 { "By" } th { "Change" } th.w3 { "Index" }
                    th { span.vh { "Actions" } }
                }
            }
            @for (n, it) in rows.iter().enumerate() { (it.row(page, n == 0 || rows[n - 1].index != it.index)) }
        }
        @if List::PAGE_LEN < *total { (list.pager_with(*total, "version", view)) }
        p.page { "Up to " (count) " versions of a key are kept for " (period(*age)) "." }
    };
    html! { @if *total != 0 { (section("versions", "History", &table)) } }
}

impl Version<'_> {
    /// `is_first`: no row above it has the same index.
    fn row(&self, page: &Keys<'_>, is_first: bool) -> Html {
        let link = page.frame.links.key(self.key);
        html! {
            tbody {
                tr {
                    td {
                        @if let Some(at) = self.at { (ago(at)) }
                        @if self.is_current { " " span.tag.only-wide { "current" } }
                    }
                    td.w2.soft.author { (self.author.as_deref().unwrap_or_default()) }
                    td.fill.change {
                        @if self.key != page.key { p { a href=(link) { (String::from_utf8_lossy(self.key)) } } }
                        (self.change())
                        @if is_first && page.may_roll_back() {
                            p.soft { a href={ "?version=" (self.index.prev()) } { "Roll back the folder to before this…" } }
                        }
                    }
                    td.w3.soft { (self.index) }
                    td.r.soft {
                        @if !self.is_current && self.value.is_some() {
                            a href={ (link) "?version=" (self.index) } { "Compare" }
                        } @else if let Some((index, _)) = self.previous {
                            @if page.frame.may_write(Resource::Key, self.key) {
                                a href={ (link) "?version=" (index) } { "Revert…" }
                            }
                        }
                    }
                }
            }
        }
    }

    fn change(&self) -> Html {
        html! {
            @match (self.previous.map(|it| it.1), self.value) {
                (_, None) => "deleted",
                (None, _) if self.is_creation => "created",
                (None, _) => "oldest known value",
                (Some(old), Some(new)) => (changed_lines(old, new)),
            }
        }
    }
}

pub(super) fn changed_lines(old: &[u8], new: &[u8]) -> Html {
    let lines = || summary(as_text(old)?, as_text(new)?);
    html! {
        @if old == new { "same value" }
        @else if let Some(lines) = lines() { (lines) }
        @else { (bytes(old.len())) " → " (bytes(new.len())) }
    }
}
