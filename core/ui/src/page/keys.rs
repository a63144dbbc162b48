//! Pages about keys: the breadcrumbs, the tree of folders, and a pane for the selected key or folder.

use std::borrow::Cow;

use maud::{Html, html};
use tribune_acl::Resource;

use super::versions::history;
use super::{Comparison, Editor, Folder, Found, Restore, Value, Version, Versions};
use crate::Page;
use crate::component::{bytes, heading, live, live_every};
use crate::frame::{Frame, Section};
use crate::link::key_path;
use crate::shell::ShellCommand;

/// A folder, a key, or the editor of a key.
#[derive(Clone, Debug)]
pub struct Keys<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The key. A folder ends with a slash or is empty.
    pub key: &'a [u8],
    /// The key as text.
    pub name: Cow<'a, str>,
    /// The number of all keys, if the user may list them.
    pub count: Option<usize>,
    /// The folders that contain the key, and the other rows of these folders.
    pub tree: Vec<TreeRow>,
    /// What undoes the form that the user has just sent.
    pub undo: Option<Restore<'a>>,
    /// The history. `None`: it is off.
    pub versions: Option<Versions<'a>>,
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
    Comparison(Comparison<'a>),
    /// The newest changes in a folder.
    History,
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

    fn content(&self) -> Html {
        self.around(&html! {
            @match &self.pane {
                Pane::Folder(it) => (it.content(self, &[])),
                Pane::Found(it) => (it.content(self)),
                Pane::Value(it) => { (it.content(self)) (history(self)) }
                Pane::Comparison(it) => { (it.content(self)) (history(self)) }
                Pane::History => (history(self)),
                Pane::Editor(it) => (it.content(self)),
                Pane::Absent => { div.empty { h2 { "No key has this name" } } (history(self)) }
            }
        })
    }
}

