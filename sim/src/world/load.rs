//! The clients of a plan with a small memory budget. They ask for long answers and read them slowly, or live on stored
//! answers. They change nothing, so the oracles of the state need not know them.

use bytes::Bytes;
use tribune_api::http::{Method, Request};
use tribune_base::time::Duration;

use super::host::Sender;
use super::{Event, Subject, World};
use crate::plan::BEGIN;

impl World {
    pub(super) fn schedule_load(&mut self) {
        if self.plan.setup.budget.is_none() {
            return;
        }
        for serial in 0..REQUESTS {
            let delay = self.choice(Subject::Load, 0, serial).up_to(self.plan.heal_at.since(BEGIN));
            self.heap.push(BEGIN + delay, Event::Load { serial });
        }
    }

    /// Sends one request to the last client agent, or to the first server.
    pub(super) fn send_load(&mut self, serial: u64) {
        let mut choice = self.choice(Subject::Load, 1, serial);
        let n = if choice.permille(700) { self.plan.servers + self.plan.agents - 1 } else { 0 };
        let padding = "x".repeat(3_000);
        let (method, path, query, body) = match choice.below(8) {
            0..=2 => (Method::Get, "/v1/openapi", "", Bytes::new()),
            3 | 4 => (Method::Get, "/v1/catalog/nodes", "cached", Bytes::new()),
            // So long a target needs memory for its parsing.
            5 | 6 => (Method::Get, "/v1/agent/version", &*padding, Bytes::new()),
            _ => (Method::Put, "/v1/txn", "", failing_transaction()),
        };
        let seconds = [0, 2, 4, 30][choice.below(4) as usize];
        let sender = Sender::Load { reads_for: Duration::from_secs(seconds) };
        if self.hosts[n].is_running() {
            let request = Request::new(method, path, query, body).to_owned("");
            self.step(n, |world| world.serve_operator(n, sender, request));
        }
    }
}

/// A write whose errors are longer than a connection covers.
fn failing_transaction() -> Bytes {
    let key = "k".repeat(400);
    let check = format!(r#",{{"KV":{{"Verb":"check-index","Key":"{key}","Index":1}}}}"#);
    format!(r#"[{{"KV":{{"Verb":"delete","Key":"{key}"}}}}{}]"#, check.repeat(40)).into()
}

const REQUESTS: u64 = 60;
