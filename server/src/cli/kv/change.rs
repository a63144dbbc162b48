//! The change of one key.

use std::time::Duration;

use clap::Args;
use serde::Deserialize;
use similar::TextDiff;
use tribune_api::syntax;

use super::Pair;

/// `None` stands for a key that does not exist.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Change {
    pub(crate) key: String,
    pub(crate) old: Option<Row>,
    pub(crate) new: Option<Row>,
}

#[derive(Clone, Debug, Deserialize, PartialEq)]
#[serde(from = "Pair")]
pub(crate) struct Row {
    pub(crate) value: Vec<u8>,
    pub(crate) flags: u64,
    /// Zero: it is not written yet.
    pub(crate) index: u64,
    /// Whether the key has changed since it was created. A deployment creates a feature flag anew, so for a flag this
    /// means that a person or another program has changed it.
    pub(crate) is_edited: bool,
}

/// After this time, the comparison of two values no longer searches for the shortest difference.
const COMPARE_MAX: Duration = Duration::from_secs(1);

impl From<Pair> for Row {
    fn from(pair: Pair) -> Self {
        let is_edited = pair.create_index != pair.modify_index;
        Self { value: pair.value(), flags: pair.flags, index: pair.modify_index, is_edited }
    }
}

/// Which edits of feature flags a deployment undoes. It spares the others.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct FlagRules {
    /// Also change the feature flags that were edited after their deployment.
    #[arg(long)]
    overwrite: bool,
    /// Also turn on the feature flags that were turned off after their deployment.
    #[arg(long)]
    turn_on: bool,
}

impl FlagRules {
    /// Why a deployment must not make this change.
    pub(crate) fn protection(self, change: &Change) -> Option<&'static str> {
        let Change { key, old, new } = change;
        if change.undoes_kill_switch() && !self.turn_on {
            Some("it was turned off. Turn it on in the web interface, or add -turn-on")
        } else if !syntax::is_flag(key) || self.overwrite || change.is_adoption() {
            None
        } else if new.is_none() {
            Some("a feature flag is deleted only with -overwrite")
        } else if old.as_ref().is_some_and(|it| it.is_edited) && !change.undoes_kill_switch() {
            Some("a feature flag that was edited changes only with -overwrite")
        } else {
            None
        }
    }
}

impl Change {
    /// The change with which a deployment gives a key a value. The key keeps its number `Flags`.
    pub(crate) fn deploying(key: String, old: Option<Row>, value: Vec<u8>) -> Self {
        let mut change = Self { key, old, new: None };
        // A flag that stays off also stays one that was turned off, until it equals its file.
        let is_equal = change.old.as_ref().is_some_and(|it| it.value == value);
        let is_edited =
            !is_equal && change.was_turned_off() && syntax::is_flag_off(&change.key, &value);
        let flags = change.old.as_ref().map_or(0, |it| it.flags);
        change.new = Some(Row { value, flags, index: 0, is_edited });
        change
    }

    /// Whether it only marks an edited feature flag as deployed, because that equals its file again.
    pub(crate) fn is_adoption(&self) -> bool {
        let rows = self.old.as_ref().zip(self.new.as_ref());
        syntax::is_flag(&self.key)
            && rows.is_some_and(|(old, new)| old.is_edited && old.value == new.value)
    }

    /// Whether it turns on or deletes a feature flag that was turned off after its deployment.
    fn undoes_kill_switch(&self) -> bool {
        self.was_turned_off()
            && !self.new.as_ref().is_some_and(|it| syntax::is_flag_off(&self.key, &it.value))
    }

    fn was_turned_off(&self) -> bool {
        self.old
            .as_ref()
            .is_some_and(|it| it.is_edited && syntax::is_flag_off(&self.key, &it.value))
    }

    pub(crate) fn inverse(self) -> Self {
        Self { key: self.key, old: self.new, new: self.old }
    }

    pub(crate) const fn verb(&self) -> &'static str {
        match (&self.old, &self.new) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "change",
        }
    }

    /// The change without its values.
    pub(crate) fn brief(&self) -> String {
        format!("{} {}", self.verb(), tribune_client::text::one_line(&self.key))
    }

    /// The change in the format of `diff -u`.
    pub(crate) fn unified(&self) -> String {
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
