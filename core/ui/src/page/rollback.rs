//! The return of a folder to an earlier index.

use maud::{Html, html};
use tribune_base::id::Index;

use super::keys::Keys;
use super::versions::changed_lines;
use crate::component::hidden;
use crate::{Action, Frame, List, Page};

/// What a rollback would change, with its form.
#[derive(Clone, Debug)]
pub struct RollbackPage<'a> {
    /// The page of the folder.
    pub keys: Keys<'a>,
    /// The earlier index.
    pub to: Index,
    /// The last change in the folder. After a later one, the form changes nothing.
    pub cas: Index,
    /// The number of the page.
    pub list: &'a List,
    /// The number of changes on all pages.
    pub total: usize,
    /// The changes on this page.
    pub changes: Vec<KeyChange<'a>>,
}

/// The change of one key.
#[derive(Clone, Debug)]
pub struct KeyChange<'a> {
    /// The key.
    pub key: &'a [u8],
    /// `None`: the key is created.
    pub old: Option<&'a [u8]>,
    /// `None`: the key is deleted.
    pub new: Option<&'a [u8]>,
}

impl Page for RollbackPage<'_> {
    fn frame(&self) -> &Frame<'_> {
        self.keys.frame()
    }

    fn title(&self) -> &str {
        self.keys.title()
    }

    fn content(&self) -> Html {
        self.keys.around(&html! {
            div.note.version {
                span {
                    b { "Rollback" } " to index " (self.to) ": "
                    @match self.total {
                        0 => "the keys are as they were then.",
                        1 => "one key changes.",
                        count => { (count) " keys change together." }
                    }
                }
                @if self.total != 0 && self.keys.may_roll_back() {
                    form.end method="post" action="?" {
                        (hidden("to", self.to.0)) (hidden("cas", self.cas.0))
                        button.main name="do" value="restore-all" { "Roll back the folder" }
                    }
                }
            }
            @if self.total != 0 {
                table {
                    thead { tr { th { "Key" } th { "Change" } } }
                    @for it in &self.changes { (it.row(self.frame())) }
                }
                (self.list.pager_with(self.total, "key", &format!("&version={}", self.to)))
            }
        })
    }
}

impl Keys<'_> {
    pub(super) fn may_roll_back(&self) -> bool {
        self.key.ends_with(b"/") && self.frame.allows(Action::DeleteFolder, self.key)
    }
}

impl KeyChange<'_> {
    fn row(&self, frame: &Frame<'_>) -> Html {
        html! {
            tbody {
                tr {
                    td.fill { a.name href=(frame.links.key(self.key)) { (String::from_utf8_lossy(self.key)) } }
                    td.fill.change {
                        @match (self.old, self.new) {
                            (_, None) => "is deleted",
                            (None, _) => "is created again",
                            (Some(old), Some(new)) => (changed_lines(old, new)),
                        }
                    }
                }
            }
        }
    }
}
