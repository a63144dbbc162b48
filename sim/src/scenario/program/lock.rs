//! Programs that contend for a lock, with the requests and the patience of `tribune elect`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tribune_base::duration;
use tribune_base::time::Duration;
use tribune_io::net::Net;

use super::{BLOCK_MAX, Program, Programs, RETRY_PAUSE, successful};
use crate::scenario::report::{Kind, Sample};
use crate::scenario::workload::Action;

/// The programs that believe to hold a key, in any datacenter.
#[derive(Debug, Default)]
pub(super) struct Lock {
    /// Pairs of client and machine.
    holders: BTreeSet<(usize, usize)>,
    /// The last fencing token of each datacenter.
    tokens: BTreeMap<usize, u64>,
    pub(super) samples: Vec<Sample>,
}

/// The program holds its lock until this is dropped, also by a loss of power.
struct Held<'a, N: Net>(&'a Program<N>, &'a str);

impl<N: Net> Programs<N> {
    /// Returns a machine on which this client holds its lock.
    pub fn holder(&self, client: usize) -> Option<usize> {
        let Action::Lock { key, .. } = &self.scenario.workload.clients[client].action else {
            return None;
        };
        self.locks.borrow().get(key)?.holders.iter().find(|it| it.0 == client).map(|it| it.1)
    }
}

impl<N: Net> Program<N> {
    pub(super) async fn contend(&self, key: &str, ttl: Duration, delay: Duration) {
        self.set_holding(key, false);
        loop {
            let created = Instant::now();
            match self.create_session(ttl, delay).await {
                Ok(session) => {
                    tokio::select! {
                        biased;
                        () = self.keep_alive(&session, created, ttl) => {}
                        () = self.hold(key, &session) => {}
                    }
                    let path = format!("/v1/session/destroy/{session}?");
                    _ = self.call(&path, Some(String::new()), ANSWER_MAX).await;
                }
                Err(error) => self.record(self.all.now(), vec![(Kind::Failed, error)]),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn create_session(&self, ttl: Duration, delay: Duration) -> Result<String, String> {
        let [ttl, delay] = [ttl, delay].map(duration::format);
        let mut body =
            json!({ "TTL": ttl, "TTLPrecision": "exact", "LockDelay": delay, "NodeChecks": [] });
        if self.client.datacenter.is_some() {
            let topology = &self.all.scenario.topology;
            body["Node"] =
                json!(topology.servers(self.datacenter).next().map(|it| topology.name(it)));
        }
        let response = self.call("/v1/session/create?", Some(body.to_string()), ANSWER_MAX).await;
        let (answer, _) = successful(response?)?;
        self.record(self.all.now(), Vec::new());
        let created: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        Ok(created["ID"].as_str().unwrap_or_default().to_owned())
    }

    /// Renews a session. Returns when it has ended, or may have.
    async fn keep_alive(&self, session: &str, mut renewed: Instant, ttl: Duration) {
        let path = format!("/v1/session/renew/{session}?");
        let mut next = renewed + ttl / 3;
        loop {
            let attempt = async {
                sleep_until(next).await;
                (Instant::now(), self.call(&path, Some(String::new()), ttl / 3).await)
            };
            let Ok((sent, response)) = timeout_at(renewed + ttl, attempt).await else { return };
            match response.map(|it| it.0.status) {
                Ok(200) => (renewed, next) = (sent, sent + ttl / 3),
                Ok(404) => return,
                Ok(_) | Err(_) => next = Instant::now() + ttl / 30,
            }
        }
    }

    /// Waits for the lock, and returns when it is lost.
    async fn hold(&self, key: &str, session: &str) {
        let token = self.acquire(key, session).await;
        self.check_token(key, token);
        self.set_holding(key, true);
        let _held = Held(self, key);
        let mut index = 0;
        loop {
            let path = format!("/v1/kv/{key}?index={index}&wait={}s", BLOCK_MAX.as_secs());
            match self.call(&path, None, BLOCK_MAX + ANSWER_MAX).await {
                Ok((answer, _)) if answer.status < 500 => {
                    let rows: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
                    if rows[0]["Session"] != session {
                        return;
                    }
                    index = answer.index.unwrap_or_default();
                }
                Ok(_) | Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Returns the fencing token.
    async fn acquire(&self, key: &str, session: &str) -> u64 {
        let path = format!("/v1/kv/{key}?acquire={session}&queue={}s", BLOCK_MAX.as_secs());
        loop {
            let response = self.call(&path, Some(String::new()), BLOCK_MAX + ANSWER_MAX).await;
            match response {
                Ok((answer, headers)) if answer.body.trim_ascii() == b"true" => {
                    let token = headers.get("x-fencing-token");
                    return token.and_then(|it| it.to_str().ok()?.parse().ok()).unwrap_or_default();
                }
                Ok(refused) if refused.0.status == 403 => {
                    let error = successful(refused).err().unwrap_or_default();
                    self.record(self.all.now(), vec![(Kind::Failed, error)]);
                }
                Ok(_) | Err(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn check_token(&self, key: &str, token: u64) {
        let mut locks = self.all.locks.borrow_mut();
        let before = locks.entry(key.to_owned()).or_default().tokens.insert(self.datacenter, token);
        self.all.verdicts.check("LK-4", before < Some(token), || {
            format!("{} has got the token {token} for {key}, after {before:?}", self.client.name)
        });
    }

    fn set_holding(&self, key: &str, holds: bool) {
        let (now, own) = (self.all.now(), (self.number, self.machine));
        self.record(now, Vec::from_iter(holds.then(|| (Kind::Holds, String::new()))));
        let mut locks = self.all.locks.borrow_mut();
        let lock = locks.entry(key.to_owned()).or_default();
        lock.holders.retain(|it| *it != own);
        lock.holders.extend(holds.then_some(own));
        let machines = lock.holders.iter().map(|it| it.1).collect();
        let seen = match lock.holders.len() {
            0 => vec![(Kind::NoHolder, String::new())],
            1 => Vec::new(),
            _ => vec![(Kind::TwoHolders, self.all.scenario.topology.list(&machines))],
        };
        lock.samples.push(Sample { at: now, took: Duration::ZERO, seen });
    }
}

impl<N: Net> Drop for Held<'_, N> {
    fn drop(&mut self) {
        self.0.set_holding(self.1, false);
    }
}

const ANSWER_MAX: Duration = Duration::from_secs(10);
