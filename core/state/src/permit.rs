//! Permits: the leader proposes only entries that have one.

use tribune_acl::{Denied, Permissions};
use tribune_base::bug;
use tribune_base::secret::Digest;
use tribune_base::time::WallTime;

use crate::entry::Entry;
use crate::table::{Command, Snapshot};

/// A log entry that the leader may propose. It borrows the entry, so a request that has to wait for a leader is
/// authorised again.
#[derive(Debug)]
pub struct Permit<'a>(&'a mut Entry);

impl<'a> Permit<'a> {
    /// Authorises the entry of a caller with these permissions.
    ///
    /// # Errors
    ///
    /// The first permission that the caller lacks.
    pub fn new(
        entry: &'a mut Entry,
        permissions: &Permissions,
        state: &Snapshot,
    ) -> Result<Self, Denied> {
        permissions
            .check(|needs| entry.commands_to_authorize().for_each(|it| state.needs(it, needs)))?;
        Ok(Self(entry))
    }

    /// Permits an entry of a server's own work, which has no caller.
    pub const fn for_duty(entry: &'a mut Entry) -> Self {
        Self(entry)
    }

    /// Adds the leader's own commands to the commit of a restore. `own_token`: its first management token.
    #[must_use]
    pub fn completed(self, state: &Snapshot, own_token: Option<Digest>, now: WallTime) -> Self {
        self.0.supplement_restore(state, own_token, now);
        self
    }

    /// The entry, for changes that need no other permission.
    pub const fn entry_mut(&mut self) -> &mut Entry {
        self.0
    }

    /// The entry.
    pub const fn into_entry(self) -> &'a mut Entry {
        self.0
    }
}

impl Entry {
    /// The commands whose permissions the caller needs: all of them.
    pub fn commands_to_authorize(&self) -> impl Iterator<Item = &Command> {
        self.commands.iter().take(if bug!(A08) { 1 } else { usize::MAX })
    }
}

#[cfg(test)]
mod tests;
