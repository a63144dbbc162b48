//! `tribune watch -stream`: prints changes as they happen.

use std::time::Duration;

use super::Watch;
use crate::cli::client::{Client, RequestError};
use crate::cli::terminal::{Failure, Terminal};
use crate::client::events::Events;
use crate::log;

impl Watch {
    /// Prints changes until the output is closed. Continues after failures of the agent or the network.
    pub(super) fn print_changes(
        &self,
        client: &Client,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let (path, query) = self.changes_request()?;
        let mut events = Events::default();
        let mut readiness = None;
        loop {
            let index = events.id.clone();
            let mut query = query.clone();
            query.push(("stream", ""));
            query.extend(index.as_deref().map(|it| ("index", it)));
            let (out, mut closed) = (&mut *terminal.out, false);
            let read = client.api.follow(&path, &query, |bytes| {
                readiness.get_or_insert_with(tribune_client::systemd::ready);
                events.read(bytes, out).inspect_err(|_| closed = true)
            });
            match client.runtime.block_on(read) {
                Ok(()) if closed => return Ok(()),
                Ok(()) => {}
                Err(error @ RequestError::Transport { .. }) if index.is_some() => {
                    terminal.note(format!("{} [ERROR] watch.stream: {error}", log::now()));
                }
                Err(error) => return Err(format!("Error following changes: {error}").into()),
            }
            client.runtime.block_on(tokio::time::sleep(RETRY));
        }
    }

    /// Returns the path and the query parameters for the rows that the flags select.
    fn changes_request(&self) -> Result<(String, Parameters<'_>), Failure> {
        let name = |it: &Option<String>| it.clone().unwrap_or_default();
        let mut query: Vec<_> = self.tag.iter().map(|it| ("tag", it.as_str())).collect();
        query.extend(self.passingonly.as_deref().map(|it| ("passing", it)));
        let path = match self.kind.as_deref().unwrap_or_default() {
            "key" => {
                query.push(("exact", ""));
                format!("kv/{}", name(&self.key))
            }
            "keyprefix" => format!("kv/{}", name(&self.prefix)),
            "nodes" => "nodes".to_owned(),
            "services" => "services".to_owned(),
            "service" => format!("health/{}", name(&self.service)),
            other => {
                return Err(Failure::new(format!("-stream does not work with -type={other}")));
            }
        };
        Ok((format!("/v1/changes/{path}"), query))
    }
}

type Parameters<'a> = Vec<(&'a str, &'a str)>;

/// The pause before the next connection.
const RETRY: Duration = Duration::from_secs(1);
