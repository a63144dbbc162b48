//! The scheduled backups of a server, which it takes while it leads.

use std::time::Duration;

use tokio::sync::oneshot;
use tracing::{error, info};
use tribune_io::backup::archive::Backup;
use tribune_io::backup::file::Schedule;
use tribune_io::backup::in_background;
use tribune_io::clock;
use tribune_io::handle::AgentHandle;

/// Takes the backups that are due, until the task is cancelled.
pub(super) async fn run(schedule: Schedule, agent: AgentHandle) {
    loop {
        let mut pause = LEADER_POLL;
        // On a slow network, each lease has ended before the leader gets it.
        if agent.view().freshness.lease_until.is_some_and(|it| agent.now() < it + LEADER_POLL) {
            let (backup, schedule) = (Backup::of(&agent.view(), agent.now()), schedule.clone());
            let agent = agent.clone();
            let (done, next) = oneshot::channel();
            if let Err(error) =
                in_background(move || _ = done.send(save_if_due(&schedule, &backup, &agent)))
            {
                error!(%error, "cannot start the scheduled backup");
            }
            pause = next.await.unwrap_or(Schedule::RETRY_MAX);
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the time until the next attempt.
fn save_if_due(schedule: &Schedule, backup: &Backup, agent: &AgentHandle) -> Duration {
    if schedule.remaining(clock::wall()).is_zero() {
        let saved = schedule.save(clock::wall(), |file| backup.write(file));
        agent.observer().on_backup(saved.as_ref().err().map(ToString::to_string));
        match saved {
            Ok((path, meta)) => info!(path = %path.display(), index = meta.index, "saved a backup"),
            Err(error) => {
                error!(directory = %schedule.directory.display(), %error, "the scheduled backup failed");
                return schedule.interval.min(Schedule::RETRY_MAX);
            }
        }
    }
    schedule.remaining(clock::wall())
}

/// How often a follower checks whether it has become the leader.
const LEADER_POLL: Duration = Duration::from_secs(1);
