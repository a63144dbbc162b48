//! Parts that several pages share.

use maud::{Html, ToHtml, html};
use tribune_base::time::{Duration, WallTime};

use crate::health::Health;

/// Failing checks with the same output.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Problem<'a> {
    /// The nodes of the checks. In the list of nodes, the services.
    pub places: Vec<&'a str>,
    /// The worst health of the checks.
    pub health: Health,
    /// The first line of the output, or else the name of the check. For maintenance, the reason.
    pub output: &'a str,
}

impl Problem<'_> {
    fn text(&self) -> Html {
        html! {
            (first_names(&self.places))
            @if self.health == Health::Maintenance {
                " in maintenance"
                @if !self.output.is_empty() { ": " (shortened(self.output, 1)) }
            } @else if self.health == Health::Starting {
                " starting: " (shortened(self.output, 1)) " has no result yet"
            } @else {
                " " code { (shortened(self.output, 1)) }
            }
        }
    }

    /// The note above a list of which `count` services have this problem.
    pub(crate) fn note(&self, count: usize) -> Html {
        let text = html! { b { "For " (count) " services on this page: " } (self.text()) };
        note(self.health.min(Health::Warning).class(), "note", &text)
    }
}

/// A button that copies `text`. `what` names it for screen readers.
pub(crate) fn copy(text: &str, what: &str) -> Html {
    html! {
        button.copy.script type="button" data-copy=(text) aria-label={ "Copy " (what) } {
            i.icon.i-copy {}
        }
    }
}

/// The indicator of live updates, which the script maintains. The server reports each change.
pub(crate) fn live() -> Html {
    html! {
        span.live.script title="This page updates itself" {
            "Live " span.only-wide data-index {}
        }
    }
}

/// As [`live`], for a page that the script requests every few seconds, because its content changes all the
/// time.
pub(crate) fn live_every(seconds: u32) -> Html {
    html! {
        span.live.script title="This page updates itself" data-every=(seconds) {
            "Live " span.only-wide { "· every " (seconds) " s" }
        }
    }
}

/// The rows with the causes of an object's problems, in a table with `columns` columns.
pub(crate) fn problems(problems: &[Problem<'_>], columns: usize) -> Html {
    html! {
        @for problem in problems.iter().take(PROBLEMS_MAX) {
            tr.why.w[problem.health == Health::Warning] {
                td colspan=(columns) { (problem.text()) }
            }
        }
        @if PROBLEMS_MAX < problems.len() {
            @let count = problems.len() - PROBLEMS_MAX;
            tr.why { td colspan=(columns) { "and " (count) " more problem" @if count != 1 { "s" } } }
        }
    }
}

/// The beginning of a check's output, for lists: they repeat the checks of a node for each of its services.
/// The outputs of `count` checks share the space.
pub(crate) fn shortened(output: &str, count: usize) -> &str {
    &output[..output.floor_char_boundary(OUTPUT_LEN_MAX / count)]
}

/// A text that was written for a terminal. Its parts between backticks are code.
pub(crate) fn with_code(text: &str) -> Html {
    let is_paired = text.matches('`').count().is_multiple_of(2);
    html! {
        @if is_paired {
            @for (n, part) in text.split('`').enumerate() {
                @if n.is_multiple_of(2) { (part) } @else { code { (part) } }
            }
        } @else { (text) }
    }
}

/// The first names of a list, and the number of the others.
fn first_names(names: &[&str]) -> Html {
    let shown = &names[..names.len().min(NAMES_MAX)];
    html! {
        (shown.join(", "))
        @if shown.len() < names.len() { " and " (names.len() - shown.len()) " more" }
    }
}

/// A time, of which the script shows the age: `4 min`.
pub(crate) fn time(at: Option<WallTime>) -> Html {
    html! { @if let Some(at) = at { (time_element(at, false)) } }
}

/// A time in a sentence: `4 min ago`.
pub(crate) fn ago(at: WallTime) -> Html {
    time_element(at, true)
}

fn time_element(at: WallTime, is_ago: bool) -> Html {
    let text = at.to_string();
    // Without the script, the date and the minute: `2026-05-12 13:58`.
    html! { time datetime=(text) data-ago[is_ago] { (text[..16].replace('T', " ")) } }
}

/// The heading of a page about one object: breadcrumbs, the title, and buttons for actions.
pub(crate) fn heading(breadcrumbs: &Html, title: &Html, actions: &Html) -> Html {
    html! {
        div.top { p.crumbs { (breadcrumbs) } h1 { (title) } div.end { (actions) } }
    }
}

/// A message with a symbol. `class` is that of a [`Health`], and `role` is `alert` or `status`.
pub(crate) fn note(class: &str, role: &str, text: &Html) -> Html {
    html! {
        div class={ "note " (class) } role=(role) {
            span class={ "s " (class) } aria-hidden="true" {}
            div { (text) }
        }
    }
}

/// A field of a form that the user does not see.
pub(crate) fn hidden(name: &str, value: impl ToHtml) -> Html {
    html! { input type="hidden" name=(name) value=(value); }
}

/// A part of a page with a heading.
pub(crate) fn section(id: &str, title: &str, content: &Html) -> Html {
    html! { section aria-labelledby=(id) { h2 id=(id) { (title) } (content) } }
}

/// The length of a value: `183 B`, `1.1 kB`.
pub fn bytes(len: usize) -> String {
    match len {
        0..1_000 => format!("{len} B"),
        1_000..1_000_000 => format!("{}.{} kB", len / 1_000, len / 100 % 10),
        1_000_000..1_000_000_000 => format!("{}.{} MB", len / 1_000_000, len / 100_000 % 10),
        _ => format!("{:.1} GB", len as f64 / 1e9),
    }
}

/// A long duration, rounded down: `90 s`, `3 h`, `30 days`.
pub fn period(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, "days"), (3_600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|it| 2 * it.0 <= seconds).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

/// A short duration: `9 ms`, `1.1 ms`.
pub(crate) fn milliseconds(duration: Duration) -> String {
    let micros = duration.as_micros();
    if micros < 9_950 {
        format!("{}.{} ms", (micros + 50) / 1_000, (micros + 50) / 100 % 10)
    } else {
        format!("{} ms", (micros + 500) / 1_000)
    }
}

/// The page of a node has the whole output.
const OUTPUT_LEN_MAX: usize = 1 << 10;

/// The maximum number of different problems in a list.
pub(crate) const PROBLEMS_MAX: usize = 2;

/// The maximum number of nodes that a problem names.
const NAMES_MAX: usize = 3;

#[test]
fn a_size_has_the_greatest_unit_that_it_fills() {
    let sizes = [999, 1_000, 999_999_999, 1_000_000_000].map(bytes);
    assert_eq!(sizes, ["999 B", "1.0 kB", "999.9 MB", "1.0 GB"]);
}

#[test]
fn round_trip_times_have_two_significant_digits() {
    let cases = [(0, "0.0 ms"), (1_149, "1.1 ms"), (9_949, "9.9 ms"), (9_950, "10 ms")];
    for (micros, want) in cases {
        assert_eq!(milliseconds(Duration::from_micros(micros)), want);
    }
}
