//! Keeps clients from changing the keys that the leader copies from another datacenter. It would undo their changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_acl::{Access, Permissions, Resource};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_state::federation::ChangedKeys;
use tribune_state::{Command, Entry, Reason, Refusal, Snapshot, source};

use crate::contract::config::KvReplication;

/// What the writes of a leader and its replication know of each other.
#[derive(Debug, Default)]
pub(super) struct ReplicatedKeys {
    /// For each prefix whose list may hide keys, what the token may read at the source.
    pub(super) readable: BTreeMap<Bytes, Permissions>,
    /// The last applied entry at the time when an operator last resumed the replication.
    pub(super) resumed: Option<Index>,
}

impl ReplicatedKeys {
    /// Checks the entry of a client.
    pub(super) fn admit(
        &mut self,
        config: Option<&KvReplication>,
        state: &Snapshot,
        entry: &Entry,
    ) -> Result<(), Refusal> {
        if matches!(entry.commands[..], [Command::Source(source::Command::Forget)]) {
            self.resumed = Some(state.index());
        }
        let Some(KvReplication { source, prefixes, .. }) = config.filter(|_| !bug!(D09)) else {
            return Ok(());
        };
        let changed = entry.commands.iter().filter_map(|it| state.changed_keys(it));
        for keys in changed.filter(|it| !state.is_shared(it.name)) {
            if let Some(prefix) = prefixes.iter().find(|it| self.undoes(state, it.as_bytes(), keys))
            {
                let text = format!(
                    "The keys below {prefix:?} are copies from the datacenter {source}. Change them there, with \
                     -datacenter={source} or ?dc={source}. To take over from it, remove kv_replication from the \
                     servers here"
                );
                return Err(Refusal { reason: Reason::Invalid, text });
            }
        }
        Ok(())
    }

    /// Whether the replication of `prefix` may undo a change of these keys.
    fn undoes(&self, state: &Snapshot, prefix: &[u8], keys: ChangedKeys<'_>) -> bool {
        let common = if keys.name.starts_with(prefix) {
            keys.name
        } else if keys.is_prefix && prefix.starts_with(keys.name) {
            prefix
        } else {
            return false;
        };
        // Copies that the token may no longer read stay until a client deletes them.
        let Some(readable) = self.readable.get(prefix).filter(|_| keys.is_deletion) else {
            return true;
        };
        let may_read = |key: &[u8]| Access::Read <= readable.access(Resource::Key, key);
        may_read(common) || keys.is_prefix && state.all().kv_list(common).1.any(|it| may_read(it.0))
    }
}
