//! `tribune watch -stream`: prints changes as they happen.

use std::io::{self, Write};
use std::time::Duration;

use super::Watch;
use crate::cli::client::{Client, RequestError};
use crate::cli::terminal::{Failure, Terminal};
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
        loop {
            let index = events.id.clone();
            let mut query = query.clone();
            query.push(("stream", ""));
            query.extend(index.as_deref().map(|it| ("index", it)));
            let (out, mut closed) = (&mut *terminal.out, false);
            let read = client.api.follow(&path, &query, |bytes| {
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

/// Server-sent events that arrive in pieces.
#[derive(Debug, Default)]
struct Events {
    /// The beginning of a line whose end has not arrived.
    line: Vec<u8>,
    /// The id of the last event, from which another connection continues.
    id: Option<String>,
}

impl Events {
    /// Writes the data of the events in `bytes` to `out`, one line for each event.
    fn read(&mut self, bytes: &[u8], out: &mut dyn Write) -> io::Result<()> {
        for part in bytes.split_inclusive(|it| *it == b'\n') {
            self.line.extend_from_slice(part);
            if !part.ends_with(b"\n") {
                continue;
            }
            let line = std::mem::take(&mut self.line);
            if let Some(id) = line.strip_prefix(b"id: ") {
                self.id = Some(String::from_utf8_lossy(id).trim_end().to_owned());
            } else if let Some(data) = line.strip_prefix(b"data: ") {
                out.write_all(data)?;
            }
        }
        Ok(())
    }
}

/// The pause before the next connection.
const RETRY: Duration = Duration::from_secs(1);

#[test]
fn each_event_is_printed_on_one_line_even_if_it_arrives_in_pieces() {
    let text = b"id: 7\n\nid: 9\ndata: [1]\n\nevent: compacted\nid: 12\ndata: {}\n\n";
    for len in 1..text.len() {
        let (mut events, mut out) = (Events::default(), Vec::new());
        text.chunks(len).for_each(|it| events.read(it, &mut out).unwrap());
        assert_eq!(out, b"[1]\n{}\n", "in pieces of {len} bytes");
        assert_eq!(events.id.as_deref(), Some("12"));
    }
}
