//! Keeps the generated pages of the book current. `UPDATE_GOLDEN=1` writes them.

use std::{env, fs};

/// Asserts that the page `name` in `docs/reference` has this text. `source` tells editors what to change.
pub(crate) fn check_page(name: &str, source: &str, text: &str) {
    let path = format!("{}/../docs/reference/{name}", env!("CARGO_MANIFEST_DIR"));
    let wanted = format!("<!-- Generated from {source}. -->\n\n{text}");
    if env::var_os("UPDATE_GOLDEN").is_some() {
        fs::write(&path, &wanted).unwrap();
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|it| it == wanted);
    assert!(is_current, "{path} is outdated: run this test with UPDATE_GOLDEN=1");
}

/// Formats a Markdown table after an empty line. Without rows, there is no table.
pub(crate) fn table<const N: usize>(
    titles: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let line = |cells: [String; N]| {
        format!("| {} |\n", cells.map(|it| it.replace('|', "\\|")).join(" | "))
    };
    let body: String = rows.into_iter().map(line).collect();
    if body.is_empty() {
        return body;
    }
    format!("\n{}{}|\n{body}", line(titles.map(str::to_owned)), "| --- ".repeat(N))
}

#[test]
fn the_page_of_metrics_is_current() {
    let metrics = tribune_api::agent::metric_descriptions();
    let mut rows: Vec<_> =
        metrics.map(|[name, kind, help]| [format!("`{name}`"), kind.into(), help.into()]).collect();
    rows.sort();
    let page = METRICS.to_owned() + &table(["Name", "Type", "Meaning"], rows);
    check_page("metrics.md", "core/api/src/v1/agent/metrics.rs", &page);
}

const METRICS: &str = "# Metrics

Each name has the prefix `consul.`. For [Prometheus](../monitoring.md#prometheus-and-grafana), dots and dashes become
underscores: `consul_kvs_apply`.

A timer is a summary in milliseconds, as in Consul. It is also a histogram with the suffix `_seconds`, whose buckets
double from 0.064 ms to 8 s. Both appear with the first measurement.

| Metric | Labels |
| --- | --- |
| `api.http` | `method`, `path` |
| `diagnose.finding` | `kind`, `severity`, `subject` |
| `raft.replication.lag` | `peer` |
| `runtime.cpu_seconds` | `thread`. The rate of the thread `node` cannot exceed 1 |

## All metrics
";
