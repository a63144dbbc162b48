//! `tribune snapshot restore`

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use hyper::body::{Body, Frame};
use tribune_api::snapshot::PATH;
use tribune_client::blocking::block_on;
use tribune_state::Store;
use tribune_state::restore::{Difference, Part, preview};

use super::{connect, download, load, open};
use crate::cli::client::Reply;
use crate::cli::target::Target;
use crate::cli::terminal::{Failure, Terminal};

/// Restore a backup on the running servers
#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Restore only these parts, separated by commas: acl, kv, catalog, query, mesh, autopilot.
    #[arg(long, value_name = "parts")]
    only: Option<String>,
    /// List what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Restore {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let parts =
            Part::list(self.only.as_deref()).map_err(|it| format!("Invalid -only: {it}"))?;
        let (file, client) = (open(&self.args)?, connect(&self.target, terminal)?);
        if self.dry_run {
            let ((_, backup), mut current) = (load(file)?, Vec::new());
            download(&client, &[("transient", "")], &mut current)
                .map_err(|it| format!("Error reading the current state: {it}"))?;
            show(&preview(&load(&*current)?.1, &backup, &parts), terminal);
            return Ok(());
        }
        if parts.contains(&Part::Kv)
            && lacks_keys(&file).map_err(|it| format!("Error reading snapshot file: {it}"))?
            && client
                .get("/v1/kv/", &[("keys", ""), ("separator", "/")])
                .and_then(Reply::json::<Vec<String>>)
                .is_ok_and(|it| !it.is_empty())
        {
            terminal.note(
                "Warning: the backup has no keys, so the restore deletes those of the cluster.",
            );
        }
        let query = self.only.as_deref().map(|it| ("only", it));
        let upload = client.api.upload(&Method::PUT, PATH, query.as_slice(), FileBody(file));
        let reply = block_on(&client.runtime, upload).and_then(Reply::ok);
        reply.map_err(|error| format!("Error restoring snapshot: {error}"))?;
        terminal.line("Restored snapshot");
        if parts.contains(&Part::Acl)
            && client.get("/v1/acl/token/self", &[]).is_ok_and(|it| it.status == 403)
        {
            terminal.note(TOKEN_REPLACED);
        }
        Ok(())
    }
}

/// Whether the file is a backup without keys. A pipe or a large file is not read twice to find out.
fn lacks_keys(mut file: &File) -> io::Result<bool> {
    if !file.metadata().is_ok_and(|it| it.is_file() && it.len() <= 256 << 10) {
        return Ok(false);
    }
    let backup = load(file);
    file.rewind()?;
    Ok(backup.is_ok_and(|it| preview(&Store::default().snapshot(), &it.1, &[Part::Kv]).is_empty()))
}

fn show(differences: &[Difference], terminal: &mut Terminal<'_>) {
    for Difference { action, kind, name } in differences {
        terminal.item(format!("{action} {kind} {name}"));
    }
    let [create, update, delete] = ["create", "update", "delete"]
        .map(|action| differences.iter().filter(|it| it.action == action).count());
    terminal.line(format!("Dry run: {create} to create, {update} to update, {delete} to delete"));
}

const TOKEN_REPLACED: &str = "The tokens of the backup have replaced the one of this command. Use a \
    token of the backup, or run `tribune acl bootstrap -reset` on a server.";

/// A file as the body of a request. Reading blocks the runtime, which has no other work.
struct FileBody(File);

impl Body for FileBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut piece = Vec::new();
        let len = self.0.by_ref().take(64 << 10).read_to_end(&mut piece)?;
        Poll::Ready((len != 0).then(|| Ok(Frame::data(piece.into()))))
    }
}
