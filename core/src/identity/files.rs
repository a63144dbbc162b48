//! What a client agent remembers of its cluster. Each file has one value in a line.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;

use bytes::Bytes;
use tribune_api::diagnosis::Severity;
use tribune_base::id::ClusterId;
use tribune_local::PersistedFile;

use crate::cx::Cx;
use crate::event::Event;

/// The content of the files.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Files {
    pub(super) cluster: Option<ClusterId>,
    /// Where the agent has listened.
    pub(super) address: Option<SocketAddr>,
    /// Both addresses of each server.
    pub(super) servers: BTreeSet<SocketAddr>,
    /// The addresses to join at which the cluster has had a server.
    pub(super) told: BTreeSet<SocketAddr>,
    /// Another cluster that has answered at an address to join while the own one ran.
    pub(super) rival: Option<ClusterId>,
}

impl Files {
    pub(super) fn read(cx: &mut Cx, files: &[PersistedFile]) -> Self {
        Self {
            cluster: read(cx, files, CLUSTER).pop_first(),
            address: read(cx, files, ADDRESS).pop_first(),
            servers: read(cx, files, SERVERS),
            told: read(cx, files, TOLD),
            rival: read(cx, files, RIVAL).pop_first(),
        }
    }

    /// The files that differ from `old`. One without content is removed.
    pub(super) fn changes(&self, old: &Self) -> Vec<(&'static str, Option<Bytes>)> {
        self.texts().into_iter().zip(old.texts()).filter(|it| it.0 != it.1).map(|it| it.0).collect()
    }

    fn texts(&self) -> [(&'static str, Option<Bytes>); 5] {
        [
            (CLUSTER, text(self.cluster)),
            (ADDRESS, text(self.address)),
            (SERVERS, text(&self.servers)),
            (TOLD, text(&self.told)),
            (RIVAL, text(self.rival)),
        ]
    }
}

fn text(values: impl IntoIterator<Item: Display>) -> Option<Bytes> {
    let text: String = values.into_iter().map(|it| it.to_string() + "\n").collect();
    (!text.is_empty()).then(|| text.into())
}

/// The values in a file. A damaged one is reported.
fn read<T: FromStr + Ord>(cx: &mut Cx, files: &[PersistedFile], path: &str) -> BTreeSet<T> {
    let Some(file) = files.iter().find(|it| it.name == path) else { return BTreeSet::new() };
    let text = String::from_utf8_lossy(&file.bytes);
    let words = text.trim_start_matches('\u{feff}').split_whitespace();
    let values = words.map(str::parse).collect::<Result<BTreeSet<_>, _>>().unwrap_or_default();
    if values.is_empty() {
        let problem = format!("The file {path} in the data directory is damaged, and is ignored.");
        let advice = "The agent learns its content again from its servers.";
        let finding = Severity::Notice.finding("file_damaged", path, problem, advice);
        cx.event(Event::Found(Box::new(finding)));
    }
    values
}

const CLUSTER: &str = "identity/cluster";
const ADDRESS: &str = "identity/address";
const SERVERS: &str = "identity/servers";
const TOLD: &str = "identity/join-addresses";
const RIVAL: &str = "identity/other-cluster";
