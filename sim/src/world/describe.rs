//! Short descriptions of log batches and Raft messages, for the trace.

use std::collections::BTreeMap;

use tribune_base::id::ServerId;
use tribune_core::ServerMessage;
use tribune_raft::{Entry, Message, Payload, Persist};

pub(super) fn batch(batch: &Persist) -> String {
    let Persist { seq, hard_state, truncate_from, entries } = batch;
    let (seq, count, last) = (seq.0, entries.len(), entries.last().map_or(0, |it| it.id.index.0));
    let group = entries.iter().rev().find_map(configuration).unwrap_or_default();
    format!("{seq}: {count} up to {last} {hard_state:?} truncate {truncate_from:?} {group}")
}

/// Describes an entry, if it is a configuration.
fn configuration(entry: &Entry) -> Option<String> {
    let Payload::Configuration(it) = &entry.payload else { return None };
    let names = |group: &BTreeMap<ServerId, String>| {
        group.keys().map(|it| format!("n{it}")).collect::<Vec<_>>().join(" ")
    };
    let (voters, outgoing) = (names(&it.voters), names(&it.outgoing));
    let others = names(&it.non_voters);
    Some(format!("{}: voters [{voters}] outgoing [{outgoing}] others [{others}]", entry.id))
}

/// Returns a number that stands for a message in the hash of the trace.
pub(super) fn digest(message: &ServerMessage) -> u64 {
    let Some(message) = message.raft() else { return 1 };
    let (kind, detail) = match message {
        Message::RequestPreVote { last_log, .. } => (2, last_log.index.0),
        Message::RequestPreVoteResponse { granted, .. } => (3, u64::from(*granted)),
        Message::RequestVote { last_log, .. } => (4, last_log.index.0),
        Message::RequestVoteResponse { granted, .. } => (5, u64::from(*granted)),
        Message::AppendEntries { prev_log, entries, leader_commit, .. } => {
            (6, prev_log.index.0 << 32 ^ (entries.len() as u64) << 16 ^ leader_commit.0)
        }
        Message::AppendEntriesResponse { result, .. } => match result {
            tribune_raft::Appended::Matched(index) => (7, index.0),
            tribune_raft::Appended::Conflict { hint, .. } => (8, hint.index.0),
        },
        Message::Heartbeat { round, commit, horizon, .. } => {
            (9, round.serial << 32 ^ horizon.0 << 16 ^ commit.0)
        }
        Message::HeartbeatResponse { matched, agreed, .. } => (10, matched.0 << 32 ^ agreed.0),
        Message::TimeoutNow { abandoned, .. } => (11, *abandoned),
        Message::ReadIndex { batch, .. } => (12, *batch),
        Message::ReadIndexResponse { index, .. } => (13, index.map_or(0, |it| it.0)),
        Message::InstallSnapshot { offset, data, .. } => (14, offset << 32 ^ data.len() as u64),
        Message::InstallSnapshotResponse { offset, .. } => (15, *offset),
    };
    message.term().0 << 56 ^ kind << 48 ^ detail
}

pub(super) fn message(message: &ServerMessage) -> String {
    let Some(message) = message.raft() else { return format!("{message:?}") };
    if let Message::AppendEntries { term, prev_log, entries, leader_commit } = message {
        let count = entries.len();
        return format!(
            "append term {term} after {prev_log}: {count} entries, commit {leader_commit}"
        );
    }
    if let Message::Heartbeat { term, round, commit, horizon, .. } = message {
        let serial = round.serial;
        return format!("heartbeat term {term} round {serial} commit {commit} of {horizon}");
    }
    if let Message::HeartbeatResponse { term, round, matched, agreed } = message {
        let serial = round.serial;
        return format!("ack term {term} round {serial} matched {matched} agreed {agreed}");
    }
    if let Message::InstallSnapshot { term, meta, offset, data, done } = message {
        let len = data.len();
        return format!("snapshot term {term} {} at {offset}: {len} bytes, done {done}", meta.last);
    }
    format!("{message:?}")
}
