//! The fields of forms, and the forms that change keys.

use std::borrow::Cow;

use bytes::Bytes;
use tribune_base::id::Index;
use tribune_base::json::base64_decode;
use tribune_base::text::has_dot_segment;
use tribune_state::kv_history::{self, Keys, Moment};
use tribune_state::{Entry, kv};
use tribune_ui::{Done, Links, Syntax};

use super::keys::{Draft, KeysPage, is_folder, syntax_error};
use super::{AclPage, Page, Path, flags, read, see_other};
use crate::ask::Ask;
use crate::plan::{Plan, WriteAnswer};
use crate::wire::error::Error;
use crate::wire::http::Response;
use crate::wire::parameter::decode;

/// A form whose command was executed. It determines where the browser goes next.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Form {
    /// Saves a value, unless it has changed.
    Save,
    /// Deletes keys, unless they have changed.
    Delete,
    /// Puts an earlier value back, unless the key has changed.
    Restore,
    /// Changes a flag, unless its key has changed.
    Flag,
}

impl Form {
    /// The response. `is_done`: the condition of the command held. All locations are relative to the page.
    pub(crate) fn response(self, is_done: bool, index: Index) -> Response {
        let done = |it: Done| (303, format!("?done={}&at={index}", it.word()));
        let (status, location) = match (self, is_done) {
            (Self::Save, true) => done(Done::Saved),
            // With this status, the browser sends the form again to the new location. The text of the user
            // therefore does not get lost.
            (Self::Save, false) => (307, "?do=review".to_owned()),
            (Self::Delete, true) => done(Done::Deleted),
            (Self::Restore, true) => done(Done::Restored),
            // The form is sent to the URL of the flag, below that of its set.
            (Self::Flag, true) => (303, format!("./?done={}", Done::Saved.word())),
            (Self::Flag, false) => (303, format!("./?done={}", Done::Conflict.word())),
            (Self::Delete | Self::Restore, false) => {
                (303, format!("?done={}", Done::Conflict.word()))
            }
        };
        Response::empty(status).with_header("Location", location)
    }
}

/// The fields of a form.
pub(super) struct Fields<'a>(Vec<(Cow<'a, str>, Cow<'a, str>)>);

impl<'a> Fields<'a> {
    pub(super) fn parse(body: &'a str) -> Self {
        let pairs = body.split('&').filter_map(|it| it.split_once('='));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs().filter(move |it| it.0 == name).map(|it| it.1)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// A field in base64.
    pub(super) fn bytes(&self, name: &str) -> Option<Bytes> {
        base64_decode(self.get(name)?).ok().map(Bytes::from)
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.get(name).and_then(|it| it.parse().ok()).unwrap_or(0)
    }

    /// The text of the editor. Forms send all ends of lines as `\r\n`.
    pub(super) fn text(&self) -> String {
        let text = self.get("value").unwrap_or_default();
        let keeps = self.get("newline") == Some("crlf");
        if keeps { text.to_owned() } else { text.replace("\r\n", "\n") }
    }
}

pub(super) fn post(ask: &Ask<'_>) -> Result<Plan, Error> {
    let path = Path::parse(ask.request.path).ok_or(Error::UnknownPath)?;
    let body = String::from_utf8_lossy(&ask.request.body);
    let fields = Fields::parse(&body);
    // The parameter of the URL comes from `Form::response`.
    let action = ask.filled("do").or_else(|| fields.get("do")).unwrap_or("save");
    let commit = |command: tribune_state::Command, form| {
        Ok(ask.commit_in(&path.datacenter, Entry::from(command), WriteAnswer::Form(form)))
    };
    let key = path.key();
    let index = Index(fields.number("cas"));
    let syntax = fields.get("syntax").and_then(Syntax::parse);
    match (path.section, action) {
        ("kv", "save" | "save-anyway") if !key.is_empty() && fields.get("value").is_some() => {
            let value = Bytes::from(fields.text());
            crate::v1::kv::check_len(ask, &value)?;
            // After a conflict, the user may decide to replace the newer value, which is at this index.
            let over = fields.get("over").and_then(|it| it.parse().ok()).map(Index);
            // The user has seen the verdict beside the conflict.
            if action == "save" && over.is_none() && syntax_error(&key, &value, syntax).is_some() {
                return Ok(Plan::Answer(Form::Save.response(false, index)));
            }
            let (flags, index) = (fields.number("flags"), over.unwrap_or(index));
            commit(kv::Command::Cas { key, value, flags, index }.into(), Form::Save)
        }
        ("kv", "review") if !key.is_empty() => {
            if let Some(plan) = ask.other_datacenter(&path.datacenter) {
                return Ok(plan);
            }
            let draft = Draft { text: fields.text(), index, syntax };
            crate::v1::kv::check_len(ask, draft.text.as_bytes())?;
            read(ask, path.depth, Page::Keys(KeysPage::edit(key, Some(draft))))
        }
        ("kv", "delete") if !key.is_empty() => {
            commit(kv::Command::DeleteCas { key, index }.into(), Form::Delete)
        }
        ("kv", "delete-all") if key.ends_with(b"/") => {
            commit(kv::Command::DeleteTree { prefix: key }.into(), Form::Delete)
        }
        ("kv", "restore") if !key.is_empty() => {
            let (value, flags) =
                (fields.bytes("bytes").ok_or_else(no_such_form)?, fields.number("flags"));
            crate::v1::kv::check_len(ask, &value)?;
            commit(kv::Command::Cas { key, value, flags, index }.into(), Form::Restore)
        }
        ("kv", "restore-all") if key.ends_with(b"/") && index != Index(0) => {
            let to =
                fields.get("to").map_or(Ok(index.0 - 1), str::parse).map_err(|_| no_such_form())?;
            let (keys, to) = (Keys::under(key), Moment::Index(Index(to)));
            commit(
                kv_history::Command::Rollback { keys, to, cas: Some(index) }.into(),
                Form::Restore,
            )
        }
        ("flags", _) => commit(flags::change(ask, &path, &fields)?.into(), Form::Flag),
        ("acls", "review") => match ask.other_datacenter(&path.datacenter) {
            Some(plan) => Ok(plan),
            None => read(ask, path.depth, Page::Acl(AclPage::review(path.rest, &body)?)),
        },
        ("kv", "create") => {
            let name = new_name(&fields)?;
            let (key, links) =
                ([&key, name.as_bytes()].concat(), Links::new(path.depth, &path.datacenter));

            Ok(Plan::Answer(see_other(links.edit(&key))))
        }
        _ => Err(no_such_form()),
    }
}

pub(super) fn no_such_form() -> Error {
    Error::bad("This form does not exist, or is incomplete")
}

#[test]
fn forms_keep_the_ends_of_lines() {
    let text = |body| Fields::parse(body).text();
    assert_eq!(text("cas=1&value=a%0D%0Ab+%2B"), "a\nb +");
    assert_eq!(text("newline=crlf&value=a%0D%0Ab"), "a\r\nb");
}

/// The name of a new key in its folder.
fn new_name<'a>(fields: &'a Fields<'_>) -> Result<&'a str, Error> {
    let name = fields.get("name").unwrap_or_default().trim();
    if name.starts_with('/') || is_folder(name.as_bytes()) {
        return Err(Error::bad("A key needs a name that neither starts nor ends with a slash"));
    }
    if has_dot_segment(name.as_bytes()) {
        return Err(Error::bad(
            "A key needs a name without a segment . or .., which most clients cannot read",
        ));
    }
    Ok(name)
}
