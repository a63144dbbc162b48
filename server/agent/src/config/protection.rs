//! Checks the settings for rate limits, the audit log and the names under which browsers reach the agent.

use std::path::PathBuf;

use serde::Deserialize;
use serde_json::Value;
use tribune_base::duration;
use tribune_io::disk::rotate::Rotation;
use tribune_io::edge::protection::{Limit, Rate, Rates, SinkConfig};

use super::check::Checker;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SinkBlock {
    r#type: Option<String>,
    format: Option<String>,
    path: PathBuf,
    delivery_guarantee: Option<String>,
    mode: Option<String>,
    rotate_bytes: Option<u64>,
    rotate_duration: Option<String>,
    rotate_max_files: Option<i64>,
}

impl Checker<'_> {
    pub(crate) fn rates(&mut self) -> Rates {
        let burst = self.limit("limits.rpc_max_burst", 1_000) as f64;
        Rates {
            server: self.rate_limit("limits.request_limits"),
            per_address: self.rate_limit("limits.per_address"),
            per_token: self.rate_limit("limits.per_token"),
            forwarded: self
                .settings
                .float("limits.rpc_rate")
                .filter(|it| 0.0 < *it)
                .map(|it| Rate::new(it, burst)),
        }
    }

    /// Returns the files of the audit log. There are none if it is disabled.
    pub(crate) fn audit(&mut self) -> Vec<SinkConfig> {
        let (path, mut sinks) = ("audit.sink", Vec::new());
        let blocks = self.settings.blocks(path).unwrap_or_default();
        let blocks: Vec<_> = blocks.iter().filter_map(Value::as_object).flatten().collect();
        if !blocks.is_empty() && !self.settings.is_set("audit.enabled") {
            let message = "audit.sink is set, but the audit log is off. Add audit { enabled = true }, or enabled = false to leave it off";
            self.report(path, message);
        }
        if !self.flag("audit.enabled", false) {
            return sinks;
        }
        if blocks.is_empty() {
            self.report(
                "audit.enabled",
                "audit.enabled needs a block such as sink \"file\" { path = \"…\" }",
            );
        }
        for (name, block) in blocks {
            match sink(block, &sinks) {
                Ok(sink) => sinks.push(sink),
                Err(problem) => self.report(path, format!("{path} {name:?}: {problem}")),
            }
        }
        sinks
    }

    pub(crate) fn allowed_hosts(&mut self) -> Vec<String> {
        let path = "http_config.allowed_hosts";
        let hosts = self.settings.texts(path);
        for host in hosts.iter().filter(|it| *it != "*") {
            let name = host.strip_prefix("*.").unwrap_or(host);
            if name.is_empty() || name.contains(['*', ':', '/']) {
                self.report(
                    path,
                    format!(
                        "{path}: {host:?} is not a name such as ui.example.com or *.example.com"
                    ),
                );
            }
        }
        hosts.iter().map(|it| it.trim_end_matches('.').to_ascii_lowercase()).collect()
    }

    fn rate_limit(&mut self, block: &str) -> Limit {
        let [reads, writes] = ["read_rate", "write_rate"].map(|name| {
            let per_second = self.settings.float(&format!("{block}.{name}"));
            per_second.filter(|it| 0.0 <= *it).map(|it| Rate::new(it, it))
        });
        let path = format!("{block}.mode");
        match self.settings.some_text(&path) {
            Some(mode @ ("permissive" | "enforcing")) => {
                return Limit { is_enforced: mode == "enforcing", reads, writes };
            }
            None if reads.or(writes).is_some() => {
                let rate = if reads.is_some() { "read_rate" } else { "write_rate" };
                let message = format!(
                    "{block}.{rate} is set, but the limit is off. Add mode = \"enforcing\" to that block, or \"permissive\" or \"disabled\""
                );
                self.report(&format!("{block}.{rate}"), message);
            }
            None | Some("disabled") => {}
            Some(other) => self.report(
                &path,
                format!("{path} cannot be {other:?}. Must be disabled, permissive or enforcing"),
            ),
        }
        Limit::default()
    }
}

fn sink(block: &Value, earlier: &[SinkConfig]) -> Result<SinkConfig, String> {
    let block = SinkBlock::deserialize(block).map_err(|it| it.to_string())?;
    for (name, value, known) in [
        ("type", &block.r#type, &["file"][..]),
        ("format", &block.format, &["json"]),
        ("delivery_guarantee", &block.delivery_guarantee, &["best-effort", "enforced"]),
    ] {
        if let Some(value) = value.as_deref().filter(|it| !known.contains(it)) {
            return Err(format!("{name} cannot be {value:?}. Must be {}", known.join(" or ")));
        }
    }
    if earlier.iter().any(|it| it.file.path == block.path) {
        return Err("another sink has the same path".to_owned());
    }
    let mode = u32::from_str_radix(block.mode.as_deref().unwrap_or("0600"), 8);
    let age_max = duration::parse(block.rotate_duration.as_deref().unwrap_or("24h"));
    let file = Rotation {
        path: block.path,
        mode: mode.ok().filter(|it| *it <= 0o777).ok_or("mode must be like \"0640\"")?,
        len_max: block.rotate_bytes.unwrap_or(0),
        age_max: age_max.map_err(|it| format!("rotate_duration: {it}"))?,
        rotated_max: block
            .rotate_max_files
            .filter(|it| *it != 0)
            .map(|it| it.try_into().unwrap_or(0)),
    };
    Ok(SinkConfig { file, is_enforced: block.delivery_guarantee.as_deref() == Some("enforced") })
}

#[test]
fn a_misspelt_guarantee_is_not_taken_for_the_default() {
    use serde_json::json;
    let parse = |name: &str, value| sink(&json!({ "path": "a", name: value }), &[]);
    assert!(parse("delivery_guarantee", "enforced").unwrap().is_enforced);
    assert!(parse("delivery_guarantee", "enforcing").is_err());
    assert!(parse("delivery", "enforced").is_err());
}
