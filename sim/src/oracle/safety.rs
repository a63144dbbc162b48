//! RI-5, state-machine safety: all servers apply the same entry at each index, in order and only once.

use tribune_base::id::Index;

use super::matching::Matching;
use super::{After, Before, Report, Truth};

pub(crate) fn on_applied(
    report: &mut Report,
    truth: &mut Truth,
    matching: &Matching,
    it: &After<'_>,
    before: &Before,
) {
    let raft = it.agent.raft();
    for index in before.applied.0 + 1..=it.version.applied.0 {
        let index = Index(index);
        // Entries covered by an installed snapshot are not in the log. The snapshot is compared as a
        // whole.
        let Some(entry) = raft.entry(index) else {
            report.require(index <= raft.base().index, "RI-5", || {
                format!("{} applied {index}, which is not in its log", it.id())
            });
            continue;
        };
        match truth.get(index) {
            Some(committed) => report.require(committed.id == entry.id, "RI-5", || {
                format!("{} applied {}, but {} is committed there", it.id(), entry.id, committed.id)
            }),
            None => match matching.chain(it.server, index) {
                Some(chain) if truth.len() as u64 == index.0 => {
                    truth.commit(it.agent.raft().term(), entry, chain);
                }
                Some(_) => report.require(false, "RI-5", || {
                    format!("{} applied {} before the entries before it", it.id(), entry.id)
                }),
                None => report.require(false, "RI-5", || {
                    format!("{} applied {}, which it never passed to its disk", it.id(), entry.id)
                }),
            },
        }
    }
}
