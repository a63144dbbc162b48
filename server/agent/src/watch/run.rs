//! Repeats the request of a watch until a response contains a change.

use std::time::Duration;

use bytes::Bytes;
use hyper::Method;
use serde_json::Value;
use tokio::time::sleep;

use super::form;
use super::plan::{Kind, Plan};
use super::progress::{Change, Progress};
use crate::client::{ApiClient, Reply};

/// Watches the data of one plan at one agent.
#[derive(Clone, Debug)]
pub struct Watcher {
    api: ApiClient,
    plan: Plan,
    progress: Progress,
    /// The pause before the next request.
    pause: Duration,
}

/// The result of waiting for a change.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// The data has changed.
    Changed(Change),
    /// The request failed. The next step starts with a pause.
    Failed {
        /// The cause of the failure.
        error: String,
        /// The length of the pause.
        retry: Duration,
    },
}

impl Watcher {
    /// Creates a watch that sends its requests with `api`. If the plan has a token, it replaces the one of
    /// `api`.
    pub fn new(mut api: ApiClient, plan: Plan) -> Self {
        if !plan.token.is_empty() {
            api.headers.retain(|it| it.0 != TOKEN);
            api.headers.push((TOKEN, plan.token.clone()));
        }
        Self { api, plan, progress: Progress::default(), pause: Duration::ZERO }
    }

    /// Waits for the next change or failure.
    pub async fn step(&mut self) -> Step {
        sleep(std::mem::take(&mut self.pause)).await;
        loop {
            match self.request().await {
                Ok((index, value)) => {
                    if let Some(change) = self.progress.answered(index, value) {
                        return Step::Changed(change);
                    }
                }
                Err(error) => {
                    self.pause = self.progress.failed();
                    return Step::Failed { error, retry: self.pause };
                }
            }
        }
    }

    /// Formats a failure of [`step`](Self::step) as one line.
    pub fn describe_failure(&self, error: &str, retry: Duration) -> String {
        let kind = self.plan.type_name();
        let retry = tribune_base::duration::format(retry);
        format!("Watch errored: type={kind} error={error:?} retry={retry}")
    }

    /// Requests the value after the last known index, or the current value if none is known.
    async fn request(&self) -> Result<(u64, Value), String> {
        let (path, query) = self.plan.request()?;
        let known = self.progress.index();
        let index = known.map(|it| it.to_string());
        let mut query: Vec<_> = query.iter().map(|(name, it)| (*name, it.as_str())).collect();
        query.extend(index.iter().map(|it| ("index", it.as_str())));
        let reply = self.api.request(&Method::GET, &path, &query, Bytes::new()).await;
        let reply = reply.map_err(|error| error.to_string())?;
        let index = reply.index.unwrap_or(0);
        let value = form::shape(&self.plan.kind, self.value(reply)?);
        Ok(match (&self.plan.kind, known) {
            (Kind::Event(_), Some(known)) => (index, form::events_after(known, value)),
            _ => (index, value),
        })
    }

    fn value(&self, reply: Reply) -> Result<Value, String> {
        // Only requests for keys return 404. It means that no key matches.
        if reply.status == 404 && matches!(self.plan.kind, Kind::Key(_) | Kind::KeyPrefix(_)) {
            return Ok(Value::Null);
        }
        reply.json().map_err(|error| error.to_string())
    }
}

const TOKEN: &str = "X-Consul-Token";
