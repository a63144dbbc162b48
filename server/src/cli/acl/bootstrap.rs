//! `tribune acl bootstrap`.

use std::fs;
use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::connect;
use super::kind::TOKEN;
use super::print;
use crate::cli::client::{Reply, RequestError};
use crate::cli::format::Format;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal, describe};

/// Create the first management token of a cluster
#[derive(Args, Debug)]
pub(crate) struct Bootstrap {
    /// Create another one, because all management tokens are lost. Run this on a server.
    #[arg(long)]
    reset: bool,
    /// With -reset: the data directory of that server. Writing to it proves that you own the server.
    #[arg(long, value_name = "path")]
    data_dir: Option<PathBuf>,
    /// Print nothing but the secret of the new token.
    #[arg(long, conflicts_with = "format")]
    secret_only: bool,
    /// A file with the secret for the token, or `-` for the standard input. [default: a random one]
    #[arg(value_name = "FILE")]
    file: Option<String>,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
}

impl Bootstrap {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.reset != self.data_dir.is_some() {
            return Err(Failure::new("-reset and -data-dir must be used together"));
        }
        let mut body = String::new();
        if let Some(file) = &self.file {
            let source = if file == "-" { file.clone() } else { format!("@{file}") };
            body = json!({ "BootstrapSecret": terminal.text(&source)?.trim() }).to_string();
        }
        let client = connect(&self.target, terminal)?;
        let send =
            || client.put("/v1/acl/bootstrap", &[], body.clone()).and_then(Reply::json::<Value>);
        let (mut token, mut advice) = (send(), "");
        if let Some(directory) = &self.data_dir
            && let Some(index) = token.as_ref().err().and_then(reset_index)
        {
            let path = directory.join("acl-bootstrap-reset");
            fs::write(&path, index).map_err(|error| {
                format!("Error writing {}: {}", path.display(), describe(&error))
            })?;
            token = send();
            // While the file exists, any client can get the token. The server may have removed it.
            _ = fs::remove_file(path);
            advice = "\nCheck that -data-dir belongs to the server at -http-addr.";
        }
        let token = token.map_err(|error| format!("Failed ACL bootstrapping: {error}{advice}"))?;
        if self.secret_only {
            return print::secret(&token, terminal);
        }
        print::either(&self.format, terminal, &token, &print::object(&TOKEN, &token, false));
        Ok(())
    }
}

fn reset_index(error: &RequestError) -> Option<&str> {
    let RequestError::Status { body, .. } = error else { return None };
    body.split_once("(reset index: ")?.1.strip_suffix(')')
}
