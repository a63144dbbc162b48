//! The content of folders, their tree, and the search in them.

use tribune_base::json::base64;
use tribune_state::{Reader, kv};
use tribune_ui::List;
use tribune_ui::page::{Folder, Preview, Size, TreeRow};

use super::keys::is_folder;
use super::versions::author;
use crate::evaluate::QueryContext;
use crate::wire::json::{Json, object};

pub(super) fn folder(key: &[u8], list: &List, cx: &QueryContext<'_>) -> Folder {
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
    let has_history = cx.snapshot.snapshot().kv_history_rule(key).is_some();
    Folder { list: list.clone(), total, rows: names.into_iter().map(row).collect(), has_history }
}

pub(super) fn preview<'a>(key: &[u8], cx: &QueryContext<'a>) -> Option<Preview<'a>> {
    let entry = cx.snapshot.kv_get(key).1.filter(|_| !is_folder(key))?;
    let author = cx.snapshot.kv_newest_version(key).and_then(|it| author(it, cx));
    Some(Preview { value: entry.value(), author })
}

/// The keys of a folder in the format of `tribune kv import`.
pub(super) fn export(folder: &[u8], cx: &QueryContext<'_>) -> Json {
    let rows = cx.snapshot.kv_from(folder, folder).map(|(_, entry)| Exported(entry));
    Json::of(&rows.collect::<Vec<_>>())
}

struct Exported<'a>(&'a kv::Entry);

object! { Exported<'_>, it =>
    "key": *String::from_utf8_lossy(it.0.key()),
    "flags": it.0.flags(),
    "value": base64(it.0.value()),
}

/// The keys under `folder` that contain all words of `text`, which is in lower case, in their names or, with
/// `in_values`, their values. The second value is whether there may be more.
pub(super) fn find(
    folder: &[u8],
    text: &str,
    in_values: bool,
    max: usize,
    cx: &QueryContext<'_>,
) -> (Vec<TreeRow>, bool) {
    let (mut found, mut len) = (Vec::new(), 0);
    for (n, (key, entry)) in cx.snapshot.kv_from(folder, folder).enumerate() {
        if n == VISITED_MAX || SEARCHED_LEN_MAX < len || found.len() == max {
            return (found, true);
        }
        let value = if in_values { entry.value() } else { &[] };
        len += key.len() + value.len();
        let [name, value] = [key, value].map(|it| String::from_utf8_lossy(it).to_lowercase());
        if text.split_whitespace().all(|it| name.contains(it) || value.contains(it)) {
            let size = Size::Bytes(entry.value().len());
            found.push(TreeRow { key: key.to_vec(), depth: 0, size });
        }
    }
    (found, false)
}

/// Adds the content of a folder, and that of the folders around `current`.
pub(super) fn add_level(
    tree: &mut Vec<TreeRow>,
    folder: &[u8],
    current: &[u8],
    snapshot: Reader<'_>,
) {
    let depth = folder.iter().filter(|it| **it == b'/').count();
    let is_around = |it: &[u8]| it.ends_with(b"/") && current.starts_with(it);
    let mut names: Vec<_> = Entries::new(folder, snapshot).take(LEVEL_MAX).collect();
    // The folders around the current key are always shown.
    let rest = &current[folder.len()..];
    let end =
        rest.iter().position(|it| *it == b'/').map_or(current.len(), |it| folder.len() + it + 1);
    let next = current[..end].to_vec();
    if names.len() == LEVEL_MAX && !rest.is_empty() && !names.contains(&next) {
        names.push(next);
    }
    for name in names {
        let inner = (is_around(&name) && depth < DEPTH_MAX).then(|| name.clone());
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
    if !is_folder(key) {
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

/// The maximum number of levels of the tree.
const DEPTH_MAX: usize = 32;

/// The maximum number of rows of one folder in the tree.
const LEVEL_MAX: usize = 100;

/// The maximum number of keys that are counted in a folder.
const COUNT_MAX: usize = 999;

/// The maximum number of rows of a folder that are counted beyond the page.
const ENTRIES_MAX: usize = 10_000;

/// The maximum number of keys that a search compares.
const VISITED_MAX: usize = 100_000;

/// The maximum number of bytes that a search compares.
const SEARCHED_LEN_MAX: usize = 16 << 20;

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

#[test]
fn a_full_folder_is_not_part_of_its_own_content() {
    let mut store = tribune_state::Store::default();
    for n in 0..LEVEL_MAX {
        let command =
            kv::Command::Set { key: format!("a/{n}").into(), value: "v".into(), flags: 0 };
        store.apply(store.index().next(), &command.into());
    }
    let mut tree = Vec::new();
    add_level(&mut tree, b"", b"a/", store.view().all());
    assert_eq!(tree.len(), 1 + LEVEL_MAX);
}
