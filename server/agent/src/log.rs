//! Writes the log: one line per event, as text or as JSON.
//!
//! ```text
//! 2026-11-22T10:00:00.000Z [INFO]  agent: Started HTTP server: address=127.0.0.1:8500 network=tcp
//! {"@level":"info","@message":"Started HTTP server","@module":"agent","@timestamp":"2026-…",…}
//! ```

mod sink;
mod syslog;

use std::fmt::{self, Write as _};
use std::io;
use std::sync::OnceLock;

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, reload};
use tribune_api::agent::LogLevel;
use tribune_io::disk::rotate::RotatingFile;
use tribune_io::observe::monitor::{Line, Monitor};

use crate::config::Log;
use crate::platform::SYSLOG_PATH;
use sink::Stream;
use syslog::Syslog;

/// Starts to write events to standard output, and to the configured file and syslog. Call it once.
///
/// # Errors
///
/// The file cannot be opened. The log then goes to the other destinations.
pub fn init(log: &Log) -> Result<(), String> {
    let json = log.json;
    let warning = move |it: Fields| it.line("WARN", "agent", json) + "\n";
    let output = Stream::start(io::stdout(), warning);
    _ = OUTPUT.set(output.map_err(|it| format!("threads cannot be started: {it}"))?);
    let (own_filter, handle) = reload::Layer::new(filter(log.level));
    if let Some(facility) = log.syslog_facility {
        let warning = move |it| syslog::message(facility, tracing::Level::WARN, &warning(it));
        let syslog = Syslog::new(SYSLOG_PATH.into()).and_then(|it| Stream::start(it, warning));
        _ = SYSLOG.set(syslog.map_err(|it| format!("enable_syslog: {it}"))?);
    }
    let lines = Lines { json, facility: log.syslog_facility }.with_filter(own_filter);
    // Each client that follows the log chooses its own level.
    let (followed, followed_handle) = reload::Layer::new(Targets::new());
    let monitor = Monitor::new(move |level| {
        let filter = level.map_or_else(Targets::new, filter);
        followed_handle.reload(filter).expect("the log exists until the process ends");
    });
    let followers = Followers(monitor.clone()).with_filter(followed);
    if tracing_subscriber::registry().with(lines).with(followers).try_init().is_ok() {
        _ = FILTER.set(handle);
        _ = MONITOR.set(monitor);
    }
    if let Some(rotation) = &log.file {
        let failed = |it| format!("log_file: cannot write {}: {it}", rotation.path.display());
        let file = RotatingFile::open(rotation.clone()).and_then(|it| Stream::start(it, warning));
        _ = FILE.set(file.map_err(failed)?);
    }
    if log.syslog_facility.is_some()
        && let Err(error) = std::fs::metadata(SYSLOG_PATH)
    {
        tracing::warn!(%error, "enable_syslog: syslog gets no lines until it listens at {SYSLOG_PATH}");
    }
    Ok(())
}

/// Waits until the destinations have all lines. The process does so before it ends.
pub fn flush() {
    [&OUTPUT, &FILE, &SYSLOG].into_iter().filter_map(OnceLock::get).for_each(Stream::flush);
}

/// Returns the log of this process, for clients that follow it. `None` before [`init`].
pub fn monitor() -> Option<Monitor> {
    MONITOR.get().cloned()
}

/// Changes the log level. Has no effect before [`init`].
pub fn set_level(level: LogLevel) {
    if let Some(handle) = FILTER.get() {
        handle.reload(filter(level)).expect("the log exists until the process ends");
    }
}

fn filter(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Trace => LevelFilter::TRACE,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
    };
    // Log only warnings and errors of libraries.
    let ours = Targets::new().with_default(level.min(LevelFilter::WARN));
    OURS.iter().fold(ours, |all, target| all.with_target(*target, level))
}

/// The targets of Tribune's own events. All others belong to libraries.
const OURS: [&str; 4] = ["tribune", "agent", "gossip", "rpc"];

/// The filter of the process's log, which [`set_level`] replaces.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();

/// The log of this process, for clients that follow it.
static MONITOR: OnceLock<Monitor> = OnceLock::new();

static OUTPUT: OnceLock<Stream> = OnceLock::new();

static FILE: OnceLock<Stream> = OnceLock::new();

static SYSLOG: OnceLock<Stream> = OnceLock::new();

/// Passes events on to the clients that follow the log.
struct Followers(Monitor);

impl<S: Subscriber> Layer<S> for Followers {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = match *event.metadata().level() {
            tracing::Level::TRACE => LogLevel::Trace,
            tracing::Level::DEBUG => LogLevel::Debug,
            tracing::Level::INFO => LogLevel::Info,
            tracing::Level::WARN => LogLevel::Warn,
            tracing::Level::ERROR => LogLevel::Error,
        };
        self.0.add(Line { level, text: line(event, false), json: line(event, true) });
    }
}

/// Writes events to all destinations.
struct Lines {
    json: bool,
    /// The facility for syslog.
    facility: Option<u8>,
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let line = line(event, self.json) + "\n";
        if let Some(output) = OUTPUT.get() {
            output.add_and_wait(line.clone());
        }
        if let Some((daemon, facility)) = SYSLOG.get().zip(self.facility) {
            daemon.add_and_wait(syslog::message(facility, *event.metadata().level(), &line));
        }
        if let Some(file) = FILE.get() {
            file.add(line);
        }
    }
}

