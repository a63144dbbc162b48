//! Follows one source with blocking queries.

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_base::backoff::Backoff;
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::time::Duration;

use crate::instances::Instances;
use crate::source::{Answer, Failure, QueryId, Rows};

/// What is known about a source.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    /// The query in progress. There is always one.
    pub(crate) query: QueryId,
    /// The names whose routes have this source.
    pub(crate) names: BTreeSet<Arc<str>>,
    /// The last rows. `None`: there have been none.
    pub(crate) rows: Option<Rows>,
    /// Why the last query has failed, if it has.
    pub(crate) error: Option<String>,
    /// An estimate of the memory of the rows, in bytes.
    pub(crate) rows_len: usize,
    /// The index of the rows. Zero: the next query does not wait.
    index: Index,
    /// How many queries in a row have failed.
    failures: u32,
    /// An answer that waits for the one with `?passing`.
    incomplete: Option<Answer>,
}

/// The next query of a feed.
#[derive(Debug, Default)]
pub(crate) struct Next {
    pub(crate) pause: Duration,
    /// What follows the parameters of the source.
    pub(crate) parameters: String,
}

impl Feed {
    /// Takes the result of the query. Returns the next one, and whether the rows or the error have changed.
    pub(crate) fn on_result(&mut self, result: Result<Answer, Failure>) -> (Next, bool) {
        let answer = match (result, self.incomplete.take()) {
            (Err(failure), _) => return self.on_failure(failure),
            (Ok(answer), None) if lacks_instances(&answer) => {
                self.incomplete = Some(answer);
                return (Next { pause: Duration::ZERO, parameters: "&passing".into() }, false);
            }
            (Ok(answer), None) => answer,
            (Ok(passing), Some(mut answer)) => {
                if let (Rows::Instances(all), Rows::Instances(more)) =
                    (&mut answer.rows, passing.rows)
                {
                    all.mark(&more, answer.keeps_failed);
                }
                answer
            }
        };
        // Parsing takes about a third of this pause, so a large service that flaps cannot take a whole processor.
        let pause = Duration::from_millis(answer.body_len as u64 / 100_000);
        self.failures = 0;
        let is_changed = self.error.take().is_some() | self.store(answer);
        (self.next(pause, "60s"), is_changed)
    }

    /// Prepares for a query that does not wait. The rows stay until it returns.
    pub(crate) fn restart(&mut self) {
        (self.index, self.failures, self.incomplete) = (Index(0), 0, None);
    }

    fn store(&mut self, Answer { index, has_leader, body_len, rows, .. }: Answer) -> bool {
        // The agent has moved to a server that is behind, and that cannot catch up.
        if index < self.index && !has_leader {
            return false;
        }
        self.rows_len = match &rows {
            Rows::Entries(_) | Rows::Drained(_) => 8 * body_len,
            Rows::Instances(it) => size_of_val(&it.all[..]),
        };
        let is_changed = self.rows.as_ref() != Some(&rows);
        (self.index, self.rows) = (index, Some(rows));
        is_changed
    }

    fn on_failure(&mut self, failure: Failure) -> (Next, bool) {
        let text = match failure {
            Failure::Unavailable(text) if !bug!(P02) => text,
            Failure::Unavailable(text) | Failure::Refused(text) => {
                (self.index, self.rows) = (Index(0), Some(Rows::Instances(Instances::default())));
                text
            }
            Failure::Revoked(text) => {
                (self.index, self.rows) = (Index(0), None);
                text
            }
        };
        let is_changed = self.error.as_ref() != Some(&text);
        (self.error, self.failures) = (Some(text), self.failures.saturating_add(1));
        // A short wait shows soon that the source answers again.
        (self.next(BACKOFF.pause(self.failures), "1s"), is_changed)
    }

    fn next(&self, pause: Duration, wait: &str) -> Next {
        let parameters = match self.index {
            Index(0) => String::new(),
            Index(index) => format!("&index={index}&wait={wait}"),
        };
        Next { pause, parameters }
    }
}

/// Clients get instances although they do not pass: after a mass failure, while their service fails open, and if gossip alone
/// has failed them all. Only `?passing` tells which, but it omits the other instances with a warning.
fn lacks_instances(answer: &Answer) -> bool {
    let Rows::Instances(instances) = &answer.rows else { return false };
    answer.keeps_failed || !answer.has_leader && instances.have_all_failed()
}

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };
