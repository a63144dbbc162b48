//! The replicated state of this server.

use crate::rpc::RpcError;

use bytes::Bytes;
use tribune_acl::Permissions;
use tribune_base::id::{Index, LogId, Uuid};
use tribune_state::{Applied, Entry, Permit, Snapshot, Store};

/// The state after the applied log entries.
#[derive(Debug)]
pub(crate) struct Replica {
    store: Store,
    /// The last applied entry. It may have changed nothing.
    applied: Index,
}

impl Replica {
    /// The state of a snapshot that ends with the entry at `applied`.
    pub(crate) const fn new(store: Store, applied: Index) -> Self {
        Self { store, applied }
    }

    /// Marks an entry as applied.
    pub(crate) fn advance(&mut self, to: Index) {
        assert_eq!(self.applied.next(), to, "an entry is applied out of order");
        self.applied = to;
    }

    /// Executes the commands of the entry `at`.
    ///
    /// # Panics
    ///
    /// This release does not know the entry. Without it, the state would differ from that of other servers.
    pub(crate) fn apply(&mut self, at: LogId, entry: &Bytes) -> Applied {
        let entry = Entry::decode(entry).unwrap_or_else(|error| panic!("entry {at}: {error}"));
        self.store.apply(at.index, &entry)
    }

    /// Authorises the entry of the caller whose token has this public id. `None`: access control is off.
    pub(crate) fn authorize<'a>(
        &self,
        entry: &'a mut Entry,
        accessor: Option<Uuid>,
    ) -> Result<Permit<'a>, RpcError> {
        // The state has no tokens, so it knows no accessor.
        let permissions = accessor.map_or(Ok(Permissions::ALL), |_| Err(RpcError::Denied))?;
        Permit::new(entry, &permissions, self.view()).map_err(|_| RpcError::Denied)
    }

    /// The last applied entry.
    pub(crate) const fn applied(&self) -> Index {
        self.applied
    }

    /// The state, for reading.
    pub(crate) const fn store(&self) -> &Store {
        &self.store
    }

    /// The rows.
    pub(crate) fn view(&self) -> &Snapshot {
        self.store.view()
    }

    /// A copy of the rows, in constant time.
    pub(crate) fn snapshot(&self) -> Snapshot {
        self.store.snapshot()
    }
}
