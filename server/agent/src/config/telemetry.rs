//! Checks the settings for metrics and for the destinations of the log.

use std::path::PathBuf;
use std::time::Duration;

use tribune_api::agent::Telemetry;
use tribune_io::disk::rotate::Rotation;

use super::check::Checker;

/// A service that receives metrics in the protocol of statsd.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MetricsSink {
    /// `host:port`, or `unix://` and the path of a datagram socket.
    pub address: String,
    /// Whether it uses TCP instead of datagrams.
    pub is_tcp: bool,
    /// The tags of all metrics, if the service understands tags.
    pub tags: Option<Vec<String>>,
}

impl Checker<'_> {
    pub(crate) fn telemetry(&mut self) -> Telemetry {
        let (settings, default) = (self.settings, Telemetry::default());
        let path = "telemetry.metrics_prefix";
        let prefix = settings.text(path).unwrap_or(&default.prefix).to_owned();
        let is_plain = prefix.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
        if !is_plain || prefix.starts_with(|it: char| it.is_ascii_digit()) {
            self.report(
                path,
                format!("{path} cannot be {prefix:?}. Use a letter, and then only [a-zA-Z0-9-_.]"),
            );
        }
        let mut filters = Vec::new();
        for rule in settings.texts("telemetry.prefix_filter") {
            match rule.strip_prefix(['+', '-']) {
                Some(start) => filters.push((start.to_owned(), rule.starts_with('+'))),
                None => {
                    self.warn(format!("Filter rule must begin with either '+' or '-': {rule:?}"));
                }
            }
        }
        let days = |name| {
            let days = settings.int(&format!("telemetry.certificate.{name}_threshold_days"))?;
            Some(Duration::from_hours(days.unsigned_abs() * 24))
        };
        Telemetry {
            prefix,
            filters,
            filter_default: self.flag("telemetry.filter_default", true),
            has_hostname: !self.flag("telemetry.disable_hostname", false),
            certificate_warning: days("warning").unwrap_or(default.certificate_warning),
            certificate_critical: days("critical").unwrap_or(default.certificate_critical),
        }
    }

    pub(crate) fn metrics_sinks(&mut self) -> Vec<MetricsSink> {
        let kinds = [
            ("telemetry.statsd_address", false, None),
            ("telemetry.statsite_address", true, None),
            (
                "telemetry.dogstatsd_addr",
                false,
                Some(self.settings.texts("telemetry.dogstatsd_tags")),
            ),
        ];
        let mut sinks = Vec::new();
        for (path, is_tcp, tags) in kinds {
            let Some(address) = self.settings.some_text(path) else { continue };
            let has_port = address
                .rsplit_once(':')
                .is_some_and(|it| !it.0.contains('/') && it.1.parse::<u16>().is_ok());
            if !has_port && (is_tcp || !address.starts_with("unix://")) {
                self.report(path, format!("{path} cannot be {address:?}. Must be host:port"));
            }
            let host = if address.starts_with(':') { "127.0.0.1" } else { "" };
            sinks.push(MetricsSink { address: format!("{host}{address}"), is_tcp, tags });
        }
        sinks
    }

    pub(crate) fn log_file(&mut self) -> Option<Rotation> {
        let text = self.settings.some_text("log_file")?;
        let mut path = PathBuf::from(text);
        if text.ends_with('/') || path.is_dir() {
            path.push("consul.log");
        }
        let age_max = self.settings.span("log_rotate_duration").filter(|it| !it.is_zero());
        // Zero keeps all files, and a negative number none.
        let kept = self.settings.int("log_rotate_max_files").filter(|it| *it != 0);
        Some(Rotation {
            path,
            mode: 0o640,
            len_max: self.count("log_rotate_bytes", 0),
            age_max: age_max.unwrap_or(Duration::from_hours(24)),
            rotated_max: kept.map(|it| usize::try_from(it).unwrap_or(0)),
        })
    }

    pub(crate) fn syslog_facility(&mut self) -> Option<u8> {
        if !self.flag("enable_syslog", false) {
            return None;
        }
        let name = self.settings.some_text("syslog_facility").unwrap_or("LOCAL0");
        let mut numbered = (0..12).chain(16..).zip(FACILITIES.split(' '));
        let number = numbered.find(|it| it.1.eq_ignore_ascii_case(name)).map(|it| it.0);
        if number.is_none() {
            self.report(
                "syslog_facility",
                format!("invalid syslog facility: {name}. Valid are: [{FACILITIES}]"),
            );
        }
        number
    }
}

/// In the order of their numbers. 12 to 15 have no names.
const FACILITIES: &str = "KERN USER MAIL DAEMON AUTH SYSLOG LPR NEWS UUCP CRON AUTHPRIV FTP \
                          LOCAL0 LOCAL1 LOCAL2 LOCAL3 LOCAL4 LOCAL5 LOCAL6 LOCAL7";
