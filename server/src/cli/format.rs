//! The flag `-format` of the commands that list or show something.

use clap::{Args, Command};
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};

use super::terminal::Terminal;

#[derive(Args, Clone, Debug)]
pub(crate) struct Format {
    /// The format of the output.
    #[arg(long, value_name = "format", default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
}

impl Format {
    pub(super) fn is_json(&self) -> bool {
        self.format == "json"
    }

    /// Prints `value` as JSON, or else lets `pretty` print it for people.
    pub(super) fn print<T: Serialize>(
        &self,
        terminal: &mut Terminal<'_>,
        value: T,
        pretty: impl FnOnce(T, &mut Terminal<'_>),
    ) {
        if self.is_json() { print_json(&value, terminal) } else { pretty(value, terminal) }
    }
}

pub(super) fn print_json(value: &impl Serialize, terminal: &mut Terminal<'_>) {
    terminal.line(indented(value, b"  "));
}

/// Formats `value` as JSON with one field per line.
pub(super) fn indented(value: &impl Serialize, indent: &[u8]) -> String {
    let mut text = Vec::new();
    let mut writer = Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(indent));
    value.serialize(&mut writer).expect("values are always JSON");
    String::from_utf8(text).expect("JSON is UTF-8")
}

/// Whether a command prints what it has read.
pub(super) fn is_offered_by(command: &Command) -> bool {
    super::flags(command).any(|it| it.0 == "format")
}

#[test]
fn each_command_that_lists_or_shows_can_print_json() {
    for (path, command) in super::leaves(&super::root()) {
        let about = super::plain(command.get_about());
        let shows =
            ["Count ", "Estimate ", "List ", "Show "].iter().any(|it| about.starts_with(it));
        assert!(!shows || is_offered_by(command), "{path:?}: {about}");
    }
}