fn line(event: &Event<'_>, json: bool) -> String {
    let mut fields = Fields::default();
    event.record(&mut fields);
    let metadata = event.metadata();
    fields.line(metadata.level().as_str(), &module(metadata.target()), json)
}

/// The message and the fields of an event.
#[derive(Debug, Default)]
struct Fields {
    message: String,
    others: Vec<(&'static str, Value)>,
}

impl Fields {
    fn line(self, level: &str, module: &str, json: bool) -> String {
        if json {
            return self.json(level, module, &now()).to_string();
        }
        let bracket = format!("[{level}]");
        format!("{} {bracket:7} {module}: {}", now(), crate::text::inert(&self.text()))
    }

    /// Formats the event as text: `message: name=value name="a value"`.
    fn text(&self) -> String {
        let mut text = self.message.clone();
        for (n, (name, value)) in self.others.iter().enumerate() {
            let separator = if n == 0 && !text.is_empty() { ": " } else { " " };
            let separator = if text.is_empty() { "" } else { separator };
            let plain = value.as_str().filter(|it| is_plain(it)).map(str::to_owned);
            let value = plain.unwrap_or_else(|| value.to_string());
            write!(text, "{separator}{name}={value}").expect("writing to a string cannot fail");
        }
        text
    }

    fn json(self, level: &str, module: &str, now: &str) -> Value {
        let mut map = Map::new();
        map.insert("@level".into(), level.to_lowercase().into());
        map.insert("@message".into(), self.message.into());
        map.insert("@module".into(), module.into());
        map.insert("@timestamp".into(), now.into());
        map.extend(self.others.into_iter().map(|(name, value)| (name.to_owned(), value)));
        Value::Object(map)
    }

    fn add(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(message)) => self.message = message,
            (name, value) => self.others.push((name, value)),
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field, value.into());
    }
}

fn is_plain(value: &str) -> bool {
    !value.is_empty()
        && value.chars().all(|it| {
            !it.is_whitespace() && !tribune_base::text::is_control_or_bidi(it) && it != '"'
        })
}

/// Returns the module that a line names: `agent.http.serve` for the target `tribune_io::edge::http::serve`.
fn module(target: &str) -> String {
    let Some(path) = target.strip_prefix("tribune_") else { return target.replace("::", ".") };
    let names = path.split("::").skip(1).filter(|it| !FOLDERS.contains(it));
    ["agent"].into_iter().chain(names).collect::<Vec<_>>().join(".")
}

/// The modules that only group others. Operators filter by the names of loggers, which therefore omit them.
const FOLDERS: [&str; 4] = ["agent", "disk", "edge", "observe"];

/// Returns the current time in UTC, with milliseconds.
pub fn now() -> String {
    let mut text = String::new();
    _ = SystemTime.format_time(&mut Writer::new(&mut text));
    // The library writes microseconds.
    if text.len() == "2026-11-22T10:00:00.000000Z".len() {
        text.replace_range(text.len() - 4..text.len() - 1, "");
    }
    text
}

#[test]
fn an_event_is_formatted_as_text_or_json() {
    let fields = || Fields {
        message: "Started HTTP server".into(),
        others: vec![("address", "127.0.0.1:8500".into()), ("why", "a b".into()), ("n", 1.into())],
    };
    let want = "Started HTTP server: address=127.0.0.1:8500 why=\"a b\" n=1";
    assert_eq!(fields().text(), want);
    let want = serde_json::json!({
        "@level": "info", "@message": "Started HTTP server", "@module": "agent",
        "@timestamp": "now", "address": "127.0.0.1:8500", "why": "a b", "n": 1,
    });
    assert_eq!(fields().json("INFO", "agent", "now"), want);
}

#[test]
fn members_and_elections_are_logged_at_info_and_libraries_are_not() {
    let filter = filter(LogLevel::Info);
    let info = tracing::Level::INFO;
    for target in ["tribune_agent::agent", "agent", "gossip", "rpc"] {
        assert!(filter.would_enable(target, &info), "{target}");
    }
    assert!(!filter.would_enable("hyper::proto", &info));
    assert!(filter.would_enable("hyper::proto", &tracing::Level::WARN));
}

#[test]
fn the_modules_of_tribune_start_with_agent() {
    let cases = [
        ("tribune_agent::agent", "agent"),
        ("tribune_io::edge::http::serve", "agent.http.serve"),
        ("tribune_io::disk::wal::writer", "agent.wal.writer"),
        ("tribune_io::observe::log", "agent.log"),
        ("agent.raft", "agent.raft"),
        ("hyper::proto", "hyper.proto"),
    ];
    for (target, want) in cases {
        assert_eq!(module(target), want);
    }
}

#[test]
fn the_time_is_in_milliseconds() {
    let now = now();
    assert_eq!(now.len(), "2026-11-22T10:00:00.000Z".len(), "{now}");
    assert!(now.ends_with('Z') && now.as_bytes()[19] == b'.', "{now}");
}
