//! `tribune watch -stream`: prints changes as they happen.

use std::time::Duration;

use tokio::time::Instant;
use tribune_client::blocking::block_on;

use super::Watch;
use crate::cli::client::Client;
use crate::cli::terminal::{Failure, Terminal};
use crate::client::follow::ChangeStream;
use crate::log;

impl Watch {
    /// Prints changes until the output is closed. Continues after failures of the agent or the network.
    pub(super) fn print_changes(
        &self,
        client: &Client,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let (path, query) = self.changes_request()?;
        let (mut stream, mut readiness) = (ChangeStream::new(&client.api, &path, &query), None);
        let mut next_warning = Instant::now();
        loop {
            if next_warning <= Instant::now() && stream.take_filtered() {
                next_warning = Instant::now() + Duration::from_mins(1);
                terminal.note(format!(
                    "{} [WARN] watch.stream: the output lacks changes that the token may not see",
                    log::now()
                ));
            }
            if stream.take_fallback() {
                let warning = ChangeStream::FALLBACK;
                terminal.note(format!("{} [WARN] watch.stream: {warning}", log::now()));
            }
            match block_on(&client.runtime, stream.next()) {
                Ok(lines) if terminal.out.write_all(&lines).is_err() => return Ok(()),
                Ok(_) => _ = readiness.get_or_insert_with(tribune_client::systemd::ready),
                Err(error) if readiness.is_some() && client.api.may_recover(&error) => {
                    terminal.note(format!("{} [ERROR] watch.stream: {error}", log::now()));
                }
                Err(error) => return Err(format!("Error following changes: {error}").into()),
            }
        }
    }

    /// Returns the path and the query parameters for the rows that the flags select.
    fn changes_request(&self) -> Result<(String, Parameters<'_>), Failure> {
        let name = |it: &Option<String>| it.clone().unwrap_or_default();
        let mut query: Vec<_> = self.tag.iter().map(|it| ("tag", it.as_str())).collect();
        query.extend(self.passingonly.as_deref().map(|it| ("passing", it)));
        query.extend(self.filter.as_deref().map(|it| ("filter", it)));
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

type Parameters<'a> = Vec<(&'static str, &'a str)>;
