//! Clients whose `?acquire&wait` queues for a lock, where the original makes a single attempt.

use tribune_base::time::{Duration, Instant};

use super::Severity::Notice;
use super::{Finding, Journal, NAMES_MAX};
use crate::plan::Context;
use crate::traffic::RequestInfo;

impl Journal {
    /// This server has answered a request that [queues by `wait`](crate::kv::queues_by_wait).
    #[doc(hidden)]
    pub fn on_lock_wait(&mut self, now: Instant, request: &RequestInfo<'_>) {
        let client = request.caller_text();
        self.lock_waiters.retain(|it| it.1 != client);
        if self.lock_waiters.len() == NAMES_MAX {
            self.lock_waiters.pop_front();
        }
        self.lock_waiters.push_back((now, client));
    }

    /// The finding about the most recent of those clients.
    #[doc(hidden)]
    pub fn lock_waits(&self, now: Instant, context: &Context) -> Option<Finding> {
        let mut clients = Vec::new();
        for (at, client) in &self.lock_waiters {
            if now.since(*at) <= AGE_MAX {
                clients.push(format!("({client})"));
            }
        }
        if clients.is_empty() || context.acquire_ignores_wait {
            return None;
        }
        clients.sort_unstable();
        let (node, clients) = (&context.node, clients.join(", "));
        let problem = format!(
            "At {node}, a request with ?acquire and ?wait queues for a held lock, where Consul answers false at once. \
             So a job that the loser should skip can run twice. These clients have sent one in the last day: {clients}."
        );
        let advice = "If a client means to wait, give it ?queue instead. Then turn on acquire_ignores_wait on all \
                      servers, and reload them.";
        Some(Notice.finding("acquire_waits", node, problem, advice))
    }
}

/// A job may take its lock only once a day.
const AGE_MAX: Duration = Duration::from_hours(24);

#[test]
fn the_notice_names_the_last_clients_of_a_day_once_each_until_wait_is_ignored() {
    use crate::traffic::{Origin, Protocol};

    let (mut journal, context) = (Journal::default(), Context::new("dc1", "n1"));
    assert_eq!(journal.lock_waits(Instant::START, &context), None);
    for n in (1..=9).chain([9; 20]) {
        let request = RequestInfo {
            origin: Origin::ClientAgent("c1"),
            protocol: Protocol::Http,
            address: Some([10, 0, 0, n].into()),
            token: None,
            accessor: None,
            program: "cron",
            targets: &[],
        };
        journal.on_lock_wait(Instant::START, &request);
    }
    let end = Instant::START + AGE_MAX;
    let problem = journal.lock_waits(end, &context).unwrap().problem;
    assert!(problem.contains("day: (10.0.0.2, HTTP, at c1, cron), (10.0.0.3, "), "{problem}");
    assert_eq!(problem.matches("at c1").count(), NAMES_MAX);
    assert_eq!(journal.lock_waits(end + Duration::from_secs(1), &context), None);
    assert_eq!(journal.lock_waits(end, &Context { acquire_ignores_wait: true, ..context }), None);
}
