//! The change of one key.

use std::time::Duration;

use serde::Deserialize;
use similar::TextDiff;

use super::Pair;

/// `None` stands for a key that does not exist.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Change {
    pub(super) key: String,
    pub(super) old: Option<Row>,
    pub(super) new: Option<Row>,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(from = "Pair")]
pub(super) struct Row {
    pub(super) value: Vec<u8>,
    pub(super) flags: u64,
    /// Zero: it is not written yet.
    pub(super) index: u64,
}

/// After this time, the comparison of two values no longer searches for the shortest difference.
const COMPARE_MAX: Duration = Duration::from_secs(1);

impl From<Pair> for Row {
    fn from(pair: Pair) -> Self {
        Self { value: pair.value(), flags: pair.flags, index: pair.modify_index }
    }
}

impl Change {
    pub(super) fn inverse(self) -> Self {
        Self { key: self.key, old: self.new, new: self.old }
    }

    /// The change in the format of `diff -u`.
    pub(super) fn unified(&self) -> String {
        let sides = [self.old.as_ref(), self.new.as_ref()];
        let [old, new] = sides.map(|it| match it {
            None => "absent".to_owned(),
            Some(Row { index: 0, .. }) => "new".to_owned(),
            Some(Row { index, flags: 0, .. }) => format!("index {index}"),
            Some(Row { index, flags, .. }) => format!("index {index}, flags {flags}"),
        });
        let values = sides.map(|it| it.map_or(&[][..], |it| &it.value));
        let lines = match values.map(str::from_utf8) {
            _ if values[0] == values[1] => String::new(),
            [Ok(old), Ok(new)] => {
                let diff = TextDiff::configure().timeout(COMPARE_MAX).diff_lines(old, new);
                diff.unified_diff()
                    .missing_newline_hint(old.trim_end() == new.trim_end())
                    .to_string()
            }
            _ => "Binary values differ".to_owned(),
        };
        let key = tribune_client::text::one_line(&self.key);
        format!("--- {key} ({old})\n+++ {key} ({new})\n{lines}").trim_end_matches('\n').to_owned()
    }
}
