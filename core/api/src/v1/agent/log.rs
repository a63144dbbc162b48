//! `/v1/agent/monitor`: the log of the agent, line by line.

use super::AgentCall;
use crate::ask::{Ask, parse_bool};
use crate::plan::Plan;
use crate::wire::error::Error;
use crate::wire::http::Response;

/// A request for the newest lines of the log. The process executes it, because the agent itself has
/// no log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct LogCall {
    /// The least important level that the client wants.
    pub level: LogLevel,
    /// Whether the lines are JSON.
    pub json: bool,
    /// The number of the last line that the client knows. `None`: it begins now.
    pub after: Option<u64>,
}

/// The importance of a log line; the most important level comes first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The names are those of the setting `log_level`.
pub enum LogLevel {
    Error,
    Warn,
    Info,
    Debug,
    Trace,
}

impl LogCall {
    /// The response with `lines`, of which the last one has the number `last`. Others follow.
    pub fn response(&self, lines: String, last: u64) -> Response {
        Response { next: Some(format!("after={last}")), ..Response::text(200, lines) }
    }
}

pub(super) fn monitor(ask: &Ask<'_>) -> Result<Plan, Error> {
    let word = ask.filled("loglevel").unwrap_or("info");
    let level = match word.to_ascii_lowercase().as_str() {
        "trace" => LogLevel::Trace,
        "debug" => LogLevel::Debug,
        "info" => LogLevel::Info,
        "warn" => LogLevel::Warn,
        "err" | "error" => LogLevel::Error,
        _ => return Err(Error::bad(format!("Bad request: Unknown log level: {word}"))),
    };
    let json = match ask.param("logjson") {
        None => false,
        Some(text) => parse_bool(text).unwrap_or(text.is_empty()),
    };
    Ok(Plan::Agent(AgentCall::Log(LogCall { level, json, after: ask.number("after")? })))
}
