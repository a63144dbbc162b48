//! A client that waits for the lock, works, and releases the lock or dies.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tribune_base::rng::Rng;
use tribune_tests::agent::{Caller, Response};
use tribune_tests::client::Client;

use super::Turn;
use crate::Clock;

/// A client that changes its agent after each failure. Its methods return `None` when its session has ended, or
/// the test.
pub(super) struct Contender<'a> {
    id: usize,
    rng: Rng,
    agents: &'a [Caller],
    clock: Clock,
    stop: &'a AtomicBool,
    failure_count: usize,
    /// When the client sent the last renewal that succeeded.
    renewed: Duration,
    turns: Vec<Turn>,
}

impl<'a> Contender<'a> {
    pub(super) fn new(
        id: usize,
        seed: u64,
        agents: &'a [Caller],
        clock: Clock,
        stop: &'a AtomicBool,
    ) -> Self {
        let rng = Rng::stream(seed, &format!("contender {id}"));
        Self {
            id,
            rng,
            agents,
            clock,
            stop,
            failure_count: 0,
            renewed: Duration::ZERO,
            turns: Vec::new(),
        }
    }

    /// Takes turns until the test ends.
    pub(super) fn run(mut self) -> Vec<Turn> {
        while let Some(session) = self.create_session() {
            self.take_turn(&session);
        }
        self.turns
    }

    /// Each turn has its own session, so that a delayed request cannot release the lock of a later turn.
    fn create_session(&mut self) -> Option<String> {
        let (ttl, delay) = (format!("{TTL:?}"), format!("{LOCK_DELAY:?}"));
        let body =
            json!({ "TTL": ttl, "TTLPrecision": "exact", "LockDelay": delay, "NodeChecks": [] });
        self.renewed = self.clock.now();
        let (_, response) = self.put("/v1/session/create", &body.to_string())?;
        let created: Value = serde_json::from_slice(&response.body).unwrap();
        Some(created["ID"].as_str().unwrap().to_owned())
    }

    fn take_turn(&mut self, session: &str) -> Option<()> {
        let (asked, token) = self.acquire(session)?;
        let (start, expiry) = (self.clock.now(), self.renewed + TTL);
        // The session may have ended while the response was on its way.
        (start < expiry).then_some(())?;
        thread::sleep(WORK_MIN + self.rng.up_to(WORK_MIN));
        let (is_silent, is_destroyed) = (self.rng.chance(1, 1_000), self.rng.chance(1, 100));
        let died = is_silent || is_destroyed;
        let end = if is_silent { expiry } else { self.clock.now().min(expiry) };
        let end = if died { end + LOCK_DELAY } else { end };
        self.turns.push(Turn { client: self.id, token, asked, start, end, died });
        if !died {
            self.put(&format!("/v1/kv/lock?release={session}"), "")?;
        }
        if !is_silent {
            self.put(&format!("/v1/session/destroy/{session}"), "")?;
        }
        Some(())
    }

    /// Waits for the lock. Returns the time of the last request, and the fencing token.
    fn acquire(&mut self, session: &str) -> Option<(Duration, u64)> {
        let path = format!("/v1/kv/lock?acquire={session}&queue=5m");
        loop {
            let (mut client, asked, failures) =
                (self.client(), self.clock.now(), self.failure_count);
            let is_sent = client.send("PUT", &path, b"").is_ok();
            // The renewals also show whether the server still works.
            while is_sent
                && failures == self.failure_count
                && !client.has_response(RENEWAL_INTERVAL)
            {
                self.renew(session)?;
            }
            if failures != self.failure_count {
                continue;
            }
            if let Some(token) =
                client.receive().ok().as_ref().and_then(|it| it.header("x-fencing-token"))
            {
                return Some((asked, token.parse().unwrap()));
            }
            self.failure_count += 1;
            self.renew(session)?;
        }
    }

    fn renew(&mut self, session: &str) -> Option<()> {
        let (sent, response) = self.put(&format!("/v1/session/renew/{session}"), "")?;
        if response.status == 404 {
            assert!(
                self.renewed + TTL <= self.clock.now(),
                "session {session} ended before its TTL"
            );
            return None;
        }
        self.renewed = sent;
        Some(())
    }

    /// Repeats a request until a server executes it. Returns the time of the last attempt, and the response.
    fn put(&mut self, path: &str, body: &str) -> Option<(Duration, Response)> {
        while !self.stop.load(Ordering::Relaxed) {
            let sent = self.clock.now();
            match self.client().call("PUT", path, body.as_bytes()) {
                Ok(response) if [200, 404].contains(&response.status) => {
                    return Some((sent, response));
                }
                Ok(_) | Err(_) => self.failure_count += 1,
            }
            thread::sleep(RETRY);
        }
        None
    }

    fn client(&self) -> Client {
        let agent = self.id + self.turns.len() + self.failure_count;
        Client::of(&self.agents[agent % self.agents.len()], TIMEOUT)
    }
}

const TTL: Duration = Duration::from_secs(10);
const LOCK_DELAY: Duration = Duration::from_secs(2);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);

/// How long a client holds the lock: up to twice as long.
const WORK_MIN: Duration = Duration::from_millis(60);
