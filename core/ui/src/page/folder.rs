//! A folder of keys, and the results of a search in all keys.

use maud::{Html, html};
use tribune_base::time::WallTime;

use super::keys::{Keys, Pane, Size, TreeRow, last_name};
use super::{Instances, as_text, consumers};
use crate::action::{Action, menu};
use crate::component::time;
use crate::list::List;
use crate::shell::example;
use crate::{Frame, Page};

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

/// A folder with the values of its keys, and the instances that read them.
#[derive(Clone, Debug)]
pub struct FolderPage<'a> {
    /// The page, whose pane is a [`Folder`].
    pub keys: Keys<'a>,
    /// One for each row of the folder. An inner folder has none.
    pub previews: Vec<Option<Preview<'a>>>,
    /// The instances.
    pub instances: Instances,
}

/// What the row of a key shows of it.
#[derive(Clone, Debug)]
pub struct Preview<'a> {
    /// The whole value.
    pub value: &'a [u8],
    /// The client that has written it.
    pub author: Option<String>,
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

impl Page for FolderPage<'_> {
    fn frame(&self) -> &Frame<'_> {
        self.keys.frame()
    }

    fn title(&self) -> &str {
        self.keys.title()
    }

    fn content(&self) -> Html {
        self.keys.around(&html! {
            @if let Pane::Folder(it) = &self.keys.pane { (it.content(&self.keys, &self.previews)) }
            (self.instances.content())
            @if !self.keys.key.is_empty() { (consumers::in_page(self.frame())) }
        })
    }
}

impl Preview<'_> {
    /// The beginning of the value. A name that suggests a secret hides it from people who look at the same screen.
    fn content(&self, name: &str) -> Html {
        let starts_character = |at: &usize| self.value[*at] & 0xc0 != 0x80;
        let end =
            (PREVIEW_LEN..self.value.len()).find(starts_character).unwrap_or(self.value.len());
        html! {
            @match as_text(&self.value[..end]) {
                Some("") => span.soft { "empty" },
                _ if suggests_secret(name) => span.soft { "open to see" },
                Some(text) => code { (text) @if end < self.value.len() { "…" } },
                None => span.soft { "binary" },
            }
        }
    }
}

/// Whether the name of a key suggests that its value is a secret.
pub fn suggests_secret(name: &str) -> bool {
    let name = name.to_lowercase();
    SECRET_WORDS.split(' ').any(|it| name.contains(it)) || name.ends_with("key")
}

const PREVIEW_LEN: usize = 80;

/// In English, simplified and traditional Chinese, Japanese, Korean and Russian.
const SECRET_WORDS: &str = "credential passw private secret token 密码 口令 密钥 秘钥 私钥 令牌 凭证 凭据 \
    密碼 密鑰 金鑰 私鑰 權杖 憑證 パスワード トークン 秘密 비밀 암호 토큰 пароль секрет токен";

impl Folder {
    pub(super) fn actions(&self, page: &Keys<'_>) -> Html {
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

    pub(super) fn content(&self, page: &Keys<'_>, previews: &[Option<Preview<'_>>]) -> Html {
        if self.rows.is_empty() && self.list.page == 0 {
            let empty = html! {
                div.empty {
                    h2 { "No keys" }
                    p { "Keys hold configuration and other small values, up to 512 kB each." }
                    @let folder = if page.key.is_empty() { "app/" } else { &page.name };
                    (example(&page.frame.cli("kv put", &[], &[&format!("{folder}colour"), "blue"])))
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
                thead {
                    tr {
                        th { "Name" } th { "Value" } @if self.has_history { th.w3 { "By" } }
                        th.w2.r { "Size" } th.r { "Changed" }
                    }
                }
                @for (n, (row, changed)) in self.rows.iter().enumerate() {
                    @let preview = previews.get(n).and_then(Option::as_ref);
                    tbody {
                        tr {
                            td.fill {
                                a.name href=(page.frame.links.key(&row.key)) { (last_name(&row.key)) }
                            }
                            td.preview { @if let Some(it) = preview { (it.content(&last_name(&row.key))) } }
                            @if self.has_history {
                                @let author = preview.and_then(|it| it.author.as_deref());
                                td.w3.soft.preview title=[author] { (author.unwrap_or_default()) }
                            }
                            td.w2.r.soft {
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
    pub(super) fn content(&self, page: &Keys<'_>) -> Html {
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
