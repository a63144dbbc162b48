//! The flags of a set, and the forms that change them.

use bytes::Bytes;
use serde_json::Value;
use tribune_acl::Needs;
use tribune_base::id::Index;
use tribune_base::json::base64;
use tribune_base::time::WallTime;
use tribune_state::Topic;
use tribune_state::kv::{self, Entry};
use tribune_ui::page::{Field, FlagDetails, FlagKind, FlagRow, Flags, KillSwitch, Tried};
use tribune_ui::{Action, List, Section};

use super::form::{Fields, no_such_form};
use super::frame::{document, frame};
use super::keys::is_folder;
use super::{Path, Place, list, no_such_page, question};
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::plan::Context;
use crate::v1::flags::edit::{self, Change};
use crate::v1::flags::flag::Flag;
use crate::v1::flags::{FOLDER, Input, text};
use crate::v1::kv::{check_len, needs_list};
use crate::wire::error::Error;

/// The page of a set.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct FlagsPage {
    folder: Bytes,
    list: List,
    /// Whether the page is the form for a new flag.
    is_form: bool,
    /// The context that the user tries, and the time for the rules.
    pub(super) trial: Option<(String, WallTime)>,
}

impl FlagsPage {
    pub(super) fn get(ask: &Ask<'_>, path: &Path<'_>) -> Result<Self, Error> {
        let trial = ask.filled("context").map(|it| (it.to_owned(), WallTime(0)));
        let folder = Some(key(path)).filter(|it| is_folder(it)).ok_or_else(no_such_page)?;
        Ok(Self { folder, list: list(ask)?, is_form: ask.has("ask"), trial })
    }

    pub(super) fn topic(&self) -> Topic {
        kv::Topic::Prefix(self.folder.clone()).into()
    }

    pub(super) fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        needs_list(&self.folder, context, needs);
    }

    pub(super) fn render(&self, place: Place, cx: &QueryContext<'_>) -> String {
        if self.is_form {
            return question::render(place, Section::Flags, Action::CreateKey, self.form(), cx);
        }
        let filter = self.list.filter.to_lowercase();
        let matches = |key: &&[u8]| {
            let name = String::from_utf8_lossy(&key[self.folder.len()..]).to_lowercase();
            !name.is_empty() && filter.split_whitespace().all(|it| name.contains(it))
        };
        let mut keys = cx.snapshot.kv_names(&self.folder, b"/", b"");
        let (sets, flags): (Vec<_>, Vec<_>) =
            keys.by_ref().take(VISITED_MAX).filter(matches).partition(|it| is_folder(it));
        let context = self.trial.as_ref().map(|(typed, now)| (text::context(typed), *now));
        let valid =
            context.as_ref().and_then(|(context, now)| Some((context.as_ref().ok()?, *now)));
        let entries = flags.iter().take(ROWS_MAX).filter_map(|it| cx.snapshot.kv_get(it).1);
        let rows = entries.map(|it| self.row(it, valid)).collect();
        let flags = Flags {
            frame: frame(place, Section::Flags, cx),
            set: &self.folder[FOLDER.len()..],
            list: &self.list,
            context: self.trial.as_ref().map_or("", |it| &it.0),
            invalid: context.as_ref().and_then(|it| Some(&*it.0.as_ref().err()?.details)),
            is_incomplete: ROWS_MAX < sets.len().max(flags.len()) || keys.next().is_some(),
            sets: sets.iter().take(ROWS_MAX).map(|it| &it[FOLDER.len()..]).collect(),
            rows,
        };
        document(&flags, cx)
    }

    fn form(&self) -> question::Content {
        let options =
            [("false", "Off"), ("true", "On")].map(|it| (it.0.to_owned(), it.1.to_owned())).into();
        let fields = vec![
            Field::text("name", "Name", ""),
            Field::text("description", "Description", ""),
            Field::Select { name: "value", label: "Value", options },
        ];
        (vec![format!("In /{}", String::from_utf8_lossy(&self.folder))], fields)
    }

    fn row<'a>(
        &self,
        entry: &'a Entry,
        trial: Option<(&Value, WallTime)>,
    ) -> (FlagRow<'a>, FlagDetails) {
        let name = String::from_utf8_lossy(&entry.key()[self.folder.len()..]).into_owned();
        let document = text::document(entry.value());
        let flag = document.as_ref().map_err(Clone::clone).and_then(Flag::of);
        let tried = flag.as_ref().ok().zip(trial).map(|(flag, (context, now))| {
            let result = flag.resolve(Input { name: &name, context, now }, &mut 0);
            result
                .map_err(|it| it.details)
                .map(|it| Tried { value: it.value.map(Value::to_string), reason: it.reason.name() })
        });
        let switch = flag.as_ref().ok().copied().and_then(edit::kill_switch);
        let kind = match flag {
            Ok(Flag::Constant(Value::Bool(is_on))) => FlagKind::Boolean(*is_on),
            Ok(Flag::Constant(value)) => FlagKind::Constant(value.to_string()),
            Ok(Flag::Variants(flag)) => FlagKind::Variants {
                is_enabled: flag.is_enabled,
                default: flag.default.map(|it| it.0.to_owned()),
                has_rule: flag.targeting.is_some(),
            },
            Err(failure) => FlagKind::Broken(failure.details),
        };
        let description = document.as_ref().ok().and_then(|it| it["description"].as_str());
        let details =
            FlagDetails { switch, description: description.unwrap_or_default().to_owned() };
        let row = FlagRow {
            key: entry.key(),
            stored: kind.is_on().map(|_| (base64(entry.value()), entry.flags(), entry.modify())),
            percentage: document
                .ok()
                .filter(|_| switch != Some(KillSwitch::Resume))
                .and_then(edit::percentage),
            name,
            kind,
            tried,
        };
        (row, details)
    }
}

