//! Programs that write a key, and the judgement of the values that others read.

use tokio::time::sleep;
use tribune_base::time::Duration;
use tribune_io::net::Net;

use super::audit::Change;
use super::{Program, successful};
use crate::scenario::report::Kind;
use crate::scenario::workload::Mode;

/// The writes of a key. Each value is the number of its write.
#[derive(Debug, Default)]
pub(super) struct Writes {
    attempted: u64,
    /// In their order, each with the time of its acknowledgement.
    acknowledged: Vec<(u64, Duration)>,
}

impl Writes {
    /// The last write that was acknowledged by this time.
    fn last_by(&self, time: Duration) -> Option<u64> {
        let count = self.acknowledged.partition_point(|it| it.1 <= time);
        self.acknowledged[..count].last().map(|it| it.0)
    }

    pub(super) fn is_acknowledged(&self, number: u64) -> bool {
        self.acknowledged.binary_search_by_key(&number, |it| it.0).is_ok()
    }
}

impl<N: Net> Program<N> {
    /// Writes one value after the other. In a folder, each gets a key of its own.
    pub(super) async fn write_repeatedly(&self, key: &str) {
        let is_folder = key.ends_with('/');
        loop {
            let begin = self.all.now();
            let number = self.edit_writes(key, |it| {
                it.attempted += 1;
                it.attempted
            });
            let name = if is_folder { format!("{key}{number}") } else { key.to_owned() };
            let path = format!("/v1/kv/{name}?");
            let response = self.call(&path, Some(number.to_string()), self.client.timeout).await;
            let error = response.and_then(successful).err();
            if error.is_none() {
                self.edit_writes(key, |it| it.acknowledged.push((number, self.all.now())));
                let change = Change { name, number: Some(number), time: begin..self.all.now() };
                if is_folder {
                    self.edit_changes(|it| it.push(change));
                } else if self.all.scenario.workload.writers(key).count() == 1 {
                    // It supersedes the earlier ones. The numbers of several writers say nothing about their order.
                    self.edit_changes(|it| *it = vec![change]);
                }
            }
            self.record(begin, Vec::from_iter(error.map(|it| (Kind::Failed, it))));
            sleep(self.interval().saturating_sub(self.all.now() - begin)).await;
        }
    }

    /// Judges the value that a read has returned which began at `begin`. `None`: the key does not exist.
    pub(super) fn judge_value(
        &self,
        key: &str,
        number: Option<u64>,
        begin: Duration,
    ) -> Option<(Kind, String)> {
        let all = self.all.writes.borrow();
        let last_by = |time| all.get(key).and_then(|it| it.last_by(time));
        if self.has_promise_of_freshness(key) {
            // A write that its client has given up may take effect after a later one.
            let is_late =
                number.zip(all.get(key)).is_some_and(|(it, all)| !all.is_acknowledged(it));
            let last = last_by(begin.saturating_sub(Duration::from_millis(1)));
            self.all.verdicts.check("KV-2", last <= number || is_late, || {
                format!("{} has read {key} = {number:?} after the write {last:?}", self.client.name)
            });
        }
        if number.is_none() {
            return Some((Kind::Failed, "the key does not exist".to_owned()));
        }
        let is_stale = number < last_by(begin.saturating_sub(STALE_AFTER));
        is_stale.then(|| (Kind::Stale, "an old value".to_owned()))
    }

    /// Whether the leader answers this program's reads, in the datacenter in which the key is written.
    fn has_promise_of_freshness(&self, key: &str) -> bool {
        let scenario = &self.all.scenario;
        let mut writers = scenario.workload.writers(key);
        // A copy gets the writes of the source late, and its own datacenter refuses them.
        let servers = scenario.topology.servers(self.datacenter);
        let mut replications =
            servers.filter_map(|it| scenario.settings.configs[it].kv_replication.as_ref());
        let is_copy = replications.any(|it| it.prefixes.iter().any(|it| key.starts_with(it)));
        matches!(self.client.mode, Mode::Http | Mode::Consistent)
            && !self.client.watches
            && writers
                .any(|(client, machine)| self.all.datacenter_of(client, machine) == self.datacenter)
            && !is_copy
            && !scenario.can_outdate(key)
    }

    fn edit_writes<T>(&self, key: &str, edit: impl FnOnce(&mut Writes) -> T) -> T {
        edit(self.all.writes.borrow_mut().entry(key.to_owned()).or_default())
    }
}

/// A value is stale if it lacks a write that is older than this.
const STALE_AFTER: Duration = Duration::from_secs(1);
