//! The formats of metrics: JSON, the text of Prometheus, and the lines of statsd.

use std::ops::RangeInclusive;

use super::{INTERVAL_SECS, collect};
use crate::v1::agent::{Distribution, ProcessStats, Stats};
use crate::wire::json::{Json, Map, Raw, object};

/// The values of one metric.
pub(super) struct Family<'a> {
    /// The name without the prefix.
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// Invariant: all values are of the same variant.
    pub(super) series: Vec<(Labels, Value<'a>)>,
}

pub(super) type Labels = Vec<(&'static str, String)>;

/// `total`: since the start. `interval`: in the last interval that has ended.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Gauge(f64),
    Counter { total: u64, interval: u64 },
    Times { total: &'a Distribution, interval: &'a Distribution },
}

struct GaugeRow<'a> {
    name: String,
    labels: &'a Labels,
    value: f64,
}

/// Events of the size 1, or durations in milliseconds.
struct SampleRow<'a> {
    name: String,
    labels: &'a Labels,
    count: u64,
    sum: f64,
    range: (f64, f64),
    deviation: f64,
}

object! { GaugeRow<'_>, it => "Name": it.name, "Value": it.value, "Labels": Map(it.labels.iter().cloned()) }

object! { SampleRow<'_>, it =>
    "Name": it.name,
    "Count": it.count,
    "Rate": it.sum / INTERVAL_SECS,
    "Sum": it.sum,
    "Min": it.range.0,
    "Max": it.range.1,
    "Mean": it.sum / it.count as f64,
    "Stddev": it.deviation,
    "Labels": Map(it.labels.iter().cloned()),
}

pub(super) fn json(families: &[Family<'_>], process: &ProcessStats) -> Json {
    let (mut gauges, mut counters, mut samples) = (Vec::new(), Vec::new(), Vec::new());
    for family in families {
        for (labels, value) in &family.series {
            let name = process.telemetry.full_name(family.name);
            match *value {
                Value::Gauge(value) => gauges.push(GaugeRow { name, labels, value }),
                Value::Counter { interval: 0, .. } => {}
                Value::Counter { interval: count, .. } => {
                    let (sum, range) = (count as f64, (1.0, 1.0));
                    counters.push(SampleRow { name, labels, count, sum, range, deviation: 0.0 });
                }
                Value::Times { interval: it, .. } => {
                    let Some(range) = it.quantile(0.0).zip(it.quantile(1.0)) else { continue };
                    let (count, sum, deviation) = (it.count(), it.sum_ms(), it.deviation_ms());
                    samples.push(SampleRow { name, labels, count, sum, range, deviation });
                }
            }
        }
    }
    let ended = process.ended.to_string().replace('T', " ").replace('Z', " +0000 UTC");
    Json::of(&object! {
        "Timestamp": ended,
        "Gauges": gauges,
        "Points": Raw("[]"),
        "Counters": counters,
        "Samples": samples,
    })
}

/// Durations occur twice: as a summary in milliseconds like in the original, and as a histogram in seconds,
/// which can be aggregated over agents and over time.
pub(super) fn prometheus(families: &[Family<'_>], process: &ProcessStats) -> String {
    let mut text = String::new();
    for Family { name, help, series } in families {
        let name = process.telemetry.full_name(name).replace(['.', '-'], "_");
        let (mut kind, mut lines, mut histograms) = ("gauge", String::new(), String::new());
        for (labels, value) in series {
            match *value {
                Value::Gauge(value) => lines += &line(&name, labels, None, value),
                Value::Counter { total, .. } => {
                    kind = "counter";
                    lines += &line(&name, labels, None, total as f64);
                }
                Value::Times { total, interval } => {
                    kind = "summary";
                    lines += &summary(&name, labels, total, interval);
                    histograms += &histogram(&format!("{name}_seconds"), labels, total);
                }
            }
        }
        text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}");
        if !histograms.is_empty() {
            let help = help.replace(", in ms", "");
            text += &format!(
                "# HELP {name}_seconds {help}\n# TYPE {name}_seconds histogram\n{histograms}"
            );
        }
    }
    text
}

/// The quantiles of the last interval, and the sum and the number of all durations.
fn summary(name: &str, labels: &Labels, total: &Distribution, interval: &Distribution) -> String {
    let quantile = |share: f64| {
        let value = interval.quantile(share).unwrap_or(f64::NAN);
        line(name, labels, Some(("quantile", share.to_string())), value)
    };
    [0.5, 0.9, 0.99].map(quantile).concat() + &totals(name, labels, total.sum_ms(), total.count())
}

fn histogram(name: &str, labels: &Labels, total: &Distribution) -> String {
    let bounds =
        BUCKET_POWERS.map(|it| (((1_u64 << it) as f64 / 1e6).to_string(), total.count_below(it)));
    let bounds = bounds.chain([("+Inf".to_owned(), total.count())]);
    let bucket =
        |(bound, count)| line(&format!("{name}_bucket"), labels, Some(("le", bound)), count as f64);
    bounds.map(bucket).collect::<String>()
        + &totals(name, labels, total.sum as f64 / 1e6, total.count())
}

fn totals(name: &str, labels: &Labels, sum: f64, count: u64) -> String {
    line(&format!("{name}_sum"), labels, None, sum)
        + &line(&format!("{name}_count"), labels, None, count as f64)
}

fn line(name: &str, labels: &Labels, last: Option<(&'static str, String)>, value: f64) -> String {
    let escape = |it: &str| it.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    let labels =
        labels.iter().chain(&last).map(|(name, value)| format!("{name}=\"{}\"", escape(value)));
    let labels = labels.collect::<Vec<_>>().join(",");
    if labels.is_empty() {
        format!("{name} {value}\n")
    } else {
        format!("{name}{{{labels}}} {value}\n")
    }
}

/// The metrics of the last interval for statsd, where the values of labels are a part of the name. With
/// `tags`, the lines are for Datadog's variant, and have the labels and these tags.
pub fn statsd_lines(agent: &Stats, process: &ProcessStats, tags: Option<&[String]>) -> Vec<String> {
    let (mut lines, telemetry) = (Vec::new(), &process.telemetry);
    let plain = |it: &str| it.replace(|it: char| !it.is_alphanumeric() && !"-.".contains(it), "_");
    for Family { name, series, .. } in collect(agent, process) {
        for (labels, value) in series {
            let labels = labels.iter().filter(|it| !it.1.is_empty());
            let (mut name, mut end) = (name.to_owned(), String::new());
            if let Some(tags) = tags {
                let own = labels.map(|(name, value)| format!("{name}:{}", plain(value)));
                for tag in own.chain(tags.iter().cloned()) {
                    end += if end.is_empty() { "|#" } else { "," };
                    end += &tag;
                }
            } else {
                name.extend(labels.map(|it| format!(".{}", plain(&it.1))));
                if telemetry.has_hostname && matches!(value, Value::Gauge(_)) {
                    name = format!("{}.{name}", plain(&agent.node));
                }
            }
            let name = telemetry.full_name(&name);
            lines.extend(statsd_values(value).iter().map(|it| format!("{name}:{it}{end}\n")));
        }
    }
    lines
}

/// Many durations are represented by evenly spaced quantiles with a sample rate.
fn statsd_values(value: Value<'_>) -> Vec<String> {
    match value {
        // A sign would mean a change of the gauge.
        Value::Gauge(value) => vec![format!("{}|g", value.max(0.0))],
        Value::Counter { interval: 0, .. } => Vec::new(),
        Value::Counter { interval, .. } => vec![format!("{interval}|c")],
        Value::Times { interval, .. } => {
            let (all, sent) = (interval.count(), interval.count().min(STATSD_SAMPLES_MAX));
            let rate =
                if sent < all { format!("|@{}", sent as f64 / all as f64) } else { String::new() };
            let samples =
                (0..sent).filter_map(|n| interval.quantile((n as f64 + 0.5) / sent as f64));
            samples.map(|it| format!("{it}|ms{rate}")).collect()
        }
    }
}

/// The bounds of histograms are these powers of two in microseconds: from 0.064 ms to 8 s.
const BUCKET_POWERS: RangeInclusive<usize> = 6..=23;

/// Enough for the 99th percentile.
const STATSD_SAMPLES_MAX: u64 = 100;

#[test]
fn labels_are_escaped_for_prometheus() {
    assert_eq!(line("a", &vec![("b", "\"\\\n".into())], None, 1.0), "a{b=\"\\\"\\\\\\n\"} 1\n");
}

#[test]
fn statsd_gets_labels_in_names_or_as_tags() {
    let agent = Stats { node: "n:1".into(), version: "7".into(), ..Stats::default() };
    let lines = |tags| statsd_lines(&agent, &ProcessStats::default(), tags).into_iter();
    let version = |tags| lines(tags).find(|it| it.contains("version")).unwrap();
    assert_eq!(version(None), "consul.n_1.version.7:1|g\n");
    let tags = ["a:b".to_owned()];
    assert_eq!(version(Some(&tags)), "consul.version:1|g|#version:7,a:b\n");
}

#[test]
fn statsd_gets_a_sample_with_the_distribution_of_all_durations() {
    let mut times = Distribution { buckets: vec![0; Distribution::BUCKET_COUNT], sum: 0 };
    (times.buckets[80], times.buckets[160]) = (990, 10);
    let values = statsd_values(Value::Times { total: &times, interval: &times });
    assert_eq!(values[98..], ["1.088|ms|@0.1", "1114.112|ms|@0.1"]);
}
