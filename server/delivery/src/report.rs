//! Who runs which version: each instance holds a key with its report, and a session deletes that key.
//!
//! The report of a killed instance expires after 15 seconds, and the leader may take two more to delete it.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};
use tribune_api::delivery::reports_of;
use tribune_base::duration;
use tribune_client::retry::Retry;
use tribune_client::session::{self, Session};
use tribune_client::{ApiClient, Reply};

pub use crate::feed::read::Failure;
pub use crate::instances::{Instance, Reports, instances, leader, resume};
use crate::log::Level;
pub use crate::progress::State;
use crate::source::What;

/// What an instance says about itself.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Report {
    /// The index of the keys that it has last applied, or 0.
    pub index: u64,
    /// Their digest, or an empty text.
    pub version: String,
    /// How far it has come with the newest keys that it knows.
    #[serde(flatten)]
    pub state: State,
    /// The digest of those.
    pub(crate) seen: String,
    /// Whether it has begun to use those.
    #[serde(default)]
    pub(crate) has_started: bool,
    /// How many processes with its id have failed or were killed with those keys, one after the other. The [`Reporter`]
    /// fills this in.
    #[serde(default)]
    pub(crate) crashes: u8,
    /// Whether it was told to stop. Only its last report says so.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_stopped: bool,
    /// The keys and prefixes that it reads in its own datacenter.
    pub(crate) reads: Vec<What>,
}

/// Where an instance reports.
#[derive(Clone, Debug)]
pub(crate) struct Address {
    pub(crate) name: String,
    pub(crate) id: String,
}

/// The newest report, with the client that sends it.
pub(crate) type Outbox = Option<(ApiClient, Report)>;

/// Holds the key of this instance.
#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) address: Address,
    key: String,
    session: Option<Session>,
    /// `None` while the session may have ended.
    pub(crate) session_id: watch::Sender<Option<String>>,
    predecessor: Predecessor,
    /// From then on, its crash is forgotten.
    forgets_at: Instant,
}

/// The last process with the same id. It leaves its report only if it fails or is killed.
#[derive(Debug)]
enum Predecessor {
    Unread,
    None,
    Crashed(Report),
}

impl Reporter {
    pub(crate) fn new(address: &Address) -> Self {
        let key = reports_of(&address.name) + &address.id;
        Self {
            address: address.clone(),
            key,
            session: None,
            session_id: watch::Sender::new(None),
            predecessor: Predecessor::Unread,
            forgets_at: Instant::now() + FAILURE_TTL,
        }
    }

    /// Writes each new report, and the last one again after the session was lost. `stored` gets the result of each attempt.
    /// Cancel safe.
    pub(crate) async fn run(
        &mut self,
        mut outbox: watch::Receiver<Outbox>,
        stored: watch::Sender<Option<Report>>,
    ) -> ! {
        let (mut logged, mut retry) = (String::new(), Retry::default());
        loop {
            retry.wait().await;
            let newest = outbox.borrow_and_update().clone();
            if let Some((api, report)) = newest {
                let written = timeout(TTL, self.write(api.clone(), &report)).await;
                let written = written.unwrap_or_else(|_| Err("no answer".to_owned()));
                stored.send_replace(written.is_ok().then_some(report));
                if let Err(error) = written {
                    if std::mem::replace(&mut logged, error.clone()) != error {
                        Level::Warn.log(format!("cannot report to {}: {error}", self.key));
                    }
                    // A session that still exists is kept, because it may hold the key.
                    if let Some(session) = &self.session
                        && timeout(TTL, session.renew()).await == Ok(false)
                    {
                        self.session = None;
                    }
                    retry.fail(&api);
                    continue;
                }
                logged.clear();
            }
            let lost = async {
                match &self.session {
                    Some(session) => session.keep_alive().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Ok(()) = outbox.changed() => {}
                () = sleep_until(self.forgets_at), if matches!(self.predecessor, Predecessor::Crashed(_)) => {
                    self.predecessor = Predecessor::None;
                }
                _ = lost => {
                    self.session_id.send_replace(None);
                    if let Some(session) = &self.session && !session.renew().await {
                        self.session = None;
                    }
                }
            }
        }
    }

    /// The text of a report, with the crashes that its key has shown.
    async fn body(&mut self, api: &ApiClient, report: &Report) -> Result<String, String> {
        if let Predecessor::Unread = self.predecessor {
            let left = api.read_key(&self.key).await.map_err(|it| it.to_string())?;
            let left = left.and_then(|it| serde_json::from_slice(&it.value()).ok());
            self.predecessor = left.map_or(Predecessor::None, Predecessor::Crashed);
        }
        let mut report = report.clone();
        if let Predecessor::Crashed(left) = &self.predecessor
            && left.seen == report.seen
        {
            report.crashes = left.crashes.saturating_add(1);
        }
        serde_json::to_string(&report).map_err(|it| it.to_string())
    }

    async fn write(&mut self, api: ApiClient, report: &Report) -> Result<(), String> {
        let body = self.body(&api, report).await?;
        let name = format!("Report {}", self.key);
        let settings =
            session::Settings { name, ttl: TTL, lock_delay: Duration::ZERO, deletes_keys: true };
        let session = match &mut self.session {
            Some(session) => session,
            none => {
                none.insert(Session::create(&api, &settings).await.map_err(|it| it.to_string())?)
            }
        };
        session.api = api;
        self.session_id.send_if_modified(|it| it.replace(session.id.clone()) != *it);
        let reply = session.api.put_key(&self.key, &[("acquire", &session.id)], body).await;
        let is_held = reply.and_then(Reply::applied).map_err(|it| it.to_string())?;
        if is_held { Ok(()) } else { Err("another instance has this id".to_owned()) }
    }

    /// Writes a report that outlasts the session.
    async fn leave_behind(&mut self, api: &ApiClient, report: &Report) -> Result<(), String> {
        self.write(api.clone(), report).await?;
        let (body, ttl) = (self.body(api, report).await?, duration::format(FAILURE_TTL));
        let query = [("release", self.session.as_ref().map_or("", |it| &it.id)), ("ttl", &ttl)];
        let reply = api.put_key(&self.key, &query, body).await;
        reply.map(drop).map_err(|it| it.to_string())
    }

    /// Removes the report, unless the cluster is down. The `last` one stays for a while if it has a failure.
    pub(crate) async fn leave(mut self, last: Outbox) {
        match last {
            // A running deployment sees this report among the changes.
            Some((api, report)) if report.has_stopped && self.session.is_some() => {
                _ = timeout(Duration::from_secs(1), self.write(api, &report)).await;
            }
            Some((api, report)) if !report.has_stopped => {
                let written = timeout(TTL / 2, self.leave_behind(&api, &report)).await;
                if let Err(error) = written.unwrap_or_else(|_| Err("no answer".to_owned())) {
                    Level::Warn.log(format!("cannot report the failure to {}: {error}", self.key));
                }
            }
            Some(_) | None => {}
        }
        if let Some(session) = self.session {
            _ = timeout(Duration::from_secs(1), session.destroy()).await;
        }
    }
}

/// How long the report of a killed instance stays, and its turn.
pub(crate) const TTL: Duration = Duration::from_secs(15);

/// The same, with the time that the leader takes to delete it.
pub const EXPIRY: Duration = TTL.saturating_add(Duration::from_secs(2));

/// How long the report stays of an instance that has ended with a failure.
const FAILURE_TTL: Duration = Duration::from_mins(15);