/// The command of a form. The form has the value that the user has seen, and its index.
pub(super) fn change(
    ask: &Ask<'_>,
    path: &Path<'_>,
    fields: &Fields<'_>,
) -> Result<kv::Command, Error> {
    let key = Some(key(path)).filter(|it| !is_folder(it)).ok_or_else(no_such_form)?;
    let change = match (fields.get("do"), fields.get("percent").map(str::parse)) {
        (Some("switch"), _) => Change::Switch,
        (Some("kill-switch"), _) => Change::KillSwitch,
        (Some("percentage"), Some(Ok(percent))) if (0.0..=100.0).contains(&percent) => {
            Change::Percentage(percent)
        }
        (Some("percentage"), _) => {
            return Err(Error::bad("A percentage is a number from 0 to 100"));
        }
        _ => return Err(no_such_form()),
    };
    let value = change.apply(&fields.bytes("bytes").ok_or_else(no_such_form)?);
    let value = value.ok_or_else(|| Error::bad("Use the editor of the key to change this flag"))?;
    check_len(ask, value.as_bytes())?;
    let (flags, index) = (fields.number("flags"), Index(fields.number("cas")));
    Ok(kv::Command::Cas { key, value: value.into(), flags, index })
}

/// The key and the value from the form for a new flag.
pub(super) fn new_flag(path: &Path<'_>, fields: &Fields<'_>) -> Result<(Vec<u8>, String), Error> {
    let name = fields.get("name").unwrap_or_default().trim();
    if name.split('/').any(|it| ["", ".", ".."].contains(&it)) {
        return Err(Error::bad("A flag needs a name that neither starts nor ends with a slash"));
    }
    let mut flag = Value::Bool(fields.get("value") == Some("true"));
    if let Some(description) = fields.get("description").filter(|it| !it.is_empty()) {
        edit::give_variants(&mut flag);
        flag["description"] = description.into();
    }
    let value = format!("{flag:#}");
    text::document(value.as_bytes()).map_err(|it| Error::bad(it.details))?;
    Ok(([&key(path), name.as_bytes()].concat(), value))
}

fn key(path: &Path<'_>) -> Bytes {
    [FOLDER.as_bytes(), &path.key()].concat().into()
}

/// The maximum number of flags on a page, and that of sets.
const ROWS_MAX: usize = 100;

/// The maximum number of flags and sets that the filter reads.
const VISITED_MAX: usize = 100_000;
