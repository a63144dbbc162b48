//! The settings in `telemetry` that decide which metrics there are, and their names.

use tribune_base::time::Duration;

/// The settings of the metrics.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Telemetry {
    /// The first part of all names.
    pub prefix: String,
    /// Beginnings of full names, and whether such metrics are allowed. The longest one decides.
    pub filters: Vec<(String, bool)>,
    /// Whether metrics are allowed that match no filter.
    pub filter_default: bool,
    /// Whether the names of gauges for statsd contain the name of the node.
    pub has_hostname: bool,
    /// A certificate that expires within this time is a warning.
    pub certificate_warning: Duration,
    /// A certificate that expires within this time is critical.
    pub certificate_critical: Duration,
}

impl Default for Telemetry {
    fn default() -> Self {
        Self {
            prefix: "consul".to_owned(),
            filters: Vec::new(),
            filter_default: true,
            has_hostname: true,
            certificate_warning: Duration::from_hours(30 * 24),
            certificate_critical: Duration::from_hours(7 * 24),
        }
    }
}

impl Telemetry {
    pub(super) fn full_name(&self, name: &str) -> String {
        if self.prefix.is_empty() { name.to_owned() } else { [&self.prefix, ".", name].concat() }
    }

    pub(super) fn allows(&self, name: &str) -> bool {
        if self.filters.is_empty() {
            return self.filter_default;
        }
        let name = self.full_name(name);
        let matching = self.filters.iter().filter(|it| name.starts_with(&it.0));
        matching.max_by_key(|it| (it.0.len(), !it.1)).map_or(self.filter_default, |it| it.1)
    }
}

#[test]
fn the_longest_filter_decides_and_blocking_wins_a_tie() {
    let filters = [("t.raft", false), ("t.raft.apply", true), ("t.kvs", false), ("t.kvs", true)];
    let filters = filters.map(|it| (it.0.to_owned(), it.1)).into();
    let telemetry = Telemetry { prefix: "t".into(), filters, ..Telemetry::default() };
    let allowed =
        ["raft.term", "raft.apply", "kvs.apply", "version"].map(|it| telemetry.allows(it));
    assert_eq!(allowed, [false, true, false, true]);
    assert!(!Telemetry { filter_default: false, ..telemetry }.allows("version"));
}
