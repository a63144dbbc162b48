//! The log. It goes to the standard error, because the standard output belongs to the program.

use std::cell::Cell;
use std::io::{self, Write as _};

use chrono::DateTime;
use tribune_client::supervisor::terminal;
use tribune_client::text::inert;
use tribune_io::clock;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Level {
    Error,
    Warn,
    Info,
}

thread_local! {
    static SHOWN: Cell<Level> = const { Cell::new(Level::Warn) };
}

impl Level {
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "err" | "error" => Some(Self::Error),
            "warn" => Some(Self::Warn),
            "info" | "debug" | "trace" => Some(Self::Info),
            _ => None,
        }
    }

    /// Shows this level and the more severe ones.
    pub(crate) fn show(self) {
        SHOWN.set(self);
    }

    pub(crate) fn log(self, text: impl AsRef<str>) {
        if self <= SHOWN.get() {
            let now =
                DateTime::from_timestamp_millis(clock::wall().0.cast_signed()).unwrap_or_default();
            let (date, time, level) =
                (now.date_naive(), now.time(), format!("{self:?}").to_uppercase());
            let now =
                format!("{date}T{:.8}.{:03}Z", time.to_string(), now.timestamp_subsec_millis());
            let line = format!("{now} [{level}] {}\n", inert(text.as_ref()));
            terminal::from_background(|| _ = io::stderr().write_all(line.as_bytes()));
        }
    }
}
