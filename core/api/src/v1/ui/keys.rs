//! Folders, keys and their editor.

use bytes::Bytes;
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::json::base64;
use tribune_state::{Topic, kv};
use tribune_ui::page::{Editor, Field, FolderPage, Found, Keys, Pane, Value, as_text};
use tribune_ui::{Action, List, Section, Syntax};

use super::frame::{document, frame};
use super::versions::{History, undo};
use super::{Place, folder, instances, list, locks, question};
use crate::ask::Ask;
use crate::evaluate::{Answer, QueryContext};
use crate::plan::{Context, Plan};
use crate::syntax::Format;
use crate::v1::kv::needs_list;
use crate::wire::error::Error;
use crate::wire::http::Content;

/// A page about a key or a folder.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct KeysPage {
    /// A folder ends with a slash or is empty.
    key: Bytes,
    /// The index of the change that the user has just made.
    pub(super) changed: Option<Index>,
    list: List,
    view: View,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum View {
    /// A folder or a value.
    Show,
    /// The keys that contain this text, in lower case.
    Find {
        text: String,
        in_values: bool,
    },
    /// The newest changes in a folder.
    History,
    /// What a return of a folder to this index would change.
    Rollback(Index),
    /// The value at an index.
    Compare(Index),
    Question(Action),
    Export,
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
    let decode = |path: &str| Bytes::from(tribune_ui::key_in_path(path));
    if let Some(folder) = path.strip_suffix("create").filter(|it| is_folder(it.as_bytes())) {
        return Ok(Ok(KeysPage::new(decode(folder), View::Question(Action::CreateKey))));
    }
    if let Some(key) = path.strip_suffix("/edit") {
        return Ok(Ok(KeysPage::edit(decode(key), None)));
    }
    let key = decode(path);
    if ask.has("raw") {
        return ask.read(crate::v1::kv::Query::One { key, raw: true }).map(Err);
    }
    let view = match (is_folder(&key), ask.filled("find"), ask.number("version")?) {
        (true, ..) if ask.has("ask") => {
            View::Question(question::action(ask, &[Action::DeleteFolder])?)
        }
        (false, ..) if ask.has("ask") => {
            View::Question(question::action(ask, &[Action::CopyKey, Action::DeleteKey])?)
        }
        (true, ..) if ask.has("export") => View::Export,
        (true, ..) if ask.has("history") => View::History,
        (true, Some(text), _) => {
            View::Find { text: text.trim().to_lowercase(), in_values: ask.has("values") }
        }
        (true, _, Some(index)) => View::Rollback(Index(index)),
        (false, _, Some(index)) => View::Compare(Index(index)),
        _ => View::Show,
    };
    Ok(Ok(KeysPage { key, changed: ask.number("at")?.map(Index), list: list(ask)?, view }))
}

pub(super) fn is_folder(key: &[u8]) -> bool {
    key.is_empty() || key.ends_with(b"/")
}

impl KeysPage {
    fn new(key: Bytes, view: View) -> Self {
        Self { key, changed: None, list: List::default(), view }
    }

    pub(super) fn edit(key: Bytes, draft: Option<Draft>) -> Self {
        Self::new(key, View::Edit(draft))
    }

    /// The script requests folders at intervals, so that a busy folder does not cost a rendering for each
    /// change.
    pub(super) fn topic(&self) -> Topic {
        kv::Topic::Key(self.key.clone()).into()
    }

