//! The forms about tokens, policies, roles, auth methods and binding rules.

use serde_json::Value;
use tribune_ui::page::AclKind;
use tribune_ui::{Action, Done, Links, segment, user};

use super::{Source, Submission, Task};
use crate::v1::acl::HIDDEN;
use crate::v1::ui::acl::{Address, to_json};
use crate::v1::ui::form::no_such_form;
use crate::v1::ui::{Path, html, see_other};
use crate::wire::error::Error;
use crate::wire::http::{Method, OwnedRequest, Response};

/// What the browser gets after the request about an object.
#[derive(Debug)]
pub(super) struct Outcome {
    kind: AclKind,
    links: Links,
    shows_secret: bool,
    /// The request of the browser, if it comes from the editor.
    editor: Option<OwnedRequest>,
}

impl Source<'_> {
    pub(super) fn acl(&self, path: &Path<'_>) -> Result<Submission, Error> {
        let Address { kind, id, is_new } = Address::parse(path.rest)?;
        let links = Links::new(path.depth, self.datacenter);
        let next_page = format!("{}?done={}", links.acl_list(kind), Done::Deleted.word());
        let (tasks, acl) = match self.fields.get("do").unwrap_or_default() {
            "save" if is_new || !id.is_empty() => {
                // The servers may keep only a hash of the secret, so this can be the only chance to show it.
                let (shows_secret, editor) =
                    (is_new && kind == AclKind::Token, Some(self.request.clone()));
                (vec![self.save(kind, &id)], Some(Outcome { kind, links, shows_secret, editor }))
            }
            "secret" if kind == AclKind::Token => {
                let task = Task::new(&id, [self.about(Method::Get, kind, &id)]);
                (vec![task], Some(Outcome { kind, links, shows_secret: true, editor: None }))
            }
            word if Action::parse(word) == Some(Action::DeleteAcl) => {
                let delete = |id| Task::new(id, [self.about(Method::Delete, kind, id)]);
                (self.fields.all("object").map(delete).collect(), None)
            }
            _ => (Vec::new(), None),
        };
        if tasks.is_empty() {
            Err(no_such_form())
        } else {
            Ok(Submission { tasks, next_page, acl })
        }
    }

    /// Saves the fields of the editor. Without an `id`, the object is new.
    fn save(&self, kind: AclKind, id: &str) -> Task {
        let mut task = Task::new(format!("The {}", kind.name()), []);
        let name = self.fields.get("Name").unwrap_or_default().trim();
        // The API would replace an auth method with the same name.
        if kind == AclKind::AuthMethod && id.is_empty() && !name.is_empty() {
            task.requests.push_back(self.about(Method::Get, kind, name));
            task.expects_absence = true;
        }
        match to_json(kind, self.fields, self.datacenter) {
            Ok(json) => task.requests.push_back(OwnedRequest {
                body: json.to_string().into(),
                ..self.about(Method::Put, kind, id)
            }),
            Err(error) => task.failure = Some((400, error.to_string())),
        }
        task
    }

    fn about(&self, method: Method, kind: AclKind, id: &str) -> OwnedRequest {
        let path = format!("acl/{}/{}", kind.word(), segment(id));
        OwnedRequest { method, ..self.put(path.trim_end_matches('/'), &[], "") }
    }
}

impl Submission {
    /// After the tasks: the request for an editor with the user's fields and the reason why they were refused.
    /// If its response is a page, it replaces that of the submission.
    pub fn review(&self) -> Option<OwnedRequest> {
        let (form, (_, error)) =
            (self.acl.as_ref()?.editor.as_ref()?, self.tasks.first()?.failure.as_ref()?);
        let body = [format!("error={}&", segment(error)).as_bytes(), &form.body].concat();
        Some(OwnedRequest { query: "do=review".to_owned(), body: body.into(), ..form.clone() })
    }
}

impl Outcome {
    /// `row` is the JSON of the object.
    pub(super) fn response(self, row: &[u8]) -> Response {
        let row: Value = serde_json::from_slice(row).unwrap_or_default();
        let id = ["AccessorID", "ID", "Name"].into_iter().find_map(|it| row[it].as_str());
        let mut link = self.links.acl(self.kind, id.unwrap_or_default());
        if self.editor.is_some() {
            link = format!("{link}?done={}", Done::Saved.word());
        }
        let secret = row["SecretID"].as_str().filter(|it| *it != HIDDEN);
        if self.shows_secret {
            html(200, user::secret(&self.links, secret, &link))
        } else {
            see_other(link)
        }
    }
}
