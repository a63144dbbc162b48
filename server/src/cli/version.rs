//! `tribune version`

use clap::{Args, ValueEnum};
use serde_json::json;
use serde_json::ser::{PrettyFormatter, Serializer};

use tribune_api::agent::API_VERSION;

use super::terminal::{Failure, Terminal};

/// Print the version
#[derive(Args, Debug)]
pub(crate) struct Version {
    /// The output format: `pretty` or `json`.
    #[arg(long, default_value = "pretty", value_name = "format")]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Pretty,
    Json,
}

impl Version {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        match self.format {
            Format::Pretty => pretty(terminal),
            Format::Json => {
                let value = json!({
                    "Version": VERSION, "Revision": COMMIT, "Prerelease": "",
                    "RPC": { "Default": 2, "Min": 2, "Max": 3 }, "ConsulAPIVersion": API_VERSION,
                });
                terminal.line(indented(&value, b"   "));
            }
        }
        Ok(())
    }
}

/// Prints the version as text.
pub(crate) fn pretty(terminal: &mut Terminal<'_>) {
    terminal.line(format!("Tribune v{VERSION}"));
    if !COMMIT.is_empty() {
        terminal.line(format!("Revision {COMMIT}"));
    }
    terminal.line(format!("{PROTOCOL}\nOffers the API of Consul {API_VERSION}\n"));
}

/// Formats `value` as JSON with one field per line.
pub(crate) fn indented(value: &impl serde::Serialize, indent: &[u8]) -> String {
    let mut text = Vec::new();
    let mut writer = Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(indent));
    value.serialize(&mut writer).expect("values are always JSON");
    String::from_utf8(text).expect("JSON is UTF-8")
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Empty if it is unknown.
const COMMIT: &str = env!("TRIBUNE_COMMIT");
const PROTOCOL: &str = "Protocol 2 spoken by default, understands 2 to 3 (agent will automatically \
                        use protocol >2 when speaking to compatible agents)";
