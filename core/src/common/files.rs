//! The small files in which an agent remembers its identity. Each has one value in a line.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use tribune_api::diagnosis::Severity;
use tribune_local::PersistedFile;

use crate::contract::event::Event;
use crate::cx::Cx;
use crate::wire::identity::{DIRECTORY, SERVER_DIRECTORY};

/// These files, as the agent has found them at its start.
#[derive(Debug)]
pub(crate) struct Files(Vec<PersistedFile>);

impl Files {
    /// Takes them from all files of the data directory.
    pub(crate) fn take(all: &mut Vec<PersistedFile>) -> Self {
        let is_own = |it: &mut PersistedFile| {
            it.name.starts_with(DIRECTORY) || it.name.starts_with(SERVER_DIRECTORY)
        };
        Self(all.extract_if(.., is_own).collect())
    }

    /// The values in a file. A damaged one is reported.
    pub(crate) fn list<T: FromStr>(&self, cx: &mut Cx, path: &str) -> Vec<T> {
        let Some(file) = self.0.iter().find(|it| it.name == path) else { return Vec::new() };
        let text = String::from_utf8_lossy(&file.bytes);
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        let values = lines.filter(|it| !it.is_empty()).map(str::parse);
        let values = values.collect::<Result<Vec<_>, _>>().unwrap_or_default();
        if values.is_empty() {
            let problem =
                format!("The file {path} in the data directory is damaged, and is ignored.");
            let advice = "The agent learns its content again from its servers.";
            let finding = Severity::Notice.finding("file_damaged", path, problem, advice);
            cx.event(Event::Found(Box::new(finding)));
        }
        values
    }

    /// The first value in a file.
    pub(crate) fn value<T: FromStr>(&self, cx: &mut Cx, path: &str) -> Option<T> {
        self.list(cx, path).into_iter().next()
    }
}

/// The content of a file with these values. One without any is removed.
pub(crate) fn text(values: impl IntoIterator<Item: Display>) -> Option<Bytes> {
    let text: String = values.into_iter().map(|it| it.to_string() + "\n").collect();
    (!text.is_empty()).then(|| text.into())
}
