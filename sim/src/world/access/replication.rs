//! The oracles for the keys that the secondary datacenter replicates from the primary one. Clients change them in
//! both.

use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_state::{Command, Entry, Snapshot, kv};

use super::Run;
use super::setup::END;

impl Run {
    /// Checks an entry of the secondary datacenter that has no client and changes keys.
    pub(super) fn check_replicated(&mut self, prefix: &str, entry: &Entry) {
        let source = &self.logs[0];
        let is_from = |index: &Index| {
            let keys = keys(source.state(*index), prefix);
            entry.commands.iter().all(|command| {
                if let Command::Kv(kv::Command::Set { key, flags, .. }) = command {
                    return keys.contains(&(key, *flags));
                }
                matches!(command, Command::Kv(kv::Command::Delete { key })
                    if key.starts_with(prefix.as_bytes()) && keys.iter().all(|it| it.0 != key))
            })
        };
        let (found, before) = (source.since(self.replicated).find(is_from), self.replicated);
        self.replicated = found.unwrap_or(before);
        self.checks.require(found.is_some(), ("KR-1", "entries of the replication"), || {
            format!("{entry:?} fits no state of the source from {before} on")
        });
    }

    /// Returns whether both datacenters have the same keys below the prefix, as they must soon after the faults.
    pub(super) fn check_replica(&mut self) -> bool {
        let Some(prefix) = self.setup.replicated_prefix else { return true };
        let [source, replica] = [0, 1].map(|it| keys(self.newest(it), prefix));
        let is_equal = source == replica;
        if is_equal || END + RECOVERY_MAX <= self.now() {
            let text = format!("the source has {source:?}, and the replica {replica:?}");
            self.checks.require(is_equal, ("KR-2", "replicas after the faults"), || text);
        }
        is_equal
    }
}

/// The keys below a prefix, with the numbers of their versions.
fn keys<'a>(state: &'a Snapshot, prefix: &'a str) -> Vec<(&'a [u8], u64)> {
    state.all().kv_list(prefix.as_bytes()).1.map(|(key, it)| (key, it.flags())).collect()
}

/// The time for a broken call to fail, and for the longest pause before the next one.
const RECOVERY_MAX: Duration = Duration::from_secs(20);
