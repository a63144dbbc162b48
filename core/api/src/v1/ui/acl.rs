//! The pages about tokens, policies, roles, auth methods and binding rules. None contains a secret.

mod editor;
mod row;

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tribune_acl::{Needs, Resource};
use tribune_base::secret::Secret;
use tribune_state::acl::{Body, Grants, Kind, Link, Row};
use tribune_ui::page::{
    AccessTest, AclEditor, AclKind, AclList, AclObject, AclOff, Field, Question, Verdict,
};
use tribune_ui::{Action, Frame, List, Section};

pub(super) use self::editor::to_json;
pub(super) use self::row::link;
use super::form::Fields;
use super::frame::{absent, document, frame};
use super::{Place, list, no_such_page, question};
use crate::ask::Ask;
use crate::evaluate::QueryContext;
use crate::sort;
use crate::v1::acl::Explanation;
use crate::wire::error::Error;
use crate::wire::parameter::decode;

/// A page below `acls/`.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct AclPage {
    address: Address,
    view: View,
}

/// A path below `acls/`.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Address {
    pub(super) kind: AclKind,
    /// The id of an object, or the name of an auth method. Empty: none.
    pub(super) id: String,
    /// Whether this is the path of the form for a new object.
    pub(super) is_new: bool,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum View {
    List(List),
    Object(Option<AccessTest>),
    /// The editor. That for a new object starts with the fields of the object in the address, if there is one.
    Edit,
    /// The editor with this form, which was refused. It may contain the credential of an auth method.
    Review(Secret),
    /// The question before the deletion of the objects with these ids.
    Delete(BTreeSet<String>),
}

impl Address {
    pub(super) fn parse(path: &str) -> Result<Self, Error> {
        let mut segments = path.split('/');
        let kind = segments.next().and_then(AclKind::parse).ok_or_else(no_such_page)?;
        let id = segments.next().unwrap_or_default();
        let is_new = id == "create";
        Ok(Self { kind, id: if is_new { String::new() } else { decode(id).into_owned() }, is_new })
    }
}

/// The paths of the endpoints with the same data as the page at `path` below `acls/`.
pub(super) fn same_data(path: &str) -> Vec<String> {
    let Ok(Address { kind, id, .. }) = Address::parse(path) else { return Vec::new() };
    vec![format!("/v1/acl/{}", kind.path()), format!("/v1/acl/{}/{id}", kind.word())]
}

impl AclPage {
    pub(super) fn get(ask: &Ask<'_>, path: &str) -> Result<Self, Error> {
        let mut address = Address::parse(path)?;
        let view = if ask.has("ask") {
            question::action(ask, &[Action::DeleteAcl])?;
            View::Delete(
                ask.params("object").chain([&*address.id]).map(ToOwned::to_owned).collect(),
            )
        } else if address.is_new {
            address.id = ask.param("from").unwrap_or_default().to_owned();
            View::Edit
        } else if address.id.is_empty() {
            View::List(list(ask)?)
        } else if ask.has("edit") {
            View::Edit
        } else {
            let name = ask.param("name").unwrap_or_default();
            let parse = |it| {
                AccessTest::parse(it, name).ok_or_else(|| Error::bad("There is no such permission"))
            };
            View::Object(ask.filled("test").map(parse).transpose()?)
        };
        Ok(Self { address, view })
    }

    pub(super) fn review(path: &str, form: &str) -> Result<Self, Error> {
        Ok(Self { address: Address::parse(path)?, view: View::Review(Secret(form).owned()) })
    }

    /// Whether the page contains the text of one user.
    pub(super) const fn is_personal(&self) -> bool {
        matches!(self.view, View::Review(_))
    }

    pub(super) fn needs(&self, needs: &mut Needs<'_>) {
        match self.view {
            View::List(_) | View::Object(_) => needs.read(Resource::Acl, ""),
            View::Edit | View::Review(_) | View::Delete(_) => needs.write(Resource::Acl, ""),
        }
    }

