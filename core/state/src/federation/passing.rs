//! What a server needs to pass the write of a client on to the primary: whether the write belongs there, and what its
//! conditions mean there.
//!
//! Each datacenter has its own indexes, but a row has the same [`Version`] in all of them.

use bytes::Bytes;
use tribune_base::bug;
use tribune_base::id::Index;

use super::{Command as OfRecord, Name, Scope, Version};
use crate::entry::Entry;
use crate::kv;
use crate::outcome::{Reason, Refusal};
use crate::table::{Command, Snapshot};
use crate::txn::{self, Read};

impl Snapshot {
    /// Whether the primary executes the entry of a client.
    ///
    /// # Errors
    ///
    /// No datacenter may execute it: it is about global and local rows, or about a lock or a TTL of a global key.
    pub fn is_for_primary(&self, entry: &Entry) -> Result<bool, Refusal> {
        let (mut has_global, mut has_local) = (false, false);
        for command in &entry.commands {
            if let Some(keys) = self.changed_keys(command).filter(|it| it.is_lease) {
                self.check_lease(keys.name)?;
            }
            match self.scope_in_entry(command) {
                Some(Scope::Global) => has_global = true,
                Some(Scope::Local) => has_local = true,
                Some(Scope::Mixed) => return Err(invalid(MIXED_PREFIX)),
                None => {}
            }
        }
        if has_global && has_local { Err(invalid(MIXED_TRANSACTION)) } else { Ok(has_global) }
    }

    /// Where the rows belong that a command changes or reads. `None`: it fits into each entry.
    fn scope_in_entry(&self, command: &Command) -> Option<Scope> {
        if let Command::Federation(command) = command {
            let changes_row = matches!(
                command,
                OfRecord::Share(_)
                    | OfRecord::Unshare(_)
                    | OfRecord::SetStanding(..)
                    | OfRecord::Register(..)
                    | OfRecord::Reinstate(_)
            );
            return changes_row.then_some(Scope::Global);
        }
        let Command::Txn(txn::Command::Read(read)) = command else {
            return Some(self.scope(command));
        };
        match read {
            Read::Get(key)
            | Read::GetOrEmpty(key)
            | Read::CheckIndex { key, .. }
            | Read::CheckSession { key, .. }
            | Read::CheckNotExists(key) => Some(self.federation()?.scope_of(key, false)),
            Read::GetTree(prefix) => Some(self.federation()?.scope_of(prefix, true)),
            Read::Catalog(_) => Some(Scope::Local),
            Read::Omitted => None,
        }
    }

    /// For each condition of an entry, the version that its index stands for here. `None`: it stands for none.
    pub fn export_conditions(&self, entry: &mut Entry) -> Vec<Option<Version>> {
        conditions(entry).map(|(key, index)| self.version_at(key, *index)).collect()
    }

    /// Gives each condition the index that its version has here. One that has no such version does not hold.
    pub fn import_conditions(&self, entry: &mut Entry, versions: &[Option<Version>]) {
        for (n, (key, index)) in conditions(entry).enumerate() {
            let row = versions.get(n).copied().flatten().and_then(|it| self.key_in(key, it));
            *index = row.map_or(Index(u64::MAX), kv::Entry::modify);
        }
    }

    /// The version of a shared key, if its last change here has this index.
    pub fn version_at(&self, key: &[u8], index: Index) -> Option<Version> {
        self.all().kv_get(key).1.filter(|it| it.modify() == index)?;
        self.federation()?.version(&Name::Key(Bytes::copy_from_slice(key)))
    }

    /// The row of a shared key, if it has this version.
    pub fn key_in(&self, key: &[u8], version: Version) -> Option<&kv::Entry> {
        let row = self.all().kv_get(key).1?;
        (self.version_at(key, row.modify()) == Some(version) || bug!(F15)).then_some(row)
    }
}

/// The keys and indexes that an entry compares. The index zero means the same everywhere, and is left out.
fn conditions(entry: &mut Entry) -> impl Iterator<Item = (&Bytes, &mut Index)> {
    entry.commands.iter_mut().filter_map(condition).filter(|it| *it.1 != Index(0))
}

fn condition(command: &mut Command) -> Option<(&Bytes, &mut Index)> {
    use kv::Command::{Cas, DeleteCas};
    let (Command::Kv(Cas { key, index, .. } | DeleteCas { key, index })
    | Command::Txn(
        txn::Command::Kv(Cas { key, index, .. } | DeleteCas { key, index })
        | txn::Command::Read(Read::CheckIndex { key, index }),
    )) = command
    else {
        return None;
    };
    Some((&*key, index))
}

fn invalid(text: &str) -> Refusal {
    Refusal { reason: Reason::Invalid, text: text.to_owned() }
}

const MIXED_PREFIX: &str = "The prefix covers a shared folder and local keys. Name each shared folder by itself, with its \
                            slash at the end, and the local keys apart from them";

const MIXED_TRANSACTION: &str = "A transaction that writes cannot have both shared keys and local rows. Send one \
                                 transaction for the shared keys, and another one for the rest";
