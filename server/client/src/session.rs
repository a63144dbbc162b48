//! A session that exists while a command runs.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tribune_base::duration;

use super::{ApiClient, Reply, RequestError};

/// The settings of a new session.
#[derive(Debug)]
pub struct Settings {
    pub name: String,
    pub ttl: Duration,
    pub lock_delay: Duration,
    pub deletes_keys: bool,
}

/// A session that depends on no health check, so that its client knows how long it lasts at least.
#[derive(Debug)]
pub struct Session {
    pub id: String,
    pub api: ApiClient,
    ttl: Duration,
    /// When the last successful renewal was sent.
    renewed: Cell<Instant>,
}

#[derive(Deserialize)]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

impl Session {
    pub async fn create(api: &ApiClient, settings: &Settings) -> Result<Self, RequestError> {
        Self::create_on(api, settings, None).await
    }

    /// Like [`create`](Self::create). The session belongs to `node` instead of the agent's node.
    pub async fn create_on(
        api: &ApiClient,
        settings: &Settings,
        node: Option<&str>,
    ) -> Result<Self, RequestError> {
        let mut body = json!({
            "Name": settings.name,
            "TTL": duration::format(settings.ttl),
            "TTLPrecision": "exact",
            "LockDelay": duration::format(settings.lock_delay),
            "Behavior": if settings.deletes_keys { "delete" } else { "release" },
            "NodeChecks": [],
        });
        if let Some(node) = node {
            body["Node"] = json!(node);
        } else if api.shared.iter().any(|it| it.0 == "dc") {
            // Another datacenter does not know the node of this agent, so the session belongs to a server there.
            let servers =
                api.request(&Method::GET, "/v1/catalog/service/consul", &[], Bytes::new());
            body["Node"] = servers.await?.json::<Value>()?[0]["Node"].clone();
        }
        let renewed = Cell::new(Instant::now());
        let reply = api.request_throttled(
            &Method::PUT,
            "/v1/session/create",
            &[],
            body.to_string().into(),
            settings.ttl / 3,
        );
        let Created { id } = reply.await?.json()?;
        Ok(Self { id, api: api.clone(), ttl: settings.ttl, renewed })
    }

    /// Renews the session. Returns the reason as soon as it has ended, or may have. Cancel safe.
    pub async fn keep_alive(&self) -> &'static str {
        loop {
            let (renewed, interval) = (self.renewed.get(), self.ttl / 3);
            sleep_until(renewed + interval).await;
            match timeout_at(renewed + self.ttl, self.renew()).await {
                Ok(true) => {}
                Ok(false) => return "the session has ended",
                Err(_) => return "the session could not be renewed within its TTL",
            }
        }
    }

    /// Whether the TTL since the last renewal has not passed.
    pub fn is_current(&self) -> bool {
        self.renewed.get().elapsed() < self.ttl
    }

    /// Whether [`keep_alive`](Self::keep_alive) is waiting for a renewal.
    pub fn is_renewal_due(&self) -> bool {
        self.ttl / 3 <= self.renewed.get().elapsed()
    }

    pub async fn destroy(&self) -> Result<(), RequestError> {
        self.put("destroy").await?.ok().map(drop)
    }

    /// Repeats a renewal until the servers answer. Returns whether the session exists.
    pub async fn renew(&self) -> bool {
        loop {
            let sent = Instant::now();
            match timeout(self.ttl / 3, self.put("renew")).await {
                Ok(Ok(Reply { status: 200, .. })) => {
                    self.renewed.set(sent);
                    return true;
                }
                Ok(Ok(Reply { status: 404, .. })) => return false,
                // A longer pause would leave too few attempts within the TTL.
                Ok(_) | Err(_) => {
                    sleep(self.api.retry_after().clamp(self.ttl / 30, self.ttl / 5)).await;
                }
            }
        }
    }

    async fn put(&self, verb: &str) -> Result<Reply, RequestError> {
        let path = format!("/v1/session/{verb}/{}", self.id);
        self.api.request(&Method::PUT, &path, &[], Bytes::new()).await
    }
}
