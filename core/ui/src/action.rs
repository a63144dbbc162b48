//! What users can do with objects, the controls for it, and the results.

use maud::{Markup, html};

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
}

/// The word in URLs and the label of each action, in the order of the variants.
const ACTIONS: [(Action, &str, &str); 12] = [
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
}

/// The word in URLs and the text of each result, in the order of the variants.
const RESULTS: [(Done, &str, &str); 11] = [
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
        )
    }

    /// A button that opens the question about the object of the page.
    pub(crate) fn button(self) -> Markup {
        self.link(self.label(), &[])
    }

    /// A button that opens the question with these parameters.
    pub(crate) fn link(self, label: &str, parameters: &[(&str, &str)]) -> Markup {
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
    pub(crate) fn note(self, undo: &Markup) -> Markup {
        let class = if self == Self::Conflict { "warn" } else { "pass" };
        note(class, "status", &html! { (RESULTS[self as usize].2) (undo) })
    }
}

impl Frame<'_> {
    /// The result of the form that the user has just sent.
    pub(crate) fn result(&self) -> Markup {
        html! { @if let Some(done) = self.done { (done.note(&html! {})) } }
    }

    /// Omits controls that change something while there is no leader.
    pub(crate) fn if_writable(&self, controls: Markup) -> Markup {
        if self.is_unconfirmed {
            html! {}
        } else {
            controls
        }
    }

    /// The menu with the less common actions of a page.
    pub(crate) fn menu(&self, items: &[Markup]) -> Markup {
        self.if_writable(html! {
            details.menu.right.dots #actions {
                summary aria-label="Actions" title="Actions" {}
                ul { @for item in items { li { (item) } } }
            }
        })
    }

    /// The box that selects a row. `object` identifies the row in the question.
    pub(crate) fn checkbox(&self, object: &str, name: &str) -> Markup {
        html! {
            input type="checkbox" form="selection" name="object" value=(object)
                aria-label={ "Select " (name) } disabled[self.is_unconfirmed];
        }
    }

    /// The actions for the selected rows. The stylesheet shows them, and counts the rows.
    pub(crate) fn selection(&self, actions: &[Action]) -> Markup {
        self.if_writable(html! {
            form.bulk #selection action="?" data-ask {
                span { "selected" }
                @for it in actions {
                    button.danger[it.is_dangerous()] name="ask" value=(it.word()) { (it.label()) "…" }
                }
            }
        })
    }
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
