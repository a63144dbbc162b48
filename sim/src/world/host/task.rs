//! Work that the shell does in the background. A task takes a random time, and has its effect at the end.

use std::sync::Arc;

use bytes::Bytes;
use tribune_base::id::{LogId, ServerId};
use tribune_base::time::{Duration, Instant};
use tribune_core::{Input, RenderJob, View};
use tribune_local::{ChangeSeq, CheckOutcome, RunId};
use tribune_raft::SnapshotMeta;
use tribune_state::{Status, Store};

use super::{HostEvent, Subject, World};
use crate::trace::Place;

/// An [output](tribune_core::Output) that takes time.
#[derive(Debug)]
pub(crate) enum Task {
    Render { view: Arc<View>, at: Instant, job: RenderJob },
    SaveSnapshot { meta: SnapshotMeta, bytes: Bytes },
    ReadSnapshot { to: ServerId, last: LogId, offset: u64, len: u64 },
    WriteSnapshot { last: LogId, offset: u64, data: Bytes },
    InstallSnapshot(SnapshotMeta),
    SaveFiles { seq: ChangeSeq, writes: Vec<(String, Option<Bytes>)> },
    SaveCache(Bytes),
    RunCheck(RunId),
}

impl World {
    pub(super) fn start_task(&mut self, n: usize, task: Task) {
        let (knobs, host) = (&self.plan.knobs, &self.hosts[n]);
        let max = match task {
            Task::Render { .. } => knobs.render_max,
            Task::SaveSnapshot { .. } | Task::InstallSnapshot(_) => knobs.disk_max * 4,
            Task::ReadSnapshot { .. } | Task::SaveFiles { .. } | Task::SaveCache(_) => {
                knobs.disk_max
            }
            // Writes take no time, which keeps them in order.
            Task::WriteSnapshot { .. } => Duration::ZERO,
            Task::RunCheck(_) => CHECK_MAX,
        };
        let serial = u64::from(host.incarnation) << 32 | host.shell.task_count;
        let mut at = self.now + self.choice(Subject::Task, n, serial).up_to(max);
        let shell = &mut self.hosts[n].shell;
        shell.task_count += 1;
        // Reads end in the order in which they started.
        if matches!(task, Task::ReadSnapshot { .. }) {
            at = at.max(shell.reads_until);
            shell.reads_until = at;
        }
        self.schedule(n, at, HostEvent::Task(Box::new(task)));
    }

    pub(super) fn finish_task(&mut self, n: usize, task: Task) {
        let input = match task {
            Task::Render { view, at, job } => self.render(n, &view, at, job),
            Task::SaveSnapshot { meta, bytes } => {
                let (last, len) = (meta.last, bytes.len() as u64);
                self.note(Place::Host(n), "snapshot", last.index.0, || {
                    format!("of {last} is saved")
                });
                self.disks[n].save(meta.clone(), bytes);
                self.oracles.of(n).on_durable(n, &self.disks[n]);
                Input::SnapshotSaved { meta, len }
            }
            Task::ReadSnapshot { to, last, offset, len } => {
                let piece = self.disks[n].read(last, offset, len);
                Input::SnapshotRead { to, last, offset, piece }
            }
            Task::WriteSnapshot { last, offset, data } => {
                let fits = self.disks[n].write(offset, &data);
                self.oracles.of(n).report.require(fits, "RI-16", || {
                    format!("server {} leaves a gap at {offset} in snapshot {last}", n + 1)
                });
                Input::SnapshotWritten { last, end: offset + data.len() as u64 }
            }
            Task::InstallSnapshot(meta) => self.install_snapshot(n, &meta),
            Task::SaveFiles { seq, writes } => {
                self.disks[n].save_files(self.now, writes);
                Input::Saved(seq)
            }
            Task::SaveCache(bytes) => {
                let len = self.disks[n].cache.insert(bytes).len();
                return self.step(n, |world| {
                    world.hosts[n].handle(Input::CacheSaved(Ok(len)));
                });
            }
            Task::RunCheck(run) => Input::Checked { run, outcome: self.check_outcome(n) },
        };
        self.input(n, input);
    }

    fn install_snapshot(&mut self, n: usize, meta: &SnapshotMeta) -> Input {
        let last = meta.last;
        let store = match Store::restore([self.disks[n].install(meta.clone())]) {
            Ok(store) => Box::new(store),
            Err(error) => {
                self.oracles.of(n).report.require(false, "RI-16", || {
                    format!("server {} received a damaged snapshot of {last}: {error}", n + 1)
                });
                return Input::SnapshotDamaged { last };
            }
        };
        self.oracles.of(n).on_snapshot(n, meta, store.view());
        self.oracles.of(n).on_durable(n, &self.disks[n]);
        self.note(Place::Host(n), "install", last.index.0, || format!("the snapshot of {last}"));
        Input::SnapshotInstalled { last, store }
    }

    /// Returns the outcome of a health check. All checks pass after the faults are healed.
    fn check_outcome(&self, n: usize) -> CheckOutcome {
        let period = self.now.0 / HEALTH_PERIOD.as_nanos() as u64;
        let status = match self.choice(Subject::Health, n, period).below(5) {
            0 if !self.is_healed() => Status::Critical,
            1 if !self.is_healed() => Status::Warning,
            _ => Status::Passing,
        };
        CheckOutcome { status, output: String::new() }
    }
}

/// The maximum duration of a health check.
const CHECK_MAX: Duration = Duration::from_millis(2);

/// How long the services of a host keep their health.
const HEALTH_PERIOD: Duration = Duration::from_secs(3);
