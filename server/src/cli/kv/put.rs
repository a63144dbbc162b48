//! `tribune kv put`

use clap::Args;
use tribune_base::json;
use tribune_base::text::has_dot_segment;

use super::path;
use crate::cli::client::{Client, Reply};
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Write a key
#[derive(Args, Debug)]
pub(crate) struct Put {
    /// Lock the key with the session given by -session. Creates the key if it does not exist.
    #[arg(long, conflicts_with_all = ["cas", "release"])]
    acquire: bool,
    /// The given value is encoded as base64: decode it before writing.
    #[arg(long)]
    base64: bool,
    /// Check-and-set: write only if the key's ModifyIndex still equals -modify-index.
    #[arg(long)]
    cas: bool,
    /// A number that is stored with the value, for the use of applications.
    #[arg(long, default_value_t = 0, value_name = "uint")]
    flags: u64,
    /// The ModifyIndex that -cas expects. 0 means that the key must not exist yet.
    #[arg(long, value_name = "uint")]
    modify_index: Option<u64>,
    /// Unlock the key, which the session given by -session holds.
    #[arg(long, conflicts_with = "cas")]
    release: bool,
    /// The id of the session for -acquire and -release.
    #[arg(long, value_name = "string")]
    session: Option<String>,
    #[command(flatten)]
    target: Target,
    /// The value, @FILE to read it from a file, or - to read it from the standard input.
    #[arg(value_names = ["KEY", "DATA"])]
    args: Vec<String>,
}

impl Put {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let (key, data) = self.arguments(terminal).map_err(|it| format!("Error! {it}"))?;
        let session = self.session.as_deref().filter(|it| !it.is_empty());
        if session.is_none() && (self.acquire || self.release) {
            let message = "Error! Missing -session (required with -acquire and -release)";
            return Err(Failure::new(message));
        }
        if self.session.as_ref().is_some_and(|it| !it.is_empty()) && !self.acquire && !self.release
        {
            return Err(Failure::new("Cannot specify -session without -acquire or -release!"));
        }
        if self.modify_index.is_some() && !self.cas {
            return Err(Failure::new(MISSING_CAS));
        }
        let flags = self.flags.to_string();
        let index = self.modify_index.map(|it| it.to_string());
        let mut query = Vec::new();
        if 0 < self.flags {
            query.push(("flags", flags.as_str()));
        }
        let operation = if self.cas {
            let index = index.as_deref().ok_or_else(|| Failure::new(MISSING_INDEX))?;
            query.push(("cas", index));
            Operation::Cas
        } else if self.acquire {
            query.push(("acquire", session.unwrap_or_default()));
            Operation::Acquire
        } else if self.release {
            query.push(("release", session.unwrap_or_default()));
            Operation::Release
        } else {
            Operation::Plain
        };
        let client = Client::new(&self.target, terminal)
            .map_err(|error| format!("Error! Failed connecting: {error}"))?;
        refuse_new_with_dots(&client, &key)?;
        if let Err(why) = tribune_api::syntax::check(&key, &data, None) {
            terminal.note(format!("Warning: {key}: {why}"));
        }
        let reply = client.put(&path(&key), &query, data);
        match (operation, reply.and_then(|it| it.applied())) {
            (Operation::Cas, Err(error)) => {
                Err(format!("Error! Did not write to {key}: {error}").into())
            }
            (_, Err(error)) => Err(format!("Error! Failed writing data: {error}").into()),
            (Operation::Cas, Ok(false)) => {
                Err(format!("Error! Did not write to {key}: CAS failed").into())
            }
            (Operation::Acquire, Ok(false)) => Err(Failure::new("Error! Did not acquire lock")),
            (Operation::Release, Ok(false)) => Err(Failure::new("Error! Did not release lock")),
            (Operation::Plain, Ok(false)) => Err(format!("Error! Did not write to {key}").into()),
            (Operation::Acquire, Ok(true)) => {
                terminal.line(format!("Success! Lock acquired on: {key}"));
                Ok(())
            }
            (Operation::Release, Ok(true)) => {
                terminal.line(format!("Success! Lock released on: {key}"));
                Ok(())
            }
            (Operation::Plain | Operation::Cas, Ok(true)) => {
                terminal.line(format!("Success! Data written to: {key}"));
                Ok(())
            }
        }
    }

    fn arguments(&self, terminal: &mut Terminal<'_>) -> Result<(String, Vec<u8>), String> {
        let (name, argument) = match self.args.as_slice() {
            [] => return Err("Missing KEY argument".to_owned()),
            [key] => (key, ""),
            [key, data] => (key, data.as_str()),
            args => {
                let count = args.len();
                return Err(format!("Too many arguments (expected 1 or 2, got {count})"));
            }
        };
        // `kv get`, `kv export` and `kv delete` ignore a leading slash. A write with it would create a
        // different key.
        if name.starts_with('/') {
            let why = "Invalid key. Key must not begin with a '/'";
            return Err(format!("Failed writing data: {why}: {name}"));
        }
        let mut data = terminal.data(argument)?;
        if self.base64 {
            data = json::base64_decode(&String::from_utf8_lossy(&data))
                .map_err(|error| format!("Cannot base 64 decode data: {error}"))?;
        }
        Ok((name.clone(), data))
    }
}

/// Imports and transactions can make such keys, which must stay writable.
fn refuse_new_with_dots(client: &Client, key: &str) -> Result<(), String> {
    if !has_dot_segment(key.as_bytes()) {
        return Ok(());
    }
    let why = match client.get(&path(key), &[]).and_then(Reply::pairs) {
        Ok(pairs) if pairs.is_empty() => format!(
            "Invalid key. A new key must not have a segment . or .., because most clients cannot read it: {key}"
        ),
        Ok(_) => return Ok(()),
        Err(error) => error.to_string(),
    };
    Err(format!("Error! Failed writing data: {why}"))
}

#[derive(Clone, Copy)]
enum Operation {
    Plain,
    Cas,
    Acquire,
    Release,
}

pub(super) const MISSING_CAS: &str = "Cannot specify -modify-index without -cas!";
pub(super) const MISSING_INDEX: &str = "Must specify -modify-index with -cas!";
