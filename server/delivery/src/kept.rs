//! The instances that clients get although they do not pass: after a mass failure, or while their service fails open.
//!
//! Only the answer with `?passing` tells which they are. They are marked in the text of an answer, so that a saved copy of
//! it has them too.

use std::collections::BTreeSet;

use serde_json::Value;

/// Instances by node and id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept(BTreeSet<(String, String)>);

impl Kept {
    /// Those that are marked in the answer for a service.
    pub(crate) fn of(text: &str) -> Self {
        if !text.contains(MARK) {
            return Self::default();
        }
        let rows: Vec<Value> = serde_json::from_str(text).unwrap_or_default();
        Self(rows.iter().filter(|it| it[MARK] == true).map(key).collect())
    }

    pub(crate) fn contains(&self, node: &str, id: &str) -> bool {
        !self.is_empty() && self.0.contains(&(node.to_owned(), id.to_owned()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the list of `all` instances, in which the `passing` ones are marked.
pub(crate) fn marked(mut all: Vec<Value>, passing: &[Value]) -> String {
    let passing: BTreeSet<_> = passing.iter().map(key).collect();
    for row in &mut all {
        if passing.contains(&key(row))
            && let Value::Object(fields) = row
        {
            fields.insert(MARK.to_owned(), true.into());
        }
    }
    Value::from(all).to_string()
}

fn key(row: &Value) -> (String, String) {
    let text = |it: &Value| it.as_str().unwrap_or_default().to_owned();
    (text(&row["Node"]["Node"]), text(&row["Service"]["ID"]))
}

const MARK: &str = "CountsAsPassing";
