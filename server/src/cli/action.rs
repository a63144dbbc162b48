//! The code that `leave` and `reload` share: they send one request without parameters.

use clap::Args;

use super::client::Client;
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};

/// The flags of `leave` and `reload`.
#[derive(Args, Debug)]
pub(crate) struct Action {
    #[command(flatten)]
    target: Target,
    #[arg(hide = true)]
    args: Vec<String>,
}

impl Action {
    /// Sends the request and prints `done`. An error message contains `doing`.
    pub(super) fn run(
        &self,
        terminal: &mut Terminal<'_>,
        path: &str,
        (doing, done): (&str, &str),
    ) -> Result<(), Failure> {
        if !self.args.is_empty() {
            let args = self.args.join(" ");
            let failure = Failure::new(format!("Error found unexpected args: [{args}]"));
            return Err(failure.with_usage(Usage::Out));
        }
        let client = Client::local(&self.target, terminal)?;
        let response = client.put(path, &[], "").and_then(|it| it.ok());
        response.map_err(|error| format!("Error {doing}: {error}"))?;
        terminal.line(done);
        Ok(())
    }
}
