//! A folder of keys, and the results of a search in all keys.

use maud::{Markup, html};
use tribune_base::time::WallTime;

use super::keys::{Keys, Size, TreeRow, last_name};
use crate::component::{confirmation, time};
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
    /// The number of keys, also in inner folders.
    pub size: Size,
}

/// The keys whose names match a search.
#[derive(Clone, Debug)]
pub struct Found<'a> {
    /// The text that the user searches for.
    pub text: &'a str,
    /// The keys that were found.
    pub rows: Vec<TreeRow>,
    /// Whether the search ended early.
    pub is_incomplete: bool,
}

impl Folder {
    pub(super) fn actions(&self, page: &Keys<'_>) -> Markup {
        let links = &page.frame.links;
        html! {
            button type="button" popovertarget="create" { "New key" }
            dialog #create popover aria-labelledby="create-title" {
                form action=(links.create(page.key)) data-plain {
                    h2 #create-title { "New key" }
                    p { label for="name" { "Name in " (if page.key.is_empty() { "/" } else { &page.name }) } }
                    p { input #name name="name" required autofocus autocomplete="off" spellcheck="false"; }
                    div.end { button.main { "Continue" } }
                }
            }
            @if !page.key.is_empty() && !self.rows.is_empty() {
                button.danger type="button" popovertarget="gone" { "Delete…" }
                (confirmation(
                    "gone",
                    &format!("Delete {}?", page.name),
                    &format!("All {} keys in this folder are deleted, for all users.", self.size.text()),
                    &html! {
                        form method="post" action=(links.key(page.key)) {
                            button.danger name="do" value="delete-all" { "Delete" }
                        }
                    },
                ))
            }
        }
    }

    pub(super) fn content(&self, page: &Keys<'_>) -> Markup {
        if self.rows.is_empty() && self.list.page == 0 {
            return html! {
                div.empty {
                    h2 { "No keys" }
                    p { "Keys hold configuration and other small values, up to 512 kB each." }
                    pre.block tabindex="0" { code { "tribune kv put app/colour blue" } }
                }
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
                            td.r.soft { (row.size.text()) @if row.is_folder() { " keys" } }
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
                p.page { "There are more keys than a search can visit. Search for a longer text." }
            }
        }
    }
}
