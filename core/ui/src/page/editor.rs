//! The editor of a value.

use maud::{Html, html};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use super::keys::Keys;
use crate::asset::EDITOR;
use crate::component::ago;
use crate::diff::difference;
use crate::highlight::Syntax;

/// The editor of a value. It saves the text only if the key has not changed since `index`.
#[derive(Clone, Debug)]
pub struct Editor<'a> {
    /// The text of the user.
    pub text: &'a str,
    /// The value in the state. `None`: the key does not exist.
    pub stored: Option<&'a str>,
    /// The index of the value when the user opened the editor. Zero: the key did not exist.
    pub index: Index,
    /// The index of the value in the state. Zero: the key does not exist.
    pub stored_index: Index,
    /// When the value in the state was written.
    pub changed: Option<WallTime>,
    /// The client that has written it.
    pub author: Option<String>,
    /// The number that clients can store with the value. The editor does not change it.
    pub flags: u64,
    /// The syntax of the text.
    pub syntax: Syntax,
    /// Why the text is refused.
    pub invalid: Option<String>,
}

impl Editor<'_> {
    pub(super) fn content(&self, page: &Keys<'_>) -> Html {
        let links = &page.frame.links;
        html! {
            form method="post" action=(links.key(page.key)) data-editor {
                input type="hidden" name="cas" value=(self.index);
                input type="hidden" name="flags" value=(self.flags);
                // Browsers send all line ends of a form as `\r\n`.
                @if self.text.contains("\r\n") { input type="hidden" name="newline" value="crlf"; }
                div.head {
                    label for="text" {
                        "Value of the " (if self.stored.is_some() { "existing" } else { "new" }) " key"
                    }
                    div.end {
                        label.vh for="syntax" { "Syntax" }
                        select #syntax name="syntax" {
                            @for syntax in Syntax::ALL {
                                option selected[syntax == self.syntax] { (syntax.name()) }
                            }
                        }
                    }
                }
                div.code.edit {
                    pre.lines.script aria-hidden="true" data-lines {}
                    div {
                        pre.value.script aria-hidden="true" data-paint {}
                        // HTML ignores a line end at the start of a text area.
                        textarea #text name="value" spellcheck="false" autocapitalize="off"
                            autocomplete="off" aria-describedby="verdict indent" autofocus { "\n" (self.text) }
                    }
                }
                p.hint.script.only-wide #indent { "Tab indents. To leave the editor, press Escape and then Tab." }
                div #review { (self.review()) (self.buttons(page)) }
            }
            script src=(links.asset(&EDITOR)) defer {}
        }
    }

    fn buttons(&self, page: &Keys<'_>) -> Html {
        html! {
            section.form #buttons aria-label="Actions" {
                div.row {
                    button.main name="do" value="save" { "Save" }
                    @if self.invalid.is_some() { button.danger #anyway name="do" value="save-anyway" { "Save anyway" } }
                    button.no-script name="do" value="review" { "Review" }
                    a.button href=(page.frame.links.key(page.key)) { "Cancel" }
                    small { "Not saved if another user has changed the key in the meantime." }
                }
            }
        }
    }

    /// The part that the script updates after each input: errors and changed lines.
    fn review(&self) -> Html {
        let changes = difference(self.stored.unwrap_or_default(), self.text);
        html! {
            p.verdict #verdict role="status" {
                @if let Some(why) = &self.invalid {
                    span.s.crit aria-hidden="true" {} (why)
                } @else if self.syntax != Syntax::Text {
                    span.s.pass aria-hidden="true" {} "Valid " (self.syntax.name())
                }
            }
            @if self.index != self.stored_index { (self.conflict()) }
            @match changes {
                None => { p.soft { "The texts are too long to compare." } }
                Some((0, _)) => {}
                Some((count, lines)) => {
                    section aria-labelledby="changes" {
                        div.head {
                            h2 #changes { "Changes" }
                            span.soft { (count) " line" @if count != 1 { "s" } }
                        }
                        (lines)
                    }
                }
            }
        }
    }

    fn conflict(&self) -> Html {
        let what = if self.stored.is_some() { "changed" } else { "deleted" };
        html! {
            p.note.warn role="alert" {
                span.s.warn aria-hidden="true" {}
                span {
                    b { "Another user has " (what) " this key after you opened it. " }
                    @if let Some(at) = self.changed {
                        "It was written " (ago(at)) @if let Some(it) = &self.author { " by " (it) } ". "
                    }
                    "Your text is kept. Below is how it differs from the new value."
                }
                button.end name="over" value=(self.stored_index) { "Replace the new value" }
            }
        }
    }
}
