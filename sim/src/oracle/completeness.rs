//! RI-4, leader completeness: a new leader has all entries that were committed before its term. It may
//! lack entries that the leader of a later term commits meanwhile, because it cannot commit anything
//! itself then.

use super::{After, Report, Truth};

pub(crate) fn check(report: &mut Report, truth: &Truth, it: &After<'_>) {
    let raft = it.agent.raft();
    let last = truth.last_before(raft.term()).id;
    let has = match raft.entry(last.index) {
        Some(entry) => entry.id == last,
        None => raft.base() == last || last.index < raft.base().index,
    };
    report.require(has, "RI-4", || {
        format!("{}, the leader of term {}, lacks the committed entry {last}", it.id(), raft.term())
    });
}
