//! What clients reach: the listeners of HTTP, DNS and xDS, and all that answers their requests.

pub mod cache;
mod dispatch;
pub mod dns;
mod download;
pub(crate) mod evaluator;
mod execute;
mod fallback;
pub(crate) mod forwarded;
mod held;
pub mod http;
pub mod login;
pub(crate) mod observation;
mod pieces;
pub mod protection;
pub mod xds;

use std::sync::{Arc, Mutex, OnceLock, Weak};

use tribune_api::cached::{Key, Retraction};
use tribune_base::secret::Digest;
use tribune_core::admission::{HeldLists, SpareRequests};
use tribune_core::request::dns::AnswerKey;

use self::fallback::Fallback;
use crate::admission::{CostlyReads, MemoryBudget};
use crate::clock::Clock;
use crate::http_server::Gzip;

/// What the edge keeps between requests.
#[derive(Debug)]
pub(crate) struct Memory {
    pub(crate) answers: cache::AnswerCache,
    http_fallback: Arc<Fallback<Key>>,
    dns_fallback: Arc<Fallback<AnswerKey>>,
    pub(crate) http_reads: CostlyReads,
    dns_reads: CostlyReads,
    downloads: download::Downloads,
    gzip: Arc<Gzip>,
    spare_requests: Mutex<SpareRequests>,
    lists: Mutex<HeldLists<held::Rest>>,
    pub(crate) logins: login::Verifier,
    xds: OnceLock<Weak<xds::Server>>,
}

impl Memory {
    pub(crate) fn new(clock: Clock, budget: &MemoryBudget) -> Self {
        Self {
            answers: cache::AnswerCache::default(),
            http_fallback: Fallback::new(clock, budget.clone()),
            // No flood of HTTP requests may displace these.
            dns_fallback: Fallback::new(clock, MemoryBudget::default()),
            http_reads: CostlyReads::default(),
            dns_reads: CostlyReads::default(),
            downloads: download::Downloads::default(),
            gzip: Gzip::new(budget.clone()),
            spare_requests: Mutex::default(),
            lists: Mutex::default(),
            logins: login::Verifier::default(),
            xds: OnceLock::new(),
        }
    }

    /// Drops answers that are wrong. Those of an unknown token are wrong in DNS too.
    fn retract(&self, retraction: &Retraction) {
        match retraction.token() {
            Some(token) => self.forget(Some(token)),
            None => self.http_fallback.change(|it| it.retract(retraction)),
        }
    }

    /// Drops all answers for a token, or for the anonymous one.
    pub(crate) fn forget(&self, token: Option<Digest>) {
        self.http_fallback.change(|it| it.retract(&Retraction::of_token(token)));
        self.dns_fallback.change(|it| it.forget(token));
    }
}
