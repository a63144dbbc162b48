//! Locks and semaphores, with the keys and flags that the original's clients use.
//!
//! A lock is one key. A semaphore is a prefix: each contender locks a key there that has the name of its
//! session, and the key `.lock` lists the holders. A holder without its own key has ended. It keeps its slot
//! while that key has a lock delay, which the servers begin unless the holder has deleted the key itself.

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
            Self::Lock(_) => has_key(&session.id, pairs),
            Self::Semaphore(it) => {
                it.holders(pairs)?.holders.contains_key(&session.id) && has_key(&session.id, pairs)
            }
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
        let (mut changes, mut is_delayed) = (self.follow(session), false);
        loop {
            // This changes nothing, unless the key is new or an operator has deleted it.
            self.lock_key_of(&session.id, session).await?;
            // The end of a lock delay changes no key.
            changes.wait = wait(deadline).min(if is_delayed { RETRY } else { WAIT_MAX });
            let pairs = changes.next().await?.pairs()?;
            let mut list = self.holders(&pairs)?;
            is_delayed = self.remove_ended(session, &mut list, &pairs).await?;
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
        loop {
            let pairs = self.follow(session).next().await?.pairs()?;
            let mut list = self.holders(&pairs)?;
            let was_listed = list.holders.remove(&session.id).is_some();
            // A session that has ended leaves this to the next contender.
            _ = self.remove_ended(session, &mut list, &pairs).await;
            if self.write(session, &list).await? || !was_listed {
                return Ok(());
            }
        }
    }

    /// Removes the holders that have ended, except those whose lock delay lasts. Returns whether there are such.
    async fn remove_ended(
        &self,
        session: &Session,
        list: &mut Holders,
        pairs: &[Pair],
    ) -> Result<bool, RequestError> {
        let mut is_delayed = false;
        for id in Vec::from_iter(list.holders.keys().filter(|it| !has_key(it, pairs)).cloned()) {
            if self.lock_key_of(&id, session).await? {
                session.api.delete_key(&self.key(&id), &[]).await?;
                list.holders.remove(&id);
            } else {
                is_delayed = true;
            }
        }
        Ok(is_delayed)
    }

    /// Tries to lock the key of the contender `id`.
    async fn lock_key_of(&self, id: &str, session: &Session) -> Result<bool, RequestError> {
        let query = [("acquire", &*session.id), ("flags", SEMAPHORE_FLAGS)];
        session.api.put_key(&self.key(id), &query, "").await?.applied()
    }

    fn follow(&self, session: &Session) -> BlockingQuery {
        BlockingQuery::new(&session.api, &kv::path(&self.key("")), &[("recurse", "")])
    }

    /// The holders that `.lock` lists.
    fn holders(&self, pairs: &[Pair]) -> Result<Holders, LockError> {
        let Some(pair) = pairs.iter().find(|it| it.key == self.key(LOCK_KEY)) else {
            return Ok(Holders { limit: self.limit, holders: BTreeMap::new(), modify_index: 0 });
        };
        let list = serde_json::from_slice::<Holders>(&pair.value()).ok();
        let list = list.filter(|_| pair.flags.to_string() == SEMAPHORE_FLAGS);
        let list = list.ok_or(LockError::OtherUse("semaphore"))?;
        if list.limit != self.limit {
            return Err(LockError::OtherLimit { stored: list.limit, local: self.limit });
        }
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

/// Whether a session has locked one of these keys.
fn has_key(session: &str, pairs: &[Pair]) -> bool {
    pairs.iter().any(|it| it.session.as_deref() == Some(session))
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
