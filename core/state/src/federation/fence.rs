//! Which commands write global rows. Only the primary executes them, and each server decides that when it applies the
//! entry. So a write that is proposed during a handover is either before it in the log, or refused.

use bytes::Bytes;
use tribune_base::bug;

use super::Federation;
use crate::acl::{self, RowKey};
use crate::kv_history::Command::Rollback;
use crate::outcome::{Reason, Refusal};
use crate::table::{Command, Snapshot};
use crate::{kv, txn};

/// The keys that a command changes.
#[derive(Clone, Copy, Debug)]
pub struct ChangedKeys<'a> {
    /// A key, or the beginning of several.
    pub name: &'a [u8],
    /// Which of the two it is.
    pub is_prefix: bool,
    /// Whether the command only deletes.
    pub is_deletion: bool,
    /// Whether it is about a lock or a TTL.
    pub is_lease: bool,
}

/// Where the rows belong that a command changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Scope {
    /// To this datacenter, if it changes any.
    Local,
    /// To the primary.
    Global,
    /// To both: its prefix has a shared folder, and may have other keys.
    Mixed,
}

impl Snapshot {
    /// The keys that a command changes, if it is a client's command for keys.
    pub fn changed_keys<'a>(&self, command: &'a Command) -> Option<ChangedKeys<'a>> {
        use kv::Command::{
            Acquire, Cas, Delete, DeleteCas, DeleteTree, Enqueue, Expire, Limit, ReapTombstones,
            Release, Set, Withdraw,
        };
        let written = |name: &'a Bytes| ChangedKeys {
            name,
            is_prefix: false,
            is_deletion: false,
            is_lease: false,
        };
        let leased = |name| ChangedKeys { is_lease: true, ..written(name) };
        let deleted = |name| ChangedKeys { is_deletion: true, ..written(name) };
        if let Command::KvHistory(Rollback { keys, .. }) = command {
            return Some(ChangedKeys { is_prefix: keys.is_prefix, ..written(&keys.name) });
        }
        let (Command::Kv(command) | Command::Txn(txn::Command::Kv(command))) = command else {
            return None;
        };
        match command {
            Set { key, .. } | Cas { key, .. } => Some(written(key)),
            Acquire { key, .. } | Limit { key, .. } => Some(leased(key)),
            Enqueue(request) => Some(leased(&request.key)),
            Delete { key } | DeleteCas { key, .. } => Some(deleted(key)),
            DeleteTree { prefix } => Some(ChangedKeys { is_prefix: true, ..deleted(prefix) }),
            // A lock may be older than the copy, and its holder must be able to give it up.
            Release { key, session, .. } => {
                let holder = self.all().kv_get(key).1.and_then(kv::Entry::session);
                (holder != Some(*session)).then(|| leased(key))
            }
            Withdraw { .. } | ReapTombstones { .. } | Expire => None,
        }
    }

    /// Where the rows belong that a command changes. Without a record, all are local.
    pub fn scope(&self, command: &Command) -> Scope {
        let Some(federation) = self.federation() else { return Scope::Local };
        if let Some(keys) = self.changed_keys(command) {
            federation.scope_of(keys.name, keys.is_prefix)
        } else if matches!(command, Command::Acl(it) if self.changes_global_acl(it)) {
            Scope::Global
        } else {
            Scope::Local
        }
    }

    fn changes_global_acl(&self, command: &acl::Command) -> bool {
        use acl::Command::{
            Bootstrap, Configure, Copied, Copy, Create, Delete, Expire, Refuse, Reseal, Update,
        };
        let is_global = |key: &RowKey| self.all().acl_row(*key).is_some_and(acl::Row::is_global);
        match command {
            Bootstrap(row, _) | Create(row) => row.is_global(),
            Update(row) => is_global(&row.key()),
            Delete(key) => is_global(key),
            Copy(removed, written) => {
                removed.iter().any(is_global) || written.iter().any(acl::Row::is_global)
            }
            // A token expires in each datacenter.
            Expire | Configure(_) | Copied(_) | Reseal(_) | Refuse(_) => false,
        }
    }

    /// Checks that this datacenter may execute a command.
    ///
    /// # Errors
    ///
    /// It changes global rows outside of the primary, or would give a global key a lock or a TTL.
    pub fn check_fence(&self, command: &Command) -> Result<(), Refusal> {
        let Some(federation) = self.federation() else { return Ok(()) };
        if self.scope(command) == Scope::Local {
            return Ok(());
        }
        if let Some(keys) = self.changed_keys(command).filter(|it| it.is_lease) {
            self.check_lease(keys.name)?;
        }
        if bug!(F01) { Ok(()) } else { federation.check_primary() }
    }

    /// Checks that a key may have a lock or a TTL.
    ///
    /// # Errors
    ///
    /// It is global.
    pub fn check_lease(&self, key: &[u8]) -> Result<(), Refusal> {
        if !self.is_shared(key) {
            return Ok(());
        }
        let text = "A key in a shared folder can have neither a lock nor a TTL, because these hold in one datacenter \
                    only. Use a key outside of the shared folders";
        Err(Refusal { reason: Reason::Invalid, text: text.to_owned() })
    }
}

impl Federation {
    /// Where a key belongs, or all keys with a prefix.
    pub(super) fn scope_of(&self, name: &[u8], is_prefix: bool) -> Scope {
        if self.shares(name) {
            Scope::Global
        } else if is_prefix && self.folders.iter().any(|it| it.as_bytes().starts_with(name)) {
            Scope::Mixed
        } else {
            Scope::Local
        }
    }

    /// Checks that this datacenter writes the global rows.
    ///
    /// # Errors
    ///
    /// It does not, and the text says why.
    pub fn check_primary(&self) -> Result<(), Refusal> {
        if self.is_primary() {
            return Ok(());
        }
        let (epoch, own) = (self.epoch(), &self.position.own);
        let text = if epoch.primary == *own {
            format!(
                "{} becomes the primary datacenter when it has copied the last changes",
                own.datacenter
            )
        } else if epoch.primary.datacenter == own.datacenter {
            format!(
                "The primary datacenter was an earlier cluster of {}. Run `tribune datacenter promote -force`",
                own.datacenter
            )
        } else {
            not_primary(&own.datacenter, &epoch.primary.datacenter)
        };
        Err(Refusal { reason: Reason::NotPrimary, text })
    }
}

pub(super) fn not_primary(own: &str, primary: &str) -> String {
    format!("The primary datacenter is {primary}, and not {own}")
}
