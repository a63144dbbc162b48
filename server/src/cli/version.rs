//! `tribune version`

use clap::Args;
use serde_json::json;
use tribune_api::agent::API_VERSION;

use super::format::{Format, indented};
use super::terminal::{Failure, Terminal};

/// Print the version
#[derive(Args, Debug)]
pub(crate) struct Version {
    #[command(flatten)]
    format: Format,
}

impl Version {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.format.is_json() {
            let value = json!({
                "Version": VERSION, "Revision": COMMIT, "Prerelease": "",
                "RPC": { "Default": 2, "Min": 2, "Max": 3 }, "ConsulAPIVersion": API_VERSION,
            });
            terminal.line(indented(&value, b"   "));
        } else {
            pretty(terminal);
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
    if !terminal.tty.is_out {
        terminal.line(PROTOCOL);
    }
    terminal.line(format!("Offers the API of Consul {API_VERSION}\n"));
}

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Empty if it is unknown.
const COMMIT: &str = env!("TRIBUNE_COMMIT");
/// The line of the original, for scripts that read it. It means nothing to a person.
const PROTOCOL: &str = "Protocol 2 spoken by default, understands 2 to 3 (agent will automatically \
                        use protocol >2 when speaking to compatible agents)";
