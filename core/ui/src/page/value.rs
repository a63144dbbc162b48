//! The value of a key.

use maud::{Markup, html};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use super::keys::Keys;
use crate::component::{bytes, confirmation, time};
use crate::highlight::{Syntax, highlight};

/// A key with its value.
#[derive(Clone, Debug)]
pub struct Value<'a> {
    /// The value.
    pub value: &'a [u8],
    /// The index of the last change.
    pub index: Index,
    /// When the value last changed.
    pub changed: Option<WallTime>,
    /// The number that clients can store with the value.
    pub flags: u64,
    /// The session that holds the lock of the key.
    pub session: Option<String>,
}

impl Value<'_> {
    pub(super) fn actions(&self, page: &Keys<'_>) -> Markup {
        let links = &page.frame.links;
        html! {
            @if self.is_text() {
                a.button href=(links.edit(page.key)) data-edit {
                    "Edit" kbd.only-wide.script aria-hidden="true" { "e" }
                }
            }
            button.danger type="button" popovertarget="gone" { "Delete…" }
            (confirmation(
                "gone",
                &format!("Delete {}?", page.name),
                "The key and its value are deleted for all users.",
                &html! {
                    form method="post" action=(links.key(page.key)) {
                        input type="hidden" name="cas" value=(self.index);
                        button.danger name="do" value="delete" { "Delete" }
                    }
                },
            ))
        }
    }

    fn is_text(&self) -> bool {
        str::from_utf8(self.value).is_ok_and(|it| !it.contains('\0'))
    }

    pub(super) fn content(&self, page: &Keys<'_>) -> Markup {
        let is_text = self.is_text();
        html! {
            dl.facts.thin {
                @if self.changed.is_some() { div { dt { "Changed" } dd { (time(self.changed)) } } }
                div { dt { "Index" } dd { (self.index) } }
                div { dt { "Flags" } dd { (self.flags) } }
                div { dt { "Lock" } dd { (self.session.as_deref().unwrap_or("none")) } }
                div { dt { "Size" } dd { (bytes(self.value.len())) } }
            }
            @if self.value.is_empty() { p.empty { "The value is empty." } }
            @else if is_text { (self.text(page)) }
            @else { (self.binary()) }
            @if (if is_text { SHOWN_MAX } else { BYTES_MAX }) < self.value.len() {
                p.page {
                    "Only the beginning is shown. "
                    a href="?raw" download=(super::keys::last_name(page.key)) { "Download the value" }
                }
            }
        }
    }

    fn text(&self, page: &Keys<'_>) -> Markup {
        let shown = String::from_utf8_lossy(&self.value[..self.value.len().min(SHOWN_MAX)]);
        let syntax = Syntax::guess(page.key, &shown);
        let lines = shown.lines().count().max(1);
        html! {
            figure.code aria-label={ "Value, " (syntax.name()) } {
                pre.lines aria-hidden="true" { @for n in 1..=lines { (n) "\n" } }
                pre.value #value tabindex="0" { (highlight(&shown, syntax)) }
            }
        }
    }

    /// The bytes as hexadecimal numbers, and those that are printable as text.
    fn binary(&self) -> Markup {
        let lines = self.value[..self.value.len().min(BYTES_MAX)].chunks(16).enumerate();
        html! {
            figure.code aria-label="Value, binary" {
                pre.lines aria-hidden="true" {
                    @for (n, _) in lines.clone() { (format!("{:04x}\n", n * 16)) }
                }
                pre.value #value tabindex="0" { @for (_, line) in lines { (dump(line)) "\n" } }
            }
        }
    }
}

fn dump(line: &[u8]) -> String {
    let hex: String = line.iter().map(|it| format!("{it:02x} ")).collect();
    let text = line.iter().map(|it| if it.is_ascii_graphic() { char::from(*it) } else { '·' });
    format!("{hex:<49}{}", text.collect::<String>())
}

/// The maximum length of a text that the page shows.
const SHOWN_MAX: usize = 64 << 10;

/// The maximum length of a binary value that the page shows.
const BYTES_MAX: usize = 4 << 10;

#[test]
fn bytes_are_shown_in_hexadecimal_and_as_text() {
    assert_eq!(dump(b"a\0"), format!("{:<49}{}", "61 00 ", "a·"));
}
