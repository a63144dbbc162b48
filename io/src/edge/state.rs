//! What the edge keeps between requests.

use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use tokio::sync::Semaphore;
use tribune_acl::Permissions;
use tribune_api::agent::XdsList;
use tribune_api::cached::{Key, Retraction};
use tribune_api::http::Response;
use tribune_api::traffic::Traffic;
use tribune_base::time::{Duration, Instant};
use tribune_core::admission::{HeldLists, SpareRequests, abandoned_len_max};
use tribune_core::saved_cache::AnswerKey;
use tribune_core::saved_cache::{CacheChange, SavedAnswer};
use tribune_core::{Pieces, View};

use super::cache::AnswerCache;
use super::dns::settings::Settings;
use super::fallback::{ChangeListener, Fallback};
use super::login::verifier::Verifier;
use super::shared_surveys::SharedSurveys;
use crate::admission::{BlockingShare, CostlyReads, MemoryBudget};
use crate::affinity::AgentThread;
use crate::backup::downloads::Downloads;
use crate::clock::Clock;
use crate::entropy;
use crate::http_server::Gzip;

#[derive(Debug)]
pub(crate) struct EdgeState {
    pub(crate) answers: AnswerCache,
    /// The last answers of the servers, for an outage.
    pub(super) http_fallback: Arc<Fallback<Key>>,
    pub(super) dns_fallback: Arc<Fallback<AnswerKey>>,
    pub(crate) http_reads: CostlyReads,
    pub(super) dns_reads: CostlyReads,
    pub(super) downloads: Downloads,
    /// A restore holds its thread as long as its client takes to send the backup.
    pub(super) restores: BlockingShare,
    pub(super) host_descriptions: BlockingShare,
    pub(crate) key_changes: BlockingShare,
    pub(super) gzip: Arc<Gzip>,
    pub(super) spare_requests: Mutex<SpareRequests>,
    /// A permit for each byte that writes without a client may take.
    pub(super) abandoned_writes: Arc<Semaphore>,
    /// The long answers that other agents are fetching.
    pub(super) lists: Mutex<HeldLists<HeldAnswer>>,
    pub(super) logins: Verifier,
    pub(super) traffic: Mutex<Traffic>,
    pub(super) surveys: SharedSurveys,
    /// The DNS settings of the agent, from the start of its driver on.
    pub(super) dns: OnceLock<Settings>,
    /// Empty at a server, whose thread runs Raft.
    pub(crate) agent_thread: OnceLock<Arc<AgentThread>>,
    /// Empty unless the agent serves xDS.
    pub(super) xds: OnceLock<Weak<dyn XdsStatus>>,
}

/// What follows the first piece of a long answer.
#[derive(Clone, Debug)]
pub(super) enum HeldAnswer {
    List(Pieces),
    /// The whole body. Its cursors are offsets.
    Body(Bytes),
}

/// Answers `/v1/agent/xds`.
pub(super) trait XdsStatus: Send + Sync {
    fn list(&self, list: XdsList, permissions: &Permissions, pretty: bool) -> Response;
}

impl EdgeState {
    pub(crate) fn new(clock: Clock, budget: &MemoryBudget) -> Self {
        Self {
            answers: AnswerCache::default(),
            http_fallback: Fallback::new(clock, budget.clone()),
            // No flood of HTTP requests may displace these.
            dns_fallback: Fallback::new(clock, MemoryBudget::default()),
            http_reads: CostlyReads::default(),
            dns_reads: CostlyReads::default(),
            downloads: Downloads::default(),
            restores: BlockingShare::new(2),
            host_descriptions: BlockingShare::new(1),
            key_changes: BlockingShare::new(1),
            gzip: Gzip::new(budget.clone()),
            spare_requests: Mutex::default(),
            abandoned_writes: Semaphore::new(abandoned_len_max(budget.max())).into(),
            lists: Mutex::default(),
            logins: Verifier::default(),
            traffic: Mutex::new(Traffic::new(u64::from_le_bytes(entropy::secret()))),
            surveys: SharedSurveys::default(),
            dns: OnceLock::new(),
            agent_thread: OnceLock::new(),
            xds: OnceLock::new(),
        }
    }

    /// Adds the last answers for DNS of an earlier run, and reports later changes.
    pub(crate) fn restore_answers(
        &self,
        age_max: Duration,
        answers: Vec<SavedAnswer>,
        view: &View,
        now: Instant,
        on_change: impl Fn(CacheChange) + Send + Sync + 'static,
    ) {
        self.dns_fallback.change(|it| it.restore(age_max, answers, view, now));
        _ = self.dns_fallback.on_change.set(ChangeListener(Box::new(on_change)));
    }

    /// The last answers for DNS that are to be saved.
    pub(crate) fn save_answers(&self, view: &View, now: Instant) -> Vec<SavedAnswer> {
        self.dns_fallback.store().save(view, now)
    }

    /// Drops answers that are wrong. Those of an unknown token are wrong in DNS too.
    pub(crate) fn retract(&self, retraction: &Retraction) {
        self.http_fallback.change(|it| it.retract(retraction));
        if retraction.is_of_token() {
            self.dns_fallback.change(|it| it.forget(retraction.token()));
        }
    }
}
