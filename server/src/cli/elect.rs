//! `tribune elect`: the leader of an election holds the lock of `service/NAME/leader`, and describes itself in
//! the value.

use std::path::Path;
use std::process;

use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tribune_client::blocking::block_on;

use super::client::Client;
use super::format::{Format, print_json};
use super::lock::after_dashes;
use super::lock::contender::{Cause, Contender, Timing};
use super::lock::resource::{LOCK_FLAGS, LockError, Resource};
use super::target::Target;
use super::terminal::{Failure, Terminal, Usage};
use crate::client::follow::BlockingQuery;
use crate::client::kv::{self, Pair};
use crate::client::retry::Retry;
use crate::client::{ApiClient, Reply};
use crate::log;
use crate::program::{Program, exit_code};

/// Run a command while this process leads an election, or show the leader
#[derive(Args, Debug)]
pub(crate) struct Elect {
    /// The name of this candidate. The default is the agent's node and the id of this process.
    #[arg(long, value_name = "string", requires = "args")]
    id: Option<String>,
    #[command(flatten)]
    timing: Timing,
    #[command(flatten)]
    format: Format,
    #[command(flatten)]
    target: Target,
    /// The name of the election.
    #[arg(value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// The command and its arguments. Without one, the leader is shown; the exit code is 2 if there is none.
    #[arg(value_name = "command", conflicts_with = "format")]
    args: Vec<String>,
}

/// The value of an election's key.
#[derive(Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Leader {
    candidate: String,
    since: String,
}

impl Elect {
    pub(crate) fn run(&self, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        if self.name.is_empty() {
            return Err(Failure::new("Election name must be specified").with_usage(Usage::Err));
        }
        let (Client { api, runtime, .. }, node) = Client::reach(&self.target, terminal)?;
        let args = after_dashes(&self.args);
        let is_line =
            matches!(args, [it] if it.contains(char::is_whitespace) && !Path::new(it).is_file());
        let Some(program) = Program::from_args(args, is_line) else {
            return block_on(&runtime, self.show(&api, terminal));
        };
        let node = node.unwrap_or_else(|_| tribune_client::host_name());
        let candidate =
            self.id.clone().unwrap_or_else(|| format!("{node} (pid {})", process::id()));
        block_on(&runtime, async {
            let lock = Resource::Lock(self.key());
            let mut contender = Contender::new(&api, lock, candidate.clone(), self.timing).await?;
            tribune_client::systemd::ready().unwrap_or_else(|it| terminal.note(it));
            let result = self.campaign(&mut contender, &candidate, &program, terminal).await;
            result.and(contender.leave().await)
        })
    }

    async fn show(&self, api: &ApiClient, terminal: &mut Terminal<'_>) -> Result<(), Failure> {
        let pair = api.read_key(&self.key()).await;
        let pair = pair.map_err(|error| format!("Error reading the election: {error}"))?;
        match (pair.as_ref().and_then(Leader::of), pair.and_then(|it| it.session)) {
            (leader, Some(session)) if self.format.is_json() => {
                let (candidate, since) = leader.map(|it| (it.candidate, it.since)).unzip();
                print_json(
                    &json!({ "Candidate": candidate, "Since": since, "Session": session }),
                    terminal,
                );
            }
            (Some(leader), _) => terminal.line(self.describe(&leader)),
            (None, Some(session)) => {
                terminal.line(format!("Session {session} leads {}", self.name));
            }
            (None, None) => {
                return Err(Failure {
                    code: 2,
                    ..Failure::new(format!("{} has no leader", self.name))
                });
            }
        }
        Ok(())
    }

    /// Runs the program each time that this process leads, until the program ends by itself.
    async fn campaign(
        &self,
        contender: &mut Contender,
        candidate: &str,
        program: &Program,
        terminal: &mut Terminal<'_>,
    ) -> Result<(), Failure> {
        let api = contender.session.api.clone();
        loop {
            let token = tokio::select! {
                biased;
                token = contender.acquire(None) => token,
                never = self.report_leaders(&api, terminal) => never,
            };
            if matches!(token, Err(LockError::GaveUp)) {
                return Ok(());
            }
            let (token, session) = (token?, contender.session.id.clone());
            let leader = Leader { candidate: candidate.to_owned(), since: log::now() };
            terminal.note(format!("Elected: {}", self.describe(&leader)));
            let (cause, status) = tokio::select! {
                biased;
                ended = contender.run(program, false, token, u32::MAX) => ended?,
                never = self.publish(&api, &session, &leader) => never,
            };
            match cause {
                Cause::Lost(why) => {
                    terminal.note(format!("Leadership lost, command stopped: {why}"));
                }
                Cause::Finished if !status.success() => {
                    return Err(Failure::silent(exit_code(status)));
                }
                Cause::Finished | Cause::Interrupted => return Ok(()),
            }
        }
    }

    /// Writes the value of the key, if the session still holds it.
    async fn publish(&self, api: &ApiClient, session: &str, leader: &Leader) -> ! {
        let write = async || {
            let pair = api.read_key(&self.key()).await?;
            let Some(pair) = pair.filter(|it| it.session.as_deref() == Some(session)) else {
                return Ok(true);
            };
            let query = [("cas", &*pair.modify_index.to_string()), ("flags", LOCK_FLAGS)];
            api.put_key(&self.key(), &query, json!(leader).to_string()).await?.applied()
        };
        let mut retry = Retry::default();
        while !write().await.unwrap_or(false) {
            retry.fail(api);
            retry.wait().await;
        }
        std::future::pending().await
    }

    /// Prints each new leader, and each new reason why the election cannot be read.
    async fn report_leaders(&self, api: &ApiClient, terminal: &mut Terminal<'_>) -> ! {
        let (mut changes, mut shown) =
            (BlockingQuery::new(api, &kv::path(&self.key()), &[]), String::new());
        loop {
            let news = match changes.next().await.and_then(Reply::pairs) {
                Ok(pairs) => pairs.first().and_then(Leader::of).map(|it| self.describe(&it)),
                Err(error) => Some(error.to_string()),
            };
            if let Some(news) = news.filter(|it| *it != shown) {
                terminal.note(format!("Waiting: {news}"));
                shown = news;
            }
        }
    }

    fn describe(&self, leader: &Leader) -> String {
        format!("{} has led {} since {}", leader.candidate, self.name, leader.since)
    }

    fn key(&self) -> String {
        format!("service/{}/leader", self.name)
    }
}

impl Leader {
    fn of(pair: &Pair) -> Option<Self> {
        pair.session.as_ref()?;
        serde_json::from_slice(&pair.value()).ok()
    }
}