    pub(super) fn render(&self, place: Place, cx: &QueryContext<'_>) -> (u16, String) {
        let Address { kind, ref id, is_new } = self.address;
        let frame = frame(place, Section::Access, cx);
        let html = match (&self.view, row::find(kind, id, cx)) {
            _ if !frame.has_acl => document(&AclOff { frame }, cx),
            (View::List(list), _) => document(&objects(frame, kind, list, cx), cx),
            (View::Object(test), Some(row)) => document(&object(frame, row, test.as_ref(), cx), cx),
            (View::Edit, row) if is_new || row.is_some() => {
                self.editor(frame, &row.map(|it| editor::form(it, cx)).unwrap_or_default(), cx)
            }
            (View::Review(form), _) => return (400, self.editor(frame, &form.0, cx)),
            (View::Delete(ids), _) => {
                let rows = ids.iter().filter_map(|it| row::find(kind, it, cx));
                let rows =
                    rows.map(|it| (row::with_users(it, cx), Field::hidden("object", row::id(it))));
                let (objects, fields) = rows.unzip();
                document(&Question { frame, action: Action::DeleteAcl, objects, fields }, cx)
            }
            (View::Object(_) | View::Edit, _) => {
                let title = format!("There is no {} {id}", kind.name());
                return absent(frame, cx, title, Vec::new(), id, [].into_iter(), |links, it| {
                    links.acl(kind, it)
                });
            }
        };
        (200, html)
    }

    fn editor(&self, frame: Frame<'_>, form: &str, cx: &QueryContext<'_>) -> String {
        let Address { kind, ref id, is_new } = self.address;
        let (title, back) = if is_new {
            (format!("New {}", kind.name()), frame.links.acl_list(kind))
        } else {
            let name = row::find(kind, id, cx).map_or_else(|| id.clone(), row::name);
            (format!("Edit {name}"), frame.links.acl(kind, id))
        };
        let form = Fields::parse(form);
        let fields = editor::fields(kind, is_new, &form, cx);
        document(&AclEditor { frame, kind, title, fields, error: form.get("error"), back }, cx)
    }
}

fn objects<'a>(
    frame: Frame<'a>,
    kind: AclKind,
    list: &'a List,
    cx: &QueryContext<'_>,
) -> AclList<'a> {
    let filter = list.filter.to_lowercase();
    let rows = cx.snapshot.acl_rows_of(row::stored_kind(kind));
    let mut found: Vec<_> =
        rows.filter(|it| filter.is_empty() || row::matches(it, &filter, cx)).collect();
    // Tokens have no name, so the newest come first.
    sort::by_key(&mut found, |it| (&it.name, Reverse(it.create), it.id));
    let rows = list.on_page(found.iter()).map(|it| row::shown(it, &frame.links, cx)).collect();
    AclList { frame, kind, list, total: found.len(), rows }
}

fn object<'a>(
    frame: Frame<'a>,
    row: &Row,
    test: Option<&'a AccessTest>,
    cx: &QueryContext<'_>,
) -> AclObject<'a> {
    let state = cx.snapshot.snapshot();
    let as_policy =
        Grants { policies: vec![Link { id: row.id, ..Link::default() }], ..Grants::default() };
    let grants = if row.kind() == Kind::Policy { Some(&as_policy) } else { row.grants() };
    let test = test.and_then(|test| {
        let Explanation { access, source, rule } =
            Explanation::of_grants(state, grants?, test.resource, &test.name)?;
        Some((test, Verdict { is_allowed: test.access <= access, source, rule }))
    });
    let mut shown = row::shown(row, &frame.links, cx);
    shown.facts.extend(row::used_by(row, &frame.links, cx).map(|it| ("Used by", it)));
    let code = match &row.body {
        Body::Policy(it) => Some(("Rules", it.rules.clone())),
        Body::AuthMethod(it) => Some(("Settings", editor::settings(it))),
        Body::Role(_) | Body::Token(_) | Body::BindingRule(_) => None,
    };
    let rules = grants
        .and_then(|it| state.rules_of(it))
        .map(|it| (it, state.acl_status().settings.default));
    AclObject { frame, kind: row::shown_kind(row.kind()), row: shown, code, rules, test }
}
