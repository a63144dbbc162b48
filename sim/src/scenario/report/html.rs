//! A report as the first part of a page: a row for each program over time, below the faults.

use std::fmt::Write as _;

use tribune_base::time::Duration;

use super::text::{client_line, left_out, range, seconds};
use super::{Invariant, Kind, Report, Row};
use crate::chart::escape;
use crate::scenario::Scenario;

impl Report {
    /// Returns the markup, whose styles are in the page of [`chart`](crate::chart).
    pub fn html(&self, scenario: &Scenario, title: &str) -> String {
        let mut html = format!("<main><h1>{}</h1>", escape(title));
        html += r#"<p class="legend"><span><i class="fine"></i>no trouble</span>"#;
        for kind in Kind::TROUBLES.into_iter().chain([Kind::Holds, Kind::Off]) {
            if self.rows.iter().flat_map(|it| &it.periods).any(|it| it.kind == kind) {
                _ = write!(html, r#"<span><i class="{}"></i>{}</span>"#, kind.name(), kind.label());
            }
        }
        _ = write!(html, r#"</p><div class="rows"><b></b><div class="axis">{}</div>"#, self.axis());
        for step in &self.timeline.steps {
            let text = step.describe(scenario);
            let mut bars = String::new();
            let times: Vec<_> =
                [step.begin].into_iter().chain(step.toggles.clone()).chain([step.end]).collect();
            for &[begin, end] in times.as_chunks().0 {
                bars += &self.bar("fault", begin, end, &text);
            }
            _ = write!(html, r#"<b>{}</b><div class="track">{bars}</div>"#, escape(&text));
        }
        for rows in self.rows.chunk_by(|one, other| one.client == other.client) {
            _ = write!(html, "<h2>{}</h2>", escape(&client_line(scenario, rows[0].client)));
            html.extend(rows.iter().map(|it| self.row(it, rows[0].machine.is_none(), scenario)));
        }
        html += "</div><ul>";
        let invariants = self.invariants.iter().map(Invariant::line);
        let left_out = left_out(scenario).map(|it| format!("Not simulated: {it}"));
        for line in self.expectation_lines(scenario).into_iter().chain(invariants).chain(left_out) {
            let class = if line.starts_with("FAILED") { "unmet" } else { "" };
            _ = write!(html, r#"<li class="{class}">{}</li>"#, escape(&line));
        }
        html + "</ul></main>"
    }

    /// A contender for a lock that does not hold it has an empty row.
    fn row(&self, row: &Row, has_lock: bool, scenario: &Scenario) -> String {
        let name = row.machine.map_or("the lock", |it| scenario.topology.name(it));
        let class = if has_lock && row.machine.is_some() { "track" } else { "track fine" };
        let mut periods: Vec<_> = row.periods.iter().collect();
        // The worst kind is drawn last.
        periods.sort_by_key(|it| std::cmp::Reverse(it.kind));
        let mut bars = String::new();
        for it in periods {
            let text = format!("{} {}", it.kind.label(), it.detail);
            bars += &self.bar(it.kind.name(), it.begin, it.end, &text);
        }
        format!(r#"<span>{name}</span><div class="{class}">{bars}</div>"#)
    }

    fn bar(&self, class: &str, begin: Duration, end: Duration, text: &str) -> String {
        let end = end.min(self.timeline.length);
        let title = escape(&format!("{}: {text}", range(begin, end, self.timeline.length).trim()));
        let (left, width) = (self.percent(begin), self.percent(end - begin));
        let label = if width < 4.0 { String::new() } else { seconds(end - begin) };
        format!(
            r#"<i class="{class}" style="left:{left:.2}%;width:{width:.2}%" title="{title}">{label}</i>"#
        )
    }

    fn axis(&self) -> String {
        let length = self.timeline.length.as_secs();
        let step = [1, 5, 10, 30, 60, 120].into_iter().find(|it| length <= 12 * it).unwrap_or(300);
        let mut marks = String::new();
        for at in (0..length).step_by(step as usize) {
            _ = write!(
                marks,
                r#"<i style="left:{:.2}%">{at} s</i>"#,
                self.percent(Duration::from_secs(at))
            );
        }
        marks
    }

    fn percent(&self, time: Duration) -> f64 {
        100.0 * time.as_secs_f64() / self.timeline.length.as_secs_f64()
    }
}
