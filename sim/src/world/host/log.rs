//! Writes and flushes of a server's log.

use tribune_base::time::Duration;
use tribune_core::{Event, Input, Output, PoolKind};

use super::config::host_at;
use super::{HostEvent, Subject, World};
use crate::oracle::Before;
use crate::trace::Place;
use crate::world::describe;

impl World {
    /// Passes the batches among the outputs of a step to the disk.
    pub(super) fn write_log(&mut self, n: usize, before: &Before, outputs: &[Output]) {
        // The oracle needs the events about members before the entries that they cause.
        for output in outputs {
            if let Output::Event(Event::Member { pool: PoolKind::Lan, name, .. }) = output {
                self.oracles.of(n).detection.on_member(n, name, self.now);
            } else if let Output::Event(Event::MembersChanged { change }) = output {
                let oracle = self.oracles.of(n);
                let server_at =
                    |address| host_at(&self.hosts, address).map(|it| self.hosts[it].id.into());
                oracle.addresses.on_change(
                    &mut oracle.report,
                    &self.hosts[n].after(n),
                    change,
                    server_at,
                    |server| {
                        self.hosts[server].agent().is_some_and(|it| it.raft().last().index.0 == 0)
                    },
                );
            } else if matches!(output, Output::Event(Event::LogRepaired)) {
                self.disks[n].on_repaired();
            }
        }
        for output in outputs {
            let Output::Persist(batch) = output else { continue };
            self.oracles.of(n).on_persist(&self.hosts[n].after(n), before, batch);
            let last = batch.entries.last().map_or(0, |it| it.id.index.0);
            self.note(Place::Host(n), "persist", batch.seq.0 << 32 | last, || {
                describe::batch(batch)
            });
            self.disks[n].submit(batch.clone());
            if self.plan.knobs.lying_disks {
                self.schedule(n, self.now, HostEvent::Input(Box::new(Input::Persisted(batch.seq))));
            }
        }
        self.begin_flush(n);
    }

    /// Starts a flush, if the disk is idle and has batches that are not durable.
    fn begin_flush(&mut self, n: usize) {
        if !self.disks[n].begin_flush() {
            return;
        }
        let (disk, knobs) = (&self.disks[n], &self.plan.knobs);
        let mut choice = self.choice(Subject::Flush, n, disk.flushes);
        let tail = if choice.permille(knobs.disk_tail) && !self.is_healed() { 50 } else { 1 };
        let max =
            if self.is_healed() { knobs.disk_max.min(HEALED_FLUSH_MAX) } else { knobs.disk_max };
        let at = (self.now + FLUSH_MIN + choice.up_to(max) * tail).max(disk.stalled_until);
        self.schedule(n, at, HostEvent::Flushed(disk.flushes));
    }

    /// Ends a stall of the disk, and shortens the current flush.
    pub(crate) fn heal_disk(&mut self, n: usize) {
        self.disks[n].stalled_until = self.now;
        self.schedule(n, self.now + HEALED_FLUSH_MAX, HostEvent::Flushed(self.disks[n].flushes));
    }

    pub(super) fn end_flush(&mut self, n: usize, flush: u64) {
        if self.disks[n].flushes != flush {
            return;
        }
        let Some(seq) = self.disks[n].end_flush() else { return };
        self.oracles.of(n).on_durable(n, &self.disks[n]);
        self.note(Place::Host(n), "durable", seq.0, || format!("up to {}", seq.0));
        self.begin_flush(n);
        if !self.plan.knobs.lying_disks {
            self.input(n, Input::Persisted(seq));
        }
    }
}

/// The minimum duration of a flush.
const FLUSH_MIN: Duration = Duration::from_micros(100);

/// The maximum duration of a flush after the faults are healed.
const HEALED_FLUSH_MAX: Duration = Duration::from_millis(20);
