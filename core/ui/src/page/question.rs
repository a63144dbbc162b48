//! The question before an action. It is a page of its own, which the script shows in a dialog. Live updates
//! therefore cannot change what the user confirms.

use maud::{Html, html};

use super::consumers;
use crate::Page;
use crate::action::Action;
use crate::component::hidden;
use crate::frame::{Frame, Section};

/// The question before an action.
#[derive(Clone, Debug)]
pub struct Question<'a> {
    /// The part around the page.
    pub frame: Frame<'a>,
    /// The action.
    pub action: Action,
    /// A description of each object that the action changes. Empty: the action is not possible.
    pub objects: Vec<String>,
    /// The fields of the form.
    pub fields: Vec<Field>,
}

/// A field of a form.
#[derive(Clone, Debug)]
#[allow(missing_docs)] // The names are those of HTML.
pub enum Field {
    Hidden {
        name: &'static str,
        value: String,
    },
    Text {
        name: &'static str,
        label: &'static str,
        value: String,
    },
    /// Each option is a value and its label. The first one is selected.
    Select {
        name: &'static str,
        label: &'static str,
        options: Vec<(String, String)>,
    },
    /// Several lines of code. `example` is shown while the field is empty.
    Code {
        name: &'static str,
        label: &'static str,
        example: &'static str,
        value: String,
    },
    /// Each option is a value, and whether it is selected.
    Checkboxes {
        name: &'static str,
        label: &'static str,
        options: Vec<(String, bool)>,
    },
    /// An explanation of the previous field.
    Hint(&'static str),
}

impl Field {
    /// A field that the user does not see.
    pub fn hidden(name: &'static str, value: impl ToString) -> Self {
        Self::Hidden { name, value: value.to_string() }
    }

    /// A line of text.
    pub fn text(name: &'static str, label: &'static str, value: impl ToString) -> Self {
        Self::Text { name, label, value: value.to_string() }
    }

    pub(super) fn content(&self, has_focus: bool) -> Html {
        html! {
            @match self {
                Self::Hidden { name, value } => (hidden(name, value)),
                Self::Text { name, label, value } => label {
                    (label)
                    input name=(name) value=(value) autofocus[has_focus] autocomplete="off" spellcheck="false";
                },
                Self::Code { name, label, example, value } => label {
                    (label)
                    textarea.mono name=(name) rows="16" placeholder=(example) spellcheck="false" { "\n" (value) }
                },
                Self::Checkboxes { name, label, options } => @if !options.is_empty() {
                    fieldset {
                        legend { (label) }
                        div {
                            @for (value, is_on) in options {
                                label { input type="checkbox" name=(name) value=(value) checked[*is_on]; (value) }
                            }
                        }
                    }
                },
                Self::Hint(text) => p.hint { (text) },
                Self::Select { name, label, options } => label {
                    (label)
                    select name=(name) { @for (value, label) in options { option value=(value) { (label) } } }
                },
            }
        }
    }
}

impl Page for Question<'_> {
    fn frame(&self) -> &Frame<'_> {
        &self.frame
    }

    fn title(&self) -> &str {
        if self.frame.section == Section::Flags { "New flag" } else { self.action.label() }
    }

    fn content(&self) -> Html {
        let is_possible = !self.objects.is_empty();
        let is_dangerous = self.action.is_dangerous();
        let focused =
            self.fields.iter().position(|it| is_possible && matches!(it, Field::Text { .. }));
        let (page, label) = match (self.frame.section, self.action) {
            (Section::Flags, _) => ("?", "Create"),
            // The original's URL for a new key is below its folder.
            (_, Action::CreateKey) => ("./", "Continue"),
            _ => ("?", self.title()),
        };
        html! {
            form.form #question method="post" action=(page) {
                h1 { (self.title()) }
                @if is_possible {
                    ul.objects {
                        @for object in self.objects.iter().take(OBJECTS_MAX) { li { (object) } }
                        @if OBJECTS_MAX < self.objects.len() {
                            li { "and " (self.objects.len() - OBJECTS_MAX) " more" }
                        }
                    }
                    p { (effect(self.action)) }
                    @if self.action == Action::DeleteFolder { (consumers::in_question(&self.frame)) }
                    @for (n, field) in self.fields.iter().enumerate() { (field.content(focused == Some(n))) }
                } @else {
                    p { (obstacle(self.action)) }
                }
                div.row {
                    a.button href=(page) data-cancel autofocus[focused.is_none()] { "Cancel" }
                    button.danger[is_dangerous].main[!is_dangerous] name="do" value=(self.action.word())
                        disabled[!is_possible || self.frame.is_unconfirmed] { (label) }
                }
            }
        }
    }
}

const fn effect(action: Action) -> &'static str {
    match action {
        Action::MaintenanceOn => {
            "DNS and queries for healthy instances omit these until the maintenance ends. \
             The programs continue to run."
        }
        Action::MaintenanceOff => "Clients find these again if their checks pass.",
        Action::Deregister => {
            "Clients no longer find these instances. Their agents deregister them too. An instance \
             returns only if its agent is down now, or reads it from a configuration file again."
        }
        Action::RemoveNode => {
            "These nodes leave the pool and the catalog, and their sessions end. An agent that \
             still runs rejoins, so stop it first."
        }
        Action::EndSessions => {
            "Other sessions can acquire the locks after the lock delay. The previous holders notice \
             at their next request."
        }
        Action::Transfer => "Writes wait until the new leader has taken over. Nothing is lost.",
        Action::RemoveServer => {
            "The server no longer counts for the quorum. A server that still runs is added again \
             later, so stop it first."
        }
        Action::Autopilot => {
            "Autopilot promotes new servers once they are stable, and removes failed ones."
        }
        Action::CreateKey => "A name such as app/colour also creates its folder.",
        Action::CopyKey => "The copy replaces a key with the same name there.",
        Action::DeleteFolder => {
            "All keys in the folder are deleted. They can be restored only if the folder has a history."
        }
        Action::DeleteAcl => {
            "Clients lose the permissions that depend on these at once. This cannot be undone."
        }
        Action::DeleteKey => {
            "The key has no history. You can undo the deletion on the next page, but not later."
        }
    }
}

/// Why an action has no objects.
const fn obstacle(action: Action) -> &'static str {
    match action {
        Action::Transfer => "No other server is a healthy voter.",
        Action::RemoveServer => "The leader is the only server.",
        Action::DeleteKey
        | Action::DeleteAcl
        | Action::MaintenanceOn
        | Action::MaintenanceOff
        | Action::Deregister
        | Action::RemoveNode
        | Action::EndSessions
        | Action::Autopilot
        | Action::CreateKey
        | Action::CopyKey
        | Action::DeleteFolder => "The selected objects no longer exist.",
    }
}

/// The maximum number of objects that a question lists.
const OBJECTS_MAX: usize = 12;
