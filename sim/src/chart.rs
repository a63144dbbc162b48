//! Draws a run as one HTML file without dependencies, which can zoom, search and filter.
//!
//! Time runs downwards, each server and each client has a column, and messages cross between the
//! columns. In a run of several datacenters, faults are bands, and requests are drawn at their
//! clients from beginning to end.

use std::fmt::Write as _;

use tribune_base::time::Duration;

use crate::trace::{Line, Place};
use crate::turmoil::wan::{AgentMessage, CHANNELS, Event, Run};
use crate::world::Outcome;

/// Draws a run of level A whose trace lines were kept.
pub fn draw(outcome: &Outcome, title: &str) -> String {
    let (servers, clients) = outcome.slots;
    let from = outcome.lines.len().saturating_sub(LINES_MAX);
    let mut data = String::from("{\"columns\":[\"world\"");
    for server in 0..servers {
        let _ = write!(data, ",\"{}\"", Place::Host(server));
    }
    for client in 0..clients {
        let _ = write!(data, ",\"{}\"", Place::Client(client));
    }
    data.push_str("],\"events\":[");
    let column = |it: Place| match it {
        Place::World => 0,
        Place::Host(n) => 1 + n,
        Place::Client(n) => 1 + servers + n,
    };
    for (n, line) in outcome.lines[from..].iter().enumerate() {
        data.push_str(if n == 0 { "" } else { "," });
        write_event(&mut data, line, column);
    }
    data.push_str("],\"violation\":");
    match &outcome.violation {
        None => data.push_str("null"),
        Some(it) => {
            let _ = write!(data, "[{},", it.at.0 / 1_000);
            write_string(&mut data, &format!("{}: {}", it.id, it.text));
            data.push(']');
        }
    }
    data.push('}');
    PAGE.replace("{{title}}", &escape(title)).replace("{{data}}", &data)
}

/// Draws a run of several datacenters, with a column for each agent and for the clients of each datacenter.
pub fn draw_run(run: &Run, title: &str) -> String {
    let places: Vec<_> = run.places.iter().flat_map(|it| &it.1).collect();
    let events = run.journal.events(0);
    let mut data = String::from("{\"columns\":[\"world\"");
    for place in &places {
        let _ = write!(data, ",\"{place}\"");
    }
    data.push_str("],\"groups\":[");
    let mut first = 1;
    write_list(&mut data, &run.places, |data, (dc, places)| {
        let _ = write!(data, "[\"{dc}\",{first},{}]", places.len());
        first += places.len();
    });
    data.push_str("],\"bands\":[");
    write_list(&mut data, &bands(&events, run.elapsed), |data, (begin, end, text)| {
        let named = |it: &(usize, &(String, Vec<String>))| text.contains(&it.1.0);
        let affected: Vec<_> = run.places.iter().enumerate().filter(named).map(|it| it.0).collect();
        let _ = write!(data, "[{},{},", begin.as_micros(), end.as_micros());
        write_string(data, text);
        let _ = write!(data, ",{affected:?}]");
    });
    let _ = write!(data, "],\"channels\":{CHANNELS:?},\"messages\":[");
    write_list(
        &mut data,
        &run.messages,
        |data, AgentMessage { from, to, sent, arrived, channel }| {
            let arrived = arrived.map_or(-1, |it| it.as_micros() as i64);
            let _ =
                write!(data, "{},{},{},{arrived},{channel}", from + 1, to + 1, sent.as_micros());
        },
    );
    data.push_str("],\"events\":[");
    let column = |it: &str| places.iter().position(|own| *own == it).map_or(0, |n| n + 1);
    write_list(&mut data, &events, |data, Event { at, since, place, kind, text }| {
        let _ = write!(data, "[{},{},", at.as_micros(), column(place));
        write_string(data, kind);
        data.push(',');
        write_string(data, text);
        if let Some(since) = since {
            let _ = write!(data, ",{},{}", column(place), since.as_micros());
        }
        data.push(']');
    });
    data.push_str("],\"violation\":");
    match run.verdicts.violations().first() {
        None => data.push_str("null"),
        Some(it) => {
            let _ = write!(data, "[{},", it.at.as_micros());
            write_string(&mut data, &format!("{}: {}", it.id, it.text));
            data.push(']');
        }
    }
    data.push('}');
    PAGE.replace("{{title}}", &escape(title)).replace("{{data}}", &data)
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

/// Writes each element of `all` with `each`, separated by commas.
fn write_list<T>(data: &mut String, all: &[T], mut each: impl FnMut(&mut String, &T)) {
    for (n, it) in all.iter().enumerate() {
        data.push_str(if n == 0 { "" } else { "," });
        each(data, it);
    }
}

/// Writes an event as `[time, column, kind, text]`. An event with a sender also has the sender's
/// column and the time of sending.
fn write_event(data: &mut String, line: &Line, column: impl Fn(Place) -> usize) {
    let _ = write!(data, "[{},{},", line.at.0 / 1_000, column(line.place));
    write_string(data, line.kind);
    data.push(',');
    write_string(data, &line.text);
    if let Some((from, sent)) = line.from {
        let _ = write!(data, ",{},{}", column(from), sent.0 / 1_000);
    }
    data.push(']');
}

/// Writes a JSON string that is safe inside a `<script>` element.
fn write_string(data: &mut String, text: &str) {
    data.push('"');
    for c in text.chars() {
        match c {
            '"' => data.push_str("\\\""),
            '\\' => data.push_str("\\\\"),
            '<' => data.push_str("\\u003c"),
            c if c < ' ' => _ = write!(data, "\\u{:04x}", u32::from(c)),
            c => data.push(c),
        }
    }
    data.push('"');
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

/// The maximum number of events in a drawing, because browsers cannot show more. The last ones are
/// kept, because they lead to the violation.
const LINES_MAX: usize = 60_000;

const PAGE: &str = include_str!("chart.html");

#[test]
fn a_drawing_has_all_columns_and_escapes_its_title() {
    use crate::plan::Plan;
    use tribune_base::time::Duration;

    let plan = Plan::calm(1, 3, Duration::from_secs(2));
    let page = draw(&crate::world::run(&plan, true), "a <title>");
    assert!(page.contains("a &lt;title>") && !page.contains("{{"));
    assert!(page.contains("[\"world\",\"n1\",\"n2\",\"n3\",\"c0\""));
    assert_eq!(page.matches("</script>").count(), 1);
}
