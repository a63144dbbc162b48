//! The oracles for the keys that the secondary datacenter replicates from the primary one. Clients try to change
//! them in both.

use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_state::source::Replica;
use tribune_state::{Command, Entry, Snapshot, kv};

use super::Access;
use super::request::{Action, Request};
use crate::world::Operation;

impl Access {
    /// Checks an entry of the secondary datacenter that has no client and changes keys.
    pub(super) fn check_replicated(&mut self, prefix: &str, entry: &Entry) {
        let source = &self.logs[0];
        let is_from = |index: &Index| {
            let keys = keys(source.state(*index), prefix);
            entry.commands.iter().all(|command| {
                if let Command::Kv(kv::Command::Set { key, flags, value }) = command {
                    return keys.contains(&(key, *flags, value));
                }
                matches!(command, Command::Kv(kv::Command::Delete { key })
                    if key.starts_with(prefix.as_bytes()) && keys.iter().all(|it| it.0 != key))
            })
        };
        let (found, before) = (source.since(self.replicated).find(is_from), self.replicated);
        self.replicated = found.unwrap_or(before);
        self.checks.count(Operation::Replicate.check());
        self.checks.require(found.is_some(), ("KR-1", "entries of the replication"), || {
            format!("{entry:?} fits no state of the source from {before} on")
        });
    }

    /// Checks that a user changes no copied key. Returns whether the response is the refusal of such a change.
    pub(super) fn is_refused_as_copy(&mut self, request: &Request, response: &Response) -> bool {
        let Some(prefix) = self.setup.replicated_prefix.filter(|_| request.datacenter == 1) else {
            return false;
        };
        let is_copy = |key: &str| key.starts_with(prefix);
        let action = &request.action;
        let sets = matches!(action, Action::Set(key) if is_copy(key))
            || matches!(action, Action::SetBoth(a, b) if is_copy(a) || is_copy(b));
        let deletes =
            matches!(action, Action::DeleteTree(it) if is_copy(it) || prefix.starts_with(it));
        if !sets && !deletes {
            return false;
        }
        // Users may delete the copies that the token of the replication may no longer read.
        let may_succeed = deletes && self.has_tokens();
        let holds = may_succeed && response.status != 400
            || response.status != 200 && !request.is_committed;
        self.checks.require(holds, ("KR-3", "changes of copied keys"), || {
            format!("{request} changes a copy: {response:?}")
        });
        response.status == 400
    }

    /// The number of keys and global rows in the secondary datacenter that the primary has had last.
    pub(in crate::world) fn replicated_rows(&self) -> usize {
        if !self.has_secondary() {
            return 0;
        }
        let [source, state] = [0, 1].map(|it| self.newest(it));
        let global = state.all().acl_rows().filter(|it| it.is_global());
        let lasting = global.filter(|it| it.token().is_none_or(|it| it.expires.is_none()));
        let rows = lasting.filter(|row| source.all().acl_rows().any(|it| it.key() == row.key()));
        let copies = |prefix| {
            let originals = keys(source, prefix);
            keys(state, prefix).iter().filter(|it| originals.contains(it)).count()
        };
        rows.count() + self.setup.replicated_prefix.map_or(0, copies)
    }

    /// Whether the replication has yet to get its first list. Both datacenters begin with the same keys, which are no copies.
    pub(in crate::world) fn awaits_first_list(&self) -> bool {
        self.setup.replicated_prefix.is_some_and(|prefix| {
            let replica = Replica { datacenter: "dc1".to_owned(), prefix: Some(prefix.to_owned()) };
            self.replicated == Index(0) && self.newest(1).source_of(&replica).is_none()
        })
    }

    /// Describes how the keys below the prefix differ between the datacenters, if they do.
    pub(super) fn replica_problem(&mut self) -> Option<String> {
        let prefix = self.setup.replicated_prefix?;
        self.checks.count(("KR-2", "comparisons after the faults"));
        let [source, replica] = [0, 1].map(|it| keys(self.newest(it), prefix));
        (source != replica)
            .then(|| format!("the source has {source:?}, and the replica {replica:?}"))
    }
}

/// The keys below a prefix, with their flags and values.
fn keys<'a>(state: &'a Snapshot, prefix: &'a str) -> Vec<(&'a [u8], u64, &'a [u8])> {
    let rows = state.all().kv_list(prefix.as_bytes()).1;
    rows.map(|(key, it)| (key, it.flags(), it.value())).collect()
}
