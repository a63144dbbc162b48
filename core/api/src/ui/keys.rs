//! Folders, keys and their editor.

use bytes::Bytes;
use percent_encoding::percent_decode_str;
use tribune_base::hcl::{self, Format};
use tribune_base::id::Index;
use tribune_state::{Reader, Topic, kv};
use tribune_ui::page::{Done, Editor, Folder, Found, Keys, Pane, Size, TreeRow, Value};
use tribune_ui::{List, Section, Syntax, key_path};

use super::frame::{Unhealthy, frame};
use super::{Place, list, moved};
use crate::ask::Ask;
use crate::error::Error;
use crate::evaluate::QueryContext;
use crate::plan::Plan;

/// A page about a key or a folder.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct KeysPage {
    /// A folder ends with a slash or is empty.
    key: Bytes,
    done: Option<Done>,
    view: View,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum View {
    /// A folder or a value.
    Show(List),
    /// The keys whose names contain this text, in lower case.
    Find(String),
    Edit(Option<Draft>),
}

/// The text of a user who edits a value.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Draft {
    pub(super) text: String,
    /// The index of the value that the user has started with.
    pub(super) index: Index,
    pub(super) syntax: Option<Syntax>,
}

/// The page at a path below `kv/`, or the plan that answers the request.
pub(super) fn get(ask: &Ask<'_>, path: &str) -> Result<Result<KeysPage, Plan>, Error> {
    let decode = |path: &str| Bytes::from(percent_decode_str(path).collect::<Vec<_>>());
    if path == "create" || path.ends_with("/create") {
        let Some(name) = ask.filled("name") else { return Ok(Err(moved("./"))) };
        return Ok(Err(moved(&format!("{}/edit", key_path(name.as_bytes(), true)))));
    }
    if let Some(key) = path.strip_suffix("/edit") {
        return Ok(Ok(KeysPage::edit(decode(key), None)));
    }
    let key = decode(path);
    if ask.has("raw") {
        return ask.read(crate::kv::Query::One { key, raw: true }).map(Err);
    }
    let done = ask.filled("done").and_then(Done::parse);
    let view = match ask.filled("find") {
        Some(text) => View::Find(text.trim().to_lowercase()),
        None => View::Show(list(ask)?),
    };
    Ok(Ok(KeysPage { key, done, view }))
}

impl KeysPage {
    pub(super) const fn edit(key: Bytes, draft: Option<Draft>) -> Self {
        Self { key, done: None, view: View::Edit(draft) }
    }

    /// The script requests folders at intervals, so that a busy folder does not cost a rendering for each
    /// change.
    pub(super) fn topic(&self) -> Topic {
        kv::Topic::Key(self.key.clone()).into()
    }

    /// Whether the page contains the text of one user.
    pub(super) const fn is_personal(&self) -> bool {
        matches!(self.view, View::Edit(Some(_)))
    }

    pub(super) fn render(&self, place: Place, cx: &QueryContext<'_>) -> (u16, String) {
        let unhealthy = Unhealthy::new(cx.snapshot);
        let key: &[u8] = &self.key;
        let entry = cx.snapshot.kv_get(key).1;
        let pane = match (&self.view, entry) {
            (View::Edit(draft), _) => Pane::Editor(editor(key, entry, draft.as_ref())),
            (View::Find(text), _) => {
                let (rows, is_incomplete) = find(key, text, FOUND_MAX, cx);
                Pane::Found(Found { text, rows, is_incomplete })
            }
            (View::Show(list), _) if key.is_empty() || key.ends_with(b"/") => {
                Pane::Folder(folder(key, list, cx))
            }
            (View::Show(_), Some(entry)) => Pane::Value(Value {
                value: entry.value(),
                index: entry.modify(),
                changed: cx.snapshot.time_of(entry.modify()),
                flags: entry.flags(),
                session: entry.session().map(|it| it.to_string()),
            }),
            (View::Show(_), None) => Pane::Absent,
        };
        let status = if matches!(pane, Pane::Absent) { 404 } else { 200 };
        let mut tree = Vec::new();
        add_level(&mut tree, b"", key, cx.snapshot);
        let page = Keys {
            frame: frame(place, Section::Keys, &unhealthy, cx),
            key,
            name: String::from_utf8_lossy(key),
            count: cx.snapshot.snapshot().key_count(),
            tree,
            done: self.done,
            pane,
        };
        (status, tribune_ui::render(&page))
    }
}

