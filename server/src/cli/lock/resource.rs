//! Locks and semaphores, with the keys and flags that the original's clients use.
//!
//! A lock is one key. A semaphore is a prefix: each contender locks a key there that has the name of its
//! session, and the key `.lock` lists the holders. A holder without its own key has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval};
use tribune_base::duration;

use crate::client::follow::BlockingQuery;
use crate::client::kv::{self, Pair};
use crate::client::session::Session;
use crate::client::{Reply, RequestError};

/// What a session can hold.
#[derive(Debug)]
pub(crate) enum Resource {
    /// The lock of this key.
    Lock(String),
    Semaphore(Semaphore),
}

#[derive(Debug)]
pub(crate) struct Semaphore {
    pub(crate) prefix: String,
    pub(crate) limit: usize,
}

/// The value of a semaphore's key `.lock`.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Holders {
    limit: usize,
    /// By the ids of their sessions.
    holders: BTreeMap<String, bool>,
    /// The last change of the key. Zero: it does not exist.
    #[serde(skip)]
    modify_index: u64,
}

/// Why a session does not hold a resource. The texts are those of the original.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LockError {
    #[error("Shutdown triggered or timeout during lock acquisition")]
    GaveUp,
    #[error("Existing key does not match {0} use")]
    OtherUse(&'static str),
    #[error("semaphore limit conflict (lock: {stored}, local: {local})")]
    OtherLimit { stored: usize, local: usize },
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl Resource {
    /// Waits until the session holds the resource. Returns the fencing token of a lock.
    pub(super) async fn acquire(
        &self,
        session: &Session,
        deadline: Option<Instant>,
    ) -> Result<Option<u64>, LockError> {
        match self {
            Self::Lock(key) => acquire_lock(session, key, deadline).await,
            Self::Semaphore(it) => it.acquire(session, deadline).await.map(|()| None),
        }
    }

    /// The query for the keys of the resource.
    pub(super) fn follow(&self, session: &Session) -> BlockingQuery {
        match self {
            Self::Lock(key) => BlockingQuery::new(&session.api, &kv::path(key), &[]),
            Self::Semaphore(it) => it.follow(session),
        }
    }

    /// Whether the session holds the resource with these keys.
    pub(super) fn is_held(&self, session: &Session, pairs: &[Pair]) -> Result<bool, LockError> {
        Ok(match self {
            Self::Lock(_) => pairs.iter().any(|it| it.session.as_ref() == Some(&session.id)),
            Self::Semaphore(it) => it.holders(pairs)?.holders.contains_key(&session.id),
        })
    }

    /// Releases the resource if the session holds it, and deletes its key if no other session does.
    pub(super) async fn release(&self, session: &Session) -> Result<(), LockError> {
        let (api, key) = match self {
            Self::Lock(key) => (&session.api, key),
            Self::Semaphore(it) => return it.release(session).await,
        };
        let query = [("release", &*session.id), ("flags", LOCK_FLAGS)];
        if api.put_key(key, &query, "").await?.applied()?
            && let Some(Pair { session: None, modify_index, .. }) = api.read_key(key).await?
        {
            api.delete_key(key, &[("cas", &modify_index.to_string())]).await?;
        }
        Ok(())
    }
}

async fn acquire_lock(
    session: &Session,
    key: &str,
    deadline: Option<Instant>,
) -> Result<Option<u64>, LockError> {
    if session.api.read_key(key).await?.is_some_and(|it| it.flags.to_string() != LOCK_FLAGS) {
        return Err(LockError::OtherUse("lock"));
    }
    // Each request begins before the previous one ends, so that the session keeps its place in the queue.
    let (mut requests, mut repeat) = (JoinSet::new(), interval(WAIT_MAX * 9 / 10));
    loop {
        tokio::select! {
            biased;
            Some(reply) = requests.join_next() => {
                let reply: Result<Reply, _> = reply.expect("a request does not panic");
                let reply = reply.map_err(LockError::Request)?;
                let token = reply.fencing_token;
                if reply.applied()? {
                    return Ok(token);
                }
                check_deadline(deadline)?;
                if requests.is_empty() {
                    repeat.reset_after(RETRY);
                }
            }
            _ = repeat.tick() => {
                let (api, key, id) = (session.api.clone(), key.to_owned(), session.id.clone());
                requests.spawn(async move {
                    let time = &*duration::format(wait(deadline));
                    let query = [("acquire", &*id), ("flags", LOCK_FLAGS), ("queue", time)];
                    api.put_key(&key, &query, "").await
                });
            }
        }
    }
}

impl Semaphore {
    async fn acquire(&self, session: &Session, deadline: Option<Instant>) -> Result<(), LockError> {
        let query = [("acquire", &*session.id), ("flags", SEMAPHORE_FLAGS)];
        let mut changes = self.follow(session);
        loop {
            // This changes nothing, unless the key is new or an operator has deleted it.
            session.api.put_key(&self.key(&session.id), &query, "").await?;
            changes.wait = wait(deadline);
            let mut list = self.holders(&changes.next().await?.pairs()?)?;
            list.holders.insert(session.id.clone(), true);
            if self.limit < list.holders.len() {
                check_deadline(deadline)?;
            } else if self.write(session, &list).await? {
                return Ok(());
            }
        }
    }

    async fn release(&self, session: &Session) -> Result<(), LockError> {
        session.api.delete_key(&self.key(&session.id), &[]).await?;
        // If the list has changed meanwhile, its next writer removes this session.
        let list = self.holders(&self.follow(session).next().await?.pairs()?)?;
        self.write(session, &list).await?;
        Ok(())
    }

    fn follow(&self, session: &Session) -> BlockingQuery {
        BlockingQuery::new(&session.api, &kv::path(&self.key("")), &[("recurse", "")])
    }

    /// The holders that have not ended.
    fn holders(&self, pairs: &[Pair]) -> Result<Holders, LockError> {
        let Some(pair) = pairs.iter().find(|it| it.key == self.key(LOCK_KEY)) else {
            return Ok(Holders { limit: self.limit, holders: BTreeMap::new(), modify_index: 0 });
        };
        let list = serde_json::from_slice::<Holders>(&pair.value()).ok();
        let list = list.filter(|_| pair.flags.to_string() == SEMAPHORE_FLAGS);
        let mut list = list.ok_or(LockError::OtherUse("semaphore"))?;
        if list.limit != self.limit {
            return Err(LockError::OtherLimit { stored: list.limit, local: self.limit });
        }
        list.holders.retain(|id, _| pairs.iter().any(|it| it.session.as_ref() == Some(id)));
        Ok(Holders { modify_index: pair.modify_index, ..list })
    }

    /// Stores the holders. Returns `false` if another session has changed them.
    async fn write(&self, session: &Session, list: &Holders) -> Result<bool, RequestError> {
        let (key, cas) = (self.key(LOCK_KEY), ("cas", &*list.modify_index.to_string()));
        if list.holders.is_empty() {
            return session.api.delete_key(&key, &[cas]).await;
        }
        let query = [cas, ("flags", SEMAPHORE_FLAGS)];
        session.api.put_key(&key, &query, json!(list).to_string()).await?.applied()
    }

    fn key(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix)
    }
}

fn check_deadline(deadline: Option<Instant>) -> Result<(), LockError> {
    if deadline.is_some_and(|it| it <= Instant::now()) { Err(LockError::GaveUp) } else { Ok(()) }
}

/// The parameter `wait` of a request. Zero would mean the default.
fn wait(deadline: Option<Instant>) -> Duration {
    let left = deadline.map_or(WAIT_MAX, |it| it - Instant::now());
    left.clamp(Duration::from_millis(1), WAIT_MAX)
}

/// The name of the key below the prefix.
pub(super) const LOCK_KEY: &str = ".lock";

/// The flags by which clients recognise the key of a lock.
pub(crate) const LOCK_FLAGS: &str = "3304740253564472344";

/// The same for the keys of a semaphore.
const SEMAPHORE_FLAGS: &str = "16210313421097356768";

const WAIT_MAX: Duration = Duration::from_secs(300);

/// The pause before a request is repeated.
pub(super) const RETRY: Duration = Duration::from_secs(1);
