//! Finds the addresses that the entries of `retry_join` stand for. No name, command or provider waits for another.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tokio::process::Command;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{info, warn};
use tribune_base::time::Duration;
use tribune_io::address::resolve;
use tribune_io::tail;

use crate::config::JoinSource;

/// The lookups, commands and providers of one attempt. Dropping it ends them.
pub(in crate::agent) struct Search {
    sources: Vec<JoinSource>,
    /// The default port for addresses without one.
    port: u16,
    running: JoinSet<(Position, Result<Found, String>)>,
    found: BTreeMap<Position, Vec<SocketAddr>>,
    errors: BTreeMap<Position, String>,
}

/// The number of a source, and that of a name which the source has listed.
type Position = (usize, Option<usize>);

enum Found {
    Names(Vec<String>),
    Addresses(Vec<SocketAddr>),
}

impl Search {
    pub(super) fn begin(sources: Vec<JoinSource>, port: u16) -> Self {
        let mut running = JoinSet::new();
        for (number, source) in sources.iter().cloned().enumerate() {
            running.spawn(async move { ((number, None), ask(source, port).await) });
        }
        Self { sources, port, running, found: BTreeMap::new(), errors: BTreeMap::new() }
    }

    /// Waits until the search is complete, or has further addresses and the rest is slow. Returns all addresses so far,
    /// in the order of the configuration.
    pub(in crate::agent) async fn next(&mut self) -> Vec<SocketAddr> {
        let (known, patience) = (self.found.len(), Instant::now() + PATIENCE);
        while !self.is_complete() {
            tokio::select! {
                biased;
                Some(ended) = self.running.join_next() => {
                    let (position, result) = ended.expect("no task panics or is aborted");
                    self.add(position, result);
                }
                () = sleep_until(patience), if known < self.found.len() => break,
            }
        }
        self.found.values().flatten().copied().collect()
    }

    pub(in crate::agent) fn is_complete(&self) -> bool {
        self.running.is_empty()
    }

    /// Completes the search. Meanwhile it passes each address to `early` once. Returns the errors if there is no address.
    pub(super) async fn complete(
        mut self,
        early: impl Fn(Vec<SocketAddr>),
    ) -> Result<Vec<SocketAddr>, String> {
        let (mut passed, mut addrs) = (Vec::new(), self.next().await);
        while !self.is_complete() {
            early(addrs.iter().copied().filter(|it| !passed.contains(it)).collect());
            passed = std::mem::replace(&mut addrs, self.next().await);
        }
        if addrs.is_empty() {
            return Err(Vec::from_iter(self.errors.into_values()).join("; "));
        }
        // The name of a stopped server may have no address, but a provider that fails needs attention.
        self.warn(|source, is_listed| is_listed || matches!(source, JoinSource::Provider(_)));
        Ok(addrs)
    }

    /// Logs the first error of each source that `selects` accepts. It is told whether the error is that of a listed name.
    pub(in crate::agent) fn warn(&self, selects: impl Fn(&JoinSource, bool) -> bool) {
        for (number, source) in self.sources.iter().enumerate() {
            let first = self.errors.iter().find(|(position, _)| position.0 == number);
            if let Some((position, error)) = first
                && selects(source, position.1.is_some())
            {
                warn!("{error}");
            }
        }
    }

    fn add(&mut self, position: Position, result: Result<Found, String>) {
        let (source, port) = (position.0, self.port);
        match (result, &self.sources[source]) {
            (Ok(Found::Addresses(addrs)), _) => _ = self.found.insert(position, addrs),
            (Ok(Found::Names(names)), _) => {
                for (number, name) in names.into_iter().enumerate() {
                    let found = ask(JoinSource::Address(name), port);
                    self.running.spawn(async move { ((source, Some(number)), found.await) });
                }
            }
            (Err(error), JoinSource::Command(line)) => {
                // Arguments and variables may be credentials, which must not be in the log.
                let program = line.split_whitespace().find(|it| !it.contains('='));
                let program = program.unwrap_or_default();
                self.errors.insert(position, format!("exec={program}: {error}"));
            }
            (Err(error), _) => _ = self.errors.insert(position, error),
        }
    }
}

async fn ask(source: JoinSource, port: u16) -> Result<Found, String> {
    match source {
        JoinSource::Address(address) => {
            resolve(&address, port).await.map(Found::Addresses).map_err(|it| it.to_string())
        }
        JoinSource::Command(line) => Box::pin(printed_by(&line)).await.map(Found::Names),
        JoinSource::Provider(provider) => {
            let found = Box::pin(provider.addresses()).await?;
            info!(count = found.len(), first = ?&found[..found.len().min(10)], "{provider} has found addresses");
            Ok(Found::Names(found))
        }
    }
}

async fn printed_by(line: &str) -> Result<Vec<String>, String> {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(line);
    let output = timeout(COMMAND_MAX, tail::output(command)).await;
    let output = output.map_err(|_| format!("still running after {COMMAND_MAX:?}"))?;
    let output = output.map_err(|error| error.to_string())?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{}: {}", output.status, stderr.trim()));
    }
    let printed = String::from_utf8_lossy(&output.stdout);
    let names: Vec<_> = printed.split_whitespace().map(str::to_owned).collect();
    if names.is_empty() { Err("the command printed no address".to_owned()) } else { Ok(names) }
}

/// The time limit for a command that prints addresses.
const COMMAND_MAX: Duration = Duration::from_secs(30);

/// How long addresses wait for the rest of a search.
const PATIENCE: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    fn command(line: &str) -> JoinSource {
        JoinSource::Command(line.to_owned())
    }

    #[tokio::test]
    async fn the_addresses_to_join_are_read_from_the_output_of_a_command() {
        let run = async |line| Search::begin(vec![command(line)], 8_301).complete(drop).await;
        let found = run("printf '10.0.0.1\\n10.0.0.2:9 ::1'").await.unwrap();
        let want = ["10.0.0.1:8301", "10.0.0.2:9", "[::1]:8301"].map(|it| it.parse().unwrap());
        assert_eq!(found, want);
        let cases = [
            ("true", "exec=true: the command printed no address"),
            ("KEY=a echo no >&2; exit 3", "exec=echo: exit status: 3: no"),
        ];
        for (line, want) in cases {
            assert_eq!(run(line).await, Err(want.to_owned()));
        }
    }

    #[tokio::test]
    async fn an_address_does_not_wait_for_a_slow_command_whose_addresses_follow() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("early");
        let slow = format!("until test -f {}; do sleep 0.02; done; echo 10.0.0.1", file.display());
        let sources = vec![command(&slow), JoinSource::Address("10.0.0.2".to_owned())];
        let want = ["10.0.0.1:1", "10.0.0.2:1"].map(|it| it.parse().unwrap());
        let early = |addrs| {
            assert_eq!(addrs, [want[1]]);
            std::fs::write(&file, "").unwrap();
        };
        assert_eq!(Search::begin(sources, 1).complete(early).await, Ok(want.into()));
    }
}
