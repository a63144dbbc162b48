//! Tells deleted keys and instances from those that a rebuilt cluster does not have yet.
//!
//! The last values stay until the cluster has restored a backup or has data there. Servers of 0.4.0 and of Consul do
//! not show that they were rebuilt.

use std::collections::BTreeMap;

use tribune_api::replication::SourceCluster;
use tribune_base::time::WallTime;

use crate::data::{Answer, Part};
use crate::source::What;
use crate::template::rows::items;

/// The new answer for a source, or why it is refused.
pub(super) type Read = (What, Result<String, String>);

/// What was delivered, the newest first.
#[derive(Clone, Copy)]
pub(super) struct Delivered<'a>(pub(super) [&'a Part; 2]);

/// A delivered answer that had rows, in a folder or a service that now has none.
pub(super) struct Emptied {
    pub(super) what: What,
    pub(super) answer: Answer,
    /// Of the cluster that has given it.
    pub(super) founded: WallTime,
}

impl Delivered<'_> {
    /// Compares new answers with the delivered ones. Single keys count by their folder.
    pub(super) fn emptied(self, reads: &[Read]) -> Vec<Emptied> {
        let mut has_rows = BTreeMap::<_, bool>::new();
        for (what, answer) in reads {
            // A refusal has its own effect.
            *has_rows.entry(group(what)).or_default() |=
                answer.as_deref().map(str::trim) != Ok("[]");
        }
        let mut emptied = Vec::new();
        for (what, _) in reads.iter().filter(|it| !has_rows[&group(&it.0)]) {
            if let Some(part) = self.0.iter().find(|it| it.answers.contains_key(what))
                && let (answer, Some(&founded)) = (&part.answers[what], part.founded.get(what))
                && !items(&answer.value).is_empty()
            {
                emptied.push(Emptied { what: what.clone(), answer: answer.clone(), founded });
            }
        }
        emptied
    }
}

impl Emptied {
    /// Whether the answer stays, because `cluster` is another one, and has restored no backup.
    pub(super) fn stays(&self, cluster: SourceCluster) -> bool {
        ![WallTime(0), self.founded].contains(&cluster.founded) && !cluster.is_restored
    }
}

fn group(what: &What) -> What {
    let What::Key(key) = what else { return what.clone() };
    What::Key(key[..key.rfind('/').map_or(0, |it| it + 1)].to_owned())
}