fn editor<'a>(key: &[u8], entry: Option<&'a kv::Entry>, draft: Option<&'a Draft>) -> Editor<'a> {
    // Only texts have a link to their editor.
    let stored = entry.map(|it| str::from_utf8(it.value()).unwrap_or_default());
    let stored_index = entry.map_or(Index(0), kv::Entry::modify);
    let text = draft.map(|it| it.text.as_str()).or(stored).unwrap_or_default();
    let syntax = draft.and_then(|it| it.syntax).unwrap_or_else(|| Syntax::guess(key, text));
    Editor {
        text,
        stored,
        index: draft.map_or(stored_index, |it| it.index),
        stored_index,
        flags: entry.map_or(0, kv::Entry::flags),
        syntax,
        invalid: syntax_error(text, syntax),
    }
}

/// The reason why `text` does not have this syntax.
fn syntax_error(text: &str, syntax: Syntax) -> Option<String> {
    let format = match syntax {
        Syntax::Json => Format::Json,
        Syntax::Hcl => Format::Hcl,
        Syntax::Yaml | Syntax::Text => return None,
    };
    hcl::parse(text, format).err().map(|it| it.to_string())
}

fn folder(key: &[u8], list: &List, cx: &QueryContext<'_>) -> Folder {
    let mut entries = Entries::new(key, cx.snapshot);
    let skipped = list.page.saturating_mul(List::PAGE_LEN);
    let skipped = entries.by_ref().take(skipped.min(ENTRIES_MAX)).count();
    let names: Vec<_> = entries.by_ref().take(List::PAGE_LEN).collect();
    let total = skipped + names.len() + entries.take(ENTRIES_MAX).count();
    let row = |key: Vec<u8>| {
        let changed = cx.snapshot.kv_get(&key).1.map(kv::Entry::modify);
        let changed = changed.and_then(|it| cx.snapshot.time_of(it));
        (row(key, 0, cx.snapshot), changed)
    };
    let size = size(key, cx.snapshot);
    Folder { list: list.clone(), total, rows: names.into_iter().map(row).collect(), size }
}

/// The keys under `folder` whose names contain all words of `text`, which is in lower case. The second value
/// is whether there may be more.
pub(super) fn find(
    folder: &[u8],
    text: &str,
    max: usize,
    cx: &QueryContext<'_>,
) -> (Vec<TreeRow>, bool) {
    let mut found = Vec::new();
    for (n, (key, entry)) in cx.snapshot.kv_from(folder, folder).enumerate() {
        if n == VISITED_MAX || found.len() == max {
            return (found, true);
        }
        let name = String::from_utf8_lossy(key).to_lowercase();
        if text.split_whitespace().all(|it| name.contains(it)) {
            let size = Size::Bytes(entry.value().len());
            found.push(TreeRow { key: key.to_vec(), depth: 0, size });
        }
    }
    (found, false)
}