    pub(super) fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        if matches!(self.view, View::Edit(_)) {
            needs.write(Resource::Key, &self.key);
        } else if is_folder(&self.key) {
            needs_list(&self.key, context, needs);
        } else {
            needs.read(Resource::Key, &self.key);
        }
    }

    /// Whether the page contains the text of one user.
    pub(super) const fn is_personal(&self) -> bool {
        matches!(self.view, View::Edit(Some(_)))
    }

    pub(super) fn answer(&self, place: Place, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let key: &[u8] = &self.key;
        let entry = cx.snapshot.kv_get(key).1;
        let needs_history =
            !is_folder(key) || matches!(self.view, View::History | View::Rollback(_));
        let history = if needs_history { History::of(&self.key, cx) } else { History::default() };
        let pane = match (&self.view, entry) {
            (View::Export, _) => return Ok(folder::export(key, cx).into()),
            (View::Question(action), _) => {
                let content = subject(*action, key, cx).unwrap_or_default();
                let html = question::render(place, Section::Keys, *action, content, cx);
                return Ok(Answer::new(Content::Html, html.into()));
            }
            // The editor would destroy a binary value.
            (View::Edit(None), Some(it)) if as_text(it.value()).is_none() => {
                return Err(Error::bad("The value is binary. Change it with `tribune kv put`"));
            }
            (View::Edit(draft), _) => Pane::Editor(editor(key, draft.as_ref(), &history, cx)),
            (View::Find { text, in_values }, _) => {
                let (rows, is_incomplete) = folder::find(key, text, *in_values, FOUND_MAX, cx);
                Pane::Found(Found { text, in_values: *in_values, rows, is_incomplete })
            }
            (View::History | View::Rollback(_), _) => Pane::History,
            (View::Compare(index), _) => {
                let missing =
                    || Error::not_found("The history does not have this version of the key");
                Pane::Comparison(history.compare(*index, entry, cx).ok_or_else(missing)?)
            }
            (View::Show, _) if is_folder(key) => Pane::Folder(folder::folder(key, &self.list, cx)),
            (View::Show, Some(entry)) => Pane::Value(Value {
                value: entry.value(),
                index: entry.modify(),
                changed: cx.snapshot.time_of(entry.modify()),
                flags: entry.flags(),
                session: entry.session().map(|id| {
                    cx.snapshot.session(id).1.map_or_else(|| id.to_string(), locks::holder)
                }),
            }),
            (View::Show, None) => Pane::Absent,
        };
        let status = if matches!(pane, Pane::Absent) { 404 } else { 200 };
        let mut tree = Vec::new();
        let root = cx.listable(key).filter(|it| is_folder(it));
        root.iter().for_each(|it| folder::add_level(&mut tree, it, key, cx.snapshot));
        let sees_all = root == Some(b"") && cx.snapshot.permissions().reads_all(&[Resource::Key]);
        let page = Keys {
            frame: frame(place, Section::Keys, cx),
            key,
            name: String::from_utf8_lossy(key),
            count: sees_all.then(|| cx.snapshot.snapshot().key_count()),
            tree,
            undo: self.changed.and_then(|at| undo(key, at, cx)),
            versions: history.page(key, &self.list, cx),
            pane,
        };
        let html = match (&self.view, &page.pane) {
            (View::Rollback(to), _) => document(&history.rollback(page, *to, &self.list, cx)?, cx),
            (_, Pane::Folder(it)) => {
                let previews = it.rows.iter().map(|it| folder::preview(&it.0.key, cx)).collect();
                document(
                    &FolderPage { keys: page, previews, instances: instances::of(key, cx) },
                    cx,
                )
            }
            _ => document(&page, cx),
        };
        Ok(Answer::new(Content::Html, html.into()).with_status(status))
    }
}

/// The content of the question before an action. `None`: the key does not exist.
fn subject(action: Action, key: &[u8], cx: &QueryContext<'_>) -> Option<question::Content> {
    let name = String::from_utf8_lossy(key).into_owned();
    if action == Action::CreateKey {
        return Some((vec![format!("In /{name}")], vec![Field::text("name", "Name", "")]));
    }
    if action == Action::DeleteFolder {
        let count = cx.snapshot.kv_from(key, key).count();
        let history = cx.snapshot.snapshot().kv_history_rule(key).map_or("off", |_| "on");
        return Some((
            vec![name, format!("Keys: {count}"), format!("History: {history}")],
            Vec::new(),
        ));
    }
    let entry = cx.snapshot.kv_get(key).1?;
    if action == Action::DeleteKey {
        return Some((vec![name], vec![Field::hidden("cas", entry.modify())]));
    }
    let others = cx.coordinates.datacenter_names(cx.context).into_iter().skip(1);
    let options = others.map(|it| (it.to_owned(), it.to_owned())).collect();
    let fields = vec![
        Field::Select { name: "datacenter", label: "Datacenter", options },
        Field::hidden("bytes", base64(entry.value())),
        Field::hidden("flags", entry.flags()),
    ];
    Some((vec![name], fields))
}

fn editor<'a>(
    key: &[u8],
    draft: Option<&'a Draft>,
    history: &History,
    cx: &QueryContext<'a>,
) -> Editor<'a> {
    let entry = cx.snapshot.kv_get(key).1;
    let stored = entry.map(|it| as_text(it.value()).unwrap_or_default());
    let stored_index = entry.map_or(Index(0), kv::Entry::modify);
    let text = draft.map(|it| it.text.as_str()).or(stored).unwrap_or_default();
    let detected = || {
        let format =
            Format::of(&String::from_utf8_lossy(key), text.as_bytes(), entry.map(kv::Entry::value));
        FORMATS.iter().find(|it| it.1 == format).map_or(Syntax::Text, |it| it.0)
    };
    let syntax = draft.and_then(|it| it.syntax).unwrap_or_else(detected);
    Editor {
        text,
        stored,
        index: draft.map_or(stored_index, |it| it.index),
        stored_index,
        changed: cx.snapshot.time_of(stored_index),
        author: history.last_author(cx),
        flags: entry.map_or(0, kv::Entry::flags),
        syntax,
        invalid: syntax_error(key, text.as_bytes(), Some(syntax)),
    }
}

/// Why `tribune kv apply` would refuse a value, or why it lacks the syntax that the editor has `selected`.
pub(super) fn syntax_error(key: &[u8], value: &[u8], selected: Option<Syntax>) -> Option<String> {
    let key = String::from_utf8_lossy(key);
    let own = Format::of(&key, value, None);
    let other = FORMATS.iter().find(|it| Some(it.0) == selected && it.1 != own).map(|it| it.1);
    other.into_iter().chain([own]).find_map(|it| it.check(&key, value).err())
}

const FORMATS: [(Syntax, Format); 3] =
    [(Syntax::Json, Format::Json), (Syntax::Yaml, Format::Yaml), (Syntax::Hcl, Format::Hcl)];

/// The maximum number of results of a search.
const FOUND_MAX: usize = 1_000;
