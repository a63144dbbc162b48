//! The difference between two texts.

use maud::{Html, html};
use similar::{ChangeTag, TextDiff};

/// The number of changed lines between two texts, and these lines with one line before and after. `None`: the
/// texts are too long to be compared.
pub(crate) fn difference(old: &str, new: &str) -> Option<(usize, Html)> {
    if LINES_MAX < old.lines().count() + new.lines().count() {
        return None;
    }
    let diff = TextDiff::from_lines(old, new);
    let (mut added, mut removed) = (0, 0);
    for change in diff.iter_all_changes() {
        added += usize::from(change.tag() == ChangeTag::Insert);
        removed += usize::from(change.tag() == ChangeTag::Delete);
    }
    let lines = html! {
        div.diff tabindex="0" role="region" aria-label="Difference" {
            table {
                @for group in diff.grouped_ops(1) {
                    tbody {
                        @for change in group.iter().flat_map(|it| diff.iter_changes(it)) {
                            @let number = change.new_index().or_else(|| change.old_index()).unwrap_or(0) + 1;
                            @let (class, sign) = match change.tag() {
                                ChangeTag::Equal => (None, number.to_string()),
                                ChangeTag::Delete => (Some("del"), "−".to_owned()),
                                ChangeTag::Insert => (Some("add"), "+".to_owned()),
                            };
                            tr class=[class] {
                                td { (sign) }
                                td { (change.value().trim_end_matches(['\r', '\n'])) }
                            }
                        }
                    }
                }
            }
        }
    };
    Some((added.max(removed), lines))
}

/// The first lines that differ between two texts. `None`: they are too long for a list of many changes.
pub(crate) fn summary(old: &str, new: &str) -> Option<Html> {
    if SUMMARY_LEN_MAX < old.len() + new.len()
        || LINES_MAX / 8 < old.lines().count() + new.lines().count()
    {
        return None;
    }
    let diff = TextDiff::from_lines(old, new);
    let changes: Vec<_> =
        diff.iter_all_changes().filter(|it| it.tag() != ChangeTag::Equal).collect();
    Some(html! {
        @for change in changes.iter().take(SUMMARY_LINES) {
            @let line = change.value().trim_end_matches(['\r', '\n']);
            @let start = &line[..line.floor_char_boundary(80)];
            @let is_new = change.tag() == ChangeTag::Insert;
            code.pass-ink[is_new].crit-ink[!is_new] {
                (if is_new { "+ " } else { "− " }) (start) @if start != line { "…" }
            }
        }
        @if SUMMARY_LINES < changes.len() { small { "and " (changes.len() - SUMMARY_LINES) " more" } }
    })
}

/// The maximum length of both texts of a summary, and the number of lines that it shows.
const SUMMARY_LEN_MAX: usize = 64 << 10;
const SUMMARY_LINES: usize = 4;

/// The maximum number of lines of both texts. The time of a comparison grows with its square.
const LINES_MAX: usize = 4_000;

#[test]
fn the_difference_has_the_changed_lines_and_their_neighbours() {
    let (count, html) = difference("a\nb\nc\nd\n", "a\nB\nc\nd\n").expect("the texts are short");
    let html = html.into_string();
    assert_eq!(count, 1);
    let text: Vec<_> =
        html.split("</td>").filter_map(|it| it.rsplit_once('>')).map(|it| it.1).collect();
    assert_eq!(text.join(" "), "1 a − b + B 3 c ");
    assert!(difference("", &"a\n".repeat(5_000)).is_none());
}
