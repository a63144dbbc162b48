//! `tribune kv export`

use clap::Args;
use tribune_client::blocking::block_on;
use tribune_client::hidden::Listed;

use super::{Entry, Pair, key, read};
use crate::cli::client::Client;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};
use crate::cli::version::indented;

/// Print all keys with a prefix as JSON, for `kv import`
#[derive(Args, Debug)]
pub(crate) struct Export {
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "KEY_OR_PREFIX")]
    args: Vec<String>,
}

impl Export {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let prefix = match self.args.as_slice() {
            [] => "",
            [argument] => key(argument),
            args => {
                let count = args.len();
                return Err(Failure::new(format!("Too many arguments (expected 1, got {count})")));
            }
        };
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error connecting to Consul agent: {error}"))?;
        let pairs = read(&client, prefix, &[("recurse", "")]).and_then(|reply| {
            block_on(&client.runtime, client.api.refuse_hidden(&reply, Listed::Keys(prefix)))?;
            if reply.is_filtered {
                terminal.note("Warning: the export lacks any keys that the token may not read");
            }
            reply.pairs()
        });
        let pairs = pairs.map_err(|error| format!("Error querying Consul agent: {error}"))?;
        let entry =
            |it: Pair| Entry { key: it.key, flags: it.flags, value: it.value.unwrap_or_default() };
        let entries: Vec<_> = pairs.into_iter().map(entry).collect();
        terminal.line(indented(&entries, b"\t"));
        Ok(())
    }
}
