//! The value of a key.

use maud::{Html, html};
use tribune_acl::Resource;
use tribune_base::id::Index;
use tribune_base::time::WallTime;

use super::Restore;
use super::keys::{Keys, last_name};
use crate::action::{Action, edit, menu};
use crate::component::{ago, bytes};
use crate::frame::Section;
use crate::highlight::{Syntax, listing};
use crate::link::segment;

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
    /// The name or else the id of the session that holds the lock of the key.
    pub session: Option<String>,
}

impl Value<'_> {
    pub(super) fn actions(&self, page: &Keys<'_>) -> Html {
        let links = &page.frame.links;
        let mut items =
            vec![html! { a href="?raw" download=(last_name(page.key)) { "Download the value" } }];
        let may_write = page.frame.may_write(Resource::Key, page.key);
        if may_write && 1 < page.frame.datacenters.len() {
            items.push(Action::CopyKey.button());
        }
        items.extend(may_write.then(|| match page.versions {
            Some(_) => {
                Restore::Absence { cas: self.index }.form(Action::DeleteKey.label(), "danger")
            }
            None => Action::DeleteKey.button(),
        }));
        html! {
            @if as_text(self.value).is_some() && may_write { (edit(&links.edit(page.key))) }
            (menu(&items))
        }
    }

    pub(super) fn content(&self, page: &Keys<'_>) -> Html {
        let locks = page.frame.links.section(Section::Locks);
        html! {
            dl.facts.thin {
                @if let Some(at) = self.changed { div { dt { "Changed" } dd { (ago(at)) } } }
                div { dt { "Index" } dd { (self.index) } }
                div { dt { "Flags" } dd { (self.flags) } }
                div {
                    dt { "Lock" }
                    dd {
                        @if let Some(holder) = &self.session {
                            "held by " a href={ (locks) "?filter=" (segment(&page.name)) } { (holder) }
                        } @else { "none" }
                    }
                }
                div { dt { "Size" } dd { (bytes(self.value.len())) } }
            }
            (show(page.key, self.value))
        }
    }
}

/// The value, unless it is binary.
pub fn as_text(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|it| !it.contains('\0'))
}

/// A value, or its beginning.
pub(super) fn show(key: &[u8], value: &[u8]) -> Html {
    let is_text = as_text(value).is_some();
    let shown = &value[..value.len().min(if is_text { SHOWN_MAX } else { BYTES_MAX })];
    html! {
        @if value.is_empty() { p.empty { "The value is empty." } }
        @else if is_text { (text(key, shown)) }
        @else { (binary(shown)) }
        @if shown.len() < value.len() {
            p.page {
                "Only the beginning is shown. "
                a href="?raw" download=(last_name(key)) { "Download the current value" }
            }
        }
    }
}

fn text(key: &[u8], value: &[u8]) -> Html {
    let shown = String::from_utf8_lossy(value);
    listing("Value", &shown, Syntax::guess(key, &shown))
}

/// The bytes as hexadecimal numbers, and those that are printable as text.
fn binary(value: &[u8]) -> Html {
    let lines = value.chunks(16).enumerate();
    html! {
        figure.code aria-label="Value, binary" {
            pre.lines aria-hidden="true" {
                @for (n, _) in lines.clone() { (format!("{:04x}\n", n * 16)) }
            }
            pre.value #value tabindex="0" { @for (_, line) in lines { (dump(line)) "\n" } }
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