/// Adds the content of a folder, and that of the folders around `current`.
fn add_level(tree: &mut Vec<TreeRow>, folder: &[u8], current: &[u8], snapshot: Reader<'_>) {
    let depth = folder.iter().filter(|it| **it == b'/').count();
    let is_around = |it: &[u8]| it.ends_with(b"/") && current.starts_with(it);
    let mut names: Vec<_> = Entries::new(folder, snapshot).take(LEVEL_MAX).collect();
    // The folders around the current key are always shown.
    let rest = &current[folder.len()..];
    let end =
        rest.iter().position(|it| *it == b'/').map_or(current.len(), |it| folder.len() + it + 1);
    let next = current[..end].to_vec();
    if names.len() == LEVEL_MAX && !names.contains(&next) {
        names.push(next);
    }
    for name in names {
        let inner = is_around(&name).then(|| name.clone());
        tree.push(row(name, depth, snapshot));
        inner.iter().for_each(|it| add_level(tree, it, current, snapshot));
    }
}

fn row(key: Vec<u8>, depth: usize, snapshot: Reader<'_>) -> TreeRow {
    let size = size(&key, snapshot);
    TreeRow { key, depth, size }
}

/// The length of a value, or the number of keys in a folder.
fn size(key: &[u8], snapshot: Reader<'_>) -> Size {
    if !key.is_empty() && !key.ends_with(b"/") {
        return Size::Bytes(snapshot.kv_get(key).1.map_or(0, |it| it.value().len()));
    }
    let count = snapshot.kv_from(key, key).take(COUNT_MAX + 1).count();
    Size::Keys(count.min(COUNT_MAX), COUNT_MAX < count)
}

/// The keys and folders that are directly in a folder. It skips the content of inner folders.
struct Entries<'a> {
    folder: &'a [u8],
    snapshot: Reader<'a>,
    /// The lower bound of the next key.
    next: Vec<u8>,
}

impl<'a> Entries<'a> {
    fn new(folder: &'a [u8], snapshot: Reader<'a>) -> Self {
        // The folder itself can be a key too. It is not part of its content.
        let next = if folder.is_empty() { Vec::new() } else { [folder, b"\0"].concat() };
        Self { folder, snapshot, next }
    }
}

impl Iterator for Entries<'_> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let (key, _) = self.snapshot.kv_from(self.folder, &self.next).next()?;
        let inner = key[self.folder.len()..].iter().position(|it| *it == b'/');
        let name = match inner {
            Some(at) => key[..=self.folder.len() + at].to_vec(),
            None => key.to_vec(),
        };
        self.next = match name.strip_suffix(b"/") {
            // The first key after all keys of the folder.
            Some(folder) => [folder, &[b'/' + 1]].concat(),
            None => [&name[..], b"\0"].concat(),
        };
        Some(name)
    }
}

/// The maximum number of rows of one folder in the tree.
const LEVEL_MAX: usize = 100;

/// The maximum number of keys that are counted in a folder.
const COUNT_MAX: usize = 999;

/// The maximum number of rows of a folder that are counted beyond the page.
const ENTRIES_MAX: usize = 10_000;

/// The maximum number of keys that a search compares.
const VISITED_MAX: usize = 100_000;

/// The maximum number of results on the page.
const FOUND_MAX: usize = 200;

#[test]
fn a_folder_contains_its_keys_and_inner_folders_once() {
    let mut store = tribune_state::Store::default();
    for key in ["a", "b/", "b/c", "b/d/1", "b/d/2", "b0", "c/x/y"] {
        let command = kv::Command::Set { key: key.into(), value: "v".into(), flags: 0 };
        store.apply(store.index().next(), &command.into());
    }
    let list = |folder: &str| {
        let entries = Entries::new(folder.as_bytes(), store.view().all());
        entries.map(|it| String::from_utf8(it).unwrap()).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(list(""), "a b/ b0 c/");
    assert_eq!(list("b/"), "b/c b/d/");
    assert_eq!(list("none/"), "");
    let mut tree = Vec::new();
    add_level(&mut tree, b"", b"b/d/1", store.view().all());
    let tree: Vec<_> = tree.iter().map(|it| String::from_utf8_lossy(&it.key)).collect();
    assert_eq!(tree.join(" "), "a b/ b/c b/d/ b/d/1 b/d/2 b0 c/");
}
