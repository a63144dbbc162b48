//! Finds and copies the files of a server.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use tribune_tests::agent::Agent;

/// A kind of files: the beginning of their paths in the data directory.
pub(super) type Kind = &'static str;

pub(super) const LOG: Kind = "raft/wal/0";
pub(super) const WITNESS: Kind = "raft/wal/witness";
pub(super) const SNAPSHOTS: Kind = "raft/snapshots/0";
pub(super) const STATUS: Kind = "raft/status/";

/// The finished files of a kind, sorted.
pub(super) fn list(server: &Agent, kind: Kind) -> Vec<PathBuf> {
    let (folder, start) = kind.rsplit_once('/').unwrap();
    let mut files = Vec::new();
    for entry in fs::read_dir(server.data().join(folder)).into_iter().flatten().flatten() {
        let name = entry.file_name().into_string().unwrap();
        if name.starts_with(start) && !name.ends_with(".tmp") {
            files.push(entry.path());
        }
    }
    files.sort();
    files
}

/// The same files with their content. A running server can delete some meanwhile.
pub(super) fn read(server: &Agent, kind: Kind) -> BTreeMap<PathBuf, Vec<u8>> {
    list(server, kind).into_iter().filter_map(|it| Some((it.clone(), fs::read(it).ok()?))).collect()
}
