//! RI-7, persist before sending: each message is compared with the sender's disk when it is sent. It
//! may confirm only what is durable there, because a crash loses the rest.

use tribune_base::id::{Index, Term};
use tribune_raft::{Appended, Message};
use tribune_shell::Disk;

use super::{After, Report};

pub(crate) fn check(report: &mut Report, it: &After<'_>, message: &Message, disk: &Disk) {
    let (id, durable) = (it.id(), disk.hard_state());
    let term = message.term();
    report.require(term <= durable.term, "RI-7", || {
        format!("{id} sends a message of term {term}, but has term {} on disk", durable.term)
    });
    // One flush may confirm several batches. The messages that waited for an earlier batch then have an
    // older term than the disk, which is correct.
    let superseded = term < durable.term;
    match message {
        Message::RequestVote { .. } => {
            let persisted = durable.term == term && durable.vote == Some(id);
            report.require(superseded || persisted, "RI-7", || {
                format!("{id} requests votes in term {term} with {durable:?} on disk")
            });
        }
        Message::RequestVoteResponse { granted: true, .. } => {
            let persisted = durable.term == term && durable.vote.is_some();
            report.require(superseded || persisted, "RI-7", || {
                format!("{id} grants a vote in term {term} with {durable:?} on disk")
            });
        }
        Message::AppendEntriesResponse { result: Appended::Matched(index), .. }
        | Message::HeartbeatResponse { matched: index, .. } => {
            if !superseded {
                check_acknowledged(report, it, term, *index, disk);
            }
        }
        Message::RequestPreVote { .. }
        | Message::RequestPreVoteResponse { .. }
        | Message::RequestVoteResponse { .. }
        | Message::AppendEntries { .. }
        | Message::AppendEntriesResponse { .. }
        | Message::Heartbeat { .. }
        | Message::TimeoutNow { .. }
        | Message::ReadIndex { .. }
        | Message::ReadIndexResponse { .. }
        | Message::InstallSnapshot { .. }
        | Message::InstallSnapshotResponse { .. } => {}
    }
}

/// Checks that the entry that a follower acknowledges is on its disk, and is the same as in memory.
fn check_acknowledged(report: &mut Report, it: &After<'_>, term: Term, index: Index, disk: &Disk) {
    // The entry in memory may have been replaced after the response was created and before it was sent.
    let raft = it.agent.raft();
    let memory = raft.entry(index).map(|it| it.id).filter(|it| it.term <= term);
    let holds = memory.map_or_else(|| index <= disk.last(), |it| disk.holds(it));
    report.require(holds, "RI-7", || {
        format!("{} acknowledges {index}, but has only {} on disk", it.id(), disk.last())
    });
}
