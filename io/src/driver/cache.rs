//! Writes the [saved cache](saved_cache) of a client agent, on other threads.

use std::io;

use tokio::task::JoinHandle;
use tokio::time::timeout;
use tracing::warn;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::saved_cache::{self, CacheJob};
use tribune_core::start::RestoredAnswers;

use super::{Checks, Driver};
use crate::disk::storage::Storage;
use crate::disk::wal::Wal;
use crate::handle::ToAgent;
use crate::net::Net;

impl<W: Wal, S: Storage, C: Checks, N: Net> Driver<W, S, C, N> {
    /// Gives the edge the last answers of the saved cache, and makes it report their changes.
    pub(crate) fn restore_answers(&self, answers: RestoredAnswers) {
        let (view, now) = (self.agent.view(), self.clock.now());
        let messages = self.messages();
        let on_change = move |it| _ = messages.send(ToAgent::Report(Input::AnswersChanged(it)));
        let edge = &self.handle.shared().edge;
        edge.restore_answers(answers.age_max, answers.all, &view, now, on_change);
    }

    pub(super) fn save_cache(&mut self, job: CacheJob) {
        self.saving_cache = Some(self.spawn_save(job));
    }

    /// Saves the cache of an agent that has stopped.
    pub(super) async fn save_last_cache(&mut self) {
        let saved = async {
            if let Some(task) = self.saving_cache.take() {
                _ = task.await;
            }
            if let Some(job) = self.last_cache.take() {
                _ = self.spawn_save(*job).await;
            }
        };
        if timeout(LAST_SAVE_MAX, saved).await.is_err() {
            warn!("the disk is too slow, so the agent stops without saving its cache");
        }
    }

    fn spawn_save(&self, job: CacheJob) -> JoinHandle<()> {
        let (storage, agent, messages) =
            (self.storage.clone(), self.handle.clone(), self.messages());
        self.edge.spawn(async move {
            let must_go = job.has_revocation;
            let write = move |file: &mut dyn io::Write| {
                job.write(agent.shared().edge.save_answers(&agent.view(), agent.now()), file)
            };
            let result = storage.save_with(saved_cache::PATH, write, must_go).await;
            let result = result.map_err(|it| it.to_string());
            _ = messages.send(ToAgent::Report(Input::CacheSaved(result)));
        })
    }
}

const LAST_SAVE_MAX: Duration = Duration::from_secs(5);
