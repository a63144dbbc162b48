//! Pages about keys: the breadcrumbs, the tree of folders, and a pane for the selected key or folder.

use std::borrow::Cow;

use maud::{Markup, html};

use super::{Editor, Folder, Found, Value};
use crate::Page;
use crate::component::{bytes, heading, live, live_every, note, terminal};
use crate::frame::{Frame, Section};

/// A folder, a key, or the editor of a key.
#[derive(Clone, Debug)]
pub struct Keys<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The key. A folder ends with a slash or is empty.
    pub key: &'a [u8],
    /// The key as text.
    pub name: Cow<'a, str>,
    /// The number of all keys.
    pub count: usize,
    /// The folders that contain the key, and the other rows of these folders.
    pub tree: Vec<TreeRow>,
    /// The result of the form that the user has just sent.
    pub done: Option<Done>,
    /// The main part of the page.
    pub pane: Pane<'a>,
}

/// The main part of a page about keys.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // See the types.
pub enum Pane<'a> {
    Folder(Folder),
    Found(Found<'a>),
    Value(Value<'a>),
    Editor(Editor<'a>),
    /// No key has this name.
    Absent,
}

/// A key or a folder in a list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TreeRow {
    /// The whole key. A folder ends with a slash.
    pub key: Vec<u8>,
    /// The number of its parent folders in the tree.
    pub depth: usize,
    /// The size.
    pub size: Size,
}

/// The size of a key or a folder.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Size {
    /// The number of keys in a folder, and whether there are more.
    Keys(usize, bool),
    /// The length of a value in bytes.
    Bytes(usize),
}

/// The result of a form.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // See the texts below.
pub enum Done {
    Saved,
    Deleted,
    NotDeleted,
}

impl Done {
    /// The word in URLs. The text is not part of the URL, so a link cannot make the page show a false one.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Saved => "saved",
            Self::Deleted => "deleted",
            Self::NotDeleted => "not-deleted",
        }
    }

    /// The result that a URL names.
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Saved, Self::Deleted, Self::NotDeleted].into_iter().find(|it| it.word() == word)
    }

    fn note(self) -> Markup {
        let (class, text) = match self {
            Self::Saved => ("pass", "Saved."),
            Self::Deleted => ("pass", "Deleted."),
            Self::NotDeleted => (
                "warn",
                "Not deleted. The key has changed after you opened it. This is its new value.",
            ),
        };
        note(class, "status", &html! { (text) })
    }
}

impl Size {
    pub(super) fn text(self) -> String {
        match self {
            Self::Keys(count, more) => format!("{count}{}", if more { "+" } else { "" }),
            Self::Bytes(len) => bytes(len),
        }
    }
}

impl TreeRow {
    pub(super) const fn is_folder(&self) -> bool {
        matches!(self.size, Size::Keys(..))
    }
}

impl Page for Keys<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        if self.name.is_empty() { "Keys" } else { &self.name }
    }

    fn content(&self) -> Markup {
        let title = if self.key.is_empty() { "Keys".into() } else { last_name(self.key) };
        let end = html! {
            @match &self.pane {
                Pane::Folder(it) => { (live_every(5)) (it.actions(self)) }
                Pane::Value(it) => { (live()) (it.actions(self)) }
                Pane::Found(_) | Pane::Editor(_) => {}
                Pane::Absent => { (live()) a.button href=(self.frame.links.edit(self.key)) { "Create" } }
            }
        };
        html! {
            (heading(&self.breadcrumbs(), &html! { (title) }, &end))
            @if let Some(done) = self.done { (done.note()) }
            div.kv.leaf {
                (self.tree())
                div {
                    @match &self.pane {
                        Pane::Folder(it) => (it.content(self)),
                        Pane::Found(it) => (it.content(self)),
                        Pane::Value(it) => (it.content(self)),
                        Pane::Editor(it) => (it.content(self)),
                        Pane::Absent => { div.empty { h2 { "No key has this name" } } }
                    }
                }
            }
            (terminal(&self.commands()))
        }
    }
}

impl Keys<'_> {
    /// Links to the folders that contain the key.
    fn breadcrumbs(&self) -> Markup {
        let inner = self.key.strip_suffix(b"/").unwrap_or(self.key);
        let ends = inner.iter().enumerate().filter(|(_, it)| **it == b'/').map(|(at, _)| at + 1);
        html! {
            @if !self.key.is_empty() {
                a href=(self.frame.links.section(Section::Keys)) { "Keys" } " / "
                @for end in ends {
                    a href=(self.frame.links.key(&self.key[..end])) {
                        (last_name(&self.key[..end]).trim_end_matches('/'))
                    }
                    " / "
                }
            }
        }
    }

    fn tree(&self) -> Markup {
        let links = &self.frame.links;
        html! {
            nav.tree aria-label="Keys" {
                form.filter role="search" action=(links.section(Section::Keys)) data-plain {
                    div.box {
                        i.icon.i-search {}
                        input name="find" aria-label="Find in all keys" autocomplete="off"
                            spellcheck="false" placeholder={ "Find in all " (self.count) " keys" };
                    }
                }
                ul {
                    @for row in &self.tree {
                        li {
                            a href=(links.key(&row.key))
                                aria-current=[(row.key == self.key).then_some("true")] {
                                @for _ in 0..row.depth { i.in {} }
                                i class={ "icon i-" (if row.is_folder() { "folder" } else { "file" }) } {}
                                span { (last_name(&row.key)) }
                                small { (row.size.text()) }
                            }
                        }
                    }
                }
            }
        }
    }

    fn commands(&self) -> Vec<(&'static str, String)> {
        let path = crate::link::key_path(self.key, false);
        let key = shell_word(&self.name);
        match &self.pane {
            Pane::Folder(_) | Pane::Found(_) => vec![
                ("API", format!("curl 'localhost:8500/v1/kv/{path}?keys'")),
                ("Command", format!("tribune kv get -keys {key}").trim_end().to_owned()),
            ],
            Pane::Value(_) | Pane::Absent => vec![
                ("API", format!("curl 'localhost:8500/v1/kv/{path}?raw'")),
                ("Command", format!("tribune kv get {key}")),
            ],
            Pane::Editor(it) => vec![
                (
                    "API",
                    format!(
                        "curl -X PUT 'localhost:8500/v1/kv/{path}?cas={}' --data-binary @file",
                        it.index
                    ),
                ),
                ("Command", format!("tribune kv put -cas -modify-index={} {key} @file", it.index)),
            ],
        }
    }
}

/// The last name of a key, with the slash of a folder.
pub(super) fn last_name(key: &[u8]) -> Cow<'_, str> {
    let inner = key.strip_suffix(b"/").unwrap_or(key);
    let start = inner.iter().rposition(|it| *it == b'/').map_or(0, |at| at + 1);
    String::from_utf8_lossy(&key[start..])
}

/// A word for a shell, in quotes if it needs them.
fn shell_word(text: &str) -> Cow<'_, str> {
    if text.chars().all(|it| it.is_ascii_alphanumeric() || "-_./".contains(it)) {
        return text.into();
    }
    format!("'{}'", text.replace('\'', r"'\''")).into()
}
