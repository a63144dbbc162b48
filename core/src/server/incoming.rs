//! Log entries that other agents have sent to this server.

use std::collections::BTreeMap;

use crate::wire::rpc::{CallId, Committed, IncomingId, RpcError};

/// Calls with entries that are not all committed yet, and the results so far.
#[derive(Debug, Default)]
pub(crate) struct IncomingProposals(BTreeMap<IncomingId, Vec<Option<CommandResult>>>);

/// The result of an entry.
pub(crate) type CommandResult = Result<Committed, RpcError>;

impl IncomingProposals {
    /// Stores a call with `count` entries.
    pub(crate) fn insert(&mut self, id: IncomingId, count: usize) {
        self.0.insert(id, vec![None; count]);
    }

    /// Forgets a call whose result is no longer needed. Its entries stay in the log.
    pub(crate) fn cancel(&mut self, id: IncomingId) {
        self.0.remove(&id);
    }

    /// Forgets the calls of a connection that is closed.
    pub(crate) fn on_connection_closed(&mut self, connection: u64) {
        let first = IncomingId { connection, call: CallId(0) };
        let last = IncomingId { connection, call: CallId(u64::MAX) };
        self.0.extract_if(first..=last, |_, _| true).for_each(drop);
    }

    /// Stores the result of entry `n`. Returns the results of all entries after the last one.
    pub(crate) fn committed(
        &mut self,
        id: IncomingId,
        n: usize,
        result: CommandResult,
    ) -> Option<Vec<CommandResult>> {
        let results = self.0.get_mut(&id)?;
        results[n] = Some(result);
        if results.iter().any(Option::is_none) {
            return None;
        }
        Some(self.0.remove(&id)?.into_iter().flatten().collect())
    }
}

#[test]
fn the_results_of_a_call_return_together_and_in_order() {
    let id = IncomingId { connection: 1, call: CallId(1) };
    let mut proposals = IncomingProposals::default();
    proposals.insert(id, 2);
    assert_eq!(proposals.committed(id, 1, Err(RpcError::DiskFull)), None);
    let results = proposals.committed(id, 0, Err(RpcError::NotLeader));
    assert_eq!(results, Some(vec![Err(RpcError::NotLeader), Err(RpcError::DiskFull)]));
}
