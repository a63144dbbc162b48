//! The scheduled backups of a server, which it takes while it leads.

use std::path::{self, Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};
use tracing::{error, info, warn};
use tribune_base::duration;
use tribune_io::backup::archive::Backup;
use tribune_io::backup::file::Schedule;
use tribune_io::backup::in_background;
use tribune_io::handle::AgentHandle;
use tribune_io::{clock, tail};

use crate::config::BackupCommand;

/// The directory after an attempt.
struct Round {
    /// `None`: no backup was due.
    saved: Option<Result<(), String>>,
    newest: Option<PathBuf>,
    /// The time until the next backup is due.
    remaining: Duration,
}

/// Takes the backups that are due, until the task is cancelled.
pub(super) async fn run(schedule: Schedule, command: Option<BackupCommand>, agent: AgentHandle) {
    let (mut save_error, mut command_error) = (None, None);
    // The file for which the command has succeeded. After a restart that is unknown, so the command runs again.
    let mut delivered = None;
    agent.observer().set_backup_interval(schedule.interval);
    report_newest(&schedule, &agent).await;
    loop {
        // On a slow network, each lease has ended before the leader gets it.
        if agent.view().freshness.lease_until.is_none_or(|it| it + LEADER_POLL <= agent.now()) {
            sleep(LEADER_POLL).await;
            continue;
        }
        let Round { saved, newest, remaining } = attempt(&schedule, &agent).await;
        report_newest(&schedule, &agent).await;
        let retry = schedule.interval.min(Schedule::RETRY_MAX);
        let mut next =
            Instant::now() + if matches!(saved, Some(Err(_))) { retry } else { remaining };
        save_error = saved.map_or(save_error, Result::err);
        if let (Some(command), Some(file)) = (&command, &newest)
            && newest != delivered
        {
            command_error = deliver(command, file).await.err();
            if command_error.is_none() {
                delivered = newest;
            } else {
                next = next.min(Instant::now() + retry);
            }
        }
        agent.observer().on_backup(save_error.as_ref().or(command_error.as_ref()).cloned());
        sleep_until(next).await;
    }
}

/// Tells the diagnosis about the newest file in the directory.
async fn report_newest(schedule: &Schedule, agent: &AgentHandle) {
    let (schedule, node) = (schedule.clone(), agent.view().context.node.clone());
    let (done, found) = oneshot::channel();
    if in_background(move || _ = done.send(schedule.newest_record(clock::wall(), &node))).is_ok()
        && let Ok(Some(record)) = found.await
    {
        agent.observer().on_backup_known(clock::wall(), record);
    }
}

async fn attempt(schedule: &Schedule, agent: &AgentHandle) -> Round {
    let (backup, schedule) = (Backup::of(&agent.view(), agent.now()), schedule.clone());
    let (done, round) = oneshot::channel();
    if let Err(error) = in_background(move || _ = done.send(save_if_due(&schedule, &backup))) {
        error!(%error, "cannot start the scheduled backup");
    }
    round.await.unwrap_or_else(|_| Round {
        saved: Some(Err("its thread cannot be started".to_owned())),
        newest: None,
        remaining: Duration::ZERO,
    })
}

fn save_if_due(schedule: &Schedule, backup: &Backup) -> Round {
    let saved = schedule.remaining(clock::wall()).is_zero().then(|| {
        let saved = schedule.save(clock::wall(), |file| backup.write(file), |text| warn!("{text}"));
        let (path, meta) = saved.map_err(|error| {
            error!(directory = %schedule.directory.display(), %error, "the scheduled backup failed");
            error.to_string()
        })?;
        info!(path = %path.display(), index = meta.index, "saved a backup");
        Ok(())
    });
    Round {
        saved,
        newest: schedule.newest(clock::wall()),
        remaining: schedule.remaining(clock::wall()),
    }
}

/// Runs the command for a file. Its output may have secrets, so that goes only to the log.
async fn deliver(
    BackupCommand { line, timeout }: &BackupCommand,
    file: &Path,
) -> Result<(), String> {
    let file = path::absolute(file).map_err(|it| it.to_string())?;
    let mut command = Command::new("/bin/sh");
    command.args(["-c", &line.0]).env("TRIBUNE_BACKUP_FILE", &file);
    let (reason, output) = match tail::run(command, OUTPUT_LEN_MAX, *timeout).await {
        Ok((Some(status), _)) if status.success() => {
            info!(path = %file.display(), "backup.command has succeeded");
            return Ok(());
        }
        Ok((Some(status), output)) => (format!("has ended with {status}"), output),
        Ok((None, output)) => (format!("was killed after {}", duration::format(*timeout)), output),
        Err(error) => (format!("cannot be run by /bin/sh: {error}"), String::new()),
    };
    error!(path = %file.display(), output = output.trim(), "backup.command {reason}");
    Err(format!("backup.command {reason}"))
}

/// How often a follower checks whether it has become the leader.
const LEADER_POLL: Duration = Duration::from_secs(1);

const OUTPUT_LEN_MAX: usize = 4 << 10;
