//! Draws a run as one HTML file without dependencies, which can zoom, search and filter.
//!
//! Time runs downwards, each server and each client has a column, and messages cross between the
//! columns. In a run of several datacenters, faults are bands, and requests are drawn at their
//! clients from beginning to end.

use tribune_base::json;
use tribune_base::time::Duration;

use crate::time::SimTime;
use crate::trace::{Line, Place};
use crate::turmoil::wan::{AgentMessage, CHANNELS, Event, Run};
use crate::world::Outcome;

/// Draws a run of level A whose trace lines were kept.
pub fn draw(outcome: &Outcome, title: &str) -> String {
    let (servers, clients) = outcome.slots;
    let from = outcome.lines.len().saturating_sub(LINES_MAX);
    let places = (0..servers).map(Place::Host).chain((0..clients).map(Place::Client));
    let places: Vec<_> = places.map(|it| it.to_string()).collect();
    let column = |it: Place| match it {
        Place::World => 0,
        Place::Host(n) => 1 + n,
        Place::Client(n) => 1 + servers + n,
    };
    let time = |it: SimTime| it.since(SimTime(0));
    let events = list(&outcome.lines[from..], |Line { at, place, kind, from, text }| {
        let from = from.map(|(from, sent)| (column(from), time(sent)));
        event(time(*at), column(*place), kind, text, from)
    });
    let violation = outcome.violation.as_ref().map(|it| violation(time(it.at), &it.id, &it.text));
    page(title, &places, &format!(r#""events":{events}"#), violation, "")
}

/// Draws a run of several datacenters, with a column for each agent and for the clients of each datacenter.
/// The markup of a `summary` stands above it.
pub fn draw_run(summary: &str, run: &Run, title: &str) -> String {
    let places: Vec<_> = run.places.iter().flat_map(|it| it.1.clone()).collect();
    let events = run.journal.events(0);
    let mut end = 1;
    let groups = list(&run.places, |(dc, places)| {
        end += places.len();
        format!("[{},{},{}]", string(dc), end - places.len(), places.len())
    });
    let bands = list(&bands(&events, run.elapsed), |(begin, end, text)| {
        let named = |it: &(usize, &(String, Vec<String>))| text.contains(&it.1.0);
        let affected: Vec<_> = run.places.iter().enumerate().filter(named).map(|it| it.0).collect();
        format!("[{},{},{},{affected:?}]", begin.as_micros(), end.as_micros(), string(text))
    });
    let messages = list(&run.messages, |AgentMessage { from, to, sent, arrived, channel }| {
        let arrived = arrived.map_or(-1, |it| it.as_micros() as i64);
        format!("{},{},{},{arrived},{channel}", from + 1, to + 1, sent.as_micros())
    });
    let events = list(&events, |Event { at, since, place, kind, text }| {
        let column = places.iter().position(|it| **it == **place).map_or(0, |n| n + 1);
        event(*at, column, kind, text, since.map(|it| (column, it)))
    });
    let fields = format!(
        r#""groups":{groups},"bands":{bands},"channels":{CHANNELS:?},"messages":{messages},"events":{events}"#
    );
    let violation = run.verdicts.violations().first().map(|it| violation(it.at, it.id, &it.text));
    page(title, &places, &fields, violation, summary)
}

/// Returns the page with a column for the world and for each of `places`. `fields` are the other members of its data.
fn page(
    title: &str,
    places: &[String],
    fields: &str,
    violation: Option<String>,
    summary: &str,
) -> String {
    let columns = list(&[&["world".to_owned()], places].concat(), |it| string(it));
    let violation = violation.as_deref().unwrap_or("null");
    let data = format!(r#"{{"columns":{columns},{fields},"violation":{violation}}}"#);
    PAGE.replace("{{title}}", &escape(title))
        .replace("{{summary}}", summary)
        .replace("{{data}}", &data)
}

/// Returns the beginning, the end and the description of each fault. A fault that was not healed
/// lasts until `end`.
fn bands(events: &[Event], end: Duration) -> Vec<(Duration, Duration, &str)> {
    let faults = events.iter().enumerate().filter(|(_, it)| it.kind == "inject");
    let healed_at = |n: usize, fault: &Event| {
        let heals = |it: &&Event| it.kind == "heal" && it.text == fault.text;
        events[n..].iter().find(heals).map_or(end, |it| it.at)
    };
    faults.map(|(n, it)| (it.at, healed_at(n, it), it.text.as_str())).collect()
}

/// Returns a JSON array with the text that `each` returns for each element of `all`.
fn list<T>(all: &[T], each: impl FnMut(&T) -> String) -> String {
    format!("[{}]", all.iter().map(each).collect::<Vec<_>>().join(","))
}

/// Returns an event as `[time, column, kind, text]`. An event with a sender also has the sender's
/// column and the time of sending.
fn event(at: Duration, column: usize, kind: &str, text: &str, from: Option<Sender>) -> String {
    let from = from.map_or_else(String::new, |(from, at)| format!(",{from},{}", at.as_micros()));
    format!("[{},{column},{},{}{from}]", at.as_micros(), string(kind), string(text))
}

/// A column and a time.
type Sender = (usize, Duration);

fn violation(at: Duration, id: &str, text: &str) -> String {
    format!("[{},{}]", at.as_micros(), string(&format!("{id}: {text}")))
}

/// Returns a JSON string that is safe inside a `<script>` element.
fn string(text: &str) -> String {
    let mut bytes = Vec::new();
    json::string_into(text, &mut bytes);
    String::from_utf8(bytes).expect("escaped text is text")
}

/// The result is safe in an element and in an attribute, and has no placeholder of the page.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;").replace('{', "&#123;")
}

/// The maximum number of events in a drawing, because browsers cannot show more. The last ones are
/// kept, because they lead to the violation.
const LINES_MAX: usize = 60_000;

const PAGE: &str = include_str!("chart.html");

#[test]
fn a_drawing_has_all_columns_and_escapes_its_title() {
    use crate::plan::Plan;

    let plan = Plan::calm(1, 3, Duration::from_secs(2));
    let page = draw(&crate::world::run(&plan, true), "a <title>");
    assert!(page.contains("a &lt;title>") && !page.contains("{{"));
    assert!(page.contains("[\"world\",\"n1\",\"n2\",\"n3\",\"c0\""));
    assert_eq!(page.matches("</script>").count(), 1);
}
