//! Renders the answer of a blocking query once, and sends it to all clients that wait for it.

use std::sync::Arc;
use std::task::{Context, Waker};

use tribune_api::agent::{Counter, Timer};
use tribune_api::error::Error;
use tribune_api::kv;
use tribune_api::memory::Purpose;
use tribune_api::plan::Query;
use tribune_base::time::{Duration, Instant};
use tribune_core::admission::{Allowance, CostKey};
use tribune_core::{Answer, Input, RenderJob, Rendered, RequestId};

use super::{Checks, Driver};
use crate::disk::storage::Storage;
use crate::disk::wal::Wal;
use crate::handle::{Client, ToAgent};
use crate::net::Net;

impl<W: Wal, S: Storage, C: Checks, N: Net> Driver<W, S, C, N> {
    /// Renders the answer for all clients that wait for it, in a task of the `edge` runtime. The current turn of the
    /// driver has begun at `began`.
    pub(super) fn render(&mut self, began: Instant, job: RenderJob) {
        let clients: Vec<_> = job
            .ids
            .iter()
            .filter_map(|id| self.clients.remove(*id).map(|client| (*id, client)))
            .collect();
        let view = self.handle.shared().view.load_full();
        let (now, handle, messages) = (self.clock.now(), self.handle.clone(), self.messages());
        let jobs = Arc::clone(&self.render_jobs);
        // Each default read at a follower comes here. One key takes less time than the switch to another thread.
        let is_short = matches!((&job.query, &*clients), (Query::Kv(kv::Query::One { .. }), [_]))
            && now.since(began) < OWN_TIME_MAX;
        let mut rendering = Box::pin(async move {
            let (budget, mut at) = (handle.budget(), (view, now));
            let (mut allowance, mut reservation) = (Allowance::new(budget.max()), None);
            let (reads, key) =
                (&handle.shared().edge.http_reads, CostKey::of_query(&job.query, &at.0));
            let (rendered, _permit) = loop {
                let mut turn = None;
                if key.is_some_and(|it| reads.is_costly(it)) {
                    // An old view keeps the rows that are replaced meanwhile.
                    drop(at);
                    turn = reads.permit(key, !allowance.has_waited()).await;
                    at = (handle.shared().view.load_full(), handle.now());
                    if clients.iter().all(|it| it.1.is_closed()) {
                        break (Rendered::Answer(Error::Overloaded.into()), None);
                    }
                }
                let permit = jobs.acquire().await;
                let start = handle.now();
                let rendered =
                    reads.measure(key, || job.run(&at.0, at.1, &allowance.limit(handle.answers())));
                handle.meter().time(Timer::Render, handle.now().since(start));
                if !allowance.must_wait() {
                    break (rendered, Some(permit));
                }
                drop((permit, turn, reservation.take()));
                let granted = match allowance.next_claim(handle.now(), &at.0) {
                    Some((claim, until)) => {
                        budget.reserve_within(claim, until.since(handle.now())).await
                    }
                    None => Err(budget.refuse(Purpose::Answers)),
                };
                match granted {
                    Ok(granted) => reservation = Some(granted),
                    Err(error) => break (Rendered::Answer(error.into()), None),
                }
                at = (handle.shared().view.load_full(), handle.now());
            };
            drop(at);
            handle.meter().count(Counter::FanOut, clients.len() as u64);
            let mut answer = match rendered {
                Rendered::Answer(answer) => answer,
                Rendered::Unchanged(index) => {
                    let _ = messages.send(ToAgent::Unchanged { clients, index });
                    return;
                }
            };
            let _ = messages.send(ToAgent::Report(Input::Rendered(job.ids)));
            // The answer takes over the reservation in which it was built.
            if let Some(_reservation) = reservation {
                budget.hold(&mut answer.response.body, None);
            }
            answer_all(clients, &answer).await;
        });
        let _timers_of_edge = is_short.then(|| self.edge.enter());
        let at_once = &mut Context::from_waker(Waker::noop());
        if !is_short || rendering.as_mut().poll(at_once).is_pending() {
            self.edge.spawn(rendering);
        }
    }
}

/// The driver renders no answer itself after a turn has taken this long, so that large values delay no heartbeat.
const OWN_TIME_MAX: Duration = Duration::from_millis(1);

/// Sends the same answer to all `clients`. There may be thousands, so this yields to other tasks in
/// between. Otherwise the next request would wait until all of these clients have their answer.
async fn answer_all(clients: Vec<(RequestId, Client)>, answer: &Answer) {
    let mut len = 0;
    for (_, client) in clients {
        // This fails if the client has disconnected.
        let _ = client.send(Ok(tribune_core::Reply::Answer(answer.clone())));
        len += answer.response.body.len() + RESPONSE_OVERHEAD_LEN;
        if YIELD_LEN <= len {
            len = 0;
            tokio::task::yield_now().await;
        }
    }
}

/// The number of bytes after which [`answer_all`] yields to other tasks.
const YIELD_LEN: usize = 256 << 10;

/// The cost of a response besides its body, as the number of bytes that could be written in the same
/// time.
const RESPONSE_OVERHEAD_LEN: usize = 8 << 10;

/// The maximum number of answers that are rendered and sent at the same time. Others wait.
pub(super) const JOBS_MAX: usize = 16;

#[tokio::test]
async fn other_tasks_run_while_many_clients_are_answered() {
    let (clients, answers): (Vec<_>, Vec<_>) = (0..1_000)
        .map(|id| {
            let (client, answer) = tokio::sync::oneshot::channel();
            ((RequestId(id), client), answer)
        })
        .unzip();
    let answering = tokio::spawn(async move {
        let response = tribune_api::http::Response::json(200, vec![b'x'; 64 << 10]);
        answer_all(clients, &response.into()).await;
    });
    let mut yields = 0;
    while !answering.is_finished() {
        yields += 1;
        tokio::task::yield_now().await;
    }
    assert!(200 < yields, "other tasks ran only {yields} times");
    for answer in answers {
        let answer = Answer::from(answer.await.unwrap().unwrap());
        assert_eq!(answer.response.status, 200);
    }
}
