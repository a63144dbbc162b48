//! What the surveys of a server share: their results, and the limit on their calls.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tribune_api::error::Error;
use tribune_api::traffic::{Question, Survey};
use tribune_base::time::Instant;

use crate::admission::lock;

#[derive(Debug)]
pub(super) struct SharedSurveys {
    by_question: Mutex<BTreeMap<Question, Slot>>,
    /// One permit for each call in progress.
    pub(super) calls: Arc<Semaphore>,
}

/// The last survey with one question. The request that runs the next one holds the lock, so that others wait for it.
type Slot = Arc<AsyncMutex<Option<FinishedSurvey>>>;

#[derive(Clone, Debug)]
pub(super) struct FinishedSurvey {
    pub(super) survey: Arc<Survey>,
    pub(super) began: Instant,
    pub(super) valid_until: Instant,
}

impl Default for SharedSurveys {
    fn default() -> Self {
        Self { by_question: Mutex::default(), calls: Arc::new(Semaphore::new(CALLS_MAX)) }
    }
}

impl SharedSurveys {
    /// The slot for a question. Drops the outdated surveys that no request waits for.
    pub(super) fn slot(&self, now: Instant, question: &Question) -> Result<Slot, Error> {
        let is_valid = |slot: &Slot| {
            slot.try_lock().is_ok_and(|it| it.as_ref().is_some_and(|it| now < it.valid_until))
        };
        let mut all = lock(&self.by_question);
        all.retain(|_, slot| 1 < Arc::strong_count(slot) || is_valid(slot));
        if QUESTIONS_MAX <= all.len() && !all.contains_key(question) {
            return Err(Error::Overloaded);
        }
        Ok(Arc::clone(all.entry(question.clone()).or_default()))
    }
}

/// A server that lacks processor time slows its surveys down with this limit.
const CALLS_MAX: usize = 64;

/// How many surveys a server runs or keeps.
const QUESTIONS_MAX: usize = 256;
