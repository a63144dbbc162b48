//! What the leader checks before it commits a restore: the backup may be the wrong one, and may have tokens that were
//! deleted since. The log gets only ordinary commands, so servers of all releases apply them alike.
//!
//! The locks, reports, keys with a TTL and management tokens of a cluster do not count as its data, so a new cluster
//! takes any backup. Tokens that the restore of an older backup has removed count as deleted. If any token is deleted,
//! that of the caller stays. No option brings back the management token that a rotation has ended.

use minicbor::{Decode, Encode};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::WallTime;

use super::{Command, Part, invalid, rows};
use crate::acl::{self, ANONYMOUS, INITIAL_MANAGEMENT, Kind, MANAGEMENT, Row};
use crate::difference::pairs;
use crate::entry::Entry;
use crate::kv;
use crate::outcome::Refusal;
use crate::table::{self, Snapshot};

/// The options of a restore.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
pub struct Guard {
    /// The datacenter of the backup. Empty: it is unknown.
    #[n(0)]
    pub origin: String,
    /// Whether an empty backup, or one of another cluster, may replace data.
    #[n(1)]
    pub is_forced: bool,
    /// What becomes of the tokens that this cluster has deleted.
    #[n(2)]
    pub deleted_tokens: DeletedTokens,
}

/// What becomes of the tokens of a backup that the cluster has deleted.
#[derive(Clone, Copy, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(index_only)]
pub enum DeletedTokens {
    /// They stay deleted.
    #[n(0)]
    LeaveOut,
    /// If there are any, the commit is refused with [`DELETED_TOKENS`] and their number.
    #[n(1)]
    Count,
    /// They work again, unless a rotation of the cluster key has ended them.
    #[n(2)]
    Restore,
}

/// The first words of the refusal for [`DeletedTokens::Count`].
pub const DELETED_TOKENS: &str = "Deleted tokens in the backup: ";

/// The circumstances of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The datacenter of the cluster.
    pub datacenter: &'a str,
    /// The accessor of the client's token.
    pub caller: Option<Uuid>,
    /// The time.
    pub now: WallTime,
    /// Whether a key is one in which running programs report.
    pub is_report: fn(&str) -> bool,
}

/// A restore that a client has requested.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The state of the cluster.
    pub state: &'a Snapshot,
    /// The state in the backup.
    pub backup: &'a Snapshot,
    /// The parts to restore.
    pub parts: &'a [Part],
    /// The circumstances.
    pub request: Request<'a>,
}

impl Entry {
    /// Whether this is the commit of a restore that the leader has yet to [check](Self::guard_restore).
    pub fn has_guard(&self) -> bool {
        let is_guarded =
            |it: &_| matches!(it, table::Command::Restore(Command::Commit { guard: Some(_), .. }));
        self.commands.iter().any(is_guarded)
    }

    /// Replaces the [`Guard`] of a commit by the commands that follow from it.
    ///
    /// # Errors
    ///
    /// The guard forbids the restore.
    pub fn guard_restore(&mut self, state: &Snapshot, request: Request<'_>) -> Result<(), Refusal> {
        let commit = self.commands.iter_mut().find_map(|command| {
            let table::Command::Restore(Command::Commit { id, parts, guard }) = command else {
                return None;
            };
            Some((guard.take()?, state.restore.uploaded(*id)?, parts.clone()))
        });
        let Some((guard, backup, parts)) = commit else { return Ok(()) };
        let attempt = Attempt { state, backup, parts: &parts, request };
        if !guard.is_forced {
            attempt.check(&guard.origin)?;
        }
        if guard.deleted_tokens == DeletedTokens::Count
            && let count @ 1.. = attempt.revivable_count()
        {
            return Err(invalid(format!("{DELETED_TOKENS}{count}")));
        }
        if let Some(removal) = attempt.removal(guard.deleted_tokens) {
            self.commands.push(removal.into());
            self.atomic = true;
        }
        Ok(())
    }
}

impl<'a> Attempt<'a> {
    /// Checks that a backup of the datacenter `origin` is not obviously the wrong one.
    ///
    /// # Errors
    ///
    /// It has no keys or is of another cluster, and would replace data.
    pub fn check(&self, origin: &str) -> Result<(), Refusal> {
        const REMEDY: &str =
            "If you mean that, use `tribune snapshot restore -force`, or the parameter `force`";
        let here = self.request.datacenter;
        if !origin.is_empty()
            && origin != here
            && let Some(rows) = self.replaced_rows()
        {
            return Err(invalid(format!(
                "The backup is of the datacenter {origin}, and would replace the {rows} of {here}. {REMEDY}"
            )));
        }
        if self.is_of_other_cluster()
            && let Some(rows) = self.replaced_rows()
        {
            return Err(invalid(format!(
                "The backup is of another cluster that has run beside this one, and would replace the {rows} here. {REMEDY}"
            )));
        }
        if self.lasting_keys(self.backup).next().is_none() && self.replaces_keys() {
            return Err(invalid(format!(
                "The backup has no keys, so it would delete those of {here}. {REMEDY}"
            )));
        }
        Ok(())
    }

    /// Whether another cluster has changed since this one began. A cluster that this one replaces had ended before.
    fn is_of_other_cluster(&self) -> bool {
        let changed = self.backup.all().time_of(self.backup.index());
        self.state
            .founded()
            .is_some_and(|it| Some(it) != self.backup.founded() && Some(it) < changed)
    }

    /// The first kind of rows that the restore would delete or overwrite, and that a new cluster does not have.
    fn replaced_rows(&self) -> Option<&'static str> {
        let (current, saved) = (self.state.all(), self.backup.all());
        let has = |part| self.parts.contains(&part);
        // A new cluster has the tokens that its operator needs for the restore.
        let is_management = |it: &Row| {
            it.grants().is_some_and(|it| it.policies.iter().any(|it| it.id == MANAGEMENT))
        };
        let is_lost = |it: &Row| {
            (it.token().is_some() || it.kind() == Kind::AuthMethod)
                && self.is_restored(it)
                && !is_management(it)
                && Some(it.id) != self.request.caller
                && saved.acl_row(it.key()).is_none()
        };
        if self.replaces_keys() {
            Some("keys")
        } else if current.acl_rows().any(is_lost) {
            Some("tokens and auth methods")
        } else if has(Part::Catalog)
            && current
                .nodes()
                .1
                .any(|it| !rows::has_agent(current, it) && saved.node(&it.name).1.is_none())
        {
            Some("external nodes")
        } else if has(Part::Query)
            && current
                .prepared_queries()
                .1
                .any(|it| it.session.is_none() && saved.prepared_query(it.id).1.is_none())
        {
            Some("prepared queries")
        } else if has(Part::Mesh)
            && (pairs(current.intentions(), saved.intentions(), |it| it.key())
                .any(|it| it[1].is_none())
                || pairs(current.config_entries(), saved.config_entries(), |it| it.key())
                    .any(|it| it[1].is_none()))
        {
            Some("configuration entries and intentions")
        } else {
            None
        }
    }

    /// The keys without those that running programs write again in a new cluster: locks, reports, and keys with a TTL.
    fn lasting_keys(&self, state: &'a Snapshot) -> impl Iterator<Item = &'a kv::Entry> {
        state.all().kv_list(b"").1.map(|it| it.1).filter(|it| {
            it.lock_index() == 0
                && it.expiry().is_none()
                && !it.key().ends_with(b"/.lock")
                && !str::from_utf8(it.key()).is_ok_and(self.request.is_report)
        })
    }

    fn replaces_keys(&self) -> bool {
        let saved = |key: &[u8]| self.backup.all().kv_get(key).1.map(kv::Entry::value);
        self.parts.contains(&Part::Kv)
            && self.lasting_keys(self.state).any(|it| saved(it.key()) != Some(it.value()))
    }

    /// Whether the restore writes or removes such a row. Copies from the primary datacenter stay.
    fn is_restored(&self, row: &Row) -> bool {
        self.parts.contains(&Part::Acl)
            && self.backup.has_acl()
            && !(row.is_global() && self.state.is_secondary())
    }

    /// The tokens of the backup that this cluster has deleted. A deletion leaves no trace of its row, so these are all
    /// that it lacks, if it has had the tokens of the backup.
    fn deleted_tokens(&self) -> Vec<&'a Row> {
        let (state, status) = (self.state, self.state.acl_status());
        let is_own = self.backup.leaders().any(|saved| state.leaders().any(|it| it == saved));
        let inherited = self.inherited_at();
        let is_deleted = |row: &&Row| {
            let last_removal = if row.is_global() { status.removed } else { status.revised };
            row.token().is_some_and(|token| {
                (is_own || inherited.is_some_and(|it| it < last_removal))
                    && self.is_restored(row)
                    && token.expires.is_none_or(|it| self.request.now < it)
                    && state.token(&token.secret.digest).is_none()
            })
        };
        self.backup.all().acl_rows_of(Kind::Token).filter(is_deleted).collect()
    }

    /// The number of tokens that only [`DeletedTokens::Restore`] brings back.
    pub fn revivable_count(&self) -> usize {
        self.deleted_tokens().into_iter().filter(|it| !self.is_of_former_key(it)).count()
    }

    /// Whether a token of the backup may follow from a cluster key that a rotation has replaced.
    fn is_of_former_key(&self, token: &Row) -> bool {
        let [own, saved] = [self.state, self.backup].map(|it| it.all().cluster_keys());
        let Some((own, saved)) = own.zip(saved) else { return false };
        token.description == INITIAL_MANAGEMENT && saved.ids.iter().any(|it| !own.ids.contains(it))
    }

    /// Since when the tokens here descend from those of the backup's cluster, if they do. The anonymous token shows
    /// that: it has the time when the first of these clusters began. A secondary datacenter has that of its primary.
    fn inherited_at(&self) -> Option<Index> {
        let [own, saved] =
            [self.state, self.backup].map(|it| it.all().acl_row((Kind::Token, ANONYMOUS)));
        let is_related =
            own?.token()?.created == saved?.token()?.created && !self.state.is_secondary();
        let first_restore = self.state.restore.jumps.first().map(|it| *it.0);
        is_related.then_some(first_restore.unwrap_or(own?.modify))
    }

    /// The command that removes the deleted tokens after the restore, if there are any. Their successors with the same
    /// accessors stay. So does the token of the caller, which may be the only one left that can manage the cluster.
    pub(super) fn removal(&self, choice: DeletedTokens) -> Option<acl::Command> {
        let mut deleted = self.deleted_tokens();
        deleted.retain(|it| choice != DeletedTokens::Restore || self.is_of_former_key(it));
        if deleted.is_empty() {
            return None;
        }
        let removed: Vec<_> = deleted.iter().map(|it| it.key()).collect();
        let current = self.state.all();
        let caller =
            self.request.caller.and_then(|it| current.acl_row((Kind::Token, it))).filter(|row| {
                row.token().is_some_and(|it| self.backup.token(&it.secret.digest).is_none())
            });
        let kept = removed.iter().filter_map(|it| current.acl_row(*it)).chain(caller);
        let kept = kept.cloned().collect();
        Some(acl::Command::Copy(removed, kept))
    }
}
