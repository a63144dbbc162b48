//! The history of an object's health.

use maud::{Html, html};
use tribune_base::time::WallTime;

use crate::component::{ago, section};
use crate::health::Health;

/// A period in which an object was not passing. Before these, a passing one may say since when it exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Period {
    /// When it began. Zero: before the start of the history.
    pub start: WallTime,
    /// When it ended. `None`: it continues.
    pub end: Option<WallTime>,
    /// The worst health in this period.
    pub health: Health,
}

/// A change of a check, an instance or a member.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Event<'a> {
    /// When it happened.
    pub at: WallTime,
    /// The new health. `None`: the object was removed.
    pub health: Option<Health>,
    /// The instance, or the node.
    pub place: &'a str,
    /// The name of the check, or else what happened.
    pub check: &'a str,
    /// The first line of its output.
    pub output: &'a str,
}

/// The periods of the last 24 hours. They are drawn in minutes since 1970, and the script moves the visible
/// part, so that the page does not change when only time passes.
pub(crate) fn day(periods: &[Period]) -> Html {
    let minute = |it: WallTime| it.0 / 60_000;
    let (since, periods) = match periods {
        [Period { health: Health::Passing, start, .. }, rest @ ..] => (minute(*start), rest),
        _ => (0, periods),
    };
    let label = match periods.iter().filter(|it| it.health != Health::Starting).count() {
        0 => "no problems".to_owned(),
        1 => "1 period with problems".to_owned(),
        count => format!("{count} periods with problems"),
    };
    html! {
        svg.day.script viewBox="0 0 1440 12" preserveAspectRatio="none" role="img" aria-label=(label) {
            rect x=(since) y="5" width=(LAST_MINUTE - since) height="2" {}
            @for it in periods {
                @let end = it.end.map_or(LAST_MINUTE, minute);
                // Short periods are widened, so that they are visible, also if they have just begun.
                @let start = minute(it.start).min(end.saturating_sub(PERIOD_MIN));
                @let start = start.saturating_sub(PERIOD_MIN / 2);
                rect class=(it.health.letter()) x=(start) height="12" width=(end - start) {}
            }
        }
    }
}

/// The newest changes, the newest first.
pub(crate) fn log(title: &str, events: &[Event<'_>]) -> Html {
    let list = html! {
        ol.log {
            @for event in events {
                li {
                    (ago(event.at))
                    @if let Some(health) = event.health { (health.symbol()) }
                    @else { span.s.none aria-hidden="true" {} }
                    p { b { (event.place) } " " (event.check) " " span.soft { (event.output) } }
                }
            }
        }
    };
    html! { @if !events.is_empty() { (section("history", title, &list)) } }
}

/// The minimum width of a period in the picture, in minutes.
const PERIOD_MIN: u64 = 16;

/// The end of the time axis, in minutes since 1970: the year 2160.
const LAST_MINUTE: u64 = 100_000_000;
