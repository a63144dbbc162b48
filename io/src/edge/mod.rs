//! What clients reach: the listeners of HTTP, DNS and xDS, and all that answers their requests.

pub mod cache;
pub mod dns;
mod download;
mod execute;
pub(crate) mod forwarded;
mod held;
pub mod http;
pub mod login;
pub(crate) mod observation;
pub mod protection;
pub(crate) mod room;
pub(crate) mod turns;
pub(crate) mod workers;
pub mod xds;

use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use tribune_api::cached::Retraction;
use tribune_base::secret::Digest;
use tribune_core::request::dns::LastAnswers;

/// What the edge keeps between requests.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    pub(crate) answers: cache::AnswerCache,
    pub(crate) responses: http::cached::ResponseCache,
    downloads: download::Downloads,
    last_answers: Mutex<LastAnswers>,
    pub(crate) http_turns: turns::Turns,
    dns_turns: turns::Turns,
    spare_lists: http::spare::SpareLists,
    lists: held::HeldLists,
    pub(crate) logins: login::Verifier,
    xds: OnceLock<Weak<xds::Server>>,
}

impl Memory {
    /// Drops answers that are wrong. Those of an unknown token are wrong in DNS too.
    fn retract(&self, retraction: &Retraction) {
        self.responses.retract(retraction);
        if let Some(token) = retraction.token() {
            self.last_answers().forget(Some(token));
        }
    }

    /// Drops all answers for a token, or for the anonymous one.
    pub(crate) fn forget(&self, token: Option<Digest>) {
        self.responses.retract(&Retraction::of_token(token));
        self.last_answers().forget(token);
    }

    fn last_answers(&self) -> MutexGuard<'_, LastAnswers> {
        self.last_answers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
