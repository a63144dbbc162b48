//! `tribune snapshot restore`

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use clap::Args;
use hyper::Method;
use hyper::body::{Body, Frame};
use serde_json::Value;
use tribune_api::delivery::is_reserved;
use tribune_api::history::parse_time;
use tribune_api::snapshot::PATH;
use tribune_client::blocking::block_on;
use tribune_state::restore::{Attempt, DeletedTokens, Difference, Part, Request};

use super::{connect, download, load, open};
use crate::cli::client::{Client, Reply};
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
    /// Replace the data of the cluster even if the backup has no keys, or is of another cluster.
    #[arg(long)]
    force: bool,
    /// Also restore the tokens that this cluster has deleted, except one that a rotation has ended. They work again.
    #[arg(long)]
    deleted_tokens: bool,
    #[command(flatten)]
    target: Target,
    #[arg(value_name = "FILE")]
    args: Vec<String>,
}

impl Restore {
    pub(super) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let parts =
            Part::list(self.only.as_deref()).map_err(|it| format!("Invalid -only: {it}"))?;
        if self.deleted_tokens && !parts.contains(&Part::Acl) {
            return Err(Failure::new("-deleted-tokens needs the part acl in -only"));
        }
        let (file, client) = (open(&self.args)?, connect(&self.target, terminal)?);
        if self.dry_run {
            return self.preview(file, &client, &parts, terminal);
        }
        let mut query = Vec::from_iter(self.only.as_deref().map(|it| ("only", it)));
        query.extend(self.force.then_some(("force", "")));
        query.extend(self.deleted_tokens.then_some(("deleted-tokens", "")));
        let upload = client.api.upload(&Method::PUT, PATH, &query, FileBody(file));
        let reply = block_on(&client.runtime, upload).and_then(Reply::ok);
        let reply = reply.map_err(|error| format!("Error restoring snapshot: {error}"))?;
        terminal.line("Restored snapshot");
        if let Some(count) = reply.tokens_left_out {
            terminal.note(left_out(count));
        }
        if parts.contains(&Part::Acl)
            && client.get("/v1/acl/token/self", &[]).is_ok_and(|it| it.status == 403)
        {
            terminal.note(TOKEN_REPLACED);
        }
        Ok(())
    }

    fn preview(
        &self,
        file: File,
        client: &Client,
        parts: &[Part],
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let ((saved, backup), mut current) = (load(file)?, Vec::new());
        download(client, &[("transient", "")], &mut current)
            .map_err(|it| format!("Error reading the current state: {it}"))?;
        let (here, state) = load(&*current)?;
        let own_token = state.has_acl().then(|| client.get("/v1/acl/token/self", &[]));
        let own_token = own_token.and_then(|it| it.and_then(Reply::json::<Value>).ok());
        let request = Request {
            datacenter: &here.datacenter,
            caller: own_token.and_then(|it| it["AccessorID"].as_str()?.parse().ok()),
            now: parse_time(&here.time).unwrap_or_default(),
            is_report: is_reserved,
        };
        let attempt = Attempt { state: &state, backup: &backup, parts, request };
        if self.deleted_tokens {
            show(&attempt.preview(DeletedTokens::Restore), terminal);
        } else {
            show(&attempt.preview(DeletedTokens::LeaveOut), terminal);
            if let count @ 1.. = attempt.revivable_count() {
                terminal.note(left_out(count));
            }
        }
        if !self.force
            && let Err(refusal) = attempt.check(&saved.datacenter)
        {
            terminal.note(format!("The servers would refuse this restore. {refusal}."));
        }
        Ok(())
    }
}

fn left_out(count: impl Display) -> String {
    format!(
        "Tokens left out, because this cluster has deleted them: {count}. To bring them back, add -deleted-tokens."
    )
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
