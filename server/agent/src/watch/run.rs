//! Repeats the request of a watch until a response contains a change.

use std::time::Duration;

use serde_json::Value;

use super::form;
use super::plan::{Kind, Plan};
use super::progress::{Change, Progress};
use crate::client::follow::BlockingQuery;
use crate::client::hidden::{Hidden, KnownKeys, Listed};
use crate::client::{ApiClient, RequestError};

/// Watches the data of one plan at one agent.
#[derive(Clone, Debug)]
pub struct Watcher {
    api: ApiClient,
    plan: Plan,
    progress: Progress,
    query: BlockingQuery,
    keys: KnownKeys,
    is_forbidden: bool,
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
        let (path, query) = plan.request().unwrap_or_default();
        let query =
            BlockingQuery::new(&api, &path, &Vec::from_iter(query.iter().map(|it| (it.0, &*it.1))));
        Self {
            api,
            plan,
            progress: Progress::default(),
            query,
            keys: KnownKeys::default(),
            is_forbidden: false,
        }
    }

    /// Waits for the next change or failure.
    pub async fn step(&mut self) -> Step {
        let error = loop {
            if let Err(error) = self.plan.request() {
                self.query.retry.wait().await;
                break error;
            }
            let result = self.next_answer().await;
            self.is_forbidden = result.as_ref().is_err_and(RequestError::is_forbidden);
            match result {
                Ok(Some(change)) => return Step::Changed(change),
                Ok(None) => {}
                Err(error) => break error.to_string(),
            }
        };
        self.progress.forget();
        Step::Failed { error, retry: self.query.fail() }
    }

    /// Whether the last step has failed because of the token.
    pub const fn is_forbidden(&self) -> bool {
        self.is_forbidden
    }

    /// Formats a failure of [`step`](Self::step) as one line.
    pub fn describe_failure(&self, error: &str, retry: Duration) -> String {
        let kind = self.plan.type_name();
        let retry = tribune_base::duration::format(retry);
        format!("Watch errored: type={kind} error={error:?} retry={retry}")
    }

    /// Returns the next answer, if it is a change.
    async fn next_answer(&mut self) -> Result<Option<Change>, RequestError> {
        let (kind, known) = (&self.plan.kind, self.query.index);
        let reply = self.query.next().await?;
        if let Some(listed) = listed(kind) {
            self.api.refuse_hidden(&reply, listed).await?;
        }
        let (index, may_hide) =
            (reply.index.unwrap_or(0), self.api.hidden_in(&reply) != Hidden::No);
        // Only requests for keys return 404. It means that no key matches.
        let value =
            form::shape(kind, if reply.status == 404 { Value::Null } else { reply.json()? });
        if let Kind::KeyPrefix(_) = kind {
            let keys = value.as_array().into_iter().flatten().filter_map(|it| it["Key"].as_str());
            self.keys.replace(&self.api, keys.map(str::to_owned).collect(), may_hide).await?;
        }
        if known == 0 || !matches!(kind, Kind::Event(_)) {
            return Ok(self.progress.answered(index, value));
        }
        Ok((known != self.query.index)
            .then(|| self.progress.answered(index, form::events_after(known, value)))
            .flatten())
    }
}

/// The list that must not be empty only because of access rules. A single key is refused instead, and the events and
/// failing checks that a token sees are often none.
fn listed(kind: &Kind) -> Option<Listed<'_>> {
    match kind {
        Kind::KeyPrefix(prefix) => Some(Listed::Keys(prefix)),
        Kind::Service { service, .. } | Kind::ServiceChecks(service) => {
            Some(Listed::Service(service))
        }
        Kind::Services => Some(Listed::Services),
        Kind::Nodes => Some(Listed::Nodes),
        Kind::Key(_) | Kind::StateChecks(_) | Kind::Event(_) => None,
    }
}

const TOKEN: &str = "X-Consul-Token";
