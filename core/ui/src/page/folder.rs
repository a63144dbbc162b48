//! A folder of keys, and the results of a search in all keys.

use maud::{Markup, html};
use tribune_base::time::WallTime;

use super::keys::{Keys, Size, TreeRow, last_name};
use crate::action::{Action, menu};
use crate::component::time;
use crate::list::List;

/// The content of a folder.
#[derive(Clone, Debug)]
pub struct Folder {
    /// The number of the page.
    pub list: List,
    /// The number of folders and keys that are directly in the folder.
    pub total: usize,
    /// The folders and keys on this page, and when each key last changed.
    pub rows: Vec<(TreeRow, Option<WallTime>)>,
    /// Whether the history covers all keys in the folder.
    pub has_history: bool,
}

/// The keys that match a search.
#[derive(Clone, Debug)]
pub struct Found<'a> {
    /// The text that the user searches for.
    pub text: &'a str,
    /// Whether the search includes values.
    pub in_values: bool,
    /// The keys that were found.
    pub rows: Vec<TreeRow>,
    /// Whether the search ended early.
    pub is_incomplete: bool,
}

impl Folder {
    pub(super) fn actions(&self, page: &Keys<'_>) -> Markup {
        let mut items = vec![html! { a href="?export" download="keys.json" { "Export as JSON" } }];
        if !page.key.is_empty() {
            items.extend(page.frame.buttons(&[Action::DeleteFolder], page.key));
        }
        let create =
            html! { a.button href=(page.frame.links.create(page.key)) data-ask { "New key…" } };
        html! {
            @if self.has_history { a.button href="?history" { "History" } }
            @if page.frame.allows(Action::CreateKey, page.key) { (create) }
            (menu(&items))
        }
    }

    pub(super) fn content(&self, page: &Keys<'_>) -> Markup {
        if self.rows.is_empty() && self.list.page == 0 {
            let empty = html! {
                div.empty {
                    h2 { "No keys" }
                    p { "Keys hold configuration and other small values, up to 512 kB each." }
                    pre.block tabindex="0" { code { "tribune kv put app/colour blue" } }
                }
            };
            return if page.frame.allows(Action::CreateKey, page.key) {
                empty
            } else {
                page.frame.empty(empty)
            };
        }
        html! {
            table {
                thead { tr { th { "Name" } th.r { "Size" } th.r { "Changed" } } }
                @for (row, changed) in &self.rows {
                    tbody {
                        tr {
                            td.fill {
                                a.name href=(page.frame.links.key(&row.key)) { (last_name(&row.key)) }
                            }
                            td.r.soft {
                                (row.size.text())
                                @if row.size == Size::Keys(1, false) { " key" } @else if row.is_folder() { " keys" }
                            }
                            td.r.soft { (time(*changed)) }
                        }
                    }
                }
            }
            (self.list.pager(self.total, "name"))
        }
    }
}

impl Found<'_> {
    pub(super) fn content(&self, page: &Keys<'_>) -> Markup {
        html! {
            @if self.rows.is_empty() { p.empty { "No key contains " b { (self.text) } "." } }
            @else {
                table {
                    thead { tr { th { "Keys with " (self.text) } th.r { "Size" } } }
                    @for row in &self.rows {
                        tbody {
                            tr {
                                td.fill {
                                    a.name href=(page.frame.links.key(&row.key)) {
                                        (String::from_utf8_lossy(&row.key))
                                    }
                                }
                                td.r.soft { (row.size.text()) }
                            }
                        }
                    }
                }
            }
            @if self.is_incomplete {
                p.page { "The search has ended early. Search in a smaller folder, or for a longer text." }
            }
        }
    }
}
