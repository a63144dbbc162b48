//! Runs the jobs of `exec`, if `disable_remote_exec` is false. [`crate::remote_exec`] has the protocol.
//!
//! An agent runs up to 64 commands at once, and needs its HTTP listener for them. It kills a command whose output it
//! cannot store.

use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Map, Value};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, info, warn};
use tribune_api::acl::AgentToken;
use tribune_api::event::REMOTE_EXEC;
use tribune_base::json;
use tribune_io::handle::AgentHandle;
use tribune_io::{entropy, tail};

use crate::client::supervisor::ProcessGroup;
use crate::client::{ApiClient, RequestError};
use crate::program::Program;
use crate::remote_exec::{Announcement, Job};
use crate::watch::{Plan, Step, Watcher};

/// Runs the jobs that the agent receives. Their programs are killed when the future is dropped, or when the
/// agent gets another token.
pub(super) async fn serve(api: Option<ApiClient>, agent: AgentHandle) {
    let Some(api) = api else { return error!("Remote execution needs an HTTP listener") };
    warn!(
        "Remote execution is on: each client that may fire the event _rexec can run programs on this node"
    );
    let node = agent.view().context.node.clone();
    let token = || agent.view().context.acl.token(&[AgentToken::Agent]).cloned();
    loop {
        let (mut api, used) = (api.clone(), token());
        api.headers.extend(used.clone().map(|it| ("X-Consul-Token", it.secret.0)));
        let replaced = async {
            while token() == used {
                sleep(TOKEN_INTERVAL).await;
            }
        };
        tokio::select! {
            () = run_jobs(api, node.clone()) => {}
            () = replaced => {}
        }
    }
}

async fn run_jobs(api: ApiClient, node: String) {
    let params =
        [("type", "event"), ("name", REMOTE_EXEC)].map(|(name, it)| (name.into(), it.into()));
    let plan = Plan::parse(Map::from_iter(params)).expect("the parameters are valid");
    let (mut watcher, mut jobs) = (Watcher::new(api.clone(), plan), JoinSet::new());
    loop {
        let events = match watcher.step().await {
            Step::Changed(change) => change.value,
            Step::Failed { error, retry } => {
                error!("{}", watcher.describe_failure(&error, retry));
                continue;
            }
        };
        while jobs.try_join_next().is_some() {}
        for announcement in events.as_array().into_iter().flatten().filter_map(announcement) {
            if JOBS_MAX <= jobs.len() {
                warn!("Remote execution refused: {JOBS_MAX} jobs are running");
                continue;
            }
            let run = Run { api: api.clone(), node: node.clone(), announcement, piece_count: 0 };
            jobs.spawn(async {
                if let Err(error) = run.execute().await {
                    warn!(%error, "Remote execution stopped");
                }
            });
        }
    }
}

fn announcement(event: &Value) -> Option<Announcement> {
    serde_json::from_slice(&json::base64_decode(event["Payload"].as_str()?).ok()?).ok()
}

/// One job on this node.
struct Run {
    api: ApiClient,
    node: String,
    announcement: Announcement,
    piece_count: u32,
}

impl Run {
    async fn execute(mut self) -> Result<(), RequestError> {
        let Some(job) = self.api.read_key(&self.announcement.key("job")).await? else {
            return Ok(());
        };
        // Gossip may deliver an event again after a restart.
        if self.api.read_key(&self.announcement.key(&format!("{}/ack", self.node))).await?.is_some()
        {
            return Ok(());
        }
        let job: Job = serde_json::from_slice(&job.value())?;
        self.write("ack", Vec::new()).await?;
        info!(session = self.announcement.session, "Remote execution started");
        let code = match start(&job) {
            Ok((group, output, _script)) => {
                self.follow(group, output, Duration::from_nanos(job.wait)).await?
            }
            Err(why) => self.write_output(why.into_bytes()).await.map(|()| None)?,
        };
        self.write("exit", code.unwrap_or(NO_EXIT_CODE).to_string().into_bytes()).await
    }

    /// Stores the output of the program until it ends, and returns its exit code.
    async fn follow(
        &mut self,
        mut group: ProcessGroup,
        mut output: Receiver,
        wait: Duration,
    ) -> Result<Option<i32>, RequestError> {
        let mut written = Instant::now();
        loop {
            let mut piece = Vec::new();
            let read = async {
                _ = (&mut output).take(PIECE_LEN_MAX as u64).read_to_end(&mut piece).await;
                if piece.len() < PIECE_LEN_MAX {
                    _ = group.wait().await;
                }
            };
            _ = timeout(FLUSH_INTERVAL, read).await;
            // A daemon that the program has started may keep the pipe open, so its end is not awaited.
            let status = timeout(Duration::ZERO, group.wait()).await.ok();
            if status.is_some() {
                let mut rest = (&mut output).take(PIECE_LEN_MAX as u64);
                _ = timeout(FLUSH_INTERVAL, rest.read_to_end(&mut piece)).await;
            }
            if !piece.is_empty() || wait / 3 <= written.elapsed() {
                written = Instant::now();
                self.write_output(piece).await?;
            }
            if let Some(status) = status {
                return Ok(status.ok().and_then(|it| it.code()));
            }
        }
    }

    async fn write_output(&mut self, piece: Vec<u8>) -> Result<(), RequestError> {
        let name = format!("out/{:05x}", self.piece_count);
        self.piece_count += 1;
        self.write(&name, piece).await
    }

    async fn write(&self, name: &str, value: Vec<u8>) -> Result<(), RequestError> {
        self.announcement.write(&self.api, &format!("{}/{name}", self.node), value).await
    }
}

/// Starts the program of a job. Returns it with its output, and with the file that it needs.
fn start(job: &Job) -> Result<(ProcessGroup, Receiver, Option<Script>), String> {
    let script = job.script.as_deref().map(Script::create).transpose();
    let script = script.map_err(|error| format!("the script cannot be stored: {error}"))?;
    let line =
        script.as_ref().map(|it| format!("'{}'", it.0.display())).or_else(|| job.command.clone());
    let words = job.args.as_deref().and_then(|it| Program::from_args(it, false));
    let program = words.or_else(|| line.map(Program::Shell)).ok_or("the job has no command")?;
    let started = tail::pipe().and_then(|(reader, writer)| {
        let mut command = program.command();
        command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
        Ok((ProcessGroup::spawn(command)?, reader, script))
    });
    started.map_err(|error| program.explain(&error))
}

/// An executable file that is deleted when the value is dropped.
struct Script(PathBuf);

impl Script {
    fn create(base64: &str) -> io::Result<Self> {
        let content = json::base64_decode(base64).map_err(io::Error::other)?;
        let path = std::env::temp_dir().join(format!("tribune-exec-{:x}", entropy::draw()?));
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o700).open(&path)?;
        let script = Self(path);
        file.write_all(&content).map(|()| script)
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // The script may have deleted itself.
        _ = fs::remove_file(&self.0);
    }
}

/// Reported for a program that did not start, or that a signal ended.
const NO_EXIT_CODE: i32 = 255;

/// The capacity of a pipe, so that one read gets all that a program has left there.
const PIECE_LEN_MAX: usize = 64 << 10;

const FLUSH_INTERVAL: Duration = Duration::from_millis(200);

const JOBS_MAX: usize = 64;
const TOKEN_INTERVAL: Duration = Duration::from_secs(1);