impl Keys<'_> {
    /// The heading and the tree, with this main part.
    pub(super) fn around(&self, pane: &Html) -> Html {
        let title = if self.key.is_empty() { "Keys".into() } else { last_name(self.key) };
        let may_write = self.frame.may_write(Resource::Key, self.key);
        let end = html! {
            @match &self.pane {
                Pane::Folder(it) => { (live_every(2)) (it.actions(self)) }
                Pane::Value(it) => { (live()) (it.actions(self)) }
                Pane::Comparison(_) => a.button href="?" { "Current value" },
                Pane::History => a.button href="?" { "Current keys" },
                Pane::Found(_) | Pane::Editor(_) => {}
                Pane::Absent => {
                    (live())
                    @if may_write { a.button href=(self.frame.links.edit(self.key)) { "Create" } }
                }
            }
        };
        let undo = html! { @if let Some(it) = self.undo.filter(|_| may_write) { (it.form("Undo", "undo")) } };
        let is_list = matches!(self.pane, Pane::Folder(_) | Pane::Found(_));
        html! {
            (heading(&self.breadcrumbs(), &html! { (title) }, &end))
            @if let Some(done) = self.frame.done { (done.note(&undo)) }
            div.kv.leaf[!is_list] {
                // The stylesheet puts the tree first. The Tab key reaches it last.
                div { (pane) }
                (self.tree())
            }
            (self.frame.terminal(&self.commands()))
        }
    }

    /// Links to the folders that contain the key.
    fn breadcrumbs(&self) -> Html {
        let inner = self.key.strip_suffix(b"/").unwrap_or(self.key);
        let mut ends =
            inner.iter().enumerate().filter(|(_, it)| **it == b'/').map(|(at, _)| at + 1);
        html! {
            @if !self.key.is_empty() {
                a href=(self.frame.links.section(Section::Keys)) { "Keys" } " / "
                @for end in ends.by_ref().take(BREADCRUMBS_MAX) {
                    a href=(self.frame.links.key(&self.key[..end])) {
                        (last_name(&self.key[..end]).trim_end_matches('/'))
                    }
                    " / "
                }
                @if ends.next().is_some() { "… / " }
            }
        }
    }

    fn tree(&self) -> Html {
        let links = &self.frame.links;
        html! {
            nav.tree aria-label="Keys" {
                (self.search())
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

    /// The search in this folder, or else in all keys.
    fn search(&self) -> Html {
        let found = if let Pane::Found(it) = &self.pane { Some(it) } else { None };
        let (folder, label) = if self.key.ends_with(b"/") {
            (self.key, format!("Find in {}", self.name))
        } else if let Some(count) = self.count {
            (&b""[..], format!("Find in all {count} keys"))
        } else {
            (&b""[..], "Find in all keys".to_owned())
        };
        html! {
            form.filter role="search" action=(self.frame.links.key(folder)) data-plain {
                div.box {
                    i.icon.i-search {}
                    input name="find" value=[found.map(|it| it.text)] aria-label=(label) placeholder=(label)
                        autocomplete="off" spellcheck="false" data-filter;
                }
                label {
                    input type="checkbox" name="values" checked[found.is_some_and(|it| it.in_values)];
                    " Also find in values"
                }
                button hidden { "Find" }
            }
        }
    }

    /// No command repeats a search.
    fn commands(&self) -> Vec<ShellCommand> {
        let (frame, path) = (&self.frame, key_path(self.key, false));
        let (request, command) = match &self.pane {
            Pane::Found(_) => return Vec::new(),
            Pane::Folder(_) => (
                frame.curl(&format!("/v1/kv/{path}?keys&separator=/")),
                self.cli("kv get -keys", &[]),
            ),
            Pane::Value(_) | Pane::Absent => {
                (frame.curl(&format!("/v1/kv/{path}?raw")), self.cli("kv get", &[]))
            }
            Pane::History => (
                frame.curl(&format!("/v1/history/versions/{path}?recurse")),
                self.cli("kv history -recurse", &[]),
            ),
            Pane::Comparison(Comparison { version: Version { index, .. }, .. }) => {
                let request = frame.curl(&format!("/v1/history/kv/{path}?raw&at={index}"));
                (request, self.cli("kv get", &[("at", &index.to_string())]))
            }
            Pane::Editor(editor) => self.put_commands(editor, &path),
        };
        [request].into_iter().chain(command).collect()
    }

    /// The commands that save a file as the editor saves its text.
    fn put_commands(
        &self,
        editor: &Editor<'_>,
        path: &str,
    ) -> (ShellCommand, Option<ShellCommand>) {
        let (index, number) = (editor.index.to_string(), editor.flags.to_string());
        let (mut target, mut flags) =
            (format!("/v1/kv/{path}?cas={index}"), vec![("modify-index", &*index)]);
        if editor.flags != 0 {
            target += &format!("&flags={number}");
            flags.push(("flags", &number));
        }
        // `kv put` refuses a leading slash.
        let command = self.cli("kv put -cas", &flags).filter(|_| !self.key.starts_with(b"/"));
        let command = command.map(|it| ShellCommand { line: html! { (it.line) " @file" }, ..it });
        (self.frame.curl_with("-X PUT --data-binary @file ", &target), command)
    }

    /// A command with the key as its argument. `None`: no argument can name the key.
    fn cli(&self, command: &str, flags: &[(&str, &str)]) -> Option<ShellCommand> {
        let key = str::from_utf8(self.key).ok().filter(|it| !it.contains('\0'))?;
        // Commands remove one leading slash.
        let slash = if key.starts_with('/') { "/" } else { "" };
        Some(self.frame.cli(command, flags, &[&format!("{slash}{key}")]))
    }
}

/// The last name of a key, with the slash of a folder.
pub(super) fn last_name(key: &[u8]) -> Cow<'_, str> {
    let inner = key.strip_suffix(b"/").unwrap_or(key);
    let start = inner.iter().rposition(|it| *it == b'/').map_or(0, |at| at + 1);
    String::from_utf8_lossy(&key[start..])
}

/// The maximum number of links to parent folders. Their total length grows with the square of their number.
const BREADCRUMBS_MAX: usize = 32;
