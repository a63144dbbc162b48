//! What users can do with objects, the controls for it, and the results.

use maud::{Html, html};

use crate::component::note;
use crate::frame::Frame;
use crate::link::form_encoded;

/// An action with a [`Question`](crate::page::Question). The URL of the question is that of the object's page
/// with `?ask=`, and its form has the field `do`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // See the labels below.
pub enum Action {
    MaintenanceOn,
    MaintenanceOff,
    Deregister,
    RemoveNode,
    EndSessions,
    Transfer,
    RemoveServer,
    Autopilot,
    CreateKey,
    CopyKey,
    DeleteFolder,
    DeleteKey,
    DeleteAcl,
}

/// The word in URLs and the label of each action, in the order of the variants.
const ACTIONS: [(Action, &str, &str); 13] = [
    (Action::MaintenanceOn, "maintenance-on", "Start maintenance"),
    (Action::MaintenanceOff, "maintenance-off", "End maintenance"),
    (Action::Deregister, "deregister", "Deregister"),
    (Action::RemoveNode, "remove-node", "Remove from the pool"),
    (Action::EndSessions, "end", "End sessions"),
    (Action::Transfer, "transfer", "Transfer leadership"),
    (Action::RemoveServer, "remove-server", "Remove a server"),
    (Action::Autopilot, "autopilot", "Change autopilot settings"),
    (Action::CreateKey, "create", "New key"),
    (Action::CopyKey, "copy", "Copy to another datacenter"),
    (Action::DeleteFolder, "delete-all", "Delete the folder"),
    (Action::DeleteKey, "delete", "Delete the key"),
    (Action::DeleteAcl, "delete-acl", "Delete"),
];

/// The result of a form. URLs contain a word and not the text, so a link cannot make a page show any text.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // See the texts below.
pub enum Done {
    Saved,
    Deleted,
    Restored,
    Copied,
    Conflict,
    MaintenanceOn,
    MaintenanceOff,
    Deregistered,
    Removed,
    Ended,
    Transferred,
    Resumed,
}

/// The word in URLs and the text of each result, in the order of the variants.
const RESULTS: [(Done, &str, &str); 12] = [
    (Done::Saved, "saved", "Saved."),
    (Done::Deleted, "deleted", "Deleted."),
    (Done::Restored, "restored", "Restored."),
    (Done::Copied, "copied", "Copied. This is the copy."),
    (
        Done::Conflict,
        "conflict",
        "Nothing was changed, because another user was faster. This is the new state.",
    ),
    (Done::MaintenanceOn, "maintenance-on", "Maintenance has started."),
    (Done::MaintenanceOff, "maintenance-off", "Maintenance has ended."),
    (Done::Deregistered, "deregistered", "Deregistered."),
    (Done::Removed, "removed", "Removed."),
    (Done::Ended, "ended", "The sessions have ended."),
    (Done::Transferred, "transferred", "Leadership was transferred."),
    (Done::Resumed, "resumed", "Resumed. Running instances try the current keys again."),
];

impl Action {
    /// The action that a URL or a form names.
    pub fn parse(word: &str) -> Option<Self> {
        ACTIONS.iter().find(|it| it.1 == word).map(|it| it.0)
    }

    pub(crate) const fn word(self) -> &'static str {
        ACTIONS[self as usize].1
    }

    pub(crate) const fn label(self) -> &'static str {
        ACTIONS[self as usize].2
    }

    /// Whether it removes something.
    pub(crate) const fn is_dangerous(self) -> bool {
        matches!(
            self,
            Self::Deregister
                | Self::RemoveNode
                | Self::EndSessions
                | Self::RemoveServer
                | Self::DeleteFolder
                | Self::DeleteKey
                | Self::DeleteAcl
        )
    }

    /// A button that opens the question about the object of the page.
    pub(crate) fn button(self) -> Html {
        self.link(self.label(), &[])
    }

    /// A button that opens the question with these parameters.
    pub(crate) fn link(self, label: &str, parameters: &[(&str, &str)]) -> Html {
        let query = form_encoded(&[&[("ask", self.word())], parameters].concat());
        html! { a.button.danger[self.is_dangerous()] href={ "?" (query) } data-ask { (label) "…" } }
    }
}

impl Done {
    /// The result that a URL names.
    pub fn parse(word: &str) -> Option<Self> {
        RESULTS.iter().find(|it| it.1 == word).map(|it| it.0)
    }

    /// The word in URLs.
    pub const fn word(self) -> &'static str {
        RESULTS[self as usize].1
    }

    /// The message, with a control that undoes the action.
    pub(crate) fn note(self, undo: &Html) -> Html {
        let class = if self == Self::Conflict { "warn" } else { "pass" };
        note(class, "status", &html! { (RESULTS[self as usize].2) (undo) })
    }
}

impl Frame<'_> {
    /// The result of the form that the user has just sent.
    pub(crate) fn result(&self) -> Html {
        html! { @if let Some(done) = self.done { (done.note(&html! {})) } }
    }

    /// The actions that the user can apply to one of the rows with these `names`. The stylesheet shows them
    /// while rows are selected, and counts those.
    pub(crate) fn selection(&self, actions: &[Action], names: &[&str]) -> Html {
        let is_allowed = |action: &&Action| names.iter().any(|it| self.allows(**action, it));
        html! {
            form.bulk #selection action="?" data-ask {
                span { "selected" }
                @for it in actions.iter().filter(is_allowed) {
                    button.danger[it.is_dangerous()] name="ask" value=(it.word()) { (it.label()) "…" }
                }
            }
        }
    }
}

/// The menu with the less common actions of a page.
pub(crate) fn menu(items: &[Html]) -> Html {
    html! {
        @if !items.is_empty() {
            details.menu.right.dots #actions {
                summary aria-label="Actions" title="Actions" {}
                ul { @for item in items { li { (item) } } }
            }
        }
    }
}

/// The box that selects a row. `object` identifies the row in the question.
pub(crate) fn checkbox(object: &str, name: &str) -> Html {
    html! { input type="checkbox" form="selection" name="object" value=(object) aria-label={ "Select " (name) }; }
}

/// The button that opens an editor.
pub(crate) fn edit(link: &str) -> Html {
    html! { a.button href=(link) data-edit { "Edit" kbd.only-wide.script aria-hidden="true" { "e" } } }
}

#[test]
fn each_action_and_result_is_found_by_its_word() {
    for (action, ..) in ACTIONS {
        assert_eq!(Action::parse(action.word()), Some(action));
    }
    for (done, ..) in RESULTS {
        assert_eq!(Done::parse(done.word()), Some(done));
    }
}
