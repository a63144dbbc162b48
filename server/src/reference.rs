//! Keeps the book's page of metrics current. `UPDATE_GOLDEN=1` writes it.

use tribune_golden::{check_page, table};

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
